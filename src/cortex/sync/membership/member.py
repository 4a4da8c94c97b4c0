"""A running member, which ties together etcd, vote ordering, fact sync and heartbeats."""

import asyncio
import logging
import math
import time
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from msgspec import structs

from cortex.base import metrics
from cortex.base.system import private_files
from cortex.base.system.circuit_breaker import compute_backoff
from cortex.errors import CortexError, Unavailable
from cortex.ledger import chain, checkpoint_signing
from cortex.ops.context import Context
from cortex.sync.consensus.journal import ClusterJournal
from cortex.sync.etcd import members, program
from cortex.sync.etcd.client import EtcdClient, EtcdError
from cortex.sync.etcd.members import EtcdStatus
from cortex.sync.etcd.process import EtcdProcess, open_socket_path
from cortex.sync.membership import addresses, certificates, joining, tables
from cortex.sync.membership.messages import Heartbeat, decode_message
from cortex.sync.membership.peers import PeerDirectory, build_status, clear_metrics, describe_waiting, publish_metrics
from cortex.sync.membership.roster import RosterEntry, format_address
from cortex.sync.ops.cluster.status import read_stored_status
from cortex.sync.rounds.loop import MemberLoop
from cortex.sync.rounds.peer import Peer
from cortex.sync.state.cluster import ClusterStatus, MemberRole

HEARTBEAT_SECONDS = 1
# How often `cluster_nodes` is rewritten when only counts and timestamps have changed.
RECORD_SECONDS = 30
# The longest time that `status` waits for a hung member.
REFRESH_SECONDS = 0.5
EXPIRY_WARNING_SECONDS = 60 * 86_400

logger = logging.getLogger("cortex.cluster")

READINESS_POLL_SECONDS = 0.2
# Stop waiting if the fact lag stops shrinking. With constant writes or a forked ledger, it never reaches zero.
STALLED_SECONDS = 30

RETRY_SECONDS = 0.5
RESTART_SECONDS_MAX = 10


class ClusterMember:
    """A server's cluster member. `context` replaces the application's context. `url` is the URL for clients."""

    def __init__(self, ctx: Context, peers: PeerDirectory, url: str) -> None:
        self.peers = peers
        self.listen_address = addresses.resolve_listen_address(ctx.settings, peers.own.host)
        host, port = addresses.parse_peer(url)
        shown = peers.own.host if addresses.is_wildcard(host) else host
        self._url = f"{url.partition(':')[0]}://{format_address(shown, port)}"
        self._expiry = certificates.read_expiry(peers.folder.read_authority().certificate)
        self._sync_tls = peers.folder.make_ssl_context(server=False)
        self._cleanup = AsyncExitStack()
        self._supervisor: EtcdSupervisor | None = None
        self.etcd = self._connect_etcd(ctx)
        self._journal = ClusterJournal(ctx, peers.roster.cluster, peers.own.node)
        self.context = replace(ctx, journal=self._journal, cluster=self)
        self._sync = MemberLoop(self.context, peers.own.node, self._list_sync_peers)
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._etcd_status: members.EtcdStatus | None = None
        self._ordering_started = False
        self._caught_up = False
        self._marked_removed = False
        self._recorded: object = None
        self.stopped = False
        self.left = asyncio.Event()

    async def start(self) -> None:
        """Start the member's tasks.

        A new origin is started first, so that a restored or copied database never continues another database's log.
        """
        ctx = self.context
        await ctx.database.write(
            lambda tx: checkpoint_signing.begin_origin(
                tx, chain.find_active_log(tx), ctx.node_key, at=ctx.now(), actor=ctx.caller.actor
            )
        )
        await self.make_heartbeat()
        await self._follow_roster()
        self._sync.start()
        ctx.sync.attach(self._sync)
        self._spawn("heartbeats", lambda: self._repeat(self._send_heartbeats))
        self._spawn("watch", lambda: self._repeat(self._watch_etcd))
        if ctx.settings.cluster_peers:
            self._spawn("readiness", self._catch_up)

    async def stop(self) -> None:
        """Stop everything that `start` started. Safe to call twice."""
        if self.stopped:
            return
        self.stopped = True
        await self._journal.stop()
        for task in self._tasks.values():
            task.cancel()
        await asyncio.gather(*self._tasks.values(), return_exceptions=True)
        await asyncio.to_thread(self.context.sync.close)
        self.etcd.close()
        clear_metrics()
        await self._cleanup.aclose()

    def is_ready(self) -> bool:
        """Check whether the member has caught up since it started.

        It stays ready if the majority is lost later, because facts still work without one.
        """
        return self._caught_up and not self.peers.own.removed

    def get_status(self) -> ClusterStatus:
        peers = self.peers
        peers.contacts[peers.own.id].received = time.monotonic()
        current = build_status(peers.roster, peers.own, peers.contacts)
        version = None if self._etcd_status is None else self._etcd_status.version
        warnings = [*current.warnings, *(program.list_version_warnings(version) if version else [])]
        warnings += [str(peers.mismatches[other.id]) for other in peers.list_others() if other.id in peers.mismatches]
        reachable = {member.node for member in current.members if member.reachable}
        failed = [peer for peer in self._sync.list_peer_states() if peer.error and peer.name in reachable]
        warnings += [f"the last sync of facts with {peer.name} failed: {peer.error}" for peer in failed]
        if self._expiry.timestamp() - time.time() < EXPIRY_WARNING_SECONDS:
            warnings.append(f"the certificates expire on {self._expiry:%Y-%m-%d}: see docs/guides/cluster.md")
            current = structs.replace(current, state="degraded") if current.state == "ok" else current
        return structs.replace(current, etcd_version=version, warnings=warnings)

    async def refresh_status(self) -> ClusterStatus:
        await self.spread_heartbeat()
        stored = await self.context.database.read(read_stored_status)
        current = self.get_status()
        if stored.cluster is None:
            return stored
        return structs.replace(current, conflicts=stored.conflicts, warnings=[*stored.warnings, *current.warnings])

    async def make_heartbeat(self) -> Heartbeat:
        progress = await self.context.database.read(lambda tx: tables.read_progress(tx, self.peers.roster))
        etcd = self._etcd_status
        consensus = self._journal.status()
        has_leader = etcd is not None and etcd.leader is not None and not etcd.is_learner
        problem = None if etcd is None and consensus.state == "waiting" and self._supervisor else consensus.problem
        heartbeat = structs.replace(
            progress,
            url=self._url,
            role=self._get_role(),
            term=0 if etcd is None else etcd.raft_term,
            ordering=has_leader and consensus.state == "ordering",
            problem=(self._supervisor.problem if self._supervisor else None) or problem,
        )
        self.peers.record_heartbeat(self.peers.own, heartbeat)
        return heartbeat

    async def spread_heartbeat(self) -> None:
        await self._mark_if_removed()
        heartbeat = await self.make_heartbeat()
        others = self.peers.list_others()
        for member in others:
            self._spawn(member.id, partial(self._exchange_heartbeats, member, heartbeat))
        if others and not self.stopped:
            await asyncio.wait([self._tasks[member.id] for member in others], timeout=REFRESH_SECONDS)

    def receive_heartbeat(self, member: RosterEntry, heartbeat: Heartbeat) -> None:
        """Record a member's heartbeat. If the member was unreachable until now, sync facts with it immediately."""
        if not self.peers.is_reachable(member):
            self._sync.wake(member.node)
        self.peers.record_heartbeat(member, heartbeat)

    async def _catch_up(self) -> None:
        await wait_until_caught_up(self._journal, self.get_status)
        self._caught_up = True

    async def _exchange_heartbeats(self, member: RosterEntry, heartbeat: Heartbeat) -> None:
        response = await self.peers.send_heartbeat(member, heartbeat)
        if response is not None:
            self.receive_heartbeat(member, response)
        await self._mark_if_removed()

    async def _mark_if_removed(self) -> None:
        if self.peers.own.removed and not self._marked_removed:
            await self.context.database.write(tables.mark_removed)
            self._marked_removed = True

    def _connect_etcd(self, ctx: Context) -> EtcdClient:
        if endpoints := joining.choose_endpoints(ctx.settings, self.peers.roster):
            return members.connect_external(ctx.settings, endpoints)
        process = EtcdProcess(program.find_etcd(ctx.settings), self.peers.folder.path)
        self._supervisor = EtcdSupervisor(process, self.peers, self.listen_address)
        return EtcdClient(self._cleanup.enter_context(open_socket_path(self.peers.folder.path)))

    def _spawn(self, name: str, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        if not self.stopped and (name not in self._tasks or self._tasks[name].done()):
            self._tasks[name] = asyncio.create_task(work())

    async def _repeat(self, step: Callable[[], Awaitable[None]]) -> None:
        while not self.stopped:
            try:
                await step()
            except CortexError as error:
                logger.warning("%s", error)
            except Exception:  # Keep going: a member that stopped checking would look healthy forever.
                logger.exception("a periodic step of the cluster member failed")
            await asyncio.sleep(HEARTBEAT_SECONDS)

    async def _send_heartbeats(self) -> None:
        await self.spread_heartbeat()
        current = self.get_status()
        publish_metrics(current)
        metrics.CLUSTER_CERTIFICATE_SECONDS.labels().set(self._expiry.timestamp() - time.time())
        shape = (time.monotonic() // RECORD_SECONDS, [(node.node, node.role, node.url) for node in current.members])
        if shape != self._recorded:
            await self.context.database.write(lambda tx: tables.record_nodes(tx, current.members))
            self._recorded = shape

    async def _watch_etcd(self) -> None:
        await self._follow_roster()
        try:
            self._etcd_status = await members.read_status(self.etcd)
        except EtcdError:
            self._etcd_status = None  # The supervisor or the journal reports the reason.
            return
        if self._supervisor is not None:
            await self._supervisor.follow_status(self._etcd_status)

    async def _follow_roster(self) -> None:
        """Start ordering votes once the cluster has formed, and stop if this member is removed."""
        if self.peers.own.removed:
            self._journal.waiting_for = "this node was removed from the cluster"
            await self._mark_if_removed()
            if self._ordering_started:
                self._ordering_started = False
                await self._journal.stop()
                if "etcd" in self._tasks:
                    self._tasks["etcd"].cancel()
        elif self.peers.roster.forming:
            self._journal.waiting_for = describe_waiting(self.peers.roster)
        elif not self._ordering_started:
            await self.context.database.write(tables.end_local_ordering)
            self._ordering_started = True
            self._journal.waiting_for = "voting cannot start until a majority of etcd's members is running"
            if self._supervisor is not None:
                self._spawn("etcd", self._supervisor.run)
            self._journal.start(
                self.etcd,
                members=lambda: [member.node for member in self.peers.roster.members],
                fetch_snapshot=self._fetch_snapshot,
                compact=self._supervisor is not None,
            )

    def _get_role(self) -> MemberRole:
        if self._supervisor is None:
            return "member"
        if self._etcd_status is None:
            return "waiting"
        return "learner" if self._etcd_status.is_learner else "leader" if self._etcd_status.is_leader else "follower"

    def _list_sync_peers(self) -> list[Peer]:
        return [Peer(member.node, f"https://{member.address}", self._sync_tls) for member in self.peers.list_others()]

    async def _fetch_snapshot(self, node: str, target: Path) -> None:
        member = self.peers.roster.find_member(node)
        if member is None:
            raise Unavailable(f"{node} is not a member")
        await self.peers.client.download(member, "snapshot", target)


async def wait_until_caught_up(journal: ClusterJournal, get_status: Callable[[], ClusterStatus]) -> None:
    """Wait until the member is part of a majority and has the other members' API keys, votes and facts."""
    smallest_lag = math.inf
    improved = time.monotonic()
    while True:
        await asyncio.sleep(READINESS_POLL_SECONDS)
        status = get_status()
        lags = {member.node: member.fact_lag or 0 for member in status.members if member.reachable}
        if status.state not in {"ok", "degraded"} or 2 * len(lags) <= len(status.members):
            continue
        lag = lags[status.node or ""]
        if lag < smallest_lag:
            smallest_lag = lag
            improved = time.monotonic()
        if lag == 0 or time.monotonic() - improved > STALLED_SECONDS:
            with suppress(Unavailable):  # The cluster status reports the reason.
                return await journal.catch_up()


# The supervisor of a member's etcd. It starts etcd as a founder, from existing data, or as an empty learner.


class EtcdSupervisor:
    """A loop that restarts etcd whenever it exits. `problem` gives the reason if etcd is not running."""

    def __init__(self, process: EtcdProcess, peers: PeerDirectory, listen_address: str) -> None:
        self.problem: str | None = None
        self._process = process
        self._peers = peers
        self._listen_address = listen_address
        # This file distinguishes a founder that lost etcd's data from one that never had any.
        self._started = peers.folder.path / "etcd.started"

    async def run(self) -> None:
        """Supervise until cancelled."""
        early_exits = 0
        while True:
            began = time.monotonic()
            try:
                code = await self._process.run([*self._list_peer_flags(), *await self._list_cluster_flags()])
            except (CortexError, OSError) as error:
                self._report(str(error))
            else:
                metrics.ETCD_RESTARTS.labels().inc()
                self._report(f"etcd exited with code {code} and will be restarted; see {self._process.log}")
                ran_well = time.monotonic() - began > RESTART_SECONDS_MAX
                early_exits = 0 if ran_well else early_exits + 1
            await asyncio.sleep(compute_backoff(RETRY_SECONDS, early_exits, RESTART_SECONDS_MAX))

    async def follow_status(self, status: EtcdStatus) -> None:
        """Record that etcd is responding, and request its promotion if it is a learner."""
        self.problem = None
        if not self._started.exists():
            private_files.replace(self._started, "")
        if status.is_learner:
            try:
                await self._peers.client.call_any(self._peers.list_others(), "promote", status.raft_applied_index)
            except Unavailable as error:
                self.problem = f"etcd is still a learner ({error.message})"

    def _report(self, problem: str) -> None:
        if problem != self.problem:
            logger.warning("%s", problem)
        self.problem = problem

    async def _list_cluster_flags(self) -> list[str]:
        roster = self._peers.roster
        own = self._peers.own
        if self._process.has_data():
            # etcd reads the members from its data.
            state = "existing"
            urls = [own.etcd_url]
        elif own.id in roster.founders and not self._started.exists():
            state = "new"
            urls = [roster.get_entry(founder).etcd_url for founder in roster.founders]
        else:
            state = "existing"
            urls = await self._ask_to_be_added()
            self._process.delete_data()
        names = {member.etcd_url: member.node for member in roster.members}
        listed = ",".join(f"{names.get(url, f'_{number}')}={url}" for number, url in enumerate(urls))
        return [f"--initial-cluster-state={state}", f"--initial-cluster={listed}"]

    async def _ask_to_be_added(self) -> list[str]:
        try:
            response = await self._peers.client.call_any(self._peers.list_others(), "add-learner")
        except Unavailable as error:
            state = "etcd lost its data and" if self._started.exists() else "etcd"
            raise Unavailable(
                f"{state} is waiting for the other members to add it ({error.message})",
                "this takes a few seconds and needs all other members; if it persists, see docs/guides/cluster.md",
            ) from None
        return decode_message(response, list[str])

    def _list_peer_flags(self) -> list[str]:
        folder = self._peers.folder
        own = self._peers.own
        return [
            f"--name={own.node}",
            f"--initial-cluster-token={self._peers.roster.cluster}",
            f"--initial-advertise-peer-urls={own.etcd_url}",
            f"--listen-peer-urls=https://{format_address(self._listen_address, own.etcd_port)}",
            "--peer-client-cert-auth=true",
            f"--peer-trusted-ca-file={folder.authority}",
            f"--peer-cert-file={folder.certificate}",
            f"--peer-key-file={folder.key}",
            f"--peer-crl-file={folder.revoked}",
        ]
