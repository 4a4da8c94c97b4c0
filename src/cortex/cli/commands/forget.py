"""`cortex retract`, `forget` and their forms for many facts: on a terminal they show what would go, and ask."""

import sys
from typing import NamedTuple, cast

import click
from msgspec import structs

from cortex.base.ids import short
from cortex.base.plurals import counted
from cortex.cli import exit_codes, terminal
from cortex.cli.click_classes import Globals, globals_of
from cortex.cli.load_settings import load
from cortex.cli.operation_command import OperationCommand
from cortex.cli.run import call_operation, print_result
from cortex.cli.usage import unmark_dash_values
from cortex.errors import Invalid
from cortex.ops.facts.forget_many import ForgetFacts, forget_many
from cortex.ops.facts.read import ShowFact
from cortex.ops.facts.retract_many import retract_many
from cortex.ops.invoke import decode
from cortex.ops.operation import Operation

SHOWN_TEXT_CHARS = 2_000
_SELECTORS = ("tags", "source", "types", "agent", "since", "until", "whole_project", "all_projects")


class _Removal(NamedTuple):
    many: Operation
    question: str
    declined: str
    with_yes: str


_ERASE = _Removal(forget_many, "Erase {} for good? This cannot be undone.", "nothing was erased", "erases {} for good")
_RETRACT = _Removal(retract_many, "Retract {}? The history stays.", "nothing was retracted", "retracts {}")


class RemoveCommand(OperationCommand):
    """`retract` or `forget`. Facts named by id go without a question where there is no terminal."""

    def _arguments(self) -> list[click.Parameter]:
        (ids,) = super()._arguments()
        ids.metavar = "[ID...]"
        return [ids]

    def _options(self) -> list[click.Parameter]:
        return [
            *super()._options(),
            click.Option(["--tag", "tags"], multiple=True, help="Instead of ID: facts with this tag. May be repeated."),
            click.Option(["--source"], help="Instead of ID: facts with exactly this source."),
            click.Option(
                ["--type", "types"], multiple=True, help="Instead of ID: facts of this type. May be repeated."
            ),
            click.Option(["--agent"], help="Instead of ID: facts by this agent. `codex` includes `codex@laptop`."),
            click.Option(
                ["--since"], metavar="TIME", help="Instead of ID: facts dated from then on, such as 7d (ago)."
            ),
            click.Option(["--until"], metavar="TIME", help="Instead of ID: facts dated up to then, that day included."),
            click.Option(["--all", "whole_project"], is_flag=True, help="Instead of ID: every fact of the project."),
            click.Option(["--all-projects"], is_flag=True, help="With a filter such as --tag: in every project."),
            click.Option(["--yes"], is_flag=True, help="Do not ask."),
        ]

    def _run(self, **options: object) -> int:
        ctx = click.get_current_context()
        given, yes = globals_of(ctx), ctx.params.pop("yes")
        # An empty value stays in, so that `--agent "$UNSET"` is refused instead of ignored.
        selector = {name: value for name in _SELECTORS if (value := ctx.params.pop(name)) not in (None, (), False)}
        ids = [unmark_dash_values(word) for word in ctx.params[str(self.params[0].name)]]
        if not ids and given.project is not None and not selector:
            if yes:  # `forget $ID --project P --yes` with an empty variable must not empty the project
                raise Invalid(
                    "no facts are chosen", "give ids or a filter such as --tag; add --all for the whole project"
                )
            selector["whole_project"] = True
        if len(ids) <= 1 and not selector:
            return super()._run(**options) if yes or not _may_ask(given) else self._remove_one(self.read(ctx), given)
        if ctx.params.get("if_revision") is not None:
            raise Invalid("--if-revision is for one fact", "leave it out, or give one id")
        data = {**selector, "ids": ids, "project": given.project, "yes": yes or bool(ids and not _may_ask(given))}
        return _remove_many(_removal_of(self.operation).many, data, given)

    def _remove_one(self, data: dict[str, object], given: Globals) -> int:
        settings = load(given).settings
        fact = call_operation(settings, ShowFact(id=str(data["id"])))
        text = fact.content[:SHOWN_TEXT_CHARS] + "…" * (len(fact.content) > SHOWN_TEXT_CHARS)
        heading = f"{short(fact.id)}  {terminal.one_line(fact.project)}  {counted(fact.revision, 'revision')}"
        terminal.say([heading, *terminal.block(text, "  | ")])
        if not _confirm(_removal_of(self.operation), "this fact"):
            return exit_codes.REFUSED
        return print_result(call_operation(settings, decode(self.operation, data | {"id": fact.id})), as_json=False)


class RemoveManyCommand(OperationCommand):
    """Retracts or erases many facts once a person has agreed, or with `--yes`."""

    def _run(self, **_options: object) -> int:
        ctx = click.get_current_context()
        return _remove_many(self.operation, self.read(ctx), globals_of(ctx))


def _remove_many(operation: Operation, data: dict[str, object], given: Globals) -> int:
    request = cast("ForgetFacts", decode(operation, data))  # or another request with `yes` and `if_digest`
    settings = load(given).settings
    result = call_operation(settings, request)
    code = print_result(result, as_json=given.json)
    if request.yes or not result.facts:
        return code
    removal, count = _removal_of(operation), counted(result.facts, "fact")
    if not _may_ask(given):
        flags = "--all --yes" if data.get("whole_project") else "--yes"
        terminal.note([f"{removal.declined}: {flags} {removal.with_yes.format(count)}"])
        return exit_codes.REFUSED
    if not _confirm(removal, count):
        return exit_codes.REFUSED
    confirmed = structs.replace(request, yes=True, if_digest=result.digest)
    return print_result(call_operation(settings, confirmed), as_json=False)


def _removal_of(operation: Operation) -> _Removal:
    return _RETRACT if operation.name.startswith("fact.retract") else _ERASE


def _may_ask(given: Globals) -> bool:
    """A script that reads the output is not asked, even if it was started from a terminal."""
    return terminal.is_interactive() and terminal.is_terminal(sys.stdout) and not given.json


def _confirm(removal: _Removal, what: str) -> bool:
    agreed = terminal.confirm(removal.question.format(what))
    if not agreed:
        terminal.note([removal.declined])
    return agreed
