"""Convert a request to a command line and run it, for tests that compare the interfaces."""

import contextlib
import io
import re
import sys
from dataclasses import dataclass
from typing import Any

import msgspec

from cortex.cli.main import main
from cortex.cli.operation_command import OperationCommand
from cortex.ops.operation import Operation, Request, encode_custom

_OPTION = re.compile(r"--[a-z][a-z0-9-]*(=.*)?|-h", re.DOTALL)


@dataclass(frozen=True)
class CommandResult:
    """The result of a command. `body` is its parsed JSON output, or None if it printed no JSON."""

    exit_code: int
    body: Any
    stderr: str

    @property
    def error_kind(self) -> str | None:
        return self.body["error"]["kind"] if isinstance(self.body, dict) and "error" in self.body else None


def argv_for(operation: Operation, request: Request[Any], *, line: int = 0) -> list[str]:
    """Return the command-line arguments for `request`, starting with the command name.

    Raise ValueError if no command line can express it. That applies to NUL characters, a literal `-` that would mean
    standard input, null or an empty list that overrides a default, and a positional argument after an omitted one.
    """
    command = OperationCommand(operation, operation.cli[line])
    plain = msgspec.to_builtins(request, enc_hook=encode_custom)
    data = {name: value for name, value in plain.items() if value != command.fields[name].default}
    values = [text for texts in _pop_positionals(command, data) for text in texts]
    options = [token for name, value in data.items() for token in _option(command, name, value)]
    if any("\0" in token for token in (*options, *values)):
        raise ValueError("no argument of a process holds a NUL")
    divider = ["--"] if any(token == "--" or _OPTION.fullmatch(token) for token in values) else []
    return [*command.usage.words, *options, *divider, *values]


def call(operation: Operation, request: Request[Any], *flags: str, line: int = 0) -> CommandResult:
    """Run `request` through the command line in this process, with `--json` and `flags` such as `--db=PATH`.

    Do not call this from a running event loop.
    """
    return run(["--json", *flags, *argv_for(operation, request, line=line)])


def run(argv: list[str], stdin: bytes = b"") -> CommandResult:
    """Run a command line that prints JSON."""
    code, out, err = drive(argv, stdin)
    try:
        body = msgspec.json.decode(out) if out else None
    except msgspec.DecodeError:
        body = None
    return CommandResult(code, body, err.decode())


def drive(argv: list[str], stdin: bytes = b"") -> tuple[int, bytes, bytes]:
    """Run a command line in this process. Return its exit code, standard output and standard error."""
    out, err = (io.TextIOWrapper(io.BytesIO(), encoding="utf-8", write_through=True) for _ in range(2))
    original_stdin = sys.stdin
    sys.stdin = io.TextIOWrapper(io.BytesIO(stdin), encoding="utf-8")
    try:
        with contextlib.redirect_stdout(out), contextlib.redirect_stderr(err):
            code = main(argv)
    finally:
        sys.stdin = original_stdin
    return code, out.buffer.getvalue(), err.buffer.getvalue()


def _pop_positionals(command: OperationCommand, data: dict[str, Any]) -> list[list[str]]:
    """Remove the positional arguments from `data`, and return their values."""
    texts: list[list[str]] = []
    skipped = False
    for positional in command.usage.positionals:
        if positional.field not in data:
            skipped = True
            continue
        if skipped and not positional.required:
            raise ValueError(f"{positional.shown} is given and an optional place before it is not")
        value = data.pop(positional.field)
        items = value if command.fields[positional.field].repeated else [value]
        texts.append([_text(command, positional.field, item) for item in items])
    return texts


def _option(command: OperationCommand, name: str, value: Any) -> list[str]:
    field = command.fields[name]
    option = "--project" if name == "project" else command.format_option(name)
    if value is None or value == []:
        raise ValueError(f"{option} cannot be made empty")
    if field.flag:
        return [option if value else f"--no-{option[2:]}"]
    items = value if field.repeated else [value]
    return [f"{option}={_text(command, name, item)}" for item in items]


def _text(command: OperationCommand, name: str, value: Any) -> str:
    if not isinstance(value, str) or command.fields[name].structured:
        return msgspec.json.encode(value).decode()
    if value == "-" and command.line.stdin == name:
        raise ValueError("`-` means standard input")
    return value
