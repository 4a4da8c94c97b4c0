"""Conditions on a fact's `meta`, compiled to SQL.

Keys and values are always bound. A missing field counts as null, and values of different types are never equal or
ordered, so no stored value can make a query fail.
"""

import json
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from cortex.base import limits
from cortex.errors import Invalid, TooLarge

_RANGES = {"$gt": ">", "$gte": ">=", "$lt": "<", "$lte": "<="}
_OPERATORS = ("$eq", "$ne", *_RANGES, "$in", "$nin")
_INTEGERS = range(-(1 << 63), 1 << 63)
_TEXT_TYPES = "'text'"
_NUMBER_TYPES = "'integer', 'real'"
_TIMESTAMP = r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d"


class MetaFilter(NamedTuple):
    """An SQL condition on a revision aliased `r`, and its bindings."""

    sql: str
    bindings: tuple[tuple[str, str], ...]


def compile_filter(conditions: Mapping[str, Any]) -> MetaFilter:
    """Compile a filter that consists of JSON values. Raises Invalid or TooLarge."""
    _check_numbers(conditions)
    compiler = _ConditionCompiler()
    tests = list(compiler.compile_fields((), conditions))
    if len(tests) > limits.FILTER_CONDITIONS_MAX:
        raise TooLarge(
            f"the filter has {len(tests)} conditions", f"at most {limits.FILTER_CONDITIONS_MAX} are accepted"
        )
    return MetaFilter(" AND ".join(tests) or "1", tuple(compiler.bindings))


class _ConditionCompiler:
    """Collects the bindings of one filter. A `field` is an SQL expression for JSON text, and is never NULL."""

    def __init__(self) -> None:
        self.bindings: list[tuple[str, str]] = []

    def compile_fields(self, keys: tuple[str, ...], conditions: Mapping[str, Any]) -> Iterator[str]:
        """Yield a test for each operator and nested field in the conditions on the field at `keys`."""
        for key, operand in conditions.items():
            _refuse_bare_operator(keys, key, operand)
            if keys and key in _OPERATORS:
                yield self._compile_operator(self._select_field(keys), key, operand)
            elif key.startswith("$"):
                raise Invalid(
                    f"unsupported operator {key[:40]!r} in the filter",
                    f'put one of {", ".join(_OPERATORS)} under a field, as in {{"n": {{"$gt": 3}}}}',
                )
            elif operand and isinstance(operand, dict):
                yield from self.compile_fields((*keys, key), operand)
            else:
                yield from self.compile_fields((*keys, key), {"$eq": operand})

    def _bind(self, text: str) -> str:
        name = f"meta_{len(self.bindings)}"
        self.bindings.append((name, text))
        return f":{name}"

    def _select_field(self, keys: tuple[str, ...]) -> str:
        """Select the field that has exactly these keys. If there is none, dots separate nested keys."""
        if any("\0" in key for key in keys):  # SQLite would compare only the text before it
            raise Invalid("a key in the filter contains the character U+0000", "remove it")
        nested = tuple(".".join(keys).split("."))
        paths = [self._bind(_build_path(each)) for each in dict.fromkeys((keys, nested))]
        places = [f"r.meta -> {path}" for path in paths]
        return f"coalesce({', '.join(places)}, 'null')"

    def _compile_operator(self, field: str, operator: str, operand: Any) -> str:
        if operator in _RANGES:
            return self._compile_range(field, operator, operand)
        if operator in ("$eq", "$ne"):
            operand = [operand]
        elif not isinstance(operand, list | tuple):
            raise Invalid(f"invalid operand of {operator} in the filter", "pass a list of values")
        test = self._compile_membership(field, operand)
        return f"NOT {test}" if operator in ("$ne", "$nin") else test

    def _compile_range(self, field: str, operator: str, bound: Any) -> str:
        if isinstance(bound, bool) or not isinstance(bound, str | int | float):
            raise Invalid(f"invalid operand of {operator} in the filter", "pass a number, a text or a date")
        sign = _RANGES[operator]
        left = f"({field} ->> '$')"
        # SQLite parses both numbers, so that both are rounded in the same way.
        right = f"({self._bind(json.dumps(bound))} ->> '$')"
        test = f"{left} {sign} {right}"
        if isinstance(bound, str) and re.match(_TIMESTAMP, bound):
            test = f"ifnull({_select_micros(left)} {sign} {_select_micros(right)}, {test})"
        return f"({test} AND json_type({field}) IN ({_TEXT_TYPES if isinstance(bound, str) else _NUMBER_TYPES}))"

    def _compile_membership(self, field: str, values: Iterable[Any]) -> str:
        by_types = defaultdict(list)
        collections = []
        constants = set()
        for value in values:
            if value is None or isinstance(value, bool):
                constants.add(json.dumps(value))
            elif isinstance(value, list | tuple | dict):
                collections.append(value)
            else:
                by_types[_TEXT_TYPES if isinstance(value, str) else _NUMBER_TYPES].append(value)
        tests = [f"{field} = '{constant}'" for constant in sorted(constants)]
        for types, group in by_types.items():
            wanted = f"SELECT value FROM json_each({self._bind(json.dumps(group))})"
            tests.append(f"{field} ->> '$' IN ({wanted}) AND json_type({field}) IN ({types})")
        if collections:
            wanted = f"SELECT 1 FROM json_each({self._bind(json.dumps(collections))}) AS wanted"
            tests.append(f"EXISTS ({wanted} WHERE {_compare_trees(field, 'wanted.value')})")
        return f"({' OR '.join(tests) or '0'})"


def _refuse_bare_operator(keys: tuple[str, ...], key: str, operand: Any) -> None:
    """Refuse operators as mem0 writes them. They would be read as field names, and silently match nothing."""
    if keys and not isinstance(operand, dict) and (f"${key}" in _OPERATORS or key in ("contains", "icontains")):
        raise Invalid(
            f"unsupported operator {key!r} in the filter",
            f'use one of {", ".join(_OPERATORS)}; for a field of that name, write {{"{key}": {{"$eq": ...}}}}',
        )
    if key in ("AND", "OR", "NOT") and isinstance(operand, list | tuple):
        raise Invalid(
            f"unsupported operator {key!r} in the filter",
            "put all conditions in one dictionary, and use $in or $nin for several values",
        )


def _build_path(keys: tuple[str, ...]) -> str:
    return "$" + "".join(f".{json.dumps(key, ensure_ascii=False)}" for key in keys)


def _compare_trees(field: str, wanted: str) -> str:
    """Test two JSON values for equality, whatever their order of keys and their notation of numbers."""
    return (
        f"NOT EXISTS (SELECT 1 FROM json_tree({wanted}) AS node"
        f" WHERE replace(node.type, 'real', 'integer') IS NOT replace(json_type({field}, node.fullkey), 'real',"
        f" 'integer') OR node.atom <> {field} ->> node.fullkey)"
        f" AND (SELECT count(*) FROM json_tree({field})) = (SELECT count(*) FROM json_tree({wanted}))"
    )


def _select_micros(text: str) -> str:
    """Convert an ISO timestamp to microseconds, and any other value to NULL. SQLite alone keeps only milliseconds."""
    seconds = f"unixepoch(substr({text}, 1, 19) || ltrim(substr({text}, 20), '.0123456789'))"
    fraction = f"CAST(round(CAST('0' || substr({text}, 20) AS REAL) * 1e6) AS INTEGER)"
    return f"iif({text} GLOB '????-??-?????:??:??*', {seconds} * 1000000 + {fraction}, NULL)"


def _check_numbers(value: object) -> None:
    """Refuse integers that SQLite would round, because they would match their neighbours."""
    if isinstance(value, dict):
        value = list(value.values())
    if isinstance(value, list | tuple):
        for part in value:
            _check_numbers(part)
    elif isinstance(value, int) and value not in _INTEGERS:
        raise Invalid("an integer in the filter exceeds 64 bits", "store and compare it as text")
