"""The thin client, which forwards a command line to the resident process and prints the response.

This module imports only what Python loads at start-up, so a forwarded command costs little more than starting Python.
`cli/resident/DESIGN.md` describes the messages.
"""

import _thread
import io
import marshal
import os
import sys
import time

from cortex.base import channel

TYPE_CHECKING = False
if TYPE_CHECKING:
    from contextlib import ExitStack
    from typing import Any, NoReturn

    from cortex.base.channel import Channel
    from cortex.base.progress import Progress

# The commands that may be forwarded, by group. None of them prompts, deletes data or streams.
FORWARDED = {
    "": "activity entities graph history hook-facts list path projects recall search show status store votes",
    "code": "callees callers cycles dependencies facts graph hierarchy impact map outline paths references search show"
    " similar status tests unused",
    "document": "list",
    "episode": "list",
    "ledger": "verify",
    "lock": "list",
    "pattern": "list",
    "session": "list show status",
    "vote-ledger": "verify",
    "workspace": "list show",
}
# The options with which `verify` is not forwarded: a full check relies on no earlier process, and receipts are paths.
LOCAL_VERIFY_OPTIONS = ("--full", "--receipts")
# How long to wait for a message. The resident process sends a heartbeat every second while it works.
SILENCE_SECONDS = 5.0
# Shorter timeouts apply until the command is accepted, because giving up is still safe then.
ACCEPT_SECONDS = 2.0
HOOK_ACCEPT_SECONDS = 0.5

_VALUED_OPTIONS = ("--db", "--project")
_READ_BYTES = 1 << 16


def is_forwardable(argv: list[str]) -> bool:
    if not {"-h", "--help"}.isdisjoint(argv):
        return False
    if argv[:1] == ["hook"]:
        return len(argv) > 2 and "--waiting" not in argv
    words = list(argv)
    while words and (words[0] == "--json" or words[0].partition("=")[0] in _VALUED_OPTIONS):
        del words[: 2 if words[0] in _VALUED_OPTIONS else 1]
    first, second = [*words, "", ""][:2]
    if second == "verify" and any(word.partition("=")[0] in LOCAL_VERIFY_OPTIONS for word in words):
        return False
    return first in FORWARDED[""].split() or (bool(first) and second in FORWARDED.get(first, "").split())


def describe_process() -> tuple[Any, ...]:
    """Return the process-wide state that must match between a client and the resident process."""
    home = os.environ.get("HOME"), os.environ.get("USERPROFILE")
    return *home, time.tzname, time.timezone, time.altzone, sys.getfilesystemencoding()


def identify_path(path: str) -> tuple[int, int]:
    """Return a path's device and inode. They reveal whether two processes see different files at that path."""
    status = os.stat(path)
    return status.st_dev, status.st_ino


def forward(argv: list[str]) -> bool:
    """Run a command in the resident process and exit with its code, or return if it must run locally.

    The return value is True if the resident process may already have run part of the command.
    """
    streams = sys.stdin, sys.stdout, sys.stderr
    if sys.flags.dev_mode or None in streams:
        return False
    exchange = _Exchange(argv)
    try:
        response = exchange.run()
    except OSError, EOFError:  # a sandbox blocks the connection, or the process died or hangs
        response = None
    finally:
        exchange.close()
    if response is not None and response[0] == "done":
        _exit_with(*response[1:], is_hook=exchange.is_hook)
    if exchange.input is not None:
        sys.stdin = io.TextIOWrapper(io.BufferedReader(exchange.input), sys.stdin.encoding, sys.stdin.errors)
    # A declined command has changed nothing. An accepted hook may already have recorded its facts as shown.
    return exchange.is_accepted if response is None else exchange.is_hook and response[1]


class _Exchange:
    """The message exchange with the resident process for one command."""

    def __init__(self, argv: list[str]) -> None:
        self.is_hook = argv[0] == "hook"
        self.is_accepted = False
        self.input: _PendingInput | None = None
        self._argv = argv
        self._connection: Channel | None = None
        self._bars: tuple[ExitStack, Progress] | None = None

    def run(self) -> tuple[Any, ...] | None:
        """Return the final message, or None if no resident process is running."""
        if (home := _find_home(self._argv)) is None:
            return None
        address_file = f"{channel.build_path_stem(*channel.locate_resident(home))}.address"
        os.close(os.open(address_file, os.O_RDWR))  # fails if a sandbox forbids writing to the Cortex home
        connection = self._connection = channel.connect(address_file)
        if connection is None:
            return None
        self._receive(connection)  # the greeting
        connection.send_bytes(
            marshal.dumps(("run", self._argv, describe_process(), channel.read_niceness(), _describe_invocation()))
        )
        while (message := marshal.loads(self._receive(connection)))[0] not in ("done", "declined"):  # noqa: S302  # nosec B302
            if message[0] == "accept":
                connection.send_bytes(marshal.dumps([_probe_path(path) for path in message[1]]))
                self.is_accepted = True
            elif message[0] == "mounts":
                connection.send_bytes(marshal.dumps(channel.read_mount_table()))
            elif message[0] == "input":
                self._send_input(connection, *message[1:])
            elif message[0] == "progress":
                self._draw_progress(*message[1:])
            elif message[0] == "launch":
                _launch_commands(message[1])
        last: tuple[Any, ...] = message
        return last

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
        if self._bars is not None:
            self._bars[0].close()

    def _receive(self, connection: Channel) -> bytes:
        waiting = HOOK_ACCEPT_SECONDS if self.is_hook else ACCEPT_SECONDS
        if not connection.poll(SILENCE_SECONDS if self.is_accepted else waiting):
            raise TimeoutError
        return connection.recv_bytes()

    def _send_input(self, connection: Channel, bytes_max: int, seconds: float) -> None:
        self.input = _PendingInput(bytes_max)
        # If the input does not end, the hook times out and may already have closed the connection, so send nothing.
        if (data := self.input.wait(seconds)) is not None:
            connection.send_bytes(marshal.dumps(data))

    def _draw_progress(self, notes: bytes, done: int, total: int, label: str) -> None:
        _write_notes(notes)
        if self._bars is None:
            from contextlib import ExitStack  # imported only for long work at a terminal

            from cortex.cli.progress import show_progress

            stack = ExitStack()
            self._bars = stack, stack.enter_context(show_progress())
        self._bars[1](done, total, label)


class _PendingInput(io.RawIOBase):
    """Standard input, buffered by a thread. The command can then reread it if it falls back to running locally."""

    def __init__(self, bytes_max: int) -> None:
        self._data = bytearray()
        self._reading = _thread.allocate_lock()
        self._reading.acquire()
        _thread.start_new_thread(self._read, (bytes_max,))

    def wait(self, seconds: float) -> bytes | None:
        """Return the whole input, or None if it has not ended within `seconds`. Pass -1 for no limit."""
        if not self._reading.acquire(timeout=seconds):
            return None
        self._reading.release()
        return bytes(self._data)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        with self._reading:
            count = min(len(buffer), len(self._data))
            buffer[:count] = self._data[:count]
            del self._data[:count]
        return count

    def _read(self, bytes_max: int) -> None:
        try:
            while len(self._data) < bytes_max and (block := os.read(0, min(_READ_BYTES, bytes_max - len(self._data)))):
                self._data += block
        except OSError:  # partial input must not be mistaken for complete input
            self._data.clear()
        finally:
            self._reading.release()


def _find_home(argv: list[str]) -> str | None:
    """Return Cortex's home folder, or None if finding it requires loading the settings."""
    values = (os.environ.get(name, "") for name in ("CORTEX_HOME", "CORTEX_DATA"))
    home = next(filter(str.strip, values), os.path.join("~", ".cortex"))
    if argv[0] == "hook":
        for word, following in zip(argv, [*argv[1:], ""], strict=True):
            if word.partition("=")[0] == "--home":
                home = word.partition("=")[2] or following
    return None if "$" in home or "%" in home else os.path.expanduser(home)


def _describe_invocation() -> dict[str, Any]:
    try:
        columns = os.get_terminal_size(1).columns
    except OSError:
        columns = 0
    streams = {name: getattr(sys, name) for name in ("stdin", "stdout", "stderr")}
    return {
        "folder": os.getcwd(),
        "environ": dict(os.environ),
        "streams": {name: (stream.isatty(), stream.encoding) for name, stream in streams.items()},
        "columns": columns,
        "parent_pid": channel.read_parent_pid(),
        "pid_namespace": channel.read_namespace("pid"),
        "view": channel.identify_view(),
    }


def _probe_path(path: str) -> tuple[int, int]:
    """Return the device and inode of a listable folder or a writable file. Raise OSError for any other path."""
    if os.path.isdir(path):
        os.scandir(path).close()
    else:
        # Not `os.open`: in its text mode, Windows cuts the last byte off a database if that byte is Ctrl-Z.
        open(path, "r+b", buffering=0).close()
    return identify_path(path)


def _launch_commands(launches: list[Any]) -> None:
    from contextlib import suppress  # few hooks start a process

    from cortex.hooks.background import launch_command

    for launch in launches:
        with suppress(OSError):  # the items stay queued for the next hook to save
            launch_command(*launch)


def _exit_with(code: int, output: list[tuple[str, bytes]], *, is_hook: bool) -> NoReturn:
    """Write the output and exit. If the write fails, exit as the command would have when run locally."""
    for name, data in output:
        if name == "stderr":
            _write_notes(data)
            continue
        if name == "pager":
            from cortex.cli.pager import run_pager  # only a list at a terminal needs it

            if run_pager(data):
                continue
        try:
            sys.stdout.buffer.write(data)
            sys.stdout.buffer.flush()
        except OSError as error:
            os._exit(code if is_hook else _report_write_error(error))
    os._exit(code)


def _report_write_error(error: OSError) -> int:
    from cortex.cli import exit_codes, terminal  # imported only after a failed write

    if terminal.is_broken_pipe(error):
        return exit_codes.BROKEN_PIPE
    text = exit_codes.describe_error(terminal.explain_write_error(error, "standard output"))
    exit_codes.print_error(text, as_json=False)
    return text.exit_code


def _write_notes(data: bytes) -> None:
    try:
        sys.stderr.buffer.write(data)
        sys.stderr.buffer.flush()
    except OSError:  # a failed write to standard error does not fail the command
        pass
