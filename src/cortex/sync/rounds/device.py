"""A device's sync loop. Its only peer is the hub, which also counts the device's votes and sends it the verdicts."""

import asyncio
import json
import ssl
import time
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from msgspec import Struct, structs

from cortex.base import limits, times
from cortex.base.system import machine, private_files
from cortex.db.connect import Tx, query_value
from cortex.documents import renames
from cortex.errors import (
    BadSignature,
    Conflict,
    CortexError,
    Forbidden,
    Forgotten,
    Invalid,
    NotFound,
    RevisionConflict,
    Unauthenticated,
    Unavailable,
)
from cortex.ledger import chain, checkpoint, checkpoint_signing
from cortex.memory.facts import lookup
from cortex.memory.ops.facts.projects import RenameProject
from cortex.memory.ops.private.moving import withhold_user_facts
from cortex.memory.projects import projects
from cortex.memory.projects.project_location import may_follow_files
from cortex.memory.state_records import (
    ABANDONED_ORIGIN,
    ABANDONED_SIZE,
    EARLY_OBJECTIONS,
    HUB_INFO,
    HUB_REFUSAL,
    LAST_SYNC,
    LOG_OWNER,
    UNSYNCED_RESTORE,
    VERDICT_CURSOR,
    HubInfo,
)
from cortex.ops.client import vote_signing
from cortex.ops.consistency import is_behind_hub, is_linearizable
from cortex.ops.context import Context
from cortex.ops.operation import Operation, Request
from cortex.sync.exchange.messages import SyncMessage
from cortex.sync.ops.hub import hub_status, verdicts
from cortex.sync.ops.hub.hub import ReadHubInfo, omit_own_policy
from cortex.sync.ops.hub.hub_status import HUB
from cortex.sync.rounds import ballot_queue
from cortex.sync.rounds.ballot_queue import QueuedVote
from cortex.sync.rounds.loop import SyncLoop
from cortex.sync.rounds.peer import Peer
from cortex.sync.rounds.round import SyncRound
from cortex.sync.state import device_policy
from cortex.sync.sync_handle import RoundResult
from cortex.trust.ops.verification.schedule import claim
from cortex.trust.ops.votes.ballots import CastVote, CastVotes, CountedVote, CountedVotes
from cortex.trust.ops.votes.fact_votes import ReadVotes
from cortex.trust.ops.votes.vote_checker import NewVote

# A vote is reported as queued if the hub has not responded within this time.
VOTE_SECONDS = 3
# How often a process checks whether the syncing process has exited, so that it can take over.
TAKE_OVER_SECONDS = 1

# Errors caused by the vote itself, which a retry would not fix.
_VOTE_REFUSALS = (Invalid, BadSignature, Forbidden, NotFound, Conflict)

# This is stored outside the database, so that restoring an older database does not roll it back.
_POSITION_FILE = "position.json"


class DeviceLoop(SyncLoop):
    """A device's sync loop. Only one process per database syncs automatically, but any can sync on request."""

    backoff_seconds_max = 300

    def __init__(self, ctx: Context) -> None:
        super().__init__(ctx, machine.get_machine_name(), lambda: [self._read_hub()])
        self._hub: Peer | None = None
        self._identity = hub_status.identify_database(ctx.settings)
        self._has_own_origin = False
        # The hub's responses by vote_id, for each waiting caller.
        self._awaited: dict[object, dict[str, CountedVote | CortexError]] = {}

    def _read_hub(self) -> Peer:
        if self._hub is None:
            address = hub_status.read_address(self._ctx.settings)
            if address is None:
                raise Unavailable("the hub has just been unset", "try again")
            try:
                tls = ssl.create_default_context(cadata=address.ca) if address.url[:6].lower() == "https:" else None
            except ssl.SSLError:
                raise Unavailable("cannot load the hub's CA certificate", "run `cortex hub set` again") from None
            self._hub = Peer(HUB, address.url, tls, address.key)
        return self._hub

    async def _watch(self) -> None:
        while self._started:
            with claim(self._ctx.settings.hub_folder / "loop.lock") as has_lock:
                if has_lock:
                    await asyncio.gather(super()._watch(), self._watch_hooks())
            self._expire_errors()
            await asyncio.sleep(TAKE_OVER_SECONDS)

    def _expire_errors(self) -> None:
        """Drop a failure once its backoff has ended. Another process syncs, so no round here would ever clear it."""
        for link in self._links.values():
            if link.state.error is not None and time.monotonic() >= link.retry_at:
                link.state = structs.replace(link.state, error=None)

    async def _watch_hooks(self) -> None:
        """Start a round whenever a hook touches the stamp file, so that a new session does not wait for a backoff."""
        seen = 0
        while self._started:
            with suppress(OSError):
                if (touched := (self._ctx.settings.hub_folder / "hook.stamp").stat().st_mtime_ns) != seen:
                    seen = touched
                    self.wake(HUB)
            await asyncio.sleep(TAKE_OVER_SECONDS)

    def _is_worth_logging(self, result: RoundResult) -> bool:
        return True

    async def _ensure_own_origin(self) -> None:
        if not self._has_own_origin:
            await ensure_own_origin(self._ctx)
            self._has_own_origin = True

    async def _exchange(self, round_: SyncRound) -> None:
        try:
            await self._exchange_with_hub(round_)
        except (Forbidden, Unauthenticated) as error:
            # Store the error, so that a write in any process can report it without a network call.
            await self._ctx.database.write(partial(HUB_REFUSAL.write, value=error.message))
            raise

    async def _exchange_with_hub(self, round_: SyncRound) -> None:
        ctx = self._ctx
        await self._ensure_own_origin()
        # Send only votes cast before this round, because the facts of later votes may not have been sent yet.
        last_vote = await ctx.database.read(ballot_queue.find_last_queued_row)
        info = omit_own_policy(ctx, await round_.connection.call(ReadHubInfo()))
        if info.policy != await ctx.database.read(device_policy.read_copied_rules):  # before any proposal arrives
            await ctx.database.write(partial(device_policy.save_hub_info, hub=info))
        round_.side.actor = info.agent or round_.side.actor
        if may_follow_files(ctx.settings):
            from cortex.documents.following import exposed  # most memories follow no files

            await exposed.withhold_unsent(ctx, info.have)
            await exposed.withhold_drafts(ctx, round_.connection.call, info.have)
        is_restored = await is_behind_hub(ctx)
        known_renames = await ctx.database.read(projects.list_renames)
        try:
            await round_.run(self._prepare_message)
        finally:
            info = structs.replace(info, have=round_.peer_heads or info.have)
            if info != await ctx.database.read(HUB_INFO.read):
                await ctx.database.write(partial(device_policy.save_hub_info, hub=info))
        await renames.follow_local_renames(ctx, known_renames)
        if is_restored:
            await ctx.database.write(UNSYNCED_RESTORE.clear)
        while batches := await ballot_queue.load_next_batches(ctx, info.votes_log, last_vote):
            if not await self._send_votes(round_, batches):
                break
        await self._fetch_verdicts(round_, info)
        round_.check_refusals()
        await ctx.database.write(partial(_record_success, at=ctx.now()))

    async def _prepare_message(self, message: SyncMessage) -> SyncMessage:
        return await prepare_message(self._ctx, await withhold_user_facts(self._ctx, message))

    async def _send_votes(self, round_: SyncRound, batches: list[list[QueuedVote]]) -> bool:
        """Send vote batches in one request. If the hub rejects it, send each half. Return False to try again later."""
        ctx = self._ctx
        votes = [one for batch in batches for one in batch]
        requests = await ctx.database.read(lambda tx: [ballot_queue.to_request(tx, one) for one in votes])
        answers: list[CountedVote | CortexError] = []
        try:
            counted = (await round_.connection.call(CastVotes(votes=requests))).votes
        except _VOTE_REFUSALS as error:
            if len(batches) > 1:
                half = len(batches) // 2
                return await self._send_votes(round_, batches[:half]) and await self._send_votes(round_, batches[half:])
            lacks_text = isinstance(error, NotFound | RevisionConflict) and not isinstance(error, Forgotten)
            if lacks_text and round_.side.skipped:
                return False  # The fact may be in a log that the hub has not accepted yet.
            answers += [error] * len(votes)
            await ctx.database.write(partial(ballot_queue.mark_refused, votes=votes, error=error))
            round_.result.votes_refused += len(votes)
        else:
            signer = vote_signing.LocalSigner(ctx.settings.home, None, round_.connection.call)
            for answer, one in zip(counted, votes, strict=True):
                answers.append(await vote_signing.keep_receipt(signer, answer, one.vote) if one.may_sign else answer)
            await ctx.database.write(lambda tx: ballot_queue.remove_votes(tx, votes))
            round_.result.votes_sent += len(votes)
        for awaited in list(self._awaited.values()):
            awaited.update(zip((one.vote_id for one in votes), answers, strict=True))
        return True

    async def _fetch_verdicts(self, round_: SyncRound, info: HubInfo) -> None:
        database = self._ctx.database
        if await database.read(EARLY_OBJECTIONS.read_with_fact):
            await database.write(verdicts.rewind_cursor)
        cursor = await database.read(VERDICT_CURSOR.read)
        if self._identity in info.route:
            if cursor is not None:
                await database.write(verdicts.clear_verdicts)
            return
        more = bool(round_.result.votes_sent) or (cursor or "").rpartition("-")[2] != (info.votes_head or "")
        while more:
            try:
                page = await round_.connection.call(verdicts.ListHubVerdicts(after=cursor))
            except Unavailable:
                if len(info.route) > 1:
                    return  # This hub cannot reach its upstream hub. That must not slow down fact sync.
                raise
            await database.write(partial(verdicts.store_page, page=page, after=cursor))
            more = page.more and page.cursor != cursor
            cursor = await database.read(VERDICT_CURSOR.read)

    async def _run_once(self, ctx: Context, operation: Operation, request: Request[Struct]) -> Struct:
        if operation.order == "gossip":
            await self._ensure_own_origin()
        if isinstance(request, RenameProject):
            await ctx.database.read(lambda tx: _check_rename(tx, ctx, request))
        is_vote = isinstance(request, CastVote | CastVotes)
        if is_vote or operation.remote.on_device != "run" or is_linearizable(request):
            info = await ctx.database.read(HUB_INFO.read)
            # If two nodes have each other as their hub, one of them must count the votes.
            if info is None or self._identity not in info.route:
                return await self._run_through_hub(ctx, operation, request, info)
        return await operation.run(ctx, request)

    async def _run_through_hub(
        self, ctx: Context, operation: Operation, request: Request[Struct], info: HubInfo | None
    ) -> Struct:
        if isinstance(request, CastVote):
            return (await self._cast_votes(ctx, [request], request.key, info))[0]
        if isinstance(request, CastVotes):
            return CountedVotes(votes=await self._cast_votes(ctx, request.votes, None, info))
        if operation.remote.on_device == "ask_hub":
            return await self._ask_hub(ctx, request)
        usage = operation.cli[0].usage if operation.cli else operation.name
        raise Conflict(
            "this operation needs the vote ledger, which only the hub has",
            f"set CORTEX_KEY to one of the hub's API keys (scope {operation.scope}), and run `cortex --url "
            f"{self._read_hub().url} {usage}`",
        )

    async def _ask_hub(self, ctx: Context, request: Request[Struct]) -> Struct:
        if isinstance(request, ReadVotes):
            # Check access here, because the API key for the hub may cover projects that this caller cannot access.
            fact_id = await ctx.database.read(partial(lookup.resolve, name=request.id, reach=ctx.reach, forgotten=True))
            request = structs.replace(request, id=fact_id)
        elif ctx.reach.limited:
            raise Forbidden(
                "this caller is limited to some projects, but the hub's response would cover all",
                "query the hub directly",
            )
        response: Struct | CortexError = (await self._ask_all(lambda hub: hub.call(request)))[HUB]
        if isinstance(request, ReadVotes) and type(response) is NotFound:
            await self._thread.run(self._sync_all(VOTE_SECONDS))
            response = (await self._ask_all(lambda hub: hub.call(request)))[HUB]
        if isinstance(response, Unavailable):
            raise Unavailable(
                response.message,
                "votes and agents are stored on the hub; `cortex show ID` shows the last known verdict",
            )
        if isinstance(response, CortexError):
            raise response
        return response

    async def _cast_votes(
        self, ctx: Context, votes: Sequence[NewVote], key_file: str | None, info: HubInfo | None
    ) -> list[CountedVote]:
        """Queue the votes, then try to send them. Queuing first preserves their order and survives a crash."""
        if key_file is not None and (info is None or info.votes_log is None):
            await self._thread.run(self._sync_all(VOTE_SECONDS))
            info = await ctx.database.read(HUB_INFO.read)
        caller = object()
        answers = self._awaited[caller] = {}
        try:
            queued = await ballot_queue.queue_votes(ctx, votes, key_file, info)
            with suppress(Unavailable):  # The response reports the votes as queued.
                await self._thread.run(self._sync_all(VOTE_SECONDS))
        finally:
            del self._awaited[caller]
        results = []
        for one in queued:
            answer = answers.get(one.vote_id)
            if isinstance(answer, CortexError):
                await ctx.database.write(lambda tx: ballot_queue.remove_votes(tx, queued))
                raise answer
            origin = None if info is None else info.votes_log
            waiting = partial(ballot_queue.describe_waiting, queued=one, origin=origin, at=ctx.now())
            results.append(answer or await ctx.database.read(waiting))
        return results


def _record_success(tx: Tx, at: str) -> None:
    LAST_SYNC.write(tx, at)
    HUB_REFUSAL.clear(tx)


def _check_rename(tx: Tx, ctx: Context, request: RenameProject) -> None:
    """Reject a rename now if the hub would reject it. Otherwise it would block the sync of all later entries."""
    own = chain.find_active_log(tx)
    if own is not None and own.ts > times.add_seconds(ctx.now(), seconds=limits.CLOCK_STEP_SECONDS):
        raise Forbidden(
            f"cannot rename: the ledger's last entry is dated in the future ({own.ts})",
            "run `cortex doctor --repair-clock` first",
        )
    info = HUB_INFO.read(tx)
    if info is None or info.admin or not ctx.reach.includes(request.old):
        return
    for log in chain.list_logs(tx):
        uses_it = "SELECT 1 FROM transactions WHERE log = ? AND project = ? LIMIT 1"
        if ctx.node_key.vkey(log.origin) != log.vkey and query_value(tx, uses_it, (log.id, request.old)):
            raise Forbidden(
                f"cannot rename {request.old!r}: other nodes use this project, and the API key for the hub is not an "
                "admin key",
                "rename it on the hub",
            )


# A device's own log. It gets a new origin after a copy or restore, and each range of entries is signed when sent.


async def ensure_own_origin(ctx: Context) -> None:
    """Start a new origin, unless this database file wrote the active log and still has all its entries.

    Otherwise two databases would append different entries to one log. Call this before the first write.
    """
    identity = hub_status.identify_database(ctx.settings)
    sent = _read_position(ctx)

    def is_origin_ours(tx: Tx) -> bool:
        if LOG_OWNER.read(tx) != identity:
            return False
        sizes = {log.origin: log.size for log in chain.list_logs(tx)}
        abandoned = (ABANDONED_ORIGIN.read(tx), ABANDONED_SIZE.read(tx))
        return sent is None or sizes.get(sent[0], 0) >= sent[1] or abandoned == sent

    def begin_new_origin(tx: Tx) -> None:
        if LOG_OWNER.read(tx) == hub_status.identify_by_host_name(ctx.settings):
            LOG_OWNER.write(tx, identity)
        if not is_origin_ours(tx):
            checkpoint_signing.begin_origin(
                tx, chain.find_active_log(tx), ctx.node_key, at=ctx.now(), actor=ctx.caller.actor
            )
            LOG_OWNER.write(tx, identity)
            origin, size = sent or (None, None)
            ABANDONED_ORIGIN.write(tx, origin)
            ABANDONED_SIZE.write(tx, size)

    if not await ctx.database.read(is_origin_ours):
        await ctx.database.write(begin_new_origin)


def _read_position(ctx: Context) -> tuple[str, int] | None:
    try:
        origin, size = json.loads(private_files.read(ctx.settings.hub_folder / _POSITION_FILE, ""))
        return str(origin), int(size)
    except CortexError, ValueError, TypeError:
        return None  # Nothing was sent yet. If this check misses a fork, the hub detects it.


async def prepare_message(ctx: Context, message: SyncMessage) -> SyncMessage:
    """Sign a checkpoint at the end of each of this device's ranges, and record how far the log has been sent.

    With that signature, the hub accepts the range regardless of which API key delivers it.
    """

    def sign(tx: Tx) -> SyncMessage:
        logs = {log.origin: log for log in chain.list_logs(tx)}
        ranges = []
        for part in message.logs:
            log = logs[part.origin]
            end = part.start + len(part.leaves)
            note = part.note
            if ctx.node_key.vkey(log.origin) == log.vkey and (
                note is None or checkpoint_signing.parse_note_size(note) != end
            ):
                root = chain.open_log(tx, log.id).compute_root(end)
                note = checkpoint.sign(
                    checkpoint.Checkpoint(log.origin, end, root), ctx.node_key.load_signer(log.origin)
                )
            if log.active:
                private_files.replace(ctx.settings.hub_folder / _POSITION_FILE, json.dumps([log.origin, end]))
            ranges.append(structs.replace(part, note=note))
        return structs.replace(message, logs=ranges)

    return await ctx.database.read(sign)
