"""What the properties of a note mean: its title, tags, type and scope, and which of them are text."""

import re
from collections.abc import Iterable, Iterator

import msgspec

from cortex.base import limits
from cortex.base.sensitive import credentials
from cortex.importers.notes.front_matter import Property, Value, split_list, value_text

# How much of the front matter the meta of each section repeats. The rest is text.
IMPORT_FRONT_BYTES_MAX = limits.META_BYTES_MAX // 16
_TITLE_CHARS_MAX = 300

FACT_TYPES = frozenset({"knowledge", "decision", "error", "preference", "task", "pattern"})
# With the kinds of note that Claude Code and basic-memory write: these say nothing about the subject.
_PLAIN_TYPES = FACT_TYPES | {"note", "user", "project", "feedback", "reference"}
# How rules of Cursor, Copilot and Claude Code name the files that they are for.
_SCOPES = ("globs", "applyto", "paths")
_ALL_FILES = frozenset({"", "*", "**", "**/*"})
_TAGS = ("tags", "tag", "keywords")
# Properties for programs. They are kept in the meta only.
_SETTINGS = frozenset({
    *_SCOPES, "alwaysapply", "trigger", "permalink", "slug", "layout", "cssclass", "cssclasses", "publish", "draft",
    "nav_order", "sidebar_position", "created", "modified", "updated", "lastmod", "originsessionid",
})  # fmt: skip
_NOT_TEXT = re.compile("[\\x00\\ud800-\\udfff]")


class NoteProperties:
    """The properties of a note by their use.

    Those in `unsafe` hold a secret or broken bytes. Each is an entry of its own, so that it keeps no section out.
    """

    def __init__(self, properties: Iterable[Property]) -> None:
        self.safe: list[Property] = []
        self.unsafe: list[Property] = []
        self.meta: dict[str, Value] = {}
        self.empty: list[Property] = []
        room = IMPORT_FRONT_BYTES_MAX
        for each in properties:
            text = property_text(each)
            if _NOT_TEXT.search(text) or credentials.find(text):
                self.unsafe.append(each)
            elif not value_text(each.value):
                self.empty.append(each)
            else:
                self.safe.append(each)
                size = len(msgspec.json.encode(each))
                if size <= room and each.name not in self.meta:
                    self.meta[each.name], room = each.value, room - size
        self._by_name = {name.lower(): value for name, value in self.meta.items()}
        title = self.text("title") or self.text("name")
        self.title = " ".join(title.split()) if len(title) <= _TITLE_CHARS_MAX else ""
        self.tags = [tag for name in _TAGS for tag in self._tags_in(name)]
        self.aliases = self._entries("aliases") + self._entries("alias")
        self.type = self.text("type").lower() if self.text("type").lower() in FACT_TYPES else "knowledge"
        scope = next(filter(None, map(self.text, _SCOPES)), "")
        self.scope = "" if scope in _ALL_FILES or self.text("alwaysapply") == "true" else f"for {scope}"

    def text(self, name: str) -> str:
        """The value of a property, by its name in lower case. Empty if there is none."""
        return value_text(self._by_name.get(name, ""))

    def text_lines(self) -> Iterator[str]:
        """The properties that say something about the subject of the note, one on each line."""
        for each in self.safe:
            if each.name.lower() in {"description", "summary"}:
                yield value_text(each.value)
            elif self.meta.get(each.name) != each.value or not self._has_other_use(each):
                yield property_text(each)

    def _has_other_use(self, each: Property) -> bool:
        name, text = each.name.lower(), value_text(each.value)
        if name in {"type", "metadata"}:
            kind = each.value.get("type", "") if isinstance(each.value, dict) else text
            return value_text(kind).lower() in _PLAIN_TYPES
        return name in _SETTINGS or name in _TAGS or (name in {"title", "name"} and text == self.title)

    def _entries(self, name: str) -> list[str]:
        value = self._by_name.get(name, "")
        return list(map(value_text, value)) if isinstance(value, list) else split_list(value_text(value))

    def _tags_in(self, name: str) -> list[str]:
        value = self._by_name.get(name)
        spaced = isinstance(value, str) and "," not in value and "[[" not in value
        return [
            tag for entry in (str(value).split() if spaced else self._entries(name)) if (tag := entry.strip("#[] "))
        ]


def property_text(each: Property) -> str:
    """A property as a line of text."""
    return f"{each.name}: {value_text(each.value)}"
