"""The memory limit shared by all resolvers in a process. Eviction costs time but never changes a result."""

import threading
from collections import OrderedDict
from collections.abc import Hashable
from typing import Any
from weakref import WeakKeyDictionary

from cortex.code.form.encoding import Form
from cortex.code.resolve.edges import CodeEdge

FORM_BYTES_MAX = 24 * 1024 * 1024
MEMO_BYTES_MAX = 28 * 1024 * 1024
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


def _estimate_answer_bytes(edges: tuple[CodeEdge, ...]) -> int:
    return 2 * _ENTRY_BYTES + _EDGE_BYTES * len(edges)


class MemoTable:
    """The results that one resolver has computed, with an estimate of their size. Equal results are stored once."""

    def __init__(self) -> None:
        self.results: dict[Hashable, Any] = {}
        self.answers: dict[Hashable, tuple[CodeEdge, ...]] = {}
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

    def put_answer(self, key: Hashable, edges: tuple[CodeEdge, ...]) -> None:
        self.answers[key] = edges
        size = _estimate_answer_bytes(edges)
        self.size_bytes += size
        self._answer_bytes += size

    def shrink(self, answer_bytes_max: int) -> None:
        """Drop the intermediate results. Keep the newest final results, which save the most work for their size."""
        answers, self._answer_bytes = [], 0
        for key, edges in reversed(self.answers.copy().items()):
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
        self._tables: WeakKeyDictionary[MemoTable, None] = WeakKeyDictionary()
        self._counted_bytes: dict[Hashable, int] = {}
        self._additions = 0
        self._lock = threading.Lock()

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
            self.form_bytes, self._additions = sum(self._counted_bytes.values()), 0
            self._limit_decoded_expressions()
        while self.form_bytes > self.form_bytes_max and len(self.forms) > 1:
            self.form_bytes -= self._counted_bytes.pop(self.forms.popitem(last=False)[0])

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
            self.forms, self.form_bytes, self._counted_bytes = OrderedDict(), 0, {}
            for table in list(self._tables):
                table.shrink(self.memo_bytes_max // 2 if table is spared else 0)


PROCESS_CACHE = ResolverCache()
