"""The operation that retracts many facts. It only previews unless confirmed."""

from typing import ClassVar, Literal

from cortex.base.result import Result
from cortex.db.connect import Tx, query_value
from cortex.documents import old_texts
from cortex.ledger.chain import LogAppender
from cortex.memory.changes import facts
from cortex.memory.model import Fact
from cortex.memory.ops.facts.commands import withdraw_learned
from cortex.memory.ops.facts.hiding import hide_sources
from cortex.memory.ops.facts.selection import (
    SELECTOR_OPTIONS,
    FactSelector,
    bulk_removal,
    confirm_selection,
    describe_unselected,
    select_ids,
)
from cortex.memory.ops.facts.write_guard import require_writable
from cortex.memory.versions import versions
from cortex.ops.context import Context
from cortex.ops.journal import Command
from cortex.ops.operation import Cli, Order, Private, Request, Steps
from cortex.sessions.learned.messages import list_repeats
from cortex.sessions.learned.source_messages import describe_hidden

# Facts retracted per transaction. Other writers can run between batches.
RETRACT_BATCH_FACTS = 250


class FactsRetracted(Command[None], frozen=True, kw_only=True, tag="facts_retracted"):
    """The command that retracts several facts. It skips any that are already retracted or erased."""

    order: ClassVar[Order] = "gossip"

    fact_ids: tuple[str, ...]

    def apply(self, tx: Tx, log: LogAppender) -> None:
        retracted = []
        for fact_id in reversed(self.fact_ids):  # oldest first, so that a selected version is not ended as well
            if query_value(tx, "SELECT 1 FROM revision WHERE fact_id = ? AND retired_at IS NULL", (fact_id,)):
                versions.end_shadowed(tx, log, fact_id)
                retracted.append(facts.retract(tx, log, fact_id, None))
        withdraw_learned(tx, log, retracted)


class RetractedFacts(Result, frozen=True, kw_only=True):
    """The number of facts that were retracted, or that would be.

    `newest` lists the ten newest as they were before. `digest` identifies the complete selection.
    """

    state: Literal["preview", "retracted"]
    facts: int
    digest: str
    newest: list[Fact] = []
    note: str = ""


class RetractFacts(FactSelector, Request[RetractedFacts], frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Retract many facts."""


@bulk_removal(
    "fact.retract_many",
    runs_on="project",
    method="retract_many",
    cli=(Cli("retract-many [IDS...]", rename=SELECTOR_OPTIONS, completes="id"),),
    http=("POST /v1/retract",),
    steps=Steps(removes="retract"),
    private=Private(route="retract_many", shared_ids="follow"),
)
async def retract_many(ctx: Context, request: RetractFacts) -> RetractedFacts:
    """Retract facts by id, filter or project.

    Shows a preview first. The facts keep their history.
    """
    ids = await select_ids(ctx, request, believed_only=True)
    if request.names_statements:
        repeats = await ctx.database.read(lambda tx: list_repeats(tx, set(ids)))
        ids += [fact.id for fact in repeats if fact.retired_at is None]
    await ctx.database.read(lambda tx: require_writable(tx, ctx.caller.grant, ids))
    _, digest, newest, note, _ = await confirm_selection(ctx, request, ids)
    note = f"{note} {await describe_unselected(ctx, request, ids, believed_only=True)}".strip()
    if request.yes:
        note = " ".join([note, *describe_hidden(await hide_sources(ctx, ids))]).strip()
        for start in range(0, len(ids), RETRACT_BATCH_FACTS):
            batch = tuple(ids[start : start + RETRACT_BATCH_FACTS])
            await ctx.journal.commit(FactsRetracted(actor=ctx.caller.actor, at=ctx.now(), fact_ids=batch))
            ctx.progress(start + len(batch), len(ids), "retracting")
    note = " ".join([note, *await old_texts.describe_endings(ctx, ids)]).strip()
    return RetractedFacts(
        state="retracted" if request.yes else "preview", facts=len(ids), digest=digest, newest=newest, note=note
    )
