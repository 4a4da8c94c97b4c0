"""What a hub still has to do about the entries that it received. It is stored, so that a crash cannot skip it."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, ClassVar

from msgspec import structs

from cortex.db.connect import Tx, query_value
from cortex.documents.stored import file_parts, team
from cortex.documents.stored.file_parts import FilePart
from cortex.ledger.chain import LogAppender
from cortex.ledger.mark_entries import HELD_BACK, RESTATED, RESTORED
from cortex.memory.changes import facts
from cortex.memory.erasure.erasure import ADOPTING_ACTOR, is_forgotten, would_be_forgotten
from cortex.memory.erasure.erasure_plan import plan_erasure
from cortex.memory.erasure.forgotten_lines import ForgottenLines
from cortex.memory.facts import lookup, marks
from cortex.memory.gate.project_access import EVERYWHERE
from cortex.memory.gate.time_view import compute_effective_now
from cortex.memory.model import Fact, RevisionContent
from cortex.memory.ops.erasure import received
from cortex.memory.ops.facts import holding_back
from cortex.memory.state_records import FOLLOW_UPS, SyncFollowUp
from cortex.memory.versions import histories, versions
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.journal import Command
from cortex.ops.operation import Order
from cortex.sessions.learned.messages import omit_kept
from cortex.sync.exchange.messages import LogRange
from cortex.sync.ops.hub.skipping import ACTOR
from cortex.sync.replication.intake import SliceResult

_IS_LATER = (
    "SELECT 1 FROM revision AS own CROSS JOIN revision AS other WHERE own.fact_id = ? AND own.number = 1"
    " AND other.fact_id = ? AND other.number = 1 AND other.rev > own.rev AND (other.log = own.log OR ?)"
)

_FIRST_ENTRY = "SELECT log, idx FROM revision WHERE fact_id = ? ORDER BY number LIMIT 1"
_ERASED_BEFORE = "SELECT 1 FROM fact WHERE id = ? AND erased_at <= ?"


async def record_unlinked(ctx: Context, peer: str, part: LogRange) -> None:
    """Record the versions of a forgotten fact that the device had not received.

    No link may lead to them, so call this before the erasure is stored, while the text can still find them.
    """
    fact_ids = {str(leaf.subject) for leaf in part.leaves if leaf.kind == "erase" and leaf.actor != ADOPTING_ACTOR}
    if not fact_ids:
        return

    def plan(tx: Tx) -> SyncFollowUp:
        now = compute_effective_now(tx, ctx.now())
        latest = sorted(one for one in fact_ids if would_be_forgotten(tx, one) and _is_latest(tx, one, fact_ids, now))
        planned = plan_erasure(tx, latest, EVERYWHERE, now)
        erased = [one for one in planned.erased if one not in fact_ids]
        return SyncFollowUp(peer, awaited=latest, erased=erased, ended=planned.shadowed)

    follow_up = await ctx.database.read(plan)
    if follow_up.erased or follow_up.ended:
        await ctx.database.write(partial(FOLLOW_UPS.write, key=follow_up.awaited[0], value=follow_up))


def record_slice(tx: Tx, ctx: Context, peer: str, taken: SliceResult) -> None:
    """Record the facts to check, in the transaction that stores them."""
    if taken.versions or taken.imported:
        FOLLOW_UPS.write(tx, ctx.new_id(), SyncFollowUp(peer, taken.versions, taken.imported))


async def complete_follow_ups(ctx: Context, peer: str | None) -> int:
    """Do what is recorded for a peer, or for all peers. Return the number of facts erased."""
    due = await ctx.database.read(partial(_read_due, peer=peer))
    if not due:
        return 0
    # The hub has accepted the removals, so it also erases the versions by other authors.
    ctx = replace(ctx, caller=replace(ctx.caller, grant=replace(ctx.caller.grant, scope="admin")))
    erased = 0
    for follow_up in due.values():
        # The plan preceded the peer's entries, which may have flagged a learned fact to be kept.
        remaining = await ctx.database.read(partial(omit_kept, fact_ids=follow_up.erased))
        erased += await received.remove_versions(ctx, remaining, follow_up.ended)
    erased += await received.complete_removals(ctx, {one for each in due.values() for one in each.versions})
    erased += await hold_back(ctx, [one for each in due.values() for one in each.imported])
    await ctx.database.write(partial(_delete, names=list(due)))
    return erased


def _is_latest(tx: Tx, fact_id: str, erased: set[str], now: str) -> bool:
    """Check for an entry's last version. A device also erases inferred ones, whose other lines are not forgotten.

    A later version from another device counts only if it is `erased` too. The device may not have received it.
    """
    if versions.is_current(tx, fact_id, now):
        return True
    others = versions.list_same_entry(tx, fact_id)
    return bool(others) and not any(query_value(tx, _IS_LATER, (fact_id, one, one in erased)) for one in others)


def _read_due(tx: Tx, peer: str | None) -> dict[str, SyncFollowUp]:
    return {
        name: each
        for name, each in FOLLOW_UPS.read_all(tx).items()
        if peer in (None, each.peer) and all(is_forgotten(tx, one) for one in each.awaited)
    }


def _delete(tx: Tx, names: Sequence[str]) -> None:
    for name in names:
        FOLLOW_UPS.delete(tx, name)


# Holds forgotten lines back from the imports of a device that never had them, and so cannot recognize them. The hub
# does not hand out its hashes, because they would let a device test guesses. It cannot refuse single entries of a log
# either. So it erases such a fact before it replies, and stores the rest of the text as the fact's next version.


class ImportHeldBack(Command[None], frozen=True, kw_only=True, tag="import_held_back"):
    """The command that erases an imported fact, and continues it with the revisions in `rest`.

    `is_own` means that only a person's corrections remain, which do not end with the file's entry.
    """

    order: ClassVar[Order] = "gossip"

    fact_id: str
    project: str
    rest: tuple[RevisionContent, ...]
    is_own: bool

    def apply(self, tx: Tx, log: LogAppender) -> None:
        if query_value(tx, _FIRST_ENTRY, (self.fact_id,)) is None:  # another process erased it first
            return
        if self.rest:
            copy_id = facts.insert(tx, log, self.rest[0]).fact.id
            for revision in self.rest[1:]:
                facts.revise(tx, log, facts.date_from_recording(structs.replace(revision, id=copy_id), log.ts), None)
            histories.join(tx, log, self.fact_id, copy_id, self.project)
            marks.pass_pin(tx, log, self.fact_id, copy_id, self.project)
            if self.is_own or marks.read_mark(tx, log, RESTATED, self.fact_id):
                file_parts.set_mark(tx, log, RESTATED, copy_id, self.project)
        marks.write_mark(tx, log, HELD_BACK, self.fact_id, self.project, 1)
        facts.erase(tx, log, self.fact_id)


async def hold_back(ctx: Context, fact_ids: Sequence[str]) -> int:
    """Check the facts that a device just sent. Return the number erased."""
    if not fact_ids:
        return 0
    imported = await ctx.database.read(lambda tx: list(_read_imported(tx, fact_ids)))
    if not imported:
        return 0
    arrived = {history[0].id for history in imported}
    forgotten = ForgottenLines(file_parts.derive_secret(ctx.node_key) or b"", ctx.now(), arrived)
    await ctx.database.read(partial(forgotten.read, other=None))
    restored = await ctx.database.read(lambda tx: {one for one in arrived if marks.was_marked(tx, RESTORED, one)})
    await holding_back.lift(ctx, forgotten, [_to_content(first) for first, *_ in imported if first.id in restored])
    commands = await ctx.database.read(
        lambda tx: [command for one in imported if (command := _plan(tx, ctx, forgotten, one, arrived))]
    )
    for command in commands:
        await ctx.journal.commit(command)
    return len(commands)


def _read_imported(tx: Tx, fact_ids: Sequence[str]) -> Iterator[list[Fact]]:
    """Yield the revisions of each entry of a file. A device recognizes team files and exports by their ids."""
    if not query_value(tx, "SELECT 1 FROM forgotten_part"):
        return
    for history in filter(None, map(partial(lookup.read_history, tx), fact_ids)):
        first = history[0]
        origin = (first.meta or {}).get("imported")
        if (isinstance(origin, dict) and "recorded_at" in origin) or team.is_team_fact(tx, first.id):
            continue
        entry: Any = tx.execute(_FIRST_ENTRY, (first.id,)).fetchone()
        if FilePart.from_revision(_to_content(first)).list_files() and file_parts.is_bulk_entry(tx, *entry):
            yield history


def _plan(
    tx: Tx, ctx: Context, forgotten: ForgottenLines, history: list[Fact], arrived: set[str]
) -> ImportHeldBack | None:
    first = history[0]
    last = history[-1]
    entry = _to_content(first)
    known = [one for one in histories.list_versions(tx, first.id) if one not in arrived]
    earlier = lookup.get_current(tx, known[-1]).content if known else ""
    if forgotten.remove_from(tx, entry, earlier) is entry:
        return None
    # Another entry that already had the text when it was forgotten is an independent fact.
    is_later = any(query_value(tx, _ERASED_BEFORE, (one, first.recorded_at)) for one in forgotten.list_owners(entry))
    if not (is_later or any(forgotten.has_entry(name, first.project) for name in (first.source, first.key) if name)):
        return None
    remains = [forgotten.remove_from(tx, _to_content(one), earlier) for one in history]
    is_live = last.retired_at is None and (last.valid_until is None or last.valid_until > ctx.now())
    rest: tuple[RevisionContent, ...] = ()
    if is_live and remains[-1] is not None and not histories.list_later(tx, first.id):
        copy_id = ctx.new_id()
        rest = tuple(structs.replace(one, id=copy_id, salt=ctx.new_salt()) for one in remains if one)
        if first.valid_from == first.recorded_at == last.valid_from:  # an entry without a date must not gain one
            rest = tuple(structs.replace(one, valid_from=ctx.now(), dated=False) for one in rest)
    # The rest keeps its author, so that it gains no trust.
    actor = last.actor if rest else ACTOR
    return ImportHeldBack(
        actor=actor, at=ctx.now(), fact_id=first.id, project=first.project, rest=rest, is_own=remains[0] is None
    )


def _to_content(fact: Fact) -> RevisionContent:
    return RevisionContent(id=fact.id, project=fact.project, salt=b"", dated=True, **fields.as_stored(fact))
