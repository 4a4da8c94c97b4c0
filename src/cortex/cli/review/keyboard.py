"""Reading single keys and editing text at the terminal."""

import os
import select
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import click

UP = "up"
DOWN = "down"
ENTER = "\n"
QUIT = "q"

_NAMES = {"\x1b[A": UP, "\x1bOA": UP, "\xe0H": UP, "\x1b[B": DOWN, "\x1bOB": DOWN, "\xe0P": DOWN, "\r": ENTER}
_END_OF_INPUT = ("", "\x04")
# How long the rest of an escape sequence may take to arrive.
_SEQUENCE_SECONDS = 0.05


def read_key() -> str:
    """Wait for one key. The end of the input counts as QUIT."""
    key = click.getchar() if sys.platform == "win32" else _read_sequence(sys.stdin.fileno())
    return QUIT if key in _END_OF_INPUT else _NAMES.get(key, key)


def _read_sequence(terminal: int) -> str:
    """Read byte by byte, so that keys that were typed ahead stay in the terminal's queue."""
    key = os.read(terminal, 1)
    while key[:1] == b"\x1b" and select.select([terminal], [], [], _SEQUENCE_SECONDS)[0]:
        key += (following := os.read(terminal, 1))
        if not following or key[1:2] not in b"[O" or (len(key) > 2 and following >= b"@"):
            break
    return key.decode("latin-1")


@contextmanager
def switch_line_mode(*, by_line: bool) -> Iterator[None]:
    """Switch the terminal to line input, or to single keys without echo. Unlike `click.getchar`, this loses no keys."""
    if sys.platform == "win32" or not sys.stdin.isatty():
        yield
        return
    import termios  # not available on Windows

    terminal = sys.stdin.fileno()
    before = termios.tcgetattr(terminal)
    mode = termios.tcgetattr(terminal)
    flags = termios.ICANON | termios.ECHO
    mode[3] = mode[3] | flags if by_line else mode[3] & ~flags
    if not by_line:
        mode[6][termios.VMIN] = 1
        mode[6][termios.VTIME] = 0
    termios.tcsetattr(terminal, termios.TCSANOW, mode)
    try:
        yield
    finally:
        termios.tcsetattr(terminal, termios.TCSANOW, before)


def edit_text(text: str) -> str | None:
    """Let the user edit the text inline or in their editor. Return None if they cancel."""
    with switch_line_mode(by_line=True):
        if sys.platform == "win32" or not text.isprintable() or not _prefill_line(text):
            return (click.edit(text) or "").strip() or None
        try:
            click.echo("\nEdit the text. Enter saves it, and Ctrl-C cancels.")
            return input("> ").strip() or None
        except EOFError, KeyboardInterrupt:
            return None


def _prefill_line(text: str) -> bool:
    """Prefill the next `input` call. Return False without GNU readline, since libedit ignores the hook."""
    try:
        import readline  # importing it changes `input` for the whole process
    except ImportError:
        return False
    if sys.platform == "win32" or "libedit" in (readline.__doc__ or ""):
        return False
    readline.set_startup_hook(lambda: readline.insert_text(text))
    return True
