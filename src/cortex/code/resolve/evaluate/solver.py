"""The evaluation context for one state of a tree: its intermediate representations, language rules and memo table.

Recursive queries are memoized so that each result depends only on the tree, never on earlier queries.

A query first runs exactly. If it reaches a query that is still running, it is marked as cyclic, and so is every query
that depends on it. A cyclic query is then unrolled to a fixed depth, with the remaining depth in its key. Both kinds of
result are pure functions of their key, so any can be evicted, and an interruption leaves no wrong result.
"""

import time
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import lru_cache, wraps
from typing import Any, cast

from cortex.code.form.builder import FormBuilder
from cortex.code.form.encoding import Form
from cortex.code.form.expressions import OPAQUE, CallExpr, Expression
from cortex.code.form.scopes import FormScope
from cortex.code.languages.rules import LanguageRules
from cortex.code.languages.tree_view import TreeView
from cortex.code.resolve.cache import MemoTable, ResolverCache
from cortex.code.resolve.evaluate.values import (
    PARAMETER,
    UNKNOWN,
    ClassValue,
    FunctionValue,
    ScopeValue,
    Values,
    unite,
    widen,
)
from cortex.code.units import UnitId

# A value is not tracked through a name mentioned in more files than this. Its calls are reported as possible.
FOLLOWED_FILES_MAX = 20
UNROLL_DEPTH = 14
# Queries nested deeper than this are postponed and run on an empty stack. Each uses up to a dozen Python frames.
STACK_QUERIES_MAX = 40

RulesLookup = Callable[[str], type[LanguageRules] | None]
Evaluators = Mapping[type[Expression], Callable[["Solver", str, int, Any], Values]]
# An expression in a tree, as its file path and index.
Site = tuple[str, int]

_EMPTY_FORM = FormBuilder(b"").finish().form
_EXACT = -1
_CYCLIC: Any = (object(),)
_CACHED_PATHS_MAX = 5_000
_TRIMS_PER_BUDGET = 256
# The function, the level, the remaining depth, and then the function's arguments.
_Key = tuple[Any, ...]


def value_query[ValueQuery: Callable[..., Values]](
    query: ValueQuery,
) -> ValueQuery:
    """Memoize a function that returns values. All levels reuse its level 0 result, unless that contains PARAMETER."""
    exact = (query, 0, _EXACT)

    @wraps(query)
    def ask(solver: Solver, *arguments: Hashable) -> Values:
        values: Values = solver.table.results.get(exact + arguments, _CYCLIC)
        if values is _CYCLIC:
            values = solver.ask(query, 0, arguments, UNKNOWN)
        if solver.level and PARAMETER in values:
            values = solver.ask(query, solver.level, arguments, UNKNOWN)
        return values

    return cast("ValueQuery", ask)


def structure_query[TupleQuery: Callable[..., tuple[Any, ...]]](
    query: TupleQuery,
) -> TupleQuery:
    """Memoize a function that returns a tuple and never follows parameters, such as the bases of a class."""
    exact = (query, 0, _EXACT)

    @wraps(query)
    def ask(solver: Solver, *arguments: Hashable) -> Any:
        result = solver.table.results.get(exact + arguments, _CYCLIC)
        return solver.ask(query, 0, arguments, ()) if result is _CYCLIC else result

    return cast("TupleQuery", ask)


def reuse_results[Function: Callable[..., Values | tuple[Any, ...] | int]](function: Function) -> Function:
    """Memoize a function without making it a query, so that it takes no step in the unrolling of a cycle.

    A result is kept only if no cycle was reached, because it then does not depend on the remaining depth.
    """

    @wraps(function)
    def run(solver: Solver, *arguments: Hashable) -> Any:
        key = (function, solver.level, _EXACT, *arguments)
        result = solver.table.results.get(key)
        if result is None:
            cycles = solver.cycles_reached
            result = function(solver, *arguments)
            if solver.cycles_reached == cycles:
                solver.table.put(key, result)
        return result

    return cast("Function", run)


def _cache_rules(tree: TreeView, rules_for: RulesLookup) -> Callable[[str], LanguageRules]:
    """Build the lookup of a file's rules. The files of a language share one instance."""
    rules_by_type: dict[type[LanguageRules], LanguageRules] = {}

    @lru_cache(_CACHED_PATHS_MAX)
    def find_rules(path: str) -> LanguageRules:
        rules_type = rules_for(path) or LanguageRules
        if rules_type not in rules_by_type:
            rules_by_type[rules_type] = rules_type(tree)
        return rules_by_type[rules_type]

    return find_rules


class ResolutionTimeout(Exception):
    """The query's deadline has passed."""


class _CycleReached(Exception):
    pass


class _StackFull(Exception):
    def __init__(self, key: _Key) -> None:
        self.key = key


class Solver:
    """Runs queries. A query is a function of the solver and hashable arguments, and returns a tuple or a frozenset.

    `level` is how many times the running query may follow a parameter to its arguments. A query calls others only at
    the same or a lower level, so no cycle spans levels. The evaluators are passed in because they depend on this
    module. They are keyed by language family, and those of "" are the default.
    """

    def __init__(
        self, tree: TreeView, rules_for: RulesLookup, evaluators: Mapping[str, Evaluators], cache: ResolverCache
    ) -> None:
        self.cache = cache
        self.table = MemoTable()
        self.level = 0
        self.deadline: float | None = None
        self.cycles_reached = 0
        self._depth = UNROLL_DEPTH
        self._nesting = 0
        self._running: set[_Key] = set()
        self._trimmed_at_bytes = 0
        self.tree = tree
        self.rules = _cache_rules(tree, rules_for)
        self._evaluators = evaluators
        self._form_keys: dict[str, Hashable] = {}

    def ask(self, query: Callable[..., Any], level: int, arguments: tuple[Hashable, ...], cut_off: object) -> Any:
        """Return a query's result, or `cut_off` if the unrolling of a cycle has reached its depth limit."""
        key = (query, level, _EXACT, *arguments)
        result = self.table.results.get(key)
        if result is None:
            result = self._run(key) if self._nesting else self._run_outermost(key)
        if result is not _CYCLIC:
            return result
        self.cycles_reached += 1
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
        """Trim the memo tables to their budget. Never call this in a query, since postponed ones need the table."""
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

    @value_query
    def evaluate(self, path: str, index: int) -> Values:
        """Return the values that an expression may have."""
        if index == OPAQUE:
            return UNKNOWN
        expression = self.form(path).expression(index)
        evaluators = self._evaluators.get(self.rules(path).family) or self._evaluators[""]
        return widen(evaluators[type(expression)](self, path, index, expression))

    def evaluate_all(self, path: str, indexes: list[int] | tuple[int, ...]) -> Values:
        return unite([self.evaluate(path, index) for index in indexes])

    def at_level(self, level: int, query: Callable[..., Values], *arguments: Hashable) -> Values:
        """Run a query at the current level or a lower one."""
        values: Values = self.ask(getattr(query, "__wrapped__", query), level, arguments, UNKNOWN)
        return values

    def evaluate_directly(self, path: str, index: int) -> Values:
        """Evaluate an expression without following any parameter."""
        return self.at_level(0, Solver.evaluate, path, index)

    @contextmanager
    def without_parameters(self) -> Iterator[None]:
        """Switch to level 0 temporarily. Inside a query, use `at_level` instead."""
        level = self.level
        self.level = 0
        try:
            yield
        finally:
            self.level = level

    def form(self, path: str) -> Form:
        """Return a file's intermediate representation, or an empty one if it has none."""
        key = self._form_keys.get(path)
        if key is None:
            if len(self._form_keys) >= _CACHED_PATHS_MAX:
                self._form_keys.clear()
            key = self._form_keys[path] = self.tree.form_key(path)
        form = self.cache.forms.get(key)
        if form is None:
            form = Form(_EMPTY_FORM if key is None else self.tree.read_form(path) or _EMPTY_FORM)
            self.cache.add_form(key, form)
        return form

    def scope(self, definition: FunctionValue | ClassValue | ScopeValue) -> FormScope:
        return self.form(definition.path).scope(definition.scope)

    def call(self, path: str, index: int) -> CallExpr:
        call = self.form(path).expression(index)
        assert isinstance(call, CallExpr)
        return call

    def unit_id(self, path: str, scope: int) -> UnitId:
        return UnitId(path, self.form(path).scope(scope).unit)

    def files_mentioning(self, key: str, asking_path: str) -> tuple[str, ...]:
        """Return the sorted files that have a key and are in the same language family as `asking_path`."""
        return self._find_files(key, self.rules(asking_path).family)

    def find_sites(self, key: str, asking_path: str) -> Iterator[Site]:
        return self.find_sites_in(self.files_mentioning(key, asking_path), key)

    def find_sites_in(self, files: Iterable[str], key: str) -> Iterator[Site]:
        for path in files:
            self.check_deadline()
            for index in self.form(path).list_by_key(key):
                yield path, index

    @structure_query
    def _find_files(self, key: str, family: str) -> tuple[str, ...]:
        return tuple(sorted([path for path in self.tree.files_mentioning(key) if self.rules(path).family == family]))
