"""The entries that readers yield: an `Item` to store, a `Skip` with its reason, a `Passage` or a `Notice`."""

from typing import Any, Literal

import msgspec

from cortex.base import limits, times
from cortex.base.result import Result
from cortex.base.sensitive import credentials
from cortex.base.sensitive.match import redact
from cortex.errors import Invalid

_PLACE_CHARS = 200
_TEXT_CHARS_MAX = {
    "type": limits.TYPE_CHARS_MAX,
    "key": limits.KEY_CHARS_MAX,
    "source": limits.SOURCE_CHARS_MAX,
    "thread": limits.KEY_CHARS_MAX,
    "project": limits.NAME_CHARS_MAX,
}


class FormerReading(msgspec.Struct, frozen=True, kw_only=True):
    """The text and project that earlier Cortex versions gave an entry. They identify the fact that was stored then."""

    content: str
    project: str | None = None


class Item(msgspec.Struct, frozen=True, kw_only=True):
    """A fact to store. Times are canonical. If `project` is None, the import's target project is used.

    `record_id` is the entry's id in its file, and `row` a hash of a record's values. A later import uses them to find
    the entry again. `person` is the person that the content begins with.

    `previous` is the item that the entry gave before more of its columns or its format were read. `cells` are a
    record's values by column. `distinction` is the part of its content that tells it from rows with the same own text.
    """

    content: str
    where: str
    type: str = "knowledge"
    tags: tuple[str, ...] = ()
    key: str | None = None
    source: str | None = None
    meta: dict[str, Any] | None = None
    confidence: Literal["stated", "inferred"] = "stated"
    thread: str | None = None
    seq: int | None = None
    valid_from: str | None = None
    valid_until: str | None = None
    project: str | None = None
    origin: Origin | None = None
    record_id: str | None = None
    row: str | None = None
    person: str | None = None
    former: FormerReading | None = None
    previous: Item | None = None
    cells: dict[str, Any] | None = None
    distinction: str = ""


class Origin(msgspec.Struct, frozen=True, kw_only=True):
    """A fact's ID, earlier revisions and retraction state in the Cortex database that it came from."""

    id: str
    earlier: tuple[Item, ...] = ()
    retracted: bool = False
    # True for a retracted fact nested in another fact's JSON line. It is not counted as an entry of the file.
    nested: bool = False


class Skip(Result, frozen=True):
    """An entry that is not imported, with a printable location and reason.

    If `loss` is true, the import exits with 1. It is false for intended omissions: a deleted memory, a tool call.
    """

    where: str
    reason: str
    loss: bool = True


class SkippedEntry(Skip, frozen=True, kw_only=True):
    """A skipped entry that is not damaged, so it hides no other entries.

    Facts stored earlier under `keys` remain current. If `end` is true they end, and so do those with its `record_id` or
    one of its `texts`. An empty key stands for the entire file.
    """

    keys: tuple[str, ...] = ()
    end: bool = False
    record_id: str | None = None
    texts: tuple[str, ...] = ()


class Passage(msgspec.Struct, frozen=True):
    """A part of a file without text of its own, such as a header row or a heading above other headings.

    If it is a section, `source` names it, and the facts that were stored from it earlier end.
    """

    where: str
    source: str | None = None


class Notice(msgspec.Struct, frozen=True):
    """A note about how a file was read, such as its encoding. It is shown once and not counted as an entry."""

    text: str
    guessed_codec: str | None = None


Entry = Item | Skip | Passage | Notice


class ReadOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The user's options for reading a file. Unset options are detected. `columns` have the form `FIELD=COLUMN`.

    With `all_projects`, a record's project column chooses its project. With `allow_secret`, links are not masked.
    """

    encoding: str | None = None
    separator: str | None = None
    columns: tuple[str, ...] = ()
    sheets: tuple[str, ...] = ()
    date_order: Literal["dmy", "mdy", "ymd"] | None = None
    timezone: str | None = None
    all_projects: bool = False
    allow_secret: bool = False


DETECT_ALL = ReadOptions()


def sanitize_label(text: str) -> str:
    text = redact(text, credentials.find(text))
    cut = text if len(text) <= _PLACE_CHARS else text[: _PLACE_CHARS - 1] + "…"
    return "".join(char if char.isprintable() else "\N{REPLACEMENT CHARACTER}" for char in cut)


def check_item(item: Item) -> Item | Skip:
    reason = _find_content_fault(item.content) or _find_text_fault(item) or _find_tags_fault(item.tags)
    reason = reason or _find_meta_fault(item.meta) or _find_validity_fault(item)
    return Skip(sanitize_label(item.where), reason) if reason else item


def check_text_item(item: Item) -> Item | Skip:
    """Check an item from a plain-text format, in which a NUL character indicates binary data."""
    if "\0" in item.content:
        return Skip(sanitize_label(item.where), "the content holds a NUL character")
    return check_item(item)


def to_utc(text: str) -> str | None:
    """Return the canonical form of a time with an offset, or None for anything else."""
    try:
        return times.to_stored(text)
    except Invalid:
        return None


def _find_content_fault(content: str) -> str | None:
    if not content.strip():
        return "the content is empty"
    try:
        size = len(content.encode())
    except UnicodeEncodeError:
        return "the content is not valid UTF-8"
    if size > limits.CONTENT_BYTES_MAX:
        return f"the content has {size} bytes, more than {limits.CONTENT_BYTES_MAX}"
    return None


def _find_text_fault(item: Item) -> str | None:
    for field, chars_max in _TEXT_CHARS_MAX.items():
        value: str | None = getattr(item, field)
        if value is None:
            continue
        if fault := _find_name_fault(value, chars_max):
            return f"the {field} {fault}"
    if item.project is not None and (item.project != item.project.strip() or item.project.startswith("-")):
        return "the project name begins with a dash or has leading or trailing spaces"
    if item.seq is not None and not 0 <= item.seq <= limits.SEQ_MAX:
        return f"the seq is not between 0 and {limits.SEQ_MAX}"
    return None


def _find_name_fault(value: str, chars_max: int) -> str | None:
    if not value.strip():
        return "is empty"
    if len(value) > chars_max:
        return f"has {len(value)} characters, more than {chars_max}"
    if not value.isprintable():
        unfit = next(char for char in value if not char.isprintable())
        return f"contains the unprintable character U+{ord(unfit):04X}"
    return None


def _find_tags_fault(tags: tuple[str, ...]) -> str | None:
    if len(tags) > limits.TAGS_MAX:
        return f"{len(tags)} tags, more than {limits.TAGS_MAX}"
    for tag in tags:
        if fault := _find_name_fault(tag, limits.TAG_CHARS_MAX):
            return f"the tag {sanitize_label(tag[:40])!r} {fault}"
    return None


def _find_meta_fault(meta: dict[str, Any] | None) -> str | None:
    if meta is None:
        return None
    if _is_deeper_than(meta, limits.META_DEPTH_MAX):
        return f"the meta is nested deeper than {limits.META_DEPTH_MAX}"
    try:
        size = len(msgspec.json.encode(meta))
    except UnicodeEncodeError:
        return "the meta is not valid UTF-8"
    if size > limits.META_BYTES_MAX:
        return f"the meta has {size} bytes, more than {limits.META_BYTES_MAX}"
    return None


def _is_deeper_than(meta: dict[str, Any], levels: int) -> bool:
    layer: list[Any] = [meta]
    for _ in range(levels):
        holders = [
            value.values() if isinstance(value, dict) else value for value in layer if isinstance(value, dict | list)
        ]
        layer = [inner for holder in holders for inner in holder]
        if not layer:
            return False
    return True


def _find_validity_fault(item: Item) -> str | None:
    if item.valid_from and item.valid_until and item.valid_until <= item.valid_from:
        return f"valid_until {item.valid_until} is not after valid_from {item.valid_from}"
    return None
