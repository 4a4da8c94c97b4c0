"""Changes to facts: insert, revise, retract, erase. Each change and its ledger entry share one transaction."""

import hashlib
from functools import lru_cache
from typing import Any, NamedTuple

import msgspec
from msgspec import structs

from cortex.base.ids import to_hex
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx, query_integer, query_value
from cortex.errors import Conflict, NotFound, RevisionConflict
from cortex.ledger.chain import EntryPosition, LogAppender
from cortex.ledger.encoding import compute_fact_digest
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.memory.changes import derived_data
from cortex.memory.facts import change_versions, lookup
from cortex.memory.gate import audience, unvouched
from cortex.memory.gate.time_view import TimeView, clamp_clock_step, compute_effective_now
from cortex.memory.index import full_text
from cortex.memory.model import GIT_META_KEY, PROPOSAL_KEY, Fact, RevisionContent, get_fact_fields, get_git_state
from cortex.memory.projects import projects
from cortex.memory.search import near_duplicates
from cortex.sessions.kept import captured

# After this many revisions, lookup keys move from the small indexes of recent rows into the main indexes.
SETTLED_TOGETHER = 2_000
# The number of revisions per group in the index of id suffixes. A flush writes one group. A lookup tries them all.
TAIL_GROUP_ROWS = 8_000

# An SQL condition on `revision` that covers both parts of the fingerprint index: recent rows and older rows.
FINGERPRINTED = "(is_recent = 1) IN (0, 1) AND retired_at IS NULL"
# True if a `retract` entry aliased `t` was undone.
IS_UNDONE = (
    "EXISTS (SELECT 1 FROM transactions AS u WHERE u.subject = t.subject AND u.kind = 'restore'"
    " AND u.parent = t.parent)"
)
_IS_TAKEN = f"SELECT 1 FROM revision WHERE {FINGERPRINTED} AND fingerprint = ?"


class Inserted(NamedTuple):
    """The result of an insert: the fact, its row ids, and whether it was a duplicate or created its project."""

    fact: Fact
    row_id: int
    project_id: int
    duplicate: bool
    new_project: bool


def insert(
    tx: Tx,
    log: LogAppender,
    new: RevisionContent,
    fingerprint: near_duplicates.TextFingerprint | None = None,
    *,
    adds_window: bool = True,
    by_meta: bool = False,
) -> Inserted:
    """Store a fact, unless it is a duplicate.

    `fingerprint` is the content's fingerprint, for finding near duplicates. If omitted, it is added after the commit.
    Without `adds_window`, the caller must pass a new turn to `dialogue_windows.add_turn`.

    A duplicate is a current fact with the same project, type, content, key, thread and seq. If the caller dated the new
    fact, the validity intervals must be equal too. Otherwise the existing fact must be valid now. A trusted author's
    fact is never a duplicate of an unvouched fact, because briefings would still set that fact apart. With
    `by_meta`, and always in a user's project, the existing fact must also have the new one's `meta` values.
    """
    new = date_from_recording(new, log.ts)
    existing_project = projects.find_number(tx, new.project)
    project_id = projects.create(tx, new.project) if existing_project is None else existing_project
    duplicate_key = compute_duplicate_key(project_id, new.type, new.key, new.thread, new.seq, new.content)
    existing = find_duplicate_row(tx, project_id, duplicate_key, new, log.ts, log.actor, by_meta=by_meta)
    if existing is not None:
        return Inserted(lookup.get_revision(tx, existing), existing, project_id, duplicate=True, new_project=False)
    tx.execute(INSERT_FACT, (new.id, project_id))
    position = log.add(
        "fact",
        subject=new.id,
        project=new.project,
        digest=compute_fact_digest(new.salt, get_fact_fields(new)),
        versioned=True,
    )
    row_id = _write_revision(
        tx, new, project_id, 1, None, position, log.actor, duplicate_key, fingerprint, adds_window=adds_window
    )
    fact = _make_fact(new, 1, position, log.actor)
    return Inserted(fact, row_id, project_id, duplicate=False, new_project=existing_project is None)


def find_duplicate(tx: Tx, new: RevisionContent, now: str, actor: str, *, by_meta: bool = False) -> str | None:
    project_id = projects.find_number(tx, new.project)
    if project_id is None:
        return None
    duplicate_key = compute_duplicate_key(project_id, new.type, new.key, new.thread, new.seq, new.content)
    if query_value(tx, _IS_TAKEN, (duplicate_key,)) is None:
        return None
    now = compute_effective_now(tx, now)
    existing = find_duplicate_row(tx, project_id, duplicate_key, new, now, actor, by_meta=by_meta)
    if existing is None:
        return None
    fact_id = query_value(tx, "SELECT fact_id FROM revision WHERE id = ?", (existing,))
    assert isinstance(fact_id, str)
    return fact_id


def revise(tx: Tx, log: LogAppender, new: RevisionContent, if_revision: int | None) -> Fact:
    return _make_fact(*add_revision(tx, log, new, if_revision), log.actor)


def add_revision(
    tx: Tx, log: LogAppender, new: RevisionContent, if_revision: int | None, *, may_restore: bool = False
) -> tuple[RevisionContent, int, EntryPosition]:
    """Revise a fact without building the result. Return the stored revision, its number and its ledger position.

    With `may_restore`, a retracted fact comes back. Its retraction stays, so `known_at` still shows the gap.
    """
    row_id, number, rev, project_id, is_retracted = _read_latest(tx, new.id, if_revision, may_be_retracted=may_restore)
    new = structs.replace(
        new, project=_read_project_name(tx, project_id)
    )  # the project may have been renamed in the meantime
    position = log.add(
        "restore" if is_retracted else "revise",
        subject=new.id,
        project=new.project,
        digest=compute_fact_digest(new.salt, get_fact_fields(new)),
        parent=rev,
        versioned=True,
    )
    fingerprint = near_duplicates.compute_fingerprint(new.content)
    passes_on = not is_retracted and derived_data.can_pass_on(tx, row_id, new)
    if not is_retracted:
        _retire(tx, row_id, position, keeps_entities=passes_on)
    duplicate_key = compute_duplicate_key(project_id, new.type, new.key, new.thread, new.seq, new.content)
    next_id = _write_revision(tx, new, project_id, number + 1, rev, position, log.actor, duplicate_key, fingerprint)
    if passes_on:
        derived_data.pass_on(tx, row_id, next_id)
    return new, number + 1, position


def retract(tx: Tx, log: LogAppender, fact_id: str, if_revision: int | None) -> Fact:
    row_id, _, rev, project_id, _ = _read_latest(tx, fact_id, if_revision)
    position = log.add("retract", subject=fact_id, project=_read_project_name(tx, project_id), parent=rev)
    _retire(tx, row_id, position)
    return lookup.get_revision(tx, row_id)


def erase(tx: Tx, log: LogAppender, fact_id: str, *, clears_caches: bool = True) -> tuple[int, EntryPosition]:
    """Delete the text, salt and index rows of every revision of a fact, and the reasons of votes on it.

    Return the number of revisions and the position of the ledger entry.
    """
    row = tx.execute("SELECT project_id, erased_at FROM fact WHERE id = ?", (fact_id,)).fetchone()
    if row is None or row[1] is not None:
        raise NotFound(f"no such fact: {fact_id}", "it may have been forgotten already", reason="unknown_fact")
    revisions = [r[0] for r in tx.execute("SELECT id FROM revision WHERE fact_id = ?", (fact_id,))]
    for number in revisions:
        derived_data.remove_revision(tx, number)
    tx.execute("DELETE FROM revision WHERE fact_id = ?", (fact_id,))
    tx.execute("DELETE FROM vote_reason WHERE fact = ?", (fact_id,))
    if clears_caches:
        change_versions.mark_forgotten(tx)
    position = log.add("erase", subject=fact_id, project=_read_project_name(tx, row[0]))
    # Set the id suffix (`tail`) now. Deleting revisions frees row ids, which delays the next `flush_recent`.
    tx.execute("UPDATE fact SET erased_at = ?, tail = ? WHERE id = ?", (position.ts, to_hex(fact_id)[::-1], fact_id))
    return len(revisions), position


def date_from_recording(new: RevisionContent, recorded_at: str) -> RevisionContent:
    """Make an undated fact valid from its recording time, even if the clock was set back in the meantime."""
    if new.dated or new.valid_from == recorded_at:
        return new
    # A commit's date does not make a section `dated`: it is still a duplicate of the same text from another clone.
    if new.meta and GIT_META_KEY in new.meta and get_git_state(msgspec.json.decode(new.meta)).get("date") == "commit":
        return new
    since = clamp_clock_step(new.valid_from, recorded_at)
    if new.valid_until is not None and new.valid_until <= since:
        return new
    return structs.replace(new, valid_from=since)


def _read_latest(
    tx: Tx, fact_id: str, if_revision: int | None, *, may_be_retracted: bool = False
) -> tuple[int, int, str, int, bool]:
    row = tx.execute(
        "SELECT id, number, rev, project_id, retired_at FROM revision WHERE fact_id = ? ORDER BY number DESC LIMIT 1",
        (fact_id,),
    ).fetchone()
    if row is None:
        raise NotFound(f"no such fact: {fact_id}", "it may have been forgotten", reason="unknown_fact")
    row_id, number, rev, project_id, retired_at = row
    if if_revision is not None and if_revision != number:
        raise RevisionConflict(
            f"fact {fact_id} is at revision {number}, not {if_revision}", "read it again, then retry"
        )
    if retired_at is not None and not may_be_retracted:
        raise Conflict(f"fact {fact_id} was retracted at {retired_at}", "`cortex retract ID --undo` brings it back")
    return row_id, number, rev, project_id, retired_at is not None


def _retire(tx: Tx, row_id: int, position: EntryPosition, *, keeps_entities: bool = False) -> None:
    tx.execute(
        "UPDATE revision SET retired_at = ?, retired_log = ?, retired_idx = ? WHERE id = ?",
        (position.ts, position.log, position.idx, row_id),
    )
    derived_data.retire_revision(tx, row_id, keeps_entities=keeps_entities)


def _write_revision(
    tx: Tx,
    new: RevisionContent,
    project_id: int,
    number: int,
    parent: str | None,
    position: EntryPosition,
    actor: str,
    duplicate_key: int,
    fingerprint: near_duplicates.TextFingerprint | None,
    *,
    adds_window: bool = True,
) -> int:
    tx.execute(INSERT_REVISION, make_revision_row(new, project_id, number, parent, position, actor, duplicate_key))
    turn = adds_window and new.thread is not None and new.seq is not None
    row_id = tx.last_insert_rowid()
    derived_data.index_revision(tx, row_id, turn=turn)
    if fingerprint is not None:
        near_duplicates.add(tx, row_id, project_id, fingerprint.minhashes)
    if row_id % SETTLED_TOGETHER == 0:
        flush_recent(tx)
    return row_id


def make_revision_row(
    new: RevisionContent,
    project_id: int,
    number: int,
    parent: str | None,
    position: EntryPosition,
    actor: str,
    duplicate_key: int,
) -> tuple[Any, ...]:
    """Return the values for INSERT_REVISION. The first two are also the values for INSERT_FACT."""
    return (
        new.id, project_id, number, position.rev, parent, *get_fact_fields(new), actor, position.ts, new.salt,
        position.log, position.idx, duplicate_key, compute_grams(new.content, new.key, new.tags),
    )  # fmt: skip


def flush_recent(tx: Tx) -> None:
    """Move the lookup keys of recent facts into the main indexes, in one batch (see db/DESIGN.md)."""
    near_duplicates.flush_recent_minhashes(tx)
    tx.execute(
        "UPDATE revision INDEXED BY revision_fingerprint SET is_recent = 0"
        " WHERE (is_recent = 1) = 1 AND retired_at IS NULL"
    )
    group = query_integer(tx, "SELECT coalesce(max(id), 0) FROM revision") // TAIL_GROUP_ROWS
    # Each row that passes between SQLite and Python waits for the GIL, so a busy server would hold the lock for long.
    recent = msgspec.json.decode(tx.execute("SELECT json_group_array(id) FROM fact WHERE tail = ''").get)
    tails = msgspec.json.encode({fact_id: to_hex(fact_id)[::-1] for fact_id in recent}).decode()
    tx.execute(
        "UPDATE fact SET tail = j.value, tail_group = ? FROM json_each(?) AS j WHERE fact.id = j.key", (group, tails)
    )


def _make_fact(new: RevisionContent, number: int, position: EntryPosition, actor: str) -> Fact:
    """Build the Fact that was just written, without reading it from the database."""
    return lookup.decode_fact(
        (new.id, new.project, *get_fact_fields(new), position.ts, None, number, actor, False, None, None, None)
    )


_COLUMNS = (
    "fact_id", "project_id", "number", "rev", "parent", *FACT_FIELDS, "actor", "recorded_at", "salt", "log", "idx",
    "fingerprint", "grams",
)  # fmt: skip
INSERT_FACT = "INSERT INTO fact (id, tail, project_id) VALUES (?, '', ?)"
INSERT_REVISION = (
    f"INSERT INTO revision (is_recent, {', '.join(_COLUMNS)}) VALUES (1, {', '.join('?' * len(_COLUMNS))})"
)


def compute_duplicate_key(
    project_id: int, kind: str, key: str | None, thread: str | None, seq: int | None, content: str
) -> int:
    text = content.encode()
    frame = _frame_common_labels if key is None and thread is None else _frame_labels
    joined = b"%b%d:%b" % (frame(project_id, kind, key, thread, seq), len(text), text)
    return int.from_bytes(hashlib.blake2b(joined, digest_size=8).digest(), "big", signed=True)


def _frame_labels(*labels: str | int | None) -> bytes:
    framed = b""
    for label in labels:
        framed += b"-" if label is None else b"%d:%b" % (len(text := str(label).encode()), text)
    return framed


# Most facts have only a project and a type. Keys and threads are not cached, since they may be forgotten.
_frame_common_labels = lru_cache(256)(_frame_labels)


def compute_grams(content: str, key: str | None, tags: str) -> str | None:
    """Return the value of the `grams` column, which indexes languages that are written without spaces."""
    return full_text.build_unspaced_grams(f"{content} {key or ''} {tags}")


# Cortex's own members of `meta` that lack the prefix `cortex.`. The second group is its own only in episodes.
_OWN_META = ("imported", "cortex4", captured.ORIGIN_KEY, captured.SESSION_KEY, captured.STATED_IN_KEY)
_EPISODE_META = ("episode", "pattern", "asked", "turn_prompts", "changes")
# Callers filter facts by `meta`, so a fact is no duplicate of one that lacks its fields.
# An import of a file revises the fields instead. Nor is it one of a fact that was learned from another message.
_HAS_LABELS = (
    f"NOT EXISTS (SELECT key, type, value FROM json_each(:meta) WHERE key NOT IN {_OWN_META}"
    f" AND NOT (r.type IN ('episode', 'pattern') AND key IN {_EPISODE_META})"
    " AND (key NOT GLOB 'cortex.*' OR key = 'cortex.learned_from')"
    """ AND :meta -> '$."cortex.import"' IS NULL"""
    " EXCEPT SELECT key, type, value FROM json_each(r.meta))"
)
# A proposal repeats only the same person's same proposal, and no other fact repeats one. A pin is asked for later.
_IS_SAME_PROPOSAL = " IS ".join(
    f"""json_remove({meta} -> '$."{PROPOSAL_KEY}"', '$.wants_pin')""" for meta in ("r.meta", ":meta")
)
# The API keys of a transaction's entries are recorded only at its end.
_IS_JUST_WRITTEN = "r.actor = :actor AND r.idx >= (SELECT size FROM ledger_log WHERE id = r.log)"


def find_duplicate_row(
    tx: Tx, project_id: int, duplicate_key: int, new: RevisionContent, now: str, actor: str, *, by_meta: bool
) -> int | None:
    """Return the row of the revision that `new` duplicates."""
    if query_value(tx, _IS_TAKEN, (duplicate_key,)) is None:
        return None
    visible, bindings = TimeView(as_of=None if new.dated else now).to_sql()
    dated = "AND r.valid_from = :valid_from" if new.dated else ""
    labelled = f"AND {_HAS_LABELS}" if new.meta and (by_meta or is_user_project(new.project)) else ""
    briefed = ""
    if new.type == audience.PREFERENCE and new.person is not None:
        is_own = audience.build_preference_sql(is_owner=new.person == audience.OWNER)
        briefed = f"AND ({audience.IS_ADMITTED_FOR} AND {is_own} OR {_IS_JUST_WRITTEN})"
    row_id = query_value(
        tx,
        "SELECT r.id FROM revision AS r INDEXED BY revision_fingerprint WHERE r.fingerprint = :fingerprint "
        f"AND {FINGERPRINTED} AND r.project_id = :project_id "
        "AND r.content = :content AND r.type = :type AND r.key IS :key AND r.thread IS :thread AND r.seq IS :seq "
        f"AND r.valid_until IS :valid_until {dated} {labelled} {briefed} AND {visible} AND {_IS_SAME_PROPOSAL} "
        f"AND (NOT {unvouched.APART} OR {unvouched.build_unvouched_sql(':actor')}) ORDER BY r.id LIMIT 1",
        {
            **bindings, "fingerprint": duplicate_key, "project_id": project_id, "content": new.content,
            "type": new.type, "key": new.key, "thread": new.thread, "seq": new.seq,
            "valid_until": new.valid_until, "valid_from": new.valid_from, "actor": actor, "meta": new.meta,
            "person": new.person,
        },
    )  # fmt: skip
    assert row_id is None or isinstance(row_id, int)
    return row_id


def _read_project_name(tx: Tx, project_id: int) -> str:
    name = query_value(tx, "SELECT name FROM project WHERE id = ?", (project_id,))
    assert isinstance(name, str)
    return name
