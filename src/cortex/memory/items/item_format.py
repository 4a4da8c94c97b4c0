"""The stored form of items, and the rules that select and sort them. An item is a fact in its namespace's project."""

from collections.abc import Iterable
from typing import Any, Literal

from msgspec import Struct, ValidationError, convert, json

from cortex.base import limits
from cortex.memory.facts.application_data import ITEM_TYPE, UNINDEXED_TYPE
from cortex.memory.items import json_text, names
from cortex.memory.items.value_filter import Matcher
from cortex.memory.model import Fact

ITEM_TYPES = (ITEM_TYPE, UNINDEXED_TYPE)

ItemOrder = Literal["oldest", "newest"]
# A swept item has expired and is retracted, but not erased.
ItemState = Literal["current", "expired", "swept"]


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
