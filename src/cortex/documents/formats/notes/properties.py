"""Interpretation of a note's properties as title, tags, type, scope and text."""

import re
from collections.abc import Iterable, Iterator

import msgspec

from cortex.base import limits
from cortex.base.rule_scopes import ALL_FILES, GLOB_PROPERTIES
from cortex.base.sensitive import credentials
from cortex.documents.formats.notes.front_matter import Property, Value, format_value, split_list

# Up to this much front matter is copied into each section's meta. The rest becomes text.
IMPORT_FRONT_BYTES_MAX = limits.META_BYTES_MAX // 16
_TITLE_CHARS_MAX = 300

FACT_TYPES = frozenset({"knowledge", "decision", "error", "preference", "task", "pattern"})
# These types are too generic to describe a note's subject. Some come from Claude Code and basic-memory.
_PLAIN_TYPES = FACT_TYPES | {"note", "user", "project", "feedback", "reference"}
_TAGS = ("tags", "tag", "keywords")
# These properties configure other programs, so they are stored only in meta.
_SETTINGS = frozenset({
    *GLOB_PROPERTIES, "alwaysapply", "trigger", "inclusion", "permalink", "slug", "layout", "cssclass", "cssclasses",
    "publish", "draft", "nav_order", "sidebar_position", "created", "modified", "updated", "lastmod", "originsessionid",
    "has_children", "has_toc", "nav_exclude", "search_exclude",
})  # fmt: skip
_NOT_TEXT = re.compile("[\\x00\\ud800-\\udfff]")


class NoteProperties:
    """The properties of a note, grouped by purpose.

    The `unsafe` properties contain a secret or invalid bytes. Each becomes a separate entry, so that it cannot block
    the import of a section.
    """

    def __init__(self, properties: Iterable[Property]) -> None:
        self.safe: list[Property] = []
        self.unsafe: list[Property] = []
        self.meta: dict[str, Value] = {}
        self.empty: list[Property] = []
        room = IMPORT_FRONT_BYTES_MAX
        for prop in properties:
            text = format_property(prop)
            if _NOT_TEXT.search(text) or credentials.find(text):
                self.unsafe.append(prop)
            elif not format_value(prop.value):
                self.empty.append(prop)
            else:
                self.safe.append(prop)
                size = len(msgspec.json.encode(prop))
                if size <= room and prop.name not in self.meta:
                    self.meta[prop.name] = prop.value
                    room = room - size
        self._by_name = {name.lower(): value for name, value in self.meta.items()}
        title = self.get_text("title") or self.get_text("name")
        self.title = " ".join(title.split()) if len(title) <= _TITLE_CHARS_MAX else ""
        self.tags = [tag for name in _TAGS for tag in self._get_tags(name)]
        self.aliases = self._get_list("aliases") + self._get_list("alias")
        self.type = self.get_text("type").lower() if self.get_text("type").lower() in FACT_TYPES else "knowledge"
        scope = next(filter(None, map(self.get_text, GLOB_PROPERTIES)), "")
        self.scope = "" if scope in ALL_FILES or self.get_text("alwaysapply") == "true" else f"for {scope}"

    def get_text(self, name: str) -> str:
        return format_value(self._by_name.get(name, ""))

    def format_text_lines(self, properties: Iterable[Property]) -> Iterator[str]:
        for prop in properties:
            if prop.name.lower() in {"description", "summary"}:
                yield format_value(prop.value)
            elif self.meta.get(prop.name) != prop.value or not self._has_other_use(prop):
                yield format_property(prop)

    def _has_other_use(self, prop: Property) -> bool:
        name = prop.name.lower()
        text = format_value(prop.value)
        if name in {"type", "metadata"}:
            kind = prop.value.get("type", "") if isinstance(prop.value, dict) else text
            return format_value(kind).lower() in _PLAIN_TYPES
        return name in _SETTINGS or name in _TAGS or (name in {"title", "name"} and text == self.title)

    def _get_list(self, name: str) -> list[str]:
        value = self._by_name.get(name, "")
        return list(map(format_value, value)) if isinstance(value, list) else split_list(format_value(value))

    def _get_tags(self, name: str) -> list[str]:
        value = self._by_name.get(name)
        spaced = isinstance(value, str) and "," not in value and "[[" not in value
        return [
            tag for entry in (str(value).split() if spaced else self._get_list(name)) if (tag := entry.strip("#[] "))
        ]


def format_property(prop: Property) -> str:
    return f"{prop.name}: {format_value(prop.value)}"
