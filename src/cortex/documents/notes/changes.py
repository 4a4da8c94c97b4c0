"""Matches the notes of memory folders with their facts, and asks `rule` what follows. It only reads."""

import math
import os
import time
import zlib
from collections.abc import Iterator
from contextlib import ExitStack, closing
from datetime import UTC, datetime
from functools import cached_property
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
from msgspec import Struct, structs

from cortex.base import ids, times
from cortex.db.connect import Tx, connect_reader, query_value
from cortex.documents.entries import rule
from cortex.documents.formats import conflict_markers
from cortex.documents.notes import MemoryFolder, folders, splitting
from cortex.documents.notes.splitting import MemoryNote
from cortex.errors import CortexError
from cortex.ledger.mark_entries import RESTATED
from cortex.memory.facts import lookup
from cortex.memory.model import Fact, RevisionContent
from cortex.sessions.kept import captured
from cortex.sessions.kept.captured import ORIGIN_KEY
from cortex.settings import Settings
from cortex.settings.project_detection import USER

if TYPE_CHECKING:
    from cortex.memory.erasure.forgotten_lines import ForgottenLines

# The place of a note whose file may have been renamed and edited since the last hook.
_RENAMED = "renamed"
_FOLLOWED = (
    f"SELECT {lookup.COLUMNS} {lookup.FROM} WHERE r.meta ->> '$.{ORIGIN_KEY}' IS NOT NULL"
    " AND r.number = (SELECT max(number) FROM revision WHERE fact_id = r.fact_id) ORDER BY r.id"
)


class NoteOrigin(Struct, frozen=True, omit_defaults=True):
    """The source of a fact, in its `meta`: the file, the note's checksum, and whether the note was deleted.

    `note` is the note's id. It differs from the fact's after a move, an edit in a list, or an older undo.
    """

    file: str
    checksum: int
    deleted: bool = False
    note: str = ""


class NoteEntry(Struct, frozen=True):
    """A note as it is in its file now. A `personal` note applies to every project."""

    client: str
    note: MemoryNote
    origin: NoteOrigin
    at: str
    personal: bool


class StoredNote(NamedTuple):
    """The latest revision of a note's fact."""

    fact: Fact
    origin: NoteOrigin


class NoteChange(NamedTuple):
    """The `text` to store for an entry as the fact `fact_id`. It is a revision of `before`, if that is set.

    A new fact `continues` the history of a note that was shared or dismissed before this edit.
    """

    entry: NoteEntry
    text: str
    fact_id: str
    before: Fact | None
    continues: str | None = None


class FolderChanges(Struct):
    """The differences. `deleted` are facts whose notes are gone, and `unread` says why paths were skipped."""

    changed: list[NoteChange] = []
    deleted: list[StoredNote] = []
    unread: dict[Path, str] = {}
    # The notes that were shared and have since moved, each with its former private id.
    shared: list[tuple[str, RevisionContent]] = []


def list_changes(
    tx: Tx | None, settings: Settings, listed: list[MemoryFolder], root: Path, deadline: float = math.inf
) -> FolderChanges:
    """List the changes to save for the repository at `root`. `tx` reads the private database, if there is one.

    The most recently changed files are read first, until `deadline` on the monotonic clock.
    """
    with ForgottenNotes(tx, settings) as forgotten:
        matcher = _NoteMatcher(tx, settings, root, forgotten)
        for folder in listed:
            matcher.match_folder(folder, deadline)
    return matcher.changes


class _NoteMatcher:
    def __init__(self, tx: Tx | None, settings: Settings, root: Path, forgotten: ForgottenNotes) -> None:
        self.changes = FolderChanges()
        self._tx = tx
        self._settings = settings
        self._root = root
        self._by_fact = {} if tx is None else _read_stored(tx)
        self._by_note = {each.origin.note or each.fact.id: each for each in self._by_fact.values()}
        self._forgotten = forgotten
        self._present: set[str] = set()

    def match_folder(self, folder: MemoryFolder, deadline: float) -> None:
        entries = {entry.note.id: entry for entry in self._read_entries(folder, deadline)}
        unread = [path for path, reason in self.changes.unread.items() if reason != conflict_markers.REASON]
        vanished = {
            each.fact.id: each
            for note_id, each in self._by_note.items()
            if note_id not in self._present and _is_below(each.origin, Path(folder.path))
            if not any(_is_below(each.origin, path) for path in unread)
        }
        known_files = {each.origin.file for each in self._by_note.values()}
        earlier = _pair_notes(
            [entry for entry in entries.values() if entry.note.id not in self._by_note], vanished, known_files
        )
        for note_id, entry in entries.items():
            stored = self._by_note.get(note_id) or earlier.get(note_id)
            if change := self._decide(entry, stored):
                self.changes.changed.append(change)
                vanished.pop(change.fact_id, None)
        for each in vanished.values():
            if _is_current(each.fact) and not self._describe(each).outlives_entry:
                self.changes.deleted.append(each)

    def _read_entries(self, folder: MemoryFolder, deadline: float) -> Iterator[NoteEntry]:
        listing = folders.list_folder(Path(folder.path))
        unread = self.changes.unread
        unread |= listing.unread
        is_discovered = folders.is_left_to_discovery(self._settings, folder)
        for path in sorted(listing.files, key=lambda path: listing.files[path][1], reverse=True):
            if is_discovered and path.parent == Path(folder.path):
                continue
            if time.monotonic() > deadline:
                unread[path] = "the time limit was reached"
                continue
            try:
                notes = splitting.read_notes(folder.client, path)
                at = _read_time(path)
            except (OSError, CortexError) as error:
                unread[path] = error.message if isinstance(error, CortexError) else str(error.strerror)
                continue
            self._present.update(note.id for note in notes)
            if self._is_dismissed(splitting.name_whole_file(path)):
                continue  # a dismissed file stays dismissed, even if it is edited or now has several notes
            applies = {one: one is None or _is_within(one, self._root) for one in {note.folders for note in notes}}
            for note in (note for note in notes if applies[note.folders]):
                checksum = zlib.crc32(f"{note.type} {note.text}".encode(errors="replace"))
                origin = NoteOrigin(_name_file(path), checksum, note=note.id)
                is_personal = (folder.is_personal or folder.client == "codex") and note.folders is None
                yield NoteEntry(folder.client, note, origin, at, is_personal)

    def _decide(self, entry: NoteEntry, stored: StoredNote | None) -> NoteChange | None:
        if (
            stored is not None
            and structs.replace(stored.origin, note=stored.origin.note or stored.fact.id) == entry.origin
        ):
            return None
        if self._is_dismissed(entry.note.id):
            return None
        project = USER if entry.personal else str(self._settings.project)
        new = _build_revision(entry, project)
        shared_id, is_same = self._forgotten.find_shared(new) or (None, False)
        if is_same and shared_id and shared_id != entry.note.id:
            self.changes.shared.append((shared_id, new))
        text = None if is_same else self._forgotten.remove_lines(new)
        statement = stored and self._describe(stored)
        if text is None:
            if stored and statement and entry.note.id in self._by_note and not statement.outlives_entry:
                self.changes.deleted += [stored] if _is_current(stored.fact) else []
            return None
        action = rule.decide(statement, text, has_moved=True) if statement else "add"
        if action == "hold":
            return None
        if stored is not None and action != "add" and not _was_dismissed(stored):
            if action == "follow" and stored.origin.checksum != entry.origin.checksum:  # its type has changed
                action = "replace" if stored.fact.content == text else "overrule"
            return self._continue(entry, text, stored.fact, action)
        if shared_id is None and self._was_shared(entry.note.id):  # the origin of an older fact has no note id
            shared_id = entry.note.id
        dismissed_id = stored.fact.id if stored and action != "add" else None
        return NoteChange(entry, text, self._choose_id(entry.note.id), None, shared_id or dismissed_id)

    def _continue(self, entry: NoteEntry, text: str, fact: Fact, action: rule.Action) -> NoteChange:
        from cortex.documents.entries import versions  # most hooks find no changed note

        assert self._tx is not None, "the note was read from this database"
        if action == "follow":
            return NoteChange(entry, fact.content, fact.id, fact)
        before = structs.replace(fact, meta=versions.build_next_meta(self._tx, fact, action))
        return NoteChange(entry, text, fact.id, before)

    def _describe(self, stored: StoredNote) -> rule.Statement:
        """Read what a person did to a note's fact, across undone retractions."""
        from cortex.documents.stored import file_parts  # most hooks find no changed note
        from cortex.memory.versions import histories

        tx = self._tx
        fact = stored.fact
        assert tx is not None, "the note was read from this database"
        revisions = [
            one for fact_id in histories.list_versions(tx, fact.id) for one in lookup.read_history(tx, fact_id)
        ]
        last_read = find_note_text(fact, revisions)
        decision: rule.Decision = "none"
        if _was_dismissed(stored):
            decision = "dismissed"
        elif fact.content != last_read:
            decision = "corrected"
        elif file_parts.is_marked(tx, RESTATED, fact.id):
            decision = "restated"
        return rule.Statement(last_read, fact.content, decision, has_lapsed=stored.origin.deleted)

    def _is_dismissed(self, note_id: str) -> bool:
        if note_id in self._by_note:
            return _was_dismissed(self._by_note[note_id])
        return self._tx is not None and captured.is_used(self._tx, self._choose_id(note_id))

    def _choose_id(self, note_id: str) -> str:
        """Return the id for a note's new fact. A fact that moved to another note keeps the id that it had."""
        fact_id = note_id
        while fact_id in self._by_fact or self._was_shared(fact_id):
            fact_id = ids.uuid8(fact_id)
        return fact_id

    def _was_shared(self, fact_id: str) -> bool:
        if self._tx is None or not captured.is_used(self._tx, fact_id):
            return False
        from cortex.memory.versions import histories  # most hooks find no erased note

        return histories.find_shared_id(self._tx, fact_id) is not None


def find_note_text(fact: Fact, revisions: list[Fact]) -> str:
    """Return a note's text as its file last had it, which is that of the first revision with the present checksum."""
    present = _read_origin(fact)
    text = fact.content
    for revision in reversed(revisions):
        origin = _read_origin(revision)
        if origin is None or present is None or origin.checksum != present.checksum:
            break
        text = revision.content
    return text


def _build_revision(entry: NoteEntry, project: str) -> RevisionContent:
    """Return a note with the fields by which forgotten and shared entries are recognized."""
    meta = msgspec.json.encode({ORIGIN_KEY: entry.origin}).decode()
    return RevisionContent(
        id="", project=project, content=entry.note.text, type="knowledge", tags="[]", source=entry.client, key=None,
        confidence="inferred", meta=meta, thread=None, seq=None, valid_from="", valid_until=None, salt=b"", dated=False,
    )  # fmt: skip


def _pair_notes(new: list[NoteEntry], vanished: dict[str, StoredNote], known_files: set[str]) -> dict[str, StoredNote]:
    """Find the earlier fact of each new note, by note id: the same text in any file, or an edit of its file."""
    if not (new and vanished):
        return {}
    # Most hooks find no moved note.
    from cortex.documents.entries.pairing import CANDIDATES_MAX, Pairing
    from cortex.documents.formats import likeness

    rivals = {fact_id for fact_id, stored in vanished.items() if not _was_dismissed(stored)}
    places = {fact_id: _list_places(stored.origin) for fact_id, stored in vanished.items()}

    def find_place(entry: NoteEntry) -> str:
        if entry.note.folders is not None:  # Codex's task groups hold the notes of many projects
            return ""
        return entry.origin.file if entry.origin.file in known_files else _RENAMED

    def is_alike(entry: NoteEntry, fact_id: str) -> bool:
        return likeness.are_alike(_drop_heading(vanished[fact_id].fact.content), _drop_heading(entry.note.text))

    def is_only_alike(entry: NoteEntry, fact_id: str) -> bool:
        others = (one for one in pairing.old if one != fact_id and one in rivals and find_place(entry) in places[one])
        return is_alike(entry, fact_id) and not any(is_alike(entry, one) for one in islice(others, CANDIDATES_MAX))

    pairing = Pairing(new, reversed(vanished))
    pairing.match(lambda entry: [str(entry.origin.checksum)], lambda one: [str(vanished[one].origin.checksum)])
    pairing.match(lambda entry: [find_place(entry)], places.__getitem__, is_only_alike)
    return {entry.note.id: vanished[fact_id] for entry, fact_id in pairing.pairs.items()}


def _list_places(origin: NoteOrigin) -> list[str]:
    if origin.deleted:
        return []
    return [origin.file] if os.path.lexists(origin.file) else [origin.file, _RENAMED]


def _drop_heading(text: str) -> str:
    return text.partition(": ")[2] or text


def _read_stored(tx: Tx) -> dict[str, StoredNote]:
    """Return the facts of notes by their ids. Of several facts for one note, the one that counts is last."""
    rows: Any = tx.execute(_FOLLOWED)
    facts = list(map(lookup.decode_fact, rows))
    stored = {fact.id: StoredNote(fact, origin) for fact in facts if (origin := _read_origin(fact))}
    # Earlier releases undid a retraction with a copy. It has the same origin, which may lack the note's id.
    retracted = {each.origin: each.fact.id for each in reversed(stored.values()) if each.fact.retired_at}
    for fact, origin in stored.values():
        if not origin.note and origin in retracted:
            stored[fact.id] = StoredNote(fact, structs.replace(origin, note=retracted[origin]))
    return stored


def _read_origin(fact: Fact) -> NoteOrigin | None:
    try:
        return msgspec.convert((fact.meta or {}).get(ORIGIN_KEY), NoteOrigin)
    except msgspec.ValidationError:
        return None  # the user stored something else under this key


def _is_current(fact: Fact) -> bool:
    return fact.retired_at is None and fact.valid_until is None


def _was_dismissed(stored: StoredNote) -> bool:
    return stored.fact.retired_at is not None or not (_is_current(stored.fact) or stored.origin.deleted)


def _is_within(places: tuple[str, ...], root: Path) -> bool:
    paths = (Path(folder.replace("~", str(Path.home()), 1) if folder.startswith("~") else folder) for folder in places)
    return any(path.is_absolute() and folders.find_root(path) == root for path in paths)


def _is_below(origin: NoteOrigin, path: Path) -> bool:
    return Path(origin.file).is_relative_to(_name_file(path))


def _name_file(path: Path) -> str:
    return str(path).encode(errors="backslashreplace").decode()


def _read_time(path: Path) -> str:
    return min(times.to_stored(datetime.fromtimestamp(path.stat().st_mtime, UTC)), times.now())


# Holds forgotten lines back from notes. A hook uses it too, so it needs no open application.


class ForgottenNotes(ExitStack):
    """The forgotten lines of both databases, read on first use. `private` reads the private one, if there is one."""

    def __init__(self, private: Tx | None, settings: Settings) -> None:
        super().__init__()
        self._private = private
        self._settings = settings

    def find_shared(self, new: RevisionContent) -> tuple[str, bool] | None:
        """Return the private id of a note that was shared, and whether its text is still the same."""
        return None if self._lines is None else self._lines.find_shared(new)

    def remove_lines(self, new: RevisionContent) -> str | None:
        """Return a note's text without its forgotten lines, or None if nothing remains."""
        if self._lines is None:
            return new.content
        kept = self._lines.remove_from(self._databases[0], new)
        return None if kept is None else kept.content

    @cached_property
    def _databases(self) -> list[Tx]:
        settings = self._settings
        opened = [] if self._private is None else [self._private]
        for path in filter(Path.exists, settings.place.shared_files):
            shared = connect_reader(path, busy_timeout_ms=settings.busy_timeout_ms)
            opened.append(self.enter_context(closing(shared)))
        return [tx for tx in opened if tx.table_exists("main", "forgotten_part")]

    @cached_property
    def _lines(self) -> ForgottenLines | None:
        if not any(query_value(tx, "SELECT 1 FROM forgotten_part") for tx in self._databases):
            return None
        # These are slow to import, and most memories have forgotten nothing.
        from cortex.documents.stored import file_parts
        from cortex.ledger.node_key import NodeKey
        from cortex.memory.erasure import forgotten_lines

        secret = file_parts.derive_secret(NodeKey(self._settings.node_key_path))
        lines = forgotten_lines.ForgottenLines(secret or b"", times.now())
        for tx in self._databases:
            lines.read(tx, next((other for other in self._databases if other is not tx), None))
        return lines
