"""The memory limit shared by all resolvers in a process. Eviction costs time but never changes a result."""

import math
import threading
from collections import OrderedDict
from collections.abc import Callable, Hashable
from typing import Any
from weakref import WeakKeyDictionary

from msgspec import msgpack

from cortex.code.compression import compress, decompress
from cortex.code.form.encoding import Form
from cortex.code.resolve.edges import CodeEdge

FORM_BYTES_MAX = 24 * 1024 * 1024
MEMO_BYTES_MAX = 28 * 1024 * 1024
# A large tree leaves less room for caches. They then shrink as the memory left under the process's limit falls from
# the first value to the second. The rest is needed by the running job. Below RESERVE_FILES source files, a job
# needs less in proportion.
AMPLE_ROOM_MB = 45
RESERVED_ROOM_MB = 28
RESERVE_FILES = 65_000
# The smallest share of the budgets is 1 up to this many source files, and falls in proportion down to SHARE_MIN.
FULL_BUDGET_FILES = 4_000
SHARE_MIN = 0.125
# When a table shrinks, larger results are compressed, so that a few common names do not evict all other results.
PLAIN_EDGES_MAX = 50
# Decoded expressions may take up this fraction of the file cache. They never cause a file to be evicted.
_DECODED_SHARE = 1 / 8
_DECODED_EXPRESSION_BYTES = 220
_RECOUNTS_PER_TURNOVER = 8
# The estimated growth of the file cache between two memo trims, counted in files.
_ADDITIONS_PER_TRIM = 8
_ENTRY_BYTES = 200
_RESULT_BYTES = 260
_ITEM_BYTES = 90
_EDGE_BYTES = 160
_EDGES = msgpack.Decoder(tuple[CodeEdge, ...])


def _estimate_answer_bytes(edges: tuple[CodeEdge, ...] | bytes) -> int:
    if isinstance(edges, bytes):
        return 2 * _ENTRY_BYTES + len(edges)
    return 2 * _ENTRY_BYTES + _EDGE_BYTES * len(edges)


class MemoTable:
    """The results that one resolver has computed, with an estimate of their size. Equal results are stored once."""

    def __init__(self) -> None:
        self.results: dict[Hashable, Any] = {}
        self.answers: dict[Hashable, tuple[CodeEdge, ...] | bytes] = {}
        self.size_bytes = 0
        self._answer_bytes = 0
        self._distinct: dict[Hashable, Any] = {}

    def put(self, key: Hashable, result: frozenset[Any] | tuple[Any, ...] | int) -> None:
        if isinstance(result, int):
            shared: object = result
        elif (shared := self._distinct.get(result)) is None:
            shared = self._distinct[result] = result
            self.size_bytes += _RESULT_BYTES + _ITEM_BYTES * len(result)
        self.results[key] = shared
        self.size_bytes += _ENTRY_BYTES

    def get_answer(self, key: Hashable) -> tuple[CodeEdge, ...] | None:
        edges = self.answers.get(key)
        return _EDGES.decode(decompress(edges) or b"") if isinstance(edges, bytes) else edges

    def put_answer(self, key: Hashable, edges: tuple[CodeEdge, ...]) -> None:
        self.answers[key] = edges
        size = _estimate_answer_bytes(edges)
        self.size_bytes += size
        self._answer_bytes += size

    def shrink(self, answer_bytes_max: int) -> None:
        """Drop the intermediate results. Keep the newest final results, which save the most work for their size."""
        answers = []
        self._answer_bytes = 0
        for key, cached in reversed(self.answers.copy().items()):
            edges = cached
            if answer_bytes_max and isinstance(cached, tuple) and len(cached) > PLAIN_EDGES_MAX:
                edges = compress(msgpack.encode(cached))
            if self._answer_bytes + _estimate_answer_bytes(edges) <= answer_bytes_max:
                answers.append((key, edges))
                self._answer_bytes += _estimate_answer_bytes(edges)
        self.answers = dict(reversed(answers))
        self.results, self._distinct, self.size_bytes = {}, {}, self._answer_bytes


class ResolverCache:
    """A cache of loaded intermediate representations for all trees, and the memory budget for their memo tables."""

    def __init__(self, form_bytes_max: int = FORM_BYTES_MAX, memo_bytes_max: int = MEMO_BYTES_MAX) -> None:
        self.forms: OrderedDict[Hashable, Form] = OrderedDict()
        self.form_bytes = 0
        self.form_bytes_max = form_bytes_max
        self.memo_bytes_max = memo_bytes_max
        # The memory left under the process's limit. Only the worker has one.
        self.measure_room_mb: Callable[[], float] = lambda: math.inf
        # The number of source files in the tree that was queried last.
        self.source_files = 0
        # The part of the full budgets that is available now.
        self.share = 1.0
        self._full_budgets = form_bytes_max, memo_bytes_max
        self._tables: WeakKeyDictionary[MemoTable, None] = WeakKeyDictionary()
        self._counted_bytes: dict[Hashable, int] = {}
        self._additions = 0
        self._lock = threading.Lock()

    def lacks_room(self, needed_mb: float) -> bool:
        """Check whether a large tree has left less than this much memory under the process's limit."""
        return self.source_files > FULL_BUDGET_FILES and self.measure_room_mb() < needed_mb

    def add_form(self, key: Hashable, form: Form) -> None:
        """Cache a file's intermediate representation, and evict the oldest ones over the size limit."""
        with self._lock:
            if self.forms.setdefault(key, form) is form:
                self.form_bytes += form.size_bytes
                self._counted_bytes[key] = form.size_bytes
            self._evict_forms(1)

    def _evict_forms(self, additions: int) -> None:
        """Evict files over the limit. Their sizes grow as they are read, but are recounted only periodically."""
        self._additions += additions
        if self._additions * _RECOUNTS_PER_TURNOVER >= len(self.forms):
            self._counted_bytes = {key: form.size_bytes for key, form in self.forms.items()}
            self.form_bytes = sum(self._counted_bytes.values())
            self._additions = 0
            self._adjust_budgets()
            self._limit_decoded_expressions()
        while self.form_bytes > self.form_bytes_max and len(self.forms) > 1:
            self.form_bytes -= self._counted_bytes.pop(self.forms.popitem(last=False)[0])

    def _adjust_budgets(self) -> None:
        self.share = 1.0
        if self.source_files > FULL_BUDGET_FILES:
            room_mb = self.measure_room_mb() * max(1, RESERVE_FILES / self.source_files)
            affordable = (room_mb - RESERVED_ROOM_MB) / (AMPLE_ROOM_MB - RESERVED_ROOM_MB)
            self.share = min(1, max(affordable, FULL_BUDGET_FILES / self.source_files, SHARE_MIN))
        self.form_bytes_max, self.memo_bytes_max = (int(self.share * budget) for budget in self._full_budgets)

    def _limit_decoded_expressions(self) -> None:
        count = sum([len(form.decoded_expressions) for form in self.forms.values()])
        if count * _DECODED_EXPRESSION_BYTES > self.form_bytes_max * _DECODED_SHARE:
            for form in self.forms.values():
                form.decoded_expressions.clear()

    def trim_memos(self, current: MemoTable) -> None:
        """Empty memo tables until the rest fit. Start with the least recently grown, and empty `current` last."""
        with self._lock:
            self._evict_forms(_ADDITIONS_PER_TRIM)
            self._tables.pop(current, None)
            self._tables[current] = None
            tables = list(self._tables)
            excess = sum(table.size_bytes for table in tables) - self.memo_bytes_max
            for table in tables:
                if excess > 0:
                    excess -= table.size_bytes
                    table.shrink(self.memo_bytes_max // 2 if table is current else 0)

    def clear(self, spared: MemoTable | None = None) -> None:
        """Drop all cached files and empty all memo tables, except for the newest final results in `spared`."""
        with self._lock:
            self.forms = OrderedDict()
            self.form_bytes = 0
            self._counted_bytes = {}
            for table in list(self._tables):
                table.shrink(self.memo_bytes_max // 2 if table is spared else 0)


PROCESS_CACHE = ResolverCache()
