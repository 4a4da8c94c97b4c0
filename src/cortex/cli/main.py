"""The top level of the command line, which turns arguments into an exit code and reports all errors."""

import os
import sys
import traceback

import click
from click.shell_completion import CompletionItem, shell_complete

from cortex.base.system.invocation import get_stream
from cortex.cli import exit_codes, terminal
from cortex.cli.click_classes import COMPLETION_VARIABLE
from cortex.cli.command_aliases import expand_alias
from cortex.cli.extra_commands import EXTRAS, list_part_extras, match_extra_command
from cortex.errors import CortexError


def main(argv: list[str]) -> int:
    """Run the command line `argv`, without the program's name, and return the exit code."""
    try:
        return _run_and_report_errors(expand_alias(argv))
    except BrokenPipeError:
        terminal.discard_stdout()
        return exit_codes.BROKEN_PIPE
    except KeyboardInterrupt:
        return exit_codes.INTERRUPTED


def _run_and_report_errors(argv: list[str]) -> int:
    try:
        return _run(argv)
    except CortexError as error:
        error_text = exit_codes.describe_error(error)
    except click.ClickException as error:
        error_text = exit_codes.describe_usage_error(error)
    except BrokenPipeError:
        raise
    except Exception as error:  # noqa: BLE001  # an internal error is reported in one line, without a traceback
        if sys.flags.dev_mode:
            traceback.print_exc()
        error_text = exit_codes.describe_internal_error(error)
    code = _report_error(error_text, as_json=_wants_json(argv) and get_stream("stdout") is not None)
    match = match_extra_command([word for word in argv if word != "--json"], [*EXTRAS, *list_part_extras()])
    return (match[0].error_code if match else None) or code


def _run(argv: list[str]) -> int:
    # Extra commands skip importing the operations, because `mcp start` must respond within a fraction of a second.
    match = None if COMPLETION_VARIABLE in os.environ else match_extra_command(argv, EXTRAS)
    if match is not None:
        extra, words = match
        command = extra.load()
        name = f"cortex {extra.words}"
    else:
        from cortex.cli.command_tree import build_root

        command = build_root()
        name = "cortex"
        words = argv or ["--help"]
    if instruction := os.environ.get(COMPLETION_VARIABLE):
        return shell_complete(command, {"obj": _complete_value}, name, COMPLETION_VARIABLE, instruction)
    try:
        with command.make_context(name, list(words)) as ctx:
            code = command.invoke(ctx)
    except click.exceptions.Exit as ended:  # raised by `--help` and `--version`
        return ended.exit_code
    return code if isinstance(code, int) else exit_codes.DONE


def _complete_value(ctx: click.Context, kind: str, incomplete: str) -> list[CompletionItem]:
    from cortex.cli.completed_values import list_completions  # completing a command's name needs no database

    return list_completions(ctx, kind, incomplete)


def _report_error(error: exit_codes.ErrorText, *, as_json: bool) -> int:
    try:
        exit_codes.print_error(error, as_json=as_json)
    except CortexError:
        # Writing to standard output failed, so fall back to standard error.
        exit_codes.print_error(error, as_json=False)
    return error.exit_code


def _wants_json(argv: list[str]) -> bool:
    """Check for --json without parsing, so that usage errors are printed as JSON too."""
    options = argv[: argv.index("--")] if "--" in argv else argv
    return "--json" in options
