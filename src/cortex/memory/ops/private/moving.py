"""Moves shared facts to the private database. It copies before it erases, so a crash loses nothing."""

import asyncio
from collections.abc import Callable, Collection, Mapping
from functools import partial
from itertools import batched
from typing import Any, ClassVar

from msgspec import Struct, structs

from cortex.db.connect import Tx, query_value
from cortex.ledger.chain import LogAppender
from cortex.ledger.mark_entries import ENDING_DIGITS
from cortex.memory.changes import bulk_erase, bulk_insert, facts
from cortex.memory.facts import change_versions, lookup, marks
from cortex.memory.gate.audience import IS_COPY
from cortex.memory.model import Fact, RevisionContent
from cortex.memory.ops.erasure.commands import ERASE_BATCH_FACTS
from cortex.memory.ops.facts.authors import list_own_logs, require_own_text
from cortex.memory.ops.review.carrying import DecidedFact, PlacedFact, carry_decisions
from cortex.memory.projects import private_record
from cortex.memory.review import exporting
from cortex.memory.versions.histories import join, list_earlier
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.journal import Command
from cortex.ops.operation import Order
from cortex.sessions.kept import kept_sessions
from cortex.settings import Settings
from cortex.settings.project_detection import USER
from cortex.sync.exchange import heads
from cortex.sync.exchange.messages import LogRange, SyncMessage

# Conditions on a fact's first revision `r` and its project `p`. A pattern quotes the episodes that it was drawn from.
USER_FACTS = f"p.name = '{USER}'"
EPISODES = (
    f"({kept_sessions.IS_SAVED_SESSION} OR (r.type = 'episode' AND r.meta -> '$.episode' IS NOT NULL)"
    " OR (r.type = 'pattern' AND r.meta -> '$.pattern.evidence[0]' IS NOT NULL))"
)
_FIRST_REVISIONS = (
    "SELECT r.fact_id, r.log, r.idx FROM revision AS r JOIN project AS p ON p.id = r.project_id"
    f" WHERE {{}} AND r.parent IS NULL AND NOT {IS_COPY} ORDER BY r.rev"
)


class _Step(Struct, frozen=True):
    """One change in a fact's history. A retraction has no `revision`."""

    at: str
    actor: str
    fact_id: str
    number: int
    revision: RevisionContent | None


class FactsCopied(Command[None], frozen=True, kw_only=True, tag="facts_copied"):
    """The command that copies shared facts with their ids, authors and times. It skips steps already applied."""

    order: ClassVar[Order] = "local"

    steps: tuple[_Step, ...]

    def apply(self, tx: Tx, log: LogAppender) -> None:
        for step in self.steps:
            if _is_next(tx, step):
                log.end()
                log.begin(step.at, step.actor)
                if step.revision is None:
                    facts.retract(tx, log, step.fact_id, None)
                elif step.number == 1:
                    bulk_insert.insert_unchecked(tx, log, step.revision)
                else:
                    facts.add_revision(tx, log, step.revision, None, may_restore=True)
                if step.revision is not None and step.revision.pinned:
                    marks.add_pin(tx, log, step.fact_id, step.revision.project)
        change_versions.mark_changed(tx, {step.revision.project for step in self.steps if step.revision})


def _is_next(tx: Tx, step: _Step) -> bool:
    if step.revision is not None and step.number == 1:
        return query_value(tx, "SELECT 1 FROM fact WHERE id = ?", (step.fact_id,)) is None
    query = "SELECT max(number) FROM revision WHERE fact_id = ? AND (retired_at IS NULL OR ?)"
    return bool(query_value(tx, query, (step.fact_id, step.revision is not None)) == step.number - 1)


class CopiedFactsErased(Command[list[str]], frozen=True, kw_only=True, tag="copied_facts_erased"):
    """The command that erases copied facts. It skips any that changed after the copy, and returns their ids."""

    order: ClassVar[Order] = "gossip"

    histories: dict[str, list[Fact]]
    # If set, all the text must be this person's.
    person_id: str | None = None

    def apply(self, tx: Tx, log: LogAppender) -> list[str]:
        require_own_text(tx, self.person_id, self.histories)
        changed = [one for one, copied in self.histories.items() if lookup.read_history(tx, one) != copied]
        bulk_erase.erase_facts(tx, log, [one for one in self.histories if one not in changed])
        return changed


async def set_switches(settings: Settings, private: Context, **switches: bool) -> None:
    """Set `keeps_user` or `keeps_episodes` in the private database, and in the record next to it."""
    await asyncio.to_thread(private_record.update_record, settings, **switches)
    await private.database.write(lambda tx: private_record.write_switches(tx, **switches))


def list_own_facts(tx: Tx, ctx: Context, condition: str, hub_heads: Mapping[str, str] | None) -> dict[str, bool]:
    """Map each fact that this machine created, and that meets an SQL condition, to whether the hub has it."""
    hub_sizes = {origin: heads.parse_size(head) for origin, head in (hub_heads or {}).items()}
    logs = {log.id: log for log in list_own_logs(tx, ctx)}
    rows: Any = tx.execute(_FIRST_REVISIONS.format(condition))
    return {fact_id: idx < hub_sizes.get(logs[log].origin, 0) for fact_id, log, idx in rows if log in logs}


async def move_facts(ctx: Context, fact_ids: Collection[str], *, keep: Collection[str] = ()) -> None:
    """Copy facts to the private database, then erase them from the shared one, except those in `keep`.

    Erasures sync to other nodes, so `keep` must include every fact that another node has.
    """
    from cortex.memory.ops.erasure.received import scrub_erased  # imported late for fast start-up

    private = await ctx.private.open()
    left = list(fact_ids)
    while left:
        histories = await ctx.database.read(partial(_read_histories, fact_ids=left))
        if steps := list_steps(histories, ctx.caller.actor, ctx.new_salt):
            await private.journal.commit(FactsCopied(actor=steps[0].actor, at=steps[0].at, steps=steps))
        await _copy_links(ctx, private, histories)
        await _copy_decisions(ctx, await ctx.private.open(ctx), histories)
        leaving = [one for one in histories if one not in keep]
        left = []
        for start in range(0, len(leaving), ERASE_BATCH_FACTS):
            batch = {one: histories[one] for one in leaving[start : start + ERASE_BATCH_FACTS]}
            left += await ctx.journal.commit(CopiedFactsErased(actor=ctx.caller.actor, at=ctx.now(), histories=batch))
    if len(fact_ids) > len(keep):
        await scrub_erased(ctx)


async def erase_copies(ctx: Context, fact_ids: list[str]) -> None:
    """Erase shared facts whose text lives on in the private database, so it does not count as forgotten."""
    from cortex.memory.ops.erasure.received import scrub_erased  # imported late for fast start-up

    person_id = ctx.caller.grant.erases_only_for
    for fact_id in fact_ids:  # one by one, as `forget` does: a bulk erasure needs an admin key on the hub
        left = [fact_id]
        while histories := await ctx.database.read(partial(_read_histories, fact_ids=left)):
            left = await ctx.journal.commit(
                CopiedFactsErased(actor=ctx.caller.actor, at=ctx.now(), histories=histories, person_id=person_id)
            )
    await scrub_erased(ctx)


class LinksCopied(Command[None], frozen=True, kw_only=True, tag="links_copied"):
    """The command that joins copied facts into their histories. A link is (earlier id, later id, project)."""

    order: ClassVar[Order] = "local"

    links: tuple[tuple[str, str, str], ...]

    def apply(self, tx: Tx, log: LogAppender) -> None:
        for link in self.links:
            join(tx, log, *link)


async def _copy_links(ctx: Context, private: Context, histories: dict[str, list[Fact]]) -> None:
    def read(tx: Tx) -> list[tuple[str, str, str]]:
        return [(earlier, one, histories[one][0].project) for one in histories for earlier in list_earlier(tx, one)]

    await join_copies(ctx, private, await ctx.database.read(read))


async def join_copies(ctx: Context, private: Context, links: list[tuple[str, str, str]]) -> None:
    for batch in batched(links, ERASE_BATCH_FACTS):
        await private.journal.commit(LinksCopied(actor=ctx.caller.actor, at=ctx.now(), links=batch))


async def _copy_decisions(ctx: Context, private: Context, histories: dict[str, list[Fact]]) -> None:
    decisions = await ctx.database.read(exporting.read_all_decisions)
    copies = [
        DecidedFact(PlacedFact(1, fact.id, fact.project), decided, fact.content, fact.valid_until)
        for history in histories.values()
        for fact in history
        if fact.retired_at is None and (decided := decisions.get(fact.id[-ENDING_DIGITS:]))
    ]
    await carry_decisions((ctx, private), copies)


def _read_histories(tx: Tx, fact_ids: list[str]) -> dict[str, list[Fact]]:
    return {one: history for one in fact_ids if (history := lookup.read_history(tx, one))}


def list_steps(histories: dict[str, list[Fact]], actor: str, new_salt: Callable[[], bytes]) -> tuple[_Step, ...]:
    """List the steps that copy these facts, in time order, because a ledger's time can never go back."""
    steps = []
    for fact_id, history in histories.items():
        at = ""
        # After concurrent edits, the current revision is not always the last one.
        revisions = sorted(history, key=lambda one: one.retired_at is None)
        for number, fact in enumerate(revisions, 1):
            at = max(at, fact.recorded_at)
            content = RevisionContent(
                id=fact_id, project=fact.project, salt=new_salt(), dated=True, **fields.as_stored(fact)
            )
            steps.append(_Step(at, fact.actor, fact_id, number, structs.replace(content, pinned=fact.pinned)))
            is_last = number == len(revisions)
            if fact.retired_at is not None and (is_last or fact.retired_at < revisions[number].recorded_at):
                at = max(at, fact.retired_at)
                steps.append(_Step(at, actor, fact_id, number + 1, None))
    return tuple(sorted(steps, key=lambda step: step.at))


async def withhold_user_facts(ctx: Context, message: SyncMessage) -> SyncMessage:
    """Remove the texts of this machine's new `user` facts from a sync message, and make those facts private.

    Such facts end up in the shared database if a store raced with the move, the move was interrupted, or a backup was
    restored.
    """
    own = (part for part in message.logs if ctx.node_key.vkey(part.origin) == part.vkey)
    strays = {
        str(leaf.subject)
        for part in own
        for place, leaf in enumerate(part.leaves)
        if leaf.kind == "fact" and leaf.project == USER and place in part.texts
    }
    if not strays or not await ctx.private.keeps_user():
        return message
    await move_facts(ctx, strays)

    def strip(part: LogRange) -> LogRange:
        gone = {place: ctx.now() for place in part.texts if part.leaves[place].subject in strays}
        texts = {place: text for place, text in part.texts.items() if place not in gone}
        return structs.replace(part, texts=texts, gone=part.gone | gone)

    return structs.replace(message, logs=[strip(part) for part in message.logs])
