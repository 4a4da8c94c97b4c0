"""`cortex revise`, which can also open an editor and move a fact to another project."""

from typing import cast

import click
from msgspec import structs

from cortex.base.ids import shorten_id
from cortex.base.request_base import Request
from cortex.cli import exit_codes, terminal
from cortex.cli.click_classes import Globals, complete_as, read_globals
from cortex.cli.commands.facts import warn_of_labels
from cortex.cli.load_settings import load
from cortex.cli.operation_command import OperationCommand
from cortex.cli.run import call_operation, print_result, run_operation
from cortex.dispatch.catalog import BY_REQUEST
from cortex.dispatch.invoke import decode
from cortex.errors import Conflict, CortexError, Invalid, NotFound
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.memory.anchors.stored import read_records, strip_records
from cortex.memory.model import Fact, StoredFact, get_fact_fields
from cortex.memory.ops.facts.read import FactHistory, ReadHistory, ShowFact
from cortex.memory.ops.facts.replacing import describe_undo
from cortex.memory.ops.facts.write import ReviseFact
from cortex.memory.versions.replacements import strip_links
from cortex.settings import Settings

# The fields of a request that change nothing by themselves.
_CONDITIONS = {"id", "if_revision", "allow_secret"}
_TAG_OPTIONS = {
    "--add-tag": "Add a tag, and keep the others. May be repeated.",
    "--remove-tag": "Remove a tag, and keep the others. May be repeated.",
}


class ReviseCommand(OperationCommand):
    """Only a --project after `revise` moves the fact. Scripts put the global option before every command."""

    def _build_options(self) -> list[click.Parameter]:
        about = "Move the fact to this project. It gets a new id."
        project = click.Option(["--project"], metavar="NAME", help=about, shell_complete=complete_as("project"))
        about = "With --project, permanently erase the fact's text and history in the old project."
        erase = click.Option(["--erase-source"], is_flag=True, help=about)
        tags = [
            click.Option([name], metavar="TAG", multiple=True, help=text, shell_complete=complete_as("tag"))
            for name, text in _TAG_OPTIONS.items()
        ]
        undo = click.Option(
            ["--undo"], is_flag=True, help="Undo the last edit or the retraction, as `cortex undo ID` does."
        )
        revision = click.Option(["--to-revision"], type=int, metavar="N", help="Go back to this revision.")
        return [*super()._build_options(), *tags, project, erase, undo, revision]

    def _run(self, **_options: object) -> int:
        ctx = click.get_current_context()
        options = read_globals(ctx)
        project = ctx.params.pop("project")
        erase_source = ctx.params.pop("erase_source")
        if erase_source and project is None:
            raise Invalid("--erase-source needs a project", "run `cortex revise ID --project NAME --erase-source`")
        added = ctx.params.pop("add_tag")
        removed = ctx.params.pop("remove_tag")
        number = ctx.params.pop("to_revision")
        is_undo = ctx.params.pop("undo") or number is not None
        data = self.read(ctx)
        if is_undo:
            if added or removed or project is not None or data.keys() - _CONDITIONS:
                raise Invalid(
                    "an undo cannot be combined with other changes",
                    "run `cortex undo ID`, or `cortex revise ID --to-revision N`",
                )
            return self._undo(data, number, options)
        if added or removed:
            data = _change_tags(load(options).settings, data, added, removed)
        if project is not None:
            code = self._move(data, project, options, erase_source=erase_source)
        elif data.keys() - _CONDITIONS:
            code = self.send(data, options)
        else:
            code = self._edit(data, options)
        warn_of_labels(data, options)
        return code

    def _undo(self, data: dict[str, object], number: int | None, options: Globals) -> int:
        """Store an earlier revision as the next one. A forgotten fact has no history, so it cannot come back."""
        settings = load(options).settings
        fact = _read_latest(settings, str(data["id"]))
        request = {"if_revision": fact.revision, **data, "id": fact.id}
        if fact.retired_at is not None and number is None:
            from cortex.memory.ops.facts.copying import unretract  # an ordinary revision does not need it

            return run_operation(unretract, {"id": fact.id, "if_revision": request["if_revision"]}, options)
        name = shorten_id(fact.id)
        history = call_operation(settings, ReadHistory(id=fact.id))
        if number is None and fact.revision == 1:
            raise Conflict(f"nothing to undo: fact {name} has no earlier revision", _suggest_undo(fact, history))
        if number is None:
            number = fact.revision - 1
        revisions = {revision.revision: revision for revision in history.revisions}
        if number not in revisions:
            raise NotFound(f"fact {name} has no revision {number}", f"`cortex history {name}` lists its revisions")
        if not (changes := _list_differences(revisions[fact.revision], revisions[number])):
            raise Conflict(
                f"nothing to undo: fact {name} is the same as its revision {number}",
                f"find another with `cortex history {name}`, then run `cortex revise {name} --to-revision N`",
            )
        code = self.send(request | changes, options)
        if not options.json:
            terminal.note([f"restored revision {number}; for another one: `cortex revise {name} --to-revision N`"])
        return code

    def _edit(self, data: dict[str, object], options: Globals) -> int:
        if options.json or not terminal.is_interactive():
            raise Invalid(
                "nothing to revise",
                'run `cortex revise ID "New text"`, or pass `-` to read standard input; an editor needs a terminal',
            )
        fact = _read_latest(load(options).settings, str(data["id"]))
        if fact.retired_at is not None:  # let the operation refuse it before the user has typed anything
            return self.send(data | {"content": fact.content}, options)
        text = click.edit(fact.content, extension=".md", require_save=False) or ""
        text = text.rstrip()
        if not text:
            raise Invalid("the text is empty", f"to withdraw the fact, run `cortex retract {shorten_id(fact.id)}`")
        if text == fact.content.replace("\r\n", "\n").rstrip():
            terminal.note(["nothing was changed"])
            return exit_codes.DONE
        try:
            return self.send({"if_revision": fact.revision, **data, "id": fact.id, "content": text}, options)
        except CortexError:
            terminal.note(["your text was not saved:", *terminal.format_block(text, "  ")])
            raise

    def _move(self, data: dict[str, object], project: str, options: Globals, *, erase_source: bool) -> int:
        """Move the fact before any other change, so that the old project never gets the new text."""
        from cortex.memory.ops.erasure import moving  # an ordinary revision does not need it

        has_changes = bool(data.keys() - _CONDITIONS)
        settings = load(options).settings
        if has_changes:
            decode(self.operation, data).check()
            if not erase_source and _read_latest(settings, str(data["id"])).project.lower() == project.lower():
                return self.send(data, options)
        move = {"id": data["id"], "project": project, "if_revision": data.pop("if_revision", None)}
        move["erase_source"] = erase_source
        BY_REQUEST.add((moving.move,))  # so that finding it loads no other operations
        moved = call_operation(settings, cast("Request[StoredFact]", decode(moving.move, move)))
        if not options.json and moved.new_project:
            terminal.note([f"{terminal.one_line(moved.project)} is a new project"])
        if not has_changes:
            return print_result(moved, as_json=options.json)
        try:
            revised = call_operation(settings, cast("ReviseFact", decode(self.operation, data | {"id": moved.id})))
        except CortexError as error:
            error.message = f"the fact was moved and is now {shorten_id(moved.id)}, but not revised: {error.message}"
            exit_codes.print_error(exit_codes.describe_error(error), as_json=options.json)
            return exit_codes.REFUSED
        return print_result(structs.replace(revised, notes=[*moved.notes, *revised.notes]), as_json=options.json)


def _suggest_undo(fact: Fact, history: FactHistory) -> str:
    name = shorten_id(fact.id)
    if history.versions:
        return f'`cortex history {name}` lists its other versions; to use one, run `cortex revise {name} "TEXT"`'
    if history.replaced:
        return f"to undo the replacement, run `cortex retract {name}`, then {describe_undo(history.replaced[0].id)}"
    return f"to withdraw it, run `cortex retract {name}`; to undo a move, run `cortex revise {name} --project NAME`"


def _list_differences(current: Fact, earlier: Fact) -> dict[str, object]:
    """Return the fields of a request that turns one revision into another."""
    before = _read_editable(current)
    changes = {name: value for name, value in _read_editable(earlier).items() if value != before[name]}
    if cleared := [name for name, value in changes.items() if value is None]:
        changes["clear"] = cleared
    return changes


def _read_editable(fact: Fact) -> dict[str, object]:
    values: dict[str, object] = dict(zip(FACT_FIELDS, get_fact_fields(fact), strict=True))
    values["meta"] = strip_links(strip_records(fact.meta))
    values["at"] = [record.address for record in read_records(fact.meta) if not record.inferred]
    return values


def _change_tags(
    settings: Settings, data: dict[str, object], added: tuple[str, ...], removed: tuple[str, ...]
) -> dict[str, object]:
    """Return a request with all of the fact's tags. It fails if another process revises the fact first."""
    if "tags" in data:
        raise Invalid("--tag cannot be combined with --add-tag or --remove-tag", "--tag alone replaces all tags")
    fact = _read_latest(settings, str(data["id"]))
    for tag in removed:
        if tag not in fact.tags:
            raise Invalid(
                f"the fact has no tag {tag[:60]!r}", f"run `cortex show {shorten_id(fact.id)}` to see its tags"
            )
    tags = [tag for tag in dict.fromkeys([*fact.tags, *added]) if tag not in removed]
    return {"if_revision": fact.revision, **data, "id": fact.id, "tags": tags}


def _read_latest(settings: Settings, name: str) -> Fact:
    """Read the version of a statement that a revision would change."""
    fact = call_operation(settings, ShowFact(id=name))
    has_ended = fact.retired_at or fact.valid_until or fact.slot_now not in (None, fact.id)
    if has_ended and fact.versions:
        last = call_operation(settings, ShowFact(id=fact.versions[-1].id))
        if last.retired_at is None and last.valid_from >= fact.valid_from:
            return last
    return fact
