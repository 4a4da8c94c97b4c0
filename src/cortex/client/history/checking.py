"""Asks a server to prove its history, records the outcome, and settles the copies of recent writes."""

import asyncio
import os
import shutil
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, closing, suppress
from functools import partial
from itertools import batched
from pathlib import Path
from typing import NamedTuple, Protocol

from msgspec import Struct, structs

from cortex.app import open_app
from cortex.base import times
from cortex.base.plurals import format_count
from cortex.base.request_base import Deadline, Request, Run
from cortex.base.system import file_lock, private_files
from cortex.client.history import comparing, record
from cortex.client.history.record import ServerHistory
from cortex.db.connect import Tx
from cortex.errors import Conflict, Corrupt, CortexError, NotFound, Unavailable
from cortex.ledger.heads import Head
from cortex.memory.erasure.erasure import select_unerased
from cortex.memory.facts import lookup
from cortex.memory.model import Fact
from cortex.memory.ops.facts.read import ShowFact
from cortex.memory.ops.facts.write import ForgetFact, ReviseFact
from cortex.memory.ops.facts.write_fates import WRITES_MAX, WriteFate, WriteMark, mark_write
from cortex.memory.recall.ranks import is_document_part
from cortex.memory.versions.versions import is_current
from cortex.ops.client import recent_writes
from cortex.ops.client.recent_writes import RecentWrite
from cortex.settings import Settings
from cortex.settings.connections import Connection, ignore_connections, read_connections
from cortex.settings.server_folders import list_server_folders, locate_server_folder
from cortex.settings.uploads import read_uploads
from cortex.trust.ops.ledger.growth import Growth, ProveGrowth

CHECK_SECONDS = 10
LOCK = "lock"
_LOCK_POLL_SECONDS = 0.02


class HistoryClient(Protocol):
    """The part of a connection's `Client` that its checks use."""

    @property
    def settings(self) -> Settings:
        """The client's settings."""

    async def call[R: Struct](self, request: Request[R]) -> R:
        """Run a request through the pipeline."""

    async def send_request[R: Struct](self, request: Request[R]) -> R:
        """Send a request to the server as it is."""

    def for_connection(self, connection: Connection) -> AbstractAsyncContextManager[HistoryClient]:
        """Open a client with another connection's credentials."""


class CheckOutcome(NamedTuple):
    """The record after a check, the server's reply if it sent one, and the copies of the writes that it lacks."""

    history: ServerHistory
    reply: Growth | None
    lost: list[RecentWrite]


async def check_history(client: HistoryClient) -> ServerHistory:
    """Check the server's history now. A failure is not raised, but is in the record's `problem`."""
    try:
        async with lock_history(client.settings) as folder:
            history = (await run_check(client, folder)).history
        if history.problem is None:
            await _erase_offers(client, folder)
            await _settle_uploads(client.settings, client.call, partial(_send, client))
    except CortexError as error:
        return structs.replace(record.read_history(locate_server_folder(client.settings)), problem=error.message)
    return history


async def _erase_offers(client: HistoryClient, folder: Path) -> None:
    """Erase the private facts that were made from lost writes, if someone has since erased their originals."""
    offers = recent_writes.map_offers(folder)
    if not offers:
        return
    marks = [WriteMark(fact_id, "", "") for fact_id in list(offers)[:WRITES_MAX]]
    fates = (await _send(client, ProveGrowth(writes=marks))).fates
    for fact_id in (fact_id for fact_id in offers if fates.get(fact_id) == "erased"):
        with suppress(NotFound):
            # Once it is shared, it has another id and is a fact of its own.
            if (await client.call(ShowFact(id=offers[fact_id]))).id == offers[fact_id]:
                await client.call(ForgetFact(id=offers[fact_id]))
        recent_writes.remove_offer(folder, fact_id)


@asynccontextmanager
async def lock_history(settings: Settings) -> AsyncIterator[Path]:
    """Yield the server's folder to one process at a time. Raises Unavailable if it cannot be written."""
    folder = locate_server_folder(settings)
    try:
        private_files.make_folder(folder)
        with os.fdopen(os.open(folder / LOCK, os.O_RDWR | os.O_CREAT, 0o600), "rb") as file:
            deadline = time.monotonic() + 2 * CHECK_SECONDS
            while time.monotonic() < deadline:
                with file_lock.try_lock(file.fileno()) as is_locked:
                    if is_locked:
                        yield folder
                        return
                await asyncio.sleep(_LOCK_POLL_SECONDS)
            raise Unavailable("another process is still checking the server's history", "try again")
    except OSError as error:
        raise Unavailable(
            f"cannot write to {folder} ({error.strerror})", "check the disk and the permissions"
        ) from None


async def run_check(client: HistoryClient, folder: Path) -> CheckOutcome:
    """Check the history. The caller holds the lock."""
    # The heads are listed before the request, so an honest server has all of them when it answers.
    seen = record.list_seen_heads(folder)
    history = record.read_history(folder)
    recent_writes.remove_writes(folder, recent_writes.list_write_ids(folder)[:-WRITES_MAX])
    writes = await asyncio.to_thread(recent_writes.list_writes, folder)
    try:
        heads = comparing.list_known_heads(history, seen)
    except Corrupt:
        history = record.make_damaged_history(folder)
        heads = []
    now = times.now()
    reply = None
    lost = []
    try:
        reply = await _request_growth(client, history, heads, writes)
    except CortexError as error:
        history = _record_failure(history, error, now)
        seen = []
    else:
        lost = _settle_writes(folder, writes, await _complete_fates(client, writes, reply.fates))
        history = structs.replace(comparing.compare_history(history, heads, reply, now), missing_writes=len(lost))
    record.write_history(folder, structs.replace(history, attempted_at=now))
    record.remove_seen_heads(folder, seen)
    if not history.awaits_acceptance:
        recent_writes.remove_expired(folder)
    return CheckOutcome(history, reply, lost)


async def _request_growth(
    client: HistoryClient, history: ServerHistory, heads: list[Head], writes: list[RecentWrite]
) -> Growth:
    since = history.settled_at
    if since is None and heads:  # nothing is pinned yet, but the server has already answered
        since = times.from_micros(min(head.era for head in heads))
    known = list(dict.fromkeys((head.origin, head.size) for head in heads))
    return await _send(client, ProveGrowth(known=known, since=since, writes=[mark_write(each.fact) for each in writes]))


async def _send(client: HistoryClient, request: ProveGrowth) -> Growth:
    try:
        async with asyncio.timeout(CHECK_SECONDS):
            return await client.send_request(request)
    except TimeoutError:
        raise Unavailable(f"the server did not respond within {CHECK_SECONDS} s") from None


def _record_failure(history: ServerHistory, error: CortexError, now: str) -> ServerHistory:
    is_intact = history.is_intact and not isinstance(error, Corrupt)
    return structs.replace(
        history, problem=error.message, failing_since=history.failing_since or now, is_intact=is_intact
    )


async def _complete_fates(
    client: HistoryClient, writes: list[RecentWrite], fates: dict[str, WriteFate]
) -> dict[str, WriteFate]:
    """Ask for the missing writes with this server's other API keys, since each may reach only some projects."""
    settings = client.settings
    others = {each.key: each for each in read_connections(settings) if each.url == settings.url}
    others.pop(str(settings.key), None)
    for connection in others.values():
        missing = [mark_write(each.fact) for each in writes if fates.get(each.fact.id) == "missing"]
        if not missing:
            break
        with suppress(CortexError):  # A key that is refused reaches nothing, so they stay missing.
            async with client.for_connection(connection) as other:
                found = (await _send(other, ProveGrowth(writes=missing))).fates
            fates = {fact_id: fate for fact_id, fate in fates.items() if fate != "missing"} | found
    return fates


def _settle_writes(folder: Path, writes: list[RecentWrite], fates: dict[str, WriteFate]) -> list[RecentWrite]:
    """Remove the copies of erased and withdrawn facts, and return those of missing ones."""
    affected = [write for write in writes if write.fact.id in fates]
    # Another process may have revised or erased a fact since the request.
    unchanged = [write for write in affected if recent_writes.read_write(folder, write.fact.id) == write]
    recent_writes.remove_writes(folder, (write.fact.id for write in unchanged if fates[write.fact.id] != "missing"))
    return [write for write in unchanged if fates[write.fact.id] == "missing"]


async def _settle_uploads(settings: Settings, call: Run, send: Callable[[ProveGrowth], Awaitable[Growth]]) -> None:
    """Erase the copies of erased facts, and end those of withdrawn ones. A section stays as long as its file has it."""
    record = read_uploads(settings).get(settings.place.name)
    if record is None or not record.links or not settings.db.exists():
        return
    server_ids = {fact_id: link.server_id for fact_id, link in record.links.items() if link.server_id}
    connections = [each for each in read_connections(settings) if each.url == settings.url]

    def list_copies(tx: Tx) -> list[Fact]:
        copies = [lookup.get_current(tx, fact_id) for fact_id in select_unerased(tx, server_ids)]
        return [fact for fact in copies if any(each.binds(fact.project) for each in connections)]

    with closing(open_app(ignore_connections(settings), face="cli", create=False)) as app:
        ctx = app.context
        for copies in batched(await ctx.database.read(list_copies), WRITES_MAX):
            marks = [mark_write(structs.replace(fact, id=server_ids[fact.id], recorded_at="")) for fact in copies]
            fates = (await send(ProveGrowth(writes=marks))).fates
            for fact in copies:
                fate = fates.get(server_ids[fact.id])
                is_withdrawn = fate == "withdrawn" and not is_document_part(fact)
                with suppress(NotFound, Conflict):  # another process has just done it
                    if fate == "erased":
                        await call(ForgetFact(id=fact.id))
                    elif is_withdrawn and await ctx.database.read(partial(is_current, fact_id=fact.id, now=ctx.now())):
                        # A retraction would bring back the previous value of its key.
                        await ctx.call(ReviseFact(id=fact.id, valid_until=Deadline(ctx.now())))


async def leave_server(
    settings: Settings, leaving: Connection, remaining: list[Connection], check: Callable[[], Awaitable[ServerHistory]]
) -> list[str]:
    """Remove the copies of a connection's writes, and the record with its server's last project. Return any note.

    They stay while the copies may be the only ones, or else a restored server at a new URL would lose them.
    """
    folder = locate_server_folder(settings, leaving.url)
    is_last = all(connection.url != leaving.url for connection in remaining)
    copies = [write.fact for write in recent_writes.list_writes(folder) if is_last or leaving.binds(write.fact.project)]
    history = await check() if copies else record.read_history(folder)
    if history.awaits_acceptance or (copies and history.problem):
        reason = "its history has changed" if history.awaits_acceptance else "it could not be checked"
        kept = f"the record of {leaving.url} and {format_count(len(copies), 'copy', 'copies')} of your recent writes"
        return [f"kept {kept}, because {reason}; if you will not connect to that server again, delete {folder}"]
    try:
        recent_writes.remove_writes(folder, [fact.id for fact in copies])
        if is_last:
            with suppress(FileNotFoundError):
                shutil.rmtree(folder)
    except OSError as error:
        raise Unavailable(f"cannot remove the copies in {folder} ({error.strerror})", "delete them yourself") from None
    return []


async def check_new_address(client: HistoryClient) -> ServerHistory:
    """Check a server that was just connected. If the clone knows it from another URL, continue that record."""
    settings = client.settings
    folder = locate_server_folder(settings)
    is_known = record.read_history(folder).key is not None
    history = await check_history(client)
    if is_known or history.key is None:
        return history
    connected = {locate_server_folder(settings, connection.url) for connection in read_connections(settings)}
    for former in set(list_server_folders(settings)) - connected:
        if record.list_nodes(record.read_history(former)) & record.list_nodes(history):
            async with lock_history(settings):
                _move_files(former, folder)
            return await check_history(client)
    return history


def _move_files(source: Path, target: Path) -> None:
    shutil.copytree(source, target, dirs_exist_ok=True, ignore=shutil.ignore_patterns(LOCK))
    shutil.rmtree(source)
