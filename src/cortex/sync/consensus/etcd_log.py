"""A cluster's keys in etcd, and the transactions on them. sync/DESIGN.md describes the layout."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

import msgspec
from msgspec import Struct

from cortex.sync.consensus.batches import BATCH_BYTES_MAX, CommandBatch
from cortex.sync.consensus.position import OrderPosition
from cortex.sync.etcd.client import EtcdClient, EtcdError

# A write that etcd forwarded to a dead leader hangs for seconds. Resending it is safe and much faster.
APPEND_SECONDS = 0.3
READ_SECONDS = 2.0
PAGE_BATCHES_MAX = 64
PAGE_BYTES_WANTED = 4 << 20
# etcd allows at most 128 operations in a transaction.
RANGES_MAX = 100

_Operation = dict[str, Any]


class _KeyValue(Struct):
    key: bytes
    create_revision: int
    version: int
    value: bytes = b""


class _Header(Struct):
    revision: int = 0


class _Range(Struct):
    header: _Header | None = None
    kvs: list[_KeyValue] = []


class _Result(Struct):
    response_range: _Range | None = None


class _Transaction(Struct):
    header: _Header
    succeeded: bool = False
    responses: list[_Result] = []


class StoredBatch(Struct, frozen=True):
    """A node's batch as stored in etcd. `revision` is its position in the cluster's order."""

    revision: int
    node: str
    number: int
    value: bytes


@dataclass
class LogPage:
    """A cluster's etcd keys at one revision. `heads` holds the number and id of each node's last batch."""

    revision: int
    asked: frozenset[str]
    epoch: str | None = None
    heads: dict[str, tuple[int, str]] = field(default_factory=dict)
    reports: dict[str, bytes] = field(default_factory=dict)
    batches: list[StoredBatch] = field(default_factory=list)

    @property
    def size(self) -> int:
        """The total number of batches ever committed."""
        return sum(last for last, _ in self.heads.values())


class EtcdLog:
    """One node's access to its cluster's log in etcd."""

    def __init__(self, etcd: EtcdClient, cluster: str, node: str) -> None:
        self._etcd = etcd
        self._node = node
        self._state = f"/{cluster}/s/".encode()
        self._batches = f"/{cluster}/l/".encode()
        self._epoch = self._state + b"epoch"
        self._page_batches = PAGE_BATCHES_MAX

    async def read_revision(self) -> int:
        request = {"key": self._epoch, "serializable": True, "count_only": True}
        return (await self._etcd.call_as(_Transaction, "/v3/kv/range", request, seconds=READ_SECONDS)).header.revision

    async def read(self, position: OrderPosition, nodes: Iterable[str], *, confirmed: bool = False) -> LogPage:
        """Read the cluster's state and the next batches of `nodes`. The page may be stale unless `confirmed` is set."""
        asked = frozenset(nodes)
        # Add a no-op write: writes go through Raft in every etcd version, but linearizable reads may not.
        write = [{"request_delete_range": {"key": self._state + b"none"}}] if confirmed else []
        try:
            response = await self._transact({"success": [*write, *self._build_range_requests(position, asked)]})
        except EtcdError:
            self._page_batches = max(1, self._page_batches // 4)
            raise
        return self._parse_page(response, asked)

    async def append(self, position: OrderPosition, nodes: Iterable[str], batch: CommandBatch) -> LogPage:
        """Write the batch under this node's next number, unless that is taken. Read a page in the same round trip."""
        number = position.get_next_number(self._node)
        head = self._make_head_key()
        value = msgspec.json.encode(batch)
        asked = frozenset(nodes)
        ranges = self._build_range_requests(position, asked)
        request = {
            "compare": [
                self._require_epoch(position),
                _require_value(head, batch.previous) if number > 1 else _require_absent(head),
            ],
            "success": [_put(self._make_batch_key(self._node, number), value), _put(head, batch.id.encode()), *ranges],
            "failure": ranges,
        }
        response = await self._transact(request, APPEND_SECONDS + READ_SECONDS * len(value) / BATCH_BYTES_MAX)
        return self._parse_page(response, asked)

    async def begin(self, epoch: str) -> None:
        await self._transact(
            {"compare": [_require_absent(self._epoch)], "success": [_put(self._epoch, epoch.encode())]}
        )

    async def replace_epoch(self, position: OrderPosition, epoch: str) -> None:
        """End the current history, so that no member can write to it."""
        await self._write(position, [_put(self._epoch, epoch.encode())])

    async def report(self, position: OrderPosition, report: bytes) -> None:
        await self._write(position, [_put(self._make_report_key(self._node), report)])

    async def trim(self, position: OrderPosition, marks: Mapping[str, int], departed: Iterable[str]) -> None:
        """Delete each node's batches numbered below `marks[node]`. Also delete the reports of `departed` nodes."""
        ranges = [
            {"key": self._make_batch_key(n, 0), "range_end": self._make_batch_key(n, mark)} for n, mark in marks.items()
        ]
        ranges += [{"key": self._make_report_key(node)} for node in departed]
        for start in range(0, len(ranges), RANGES_MAX):
            await self._write(position, [{"request_delete_range": one} for one in ranges[start : start + RANGES_MAX]])

    async def compact(self, revision: int) -> None:
        """Free the keys deleted or overwritten before `revision`. This affects every user of the same etcd."""
        try:
            await self._etcd.call("/v3/kv/compaction", {"revision": revision})
        except EtcdError as error:
            if "has been compacted" not in error.detail:
                raise

    async def _write(self, position: OrderPosition, operations: list[_Operation]) -> None:
        if not (await self._transact({"compare": [self._require_epoch(position)], "success": operations})).succeeded:
            raise EtcdError("this cluster's history is missing")

    async def _transact(self, request: object, seconds: float = READ_SECONDS) -> _Transaction:
        return await self._etcd.call_as(_Transaction, "/v3/kv/txn", request, seconds=seconds)

    def _build_range_requests(self, position: OrderPosition, nodes: frozenset[str]) -> list[_Operation]:
        # Use an end key instead of `limit`. With `limit`, etcd would still scan its index for the whole backlog.
        spans = [(self._state, self._state + b"\xff")]
        for node in nodes:
            first = position.get_next_number(node)
            spans.append((self._make_batch_key(node, first), self._make_batch_key(node, first + self._page_batches)))
        return [{"request_range": {"key": key, "range_end": end, "serializable": True}} for key, end in spans]

    def _parse_page(self, response: _Transaction, asked: frozenset[str]) -> LogPage:
        ranges = [one.response_range for one in response.responses if one.response_range is not None]
        if len(ranges) != len(asked) + 1:
            raise EtcdError("the response is missing a requested range")
        page = LogPage((ranges[0].header or response.header).revision, asked)
        for item in ranges[0].kvs:
            kind, _, node = item.key.removeprefix(self._state).decode().partition("/")
            if kind == "epoch":
                page.epoch = item.value.decode()
            elif kind == "head":
                page.heads[node] = item.version, item.value.decode()
            elif kind == "report":
                page.reports[node] = item.value
        for item in (item for one in ranges[1:] for item in one.kvs):
            node, _, number = item.key.removeprefix(self._batches).decode().rpartition("/")
            page.batches.append(StoredBatch(item.create_revision, node, int(number), item.value))
        large = sum(len(batch.value) for batch in page.batches) > PAGE_BYTES_WANTED
        self._page_batches = max(1, self._page_batches // 2) if large else min(PAGE_BATCHES_MAX, self._page_batches * 2)
        return page

    def _require_epoch(self, position: OrderPosition) -> _Operation:
        assert position.epoch is not None, "the epoch must be known before any write"
        return _require_value(self._epoch, position.epoch)

    def _make_head_key(self) -> bytes:
        return self._state + f"head/{self._node}".encode()

    def _make_report_key(self, node: str) -> bytes:
        return self._state + f"report/{node}".encode()

    def _make_batch_key(self, node: str, number: int) -> bytes:
        return self._batches + f"{node}/{number:016d}".encode()


def select_batches(page: LogPage, position: OrderPosition) -> list[StoredBatch] | None:
    """Return the page's batches that come next, in order, or None if a needed batch was trimmed.

    If the page has only some of a node's batches, a missing one could come anywhere after the last one present. The
    result therefore ends there.
    """
    selected: list[StoredBatch] = []
    ends: list[int] = []
    for node, (last, _) in page.heads.items():
        first = position.get_next_number(node)
        if last < first:
            continue
        if node not in page.asked:
            return []
        batches = [batch for batch in page.batches if batch.node == node]
        if not batches or [batch.number for batch in batches] != list(range(first, first + len(batches))):
            return None
        if batches[-1].number < last:
            ends.append(batches[-1].revision)
        selected += batches
    selected.sort(key=lambda batch: batch.revision)
    return [batch for batch in selected if not ends or batch.revision <= min(ends)]


def is_behind_file(page: LogPage, position: OrderPosition) -> bool:
    """Check whether etcd lacks a batch that the database has applied, or has a different one in its place."""
    for node, number in position.next.items():
        last, batch_id = page.heads.get(node, (0, ""))
        if last < number - 1 or (last == number - 1 and batch_id != position.last_ids[node]):
            return True
    return False


def _put(key: bytes, value: bytes) -> _Operation:
    return {"request_put": {"key": key, "value": value}}


def _require_value(key: bytes, value: str) -> _Operation:
    return {"key": key, "target": "VALUE", "result": "EQUAL", "value": value.encode()}


def _require_absent(key: bytes) -> _Operation:
    return {"key": key, "target": "CREATE", "result": "EQUAL", "create_revision": "0"}
