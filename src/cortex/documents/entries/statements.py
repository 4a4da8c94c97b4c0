"""Reads what an entry was when it was last imported, and what a person has done to its fact since.

Both are derived from revisions and ledger entries, so they are also known for old and for synced facts.
"""

from collections.abc import Iterator
from pathlib import PurePosixPath
from typing import Any, NamedTuple

import msgspec

from cortex.base import times
from cortex.db.connect import Tx, query_value
from cortex.documents.entries import document_facts
from cortex.documents.entries.rule import Decision, Statement
from cortex.documents.formats import document_names
from cortex.documents.formats.items import Item
from cortex.documents.stored import file_parts
from cortex.documents.stored.file_parts import FilePart
from cortex.ledger.mark_entries import ENTRY_GONE, RESTATED
from cortex.memory.facts import lookup, marks
from cortex.memory.model import Fact, RevisionContent, get_git_state
from cortex.memory.versions import histories, slots
from cortex.ops import fields

# The `meta` key of a revision in which an earlier release left retracted sentences out of an entry.
HELD_BACK_KEY = "cortex.held_back"

# Before schema 15, an import that ended a section left no ledger entry. Such an end is recognized by its recorded time.
_MARKED_SINCE = "SELECT applied_at FROM migration WHERE number = 15"
_ENDED_NOW_SECONDS = 300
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
_UNDOS_MAX = 50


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
        label, body = split_label(to_part(self.entry))
        text = self.fact.content.removeprefix(label.rstrip()).lstrip() if label else self.fact.content
        return Statement(body, text, self.decision, self.has_lapsed)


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
    elif file_parts.is_marked(tx, RESTATED, fact_id):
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
    return statement.has_lapsed or marks.read_stored(tx, ENTRY_GONE, statement.fact.id) == 1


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
    name = find_document(part)
    return part.key.removeprefix(name) if name and part.key and part.key.startswith(f"{name}#") else None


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
