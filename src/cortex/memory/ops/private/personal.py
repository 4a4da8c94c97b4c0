"""The project `user`, which is private unless its owner chooses `--share-user`."""

import asyncio
from collections.abc import Collection, Mapping
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from msgspec import structs

from cortex.base.ids import shorten_id
from cortex.db.connect import Tx, query_value
from cortex.errors import Conflict, Corrupt, Invalid
from cortex.memory.facts.personal_preferences import is_about_person
from cortex.memory.gate.audience import is_preference_type
from cortex.memory.model import PRIVATE_NOTE, StoredFact
from cortex.memory.ops.facts import preferences
from cortex.memory.ops.facts.read import ShowFact
from cortex.memory.ops.facts.write import NewFact, StoredFacts, StoreFact, StoreFacts
from cortex.memory.ops.private import writing
from cortex.memory.ops.private.files import BothFiles
from cortex.memory.projects import private_record
from cortex.memory.projects.first_share import describe_first_share
from cortex.memory.projects.project_aliases import is_replicated
from cortex.memory.state_records import LAST_SYNC
from cortex.memory.versions import moves
from cortex.ops.context import Context
from cortex.settings import Settings
from cortex.settings.project_detection import USER
from cortex.sync.state import hub_state

if TYPE_CHECKING:
    from cortex.memory.ops.facts.copying import MoveFact

# A condition on a first revision `r`. A fact that came with an API key may be about anyone who has used the server.
_IS_OWNERS = (
    "ifnull((SELECT a.first > r.idx FROM attribution AS a WHERE a.last >= r.idx"
    " AND a.origin = (SELECT origin FROM ledger_log WHERE id = r.log) ORDER BY a.last LIMIT 1), 1)"
)


def may_be_personal(request: StoreFact | StoreFacts, settings: Settings, face: str, project: str) -> bool:
    """Check whether a store needs the private database because `user` is private. `project` is the caller's."""
    facts: list[NewFact] = list(request.facts) if isinstance(request, StoreFacts) else [request]
    is_personal = any((fact.project or project) == USER for fact in facts)
    if settings.url is not None and face in ("mcp", "cli"):
        is_personal |= any(is_preference_type(fact.type) for fact in facts)
    if isinstance(request, StoreFact) and request.project is None:
        detect = request.detect_preference
        if detect is None:
            detect = preferences.detects_by_default(face, settings)
        is_personal |= detect and is_about_person(request.content)
    return is_personal and not settings.is_private_file and private_record.keeps_user(settings)


async def store(both: BothFiles, request: StoreFact) -> StoredFact:
    if request.project is None and both.shared_ctx and await preferences.has_key_value(both.shared_ctx, request.key):
        # A new value of the project's fact key stays in that project, even if it is a preference.
        request = structs.replace(request, project=both.ctx.caller.project)
    fact = await writing.store(both, request)
    await _record_stored(both, [fact], is_asked=request.private)
    return fact


async def store_batch(both: BothFiles, request: StoreFacts) -> StoredFacts:
    batch = await writing.store_batch(both, request)
    await _record_stored(both, batch.facts, is_asked=request.private)
    return batch


async def move(both: BothFiles, request: MoveFact) -> StoredFact:
    """Move a fact. A local shared one enters `user` in its own database, where its text already is, and then leaves.

    Its source is erased even on a single machine, which may later serve, sync or export the old project.
    """
    if (
        both.shared_ctx is None
        or not both.is_private_project(request.project)
        or await both.resolve_private(request.id)
    ):
        return await writing.move(both, request)
    old = await both.shared(ShowFact(id=request.id))
    settings = both.shared_ctx.settings
    has_copies = await both.shared_ctx.database.read(
        lambda tx: is_replicated(tx, settings) or moves.collect_ids(tx, [old.id], onward=False)
    )
    if not request.erase_source and (old.revision > 1 or old.versions or has_copies):
        raise Conflict(
            f"cannot make fact {shorten_id(old.id)} private: its history or other nodes' copies would stay readable",
            "pass --erase-source to erase them permanently",
        )
    fact = await both.shared(structs.replace(request, erase_source=True))
    await move_user_facts(both.shared_ctx, {fact.id: False})
    notes = [note for note in fact.notes if note != describe_first_share(USER)]
    return structs.replace(fact, notes=[*notes, PRIVATE_NOTE])


async def _record_stored(both: BothFiles, facts: list[StoredFact], *, is_asked: bool) -> None:
    """Record why facts of `user` are private. If this is interrupted, `--share-user` leaves them out."""
    stored = [fact for fact in facts if both.is_private_project(fact.project)]
    if is_asked and (repeated := [(fact.id,) for fact in stored if fact.duplicate]):
        query = "DELETE FROM personal_fact WHERE fact_id = ?"
        await both.ctx.database.write(lambda tx: tx.executemany(query, repeated).fetchall())
    if not is_asked and (new := [fact.id for fact in stored if not fact.duplicate]):
        await both.ctx.database.write(partial(_record_personal, fact_ids=new))


def _record_personal(tx: Tx, fact_ids: Collection[str]) -> None:
    tx.executemany("INSERT OR IGNORE INTO personal_fact VALUES (?)", [(fact_id,) for fact_id in fact_ids])


def list_shareable(tx: Tx, now: str) -> list[str]:
    """List the current facts of a private database that are there only because `user` is private, oldest first."""
    rows = tx.execute(
        "SELECT r.fact_id FROM personal_fact JOIN revision AS r USING (fact_id)"
        " WHERE r.retired_at IS NULL AND ifnull(r.valid_until > ?, 1) ORDER BY r.rev",
        (now,),
    )
    return [str(fact_id) for (fact_id,) in rows]


async def move_owners_facts(ctx: Context) -> None:
    """Move the owner's `user` facts out of the shared database. An earlier release or a restore has put them there."""
    if ctx.settings.is_private_file or not await asyncio.to_thread(private_record.keeps_user, ctx.settings):
        return
    from cortex.memory.ops.private import moving  # a store does not need it

    own = await ctx.database.read(partial(list_movable, ctx=ctx, condition=f"{moving.USER_FACTS} AND {_IS_OWNERS}"))
    if any(own.values()):
        copied = await (await ctx.private.open()).database.read(partial(_select_known, fact_ids=own))
        own = {fact_id: is_sent for fact_id, is_sent in own.items() if not (is_sent and fact_id in copied)}
    if own:
        await move_user_facts(ctx, own)


async def try_moving(ctx: Context) -> None:
    """Move the owner's facts if the databases allow it. Routing reports a private database that is lost or damaged."""
    if ctx.database.writable and ctx.private.find_loss() is None:
        with suppress(Corrupt, Invalid):
            await move_owners_facts(ctx)


def list_movable(tx: Tx, ctx: Context, condition: str, hub_heads: Mapping[str, str] | None = None) -> dict[str, bool]:
    """Map this machine's facts that meet an SQL condition to whether another node may have them."""
    from cortex.memory.ops.private import moving  # a store does not need it

    own = moving.list_own_facts(tx, ctx, condition, hub_heads)
    has_synced = hub_state.has_peers(tx) or LAST_SYNC.exists(tx) or ctx.settings.roster_path.exists()
    if hub_state.list_devices(tx) or (hub_heads is None and has_synced):
        return dict.fromkeys(own, True)
    return own


async def move_user_facts(ctx: Context, own: dict[str, bool]) -> None:
    """Move the facts that `list_movable` found. One that another node may have is copied, because erasures sync."""
    from cortex.memory.ops.private import moving  # a store does not need it

    sent = {fact_id for fact_id, is_sent in own.items() if is_sent}
    private = await ctx.private.open()
    # Do this first, so that other processes stop storing `user` facts in the shared database.
    await moving.set_switches(ctx.settings, private, keeps_user=True)
    await private.database.write(partial(_record_personal, fact_ids=own.keys() - sent))
    await moving.move_facts(ctx, own, keep=sent)


def _select_known(tx: Tx, fact_ids: Collection[str]) -> set[str]:
    return {fact_id for fact_id in fact_ids if query_value(tx, "SELECT 1 FROM fact WHERE id = ?", (fact_id,))}
