"""Copies each user in one transaction. No progress is stored: a later run compares the entries of both sides."""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import groupby
from typing import Any, NamedTuple

from msgspec import Struct, structs

from cortex.base import ids, limits, times
from cortex.base.plurals import format_count
from cortex.base.progress import Progress
from cortex.base.system import random_bytes
from cortex.db.connect import Tx, query_integer, query_value
from cortex.documents.stored import file_parts, import_runs
from cortex.errors import Conflict, Corrupt, TooLarge
from cortex.ledger import chain, mark_entries
from cortex.ledger.chain import EntryPosition
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.memory.changes import derived_data, facts
from cortex.memory.changes.derived_data import EXTRACT
from cortex.memory.facts.application_data import MESSAGE_TYPE
from cortex.memory.index import vector_store
from cortex.memory.updates import tables as links
from cortex.postgres import saved_responses, signing
from cortex.postgres.copying.source import SourceUsers
from cortex.postgres.loading import ALL_PARTS
from cortex.postgres.store import USER_BYTES_MAX, PostgresStore
from cortex.postgres.tables import PROJECT_ID
from cortex.postgres.working_copy import WorkingCopy
from cortex.sync.replication.rule import MergeEntry

_CATCH_UP_HINT = "stop all writes to the source, then run again with --catch-up, which also applies its erasures"
_NAMED_IDS_MAX = 20

_KEPT_COLUMNS = (*FACT_FIELDS, "fact_id", "number", "actor", "salt", "grams")
_NEW_COLUMNS = ("project_id", "rev", "parent", "recorded_at", "log", "idx", "fingerprint")
_READ_REVISION = f"SELECT {', '.join(_KEPT_COLUMNS)} FROM revision WHERE rev = ?"
_INSERT_REVISION = (
    f"INSERT INTO revision ({', '.join(_KEPT_COLUMNS + _NEW_COLUMNS)})"
    f" VALUES ({', '.join('?' * len(_KEPT_COLUMNS + _NEW_COLUMNS))})"
)
_RETIRE = (
    "UPDATE revision SET retired_at = ?, retired_log = ?, retired_idx = ? WHERE rev = ? AND retired_at IS NULL"
    " RETURNING id"
)
# Row ids and `rev` differ between the two databases.
_SAME_REVISION = "revision_id = (SELECT id FROM revision WHERE fact_id = ? AND number = ?)"


class FailedUser(Struct, frozen=True):
    """A user of whom PostgreSQL lacks some or all changes."""

    project: str
    error: str
    hint: str


class CopyReport(Struct, kw_only=True):
    """The numbers of users, and of the messages and missing vectors that this run has added."""

    users: int
    copied: int = 0
    already_copied: int = 0
    messages: int = 0
    pending_vectors: int = 0
    failed: list[FailedUser] = []
    notes: list[str] = []

    @property
    def exit_code(self) -> int:
        return int(bool(self.failed))


class _Added(NamedTuple):
    messages: int
    pending_vectors: int


class UserCopier:
    """One run. With `catches_up`, it also updates the users who have changed only in the source since their copy.

    That is not the default, because an operator may have erased the source's users precisely because they are copied.
    """

    def __init__(self, source: SourceUsers, store: PostgresStore, *, catches_up: bool) -> None:
        self._source = source
        self._store = store
        self._catches_up = catches_up
        self._model = self._choose_model()

    async def copy_all(self, progress: Progress) -> CopyReport:
        source = self._source
        report = CopyReport(users=len(source.projects))
        for done, project in enumerate(source.projects):
            progress(done, report.users, "users")
            await asyncio.sleep(0)  # receive the cancellation after Ctrl-C
            try:
                added = await self._copy_user(project)
            except (Conflict, Corrupt, TooLarge) as error:
                report.failed.append(FailedUser(project, error.message, error.hint))
                continue
            if added is None:
                report.already_copied += 1
                continue
            report.copied += 1
            report.messages += added.messages
            report.pending_vectors += added.pending_vectors
        report.notes += self._list_notes(report)
        for project in source.end_snapshot():
            report.failed.append(FailedUser(project, "the user changed in the source during this run", _CATCH_UP_HINT))
        return report

    def _choose_model(self) -> tuple[str, int] | None:
        """Return the model whose vectors are reused. Without an embedder, assume that the hosts keep the source's."""
        [(stored_name,)] = self._store.connections.fetch("SELECT embedder FROM cortex.store", ())
        model: tuple[str, int] | None = self._source.tx.execute(
            "SELECT name, dimension FROM embedder WHERE name = ifnull(?, name) ORDER BY id DESC LIMIT 1",
            (stored_name or self._store.embedder.name,),
        ).get
        if model is not None and self._source.projects:
            self._store.vectors.claim_model(*model)
        return model

    async def _copy_user(self, project: str) -> _Added | None:
        entries = self._source.list_entries(project)
        query = "SELECT subject, kind, digest FROM cortex.entry WHERE project = %s AND idx > 0 ORDER BY idx"
        if not _list_missing(entries, self._store.connections.fetch(query, (project,))):
            return None
        transactions = self._store.transactions
        try:
            return await transactions.write(project, partial(self._fill, entries), ALL_PARTS, is_slow=True)
        finally:
            transactions.copies.discard_idle(0)

    async def _fill(self, entries: list[MergeEntry], copy: WorkingCopy) -> _Added | None:
        assert copy.row is not None, "the copy is loaded"
        tx = copy.tx
        stored = tx.execute("SELECT subject, kind, digest FROM transactions WHERE idx > 0 ORDER BY idx").fetchall()
        missing = _list_missing(entries, stored)
        if not missing:  # another run was faster
            return None
        own = sum(_is_change(subject, kind) for subject, kind, _ in stored)
        lacking = sum(_is_change(entry.subject, entry.kind) for entry in missing)
        total = sum(_is_change(entry.subject, entry.kind) for entry in entries)
        if lacking and own + lacking != total:
            raise _make_conflict(tx, missing, was_copied=lacking < total)
        if lacking and own and not self._catches_up:
            raise Conflict("the user has changed in the source since the copy", _CATCH_UP_HINT)
        with tx:  # An error must undo all of this, or the part before it would be committed.
            self._store.transactions.start_chain(copy, self._store.caller.actor, missing[0].ts)
            _replay_entries(self._source.tx, tx, copy.project, missing)
            if not lacking:  # The user's other rows may be newer than the source's.
                return _Added(0, 0)
            if copy.row.has_erasure and query_value(tx, "SELECT 1 FROM revision WHERE idx > ?", (len(stored),)):
                raise Conflict(
                    "the user had an erasure on PostgreSQL, which may concern texts that only the source has",
                    _suggest_manual_merge(missing),
                )
            if copy.measure_bytes() >= USER_BYTES_MAX:
                raise TooLarge(
                    f"the user's memory exceeds {USER_BYTES_MAX >> 20} MiB", "erase their old messages in the source"
                )
            _copy_links(self._source.tx, tx)
            if self._model is not None:
                _copy_vectors(self._source.tx, tx, *self._model)
            self._copy_hashes(copy)
        if stored and any(entry.kind == "erase" for entry in missing):
            assert copy.connection is not None, "a write holds the user's lock"
            saved_responses.clear_responses(copy.connection, copy.project)
        count_messages = "SELECT count(*) FROM revision WHERE idx > ? AND number = 1 AND type = ?"
        return _Added(
            query_integer(tx, count_messages, (len(stored), MESSAGE_TYPE)),
            query_integer(tx, "SELECT count(*) FROM pending WHERE task <> ?", (EXTRACT,)),
        )

    def _copy_hashes(self, copy: WorkingCopy) -> None:
        """Keep forgotten texts blocked. The secret can change, because the source has every erasure of this user."""
        if hashes := self._source.list_hashes(copy.project):
            assert copy.row is not None, "the copy is loaded"
            assert self._source.hash_secret is not None, "a source with hashes has a key"
            copy.tx.executemany("INSERT OR IGNORE INTO forgotten_part VALUES (?, ?)", hashes)
            secret = signing.encrypt_hash_secret(self._store.transactions.seed, self._source.hash_secret)
            copy.row = structs.replace(copy.row, hash_secret=secret)

    def _list_notes(self, report: CopyReport) -> Iterator[str]:
        source = self._source
        if report.pending_vectors:
            yield (
                f"the source lacks {format_count(report.pending_vectors, 'vector')} of the hosts' embedding model;"
                " a host with that model computes a user's vectors after their first request"
            )
        for project, fact_id in source.list_disputed():
            yield f"{project}: fact {fact_id} is disputed or resolved as false; to hide it on PostgreSQL, retract it"
        yield (
            "not copied: votes, API keys, the record of which API key wrote what, and"
            f" {format_count(source.count_other_projects(), 'other project')}"
        )
        yield (
            f"{source.tx.filename} still holds the users' data, and an erasure on PostgreSQL does not reach it;"
            " after the switch, delete it and its backups, or erase its users"
        )


def _is_change(subject: object, kind: object) -> bool:
    """Check whether an entry can conflict. The record of an import and the mark of a user's erasure change no fact."""
    if kind != mark_entries.ENTRY_KIND:
        return True
    return str(subject).startswith(mark_entries.PREFIX) and not str(subject).startswith(mark_entries.USER_ERASED)


def _list_missing(entries: list[MergeEntry], stored: Iterable[tuple[Any, ...]]) -> list[MergeEntry]:
    """Return the entries that PostgreSQL lacks. The order matters only among the revisions of one fact or mark."""
    digests = defaultdict(list)
    for subject, kind, digest in stored:
        digests[subject, kind].append(digest)
    seen: Counter[tuple[str, str]] = Counter()
    missing = []
    for entry in entries:
        key = (entry.subject, entry.kind)
        if digests[key][seen[key] : seen[key] + 1] != [entry.digest]:
            missing.append(entry)
        seen[key] += 1
    return missing


def _suggest_manual_merge(missing: list[MergeEntry]) -> str:
    return (
        f"PostgreSQL lacks {format_count(len(missing), 'change')} since {missing[0].ts}; add through the user's view"
        " what they have not asked to erase, then ignore this error, because later runs cannot recognize those texts"
    )


def _make_conflict(tx: Tx, missing: list[MergeEntry], *, was_copied: bool) -> Conflict:
    """Refuse to merge, because the source's texts could be ones that the user has erased on PostgreSQL."""
    hint = _suggest_manual_merge(missing)
    if not was_copied:
        return Conflict("the user already has another history on PostgreSQL", hint)
    erased_ids = [entry.subject for entry in missing if entry.kind == "erase"]
    is_stored = "SELECT 1 FROM revision WHERE fact_id = ?"
    if ids := [fact_id for fact_id in erased_ids if query_value(tx, is_stored, (fact_id,))]:
        more = f" and {len(ids) - _NAMED_IDS_MAX} more" if len(ids) > _NAMED_IDS_MAX else ""
        hint = (
            f"PostgreSQL still has {format_count(len(ids), 'fact')} that the source forgot; on the user's view, repeat"
            f" that erasure or pass these ids to `forget`, then run again: {', '.join(ids[:_NAMED_IDS_MAX])}{more}"
        )
    return Conflict("the source and PostgreSQL each have changes that the other lacks", hint)


def _replay_entries(source: Tx, tx: Tx, project: str, entries: list[MergeEntry]) -> None:
    """Apply the entries with their original authors and times. The texts that the source has erased are skipped."""
    tx.execute("INSERT OR IGNORE INTO project (id, name) VALUES (?, ?)", (PROJECT_ID, project))
    appended = _append_entries(source, tx, project, entries)
    last_id = query_integer(tx, "SELECT ifnull(max(id), 0) FROM revision")
    for entry, parent, position in appended:
        if row := source.execute(_READ_REVISION, (entry.rev,)).fetchone():
            _insert_revision(tx, row, parent, position)
    if query_value(tx, "SELECT 1 FROM revision WHERE id > ?", (last_id,)):
        derived_data.index_revisions_after(tx, last_id)
    for entry, parent, position in appended:
        if entry.kind == "erase":
            _delete_revisions(tx, entry.subject)
        elif parent and (row_id := tx.execute(_RETIRE, (position.ts, position.log, position.idx, parent)).get):
            derived_data.retire_revision(tx, row_id)


def _copy_vectors(source: Tx, tx: Tx, name: str, dimension: int) -> None:
    """Complete the pending tasks for which the source has intact vectors of this model."""
    embedder = vector_store.ensure_embedder(tx, name, dimension)
    query = (
        f"SELECT part_start, part_end, scale, codes, {vector_store.SOUND} FROM vector WHERE {_SAME_REVISION}"
        " AND kind = ? AND embedder_id = (SELECT id FROM embedder WHERE name = ?)"
    )
    kind = vector_store.PASSAGE
    tasks: Any = tx.execute(
        "SELECT id, fact_id, number FROM pending JOIN revision ON id = revision_id WHERE task = ?", (kind,)
    )
    parts = {}
    for row_id, fact_id, number in tasks:
        rows: list[Any] = source.execute(query, (dimension, fact_id, number, kind, name)).fetchall()
        if rows and all(row[-1] for row in rows):
            parts[row_id] = [row[:-1] for row in rows]
    vector_store.insert(tx, embedder, kind, parts)
    tx.executemany("DELETE FROM pending WHERE task = ? AND revision_id = ?", [(kind, row_id) for row_id in parts])


def _copy_links(source: Tx, tx: Tx) -> None:
    """Take over the guesses about repeats and updates. Linking again could guess otherwise, and change a recall."""
    revisions: list[Any] = tx.execute(
        "SELECT id, fact_id, number FROM revision WHERE thread IS NULL OR key IS NOT NULL"
    ).fetchall()
    tx.execute("DELETE FROM fact_link; DELETE FROM fact_repeat; DELETE FROM link_queue")
    links.adopt_rules(tx)
    if links.has_old_links(source) or query_value(source, "SELECT 1 FROM link_progress WHERE name = 'unlinked_up_to'"):
        links.queue_again(tx, [row_id for row_id, *_ in revisions])
        return
    is_queued = f"SELECT 1 FROM link_queue WHERE task IN ({links.FRESH}, {links.BACKLOG}) AND {_SAME_REVISION}"
    links.queue_again(tx, [row[0] for row in revisions if query_value(source, is_queued, row[1:])])
    traits = source.executemany(f"SELECT ?, trait FROM revision_trait WHERE {_SAME_REVISION}", revisions)
    tx.executemany("INSERT OR REPLACE INTO revision_trait VALUES (?, ?)", traits)
    fact_ids = {(fact_id,) for _, fact_id, _ in revisions}
    repeats = source.executemany("SELECT * FROM fact_repeat WHERE fact_id = ?", fact_ids)
    tx.executemany("INSERT INTO fact_repeat VALUES (?, ?, ?)", repeats)
    updates = source.executemany("SELECT * FROM fact_link WHERE later = ?", fact_ids)
    tx.executemany("INSERT INTO fact_link VALUES (?, ?, ?, ?)", (row for row in updates if row[:1] in fact_ids))


def _append_entries(
    source: Tx, tx: Tx, project: str, entries: list[MergeEntry]
) -> list[tuple[MergeEntry, str | None, EntryPosition]]:
    """Return each entry with its new parent and position. A `rev` names its log, so every revision gets a new one."""
    state = chain.find_active_log(tx)
    assert state is not None, "the chain has started"
    log = chain.LogAppender(state)
    stored: Any = tx.execute("SELECT subject, rev FROM transactions WHERE rev IS NOT NULL ORDER BY idx")
    latest_revs: dict[str, str] = dict(stored)
    appended = []

    def identify_batch(entry: MergeEntry) -> tuple[str, str, bool]:
        return entry.ts, entry.actor, file_parts.is_import_entry(source, entry.log, entry.idx)

    for (ts, actor, is_import), batch in groupby(entries, identify_batch):
        log.begin(ts, actor)
        for entry in batch:
            if len(log.entries) == limits.LEDGER_BATCH_MAX - 1:  # an import needs one more entry
                log.split_batch()
            parent = latest_revs[entry.subject] if entry.kind in {"revise", "restore", "retract"} else None
            position = log.add(
                entry.kind,
                subject=entry.subject,
                project=project,
                digest=entry.digest,
                parent=parent,
                versioned=bool(entry.rev),
            )
            if position.rev is not None:
                latest_revs[entry.subject] = position.rev
            appended.append((entry, parent, position))
        if is_import:
            _record_import(tx, log, project)
        log.end()
    log.flush(tx)
    return appended


def _record_import(tx: Tx, log: chain.LogAppender, project: str) -> None:
    """End a batch as an import does. Otherwise the next import would take its changes for a person's decisions."""
    run = import_runs.ImportRun(
        id=ids.uuid7(times.to_micros(log.ts)), project=project, name="", format="copied", digest=b"",
        salt=random_bytes.take_random_block(), position=0, stored=0, duplicates=0, skipped=0, finished=True,
    )  # fmt: skip
    import_runs.advance(tx, log, run, ())


def _insert_revision(tx: Tx, row: tuple[Any, ...], parent: str | None, position: EntryPosition) -> None:
    kept = dict(zip(_KEPT_COLUMNS, row, strict=True))
    if parent is None:
        tx.execute(facts.INSERT_FACT, (kept["fact_id"], PROJECT_ID))
    duplicate_key = facts.compute_duplicate_key(
        PROJECT_ID, kept["type"], kept["key"], kept["thread"], kept["seq"], kept["content"]
    )
    new = (PROJECT_ID, position.rev, parent, position.ts, position.log, position.idx, duplicate_key)
    tx.execute(_INSERT_REVISION, row + new)


def _delete_revisions(tx: Tx, fact_id: str) -> None:
    rows: list[Any] = tx.execute("SELECT id FROM revision WHERE fact_id = ?", (fact_id,)).fetchall()
    for (row_id,) in rows:
        derived_data.remove_revision(tx, row_id)
    tx.execute("DELETE FROM revision WHERE fact_id = ?", (fact_id,))
