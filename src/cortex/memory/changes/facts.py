"""Changing facts: insert, revise, retract, erase. Each change and its ledger entry are one transaction."""

import hashlib
from functools import lru_cache
from typing import Any, NamedTuple

from msgspec import structs

from cortex.base.ids import plain
from cortex.db.connect import Tx, integer, value
from cortex.errors import Conflict, NotFound, RevisionConflict
from cortex.ledger.chain import EntryPosition, LogAppender
from cortex.ledger.encoding import fact_digest
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.memory import change_versions, lookup, projects, unvouched
from cortex.memory.changes import derived_data
from cortex.memory.model import Fact, RevisionContent, said_by
from cortex.memory.search import near_duplicates
from cortex.memory.time_view import TimeView, clamp_clock_step, effective_now
from cortex.retrieval.index import full_text

# After how many revisions what they are looked up by goes from the small indexes of the latest into the large ones.
SETTLED_TOGETHER = 2_000
# How many revisions share a group in the index of tails. A move writes the pages of one group; a lookup tries them all.
TAIL_GROUP_ROWS = 8_000

# Over `revision`: the rows in both parts of the index of fingerprints, the recent ones and the others.
FINGERPRINTED = "(is_recent = 1) IN (0, 1) AND retired_at IS NULL"


class Inserted(NamedTuple):
    """A fact with the numbers of its revision and project, whether it was there already, and whether that was not."""

    fact: Fact
    row_id: int
    project_id: int
    duplicate: bool
    new_project: bool


def insert(
    tx: Tx, log: LogAppender, new: RevisionContent, said: near_duplicates.TextFingerprint | None = None
) -> Inserted:
    """Store a fact, unless it is there already: then nothing changes.

    Near duplicates are found by `said`, which is of its content; without it, that follows after the commit.

    A duplicate has the same project, type, content, key, thread and seq, is believed, and covers the same time: the
    very interval when the caller dated it, else any that is open now. What a briefing sets apart is no duplicate for
    somebody whose facts it does not: it would stay apart, though they say the same.
    """
    new = date_from_recording(new, log.ts)
    known = projects.find_number(tx, new.project)
    project_id = projects.create(tx, new.project) if known is None else known
    mark = duplicate_key(project_id, new.type, new.key, new.thread, new.seq, new.content)
    existing = find_duplicate_row(tx, project_id, mark, new, log.ts, log.actor)
    if existing is not None:
        return Inserted(lookup.get_revision(tx, existing), existing, project_id, duplicate=True, new_project=False)
    tx.execute(INSERT_FACT, (new.id, project_id))
    placed = log.add(
        "fact", subject=new.id, project=new.project, digest=fact_digest(new.salt, said_by(new)), versioned=True
    )
    row_id = _write(tx, new, project_id, 1, None, placed, log.actor, mark, said)
    fact = _fact(new, 1, placed, log.actor)
    return Inserted(fact, row_id, project_id, duplicate=False, new_project=known is None)


def find_duplicate(tx: Tx, new: RevisionContent, now: str, actor: str) -> str | None:
    """The id of the fact that is there already, of which `new` by `actor` would be a duplicate."""
    project_id = projects.find_number(tx, new.project)
    if project_id is None:
        return None
    mark = duplicate_key(project_id, new.type, new.key, new.thread, new.seq, new.content)
    existing = find_duplicate_row(tx, project_id, mark, new, effective_now(tx, now), actor)
    if existing is None:
        return None
    found = value(tx, "SELECT fact_id FROM revision WHERE id = ?", (existing,))
    assert isinstance(found, str)
    return found


def revise(tx: Tx, log: LogAppender, new: RevisionContent, if_revision: int | None) -> Fact:
    """Replace what is believed of a fact by `new`; the revision before it stays readable in the history."""
    row_id, number, rev, project_id = _current(tx, new.id, if_revision)
    new = structs.replace(new, project=_name(tx, project_id))  # it may have been renamed since this was decided
    placed = log.add(
        "revise",
        subject=new.id,
        project=new.project,
        digest=fact_digest(new.salt, said_by(new)),
        parent=rev,
        versioned=True,
    )
    _retire(tx, row_id, placed)
    mark = duplicate_key(project_id, new.type, new.key, new.thread, new.seq, new.content)
    _write(tx, new, project_id, number + 1, rev, placed, log.actor, mark, near_duplicates.fingerprint(new.content))
    return _fact(new, number + 1, placed, log.actor)


def retract(tx: Tx, log: LogAppender, fact_id: str, if_revision: int | None) -> Fact:
    """End the belief in a fact; its history stays."""
    row_id, _, rev, project_id = _current(tx, fact_id, if_revision)
    placed = log.add("retract", subject=fact_id, project=_name(tx, project_id), parent=rev)
    _retire(tx, row_id, placed)
    return lookup.get_revision(tx, row_id)


def erase(tx: Tx, log: LogAppender, fact_id: str) -> tuple[int, EntryPosition]:
    """Delete text, salt and index rows of every revision, and the reasons of votes on them.

    Returns how many revisions there were and the ledger entry.
    """
    row = tx.execute("SELECT project_id, erased_at FROM fact WHERE id = ?", (fact_id,)).fetchone()
    if row is None or row[1] is not None:
        raise NotFound(f"there is no fact {fact_id}", "it may have been forgotten already")
    revisions = [r[0] for r in tx.execute("SELECT id FROM revision WHERE fact_id = ?", (fact_id,))]
    for number in revisions:
        derived_data.remove_revision(tx, number)
    tx.execute("DELETE FROM revision WHERE fact_id = ?", (fact_id,))
    tx.execute("DELETE FROM vote_reason WHERE fact = ?", (fact_id,))
    change_versions.mark_forgotten(tx)
    placed = log.add("erase", subject=fact_id, project=_name(tx, row[0]))
    # The number of its newest revision is free again, so that what moves with it must not wait for that number.
    tx.execute("UPDATE fact SET erased_at = ?, tail = ? WHERE id = ?", (placed.ts, plain(fact_id)[::-1], fact_id))
    return len(revisions), placed


def date_from_recording(new: RevisionContent, recorded_at: str) -> RevisionContent:
    """A fact without a date of its own is true from when it is recorded, though the clock stepped back before."""
    if new.dated or new.valid_from == recorded_at:
        return new
    since = clamp_clock_step(new.valid_from, recorded_at)
    if new.valid_until is not None and new.valid_until <= since:
        return new
    return structs.replace(new, valid_from=since)


def _current(tx: Tx, fact_id: str, if_revision: int | None) -> tuple[int, int, str, int]:
    row = tx.execute(
        "SELECT id, number, rev, project_id, retired_at FROM revision WHERE fact_id = ? ORDER BY number DESC LIMIT 1",
        (fact_id,),
    ).fetchone()
    if row is None:
        raise NotFound(f"there is no fact {fact_id}", "it may have been forgotten")
    row_id, number, rev, project_id, retired_at = row
    if if_revision is not None and if_revision != number:
        raise RevisionConflict(
            f"fact {fact_id} is at revision {number}, not {if_revision}", "read it again and decide anew"
        )
    if retired_at is not None:
        raise Conflict(f"fact {fact_id} was retracted at {retired_at}", "store it again if it is true after all")
    return row_id, number, rev, project_id


def _retire(tx: Tx, row_id: int, placed: EntryPosition) -> None:
    tx.execute(
        "UPDATE revision SET retired_at = ?, retired_log = ?, retired_idx = ? WHERE id = ?",
        (placed.ts, placed.log, placed.idx, row_id),
    )
    derived_data.retire_revision(tx, row_id)


def _write(
    tx: Tx,
    new: RevisionContent,
    project_id: int,
    number: int,
    parent: str | None,
    placed: EntryPosition,
    actor: str,
    mark: int,
    said: near_duplicates.TextFingerprint | None,
) -> int:
    tx.execute(INSERT_REVISION, revision_row(new, project_id, number, parent, placed, actor, mark))
    turn = new.thread is not None and new.seq is not None
    row_id = tx.last_insert_rowid()
    derived_data.index_revision(tx, row_id, turn=turn)
    if said is not None:
        near_duplicates.add(tx, row_id, project_id, said.marks)
    if row_id % SETTLED_TOGETHER == 0:
        flush_recent(tx)
    return row_id


def revision_row(
    new: RevisionContent, project_id: int, number: int, parent: str | None, placed: EntryPosition, actor: str, mark: int
) -> tuple[Any, ...]:
    """The values of INSERT_REVISION; the first two are those of INSERT_FACT."""
    return (
        new.id, project_id, number, placed.rev, parent, *said_by(new), actor, placed.ts, new.salt, placed.log,
        placed.idx, mark, grams(new.content, new.key, new.tags),
    )  # fmt: skip


def flush_recent(tx: Tx) -> None:
    """Put what the latest facts are looked up by into the large indexes, all of it together (db/DESIGN.md)."""
    near_duplicates.flush_recent_marks(tx)
    tx.execute(
        "UPDATE revision INDEXED BY revision_fingerprint SET is_recent = 0"
        " WHERE (is_recent = 1) = 1 AND retired_at IS NULL"
    )
    group = integer(tx, "SELECT coalesce(max(id), 0) FROM revision") // TAIL_GROUP_ROWS
    recent = [fact_id for (fact_id,) in tx.execute("SELECT id FROM fact WHERE tail = ''")]
    tails = sorted((plain(fact_id)[::-1], group, fact_id) for fact_id in recent)
    tx.executemany("UPDATE fact SET tail = ?, tail_group = ? WHERE id = ?", tails)


def _fact(new: RevisionContent, number: int, placed: EntryPosition, actor: str) -> Fact:
    """What was just written, as reading it back would give it."""
    return lookup.fact_of_row((new.id, new.project, *said_by(new), placed.ts, None, number, actor, False, None))


_COLUMNS = (
    "fact_id", "project_id", "number", "rev", "parent", *FACT_FIELDS, "actor", "recorded_at", "salt", "log", "idx",
    "fingerprint", "grams",
)  # fmt: skip
INSERT_FACT = "INSERT INTO fact (id, tail, project_id) VALUES (?, '', ?)"
INSERT_REVISION = (
    f"INSERT INTO revision (is_recent, {', '.join(_COLUMNS)}) VALUES (1, {', '.join('?' * len(_COLUMNS))})"
)


def duplicate_key(
    project_id: int, kind: str, key: str | None, thread: str | None, seq: int | None, content: str
) -> int:
    """What duplicates have in common, in 64 bits, by which they are looked up."""
    text = content.encode()
    frame = _frame_common_labels if key is None and thread is None else _frame_labels
    joined = b"%b%d:%b" % (frame(project_id, kind, key, thread, seq), len(text), text)
    return int.from_bytes(hashlib.blake2b(joined, digest_size=8).digest(), "big", signed=True)


def _frame_labels(*labels: str | int | None) -> bytes:
    framed = b""
    for label in labels:
        framed += b"-" if label is None else b"%d:%b" % (len(text := str(label).encode()), text)
    return framed


# Most facts have only a project and a type. Keys and threads are not kept here, since they may be forgotten.
_frame_common_labels = lru_cache(256)(_frame_labels)


def grams(content: str, key: str | None, tags: str) -> str | None:
    """What a fact has in the index's column for unspaced scripts."""
    return full_text.unspaced_grams(f"{content} {key or ''} {tags}")


def find_duplicate_row(tx: Tx, project_id: int, mark: int, new: RevisionContent, now: str, actor: str) -> int | None:
    """The row of the revision that `new` duplicates; `mark` is its `duplicate_key`."""
    if value(tx, f"SELECT 1 FROM revision WHERE {FINGERPRINTED} AND fingerprint = ?", (mark,)) is None:
        return None
    visible, bindings = TimeView(as_of=None if new.dated else now).condition()
    dated = "AND r.valid_from = :valid_from" if new.dated else ""
    found = value(
        tx,
        "SELECT r.id FROM revision AS r INDEXED BY revision_fingerprint WHERE r.fingerprint = :fingerprint "
        f"AND {FINGERPRINTED} AND r.project_id = :project_id "
        "AND r.content = :content AND r.type = :type AND r.key IS :key AND r.thread IS :thread AND r.seq IS :seq "
        f"AND r.valid_until IS :valid_until {dated} AND {visible} "
        f"AND (NOT {unvouched.APART} OR {unvouched.unvouched_sql(':actor')}) ORDER BY r.id LIMIT 1",
        {
            **bindings, "fingerprint": mark, "project_id": project_id, "content": new.content,
            "type": new.type, "key": new.key, "thread": new.thread, "seq": new.seq,
            "valid_until": new.valid_until, "valid_from": new.valid_from, "actor": actor,
        },
    )  # fmt: skip
    assert found is None or isinstance(found, int)
    return found


def _name(tx: Tx, project_id: int) -> str:
    name = value(tx, "SELECT name FROM project WHERE id = ?", (project_id,))
    assert isinstance(name, str)
    return name
