"""Reads what an entry was when it was last imported, and what a person has done to its fact since.

Both are derived from revisions and ledger entries, so they are also known for old and for synced facts.
"""

import hashlib
from collections import defaultdict
from collections.abc import Hashable, Iterator
from pathlib import PurePosixPath
from typing import Any, NamedTuple

import msgspec

from cortex.base import times
from cortex.db.connect import Tx, query_value
from cortex.documents.entries import document_facts, sentences
from cortex.documents.entries.rule import Decision, Statement
from cortex.documents.formats import document_names
from cortex.documents.formats.items import Item
from cortex.ledger.mark_entries import ENTRY_GONE, RESTATED
from cortex.memory.erasure import record_values
from cortex.memory.facts import entry_marks, file_parts, lookup, marks, text_lines
from cortex.memory.facts.file_parts import FilePart
from cortex.memory.facts.text_lines import Words
from cortex.memory.model import Fact, RevisionContent, get_git_state
from cortex.memory.versions import histories, slots
from cortex.ops import fields

# The `meta` key of a revision that differs from its entry only by the retracted sentences that it leaves out.
# Its value is 1, or the id of the fact that they were copied from.
HELD_BACK_KEY = "cortex.held_back"
# Decisions are looked for in this many earlier versions of a statement.
VERSIONS_READ_MAX = 200

# Before schema 15, an import that ended a section left no ledger entry. Such an end is recognized by its recorded time.
_MARKED_SINCE = "SELECT applied_at FROM migration WHERE number = 15"
_ENDED_NOW_SECONDS = 300
_RETIRED = (
    f"SELECT r.retired_at, r.fact_id, {file_parts.COLUMNS} FROM revision AS r"
    " WHERE r.project_id = (SELECT id FROM project WHERE name = ?) AND r.retired_at > ? ORDER BY r.retired_at"
)
_LAST_ENTRY = (
    "SELECT coalesce(retired_log, log), coalesce(retired_idx, idx) FROM revision WHERE fact_id = ? AND number = ?"
)
# A retracted fact, and the copy with which an earlier release undid the retraction.
_ORIGINAL = (
    "SELECT r.fact_id FROM revision AS c CROSS JOIN revision AS r INDEXED BY revision_retired"
    " ON r.project_id = c.project_id AND r.retired_at <= c.recorded_at"
    " AND r.retired_at >= min(c.valid_from, c.recorded_at)"
    " WHERE c.fact_id = ? AND c.number = 1 AND r.rev < c.rev AND r.valid_from = c.valid_from AND r.content = c.content"
    " AND r.key IS c.key AND r.source IS c.source AND r.meta IS c.meta"
    " AND r.number = (SELECT max(number) FROM revision WHERE fact_id = r.fact_id) ORDER BY r.retired_at DESC LIMIT 1"
)
_RETRACTED_COPY = (
    "SELECT 1 FROM revision AS r CROSS JOIN revision AS c WHERE r.fact_id = ?1 AND c.fact_id = ?2"
    " AND c.content = r.content AND c.valid_from = r.valid_from"
    " AND NOT EXISTS (SELECT 1 FROM revision WHERE fact_id IN (?1, ?2) AND retired_at IS NULL)"
)
_RETRACTED_COPY_ELSEWHERE = f"{_RETRACTED_COPY} AND c.project_id <> r.project_id"
_HAS_RIVAL = (
    "SELECT 1 FROM revision WHERE project_id = (SELECT id FROM project WHERE name = ?) AND key = ? AND fact_id <> ?"
    " AND retired_at IS NULL AND (valid_until IS NULL OR valid_until > ?)"
)
# Another version in a fact's history had more happen to it than that it was stored and then ended by an import.
_HAS_TOUCHED_VERSION = (
    f"{histories.WITH_LINKED} SELECT 1 FROM linked WHERE linked.id <> ?1 AND NOT EXISTS"
    " (SELECT 1 FROM revision AS r CROSS JOIN revision AS n ON n.fact_id = r.fact_id AND n.number = 2"
    " WHERE r.fact_id = linked.id AND r.number = 1 AND r.valid_until IS NOT n.valid_until"
    f" AND (r.valid_from = r.recorded_at OR ({file_parts.build_is_import_sql('r.log', 'r.idx')}))"
    " AND NOT EXISTS (SELECT 1 FROM revision WHERE fact_id = r.fact_id AND number > 2)"
    " AND n.retired_at IS NULL AND n.valid_until <= n.recorded_at"
    f" AND ({file_parts.build_is_import_sql('n.log', 'n.idx')})) LIMIT 1"
)
_UNDOS_MAX = 50
_CLUE_CHARS = 24


class StoredStatement(NamedTuple):
    """The latest revision of an entry's fact, and the revision that has the `entry` as it was last read.

    `edits` are the revisions before and after each change by a person, and `dismissal` says how they dismissed it.
    `undone` has the earlier ids of a fact whose retraction was undone.
    """

    fact: Fact
    entry: Fact
    edits: list[tuple[Fact, Fact]]
    decision: Decision
    dismissal: str
    has_lapsed: bool
    undone: list[str]

    def describe(self) -> Statement:
        """Return the statement to decide about. Its texts omit the headings, which change when an entry moves."""
        part = to_part(self.entry)
        label, body = split_label(part)
        text = self.fact.content.removeprefix(label.rstrip()).lstrip() if label else self.fact.content
        return Statement(body, text, self.decision, self.has_lapsed, is_record=part.is_record)


def read_statement(tx: Tx, fact_id: str, now: str) -> StoredStatement | None:
    """Return None if the fact was forgotten."""
    history = lookup.read_history(tx, fact_id)
    if not history:
        return None
    last = history[-1]
    has_lapsed = _is_ended_by_import(tx, last)
    if has_lapsed and last.retired_at is None:
        history = [one for one in history if one.valid_until != last.valid_until] or history
    undone = list(_list_originals(tx, history[0]))
    chain = [*(lookup.read_history(tx, one) for one in reversed(undone)), history]
    edits = [edit for revisions in chain for edit in document_facts.list_user_edits(tx, revisions)]
    entry = next((before for before, after in edits if get_statement(before) != get_statement(after)), history[-1])
    dismissal = "" if has_lapsed else _explain_dismissal(tx, last, entry, now)
    decision: Decision = "none"
    if dismissal:
        decision = "dismissed"
    elif _is_corrected(tx, chain, entry):
        decision = "corrected"
    elif entry_marks.is_marked(tx, RESTATED, fact_id):
        decision = "restated"
    return StoredStatement(last, entry, edits, decision, dismissal, has_lapsed, undone)


def is_as_imported(tx: Tx, fact: Fact) -> bool:
    """Check cheaply that nobody corrected or restated a fact. If this is false, only `read_statement` can tell."""
    is_original = fact.revision == 1 and fact.valid_from == fact.recorded_at
    return is_original and not marks.was_marked(tx, RESTATED, fact.id)


def is_dated_by_git(meta: dict[str, Any] | None) -> bool:
    return get_git_state(meta).get("date") == "commit"


def get_statement(fact: Fact) -> tuple[object, ...]:
    return fact.content, fact.type, fact.key, fact.thread, fact.seq, fact.valid_from, fact.valid_until


def is_live(fact: Fact, now: str) -> bool:
    return fact.retired_at is None and (fact.valid_until is None or fact.valid_until > now)


def is_continued(tx: Tx, fact_id: str) -> bool:
    """Check whether a later fact stands for this one's entry.

    A restore copies retracted entries. If a sync then renames the project, the copy stays behind and does not count.
    If a sync brings back a later version of the original, that version also continues the copy.
    """
    later = histories.list_later(tx, fact_id)
    if not later:
        return any(_has_version_beyond_copy(tx, original, fact_id) for original in histories.list_earlier(tx, fact_id))
    return any(
        not query_value(tx, _RETRACTED_COPY_ELSEWHERE, (fact_id, one)) or histories.list_later(tx, one) for one in later
    )


def _has_version_beyond_copy(tx: Tx, original_id: str, copy_id: str) -> bool:
    if not query_value(tx, _RETRACTED_COPY, (original_id, copy_id)):
        return False
    versions = (one for one in histories.list_later(tx, original_id) if lookup.read_history(tx, one))
    return any(not query_value(tx, _RETRACTED_COPY, (original_id, one)) for one in versions)


def is_loose(tx: Tx, statement: StoredStatement) -> bool:
    """Check whether a statement's entry has left its file, so that it may turn up in another."""
    return statement.has_lapsed or entry_marks.is_marked(tx, ENTRY_GONE, statement.fact.id)


def to_part(entry: Fact | Item | RevisionContent) -> FilePart:
    if isinstance(entry, Fact):  # it was checked when it was stored
        meta = None if entry.meta is None else msgspec.json.encode(entry.meta).decode()
    else:
        meta = entry.meta if isinstance(entry, RevisionContent) else fields.encode_meta(entry.meta)
    return FilePart(entry.content, entry.key, entry.source, meta, entry.thread, entry.seq)


def split_label(part: FilePart) -> tuple[str, str]:
    """Split a text into the headings or the file's name that an import put in front of it, and the rest."""
    if part.is_section and str(part.source).endswith("#"):
        body = part.content.removeprefix(f"{PurePosixPath(str(part.source)).stem}:").lstrip()
        return part.content.removesuffix(body), body
    return part.split_label()


def find_document(part: FilePart) -> str | None:
    return document_names.find_document(part.key, part.source) or next(iter(file_parts.list_files(part.meta)), None)


def find_anchor(part: FilePart) -> str | None:
    """Return the headings or the record id in a part's key. A key that the file itself names is not an anchor."""
    return _cut_anchor(part.key, find_document(part))


def _cut_anchor(key: str | None, name: str | None) -> str | None:
    return key.removeprefix(name) if name and key and key.startswith(f"{name}#") else None


def list_clues(part: FilePart, document: str | None) -> list[Hashable]:
    """Return what may lead from an entry to the file that it was in: its text, its anchor and its file's name."""
    body = split_label(part)[1]
    name = str(document).rpartition("/")[2]
    anchor = _cut_anchor(part.key, document)
    return [hash(body), hash(body[:_CLUE_CHARS]), hash(body[-_CLUE_CHARS:]), anchor, name[-_CLUE_CHARS:]]


def list_distinctive(text: str) -> list[Words]:
    return list(filter(text_lines.is_distinctive, sentences.collect(text)))


class PastEntries:
    """An index of the texts that a project's facts once had. One scan serves all the files of an import."""

    def __init__(self, project: str) -> None:
        self._project = project
        self._read_until = ""
        self._by_identity: dict[bytes, dict[str, None]] = defaultdict(dict)
        self._outlived: dict[Words, dict[str, None]] | None = None
        self._outlived_texts: dict[str, str] | None = None
        self._clues_read_until = ""
        self._documents_by_clue: dict[Hashable, dict[str, None]] = defaultdict(dict)

    def __bool__(self) -> bool:
        return bool(self._by_identity)

    def refresh(self, tx: Tx) -> None:
        rows: Any = tx.execute(_RETIRED, (self._project, self._read_until))
        for retired_at, fact_id, *values in rows:
            self._by_identity[_hash_part(FilePart(*values))][fact_id] = None
            self._read_until = retired_at

    def read_clues(self, tx: Tx) -> dict[Hashable, dict[str, None]]:
        """Map each of `list_clues` to the files that once had such an entry, the latest last."""
        rows: Any = tx.execute(_RETIRED, (self._project, self._clues_read_until))
        for retired_at, _, *values in rows:
            self._clues_read_until = retired_at
            part = FilePart(*values)
            if name := find_document(part):
                for clue in list_clues(part, name):
                    self._documents_by_clue[clue].pop(name, None)
                    self._documents_by_clue[clue][name] = None
        return self._documents_by_clue

    def list_same(self, part: FilePart) -> list[str]:
        """Return the facts that had this text in a revision that is no longer current, oldest first."""
        return list(self._by_identity.get(_hash_part(part), ())) if self else []

    def read_outlived(self, tx: Tx, now: str) -> dict[str, str]:
        """Map the corrected and dismissed facts whose entries have left their files to the texts of those entries."""
        if self._outlived_texts is None:
            self._outlived_texts = {}
            for fact_id in sorted(entry_marks.list_marked(tx, ENTRY_GONE)):
                statement = None if histories.list_later(tx, fact_id) else read_statement(tx, fact_id, now)
                if statement is not None and statement.fact.project == self._project:
                    self._outlived_texts[fact_id] = statement.describe().last_read
        return self._outlived_texts

    def expire_outlived(self) -> None:
        self._outlived = None
        self._outlived_texts = None

    def list_outlived(self, tx: Tx, text: str, now: str) -> list[str]:
        """Return the facts of `read_outlived` that share a sentence or a value with a text."""
        if self._outlived is None:
            self._outlived = defaultdict(dict)
            for fact_id, last_read in self.read_outlived(tx, now).items():
                for words in (*list_distinctive(last_read), *record_values.collect_values(last_read)):
                    self._outlived[words][fact_id] = None
        if not self._outlived:
            return []
        holders = (self._outlived.get(words) for words in (*list_distinctive(text), *record_values.collect_cells(text)))
        return list(min(filter(None, holders), key=len, default=()))


def _hash_part(part: FilePart) -> bytes:
    return hashlib.blake2b(part.identify(), digest_size=16).digest()


def _list_originals(tx: Tx, first: Fact) -> Iterator[str]:
    """Yield the retracted facts that a fact is a copy of, latest first. Earlier versions recorded no link for that."""
    if first.valid_from == first.recorded_at or is_from_import(tx, first.id):
        return
    fact_id = first.id
    for _ in range(_UNDOS_MAX):
        original = query_value(tx, _ORIGINAL, (fact_id,))
        if original is None:
            return
        fact_id = str(original)
        yield fact_id


def is_from_import(tx: Tx, fact_id: str) -> bool:
    place: Any = tx.execute("SELECT log, idx FROM revision WHERE fact_id = ? AND number = 1", (fact_id,)).fetchone()
    return file_parts.is_bulk_entry(tx, *place)


def _is_corrected(tx: Tx, chain: list[list[Fact]], entry: Fact) -> bool:
    """Check whether a person rewrote a fact. Sentences that an import held back do not make it theirs."""
    last = chain[-1][-1]
    if (last.content, last.key) == (entry.content, entry.key):
        return False
    own = [edit for revisions in chain for edit in document_facts.list_user_edits(tx, revisions, restored=False)]
    if any((before.content, before.key) != (after.content, after.key) for before, after in own):
        return True
    return last.content != entry.content and not (last.meta or {}).get(HELD_BACK_KEY)


def _explain_dismissal(tx: Tx, last: Fact, entry: Fact, now: str) -> str:
    if last.retired_at is not None:
        return "it was retracted here"
    if not is_live(last, now) and last.valid_until != entry.valid_until:
        return "it was ended here"
    if holder := find_replacement(tx, last, now):
        return f"it was replaced here (fact {holder[-8:]})"
    return ""


def find_replacement(tx: Tx, fact: Fact, now: str) -> str | None:
    """Return the fact that a person stored under an imported fact's key."""
    if fact.key is None or not query_value(tx, _HAS_RIVAL, (fact.project, fact.key, fact.id, now)):
        return None
    holder_id = slots.find_current_id(tx, fact.project, fact.key, now)
    if holder_id is None or holder_id == fact.id:
        return None
    holder = lookup.read_history(tx, holder_id)[0]
    is_imported = find_document(to_part(holder)) or (holder.source and holder.source == fact.source)
    return None if is_imported or holder.valid_from < fact.valid_from or is_from_import(tx, holder_id) else holder_id


def _is_ended_by_import(tx: Tx, last: Fact) -> bool:
    if last.retired_at is None and (last.valid_until is None or last.revision == 1):
        return False
    is_ended_then = last.valid_until is not None and last.valid_until <= last.recorded_at
    place: Any = tx.execute(_LAST_ENTRY, (last.id, last.revision)).fetchone()
    if file_parts.is_import_entry(tx, *place):
        return last.retired_at is not None or is_ended_then
    if last.retired_at is not None or not is_ended_then or not to_part(last).is_section:
        return False
    latest = times.add_seconds(str(last.valid_until), seconds=_ENDED_NOW_SECONDS)
    return last.recorded_at <= latest and last.recorded_at < str(query_value(tx, _MARKED_SINCE))


def may_have_earlier_decisions(tx: Tx, fact_id: str) -> bool:
    """Check whether another version may be corrected or dismissed. This is far cheaper than reading them all."""
    return bool(histories.list_earlier(tx, fact_id) and query_value(tx, _HAS_TOUCHED_VERSION, (fact_id,)))


def list_earlier(tx: Tx, statement: StoredStatement, now: str) -> list[StoredStatement]:
    """Return the other versions of a statement, oldest first."""
    fact_id = statement.fact.id
    others = [one for one in histories.list_versions(tx, fact_id) if one != fact_id]
    return [found for one in others[-VERSIONS_READ_MAX:] if (found := read_statement(tx, one, now))]
