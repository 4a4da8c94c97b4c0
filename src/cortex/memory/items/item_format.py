"""The stored form of items, and the rules that select and sort them. An item is a fact in its namespace's project."""

import operator
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any, Literal

from msgspec import Struct, ValidationError, convert, json

from cortex.base import limits
from cortex.memory.facts.application_data import ITEM_TYPE, UNINDEXED_TYPE
from cortex.memory.items import json_text, names
from cortex.memory.model import Fact

ITEM_TYPES = (ITEM_TYPE, UNINDEXED_TYPE)

ItemOrder = Literal["oldest", "newest"]
# A swept item has expired and is retracted, but not erased.
ItemState = Literal["current", "expired", "swept"]

Matcher = Callable[[Any], bool]

_RANGES = {"$gt": operator.gt, "$gte": operator.ge, "$lt": operator.lt, "$lte": operator.le}


class ItemMeta(Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """The `meta` of an item's fact. The namespace and key are encoded paths."""

    namespace: str
    key: str
    # When the namespace and the item were created, in microseconds. The order `oldest` sorts by this.
    order: tuple[int, int] = (0, 0)
    ttl: float | None = None
    # With a TTL or the order `newest`, the time of the last put. The fact's own time changes when a TTL is refreshed,
    # and does not when a put repeats the value.
    put_at: str | None = None
    # The value as JSON, with null in place of the fields that are in the fact's content.
    unindexed: str | None = None


class ItemRow(Struct, frozen=True, gc=False):
    """The fields of a fact that filtering and sorting need. `meta` may still be JSON."""

    id: str
    project: str
    content: str
    meta: str | dict[str, Any] | None
    recorded_at: str


class ItemScope(Struct, frozen=True):
    """A namespace and its children, in the store with this prefix. Both are encoded paths."""

    prefix: str
    namespace: str

    @classmethod
    def from_labels(cls, prefix: str, namespace: Iterable[str]) -> ItemScope:
        return cls(names.encode_path([prefix]), names.encode_path(namespace))

    @property
    def path(self) -> str:
        return f"{self.prefix}/{self.namespace}".removesuffix("/")

    @property
    def project(self) -> str:
        return names.shorten_path(self.path, limits.NAME_CHARS_MAX)

    def list_tags(self) -> list[str]:
        """Return a tag for the namespace and each of its parents, so that one tag covers all projects below it."""
        labels = self.path.split("/")[: limits.TAGS_MAX]
        paths = ("/".join(labels[: depth + 1]) for depth in range(len(labels)))
        return [names.shorten_path(path, limits.NAME_CHARS_MAX) for path in paths]

    def includes(self, project: str, namespace: str) -> bool:
        """Check a fact's namespace. It counts only in that namespace's project, whatever its tags claim."""
        if self.namespace and not f"{namespace}/".startswith(f"{self.namespace}/"):
            return False
        return project.lower() == ItemScope(self.prefix, namespace).project and names.is_path(namespace)

    def read_meta(self, fact: Fact | ItemRow) -> ItemMeta | None:
        """Return a fact's `meta`, or None if the fact is not an item in this scope."""
        try:
            meta = _decode_meta(fact.meta) if isinstance(fact.meta, str) else convert(fact.meta, ItemMeta)
        except ValidationError:
            return None
        return meta if self.includes(fact.project, meta.namespace) else None


_decode_meta = json.Decoder(ItemMeta).decode


def decode_value(content: str, meta: ItemMeta) -> dict[str, Any]:
    value = json_text.decode_object(content)
    if value is None:
        value = {"content": content}
    if meta.unindexed:
        return (json_text.decode_object(meta.unindexed) or {}) | value
    return value


def select_items(
    facts: Iterable[Fact | ItemRow], scope: ItemScope, matches: Matcher | None, order: ItemOrder | None
) -> list[str]:
    """Return the fact ids of the matching items. Without an `order`, they stay in the order of `facts`."""
    selected: list[tuple[str, int, str, str]] = []
    created: dict[str, int] = {}
    for fact in facts:
        if (meta := scope.read_meta(fact)) is None:
            continue
        # Two processes may have created a namespace at once. Its items must still be listed together.
        created[meta.namespace] = min(meta.order[0], created.get(meta.namespace, meta.order[0]))
        if matches is None or matches(decode_value(fact.content, meta)):
            selected.append((meta.put_at or fact.recorded_at, meta.order[1], meta.namespace, fact.id))
    if order == "newest":
        selected.sort(reverse=True)
    elif order == "oldest":
        selected.sort(key=lambda item: (created[item[2]], item[2], item[1], item[3]))
    return [item[3] for item in selected]


# LangGraph's filters on an item's value. They follow LangGraph's `SqliteStore`, so they differ from filters on `meta`:
# true equals 1, and `$ne` needs the field.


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
