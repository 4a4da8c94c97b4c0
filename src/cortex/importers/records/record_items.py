"""Conversion of rows and objects into items. Values that match no field go into `meta` and are reported."""

import re
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from cortex.base import limits, times
from cortex.errors import Invalid
from cortex.importers.dates import AmbiguousDate, DateReader
from cortex.importers.items import Entry, Item, Notice, ReadOptions, Skip, check_item, sanitize_label
from cortex.importers.records import columns, exported_facts
from cortex.importers.records.json_records import Record, decode_cell

_NAMES_SHOWN = 12
_DATE_FIELDS = ("valid_from", "date", "valid_until")
_DELETED_FLAGS = frozenset({"deleted", "isdeleted", "trashed", "istrashed"})
# Memory programs use `state`. `status: paused` usually describes a task, which should still be imported.
_ENDED_STATES = {"state": ("deleted", "trashed", "archived", "paused"), "status": ("deleted", "trashed", "archived")}
_CLOCK = re.compile(r"\d\d?:\d\d(?::\d\d)?(?: ?[AaPp][Mm])?")
# Placeholders that databases and spreadsheets write for an empty cell.
_NO_VALUE = ("NULL", "null", "\\N", "N/A", "n/a", "#N/A", "NaN", "None", "-")
# Placeholders for a time that was never set.
_NO_TIME = re.compile(r"(?i)0|false|no|0000-00-00.*|0001-01-01.*")
_KEYS_COMPARED = 100_000

RecordSource = Callable[[], Iterable[Record | Entry]]


def read_items(source: RecordSource, options: ReadOptions, file_name: str | None = None) -> Iterator[Entry]:
    """Yield the entries for a file's records. `source` is called again if the date order is ambiguous.

    `file_name` is the default source of each note.
    """
    builder = _ItemBuilder(options, DateReader(options, lambda: _list_dates(source, options)), file_name)
    for record in exported_facts.join_revisions(source(), builder.build):
        yield builder.build(record) if isinstance(record, Record) else record
    yield from builder.list_notices()


def split_tags(value: object) -> tuple[str, ...] | None:
    """Parse tags from a list, or from text with commas, semicolons or hash signs. Return None for other values."""
    value = decode_cell(value)
    if isinstance(value, list):
        names = [tag.get("name") if isinstance(tag, dict) else tag for tag in value if tag is not None]
        if not all(isinstance(name, str | int | float) for name in names):
            return None
        tags = [str(name) for name in names]
    elif isinstance(value, str | int | float):
        tags = [tag.strip(" \t\xa0'\"[]") for tag in re.split(r"[,;|\n，、]|(?:^|\s)#", str(value))]
    else:
        return None
    return tuple(dict.fromkeys(tag for tag in tags if tag.strip()))


def _list_dates(source: RecordSource, options: ReadOptions) -> Iterator[object]:
    for record in source():
        if isinstance(record, Record):
            matched = columns.match_columns(tuple(record.value), options.columns)
            yield from (record.value[name] for field in _DATE_FIELDS for name in matched.get(field, ()))


def find_deletion(values: dict[str, Any]) -> str | None:
    for key, value in values.items():
        name = columns.normalize_name(key)
        if name in {"retiredat", "deletedat"} and _is_time_set(value):
            return f"it was {name.removesuffix('at')} at {sanitize_label(str(value)[:40])}"
        if name in _DELETED_FLAGS and str(value).lower() in {"true", "1", "yes"}:
            return "it is marked as deleted"
        if name in _ENDED_STATES and str(value).lower() in _ENDED_STATES[name]:
            return f"it is marked as {str(value).lower()}"
    return None


def _is_time_set(value: object) -> bool:
    return bool(value) and value not in _NO_VALUE and not _NO_TIME.fullmatch(str(value))


def _convert(field: str, value: Any) -> Any:
    if field == "meta":
        return decoded if isinstance(decoded := decode_cell(value), dict) else None
    if field == "tags":
        return split_tags(value)
    if isinstance(value, dict | list | bool):
        return None
    text = str(value)
    if field == "confidence":
        return text.lower() if text.lower() in {"stated", "inferred"} else None
    if field == "seq":
        return int(whole[1]) if (whole := re.fullmatch(r"(-?\d{1,30})(?:[.,]0+)?", text)) else None
    return text


class _ItemBuilder:
    """A builder for the items of one file, which collects notices about them."""

    def __init__(self, options: ReadOptions, dates: DateReader, file_name: str | None) -> None:
        self._file_name = file_name
        self._columns = options.columns
        self._dates = dates
        self._in_meta: dict[str, None] = {}
        self._now = times.now()
        self._has_future = False
        self._fact_keys: set[tuple[str | None, str]] = set()
        self._repeated_key: str | None = None

    def build(self, record: Record) -> Item | Skip:
        matched = columns.match_columns(tuple(record.value), self._columns)
        rest = {key: value for key, value in record.value.items() if value is not None and value != ""}
        if deletion := find_deletion(rest):
            return Skip(record.where, deletion, loss=False)
        content = _take_content(rest, matched)
        if not content:
            return Skip(record.where, sanitize_label(_explain_missing_content(record.value, matched)))
        exported = "recorded_at" in rest
        origin = exported_facts.take_origin(rest)
        try:
            fields = self._take_dates(rest, matched) | _take_fields(rest, matched, literal=exported)
        except Invalid as error:
            return Skip(record.where, sanitize_label(error.message))
        if "valid_from" not in fields and fields.get("valid_until", times.LAST) <= self._now:
            return Skip(record.where, f"it expired at {fields['valid_until']}", loss=False)
        self._track_fact_key(fields.get("project"), None if exported else fields.get("key"))
        fields.setdefault("source", None if exported else self._file_name)
        if rest:
            fields["meta"] = self._add_to_meta(fields.get("meta", {}), rest)
        if origin:
            # Keep the earliest origin across repeated imports. Omit the origin if meta would exceed its size limit.
            with_origin: dict[str, Any] = {**fields, "meta": {"imported": origin, **fields.get("meta", {})}}
            item = check_item(Item(content=content, where=record.where, **with_origin))
            if isinstance(item, Item):
                return item
        return check_item(Item(content=content, where=record.where, **fields))

    def list_notices(self) -> Iterator[Notice]:
        if names := [repr(sanitize_label(name)[:40]) for name in self._in_meta]:
            shown = ", ".join(names[:_NAMES_SHOWN]) + (" and more" if len(names) > _NAMES_SHOWN else "")
            yield Notice(f"kept in meta, which is not searched: {shown} (--column FIELD=NAME assigns a field)")
        if self._has_future:
            yield Notice("some notes are dated in the future, and will not appear in searches until then")
        if self._repeated_key is not None:
            yield Notice(
                f"several notes have the key {sanitize_label(self._repeated_key)[:40]!r}, and the latest supersedes the"
                " others (--column tags=NAME makes the column a tag)"
            )
        yield from self._dates.list_notices()

    def _track_fact_key(self, project: str | None, key: str | None) -> None:
        if (project, key) in self._fact_keys:
            self._repeated_key = self._repeated_key or key
        elif key is not None and len(self._fact_keys) < _KEYS_COMPARED:
            self._fact_keys.add((project, key[: limits.KEY_CHARS_MAX]))

    def _add_to_meta(self, meta: dict[str, Any], rest: dict[str, Any]) -> dict[str, Any]:
        if len(self._in_meta) <= _NAMES_SHOWN:
            self._in_meta |= dict.fromkeys(rest)
        return meta | {f"{key} (2)" if key in meta else key: value for key, value in rest.items()}

    def _take_dates(self, rest: dict[str, Any], matched: dict[str, list[str]]) -> dict[str, Any]:
        since, date, until = (
            next((name for name in matched.get(field, ()) if name in rest and rest[name] not in _NO_VALUE), None)
            for field in _DATE_FIELDS
        )
        fields = {}
        if until is not None:
            fields["valid_until"] = self._dates.read(rest.pop(until), end_of_day=True)
        if since is not None:
            fields["valid_from"] = self._dates.read(rest.pop(since), local=False)
        elif date is not None and not isinstance(rest[date], dict | list):
            clocks = [name for name in rest if name.lower() in {"time", "uhrzeit"} and ":" not in str(rest[date])]
            names = [date, *(name for name in clocks[:1] if _CLOCK.fullmatch(str(rest[name])))]
            written = " ".join(str(rest[name]) for name in names)
            try:
                fields["valid_from"] = self._dates.read(written)
            except AmbiguousDate:
                raise
            except Invalid as error:
                self._dates.report_unread(error)
                return fields
            self._has_future |= fields["valid_from"] > self._now
            for name in names:
                del rest[name]
        return fields


def _take_content(rest: dict[str, Any], matched: dict[str, list[str]]) -> str:
    def take(field: str) -> str:
        for name in matched.get(field, ()):
            if isinstance(lines := rest.get(name), list) and all(isinstance(line, str) for line in lines):
                rest[name] = "\n".join(lines)
        return "\n".join(rest.pop(name) for name in matched.get(field, ()) if isinstance(rest.get(name), str))

    title, text = take("title"), take("content")
    if not text:
        spare = [name for name in rest if columns.find_field(name) == "content" and isinstance(rest[name], str)]
        text = rest.pop(spare[0]) if spare and "content" not in matched.get("content", ()) else ""
    repeats_title = not title or (text.startswith(title) and not text[len(title) : len(title) + 1].isalnum())
    return text if repeats_title else f"{title}: {text}" if text else title


def _take_fields(rest: dict[str, Any], matched: dict[str, list[str]], *, literal: bool) -> dict[str, Any]:
    fields: dict[str, Any] = {}
    for field, names in matched.items():
        if field in {"content", "title", *_DATE_FIELDS}:
            continue
        for name in names:
            # A placeholder used as a fact key would make unrelated notes supersede each other.
            usable = name in rest and (literal or rest[name] not in _NO_VALUE)
            if not usable or (value := _convert(field, rest[name])) is None:
                continue
            if field == "tags":
                value = tuple(dict.fromkeys((*fields.get(field, ()), *value)))
            elif field in fields:
                continue
            fields[field] = value
            del rest[name]
    return fields


def _explain_missing_content(values: dict[str, Any], matched: dict[str, list[str]]) -> str:
    if "content" in matched:
        return f"the content ({matched['content'][0]!r}) is empty or not a string"
    keys = ", ".join(repr(key[:20]) for key in list(values)[:6]) or "none"
    return f"the content is missing; name its key or column with --column content=NAME (available: {keys})"
