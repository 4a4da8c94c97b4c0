"""Conversion of rows and objects into items. Values that match no field go into the text and into `meta`."""

import re
from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from typing import Any, Literal, NamedTuple

from msgspec import structs

from cortex.base import limits, times
from cortex.documents.formats.dates import AmbiguousDate, DateReader
from cortex.documents.formats.items import (
    Entry,
    FormerReading,
    Item,
    Notice,
    ReadOptions,
    Skip,
    SkippedEntry,
    check_item,
    sanitize_label,
)
from cortex.documents.formats.records import columns, exported_facts, record_ids, record_roles
from cortex.documents.formats.records.json_records import Record, decode_cell
from cortex.documents.formats.records.record_ids import DeletedRecord, IdentifiedItem, hash_cells
from cortex.errors import Invalid

# A tracker's export can have hundreds of columns. The others stay in `meta`, and the report names them.
IMPORT_ADDED_COLUMNS_MAX = 20

_NAMES_SHOWN = 12
_DATE_FIELDS = ("valid_from", "date", "valid_until")
_DELETED_FLAGS = frozenset(
    {"deleted", "isdeleted", "trashed", "istrashed", "intrash", "tombstone", "removed", "gelöscht"}
)
_DELETED_STATES = ("deleted", "trashed", "archived", "tombstone", "tombstoned", "gelöscht", "supprimé", "eliminado")
# Memory programs use `state`. `status: paused` usually describes a task, which should still be imported.
_ENDED_STATES = {
    "state": (*_DELETED_STATES, "paused"),
    **dict.fromkeys(("status", "statut", "estado", "zustand"), _DELETED_STATES),
}
# In a log with ids, these columns name the change that a record makes.
_OPERATIONS = frozenset({"op", "operation", "event", "action"})
_CHANGE_TIMES = frozenset({"updatedat", "updated", "modifiedat", "modified", "lastmodified", "lastupdated"})
_CLOCK = re.compile(r"\d\d?:\d\d(?::\d\d)?(?: ?[AaPp][Mm])?")
# Placeholders that databases and spreadsheets write for an empty cell.
_NO_VALUE = ("NULL", "null", "\\N", "N/A", "n/a", "#N/A", "NaN", "None", "-")
# Placeholders for a time that was never set.
_NO_TIME = re.compile(r"(?i)0|false|no|0000-00-00.*|0001-01-01.*")
_KEYS_COMPARED = 100_000
_SERIAL_NUMBER = re.compile(r"#?(?:[^\W\d_]{1,10}[-_]?)?\d{1,7}")

FileKind = Literal["table", "json", "jsonl", "yaml"]
RecordSource = Callable[[], Iterable[Record | Entry]]

# Rows are compared with this many different rows of their file.
IMPORT_ROWS_COMPARED_MAX = 1_000_000

# A longer value, such as a vector, is not added to a text just to tell it from another.
_VALUE_CHARS_MAX = 200


def read_items(source: RecordSource, options: ReadOptions, name: str, *, kind: FileKind) -> Iterator[Entry]:
    """Yield the entries for the records of the file `name`. `source` may be called several times."""

    def build_all() -> Iterator[Entry]:
        builder = _ItemBuilder(options, DateReader(options, lambda: _list_dates(source, options)), name, kind)
        for record in exported_facts.join_revisions(source(), builder.build):
            yield builder.build(record) if isinstance(record, Record) else record
        yield from builder.list_notices()

    return record_ids.read_surveyed(lambda: record_ids.assign_keys(build_all, name), RowSurvey(options.columns))


def read_as_before(records: Iterable[Record], name: str) -> dict[str, Item]:
    """Return the items that JSON objects gave before their format had a reader of its own, by location."""
    options = ReadOptions()
    builder = _ItemBuilder(options, DateReader(options), name, "json")
    return {item.where: item.previous or item for item in map(builder.build, records) if isinstance(item, Item)}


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
    for key, name in _list_deletion_columns(tuple(values)):
        value = values[key]
        if name in {"retiredat", "deletedat"} and _is_time_set(value):
            return f"it was {name.removesuffix('at')} at {sanitize_label(str(value)[:40])}"
        text = record_roles.format_value(value).lower()
        if name in _DELETED_FLAGS and text in {"true", "1", "yes", "x", "ja"}:
            return "it is marked as deleted"
        if text in _ENDED_STATES.get(name, ()):
            return f"it is marked as {text}"
    return None


@lru_cache(64)
def _list_deletion_columns(keys: tuple[str, ...]) -> list[tuple[str, str]]:
    names = {"retiredat", "deletedat", *_DELETED_FLAGS, *_ENDED_STATES}
    return [(key, name) for key in keys if (name := columns.normalize_name(key)) in names]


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


class _Layout(NamedTuple):
    """The meaning of a record's columns. `unmatched` lists those that match no field.

    If `is_fact`, the columns are exactly those of a Cortex fact. If `is_bare`, none qualifies the text. `others`
    are added to the text unless it already has them.
    """

    matched: dict[str, list[str]]
    unmatched: list[str]
    id: str | None
    changed: str | None
    operation: str | None
    has_own_text: bool
    is_fact: bool
    is_bare: bool
    others: list[str]


@lru_cache(64)
def _find_layout(names: tuple[str, ...], options: tuple[str, ...]) -> _Layout:
    matched = columns.match_columns(names, options)
    used = {name for field in matched.values() for name in field}
    unmatched = [name for name in names if name not in used]
    changed, operation = (
        next((name for name in names if columns.normalize_name(name) in known), None)
        for known in (_CHANGE_TIMES, _OPERATIONS)
    )
    is_chosen = any(field == "content" for field, _ in columns.parse_choices(options))
    has_own_text = is_chosen or record_roles.has_own_text(matched.get("content", ()))
    id_column = matched["id"][0] if "id" in matched else columns.find_id_column(tuple(unmatched))
    is_fact = "content" in names and set(names) <= set(exported_facts.CSV_COLUMNS) - {"actor"}
    is_bare = has_own_text and "content" in matched and not record_roles.has_qualifiers(names, options)
    texts = {*unmatched, *matched.get("title", ()), *matched.get("content", ())}
    texts -= {name for name, _ in _list_deletion_columns(names)}
    others = [] if is_chosen else [name for name in names if name in texts]
    return _Layout(matched, unmatched, id_column, changed, operation, has_own_text, is_fact, is_bare, others)


class _Text(NamedTuple):
    """A record's text: as it is stored, as earlier versions stored it, and its title or bare text.

    `shown` lists the columns that are part of it but also stay in `meta`.
    """

    content: str
    former: str
    subject: str
    person: str | None = None
    shown: tuple[str, ...] = ()
    labels: tuple[str, ...] = ()


class _ItemBuilder:
    """A builder for the items of one file, which collects notices about them."""

    def __init__(self, options: ReadOptions, dates: DateReader, name: str, kind: FileKind) -> None:
        self._source = None if kind in {"json", "jsonl"} else name
        self._may_be_log = kind == "jsonl"
        self._is_table = kind == "table"
        self._columns = options.columns
        self._keeps_projects = options.all_projects or any(
            field == "project" for field, _ in columns.parse_choices(options.columns)
        )
        self._dates = dates
        self._in_meta: dict[str, None] = {}
        self._now = times.now()
        self._has_future = self._has_projects = False
        self._fact_keys: dict[tuple[str | None, str], str | None] = {}
        self._repeated_key: str | None = None

    def build(self, record: Record) -> Item | Skip:
        values = record.value
        layout = _find_layout(tuple(values), self._columns)
        rest = {key: value for key, value in values.items() if value is not None and value != ""}
        is_exported = "recorded_at" in rest and "content" in values
        deletion = "it is a row of totals" if record.is_total else find_deletion(rest)
        is_fact = is_exported or (layout.is_fact and not self._is_table)
        text = self._take_text(values, rest, layout, is_fact=is_fact)
        record_id = None if is_exported else self._read_id(values, layout)
        group = record.group or values.get("section")
        deletion = deletion or (self._find_delete_operation(values, layout, text) if record_id else None)
        owner = (group if isinstance(group, str) else None, text.person)
        previous = text.content
        if previous and not is_fact:
            text = self._add_other_cells(text, record, rest, layout, has_id=record_id is not None)
        over: dict[str, Any] = {"loss": False, "record_id": record_id, "texts": (*text[:2], previous), "owner": owner}
        if deletion:
            return DeletedRecord(record.where, deletion, **over)
        if not text.content:
            reason = sanitize_label(_explain_missing_content(values, layout.matched))
            return (SkippedEntry if "content" in layout.matched else Skip)(record.where, reason)
        origin = exported_facts.take_origin(rest)
        try:
            fields = self._take_dates(rest, layout.matched) | _take_fields(rest, layout.matched, literal=is_exported)
        except Invalid as error:
            return Skip(record.where, sanitize_label(error.message))
        if "valid_from" not in fields and fields.get("valid_until", times.LAST) <= self._now:
            return DeletedRecord(record.where, f"it expired at {fields['valid_until']}", **over)
        if not is_exported:
            fields.setdefault("source", self._source)
            project = None if is_fact or self._keeps_projects else fields.pop("project", None)
            self._identify(fields, text, values, project, None if "key" in fields else record_id)
        own_meta = {name: values[name] for name in layout.matched.get("meta", ()) if not is_fact}
        self._note_unseen(rest | own_meta, (*text.shown, layout.id))
        if rest:
            meta = fields.get("meta", {})
            fields["meta"] = meta | {f"{key} (2)" if key in meta else key: value for key, value in rest.items()}
        if "record_id" in fields and layout.id is not None:
            is_certain = "id" in layout.matched or (self._may_be_log and columns.is_plain_id(layout.id))
            fields.update(group=owner[0], subject=text.subject, labels=text.labels, is_certain=is_certain)
            fields["changed"] = record_ids.read_change_time(values.get(layout.changed))
        item = _build_item(record.where, text.content, fields, origin)
        if isinstance(item, Skip) or previous == text.content:
            return item
        return structs.replace(item, previous=structs.replace(item, content=previous, cells=None))

    def _add_other_cells(
        self, text: _Text, record: Record, rest: dict[str, Any], layout: _Layout, *, has_id: bool
    ) -> _Text:
        """Append the columns that the text lacks. Any of them may be its subject or a condition."""
        hidden: set[str | None] = set(text.shown)
        if has_id:
            hidden |= {layout.id, layout.operation if self._may_be_log else None}
        if record.group == rest.get("section"):  # the keys above a nested record
            hidden.add("section")
        cells = {name: rest[name] for name in layout.others if name in rest and name not in hidden}
        # Of an object such as a customer, the text has only the name so far.
        objects = {name: rest[name] for name in text.shown if isinstance(rest.get(name), dict)}
        if not (cells or objects):
            return text
        lines = dict(list(record_roles.list_other_cells(cells | objects).items())[:IMPORT_ADDED_COLUMNS_MAX])
        repeats = {f"{name}.{record_roles.find_name_key(value)}" for name, value in objects.items()}
        added = [line for name, line in lines.items() if name not in repeats]
        return text._replace(content="\n".join((text.content, *added)), shown=(*text.shown, *lines))

    def _find_delete_operation(self, values: dict[str, Any], layout: _Layout, text: _Text) -> str | None:
        """Detect an entry of a log that deletes a record. In a table, such a row with text may be a task to delete."""
        is_deletion = layout.operation and str(values[layout.operation]).lower() in {"delete", "deleted", "remove"}
        is_bare = not (self._is_table and text.subject)
        return "it deletes the record with its id" if is_deletion and is_bare else None

    def _read_id(self, values: dict[str, Any], layout: _Layout) -> str | None:
        record_id = None if layout.id is None else record_ids.read_id(values[layout.id])
        if record_id == "0" and "uuid" in values:  # Taskwarrior gives every finished task the id 0.
            return record_ids.read_id(values["uuid"])
        if record_id is None or "id" in layout.matched or not columns.may_be_data(str(layout.id)):
            return record_id
        # A column such as "Number" is an id only if it leads a table. A tracker's JSON may have it anywhere.
        is_leading = layout.id == next(iter(values)) or (not self._is_table and "title" in values)
        return record_id if is_leading and _SERIAL_NUMBER.fullmatch(record_id) else None

    def _take_text(self, values: dict[str, Any], rest: dict[str, Any], layout: _Layout, *, is_fact: bool) -> _Text:
        """Remove the title and content from `rest`, and build the text of the record."""
        title, text = _take_content(rest, layout.matched)
        is_listed = self._is_table and "content" not in layout.matched
        if is_listed:
            text = "; ".join(f"{name}: {rest.pop(name)}" for name in layout.unmatched if name in rest)
        former = record_roles.UNQUALIFIED.add_to(title, text)
        if is_fact:
            return _Text(former, former, "")
        if layout.is_bare:
            return _Text(former, former, title or text)
        subject = title or ("" if is_listed else text)
        unused = {name: value for name, value in values.items() if name in rest} if is_listed else values
        if self._keeps_projects:
            unused = {name: value for name, value in unused.items() if name not in layout.matched.get("project", ())}
        qualifiers = record_roles.read_qualifiers(unused, self._columns, is_titled=bool(title))
        shown = qualifiers.names
        if not (is_listed or layout.has_own_text):
            hidden = [] if layout.id is None or self._may_be_data(layout.id, title) else [layout.id]
            if described := record_roles.describe_record(values, self._columns, is_titled=bool(title), hidden=hidden):
                text = described[0]
                shown = [*shown, *described[1]]
                subject = title
        content = qualifiers.add_to(title, text) if title or text else ""
        for name, explanation in record_roles.read_explanations(unused, self._columns).items():
            if content and name not in shown:
                content += f"\n{name}: {explanation}"
                shown = [*shown, name]
        return _Text(content, former, subject, qualifiers.person, tuple(shown), tuple(qualifiers.labels))

    def _may_be_data(self, id_column: str, title: str) -> bool:
        return not title or columns.may_be_data(id_column) or not columns.is_plain_id(id_column)

    def _identify(
        self, fields: dict[str, Any], text: _Text, values: dict[str, Any], project: str | None, record_id: str | None
    ) -> None:
        """Add the fields by which a later import finds the record. Earlier versions stored it in `project`."""
        self._has_projects |= project is not None
        self._track_fact_key(fields, text.person)
        if record_id is None:
            fields["row"] = record_ids.hash_cells([value for value in values.values() if value not in (None, "")])
        else:
            fields["record_id"] = record_id
        if text.former and (project is not None or text.former != text.content):
            fields["former"] = FormerReading(content=text.former, project=project)
        fields["person"] = text.person
        fields["cells"] = values

    def list_notices(self) -> Iterator[Notice]:
        if names := [repr(sanitize_label(name)[:40]) for name in self._in_meta]:
            shown = ", ".join(names[:_NAMES_SHOWN]) + (" and more" if len(names) > _NAMES_SHOWN else "")
            yield Notice(f"kept in meta, which is not searched, but which the fact's readers can see: {shown}")
        if self._has_projects:
            yield Notice(
                "the project column is part of the text (--column project=NAME stores each row in its project)"
            )
        if self._has_future:
            yield Notice("some notes are dated in the future, and will not appear in searches until then")
        if self._repeated_key is not None:
            yield Notice(
                f"several notes have the key {sanitize_label(self._repeated_key)[:40]!r}, and the latest supersedes the"
                " others (--column tags=NAME makes the column a tag)"
            )
        yield from self._dates.list_notices()

    def _track_fact_key(self, fields: dict[str, Any], person: str | None) -> None:
        """Note a repeated fact key. If another person has used it, give this person a key of their own."""
        if (key := fields.get("key")) is None:
            return
        project = fields.get("project")
        if self._fact_keys.get((project, key), person) != person and person is not None:
            key = fields["key"] = f"{person}/{key}"
        if (project, key) in self._fact_keys:
            self._repeated_key = self._repeated_key or key
        elif len(self._fact_keys) < _KEYS_COMPARED:
            self._fact_keys[project, key[: limits.KEY_CHARS_MAX]] = person

    def _note_unseen(self, cells: dict[str, Any], shown: tuple[str | None, ...]) -> None:
        if cells and len(self._in_meta) <= _NAMES_SHOWN:
            names = map(".".join, record_roles.flatten_cells(cells))
            self._in_meta |= dict.fromkeys(name for name in names if name not in shown)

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


def _build_item(where: str, content: str, fields: dict[str, Any], origin: dict[str, Any]) -> Item | Skip:
    kind = IdentifiedItem if "record_id" in fields else Item
    if origin:
        # Keep the earliest origin across repeated imports. Omit the origin if meta would exceed its size limit.
        with_origin: dict[str, Any] = {**fields, "meta": {"imported": origin, **fields.get("meta", {})}}
        item = check_item(kind(content=content, where=where, **with_origin))
        if isinstance(item, Item):
            return item
    return check_item(kind(content=content, where=where, **fields))


def _take_content(rest: dict[str, Any], matched: dict[str, list[str]]) -> tuple[str, str]:
    def take(field: str) -> str:
        for name in matched.get(field, ()):
            if isinstance(lines := rest.get(name), list) and all(isinstance(line, str) for line in lines):
                rest[name] = "\n".join(lines)
        return "\n".join(rest.pop(name) for name in matched.get(field, ()) if isinstance(rest.get(name), str))

    title = take("title")
    text = take("content")
    if not text:
        spare = [name for name in rest if columns.find_field(name) == "content" and isinstance(rest[name], str)]
        text = rest.pop(spare[0]) if spare and "content" not in matched.get("content", ()) else ""
    return title, text


def _take_fields(rest: dict[str, Any], matched: dict[str, list[str]], *, literal: bool) -> dict[str, Any]:
    fields: dict[str, Any] = {}
    for field, names in matched.items():
        if field in {"content", "title", "id", "status", "person", *_DATE_FIELDS}:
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


# Keeps different rows with the same text apart. The memory would otherwise store only the first of them.


class RowSurvey:
    """The rows without an id in one file, by hashes of their statements."""

    def __init__(self, options: tuple[str, ...]) -> None:
        self._options = options
        # The hashes of the cells that all rows with a statement share, on any date and on each single one.
        self._shared: dict[int, tuple[int, ...]] = {}
        self._shared_by_date: dict[int, tuple[int, ...]] = {}
        self._undated: set[int] = set()
        # The own texts of the rows with added columns, and whether each occurs more than once.
        self._is_repeated: dict[int, bool] = {}
        self._is_full = False

    def applies_to(self, entry: Entry) -> bool:
        return isinstance(entry, Item) and entry.cells is not None and entry.record_id is None

    def add(self, position: int, entry: Entry) -> None:
        del position
        if not (isinstance(entry, Item) and self.applies_to(entry)):
            return
        if max(len(self._shared), len(self._shared_by_date)) >= IMPORT_ROWS_COMPARED_MAX:
            self._is_full = True
            return
        statement = _hash_statement(entry)
        cells = tuple(map(_hash_cell, (entry.cells or {}).items()))
        _intersect(self._shared, statement, cells)
        if entry.valid_from is None:
            self._undated.add(statement)
        else:
            _intersect(self._shared_by_date, hash((statement, entry.valid_from)), cells)
        if entry.former is not None:
            own = hash((entry.person, entry.former.content))
            self._is_repeated[own] = own in self._is_repeated

    def resolve(self, position: int, entry: Entry) -> Entry:
        del position
        if not (isinstance(entry, Item) and self.applies_to(entry)):
            return entry
        item = structs.replace(entry, cells=None)
        lines = self._list_differences(entry)
        if not lines and not (item.former and self._is_repeated.get(hash((item.person, item.former.content)))):
            return item
        content = "\n".join((item.content, *lines))
        previous = item.previous or item
        if content == previous.content:
            return item
        distinction = content.removeprefix(previous.content)
        return check_item(structs.replace(item, content=content, previous=previous, distinction=distinction))

    def list_notices(self) -> Iterator[Notice]:
        if self._is_full:
            yield Notice(f"after {IMPORT_ROWS_COMPARED_MAX} rows, those with the same text and date may be merged")

    def _list_differences(self, item: Item) -> list[str]:
        """Return a line for each cell that sets a row apart. A hash stands for the cells that cannot be shown."""
        cells = item.cells or {}
        statement = _hash_statement(item)
        # A fact without a date would be a duplicate of one with any date.
        if statement in self._undated:
            shared = self._shared.get(statement)
        else:
            shared = self._shared_by_date.get(hash((statement, item.valid_from)))
        if shared is None or len(shared) == len(cells):
            return []
        excluded = columns.match_columns(tuple(cells), self._options).get("meta", ())
        common = set(shared)
        differing = {name: value for name, value in cells.items() if _hash_cell((name, value)) not in common}
        lines = [
            record_roles.format_cell(name, value)
            for name, value in differing.items()
            if value not in (None, "") and name not in excluded and len(str(value)) <= _VALUE_CHARS_MAX
        ]
        lines = [line for line in lines if line]
        if len(lines) < sum(value not in (None, "") for value in differing.values()):
            lines.append(f"row: {hash_cells(sorted(differing.items()))}")
        return lines


def _hash_statement(item: Item) -> int:
    return hash((item.project, item.content, item.type, item.key, item.thread, item.seq, item.valid_until))


def _hash_cell(cell: tuple[str, Any]) -> int:
    return hash((cell[0], str(cell[1])))


def _intersect(shared: dict[int, tuple[int, ...]], key: int, cells: tuple[int, ...]) -> None:
    if (before := shared.setdefault(key, cells)) != cells:
        shared[key] = tuple(set(before).intersection(cells))
