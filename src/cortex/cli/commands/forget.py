"""The `cortex retract` and `cortex forget` commands and their bulk forms, which ask before removing facts."""

import re
import shlex
import sys
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple, cast

import click
from msgspec import Struct, structs

from cortex.base import times
from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.cli import exit_codes, terminal
from cortex.cli.click_classes import Globals, complete_as, read_explicit_options, read_globals
from cortex.cli.load_settings import load
from cortex.cli.operation_command import OperationCommand
from cortex.cli.run import USER_ID_HINT, call_operation, print_result, run_operation
from cortex.cli.usage import unmark_dash_values
from cortex.dispatch.catalog import BY_REQUEST
from cortex.dispatch.invoke import decode
from cortex.errors import Forbidden, Invalid, NotFound
from cortex.memory.ops.erasure.requests import ForgetFacts, ForgottenFacts
from cortex.memory.ops.facts.read import FactView, ShowFact
from cortex.memory.ops.facts.retract_many import RetractFacts
from cortex.memory.ops.facts.selection import FactSelector
from cortex.ops.operation import Operation
from cortex.sessions.kept import kept_sessions, turns
from cortex.settings import Settings

SHOWN_TEXT_CHARS = 2_000
_NOT_IN_IDS = re.compile(r"[^0-9A-Fa-f#\s-]")
_SHORT_OPTION = re.compile(r"-[A-Za-z]")
_SELECTORS = (
    "containing",
    "tags",
    "source",
    "thread",
    "types",
    "agent",
    "since",
    "until",
    "whole_project",
    "all_projects",
)


class _Removal(NamedTuple):
    many: type[ForgetFacts | RetractFacts]
    question: str
    declined: str
    with_yes: str


_ERASE = _Removal(
    ForgetFacts, "Permanently erase {}? This cannot be undone.", "nothing was erased", "permanently erase {}"
)
_RETRACT = _Removal(RetractFacts, "Retract {}? The history is preserved.", "nothing was retracted", "retract {}")


class RemoveCommand(OperationCommand):
    """The `retract` or `forget` command. Without a terminal, facts selected by id need no confirmation."""

    def _build_arguments(self) -> list[click.Parameter]:
        (ids,) = super()._build_arguments()
        ids.metavar = "[ID...]"
        return [ids]

    def _build_options(self) -> list[click.Parameter]:
        return [
            *super()._build_options(),
            click.Option(["--containing"], help="Select facts that contain this text, in any letter case."),
            click.Option(
                ["--tag", "tags"],
                multiple=True,
                shell_complete=complete_as("tag"),
                help="Select facts with this tag. May be repeated.",
            ),
            click.Option(["--thread"], help="Select the turns of this thread, such as a kept conversation."),
            click.Option(["--source"], help="Select facts with exactly this source."),
            click.Option(
                ["--type", "types"],
                multiple=True,
                shell_complete=complete_as("type"),
                help="Select facts of this type. May be repeated.",
            ),
            click.Option(["--agent"], help="Select facts by this agent. `codex` includes `codex@laptop`."),
            click.Option(
                ["--since"], metavar="TIME", help="Select facts dated at or after this time, such as 7d (ago)."
            ),
            click.Option(["--until"], metavar="TIME", help="Select facts dated up to this time. A date is inclusive."),
            click.Option(["--all", "whole_project"], is_flag=True, help="Select every fact in the project."),
            click.Option(["--all-projects"], is_flag=True, help="Apply a filter such as --tag to every project."),
            click.Option(["--yes"], is_flag=True, help="Do not ask for confirmation."),
        ]

    def _run(self, **options: object) -> int:
        ctx = click.get_current_context()
        global_options = read_globals(ctx)
        yes = ctx.params.pop("yes")
        # Empty strings are passed on, so that `--agent "$UNSET"` is rejected instead of ignored.
        selector = {name: value for name in _SELECTORS if (value := ctx.params.pop(name)) not in (None, (), False)}
        ids = [unmark_dash_values(word) for word in ctx.params[str(self.params[0].name)]]
        if option := next(filter(_SHORT_OPTION.fullmatch, ids), None):
            raise Invalid(f"no such option: {option}", "spell it out, as in --tag, --project or --yes")
        if word := next(filter(_NOT_IN_IDS.search, ids), None):
            command = f"{ctx.command_path} --containing {shlex.quote(' '.join(ids))}"
            raise Invalid(f"{word[:60]!r} is not an id", f"pass an id from `cortex list`, or run `{command}`")
        if not ids and global_options.project is not None and not selector:
            if yes:  # if $ID is empty, `forget $ID --project P --yes` must not erase the whole project
                raise Invalid("no facts selected", "pass ids, a filter such as --tag, or --all for the whole project")
            selector["whole_project"] = True
        if len(ids) <= 1 and not selector:
            return (
                super()._run(**options)
                if yes or not can_prompt(global_options)
                else self._remove_one(self.read(ctx), global_options)
            )
        if ctx.params.get("if_revision") is not None:
            raise Invalid("--if-revision applies to a single fact", "omit it, or pass exactly one id")
        data = {
            **selector,
            "ids": ids,
            "project": global_options.project,
            "yes": yes or bool(ids and not can_prompt(global_options)),
        }
        if ctx.params.get("wait") is False:
            data["wait"] = False
        has_scope = ids or "project" in global_options.flags or selector.keys() & {"all_projects", "whole_project"}
        if not (has_scope or global_options.json):
            terminal.note(["the filters cover only the current project; add --all-projects to cover every project"])
        return _remove_many(BY_REQUEST[_choose_removal(self.operation).many], data, global_options)

    def _remove_one(self, data: dict[str, object], options: Globals) -> int:
        settings = load(options).settings
        removal = _choose_removal(self.operation)
        try:
            fact = _show_fact(settings, str(data["id"]), includes_copies=removal is _ERASE)
        except NotFound:
            if removal is not _ERASE or settings.url is not None:
                raise
            # Only an erasure finds a fact that a rewind has hidden.
            return _remove_many(BY_REQUEST[ForgetFacts], {"ids": [data["id"]]}, options)
        text = fact.content[:SHOWN_TEXT_CHARS] + "…" * (len(fact.content) > SHOWN_TEXT_CHARS)
        heading = f"{shorten_id(fact.id)}  {terminal.one_line(fact.project)}  {format_count(fact.revision, 'revision')}"
        terminal.say([heading, *terminal.format_block(text, "  | ")])
        terminal.say(f"other version {shorten_id(one.id)}  {terminal.one_line(one.content)}" for one in fact.versions)
        selection = _describe_selection(fact)
        if removal is _ERASE:
            with suppress(Forbidden):  # a server previews only for an admin
                preview = call_operation(settings, ForgetFacts(ids=[fact.id]))
                terminal.say(_render_copies(preview))
                selection += _count_copies(preview)
        if not _confirm(removal, selection):
            return exit_codes.REFUSED
        code = print_result(call_operation(settings, decode(self.operation, data | {"id": fact.id})), as_json=False)
        if removal is _RETRACT:
            terminal.say([f"  to undo: `cortex retract {shorten_id(fact.id)} --undo`"])
        return code


class RetractCommand(RemoveCommand):
    """The `retract` command, which can also undo a retraction."""

    def _build_options(self) -> list[click.Parameter]:
        undo = click.Option(["--undo"], is_flag=True, help="Bring back a retracted fact.")
        return [*super()._build_options(), undo]

    def _run(self, **options: object) -> int:
        ctx = click.get_current_context()
        if not ctx.params.pop("undo"):
            return super()._run(**options)
        from cortex.memory.ops.facts.copying import unretract  # a retraction does not need it

        del ctx.params["yes"]
        if len(ctx.params[str(self.params[0].name)]) != 1 or read_explicit_options(ctx).keys() & _SELECTORS:
            raise Invalid(
                "--undo takes one id and no filters",
                "find the id with `cortex list --retracted`, then run `cortex retract ID --undo`",
            )
        return run_operation(unretract, self.read(ctx), read_globals(ctx))


class RemoveManyCommand(OperationCommand):
    """A command that retracts or erases many facts after a confirmation or with `--yes`."""

    def _run(self, **_options: object) -> int:
        ctx = click.get_current_context()
        return _remove_many(self.operation, self.read(ctx), read_globals(ctx))


def _describe_selection(fact: FactView) -> str:
    if fact.type == turns.TYPE:
        return "this turn"
    noun = "episode" if kept_sessions.is_saved_session(fact.type, fact.key) else "fact"
    return f"this {noun} and its other versions" if fact.versions else f"this {noun}"


def _render_copies(preview: ForgottenFacts) -> Iterator[str]:
    from cortex.cli.output.report_renderers import render_copies  # only a question needs it

    return render_copies(preview, terminal.detect_screen())


def _count_copies(preview: ForgottenFacts) -> str:
    count = f" and {format_count(len(preview.derived), 'copy', 'copies')}" if preview.derived else ""
    return f"{count}, and remove the text from {len(preview.masked):,} more" if preview.masked else count


def _show_fact(settings: Settings, name: str, *, includes_copies: bool) -> FactView:
    """Show a fact. If a connected server does not have it, show the local copy that remains to be erased."""
    try:
        return call_operation(settings, ShowFact(id=name))
    except NotFound:
        if not (includes_copies and settings.has_connections):
            raise
        from cortex.settings import connections, uploads  # most machines have no connections

        for fact_id in (name, *uploads.find_links(settings, name)):
            with suppress(NotFound):
                return call_operation(connections.ignore_connections(settings), ShowFact(id=fact_id))
        raise


def _remove_many(operation: Operation, data: dict[str, object], options: Globals) -> int:
    request = cast("ForgetFacts", decode(operation, data))  # or any other request type with `yes` and `if_digest`
    settings = load(options).settings
    if not options.json:
        terminal.note(_describe_cutoffs(request))
    result = call_operation(settings, request)
    if options.has_user and not result.facts:
        raise NotFound("nothing was removed: this user has no such facts, or they are gone already", USER_ID_HINT)
    code = print_result(result, as_json=options.json)
    if data.get("source") and not (result.facts or options.json):
        terminal.note(["--source must match exactly; `cortex list --source TEXT --ids` lists the ids for part of one"])
    withdraws = isinstance(result, ForgottenFacts) and result.withdraws
    if data.get("thread") and not (result.facts or options.json or (withdraws and request.yes)):
        terminal.note(["--thread must match exactly, with a complete id; `cortex show ID` prints the thread of a turn"])
    files = result.file_versions if isinstance(result, ForgottenFacts) else []
    if request.yes or not (result.facts or files or withdraws):
        return code
    removal = _choose_removal(operation)
    count = format_count(result.facts, "fact")
    if files:
        count += f" and the versions of {format_count(len(files), 'file')}"
    if isinstance(result, ForgottenFacts):
        count += _count_copies(result)
    if withdraws and not result.facts:
        count = "it from Cortex's view of past agent sessions" + count.removeprefix("0 facts")
    if not can_prompt(options):
        flags = "--all --yes" if data.get("whole_project") else "--yes"
        terminal.note([f"{removal.declined}: pass {flags} to {removal.with_yes.format(count)}"])
        return exit_codes.REFUSED
    if not _confirm(removal, count):
        return exit_codes.REFUSED
    confirmed = structs.replace(request, yes=True, if_digest=result.digest or None)
    return print_result(call_operation(settings, confirmed), as_json=False)


def _describe_cutoffs(request: Struct) -> Iterator[str]:
    """Spell out the times of a selection, because `6m` is easily mistaken for six months."""
    if isinstance(request, FactSelector):
        for relation, time in (("from", request.since), ("up to", request.until)):
            if time is not None:
                yield f"selecting facts dated {relation} {times.describe_in_words(time, times.now())}"


def _choose_removal(operation: Operation) -> _Removal:
    return _RETRACT if operation.steps.removes == "retract" else _ERASE


def can_prompt(options: Globals) -> bool:
    """Check whether to prompt. Never prompt if a script reads the output, even one started from a terminal."""
    return terminal.is_interactive() and terminal.is_terminal(sys.stdout) and not options.json


def _confirm(removal: _Removal, selection: str) -> bool:
    agreed = terminal.confirm(removal.question.format(selection))
    if not agreed:
        terminal.note([removal.declined])
    return agreed
