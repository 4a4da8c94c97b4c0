"""Intake of a peer's entries, in slices that are short enough for local writes to run in between."""

import time
from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import Any

from msgspec import Struct

from cortex.base import limits, times
from cortex.base.ids import to_hex
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx, query_integer, query_value
from cortex.errors import Corrupt, Invalid
from cortex.ledger import attribution, chain, checkpoint_signing
from cortex.ledger.attribution import KeySpan, UsedKey
from cortex.ledger.mark_entries import CONTINUED_BY, FROM_COMMIT, TEAM_VERSION
from cortex.ledger.node_key import NodeKey
from cortex.memory.changes import bulk_erase, derived_data, facts
from cortex.memory.erasure import forgotten_lines
from cortex.memory.erasure.erasure import ADOPTING_ACTOR
from cortex.memory.facts import change_versions, marks
from cortex.memory.facts.application_data import EDITED_AT
from cortex.memory.projects import projects
from cortex.sessions.learned.messages import LEARNED_FROM
from cortex.sync.exchange import foreign_log
from cortex.sync.exchange.foreign_log import CheckedRange, HashedLeaf, require
from cortex.sync.exchange.messages import LogRange, WireText
from cortex.sync.replication import placement, rule, settle

# Start no chunk that is expected to end later than this. It is half of 200 ms, to allow for slow chunks and the commit.
SLICE_SECONDS = 0.1
ENTRY_SECONDS = 0.0002
CHUNK_ENTRIES = 32
CHUNK_CHARS = 256 << 10
_EPOCH = "1970-01-01T00:00:00.000000Z"


class SliceResult(Struct, kw_only=True):
    """The outcome of one slice. `rest` is left for the next slice."""

    rest: list[CheckedRange] = []
    entries: int = 0
    erased: int = 0
    forks: list[str] = []
    refused: dict[str, str] = {}
    clocks_ahead: list[str] = []
    # True if another node read team files, possibly from an older clone.
    has_team_version: bool = False
    # The facts that were erased, retracted or continued. A removal may have to be applied to their other versions.
    versions: set[str] = set()
    # The new facts that may come from a file.
    imported: list[str] = []


def take_slice(
    tx: Tx,
    ranges: Sequence[CheckedRange],
    key: NodeKey,
    *,
    at: str,
    actor: str,
    api_key: str | None = None,
    seconds: float = SLICE_SECONDS,
) -> SliceResult:
    """Append the new entries in `ranges` and update the affected facts. A range that follows a gap is dropped.

    `at` is the wall-clock time. `key` and `actor` are used if this database must start a new origin. `api_key` is the
    id of the API key with which a device sent the ranges.
    """
    deadline = time.monotonic() + seconds
    writer = _SliceWriter(tx, key, at, None if api_key is None else attribution.read_key(tx, api_key, synced=True))
    for number, checked in enumerate(ranges):
        state = writer.admit(checked)
        if state is not None and state.active and checked.end > state.size:
            # This database is an old copy, and the original kept writing. Continue as a new node with the same history.
            checkpoint_signing.begin_origin(tx, state, key, at=at, actor=actor)
            state = chain.find_log(tx, state.origin)
        finished = state is None or writer.append_range(state, checked, deadline)
        if not finished or time.monotonic() >= deadline:
            writer.result.rest = list(ranges[number + finished :])
            break
    if writer.spans:
        checkpoint_signing.ensure_log(tx, key, at=at, actor=actor)
        attribution.append(tx, writer.spans, key)
    return writer.finish()


def _split_chunks(checked: CheckedRange, start: int) -> Iterator[list[HashedLeaf]]:
    chunk = []
    chars = 0
    for entry in checked.entries[start - checked.sent.start :]:
        chunk.append(entry)
        text = checked.sent.texts.get(entry.idx - checked.sent.start)
        chars += 0 if text is None else len(text.content)
        is_full = len(chunk) >= CHUNK_ENTRIES or chars >= CHUNK_CHARS or entry.idx + 1 == checked.end
        if is_full and entry.idx + 1 == entry.leaf.batch + entry.leaf.batch_n:
            yield chunk
            chunk = []
            chars = 0


class _SliceWriter:
    """The state of one slice's transaction."""

    def __init__(self, tx: Tx, key: NodeKey, at: str, api_key: UsedKey | None) -> None:
        self._key = key
        self.result = SliceResult()
        self.spans: list[KeySpan] = []
        self._api_key = api_key
        self._tx = tx
        self._clock_bound = times.add_seconds(at, seconds=limits.CLOCK_STEP_SECONDS)
        self._seen = _EPOCH
        self._renames = rule.Renames(tx)
        self._grown: set[str] = set()
        # Recomputing a fact reads all its entries. If it recurs in a later chunk, defer it until the slice ends.
        self._settled: set[str] = set()
        self._deferred: set[str] = set()

    @cached_property
    def _incarnations(self) -> dict[str, str]:
        rows: Any = self._tx.execute("SELECT substr(origin, -16), origin FROM ledger_log")
        return dict(rows)

    def admit(self, checked: CheckedRange) -> chain.LogState | None:
        """Return the log that the range continues, or None for a gap, a fork or a rejected range."""
        origin = checked.sent.origin
        state = chain.find_log(self._tx, origin) or foreign_log.build_empty_state(checked.sent)
        if checked.sent.start > state.size:
            return None
        if foreign_log.is_fork(self._tx, state, checked):
            self.result.forks.append(origin)
            return None
        try:
            foreign_log.check_continuation(self._tx, state, checked)
            self._check_writer(state, checked)
        except (Invalid, Corrupt) as error:
            self.result.refused[origin] = error.message[: limits.FINDING_SAID_CHARS]
            return None
        return state

    def _check_writer(self, state: chain.LogState, checked: CheckedRange) -> None:
        if state.active and checked.end > state.size:
            require(
                checked.signed and checked.signed.size > state.size,
                "it extends this node's own log without a signature",
            )
        if not state.size:
            holder = self._incarnations.setdefault(state.incarnation, state.origin)
            require(holder == state.origin, "another origin has the same incarnation")

    def append_range(self, state: chain.LogState, checked: CheckedRange, deadline: float) -> bool:
        """Append chunks until the deadline, but at least one per slice. Return whether the range is complete."""
        first = state.size
        for chunk in _split_chunks(checked, state.size):
            if self.result.entries and time.monotonic() + len(chunk) * ENTRY_SECONDS >= deadline:
                break
            state = foreign_log.append_entries(self._tx, state, chunk)
            self._apply_chunk(state.id, checked.sent, chunk)
        self._record_api_keys(checked.sent, first, state.size - 1)
        foreign_log.store_note(self._tx, state, checked)
        if state.ts > self._clock_bound:
            self.result.clocks_ahead.append(state.origin)
        return state.size >= checked.end

    def _record_api_keys(self, sent: LogRange, first: int, last: int) -> None:
        """Record the API keys of new entries: the sender's own key, or the keys that a member or hub reports."""
        reported = [(one.first, one.last, UsedKey(one.id, one.name, one.synced)) for one in sent.keys]
        first = max(first, 1)  # the first entry of a log changes no fact
        for start, end, api_key in reported if self._api_key is None else [(first, last, self._api_key)]:
            if max(start, first) <= min(end, last):
                self.spans.append(KeySpan(sent.origin, max(start, first), min(end, last), api_key))
                first = end + 1

    def _apply_chunk(self, log: int, sent: LogRange, chunk: list[HashedLeaf]) -> None:
        leaves = [entry.leaf for entry in chunk]
        if renamed := {str(leaf.subject) for leaf in leaves if leaf.kind == "rename"}:
            self._renames = rule.Renames(self._tx)
            placement.settle_projects(self._tx, renamed, self._renames)
        if len(erased := [str(leaf.subject) for leaf in leaves if leaf.kind == "erase"]) > 1:
            bulk_erase.drop_segments(self._tx, erased)
        touched = {str(entry.leaf.subject) for entry in chunk if self._apply_entry(log, sent, entry)}
        settle.settle_facts(self._tx, touched - self._settled, self._renames)
        self._deferred |= touched & self._settled
        self._settled |= touched
        self._seen = max([self._seen, *(leaf.ts for leaf in leaves if leaf.ts <= self._clock_bound)])
        self.result.entries += len(chunk)

    def _apply_entry(self, log: int, sent: LogRange, entry: HashedLeaf) -> bool:
        """Store or erase the entry's revision. Return whether its fact needs to be recomputed."""
        leaf = entry.leaf
        place = entry.idx - sent.start
        if leaf.kind in {"erase", "retract"}:
            self.result.versions.add(str(leaf.subject))
        if leaf.kind == "erase" or place in sent.gone:
            fact_id = str(leaf.subject)
            at = sent.gone.get(place, leaf.ts)
            forgotten_lines.hash_forgotten(self._tx, self._key, [fact_id])
            self.result.erased += make_tombstone(self._tx, fact_id, str(leaf.project), at)
            return True
        if marks.is_mark(leaf.kind, leaf.subject) and leaf.digest:
            self.result.has_team_version |= str(leaf.subject).startswith((TEAM_VERSION, FROM_COMMIT))
            marked = marks.read_fact_id(bytes.fromhex(leaf.digest))
            if str(leaf.subject).startswith(CONTINUED_BY):
                self.result.versions.add(marked)
            name = "SELECT p.name FROM fact AS f JOIN project AS p ON p.id = f.project_id WHERE f.id = ?"
            change_versions.mark_changed(self._tx, [str(query_value(self._tx, name, (marked,)) or leaf.project)])
        return self._store_revision(log, entry, sent.texts[place]) if leaf.rev else leaf.kind == "retract"

    def _store_revision(self, log: int, entry: HashedLeaf, text: WireText) -> bool:
        tx = self._tx
        fact_id = str(entry.leaf.subject)
        # One machine may have learned from a message while another changed it. Either can arrive first.
        if text.thread is not None and EDITED_AT in (text.meta or ""):
            self.result.versions.add(fact_id)
        elif entry.leaf.kind == "fact" and text.source and LEARNED_FROM in (text.meta or ""):
            self.result.versions.add(text.source)
        fact_row: Any = tx.execute("SELECT project_id, erased_at FROM fact WHERE id = ?", (fact_id,)).fetchone()
        if fact_row is None:
            entries = rule.read_entries(tx, fact_id)
            project = self._renames.derive_project(entries)
            project_id = projects.find_or_create(tx, project)
            tx.execute(facts.INSERT_FACT, (fact_id, project_id))
            _insert_revision(tx, log, entry, text, project_id, 1)
            self._grown.add(project)
            if text.source or text.meta:
                self.result.imported.append(fact_id)
            return len(entries) > 1
        if fact_row[1] is None:
            last = query_integer(tx, "SELECT coalesce(max(number), 0) FROM revision WHERE fact_id = ?", (fact_id,))
            _insert_revision(tx, log, entry, text, fact_row[0], last + 1)
        return True

    def finish(self) -> SliceResult:
        """Recompute the deferred facts. Update the cache versions and the latest time seen."""
        tx = self._tx
        settle.settle_facts(tx, self._deferred, self._renames)
        change_versions.mark_added(tx, self._grown)
        if self.result.erased:
            change_versions.mark_forgotten(tx)
        if self.result.entries:
            # Ignore a stored time beyond the clock bound. It was written while this machine's own clock was wrong.
            before = query_value(tx, "SELECT seen FROM member WHERE seen <= ?", (self._clock_bound,))
            tx.execute("UPDATE member SET seen = ?", (max(self._seen, str(before or "")),))
        return self.result


def _insert_revision(tx: Tx, log: int, entry: HashedLeaf, text: WireText, project_id: int, number: int) -> None:
    leaf = entry.leaf
    duplicate_key = facts.compute_duplicate_key(project_id, text.type, text.key, text.thread, text.seq, text.content)
    tx.execute(
        facts.INSERT_REVISION,
        (
            leaf.subject, project_id, number, leaf.rev, leaf.parent, *text[:-1], leaf.actor, leaf.ts,
            bytes.fromhex(text.salt), log, entry.idx, duplicate_key,
            facts.compute_grams(text.content, text.key, text.tags),
        ),
    )  # fmt: skip
    row_id = tx.last_insert_rowid()
    derived_data.index_revision(tx, row_id, turn=text.thread is not None and text.seq is not None)
    if row_id % facts.SETTLED_TOGETHER == 0:
        facts.flush_recent(tx)


def make_tombstone(tx: Tx, fact_id: str, project: str, at: str) -> bool:
    """Erase a fact, even an unknown one, and return whether any text was deleted. Call `settle_facts` afterwards."""
    fact_row: Any = tx.execute("SELECT project_id, erased_at FROM fact WHERE id = ?", (fact_id,)).fetchone()
    if fact_row is not None and fact_row[1] is not None:
        return False
    rows: list[Any] = tx.execute("SELECT id FROM revision WHERE fact_id = ?", (fact_id,)).fetchall()
    change_versions.mark_changed_by(tx, [row_id for (row_id,) in rows])
    for (row_id,) in rows:
        derived_data.remove_revision(tx, row_id)
        # Delete the row now. Otherwise, removing another current revision would put this one back in a dialogue window.
        tx.execute("DELETE FROM revision WHERE id = ?", (row_id,))
    reasons = tx.execute("DELETE FROM vote_reason WHERE fact = ? RETURNING 1", (fact_id,)).fetchall()
    deleted = bool(rows or reasons)
    number = projects.find_or_create(tx, project) if fact_row is None else fact_row[0]
    tx.execute(
        "INSERT INTO fact (id, tail, project_id, erased_at, scrubbed_at) VALUES (?1, ?2, ?3, ?4, ?5)"
        " ON CONFLICT (id) DO UPDATE SET tail = ?2, erased_at = ?4",
        (fact_id, to_hex(fact_id)[::-1], number, at, None if deleted else at),
    )
    tx.execute("INSERT OR IGNORE INTO awaited_erase VALUES (?)", (fact_id,))
    return deleted


def has_orphans(tx: Tx) -> bool:
    """Check whether a peer forgot facts for which no local log has an `erase` entry."""
    return query_value(tx, "SELECT 1 FROM awaited_erase") is not None


def adopt_orphans(tx: Tx, key: NodeKey, *, at: str, actor: str, api_key: str | None = None) -> int:
    """Write up to one batch of missing `erase` entries and return the count. Call this after a full sync with a peer.

    The node that forgot these facts may have been restored from a backup. Without the entries it would keep the texts.
    """
    rows: list[Any] = tx.execute(
        "SELECT f.id, p.name FROM awaited_erase AS a CROSS JOIN fact AS f ON f.id = a.fact_id"
        " JOIN project AS p ON p.id = f.project_id WHERE f.erased_at IS NOT NULL ORDER BY a.fact_id LIMIT ?",
        (limits.BATCH_FACTS_MAX,),
    ).fetchall()
    if not rows:
        return 0
    log = chain.LogAppender(checkpoint_signing.ensure_log(tx, key, at=at, actor=actor))
    for fact_id, project in rows:
        log.begin(at, ADOPTING_ACTOR if is_user_project(project) else actor)
        log.add("erase", subject=fact_id, project=project)
        log.end()
    state = log.flush(tx)
    checkpoint_signing.seal(tx, state, key)
    if api_key is not None:
        used = attribution.read_key(tx, api_key, synced=True)
        attribution.append(tx, [attribution.KeySpan(state.origin, log.opened.size, state.size - 1, used)], key)
    settle.settle_facts(tx, [fact_id for fact_id, _ in rows], rule.Renames(tx))
    return len(rows)
