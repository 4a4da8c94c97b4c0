"""Fact keys for records with ids. If an id repeats in a file, the file is either a log or the column is not an id."""

import hashlib
import itertools
import re
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple, Protocol

from msgspec import structs

from cortex.base import limits
from cortex.documents.formats import likeness
from cortex.documents.formats.items import Entry, Item, Notice, SkippedEntry, sanitize_label
from cortex.errors import CortexError

# Repeats are detected among this many ids of a file. Of any others, the latest record is the value of its key.
IMPORT_IDS_MAX = 1_000_000

_ID_CHARS_MAX = 100
_SUBJECT_CHARS = 200
_ISO_DATE = re.compile(r"\d{4}-\d\d-\d\d")
_BY_KEY = "\0key\0"
_NO_ID = frozenset({"", "null", "none", "n/a", "#n/a", "nan", "\\n", "-", "?", "tbd"})

# The group and the person within which an id is unique.
_Owner = tuple[str | None, str | None]

# A file with more records or text than this is read twice instead of being held in memory.
_BUFFERED_MAX = 200_000
_BUFFERED_CHARS_MAX = 32 << 20
# The memory that a cell needs apart from its text.
_CELL_CHARS = 100


class IdentifiedItem(Item, frozen=True, kw_only=True):
    """An item with a `record_id`, and the evidence on whether another record with that id is a version of it.

    `group` is its sheet or list, `subject` its title or text, `labels` its status, and `changed` the time of its last
    change. If `is_certain`, the id is known to identify a record.
    """

    group: str | None = None
    subject: str = ""
    labels: tuple[str, ...] = ()
    changed: str = ""
    is_certain: bool = True


class DeletedRecord(SkippedEntry, frozen=True, kw_only=True):
    """A record that is deleted or has expired."""

    owner: _Owner = (None, None)
    end: bool = True


class _Version(NamedTuple):
    position: int
    subject: str
    changed: str
    cells: int
    labels: int = 0


def read_id(value: Any) -> str | None:
    """Return a value as a record's id, or None if it is missing or cannot be one."""
    if isinstance(value, dict):
        value = value.get("$oid")
    if isinstance(value, bool) or not isinstance(value, str | int | float):
        return None
    text = str(value).strip()
    return None if text.lower() in _NO_ID else text


def hash_cells(cells: list[Any]) -> str:
    return hashlib.blake2b(repr(cells).encode(errors="replace"), digest_size=6).hexdigest()


def read_change_time(value: Any) -> str:
    """Return the time of a record's last change if it sorts as text, or else ""."""
    return value if isinstance(value, str) and _ISO_DATE.match(value) else ""


def assign_keys(read: Callable[[], Iterable[Entry]], name: str) -> Iterator[Entry]:
    """Yield a file's entries, with the key `name#id` for those with an id. Keep only a record's last version."""
    return read_surveyed(read, _Survey(name))


class _Survey:
    """The ids of one file."""

    def __init__(self, name: str) -> None:
        self._name = name
        # The latest version of each record, by its id and then by its group and person.
        self._latest: dict[str, dict[_Owner, _Version]] = {}
        self._has_groups = self._has_people = False
        self._repeated: str | None = None
        self._ambiguous: str | None = None

    def applies_to(self, entry: Entry) -> bool:
        return _get_id(entry) is not None

    def resolve(self, position: int, entry: Entry) -> Entry:
        record_id = _get_id(entry)
        if record_id is None or not isinstance(entry, Item | SkippedEntry):
            return entry
        has_key = record_id.startswith(_BY_KEY)
        if self._ambiguous is not None and not has_key:
            return structs.replace(entry, record_id=None)
        versions = self._latest.get(record_id, {})
        owner = _find_owner(entry, versions)
        is_latest = owner not in versions or versions[owner].position == position
        if isinstance(entry, SkippedEntry):
            if is_latest:
                return structs.replace(entry, keys=(self._build_key(record_id, *owner),))
            return structs.replace(entry, record_id=None)
        if not is_latest:
            texts = (entry.former.content if entry.former else entry.content,)
            reason = f"a later record has the same {'key' if has_key else 'id'}"
            return SkippedEntry(entry.where, reason, loss=False, end=True, texts=texts)
        if has_key:
            return entry
        # With `#` in its source, the fact would look like a section of a document.
        source = self._name.replace("#", "%23") if entry.source == self._name else entry.source
        return structs.replace(entry, key=self._build_key(record_id, *owner), source=source)

    def list_notices(self) -> Iterator[Notice]:
        if self._ambiguous is not None:
            yield Notice(
                f"different records have the id {sanitize_label(self._ambiguous)[:40]!r}, so all are imported "
                "(--column id=NAME keeps only the last record for each id)"
            )
        elif self._repeated is not None:
            yield Notice(
                f"several records have the id {sanitize_label(self._repeated)[:40]!r}, and only the last is imported"
                " (--column meta=NAME imports them all)"
            )

    def add(self, position: int, entry: Entry) -> None:
        record_id = _get_id(entry)
        if record_id is None or (record_id not in self._latest and len(self._latest) >= IMPORT_IDS_MAX):
            return
        versions = self._latest.setdefault(record_id, {})
        owner = _find_owner(entry, versions)
        new = _Version(position, "", "", 0)
        if isinstance(entry, IdentifiedItem):
            subject = entry.subject[:_SUBJECT_CHARS]
            new = _Version(position, subject, entry.changed, hash(str(entry.cells)), hash(entry.labels))
        if (old := versions.get(owner)) is not None:
            self._repeated = self._repeated or (None if record_id.startswith(_BY_KEY) else record_id)
            if isinstance(entry, IdentifiedItem) and not entry.is_certain and not _are_versions(old, new):
                self._ambiguous = self._ambiguous or record_id
            if new.changed and new.changed < old.changed:  # The file lists the newest record first.
                return
        elif versions:
            group, person = next(iter(versions))
            self._has_groups |= group != owner[0]
            self._has_people |= group == owner[0] and person != owner[1]
        versions[owner] = new

    def _build_key(self, record_id: str, group: str | None, person: str | None) -> str:
        label = record_id
        if self._has_groups or self._has_people:
            scopes = (group if self._has_groups else None, person if self._has_people else None)
            label = "/".join(filter(None, (*scopes, record_id)))
        if len(label) > min(_ID_CHARS_MAX, limits.KEY_CHARS_MAX - len(self._name) - 1) or not label.isprintable():
            label = f"~{hashlib.sha256(label.encode(errors='replace')).hexdigest()[:12]}"
        return f"{self._name}#{label}"


def _get_id(entry: Entry) -> str | None:
    """Return a record's id. Rows with the same fact key and date share an id, as only the last is ever valid."""
    if isinstance(entry, Item) and entry.key is not None and entry.row is not None:
        return f"{_BY_KEY}{entry.project}\0{entry.key}\0{entry.valid_from}\0{entry.valid_until}"
    return entry.record_id if isinstance(entry, Item | SkippedEntry) else None


def _find_owner(entry: Entry, versions: dict[_Owner, _Version]) -> _Owner:
    """Return the group and person within which an id counts. A deletion without a person is for the first record."""
    if isinstance(entry, IdentifiedItem):
        return entry.group, entry.person
    group, person = entry.owner if isinstance(entry, DeletedRecord) else (None, None)
    return (group, person) if person else next((owner for owner in versions if owner[0] == group), (group, None))


def _are_versions(old: _Version, new: _Version) -> bool:
    if old.cells in {0, new.cells} or (old.changed and new.changed and old.changed != new.changed):
        return True
    if old.labels == new.labels:  # Without a new status or time, they may be the lines of one order or ticket.
        return False
    return bool(old.subject and new.subject) and likeness.are_alike(old.subject, new.subject)


class Survey(Protocol):
    """A comparison of a file's entries with each other."""

    def applies_to(self, entry: Entry) -> bool: ...

    def add(self, position: int, entry: Entry) -> None:
        """Take note of an entry in the first pass."""

    def resolve(self, position: int, entry: Entry) -> Entry:
        """Return an entry's final form in the second pass."""

    def list_notices(self) -> Iterator[Notice]: ...


def read_surveyed(read: Callable[[], Iterable[Entry]], survey: Survey) -> Iterator[Entry]:
    """Yield a file's resolved entries. Those before the first that the survey applies to are streamed."""
    entries = iter(read())
    start = 0
    for entry in entries:
        if survey.applies_to(entry):
            break
        start += 1
        yield entry
    else:
        return
    buffer, error = _scan(itertools.chain([entry], entries), survey)
    yield from itertools.starmap(
        survey.resolve, enumerate(itertools.islice(read(), start, None) if buffer is None else buffer)
    )
    if error is not None:
        raise error
    yield from survey.list_notices()


def _scan(entries: Iterator[Entry], survey: Survey) -> tuple[list[Entry] | None, CortexError | None]:
    """Survey all entries. Return them if they fit into memory, and the error that ended the file, if any."""
    buffer: list[Entry] | None = []
    chars = 0
    try:
        for position, entry in enumerate(entries):
            survey.add(position, entry)
            if buffer is not None:
                buffer.append(entry)
                if isinstance(entry, Item):
                    chars += len(entry.content) + len(str(entry.meta)) + _CELL_CHARS * len(entry.cells or ())
                buffer = buffer if chars <= _BUFFERED_CHARS_MAX and position < _BUFFERED_MAX else None
    except CortexError as error:
        return buffer, error
    return buffer, None
