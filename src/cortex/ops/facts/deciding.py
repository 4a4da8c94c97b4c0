"""From a request to the revision that is written: id, salt, times and project are decided before the commit."""

from typing import TYPE_CHECKING, Any

from msgspec import structs

from cortex.db.connect import Tx
from cortex.errors import Invalid
from cortex.memory.model import Fact, RevisionContent, said_by
from cortex.ops import fields, refuse_secrets
from cortex.ops.context import Context
from cortex.ops.facts import replacing
from cortex.ops.facts.commands import FactsStored, name_position

if TYPE_CHECKING:
    from cortex.ops.facts.write import NewFact, ReviseFact


def decide_all(ctx: Context, new: list[Any], allow_secret: bool) -> FactsStored:
    """The command that stores these facts. An error names the position of the wrong one."""
    now = ctx.now()
    decided = []
    for number, fact in enumerate(new):
        with name_position(number, is_batch=len(new) > 1):
            decided.append(decide(ctx, fact, now, allow_secret=allow_secret))
    return FactsStored(actor=ctx.caller.actor, at=now, facts=tuple(decided))


async def resolve_replaced(ctx: Context, command: FactsStored, names: list[list[str]]) -> FactsStored:
    """The command with the full ids of the facts that each new one replaces."""
    if not any(names):
        return command

    def read(tx: Tx) -> FactsStored:
        facts = []
        for number, (new, named) in enumerate(zip(command.facts, names, strict=True)):
            with name_position(number, is_batch=len(names) > 1):
                facts.append(structs.replace(new, replaces=replacing.resolve_all(tx, named, ctx.reach)))
        at = replacing.choose_time(tx, command.at)
        return structs.replace(command, facts=tuple(facts), at=at, reach=ctx.reach.patterns)

    return await ctx.database.read(read)


def decide(ctx: Context, fact: "NewFact", now: str, *, allow_secret: bool = False) -> RevisionContent:
    """Settle what `apply` may not: id, salt, times, project. Raises Sensitive for what is not to be stored."""
    said = fields.as_stored(fact)
    said["type"] = said["type"] or "knowledge"
    said["valid_from"] = said["valid_from"] or now
    _check_interval(said["valid_from"], said["valid_until"])
    said["id"], said["project"] = ctx.new_id(), fields.project_name(ctx, fact.project)
    said["salt"], said["dated"] = ctx.new_salt(), fact.valid_from is not None
    new = RevisionContent(**said)
    return refuse_secrets.check_secrets(ctx, new, allow_secret=allow_secret)


def decide_revision(ctx: Context, request: "ReviseFact", before: Fact) -> RevisionContent:
    """The revision that follows `before`. Raises Sensitive for what is not to be stored."""
    cleared: dict[str, Any] = {name: [] if name == "tags" else None for name in request.clear}
    said = fields.as_stored(
        replacing.carry_links(before, structs.replace(before, **request.changes() | cleared), ctx.now())
    )
    _check_interval(said["valid_from"], said["valid_until"])
    after = RevisionContent(
        id=before.id,
        project=before.project,
        **said,
        salt=ctx.new_salt(),
        dated=True,
    )
    return refuse_secrets.check_secrets(ctx, after, allow_secret=request.allow_secret, given=request.changes())


def is_unchanged(after: RevisionContent, before: Fact) -> bool:
    """Whether a revision says what the fact says already."""
    return before.retired_at is None and said_by(after) == tuple(fields.as_stored(before).values())


def _check_interval(valid_from: str, valid_until: str | None) -> None:
    if valid_until is not None and valid_until <= valid_from:
        raise Invalid(f"valid_until {valid_until} is not after valid_from {valid_from}", "give a later end")
