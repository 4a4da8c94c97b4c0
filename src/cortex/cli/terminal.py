"""Terminal and pipe output. Untrusted text is escaped, so that it cannot break lines or inject control sequences."""

import contextlib
import errno
import os
import sys
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime
from itertools import groupby
from typing import TextIO

from cortex.base import times
from cortex.base.system import invocation
from cortex.base.system.invocation import ENVIRON, get_stream
from cortex.errors import Unavailable

# Pieces of text, each with a flag for bold.
Spans = list[tuple[str, bool]]

_BOLD = "\x1b[1m"
_PLAIN = "\x1b[0m"


@dataclass(frozen=True)
class Screen:
    """The properties of standard output. `width` is None for a pipe, where lines are not truncated."""

    width: int | None
    color: bool
    now: datetime
    # True if a list shows whole texts instead of one line for each fact, and a report shows its routine details.
    full: bool = False

    def line(self, spans: Spans) -> str:
        fitting = spans if self.width is None else cut(spans, self.width)
        return "".join(f"{_BOLD}{text}{_PLAIN}" if bold and self.color else text for text, bold in fitting)

    def wrap(self, spans: Spans, indent: str) -> list[str]:
        """Wrap the spans to the terminal's width, and indent all lines but the first."""
        assert self.width is not None, "a pipe has no width"
        # Wrapping changes only spaces, so the other characters stay in step with their flags.
        flags = (bold for text, bold in spans for character in text if character != " ")
        lines = []
        for line in wrap("".join(text for text, _ in spans), self.width, indent):
            runs = groupby(line, key=lambda character: character != " " and next(flags))
            lines.append(self.line([("".join(run), bold) for bold, run in runs]))
        return lines


def detect_screen() -> Screen:
    terminal = is_terminal(get_stream("stdout"))
    width = invocation.CURRENT.get().measure_width() if terminal else None
    return Screen(width=width, color=terminal and _supports_color(), now=times.parse(times.now()))


def is_terminal(stream: TextIO | None) -> bool:
    return stream is not None and not stream.closed and stream.isatty()


def is_interactive() -> bool:
    """Check whether the user can be prompted, which needs a terminal on standard input and standard error."""
    return is_terminal(get_stream("stdin")) and is_terminal(get_stream("stderr"))


def confirm(question: str) -> bool:
    """Ask a yes-or-no question on standard error. Anything but yes, including end of input, means no."""
    return (ask(f"{question} [y/N]") or "").lower() in ("y", "yes")


def choose(question: str, *, default: bool, other: str = "") -> str:
    """Ask until the answer is `yes`, `no`, or the first word of `other`, and return it. End of input means no."""
    words = ["yes", "no", *other.split()[:1]]
    keys = "Y/n" if default else "y/N"
    if other:
        keys += f", or {other[0]} to {other}"
    while (answer := ask(f"{question} [{keys}]")) is not None:
        answer = answer.lower() or ("yes" if default else "no")
        for word in words:
            if answer in (word, word[0]):
                return word
    return "no"


def ask(prompt: str) -> str | None:
    """Read a line after a prompt on standard error. Return None at the end of input."""
    invocation.require_own_process()
    _write(sys.stderr, f"{prompt} ", "standard error")
    line = sys.stdin.buffer.readline()
    return os.fsdecode(line).strip() if line else None


def _supports_color() -> bool:
    if ENVIRON.get("NO_COLOR") or ENVIRON.get("TERM") == "dumb":
        return False
    return os.name != "nt" or "WT_SESSION" in ENVIRON  # older Windows consoles print the escape codes literally


def printable(text: str) -> str:
    """Replace whitespace with spaces, and escape control, format and unassigned characters."""
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() else " " if c.isspace() else _escape_character(c) for c in text)


def one_line(text: str) -> str:
    """Like `printable`, but also collapse runs of whitespace."""
    return " ".join(printable(text).split())


def join_lines(text: str) -> str:
    """Put a fact's text on one line, with a mark at each line break, so that two commands do not read as one."""
    return one_line(mark_breaks(text.strip()))


def mark_breaks(text: str) -> str:
    title, separator, rest = text.partition(":\n\n")
    if separator and "\n" not in title and not title.lstrip().startswith("#"):
        text = f"{title}: {rest}"
    lines = text.replace("\n…", " …").split("\n")
    filled = [line for place, line in enumerate(lines) if line.strip() or place in {0, len(lines) - 1}]
    return printable(" ↵ ".join(filled))


def format_block(text: str, prefix: str) -> list[str]:
    """Split text into printable lines, each with the prefix."""
    return [f"{prefix}{printable(line.expandtabs())}".rstrip() for line in text.replace("\r\n", "\n").split("\n")]


def _escape_character(character: str) -> str:
    point = ord(character)
    if point < 0x100:
        return f"\\x{point:02x}"
    return f"\\u{point:04x}" if point < 0x10000 else f"\\U{point:08x}"


def _is_plain(text: str) -> bool:
    """Check for ASCII and our own marks, which take one cell each. Only other text needs the slow import of wcwidth."""
    return text.replace("…", "").replace("↵", "").isascii()


def count_cells(text: str) -> int:
    if _is_plain(text):
        return len(text)
    import wcwidth

    return wcwidth.width(text)


def cut(spans: Spans, width: int) -> Spans:
    """Truncate the spans to `width` columns, ending with an ellipsis if text was removed."""
    line = "".join(text for text, _ in spans)
    if count_cells(line) <= width:
        return spans
    rest = _take_prefix(line, max(0, width - 1))
    truncated: Spans = []
    for text, bold in spans:
        if rest:
            truncated.append((rest[: len(text)], bold))
        rest = rest[len(text) :]
    return [*truncated, ("…", False)]


def _take_prefix(text: str, width: int) -> str:
    if _is_plain(text):
        return text[:width]
    import wcwidth

    return wcwidth.clip(text, 0, width)


def wrap(text: str, width: int, indent: str = "") -> list[str]:
    """Wrap one printable line to at most `width` columns, and indent all lines but the first.

    Lines break at spaces. A word that is longer than a whole line is split.
    """
    if _is_plain(text):
        import textwrap  # a pipe does not need it

        return textwrap.wrap(text, max(1, width), subsequent_indent=indent, break_on_hyphens=False) or [""]
    import wcwidth

    # Unicode's rules would also break paths and URLs at their slashes.
    return wcwidth.wrap(text, max(1, width), subsequent_indent=indent, break_on_hyphens=False, line_break="ascii")


def say(lines: Iterable[str], *, paged: bool = False) -> None:
    stream = get_stream("stdout")
    text = "".join(f"{line}\n" for line in lines)
    if paged and stream is not None and is_terminal(stream):
        from cortex.cli.pager import run_pager  # a pipe does not need it

        data = text.encode(stream.encoding or "utf-8", "backslashreplace")
        if (invocation.CURRENT.get().send_paged or run_pager)(data):
            return
    _write(stream, text, "standard output")


def note(lines: Iterable[str]) -> None:
    """Print lines to standard error, and ignore write errors."""
    with contextlib.suppress(Unavailable, BrokenPipeError):
        _write(get_stream("stderr"), "".join(f"{line}\n" for line in lines), "standard error")


def say_json(text: str) -> None:
    """Print one JSON document as UTF-8, regardless of the terminal's encoding."""
    emit(text.encode() + b"\n")


def printable_json(text: str) -> str:
    """Replace control characters in JSON text with JSON escapes, so that it is safe to print on a terminal."""
    return "".join(c if c.isprintable() or c == "\n" else _escape_json_character(c) for c in text)


def _escape_json_character(character: str) -> str:
    units = character.encode("utf-16-be")
    return "".join(f"\\u{units[at] << 8 | units[at + 1]:04x}" for at in range(0, len(units), 2))


def emit(data: bytes) -> None:
    _write(get_stream("stdout"), data, "standard output")


def _write(stream: TextIO | None, content: str | bytes, name: str) -> None:
    if stream is None:
        return
    data = content if isinstance(content, bytes) else content.encode(stream.encoding or "utf-8", "backslashreplace")
    try:
        stream.flush()
        stream.buffer.write(data)
        stream.buffer.flush()
    except BrokenPipeError:
        raise
    except OSError as error:
        discard_stdout()
        if is_broken_pipe(error):
            raise BrokenPipeError from error
        raise explain_write_error(error, name) from None


def is_broken_pipe(error: OSError) -> bool:
    """Check whether a write failed because the reader closed the pipe. Windows reports that as EINVAL."""
    return isinstance(error, BrokenPipeError) or (os.name == "nt" and error.errno == errno.EINVAL)


def explain_write_error(error: OSError, name: str) -> Unavailable:
    return Unavailable(f"cannot write to {name}: {error.strerror}", "check the file or pipe that it is redirected to")


def discard_stdout() -> None:
    """Redirect standard output to the null device, so that the flush at exit cannot fail again."""
    if invocation.CURRENT.get().is_forwarded:
        return
    with contextlib.suppress(OSError, ValueError, AttributeError):
        devnull = os.open(os.devnull, os.O_WRONLY)
        os.dup2(devnull, sys.stdout.fileno())
        os.close(devnull)
    sys.stdout = None


def open_browser(link: str) -> None:
    import webbrowser

    # Without a display, Python would start a text browser in this terminal.
    has_display = sys.platform in {"darwin", "win32"} or any(
        os.environ.get(name) for name in ("BROWSER", "DISPLAY", "WAYLAND_DISPLAY")
    )
    if not (has_display and webbrowser.open(link)):
        note(["Could not open a browser. Open the link yourself."])
