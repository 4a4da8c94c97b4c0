"""The places that hold a fact's text, and the step that applies an erasure to all of them.

To add a place, write a function and list it in `PLACES`. The function finds the erased ids, text and projects in
`erasure.done`, and adds any file that it could not clean to `erasure.outcome.files_left`. A new file also needs a row
with `text="erased"` in `settings/state_files.py`. It also runs on PostgreSQL, unless `on_postgres` is false.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from cortex.db import litestream
from cortex.db.connect import Tx, query_value
from cortex.documents.stored import file_parts
from cortex.errors import CortexError, NotFound, Unavailable
from cortex.memory.erasure import forgotten_lines
from cortex.memory.erasure.erasure import list_private_times, read_erased_period
from cortex.memory.gate.project_access import EVERYWHERE
from cortex.memory.ops.erasure import commands, plan, save_queue, scrub
from cortex.memory.ops.erasure.plan import Erasure
from cortex.memory.ops.erasure.report import ErasureOutcome
from cortex.memory.ops.erasure.stores import LocalStore, ServerPart, Stores
from cortex.memory.projects.project_location import may_follow_files
from cortex.memory.state_records import HUB_REFUSAL
from cortex.ops.client import recent_writes
from cortex.ops.consistency import suspend_following
from cortex.ops.context import Context
from cortex.sessions.activity.record import ActivityRecord
from cortex.settings import kept_copies
from cortex.settings.server_folders import list_server_folders
from cortex.settings.uploads import locate_uploads
from cortex.sync.state import devices, hub_state
from cortex.sync.subscriptions.readers import list_subscribers

_ANY_REVISION = "SELECT 1 FROM revision NOT INDEXED LIMIT 1"


class Place(NamedTuple):
    """One place that can hold a fact's text, or data derived from it."""

    clean: Callable[[Erasure], Awaitable[None]]
    # The rows of `settings/state_files.py` that it cleans.
    files: tuple[str, ...] = ()
    # True if it needs at most the ids in `LocalStore.erased`. It then also runs after a sync, a share or a move.
    by_id: bool = False
    # True if it may wait for a server. It is skipped once the caller has interrupted the erasure.
    may_wait: bool = False
    # False if it does not exist on PostgreSQL, which has no files on this machine, private database or connections.
    on_postgres: bool = True


async def apply(erasure: Erasure, places: Iterable[Place] | None = None) -> None:
    """Clean every place, scrub each changed database once, and tell its peers.

    Once a part is erased, neither a failure nor an interruption stops the cleaning of this machine, because a retry
    would lack the text. The error is raised at the end.
    """
    failures: list[Exception] = []
    interruptions: list[asyncio.CancelledError] = []

    async def attempt(step: Awaitable[None]) -> None:
        try:
            await step
        except asyncio.CancelledError as interruption:
            interruptions.append(interruption)
        except Exception as error:  # noqa: BLE001 - it is raised below
            failures.append(error)

    applicable = [place for place in places or PLACES if place.on_postgres or not erasure.stores.is_postgres]
    for place in applicable:
        if not (interruptions and place.may_wait):
            await attempt(place.clean(erasure))
        if (failures or interruptions) and erasure.parts and not erasure.done:
            break
    for store in _list_changed_files(erasure):
        await attempt(_scrub_or_defer(erasure, store))
    if interruptions:
        raise interruptions[0]
    if erasure.parts:  # otherwise a sync may be running this
        for store in _list_changed_files(erasure):
            await tell_peers(store.ctx, erasure.outcome)
    if failures:
        raise failures[0]


async def _scrub_or_defer(erasure: Erasure, store: LocalStore) -> None:
    await _name_replica(store.ctx, erasure.outcome)
    if erasure.waits or store is not erasure.stores.shared:
        await scrub.scrub(store.ctx, store.erased, store.samples, erasure.outcome)
    else:
        await scrub.drop_queued_votes(store.ctx)
        erasure.outcome.unscrubbed += len(store.erased)


async def _erase_facts(erasure: Erasure) -> None:
    """Erase the planned parts in order. A turn's record comes first, because it has what only the turn knows."""
    if erasure.stores.private is not None and erasure.parts:
        # If it is damaged, the text must stay until a repeated `forget` can mask the conversations with it.
        await erasure.stores.private.ctx.database.read(partial(query_value, sql=_ANY_REVISION))
    if erasure.containing:
        from cortex.memory.ops.erasure import withdrawals  # an application has no agent sessions

        erasure.rebuilt = await withdrawals.list_rebuilt(erasure)
    for part in erasure.parts:
        if part.store is erasure.stores.private:
            await _record_withdrawals(erasure)
        try:
            await erasure.erase_part(part)
        except NotFound:
            if part.role == "selected":
                raise


async def _erase_linked(erasure: Erasure) -> None:
    """Erase the versions on the other side of a share or a move. Only a server's receipt has all the ids to follow."""
    stores = erasure.stores
    erased = set(erasure.outcome.erased)
    if stores.private is None or not erased:
        return
    shared, private = await stores.private.ctx.database.read(partial(plan.find_linked, fact_ids=erased))
    moved = []
    if isinstance(stores.shared, LocalStore):
        find_moved = partial(plan.find_moved, erased=erased, onward=erasure.follows_moves)
        moved = await stores.shared.ctx.database.read(find_moved)
    for store, linked in ((stores.private, private), (stores.shared, shared)):
        for fact_id in (one for one in (*linked, *moved) if one not in erased):
            with suppress(NotFound):  # it was erased with another version
                part = await store.plan_statement(fact_id, "linked")
                await plan.find_copies(erasure, part)
                await erasure.erase_part(part)
                erasure.outcome.linked.append(fact_id)
    for shared_id in shared:  # The link is closed last, so that a retry can follow it.
        await commands.close_share(stores.private.ctx, shared_id)


async def _erase_uploads(erasure: Erasure) -> None:
    """Erase the server's side of uploaded facts. A filter by labels spares those that it did not select there."""
    stores = erasure.stores
    if stores.is_owner and erasure.done and locate_uploads(stores.settings).exists():
        from cortex.memory.ops.erasure import uploaded_copies  # most machines have never connected

        erase_part = erasure.erase_part if erasure.follows_moves else None
        await uploaded_copies.erase_server_sides(stores, erasure.outcome, erase_part)


async def _erase_local_copies(erasure: Erasure) -> None:
    """Erase the local copies of a connected server's erased facts, with their histories."""
    if erasure.stores.copies is not None:
        from cortex.memory.ops.erasure import uploaded_copies  # only a connected project needs it

        erased = set(erasure.outcome.erased)
        for part in await uploaded_copies.plan_local_sides(erasure.stores, erased, follows_moves=erasure.follows_moves):
            await erasure.erase_part(part)
            erasure.outcome.local_copies += part.ids


async def _hold_back_server_text(erasure: Erasure) -> None:
    """Keep a client's private imports from restoring text that its server erased, by storing hashes of the lines.

    They need the private database, so it is created if the text came from a file.
    """
    stores = erasure.stores
    parts = [part for part in erasure.done if isinstance(part, ServerPart) and part.role != "quote"]
    entries = [entry for part in parts for entry in part.entries]
    if not entries or stores.client is None:
        return
    from cortex.documents.watchlist import sources  # only a client needs it here

    is_imported = any(entry.list_files() for _, entry in entries)
    if not (stores.private or is_imported or sources.locate_folder(stores.settings).exists()):
        return

    def store_hashes(tx: Tx, private: Context) -> None:
        private.node_key.read_seed("")  # a new private database has not created its key yet
        secret = file_parts.derive_secret(private.node_key)
        for fact_id, entry in entries:
            if secret and (entry.source or entry.thread or entry.list_files()):
                forgotten_lines.store_hashes(tx, secret, fact_id, [entry])

    try:
        private = await stores.client.open_private()
    except CortexError as error:  # The database is lost, or this machine has no writable folder.
        erasure.outcome.errors["hashes"] = error
        return
    await private.database.write(partial(store_hashes, private=private))
    for part in parts:
        part.entries = []


async def _record_withdrawals(erasure: Erasure) -> None:
    """Record what is taken back from the agent sessions, whose transcripts may be read again."""
    if erasure.began_at and plan.has_sessions(erasure.stores):
        from cortex.memory.ops.erasure import withdrawals  # an application has no agent sessions

        await withdrawals.record(erasure)


async def _settle_withdrawals(erasure: Erasure) -> None:
    """Erase or mask what the records cover: turns, the facts that came from them, episodes, queued saves and titles."""
    if erasure.stores.private is not None:
        from cortex.memory.ops.erasure import withdrawals  # the records are in the private database

        await withdrawals.settle_erasure(erasure)


async def _clean_server_episodes(erasure: Erasure) -> None:
    if erasure.recorded:
        from cortex.memory.ops.erasure import withdrawals  # it is loaded by now

        await withdrawals.clean_server_episodes(erasure)


async def _clean_save_queue(erasure: Erasure) -> None:
    """Remove the text from the rules and sessions that a hook has captured, but not yet stored."""
    if not erasure.stores.is_owner:
        return
    client = erasure.stores.client
    for part in erasure.done:
        projects = part.projects
        if client is not None and isinstance(part, ServerPart):  # the hooks may still use a project's former name
            projects = projects | {client.caller.alias or client.caller.project}
        clean = partial(save_queue.remove_text, forgotten=part.text, projects=projects)
        left = await asyncio.to_thread(save_queue.clean_entries, erasure.stores.settings, clean, part.text)
        erasure.outcome.files_left += [path for path in left if path not in erasure.outcome.files_left]


async def _remove_recent_writes(erasure: Erasure) -> None:
    """Remove this clone's copies of the facts that it wrote to a server. Other clones do so at their next check."""
    folders = list_server_folders(erasure.stores.settings) if erasure.stores.is_owner else []
    if not folders:
        return
    from cortex.memory.ops.erasure import uploaded_copies  # only a connected project needs it

    erased = set(erasure.outcome.erased)
    links = await uploaded_copies.list_links(erasure.stores)
    uploads = [link.server_id for _, local_id, link in links if link.server_id and local_id in erased]
    for folder in folders:
        try:
            await asyncio.to_thread(recent_writes.remove_writes, folder, [*erased, *uploads])
        except OSError:
            erasure.outcome.files_left.append(folder)


async def _clean_followed_state(erasure: Erasure) -> None:
    """Drop the reports on team files, whose names repeat their text. Stop following a deleted project's files."""
    settings = erasure.stores.settings
    if not may_follow_files(settings):
        return
    from cortex.documents.watchlist import sources  # most memories follow no files

    try:
        with suppress(Unavailable):  # `doctor` reports a damaged list
            await asyncio.to_thread(sources.erase_team_problems, settings)
    except OSError:
        erasure.outcome.gaps.add("followed state")
    if name := erasure.deleted_project:
        await asyncio.to_thread(sources.change_sources, settings, lambda each: None if each.project == name else each)


async def _clean_vote_receipts(erasure: Erasure) -> None:
    """Drop the reasons of votes again, because one may have arrived meanwhile. Erased facts accept no more votes."""
    for store in _list_changed(erasure):
        erasure.outcome.receipt_failures += await commands.drop_vote_reasons(store.ctx, store.erased)


async def _clear_caches(erasure: Erasure) -> None:
    """Clear the cached results, in memory and in Redis, and the vectors in memory."""
    for store in _list_changed(erasure):
        ctx = store.ctx
        ctx.answers.clear()
        if await ctx.answers.evict() is False:
            erasure.outcome.gaps.add("redis")
        ctx.semantic_index.on_forget()
        await ctx.database.read(ctx.semantic_index.purge)


async def _clean_activity(erasure: Erasure) -> None:
    """Remove the ids from the activity record."""
    for store in _list_changed(erasure):
        if not await asyncio.to_thread(scrub.clear_activity, erasure.stores.settings, store.erased):
            erasure.outcome.gaps.add("activity")


async def _clean_client_activity(erasure: Erasure) -> None:
    """Ask a client's server which of the facts in this machine's activity record still exist, and remove the rest."""
    stores = erasure.stores
    if stores.client is None or not any(isinstance(part, ServerPart) for part in erasure.done):
        return
    from cortex.sessions.ops.activity import sessions  # only a client needs it

    record = ActivityRecord.locate(stores.settings)
    try:
        with suspend_following():
            await sessions.remove_forgotten(
                record, await sessions.read_sessions(record, EVERYWHERE), stores.client.call
            )
    except CortexError as error:
        erasure.outcome.errors["activity"] = error


async def _name_backups(erasure: Erasure) -> None:
    """Name this machine's backups and `.bak` files that may have the text. A client's can hold its server's facts."""
    stores = erasure.stores
    stored_at = [part.stored_at for part in erasure.done]
    if stores.private is not None:  # a shared fact may have begun earlier, as a private one
        stored_at += await stores.private.ctx.database.read(
            partial(list_private_times, shared_ids=erasure.outcome.erased)
        )
    if stored_at:
        await _find_backups(stores, erasure.outcome, min(stored_at))


async def _name_subscribers(erasure: Erasure) -> None:
    """Name the subscribers of the erased facts' projects. A publisher cannot reach them."""
    if isinstance(store := erasure.stores.shared, LocalStore):
        projects = {name for part in erasure.done if part.store is store for name in part.projects}
        for subscriber in await store.ctx.database.read(partial(list_subscribers, names=projects)):
            erasure.outcome.subscribers.append(subscriber.describe())
            erasure.outcome.unconfirmed.append(f"subscriber {subscriber.key}")


async def _name_postgres_files(erasure: Erasure) -> None:
    """Report that the files of a PostgreSQL server may still have the text. Cortex cannot scrub them."""
    if erasure.stores.is_postgres:
        erasure.outcome.gaps.add("postgres")
        erasure.outcome.unscrubbed = len(erasure.outcome.erased)


# These need the erased text, which a crash would lose. They run at once, and again for the parts that are found later.
_PLACES_BY_TEXT = (
    Place(_hold_back_server_text, on_postgres=False),
    Place(_record_withdrawals, on_postgres=False),
    Place(_clean_save_queue, files=("save queue",), on_postgres=False),
)
# In order. The places that erase further facts come before those that clean up after all of them.
PLACES = (
    Place(_erase_facts, files=("database", "private database")),
    *_PLACES_BY_TEXT,
    Place(_erase_linked, may_wait=True, on_postgres=False),
    Place(_erase_uploads, may_wait=True, on_postgres=False),
    Place(_erase_local_copies, on_postgres=False),
    *_PLACES_BY_TEXT,
    # A save that runs meanwhile has stored its text by now, or sees the records afterwards and settles them itself.
    Place(_settle_withdrawals, files=("recent sessions",), on_postgres=False),
    Place(_clean_server_episodes, may_wait=True, on_postgres=False),
    Place(_remove_recent_writes, files=("recent writes",), on_postgres=False),
    Place(_clean_followed_state, files=("followed state",), by_id=True, on_postgres=False),
    Place(_clean_vote_receipts, files=("vote receipts",), by_id=True, on_postgres=False),
    Place(_clear_caches, by_id=True),
    Place(_clean_activity, files=("activity record",), by_id=True, on_postgres=False),
    Place(_clean_client_activity, may_wait=True, on_postgres=False),
    Place(_name_backups, on_postgres=False),
    Place(_name_subscribers, on_postgres=False),
    Place(_name_postgres_files, by_id=True),
)


async def check_earlier_erasure(ctx: Context, erasure: Erasure) -> None:
    """Find the backups and machines that may still have the calling user's erased facts."""
    if period := await ctx.database.read(partial(read_erased_period, project=ctx.caller.project)):
        erasure.outcome.is_repeated = True
        await _find_backups(erasure.stores, erasure.outcome, *period)
        await _name_replica(ctx, erasure.outcome)
        await tell_peers(ctx, erasure.outcome)


def _list_changed(erasure: Erasure) -> list[LocalStore]:
    return [store for store in erasure.stores.local if store.is_changed]


def _list_changed_files(erasure: Erasure) -> list[LocalStore]:
    """List the changed SQLite databases. PostgreSQL's working copy has no file to scrub, and no peers."""
    return [] if erasure.stores.is_postgres else _list_changed(erasure)


async def _name_replica(ctx: Context, outcome: ErasureOutcome) -> None:
    if await ctx.database.read(litestream.is_replicated):
        outcome.gaps.add("replica")
        outcome.replica_folders.append(litestream.name_working_folder(ctx.settings.db))


async def _find_backups(stores: Stores, outcome: ErasureOutcome, since: str, until: str | None = None) -> None:
    for copy in await asyncio.to_thread(kept_copies.list_kept_copies, stores.settings):
        if copy.made_at is not None and not since <= copy.made_at <= (until or copy.made_at):
            continue
        if stores.is_owner:
            outcome.backups.append(copy)
        else:
            outcome.gaps.add("server backups")


async def tell_peers(ctx: Context, outcome: ErasureOutcome) -> None:
    """Send the erasures to the other nodes now, and record which of them confirmed. A hub cannot call its devices."""
    peers = await ctx.sync.confirm_changes()
    outcome.confirmed += peers.confirmed
    outcome.unconfirmed += [*peers.unconfirmed, *await ctx.database.read(hub_state.list_devices)]
    outcome.unreached_peers += peers.unconfirmed
    outcome.devices += await ctx.database.read(partial(devices.list_states, now=ctx.now()))
    if "hub" in peers.unconfirmed:
        outcome.hub_refusal = await ctx.database.read(HUB_REFUSAL.read)
