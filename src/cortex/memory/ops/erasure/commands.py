"""The journal commands and other writes with which an erasure changes one database."""

import asyncio
import time
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from itertools import batched
from typing import ClassVar

from cortex.db.connect import Tx, query_value
from cortex.documents.stored import team
from cortex.errors import NotFound
from cortex.ledger.chain import LogAppender
from cortex.ledger.mark_entries import MOVED
from cortex.memory.changes import bulk_erase, facts
from cortex.memory.erasure import erased_users, erasure, forgotten_lines
from cortex.memory.facts import marks
from cortex.memory.facts.lookup import PROJECT_OF_FACT
from cortex.memory.ops.facts.authors import require_own_text
from cortex.memory.ops.facts.commands import Erased, FactErased, open_spares, withdraw_facts
from cortex.memory.state_records import HUB_INFO
from cortex.memory.versions import histories, moves, versions
from cortex.ops.context import Context
from cortex.ops.journal import Command, read_ordering
from cortex.ops.operation import Order
from cortex.sessions.learned.messages import list_learned_ids, list_needed_spares, map_learned
from cortex.sync.state import hub_state
from cortex.trust.votes import log as logs
from cortex.trust.votes.receipts.comparison import drop_reasons

# Facts erased per transaction. Other writers can run between batches.
ERASE_BATCH_FACTS = 250
# Facts erased per transaction in a user's view. Messages are slow to erase, and other users' writes wait meanwhile.
USER_ERASE_BATCH_FACTS = 50
# Another process that waits for the write lock may try only every 0.1 s, and would miss a shorter gap.
ERASE_PAUSE_SECONDS = 0.15
# A bulk erasure works at least this long between two pauses.
ERASE_WORK_SECONDS = 0.5


class FactsErased(Command[None], frozen=True, kw_only=True, tag="facts_erased"):
    """The command that deletes the text, salt and index rows of several facts."""

    order: ClassVar[Order] = "gossip"

    fact_ids: tuple[str, ...]
    # If set, all the text must be this person's.
    person_id: str | None = None

    def apply(self, tx: Tx, log: LogAppender) -> None:
        require_own_text(tx, self.person_id, self.fact_ids)
        bulk_erase.erase_facts(tx, log, self.fact_ids)


class VersionsEnded(Command[None], frozen=True, kw_only=True, tag="versions_ended"):
    """The command that ends earlier versions, so that they do not become the value of their key again."""

    order: ClassVar[Order] = "gossip"

    fact_ids: tuple[str, ...]

    def apply(self, tx: Tx, log: LogAppender) -> None:
        for fact_id in self.fact_ids:
            versions.end_version(tx, log, fact_id)


class ErasuresNamed(Command[None], frozen=True, kw_only=True, tag="erasures_named"):
    """The command that tells a hub to extend an erasure to copies that were moved to other projects."""

    order: ClassVar[Order] = "gossip"

    fact_ids: tuple[str, ...]

    def apply(self, tx: Tx, log: LogAppender) -> None:
        moves.mark_erased_by_name(tx, log, self.fact_ids)


class MoveSourcesMarked(Command[None], frozen=True, kw_only=True, tag="move_sources_marked"):
    """The command that records that the coming erasure of these facts only completes their move."""

    order: ClassVar[Order] = "gossip"

    fact_ids: tuple[str, ...]

    def apply(self, tx: Tx, log: LogAppender) -> None:
        moves.mark_sources_erased(tx, log, self.fact_ids)


class MovedCopiesRetracted(Command[None], frozen=True, kw_only=True, tag="moved_copies_retracted"):
    """The command that applies a peer's retraction to the copies that moves have made of the fact."""

    order: ClassVar[Order] = "gossip"

    fact_ids: tuple[str, ...]

    def apply(self, tx: Tx, log: LogAppender) -> None:
        for fact_id in self.fact_ids:
            if query_value(tx, "SELECT 1 FROM revision WHERE fact_id = ? AND retired_at IS NULL", (fact_id,)):
                versions.end_shadowed(tx, log, fact_id)
                facts.retract(tx, log, fact_id, None)


class OutdatedFactsWithdrawn(Command[None], frozen=True, kw_only=True, tag="outdated_facts_withdrawn"):
    """The command that withdraws the facts whose messages changed on another machine."""

    order: ClassVar[Order] = "gossip"

    fact_ids: tuple[str, ...]

    def apply(self, tx: Tx, log: LogAppender) -> None:
        withdraw_facts(tx, log, erasure.select_unerased(tx, self.fact_ids))


class SparesOpened(Command[None], frozen=True, kw_only=True, tag="spares_opened"):
    """The command that lets the repeats of these facts take their place, before they are erased."""

    order: ClassVar[Order] = "gossip"

    fact_ids: tuple[str, ...]

    def apply(self, tx: Tx, log: LogAppender) -> None:
        open_spares(tx, log, self.fact_ids, leaving=self.fact_ids)


class ShareForgotten(Command[None], frozen=True, kw_only=True, tag="share_forgotten"):
    """The command that records in the private database that a shared statement was forgotten."""

    order: ClassVar[Order] = "local"

    shared_id: str

    def apply(self, tx: Tx, log: LogAppender) -> None:
        for private_id in histories.list_private_ids(tx, self.shared_id):
            if project := query_value(tx, PROJECT_OF_FACT, (private_id,)):
                histories.record_share_forgotten(tx, log, private_id, str(project))


async def prepare(ctx: Context, fact_ids: Sequence[str]) -> None:
    # Drop the vote reasons first. After a crash, the facts then still exist and `forget` can be repeated.
    await drop_vote_reasons(ctx, fact_ids)
    # The flags come before the spares, so that a spare that is stored later sees them and opens by itself.
    if learned := set(fact_ids).intersection(await ctx.database.read(partial(map_learned, fact_ids=fact_ids))):
        await ctx.database.write(partial(forgotten_lines.flag_erased_with_message, fact_ids=learned))
    if await ctx.database.read(partial(list_needed_spares, fact_ids=fact_ids, leaving=fact_ids)):
        await ctx.journal.commit(SparesOpened(actor=ctx.caller.actor, at=ctx.now(), fact_ids=tuple(fact_ids)))
    hash_lines = partial(forgotten_lines.hash_forgotten, key=ctx.node_key, with_proposals=ctx.caller.is_person)
    for start in range(0, len(fact_ids), ERASE_BATCH_FACTS):
        await ctx.database.write(partial(hash_lines, fact_ids=fact_ids[start : start + ERASE_BATCH_FACTS]))


async def drop_vote_reasons(ctx: Context, fact_ids: Sequence[str]) -> list[str]:
    """Remove the reasons of votes on these facts from the local receipts. Return any problems."""
    votes, hub = await ctx.database.read(lambda tx: (logs.read_state(tx), HUB_INFO.read(tx)))
    problems: list[str] = []
    for origin in filter(None, {votes.origin if votes else None, hub.votes_log if hub else None}):
        problems += await asyncio.to_thread(drop_reasons, ctx.settings.home, origin, *fact_ids)
    return problems


async def end_versions(ctx: Context, fact_ids: Sequence[str]) -> None:
    for batch in batched(fact_ids, ERASE_BATCH_FACTS):
        await ctx.journal.commit(VersionsEnded(actor=ctx.caller.actor, at=ctx.now(), fact_ids=batch))


def is_synced(tx: Tx) -> bool:
    return hub_state.has_peers(tx) or HUB_INFO.read(tx) is not None or read_ordering(tx) != "local"


async def announce_names(ctx: Context, selected: Sequence[str]) -> None:
    """Mark an erasure that follows moves, because a peer may have moved a fact since the last sync."""
    if not await ctx.database.read(is_synced):
        return
    for batch in batched(selected, ERASE_BATCH_FACTS):
        await ctx.journal.commit(ErasuresNamed(actor=ctx.caller.actor, at=ctx.now(), fact_ids=batch))


async def erase_batches(ctx: Context, fact_ids: Sequence[str]) -> None:
    size = ERASE_BATCH_FACTS
    # A device needs full batches. Its hub takes a single erasure for part of a bulk removal only after a full batch.
    if ctx.caller.grant.is_user_view and not ctx.settings.has_hub_file:
        size = USER_ERASE_BATCH_FACTS
    pause_at = time.monotonic() + ERASE_WORK_SECONDS
    for start in range(0, len(fact_ids), size):
        batch = tuple(fact_ids[start : start + size])
        if start and time.monotonic() >= pause_at and not ctx.caller.alone:  # a command does not pause
            await asyncio.sleep(ERASE_PAUSE_SECONDS)
            pause_at = time.monotonic() + ERASE_WORK_SECONDS
        await ctx.journal.commit(
            FactsErased(
                actor=ctx.caller.actor, at=ctx.now(), fact_ids=batch, person_id=ctx.caller.grant.erases_only_for
            )
        )
        ctx.progress(start + len(batch), len(fact_ids), "erasing")


async def erase_singly(ctx: Context, fact_ids: Sequence[str]) -> dict[str, Erased]:
    """Erase one statement's versions in a command each. A hub of any version would take a batch for a bulk removal."""
    results = {}
    for fact_id in fact_ids:
        with suppress(NotFound):  # another process erased it first
            results[fact_id] = await ctx.journal.commit(
                FactErased(
                    actor=ctx.caller.actor, at=ctx.now(), fact_id=fact_id, person_id=ctx.caller.grant.erases_only_for
                )
            )
    return results


async def erase_remaining(ctx: Context, fact_ids: Sequence[str], *, follows_moves: bool = False) -> dict[str, Erased]:
    """Erase what is left of the histories of erased facts, such as an edit that another process just imported."""

    def read(tx: Tx) -> list[str]:
        original = erasure.select_with_original_erasure(tx, fact_ids)
        learned = list_learned_ids(tx, histories.collect_ids(tx, original))
        ids = histories.collect_ids(tx, [*fact_ids, *learned], with_former_names=True)
        if marks.is_in_use(tx, MOVED):
            originals = moves.collect_ids(tx, fact_ids, onward=False)
            named = [one for one in (*fact_ids, *originals) if follows_moves or moves.was_erased_by_name(tx, one)]
            ids += originals + moves.collect_ids(tx, named, onward=True)
        return erasure.select_unerased(tx, sorted(set(ids)))

    if remaining := await ctx.database.read(read):
        await prepare(ctx, remaining)
    return await erase_singly(ctx, remaining)


async def close_share(private: Context, shared_id: str) -> None:
    await private.journal.commit(ShareForgotten(actor=private.caller.actor, at=private.now(), shared_id=shared_id))


class UserErased(Command[None], frozen=True, kw_only=True, tag="user_erased"):
    """The command that keeps a later import from bringing back an application's user."""

    order: ClassVar[Order] = "gossip"

    project: str

    def apply(self, tx: Tx, log: LogAppender) -> None:
        erased_users.mark_erased(tx, log, self.project)


class FollowingStopped(Command[None], frozen=True, kw_only=True, tag="following_stopped"):
    """The command that keeps the clones of a deleted project from importing its documents again."""

    order: ClassVar[Order] = "gossip"

    project: str

    def apply(self, tx: Tx, log: LogAppender) -> None:
        team.stop_followed(tx, log, self.project)
