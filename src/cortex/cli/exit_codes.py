"""Exit codes and error output."""

import re
from dataclasses import dataclass

import click
import msgspec

from cortex.cli import sandbox, terminal
from cortex.cli.usage import MARK
from cortex.errors import CortexError, by_kind

# The `#:` comments are published in docs/reference/errors.md.
DONE = 0  #: The command succeeded. A search without results also counts as a success.
REFUSED = 1  #: The request was refused, a check failed, or only part of the work was done.
USAGE = 2  #: The command line or one of its values is not valid.
UNAVAILABLE = 3  #: Cortex could not run the command or complete a check.
INTERRUPTED = 130  #: The command was interrupted with Ctrl-C. A change that had already started is completed.
BROKEN_PIPE = 141  #: The program that read the output closed the pipe early, as `head` does.

# The exit code for each error kind. A subkind that is not listed uses the code of its parent kind.
EXIT_CODES = {
    "invalid": USAGE,
    "too_large": USAGE,
    "unauthenticated": REFUSED,
    "forbidden": REFUSED,
    "not_found": REFUSED,
    "conflict": REFUSED,
    "corrupt": REFUSED,
    "rate_limited": UNAVAILABLE,
    "unavailable": UNAVAILABLE,
    "internal": UNAVAILABLE,
}

# Hints for likely slips, by command and by a part of click's message.
_USAGE_HINTS = {
    ("cortex list", "extra argument"): "use `cortex list --project NAME`, --type TYPE or --tag TAG",
    ("cortex store", "option: --pin"): "store the fact, then run `cortex pin ID`",
    ("cortex revise", "option: --pin"): "run `cortex pin ID`",
    ("cortex store", "option: --global"): "pass --project user for a fact that holds in every project",
    ("cortex list", "option: --from"): "use --source FILE, --agent NAME or --since TIME",
    ("cortex list", "option: --grep"): "run `cortex search TEXT`",
    ("cortex list", "option: --search"): "run `cortex search TEXT`",
    ("cortex list", "option: --count"): "run `cortex count`, which takes the same filters",
    ("cortex list", "option: --sort"): "the newest change comes first; for another order, sort the output of --json",
    ("cortex list", "option: --format"): "use --json, or `cortex export --format FORMAT`",
    ("cortex forget", "option: --force"): "pass --yes to skip the confirmation",
    ("cortex retract", "option: --force"): "pass --yes to skip the confirmation",
    ("cortex forget", "option: --dry-run"): "without --yes, a filter such as --tag shows a preview first",
    ("cortex retract", "option: --dry-run"): "without --yes, a filter such as --tag shows a preview first",
    ("cortex review", "option: --dry-run"): "to only list the items, run `cortex review --limit 50`",
    ("cortex connect", "extra argument"): "pass one URL; to connect an AI tool, run `cortex install`",
    ("cortex disconnect", "extra argument"): "use --projects; for an AI tool, run `cortex uninstall` or `cortex pause`",
    ("cortex install", "extra argument"): "use `cortex install --client NAME`",
    ("cortex uninstall", "extra argument"): "use `cortex uninstall --client NAME`",
    ("cortex uninstall", "option: --purge"): "run `cortex uninstall`, which lists the data and how to remove it",
}


@dataclass(frozen=True)
class ErrorText:
    """An error as it is printed."""

    kind: str
    message: str
    hint: str
    exit_code: int
    retry_after_ms: int | None = None


def describe_error(error: CortexError) -> ErrorText:
    hint = sandbox.advise_failed_write(error) or error.hint
    return ErrorText(error.kind, error.message, hint, by_kind(EXIT_CODES, type(error)), error.retry_after_ms)


def describe_usage_error(error: click.ClickException) -> ErrorText:
    message = error.format_message().replace(MARK, "").strip().rstrip(".")
    message = re.sub(r"://\S*@", "://…@", message)  # click quotes a misplaced URL with its password
    context = error.ctx if isinstance(error, click.UsageError) else None
    hints: list[str] = []
    if isinstance(error, click.NoSuchOption):
        import difflib  # only a mistyped option needs these

        from cortex.cli.option_aliases import find_option

        message = f"no such option: {error.option_name}"
        # Compare names without their leading dashes, which would make any two short options look similar.
        known = {name.lstrip("-"): name for name in _list_option_names(context)}
        near = difflib.get_close_matches(error.option_name.lstrip("-"), known, 1)
        if meant := find_option(error.option_name, known.values()):
            hints = [f"did you mean {meant}?"]
        elif near:
            hints = [f"did you mean {known[near[0]]}?"]
        elif context is not None and any(isinstance(each, click.Argument) for each in context.command.params):
            hints = ["put -- before an argument that starts with two dashes"]
    if context is not None:
        for (command, slip), hint in _USAGE_HINTS.items():
            if command == context.command_path and slip in message:
                hints = [hint]
        hints.append(f"see `{context.command_path} --help`")
    return ErrorText("invalid", message[:1].lower() + message[1:], "; ".join(hints), USAGE)


def describe_internal_error(error: BaseException) -> ErrorText:
    message = f"{type(error).__name__}: {error}".strip(": ")
    return ErrorText(
        "internal", message, "please report this bug; set PYTHONDEVMODE=1 to see the traceback", UNAVAILABLE
    )


def get_exit_code(result: object) -> int:
    """Return the result's `exit_code` if it has one, otherwise REFUSED if its `ok` or `valid` field is false."""
    code = getattr(result, "exit_code", None)
    if isinstance(code, int) and not isinstance(code, bool):
        return code
    has_failed = getattr(result, "ok", None) is False or getattr(result, "valid", None) is False
    return REFUSED if has_failed else DONE


def print_error(error: ErrorText, *, as_json: bool) -> None:
    if not as_json:
        lines = [f"error ({error.kind}): {terminal.one_line(error.message)}"]
        terminal.note([*lines, f"  {terminal.one_line(error.hint)}"] if error.hint else lines)
        return
    terminal.emit(msgspec.json.encode(build_error_body(error)) + b"\n")


def build_error_body(error: ErrorText) -> dict[str, object]:
    body: dict[str, object] = {
        "kind": error.kind,
        "message": _escape_invalid_utf8(error.message),
        "hint": _escape_invalid_utf8(error.hint),
    }
    if error.retry_after_ms is not None:
        body["retry_after_ms"] = error.retry_after_ms
    return {"error": body}


def _list_option_names(context: click.Context | None) -> list[str]:
    if context is None:
        return []
    return [name for parameter in context.command.get_params(context) for name in parameter.opts]


def _escape_invalid_utf8(text: str) -> str:
    """Escape bytes from command-line arguments that are not valid UTF-8, so that JSON can encode the text."""
    return text.encode("utf-8", "backslashreplace").decode()
