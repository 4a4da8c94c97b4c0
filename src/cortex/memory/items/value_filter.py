"""LangGraph's filters on an item's value.

They follow LangGraph's `SqliteStore`, so they differ from filters on `meta`: true equals 1, and `$ne` needs the field.
"""

import operator
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from cortex.base import limits

Matcher = Callable[[Any], bool]

_RANGES = {"$gt": operator.gt, "$gte": operator.ge, "$lt": operator.lt, "$lte": operator.le}


def compile_value_filter(conditions: Mapping[str, Any], depth: int = 0) -> Matcher:
    """Return a test for objects whose fields meet all conditions. Raises ValueError for an invalid condition."""
    tests = [(path, _compile_condition(condition, depth + 1)) for path, condition in conditions.items()]
    return lambda value: isinstance(value, dict) and all(test(_read_field(value, path)) for path, test in tests)


def _compile_condition(condition: Any, depth: int) -> Matcher:
    if depth > limits.META_DEPTH_MAX:
        raise ValueError(f"the filter is nested more than {limits.META_DEPTH_MAX} levels deep")
    if isinstance(condition, list):
        return partial(_match_list, [_compile_condition(part, depth + 1) for part in condition])
    if not isinstance(condition, dict):
        return partial(operator.eq, condition)
    if not any(name.startswith("$") for name in condition):
        return compile_value_filter(condition, depth)
    tests = [_compile_operator(name, operand) for name, operand in condition.items()]
    return lambda value: all(test(value) for test in tests)


def _compile_operator(name: str, operand: Any) -> Matcher:
    if name == "$eq":
        return partial(operator.eq, operand)
    if name == "$ne":
        return lambda value: value is not None and value != operand
    if name not in _RANGES:
        raise ValueError(f"unsupported operator {name!r:.40}; use $eq, $ne, $gt, $gte, $lt or $lte")
    return partial(_compare, _RANGES[name], operand)


def _match_list(tests: list[Matcher], value: Any) -> bool:
    return isinstance(value, list) and len(value) == len(tests) and all(map(operator.call, tests, value, strict=False))


def _compare(is_ordered: Callable[[Any, Any], bool], operand: Any, value: Any) -> bool:
    """Compare two strings as text, which suits ISO dates, and anything else as numbers."""
    if isinstance(value, str | int) and type(value) is type(operand):
        return is_ordered(value, operand)
    try:
        return is_ordered(float(value), float(operand))
    except TypeError, ValueError, OverflowError:
        return False


def _read_field(value: Any, path: str) -> Any:
    """Return the field of this name, or else the nested field at this dotted path, or else None."""
    if path in value:
        return value[path]
    for name in path.split("."):
        if not isinstance(value, dict):
            return None
        value = value.get(name)
    return value
