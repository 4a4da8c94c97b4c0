"""Recognizes an edited copy of a dismissed section or paragraph, whether or not the original has left its file.

Files arrive in any order and in separate requests, so a move looks like a copy until its old file is read. Both keep
the dismissed sentences out. Only a move joins the histories, once the original is known to be gone.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from cortex.db.connect import Tx
from cortex.documents.entries import sentences, statements, versions
from cortex.documents.entries.statements import HELD_BACK_KEY, StoredStatement
from cortex.documents.formats import likeness
from cortex.ledger.chain import LogAppender
from cortex.memory.facts import file_parts, text_lines
from cortex.memory.facts.file_parts import FilePart
from cortex.memory.facts.text_lines import Words
from cortex.memory.versions import histories

# The number of dismissed entries that a new one is compared with.
_CANDIDATES_MAX = 8
_IS_HELD_BACK = f"""instr(n.meta, '"{HELD_BACK_KEY}"')"""
_PROJECT = "(SELECT id FROM project WHERE name = ?)"
# The first revisions of the facts that may have dismissed sentences. `n` is the latest revision.
_DISMISSED = (
    f"SELECT r.fact_id, {file_parts.COLUMNS} FROM revision AS r INDEXED BY revision_retired CROSS JOIN revision AS n"
    " ON n.fact_id = r.fact_id AND n.number = (SELECT max(number) FROM revision WHERE fact_id = r.fact_id)"
    f" WHERE r.project_id = {_PROJECT} AND r.retired_at IS NOT NULL AND r.number = 1"
    f" AND (n.retired_at IS NOT NULL OR {_IS_HELD_BACK}"
    f" OR n.valid_until IS NOT NULL AND NOT ({file_parts.build_is_import_sql('n.log', 'n.idx')}))"
)
_COPIES = (
    f"""SELECT n.meta ->> '$."{HELD_BACK_KEY}"', n.fact_id FROM revision AS r INDEXED BY revision_retired"""
    " CROSS JOIN revision AS n ON n.fact_id = r.fact_id AND n.number = 2"
    f" WHERE r.project_id = {_PROJECT} AND r.retired_at IS NOT NULL AND r.number = 1 AND {_IS_HELD_BACK}"
)


class Original(NamedTuple):
    """The statement that a text was taken from, and the sentences to leave out."""

    statement: StoredStatement
    dismissed: frozenset[Words]


class DismissedEntries:
    """An index of a project's dismissed entries by their sentences. It is false if there are none."""

    def __init__(self, tx: Tx, project: str, now: str) -> None:
        self._now = now
        self._by_sentence: dict[Words, list[str]] = defaultdict(list)
        rows: Any = tx.execute(_DISMISSED, (project,))
        for fact_id, *values in rows:
            if is_prose(part := FilePart(*values)):
                for words in statements.list_distinctive(statements.split_label(part)[1]):
                    self._by_sentence[words].append(fact_id)

    def __bool__(self) -> bool:
        return bool(self._by_sentence)

    def find_original(
        self, tx: Tx, part: FilePart, last_read: str, is_current: Callable[[Words], bool]
    ) -> Original | None:
        """Find the origin of the text that an entry has gained since `last_read`.

        A sentence that `is_current` in another fact is boilerplate or was stated again, so it does not count.
        """
        body = statements.split_label(part)[1]
        added = sentences.collect(body)
        if self._by_sentence.keys().isdisjoint(added):
            return None
        known = sentences.collect(last_read)
        added -= known
        clues = {words for words in added if words in self._by_sentence and not is_current(words)}
        counts = Counter(one for words in sorted(clues) for one in self._by_sentence[words][-_CANDIDATES_MAX:])
        for fact_id, _ in counts.most_common(_CANDIDATES_MAX):
            original = self.read_latest(tx, fact_id)
            if original is None or clues.isdisjoint(original.dismissed):
                continue
            if _resembles(part, sentences.remove(body, known), original.statement):
                held = (one for one in added & original.dismissed if one in clues or not text_lines.is_distinctive(one))
                return original._replace(dismissed=frozenset(held))
        return None

    def read_latest(self, tx: Tx, fact_id: str) -> Original | None:
        latest_id = (histories.list_versions(tx, fact_id) or [fact_id])[-1]
        statement = statements.read_statement(tx, latest_id, self._now)
        if statement is not None and statement.has_lapsed and HELD_BACK_KEY in (statement.fact.meta or ()):
            # Only a remnant continued the entry, and it has left the file. It may lack most of the dismissed sentences.
            statement = statements.read_statement(tx, fact_id, self._now)
        if statement is None:
            return None
        described = statement.describe()
        kept = sentences.collect("" if statement.dismissal else described.text)
        return Original(statement, sentences.collect(described.last_read) - kept)


def list_dismissed_sentences(tx: Tx, project: str, now: str) -> dict[Words, set[str | None]]:
    """Map the sentences that a person dismissed in a project's files to the keys of their entries."""
    entries = DismissedEntries(tx, project, now)
    keys = defaultdict(set)
    rows: list[Any] = tx.execute(_DISMISSED, (project,)).fetchall()
    for fact_id, *values in rows:
        if FilePart(*values).list_files() and (original := entries.read_latest(tx, fact_id)):
            for words in original.dismissed:
                keys[words].add(original.statement.entry.key)
    return dict(keys)


def is_prose(part: FilePart) -> bool:
    """Check for a section or a paragraph of a file. Rows and messages repeat each other without being copies."""
    return part.is_section or (part.thread is None and not part.is_record and bool(part.list_files()))


def _resembles(part: FilePart, text: str, original: StoredStatement) -> bool:
    label, body = statements.split_label(statements.to_part(original.entry))
    headings = {one.rpartition(" > ")[2].strip() for one in (label, part.split_label()[0])}
    return (bool(label) and len(headings) == 1) or likeness.are_alike(text, body)


def join_moved(tx: Tx, log: LogAppender, gone: Iterable[tuple[str, str]]) -> None:
    """Let their copies continue the facts, given with their projects, whose entries have left their files."""
    copies: dict[str, dict[object, str]] = {}
    for fact_id, project in gone:
        if project not in copies:
            rows: Any = tx.execute(_COPIES, (project,))
            copies[project] = dict(rows)
        copy_id = copies[project].get(fact_id)
        if copy_id and not (histories.list_later(tx, fact_id) or histories.list_earlier(tx, copy_id)):
            versions.continue_statement(tx, log, fact_id, copy_id, project)
