"""Protects a user's edits. Re-importing an unchanged part of a file must not undo a revision or removal."""

import hashlib
from collections import defaultdict
from collections.abc import Callable
from typing import Any

import msgspec
from msgspec import structs

from cortex.base import times
from cortex.base.system import random_bytes
from cortex.db.connect import Tx, query_value
from cortex.ingest.imports import document_facts
from cortex.ledger.node_key import NodeKey
from cortex.memory import import_marks, lookup
from cortex.memory.changes import restored_facts
from cortex.memory.changes.restored_facts import RestoredFact
from cortex.memory.import_marks import FilePart
from cortex.memory.model import Fact, RevisionContent
from cortex.ops import fields

# Before schema 15, an import that ended a section left no ledger entry. Such an end is recognized by its recorded time.
_MARKED_SINCE = "SELECT applied_at FROM migration WHERE number = 15"
_ENDED_NOW_SECONDS = 300
_RETRACTED_AS_MISSING = (
    "SELECT 1 FROM revision AS r CROSS JOIN import_run AS i ON i.project_id = r.project_id AND i.log = r.retired_log"
    " WHERE r.fact_id = ? AND r.number = ? AND i.format = 'ended'"
    " AND r.retired_idx BETWEEN i.idx - i.position AND i.idx - 1"
)
_IN_PROJECT = "r.project_id = (SELECT id FROM project WHERE name = ?)"


class UserDecisions:
    """A lookup of the user's decisions about the parts of the imported files."""

    def __init__(self, key: NodeKey, actor: str) -> None:
        self._key, self._actor = key, actor
        # Maps (project, hash of a part) to the facts that had that text in a revision that is no longer current.
        self._retired: dict[tuple[str, bytes], list[str]] = defaultdict(list)
        self._read_until: dict[str, str] = {}

    def check(
        self, tx: Tx, all_new: list[RevisionContent], now: str, read_as_before: Callable[[int], RevisionContent | None]
    ) -> list[RevisionContent | str]:
        """Return, for each part, the fact to store or the reason to skip it.

        `read_as_before` returns the fact that earlier Cortex versions built for the part at a position, if it differs.
        """
        secret = import_marks.derive_secret(self._key) if query_value(tx, "SELECT 1 FROM forgotten_part") else None
        read: set[str] = set()
        used_keys = _find_used_keys(tx, all_new)

        def judge(new: RevisionContent) -> RevisionContent | str | None:
            if new.project not in read:
                self._read_retired(tx, new.project)
                read.add(new.project)
            if not (secret or self._retired or new.key in used_keys):
                return None
            marks = import_marks.compute_marks(secret, _to_file_part(new)) if secret else []
            if any(import_marks.find_forgotten(tx, mark, new.project) for mark in marks):
                return "it was forgotten here"
            return self._find_decision(tx, new, now)

        results = []
        for position, new in enumerate(all_new):
            result = judge(new)
            if result is None and (former := read_as_before(position)):
                result = reason if isinstance(reason := judge(former), str) else None
            is_open = result is None or restored_facts.is_known(tx, new, now, self._actor)
            results.append(new if is_open or result is None else result)
        return results

    def clear_marks(self, tx: Tx, all_new: tuple[RevisionContent, ...]) -> None:
        if secret := import_marks.derive_secret(self._key):
            for new in all_new:
                for mark in import_marks.compute_marks(secret, _to_file_part(new)):
                    rows = [(mark, fact_id) for fact_id in import_marks.find_forgotten(tx, mark, new.project)]
                    tx.executemany("DELETE FROM forgotten_part WHERE mark = ? AND fact_id = ?", rows)

    def _read_retired(self, tx: Tx, project: str) -> None:
        rows: Any = tx.execute(
            f"SELECT r.retired_at, r.fact_id, {import_marks.COLUMNS} FROM revision AS r"
            f" WHERE {_IN_PROJECT} AND r.retired_at > ? ORDER BY r.retired_at",
            (project, self._read_until.get(project, "")),
        )
        for retired_at, fact_id, *values in rows:
            self._retired[project, _hash_part(FilePart(*values))].append(fact_id)
            self._read_until[project] = retired_at

    def _find_decision(self, tx: Tx, new: RevisionContent, now: str) -> RevisionContent | str | None:
        retired = self._retired.get((new.project, _hash_part(_to_file_part(new))), ()) if self._retired else ()
        fact_ids = dict.fromkeys(retired)
        histories = [history for fact_id in fact_ids if (history := lookup.read_history(tx, fact_id))]
        if isinstance(new, RestoredFact):  # A restored fact is identified by its id, not by its text.
            endings = restored_facts.derive_endings(new.origin_id, new.project)
            own = [history[-1] for history in histories if history[-1].id.endswith(endings)]
            is_retracted = own and not new.retracted and any(_is_withdrawn(tx, fact) for fact in own)
            return "it was retracted here" if is_retracted and all(fact.retired_at for fact in own) else None
        histories = [each for each in histories if any(_has_same_details(new, one, each[0]) for one in each)]
        if not histories:
            return _check_key_replaced(tx, new)
        history = max(histories, key=lambda each: (each[0].key == new.key, each[0].recorded_at))
        return _judge_history(tx, new, history, now)


def _judge_history(tx: Tx, new: RevisionContent, history: list[Fact], now: str) -> RevisionContent | str | None:
    """Return what follows for a part from the history of the fact that was stored from it earlier."""
    part = _to_file_part(new)
    last = history[-1]
    if _was_imported_since(tx, last):
        return None
    is_ended_by_import = _is_ended_by_import(tx, history)
    if last.retired_at is not None and not is_ended_by_import:
        return "it was retracted here"
    edits = document_facts.list_user_edits(tx, history)
    is_reworded = _to_file_part(last).identify() != part.identify() and any(
        _to_file_part(before).identify() != _to_file_part(after).identify() for before, after in edits
    )
    has_ended = last.valid_until is not None and last.valid_until <= now
    if has_ended and not is_ended_by_import and last.valid_until != new.valid_until:
        return "it was ended here"
    if is_reworded and (is_ended_by_import or (part.is_section and history[0].key != new.key)):
        return _repeat_revision(new, last)
    has_other_key = last.key != history[0].key and any(before.key != after.key for before, after in edits)
    has_other_details = bool(edits) and not _has_same_details(new, last, history[0])
    if is_ended_by_import or not (is_reworded or has_other_details or has_other_key):
        return _check_key_replaced(tx, new)
    return f"it was revised here (fact {last.id[-8:]})"


def _to_file_part(fact: Fact | RevisionContent) -> FilePart:
    meta = fields.as_stored(fact)["meta"] if isinstance(fact, Fact) else fact.meta
    return FilePart(fact.content, fact.key, fact.source, meta, fact.thread, fact.seq)


def _hash_part(part: FilePart) -> bytes:
    return hashlib.blake2b(part.identify(), digest_size=16).digest()


def _has_same_details(new: RevisionContent, fact: Fact, first: Fact) -> bool:
    """Compare the type and dates of a part with a revision. `first` is the first revision of that fact."""
    was_undated = fact.valid_from == first.recorded_at
    is_same_start = not new.dated or was_undated or new.valid_from == fact.valid_from
    return is_same_start and (new.type, new.valid_until) == (fact.type, fact.valid_until)


def _find_used_keys(tx: Tx, all_new: list[RevisionContent]) -> set[object]:
    """Return the keys of these parts that facts already have. One query serves the entire batch."""
    keys = msgspec.json.encode([(new.project, new.key) for new in all_new if new.key]).decode()
    rows = tx.execute(
        "SELECT j.value ->> 1 FROM json_each(?) AS j WHERE EXISTS (SELECT 1 FROM revision AS r"
        " WHERE r.project_id = (SELECT id FROM project WHERE name = j.value ->> 0) AND r.key = j.value ->> 1)",
        (keys,),
    )
    return {key for (key,) in rows}


def _list_key_values(tx: Tx, project: str, key: str | None) -> list[Any]:
    """List the first revisions of the facts with this key, newest first."""
    return tx.execute(
        "SELECT r.recorded_at, r.source, r.content, r.log, r.idx, r.fact_id FROM revision AS r"
        f" WHERE {_IN_PROJECT} AND r.key = ? AND r.number = 1 ORDER BY r.recorded_at DESC, r.id DESC",
        (project, key),
    ).fetchall()


def _is_imported(tx: Tx, row: Any, source: str | None) -> bool:
    return (source is not None and row[1] == source) or import_marks.is_bulk_entry(tx, row[3], row[4])


def _was_imported_since(tx: Tx, last: Fact) -> bool:
    """Check whether the part was imported with a different text after the decision. That cancels the decision."""
    decided_at = last.retired_at or last.recorded_at
    slot = _list_key_values(tx, last.project, last.key) if last.key else []
    return any(row[0] > decided_at and _is_imported(tx, row, last.source) for row in slot)


def _check_key_replaced(tx: Tx, new: RevisionContent) -> str | None:
    """Return a reason to skip the part if the user stored a newer value under its key."""
    slot = _list_key_values(tx, new.project, new.key) if new.key else []
    imported = next((row for row in slot if _is_imported(tx, row, new.source)), None)
    if imported is None or imported is slot[0] or imported[2] != new.content:
        return None
    return f"it was replaced here (fact {slot[0][5][-8:]})"


def _is_ended_by_import(tx: Tx, history: list[Fact]) -> bool:
    last = history[-1]
    if last.retired_at is None and last.valid_until is None:
        return False
    place: Any = tx.execute(
        "SELECT coalesce(retired_log, log), coalesce(retired_idx, idx) FROM revision WHERE fact_id = ? AND number = ?",
        (last.id, last.revision),
    ).fetchone()
    if import_marks.is_import_entry(tx, *place):
        return True
    if (
        last.retired_at is not None
        or last.valid_until is None
        or not _to_file_part(last).is_section
        or last.recorded_at >= str(query_value(tx, _MARKED_SINCE))
    ):
        return False
    return last.valid_until <= last.recorded_at <= times.add_seconds(last.valid_until, seconds=_ENDED_NOW_SECONDS)


def _is_withdrawn(tx: Tx, last: Fact) -> bool:
    """Check whether a fact was retracted, other than by an import that found its entry missing."""
    return last.retired_at is not None and not query_value(tx, _RETRACTED_AS_MISSING, (last.id, last.revision))


def _repeat_revision(new: RevisionContent, revised: Fact) -> RestoredFact:
    """Reapply the user's revision to an entry that moved or came back, since the entry's old fact is ended."""
    values = fields.as_stored(revised)
    edited = {name: values[name] for name in ("content", "type", "tags", "confidence")}
    last = structs.asdict(structs.replace(new, salt=random_bytes.take_random_block(), **edited))
    return RestoredFact(**last, origin_id=new.id, earlier=(new,), retracted=False, keep_ending=True)
