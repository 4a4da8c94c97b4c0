"""Indexes of the texts that a project's facts once had. One scan serves all the files of an import."""

import hashlib
from collections import defaultdict
from collections.abc import Hashable
from typing import Any, NamedTuple

from cortex.db.connect import Tx
from cortex.documents.entries import statements
from cortex.documents.entries.pairing import CANDIDATES_MAX
from cortex.documents.stored import file_parts
from cortex.documents.stored.file_parts import FilePart
from cortex.memory.erasure import record_values
from cortex.memory.facts import lookup, text_lines
from cortex.memory.facts.text_lines import Words
from cortex.memory.versions import histories

_PROJECT = "(SELECT id FROM project WHERE name = ?)"
_RETIRED = (
    f"SELECT r.retired_at, r.fact_id, {file_parts.COLUMNS} FROM revision AS r"
    f" WHERE r.project_id = {_PROJECT} AND r.retired_at > ? ORDER BY r.retired_at"
)
# The first revisions of the facts that a person may have dismissed. `n` is the latest revision.
_DISMISSED = (
    f"SELECT r.fact_id, {file_parts.COLUMNS} FROM revision AS r INDEXED BY revision_retired CROSS JOIN revision AS n"
    " ON n.fact_id = r.fact_id AND n.number = (SELECT max(number) FROM revision WHERE fact_id = r.fact_id)"
    f" WHERE r.project_id = {_PROJECT} AND r.retired_at IS NOT NULL AND r.number = 1 AND (n.retired_at IS NOT NULL"
    f" OR n.valid_until IS NOT NULL AND NOT ({file_parts.build_is_import_sql('n.log', 'n.idx')}))"
)
_CLUE_CHARS = 24


class DismissedEntry(NamedTuple):
    """An entry whose fact a person retracted, ended or replaced. `words` are its lines, or a row's values."""

    part: FilePart
    body: str
    words: frozenset[Words]
    reason: str


class PastEntries:
    """The revisions of a project that are no longer current. It is false if there are none."""

    def __init__(self, project: str) -> None:
        self._project = project
        self._read_until = ""
        self._by_identity: dict[bytes, dict[str, None]] = defaultdict(dict)
        self._clues_read_until = ""
        self._documents_by_clue: dict[Hashable, dict[str, None]] = defaultdict(dict)
        self._dismissed: list[DismissedEntry] | None = None
        self._dismissed_by_words: dict[Words, list[DismissedEntry]] = defaultdict(list)

    def __bool__(self) -> bool:
        return bool(self._by_identity)

    def refresh(self, tx: Tx) -> None:
        rows: Any = tx.execute(_RETIRED, (self._project, self._read_until))
        for retired_at, fact_id, *values in rows:
            self._by_identity[_hash_part(FilePart(*values))][fact_id] = None
            self._read_until = retired_at

    def list_same(self, part: FilePart) -> list[str]:
        """Return the facts that had this text in a revision that is no longer current, oldest first."""
        return list(self._by_identity.get(_hash_part(part), ())) if self else []

    def read_clues(self, tx: Tx) -> dict[Hashable, dict[str, None]]:
        """Map each of `list_clues` to the files that once had such an entry, the latest last."""
        rows: Any = tx.execute(_RETIRED, (self._project, self._clues_read_until))
        for retired_at, _, *values in rows:
            self._clues_read_until = retired_at
            part = FilePart(*values)
            if name := statements.find_document(part):
                for clue in list_clues(part):
                    self._documents_by_clue[clue].pop(name, None)
                    self._documents_by_clue[clue][name] = None
        return self._documents_by_clue

    def list_dismissed(self, tx: Tx, now: str) -> list[DismissedEntry]:
        """Return the dismissed entries that have not changed since. Messages repeat each other, and are left out."""
        if self._dismissed is not None:
            return self._dismissed
        self._dismissed = []
        rows: list[Any] = tx.execute(_DISMISSED, (self._project,)).fetchall()
        for fact_id, *values in rows:
            part = FilePart(*values)
            if part.thread is not None or not part.list_files() or _has_changed(tx, fact_id, part):
                continue
            statement = statements.read_statement(tx, fact_id, now)
            if statement is None or not statement.dismissal:
                continue
            body = statement.describe().last_read
            words = record_values.collect_values(body) if part.is_record else text_lines.collect_lines(body)
            self._dismissed.append(DismissedEntry(part, body, words, statement.dismissal))
            for each in words:
                self._dismissed_by_words[each].append(self._dismissed[-1])
        return self._dismissed

    def find_dismissed(self, tx: Tx, part: FilePart, now: str) -> DismissedEntry | None:
        """Find the dismissed entry that this one only repeats: with other columns, or as a part under a new heading."""
        if part.thread is not None or not self.list_dismissed(tx, now):
            return None
        body = statements.split_label(part)[1]
        words = record_values.collect_cells(body) if part.is_record else text_lines.collect_lines(body)
        holders = sorted(filter(None, map(self._dismissed_by_words.get, words)), key=len)
        candidates = (old for entries in holders for old in entries[-CANDIDATES_MAX:])
        return next((old for old in candidates if _is_repeat(part, words, old)), None)


def _has_changed(tx: Tx, fact_id: str, part: FilePart) -> bool:
    """Check whether an entry has a later version in its own file. One in another file may be an edited copy."""
    later = (lookup.read_history(tx, one) for one in histories.list_later(tx, fact_id))
    documents = (statements.find_document(statements.to_part(history[0])) for history in later if history)
    return statements.find_document(part) in documents and statements.is_continued(tx, fact_id)


def _is_repeat(part: FilePart, words: frozenset[Words], old: DismissedEntry) -> bool:
    if part.is_record != old.part.is_record:
        return False
    if not part.is_record:
        return words <= old.words and any(map(text_lines.is_distinctive, words))
    if statements.find_document(part) in old.part.list_files():  # the pairing has found it to be another row
        return False
    ids = {statements.find_anchor(part), statements.find_anchor(old.part)}
    if None not in ids and len(ids) > 1:
        return False
    is_specific = len(old.words) > 1 or any(map(text_lines.is_distinctive, old.words))
    return is_specific and old.words <= words


def list_clues(part: FilePart) -> list[Hashable]:
    """Return what may lead from an entry to the file that it was in: its text, its anchor and its file's name."""
    body = statements.split_label(part)[1]
    name = str(statements.find_document(part)).rpartition("/")[2]
    anchor = statements.find_anchor(part)
    return [hash(body), hash(body[:_CLUE_CHARS]), hash(body[-_CLUE_CHARS:]), anchor, name[-_CLUE_CHARS:]]


def _hash_part(part: FilePart) -> bytes:
    return hashlib.blake2b(part.identify(), digest_size=16).digest()
