"""The follower checks that etcd's history matches this database, then applies new batches or a snapshot."""

import asyncio
import secrets
import shutil
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from functools import partial
from pathlib import Path

from cortex.base import metrics
from cortex.base.system import private_files
from cortex.db.connect import Tx, query_integer
from cortex.errors import CortexError, Unavailable
from cortex.ops.context import Context
from cortex.sync.consensus import snapshot
from cortex.sync.consensus.apply import RECREATE_CLUSTER_HINT, AnswerReader, HistoryRolledBack, apply_batches
from cortex.sync.consensus.batches import CommandBatch, OrderHalted
from cortex.sync.consensus.etcd_log import RANGES_MAX, EtcdLog, LogPage, is_behind_file, select_batches
from cortex.sync.consensus.position import OrderPosition, read_position, write_position
from cortex.sync.consensus.reports import MemberReport, decode_reports
from cortex.trust.votes import log as logs

FetchSnapshot = Callable[[str, Path], Awaitable[None]]
ListMembers = Callable[[], Collection[str]]

_ROLLED_BACK = "rolled back, found by "


class OrderFollower:
    """A node's position in the cluster's order. Only one task may advance it.

    `jumped` is called when the position skips batches that this process did not apply.
    """

    def __init__(self, ctx: Context, log: EtcdLog, node: str, members: ListMembers, fetch: FetchSnapshot) -> None:
        self._ctx = ctx
        self._fetch = fetch
        self._pending_nodes: list[str] = []
        self.log = log
        self.node = node
        self.members = members
        self.jumped: Callable[[], None] = lambda: None
        self.position = OrderPosition()
        self.reports: dict[str, MemberReport] = {}
        # etcd's revision and batch count in the last page read, and whether all those batches have been applied.
        self.revision = self.size = 0
        self.is_current = False

    async def load_position(self) -> None:
        """Load the position from the database. Raises OrderHalted if this node lacks the vote ledger's signing key."""
        position, log = await self._ctx.database.read(lambda tx: (read_position(tx), logs.require_log(tx)))
        if position != self.position:
            self.position = position
            self.jumped()
        if self._ctx.node_key.vkey(log.origin) != log.vkey:
            problem = f"{self._ctx.node_key.votes_file.path} is not the key that signs the cluster's vote ledger"
            raise OrderHalted("SHARED_KEY_MISSING", problem, "copy that file from another member, then restart")

    async def read(self, *, confirmed: bool = False) -> LogPage:
        return await self.log.read(self.position, self._list_writers(), confirmed=confirmed)

    async def append(self, batch: CommandBatch) -> LogPage:
        return await self.log.append(self.position, self._list_writers(), batch)

    async def advance(self, page: LogPage, readers: Mapping[str, Sequence[AnswerReader]]) -> dict[str, list[object]]:
        """Apply some or all of the page's new batches. Return the outcomes of the batches listed in `readers`."""
        self.is_current = False
        try:
            if page.epoch is None or page.epoch != self.position.epoch or is_behind_file(page, self.position):
                await self._check_history(await self.read(confirmed=True))
                return {}
            return await self._apply(page, readers)
        except HistoryRolledBack:
            # End the history. Members that are further behind cannot detect the lost votes and would carry on.
            if page.epoch is not None and page.epoch == self.position.epoch:
                await self.log.replace_epoch(self.position, _ROLLED_BACK + self.node)
            raise

    def _list_writers(self) -> set[str]:
        """Return the nodes whose batches to request.

        The member list is only a guess that saves a round trip. The heads in etcd are authoritative.
        """
        return {self.node, *self.members(), *self._pending_nodes}

    async def _apply(self, page: LogPage, readers: Mapping[str, Sequence[AnswerReader]]) -> dict[str, list[object]]:
        self.revision, self.size, self.reports = page.revision, page.size, decode_reports(page.reports)
        pending = [node for node, (last, _) in page.heads.items() if last >= self.position.get_next_number(node)]
        self._pending_nodes = pending[:RANGES_MAX]
        batches = select_batches(page, self.position)
        if batches is None or len(pending) > RANGES_MAX:
            await self._install_snapshot(page)
            return {}
        outcomes: dict[str, list[object]] = {}
        while batches and not outcomes:
            run = partial(apply_batches, ctx=self._ctx, position=self.position, batches=batches, readers=readers)
            done = await self._ctx.database.write(run)
            batches = batches[done.position.applied - self.position.applied :]
            self.position, outcomes = done.position, done.outcomes
        self.is_current = self.position.applied >= self.size
        return outcomes

    async def _check_history(self, page: LogPage) -> None:
        """Check the history again with a page that a majority confirmed. An unconfirmed page failed the first check."""
        if page.epoch is not None and page.epoch.startswith(_ROLLED_BACK):
            raise HistoryRolledBack(page.epoch.removeprefix(_ROLLED_BACK))
        if self.position.epoch is None:
            await self._enter_history(page)
        elif page.epoch != self.position.epoch:
            problem = "etcd does not have this cluster's history: it lost its data, or it is a different etcd"
            raise OrderHalted("ORDER_LOST", problem, RECREATE_CLUSTER_HINT)
        elif is_behind_file(page, self.position):
            raise HistoryRolledBack("this node")

    async def _enter_history(self, page: LogPage) -> None:
        """Handle this database's first contact with etcd.

        An epoch's name ends with the head hash of the vote ledger from which the history starts.
        """
        head, founder = await self._ctx.database.read(_read_start)
        if page.epoch is None:
            if not founder:
                raise Unavailable(
                    "voting cannot start without the node that ran `cortex cluster init`", "start that node", 100
                )
            await self.log.begin(f"{secrets.token_hex(8)}:{head}")
        elif page.epoch.endswith(f":{head}"):
            await self._ctx.database.write(lambda tx: write_position(tx, OrderPosition(epoch=page.epoch)))
            await self.load_position()
        else:
            await self._install_snapshot(page)

    async def _install_snapshot(self, page: LogPage) -> None:
        applied = {node: report.position.applied for node, report in decode_reports(page.reports).items()}
        # Reuse one folder, so that downloads interrupted by a crash do not accumulate.
        target = Path(f"{self._ctx.database.path}.download", "snapshot.db")
        failures = []
        for node in sorted(set(self.members()) - {self.node}, key=lambda node: -applied.get(node, 0)):
            try:
                private_files.make_folder(target.parent)
                await asyncio.to_thread(target.unlink, missing_ok=True)
                await self._fetch(node, target)
                await snapshot.install_snapshot(self._ctx, target, epoch=page.epoch)
            except CortexError as error:
                failures.append(f"{node}: {error.message}")
                continue
            finally:
                shutil.rmtree(target.parent, ignore_errors=True)
            metrics.CONSENSUS_SNAPSHOTS.labels().inc()
            await self.load_position()
            return
        problem = (
            f"this node is too far behind to catch up from etcd, and no member sent a snapshot ({'; '.join(failures)})"
        )
        raise Unavailable(problem, "start a member that is up to date", 2_000)


def _read_start(tx: Tx) -> tuple[str, bool]:
    return logs.require_log(tx).head.hex(), bool(query_integer(tx, "SELECT founder FROM consensus_state"))
