"""Following etcd's order: check that a page continues this file's history, then apply it or take a snapshot."""

import asyncio
import secrets
import shutil
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from functools import partial
from pathlib import Path

from cortex.base import metrics
from cortex.base.system import private_files
from cortex.cluster.consensus import snapshot
from cortex.cluster.consensus.apply import START_ANEW, AnswerReader, HistoryRolledBack, apply_batches
from cortex.cluster.consensus.batches import CommandBatch, OrderHalted
from cortex.cluster.consensus.etcd_log import RANGES_MAX, EtcdLog, LogPage, is_behind_file, select_batches
from cortex.cluster.consensus.position import OrderPosition, read_position, write_position
from cortex.cluster.consensus.reports import MemberReport, decode_reports
from cortex.db.connect import Tx, integer
from cortex.errors import CortexError, Unavailable
from cortex.ops.context import Context
from cortex.votes import log as logs

FetchSnapshot = Callable[[str, Path], Awaitable[None]]
ListMembers = Callable[[], Collection[str]]

_ROLLED_BACK = "rolled back, found by "


class OrderFollower:
    """A node's view of the order. One task moves it on.

    `jumped` is called when the position moved without the batches in between being applied here.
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
        # etcd's revision and number of batches on the last page, and whether all of them are applied.
        self.revision = self.size = 0
        self.is_current = False

    async def load_position(self) -> None:
        """Read the position from the file. Raises OrderHalted if this node lacks the key that signs the votes log."""
        position, log = await self._ctx.database.read(lambda tx: (read_position(tx), logs.require_log(tx)))
        if position != self.position:
            self.position = position
            self.jumped()
        if self._ctx.node_key.vkey(log.origin) != log.vkey:
            problem = f"{self._ctx.node_key.votes_file.path} is not the key that signs the cluster's votes log"
            raise OrderHalted("SHARED_KEY_MISSING", problem, "copy that file from another member and start again")

    async def read(self, *, confirmed: bool = False) -> LogPage:
        return await self.log.read(self.position, self._list_writers(), confirmed=confirmed)

    async def append(self, batch: CommandBatch) -> LogPage:
        return await self.log.append(self.position, self._list_writers(), batch)

    async def advance(self, page: LogPage, readers: Mapping[str, Sequence[AnswerReader]]) -> dict[str, list[object]]:
        """Apply what the page adds, or a first part of it. Returns the outcomes of the batches in `readers`."""
        self.is_current = False
        try:
            if page.epoch is None or page.epoch != self.position.epoch or is_behind_file(page, self.position):
                await self._check_history(await self.read(confirmed=True))
                return {}
            return await self._apply(page, readers)
        except HistoryRolledBack:
            # Members that had applied less cannot see the loss, and would go on without those votes.
            if page.epoch is not None and page.epoch == self.position.epoch:
                await self.log.replace_epoch(self.position, _ROLLED_BACK + self.node)
            raise

    def _list_writers(self) -> set[str]:
        """Whose batches to ask for. The members are a guess that saves a round trip; the heads in etcd decide."""
        return {self.node, *self.members(), *self._pending_nodes}

    async def _apply(self, page: LogPage, readers: Mapping[str, Sequence[AnswerReader]]) -> dict[str, list[object]]:
        self.revision, self.size, self.reports = page.revision, page.size, decode_reports(page.reports)
        pending = [node for node, (last, _) in page.heads.items() if last >= self.position.next_of(node)]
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
        """Judge a page that a majority confirmed, after one that did not fit the file."""
        if page.epoch is not None and page.epoch.startswith(_ROLLED_BACK):
            raise HistoryRolledBack(page.epoch.removeprefix(_ROLLED_BACK))
        if self.position.epoch is None:
            await self._enter_history(page)
        elif page.epoch != self.position.epoch:
            problem = "etcd does not hold this cluster's history: its data was lost, or it is another etcd"
            raise OrderHalted("ORDER_LOST", problem, START_ANEW)
        elif is_behind_file(page, self.position):
            raise HistoryRolledBack("this node")

    async def _enter_history(self, page: LogPage) -> None:
        """The first contact of this file with etcd. An epoch ends with the head of the votes log that it starts at."""
        head, founder = await self._ctx.database.read(_read_start)
        if page.epoch is None:
            if not founder:
                raise Unavailable("votes wait for the node that ran `cortex cluster init`", "start it", 100)
            await self.log.begin(f"{secrets.token_hex(8)}:{head}")
        elif page.epoch.endswith(f":{head}"):
            await self._ctx.database.write(lambda tx: write_position(tx, OrderPosition(epoch=page.epoch)))
            await self.load_position()
        else:
            await self._install_snapshot(page)

    async def _install_snapshot(self, page: LogPage) -> None:
        applied = {node: report.position.applied for node, report in decode_reports(page.reports).items()}
        # Always the same folder, so that downloads cut short by a crash do not pile up.
        target, failures = Path(f"{self._ctx.database.path}.download", "snapshot.db"), []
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
        problem = f"this node is behind what etcd still holds, and no member gave a snapshot ({'; '.join(failures)})"
        raise Unavailable(problem, "start a member that is up to date", 2_000)


def _read_start(tx: Tx) -> tuple[str, bool]:
    return logs.require_log(tx).head.hex(), bool(integer(tx, "SELECT founder FROM consensus_state"))
