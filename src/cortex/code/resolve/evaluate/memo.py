"""Memoises recursive queries so that each result depends on the tree alone, never on what was asked before.

A query is first run exactly. If that reaches a query that is still running, it is marked cyclic, and so is every query
that needs it. A cyclic query is then unrolled to a fixed depth, with the remaining depth as part of its key. Both
kinds of result are pure functions of their key, so any of them may be dropped, and an interruption leaves none wrong.
"""

import time
from collections.abc import Callable, Hashable
from typing import Any

from cortex.code.resolve.cache import MemoTable, ResolverCache

UNROLL_DEPTH = 14
# Queries nested deeper are postponed and run from the bottom of the stack. Each takes up to a dozen Python frames.
STACK_QUERIES_MAX = 40
_EXACT = -1
_CYCLIC = (object(),)
_TRIMS_PER_BUDGET = 256

# The function, the level, the remaining depth, and then the function's arguments.
_Key = tuple[Any, ...]


class ResolutionTimeout(Exception):
    """The deadline of the question has passed."""


class _CycleReached(Exception):
    pass


class _StackFull(Exception):
    def __init__(self, key: _Key) -> None:
        self.key = key


class QueryRunner:
    """Runs queries: functions of the runner and of hashable arguments that return a tuple or a frozen set.

    `level` is how many times the running query may follow a parameter to its arguments. A query asks others at its own
    level or a lower one, so no cycle spans levels.
    """

    def __init__(self, cache: ResolverCache) -> None:
        self.cache = cache
        self.table = MemoTable()
        self.level = 0
        self.deadline: float | None = None
        self._depth = UNROLL_DEPTH
        self._nesting = 0
        self._running: set[_Key] = set()
        self._trimmed_at_bytes = 0

    def ask(self, query: Callable[..., Any], level: int, arguments: tuple[Hashable, ...], cut_off: object) -> Any:
        """The result of a query, or `cut_off` where the unrolling of a cycle ends."""
        key = (query, level, _EXACT, *arguments)
        result = self.table.results.get(key)
        if result is None:
            result = self._run(key) if self._nesting else self._run_outermost(key)
        if result is not _CYCLIC:
            return result
        depth = self._depth if level == self.level else UNROLL_DEPTH
        if depth == _EXACT:
            raise _CycleReached
        if depth == 0:
            return cut_off
        key = (query, level, depth - 1, *arguments)
        result = self.table.results.get(key)
        if result is None:
            result = self._run(key) if self._nesting else self._run_outermost(key)
        return result

    def trim_memos(self) -> None:
        """Keep the memo tables within their budget. Postponed queries rely on the table, so none may be running."""
        if abs(self.table.size_bytes - self._trimmed_at_bytes) * _TRIMS_PER_BUDGET > self.cache.memo_bytes_max:
            self.cache.trim_memos(self.table)
            self._trimmed_at_bytes = self.table.size_bytes

    def check_deadline(self) -> None:
        if self.deadline is not None and time.monotonic() >= self.deadline:
            raise ResolutionTimeout

    def _run_outermost(self, key: _Key) -> Any:
        waiting = [key]
        try:
            while waiting:
                self._running.discard(waiting[-1])
                try:
                    result = self._run(waiting[-1])
                    waiting.pop()
                except _StackFull as full:
                    self._running.add(waiting[-1])
                    waiting.append(full.key)
            return result
        finally:
            self._running.clear()
            self.trim_memos()

    def _run(self, key: _Key) -> Any:
        if key in self._running:
            return _CYCLIC
        if self._nesting >= STACK_QUERIES_MAX:
            raise _StackFull(key)
        self.check_deadline()
        outer = self.level, self._depth
        self.level, self._depth = key[1], key[2]
        self._nesting += 1
        self._running.add(key)
        try:
            result = key[0](self, *key[3:])
        except _CycleReached:
            result = _CYCLIC
        finally:
            self.level, self._depth = outer
            self._nesting -= 1
            self._running.remove(key)
        self.table.put(key, result)
        return result
