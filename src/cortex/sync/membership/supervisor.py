"""The supervisor of a member's etcd. It starts etcd as a founder, from existing data, or as an empty learner."""

import asyncio
import logging
import time

from cortex.base import metrics
from cortex.base.system import private_files
from cortex.base.system.circuit_breaker import compute_backoff
from cortex.errors import CortexError, Unavailable
from cortex.sync.etcd.members import EtcdStatus
from cortex.sync.etcd.process import EtcdProcess
from cortex.sync.membership.messages import decode_message
from cortex.sync.membership.peers import PeerDirectory
from cortex.sync.membership.roster import format_address

RETRY_SECONDS = 0.5
RESTART_SECONDS_MAX = 10

logger = logging.getLogger("cortex.cluster")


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
