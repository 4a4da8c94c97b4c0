"""Journal commands for facts. They are plain data, so they have the same effect on every machine and on replay."""

from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import ClassVar

from msgspec import Struct, json, structs

from cortex.base import limits, times
from cortex.base.ids import shorten_id
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx, query_integer, query_value
from cortex.documents.stored import file_parts, import_runs
from cortex.errors import CortexError, Invalid, RevisionConflict
from cortex.ledger.chain import LogAppender
from cortex.ledger.mark_entries import LOST_ID_KEY, REPEATED
from cortex.memory.changes import bulk_insert, facts, merge_projects
from cortex.memory.changes.facts import Inserted
from cortex.memory.facts import lookup, marks
from cortex.memory.gate import gated
from cortex.memory.gate.audience import is_personal
from cortex.memory.gate.labels import has_state
from cortex.memory.gate.project_access import EVERYWHERE, ProjectAccess
from cortex.memory.gate.reader import make_reader
from cortex.memory.gate.time_view import TimeView, clamp_clock_step
from cortex.memory.model import (
    NEAREST_MAX,
    Audience,
    ChainFact,
    ChangedFact,
    ComparedBy,
    Fact,
    NearbyFact,
    RevisionContent,
    StoredFact,
    WrittenFact,
    get_fact_fields,
    make_stored_fact,
    make_written_fact,
)
from cortex.memory.ops.facts import replacing
from cortex.memory.projects import projects
from cortex.memory.search import dialogue_windows, near_duplicates
from cortex.memory.search.near_duplicates import TextFingerprint
from cortex.memory.versions import slots
from cortex.ops.journal import Command
from cortex.ops.operation import Order
from cortex.trust.admission import policy

STORED_COMPARED_MAX = 20

# A repeat within this time is taken for a retry, unless something else was written in between.
RETRY_SECONDS = 60

_LAST_WRITE = "SELECT ts FROM ledger_log WHERE active = 1 AND log = 'transactions'"
_HAS_VALUE = f"SELECT 1 {lookup.FROM} WHERE p.name = ? AND r.key = ? AND r.retired_at IS NULL"

# Retracted turns count too, since a query of the past still shows them.
_LAST_SEQ = (
    "SELECT ifnull(max(seq), -1) FROM revision"
    " WHERE project_id = (SELECT id FROM project WHERE name = ?) AND thread = ?"
)


@contextmanager
def name_position(number: int, *, is_batch: bool = True) -> Iterator[None]:
    try:
        yield
    except CortexError as error:
        if is_batch:
            add_position(error, number)
        raise


def add_position(error: CortexError, number: int) -> None:
    """Name the fact of a batch that caused an error. Long loops call this, because `name_position` is slower."""
    error.message = f"facts[{number}]: {error.message}"


class FactsStored(Command[list[StoredFact]], frozen=True, kw_only=True, tag="facts_stored"):
    """The command that stores the facts of one request atomically.

    `audience` goes into the response, and so do `compared_by` and `notes` when a single fact is stored. They are here
    because an idempotent request saves its response in the same transaction. `reach` holds the caller's project
    patterns. An error names other facts only if they are in those projects, and not in a `hidden` one.
    With a `proposer`, the facts of reviewed projects become that person's proposals. With `is_stated`, a duplicate is
    a new statement of its fact, which it is not in an import or a bulk load. With `by_meta`, new `meta` values
    make a new fact.
    """

    order: ClassVar[Order] = "gossip"

    facts: tuple[RevisionContent, ...]
    compared_by: ComparedBy | None = None
    notes: tuple[str, ...] = ()
    reach: tuple[str, ...] | None = None
    hidden: tuple[str, ...] = ()
    audience: Audience | None = None
    proposer: str | None = None
    is_stated: bool = False
    by_meta: bool = True

    def apply(self, tx: Tx, log: LogAppender) -> list[StoredFact]:
        for new in self.facts:
            if new.meta and LOST_ID_KEY in new.meta:
                from cortex.memory.versions.histories import record_lost_id  # few facts follow a restore

                record_lost_id(log, new.id, json.decode(new.meta).get(LOST_ID_KEY), new.project)
        if self.proposer is None:
            return self._store(tx, log)
        from cortex.trust.ops.admission import proposing  # most databases have only open projects

        matched = [new if self._may_change(tx, new) else self._match_key(tx, log, new) for new in self.facts]
        proposed = proposing.propose_facts(
            tx, matched, self.proposer, actor=log.actor, now=log.ts, by_meta=self.by_meta
        )
        stored = structs.replace(self, facts=proposed)._store(tx, log)  # noqa: SLF001 - a copy of this command
        return [
            structs.replace(one, notes=[*proposing.describe_waiting(tx, one, log.ts), *one.notes]) for one in stored
        ]

    def _store(self, tx: Tx, log: LogAppender) -> list[StoredFact]:
        if any(map(_lacks_number, self.facts)):
            numbered = structs.replace(self, facts=tuple(_number_turns(tx, self.facts)))
            return numbered._store(tx, log)  # noqa: SLF001 - a copy of this command
        # Bulk loads skip comparison and fingerprinting, for speed.
        store = self._store_bulk if len(self.facts) > STORED_COMPARED_MAX else self._store_compared
        return list(map(self._add_audience, self.facts, store(tx, log), strict=False))

    def _may_change(self, tx: Tx, new: RevisionContent) -> bool:
        """Check whether a duplicate may affect its fact. In a reviewed project, that needs a maintainer."""
        return self.proposer is None or not policy.is_reviewed(tx, new.project)

    def _match_key(self, tx: Tx, log: LogAppender, new: RevisionContent) -> RevisionContent:
        if not self.is_stated or new.thread is not None:
            return new
        return match_key(tx, log, new, may_revise=self._may_change(tx, new))

    def _insert(
        self, tx: Tx, log: LogAppender, new: RevisionContent, fingerprint: TextFingerprint, *, adds_window: bool
    ) -> Inserted:
        matched = self._match_key(tx, log, new)
        result = facts.insert(tx, log, matched, fingerprint, adds_window=adds_window, by_meta=self.by_meta)
        # A text with the same date, or at the same place in a thread, is the same statement.
        if result.duplicate and self.is_stated and not (new.dated or new.thread) and self._may_change(tx, new):
            return result._replace(fact=_record_repeat(tx, log, result.fact))
        return result

    def _add_audience(self, new: RevisionContent, fact: StoredFact) -> StoredFact:
        is_for_author = self.audience == "shared" and new.person is not None and is_personal(fact)
        return structs.replace(fact, audience="author" if is_for_author else self.audience)

    def _store_compared(self, tx: Tx, log: LogAppender) -> list[StoredFact]:
        fingerprints = [near_duplicates.compute_fingerprint(new.content) for new in self.facts]
        previous_holders = [slots.find_current_id(tx, new.project, new.key, log.ts) for new in self.facts]
        # Adding the windows after all turns indexes each only once. Ending a turn needs them to be up to date.
        adds_windows = any(new.replaces for new in self.facts)
        inserted = []
        ended = []
        for number, (new, fingerprint) in enumerate(zip(self.facts, fingerprints, strict=True)):
            with name_position(number, is_batch=len(self.facts) > 1):
                inserted.append(self._insert(tx, log, new, fingerprint, adds_window=adds_windows))
                ended.append(
                    self._replace_predecessors(tx, log, new, inserted[-1].fact.id, duplicate=inserted[-1].duplicate)
                )
        for one in inserted:
            if one.fact.seq is not None and not (adds_windows or one.duplicate):
                dialogue_windows.add_turn(tx, one.row_id)
        # Compare only after all inserts, so that facts in the same request are compared with each other.
        view = TimeView(as_of=log.ts)
        new_projects = {one.fact.project for one in inserted if one.new_project}
        answers = [
            make_stored_fact(
                fact,
                duplicate=duplicate,
                new_project=fact.project in new_projects,
                similar_to=near_duplicates.find_similar_to_stored(tx, fact, row_id, project_id, fingerprint, view),
                contradicts=near_duplicates.find_contradicting(tx, fact),
                personal=new.personal,
                slot_before=before,
                slot_now=slots.find_current_id(tx, fact.project, fact.key, log.ts),
            )
            for new, fingerprint, before, (fact, row_id, project_id, duplicate, _) in zip(
                self.facts, fingerprints, previous_holders, inserted, strict=True
            )
        ]
        answers = [_add_succession(tx, log, *pair) for pair in zip(answers, ended, strict=True)]
        if len(answers) != 1:
            return answers
        answer = _add_texts(tx, answers[0])
        if self.compared_by or self.notes:
            answer = structs.replace(answer, compared_by=self.compared_by, notes=[*answer.notes, *self.notes])
        return [answer]

    def _store_bulk(self, tx: Tx, log: LogAppender) -> list[StoredFact]:
        answers: list[StoredFact] = []
        results = bulk_insert.insert_all(tx, log, self.facts, by_meta=self.by_meta)
        try:
            answers.extend(_build_bulk_response(tx, log, one) for one in results)
        except CortexError as error:
            add_position(error, len(answers))
            raise
        for number, (new, answer) in enumerate(zip(self.facts, answers, strict=True)):
            if not (answer.duplicate or new.replaces) and new.key is None:
                continue
            with name_position(number):
                ended = self._replace_predecessors(tx, log, new, answer.id, duplicate=answer.duplicate)
            answers[number] = _add_succession(tx, log, answer, ended)
        return answers

    def _replace_predecessors(
        self, tx: Tx, log: LogAppender, new: RevisionContent, fact_id: str, *, duplicate: bool
    ) -> list[ChainFact]:
        """End the facts that a new fact replaces. If the previous value of its key was pinned, move the pin to it."""
        if duplicate and self._may_change(tx, new):
            file_parts.note_restated(tx, log, lookup.get_current(tx, fact_id))
        if not duplicate and new.key is not None and new.inherits_pin:
            marks.pass_pin_by_key(tx, log, fact_id, new.project)
        if not new.replaces:
            return []
        since = facts.date_from_recording(new, log.ts).valid_from
        now = clamp_clock_step(self.at, log.ts)
        fact = lookup.get_current(tx, fact_id)
        reach = ProjectAccess(self.reach, hidden=self.hidden)
        return replacing.end_replaced(
            tx, log, fact, new.replaces, since=since, now=now, reach=reach, passes_pin=new.inherits_pin
        )


def _add_succession(tx: Tx, log: LogAppender, fact: StoredFact, ended: list[ChainFact]) -> StoredFact:
    if not ended and fact.slot_before is None:
        return fact
    return structs.replace(
        fact, replaced=ended, pinned=marks.is_pinned(tx, log, fact.id), notes=_describe_gap(tx, fact)
    )


def _describe_gap(tx: Tx, fact: StoredFact) -> list[str]:
    """Return a note if a temporary value of a key cuts off one that would have lasted longer."""
    if fact.valid_until is None or fact.slot_before is None:
        return []
    earlier = lookup.get_current(tx, fact.slot_before)
    if earlier.valid_from > fact.valid_from or (earlier.valid_until or times.LAST) <= fact.valid_until:
        return []
    advice = f"To return to {shorten_id(earlier.id)} then, store its text again with this key, valid from that time."
    return [f"The key will have no value after {fact.valid_until}. {advice}"]


def _build_bulk_response(tx: Tx, log: LogAppender, result: bulk_insert.BulkResult) -> StoredFact:
    new = result.written
    if result.duplicate_of is None:
        shown = lookup.decode_row(
            (new.id, new.project, *get_fact_fields(new), log.ts, None, 1, log.actor, False, None, None, None)
        )
    else:
        shown = structs.asdict(lookup.get_revision(tx, result.duplicate_of))
    shown["duplicate"], shown["new_project"] = result.duplicate_of is not None, result.new_project
    if new.personal:
        shown["personal"] = list(new.personal)
    return StoredFact(**shown)


def _add_texts(tx: Tx, fact: StoredFact) -> StoredFact:
    def read(fact_ids: list[str]) -> list[NearbyFact]:
        # They are in the project that the caller has just written to.
        return gated.read_nearby(tx, make_reader("asked", None, EVERYWHERE).adapt_to(tx, (fact.project,)), fact_ids)

    if fact.slot_before is not None and fact.slot_before != fact.slot_now == fact.id:
        fact = structs.replace(fact, replaces=next(iter(read([fact.slot_before])), None))
    if fact.similar_to:
        fact = structs.replace(fact, nearest=read(fact.similar_to[:NEAREST_MAX]))
    return fact


def withdraw_learned(tx: Tx, log: LogAppender, changed: list[Fact]) -> None:
    """Withdraw the facts that were learned from these messages, which have just been edited or retracted."""
    ids = [fact.id for fact in changed if fact.thread is not None and is_user_project(fact.project)]
    if not ids:
        return
    from cortex.sessions.learned.messages import list_learned_ids  # imported late for fast start-up

    withdraw_facts(tx, log, list_learned_ids(tx, ids, with_kept=True))


def withdraw_facts(tx: Tx, log: LogAppender, fact_ids: Iterable[str]) -> None:
    """Retract learned facts, and restore those that they replaced."""
    from cortex.memory.messages import queries, rules
    from cortex.sessions.learned.messages import is_open, list_repeats  # imported late for fast start-up

    for fact_id in fact_ids:
        revisions = lookup.read_history(tx, fact_id)
        if not rules.is_withdrawable(revisions):
            continue
        open_spares(tx, log, [fact_id], leaving=[fact_id])
        log.split_batch()  # a hub would take several retractions in one batch for a bulk removal
        learned = revisions[-1]
        repeats = list_repeats(tx, [fact_id])
        if not any(map(is_open, repeats)):
            withdrawn = [fact for fact in repeats if rules.WITHDRAWN in (fact.meta or {})]
            for old in (old for fact in (learned, *withdrawn) for old in queries.list_replaced(tx, fact)):
                replacing.record_again(tx, log, rules.undo_replacement(lookup.read_history(tx, old.id), learned))
        # Without the flag, `learn` would take the retraction for the user's, and never store this text again.
        replacing.record_again(tx, log, rules.add_flag(learned, rules.WITHDRAWN))
        facts.retract(tx, log, fact_id, None)


def open_spares(tx: Tx, log: LogAppender, fact_ids: Collection[str], leaving: Collection[str] = ()) -> None:
    """Make the spares of these facts current that take the place of those in `leaving`, or have other labels."""
    from cortex.sessions.learned.messages import SPARE, list_needed_spares  # imported late for fast start-up

    for spare in list_needed_spares(tx, fact_ids, leaving):
        meta = {name: value for name, value in (spare.meta or {}).items() if name != SPARE}
        log.split_batch()
        replacing.record_again(tx, log, structs.replace(spare, valid_until=None, meta=meta))


def _retract_repeats(tx: Tx, log: LogAppender, changed: Fact) -> None:
    """Retract the repeats of a user's fact that was just retracted or corrected."""
    if changed.thread is not None or not is_user_project(changed.project):
        return
    from cortex.sessions.learned.messages import list_repeats  # imported late for fast start-up

    for repeat in list_repeats(tx, [changed.id]):
        if repeat.retired_at is None:
            log.split_batch()
            facts.retract(tx, log, repeat.id, None)


class Hiding(Struct, frozen=True):
    """The user's messages that a change hides, the records for those that are not hidden yet, and its notes."""

    message_ids: tuple[str, ...] = ()
    records: tuple[RevisionContent, ...] = ()
    notes: list[str] = []

    def apply(self, tx: Tx, log: LogAppender) -> list[str]:
        for start in range(0, len(self.records), limits.BATCH_FACTS_MAX):
            log.split_batch()
            bulk_insert.insert_all_unchecked(tx, log, self.records[start : start + limits.BATCH_FACTS_MAX])
        return self.notes


class FactRevised(Command[WrittenFact], frozen=True, kw_only=True, tag="fact_revised"):
    """The command that revises a fact if it is still at `if_revision`.

    With `is_unchanged`, it writes no revision and only ends the facts that this fact replaces.
    """

    order: ClassVar[Order] = "gossip"

    new: RevisionContent
    if_revision: int | None
    is_unchanged: bool = False
    reach: tuple[str, ...] | None = None
    hidden: tuple[str, ...] = ()
    hiding: Hiding = Hiding()

    def apply(self, tx: Tx, log: LogAppender) -> WrittenFact:
        slot = self.new.project, self.new.key, log.ts
        before = slots.find_current_id(tx, *slot)
        if not self.is_unchanged:
            facts.revise(tx, log, self.new, self.if_revision)
            if is_user_project(self.new.project):
                *_, previous, latest = lookup.read_history(tx, self.new.id)
                if previous.content != latest.content:
                    withdraw_learned(tx, log, [previous])
                    _retract_repeats(tx, log, previous)
        fact = lookup.get_current(tx, lookup.resolve(tx, self.new.id, EVERYWHERE, rewound=True))
        if self.is_unchanged and fact.revision != self.if_revision:
            raise RevisionConflict(f"fact {fact.id} is at revision {fact.revision}", "read it again")
        ended = []
        if self.new.replaces:
            now = clamp_clock_step(self.at, log.ts)
            ended = replacing.end_replaced(
                tx,
                log,
                fact,
                self.new.replaces,
                since=fact.valid_from,
                now=now,
                reach=ProjectAccess(self.reach, hidden=self.hidden),
            )
        answer = make_written_fact(
            fact, self.new.personal, slot_before=before, slot_now=slots.find_current_id(tx, *slot)
        )
        notes = [*self.hiding.apply(tx, log)]
        if has_state(fact, "proposed"):
            from cortex.trust.ops.admission.proposing import describe_waiting  # few facts are proposals

            notes += describe_waiting(tx, fact, log.ts)
        return structs.replace(answer, replaced=ended, pinned=marks.is_pinned(tx, log, fact.id), notes=notes)


class FactRetracted(Command[ChangedFact], frozen=True, kw_only=True, tag="fact_retracted"):
    """The command that retracts a fact."""

    order: ClassVar[Order] = "gossip"

    fact_id: str
    if_revision: int | None
    reach: tuple[str, ...] | None = None
    hidden: tuple[str, ...] = ()
    hiding: Hiding = Hiding()

    def apply(self, tx: Tx, log: LogAppender) -> ChangedFact:
        from cortex.memory.versions import versions  # imported late: a store does not need it

        current = lookup.get_current(tx, self.fact_id)
        before = slots.find_current_id(tx, current.project, current.key, log.ts)
        versions.end_shadowed(tx, log, self.fact_id)
        fact = facts.retract(tx, log, self.fact_id, self.if_revision)
        withdraw_learned(tx, log, [fact])
        _retract_repeats(tx, log, fact)
        now = slots.find_current_id(tx, fact.project, fact.key, log.ts)
        notes = replacing.describe_retraction(tx, fact, ProjectAccess(self.reach, hidden=self.hidden))
        notes += self.hiding.apply(tx, log)
        return ChangedFact(**structs.asdict(fact), slot_before=before, slot_now=now, notes=notes)


class Erased(Struct, frozen=True, kw_only=True):
    """The result of erasing a fact."""

    revisions: int
    entry: int
    at: str


class FactErased(Command[Erased], frozen=True, kw_only=True, tag="fact_erased"):
    """The command that deletes a fact's text, salt and index rows."""

    order: ClassVar[Order] = "gossip"

    fact_id: str
    # If set, all the text must be this person's.
    person_id: str | None = None

    def apply(self, tx: Tx, log: LogAppender) -> Erased:
        from cortex.memory.ops.facts.authors import require_own_text  # imported late: a store does not need it

        require_own_text(tx, self.person_id, [self.fact_id])
        revisions, placed = facts.erase(tx, log, self.fact_id)
        return Erased(revisions=revisions, entry=placed.idx, at=placed.ts)


class ProjectRenamed(Command[int], frozen=True, kw_only=True, tag="project_renamed"):
    """The command that renames a project and returns its number of facts.

    With `join`, it merges the project with an existing one that has the new name.
    """

    order: ClassVar[Order] = "gossip"

    old: str
    new: str
    join: bool = False

    def apply(self, tx: Tx, log: LogAppender) -> int:
        if is_user_project(self.old) or is_user_project(self.new):
            # Synced facts and followed files follow a rename, and erasing the user would miss the renamed facts.
            raise Invalid("cannot rename a project to or from a user's project", "export the facts and import them")
        if self.join:
            merge_projects.join(tx, self.old, self.new)
        projects.rename(tx, log, self.old, self.new)
        return query_integer(
            tx,
            "SELECT count(*) FROM fact AS f JOIN project AS p ON p.id = f.project_id WHERE p.name = ?"
            " AND f.erased_at IS NULL",
            (self.new,),
        )


class ImportAdvanced(Command[import_runs.ImportRun], frozen=True, kw_only=True, tag="import_advanced"):
    """The command that stores the next items of an imported file. It also saves the import's progress."""

    order: ClassVar[Order] = "gossip"

    run: import_runs.ImportRun
    facts: tuple[RevisionContent, ...]

    def apply(self, tx: Tx, log: LogAppender) -> import_runs.ImportRun:
        return import_runs.advance(tx, log, self.run, self.facts)


def match_key(tx: Tx, log: LogAppender, new: RevisionContent, *, may_revise: bool) -> RevisionContent:
    """Give a key to whichever lacks it: a new fact, or the current fact with its text. Return the fact to store."""
    for row_id in near_duplicates.find_same_text(tx, new.project, new.content, has_key=new.key is None):
        same = lookup.get_revision(tx, row_id)
        repeat = structs.replace(new, key=same.key)
        if same.id in new.replaces or facts.find_duplicate(tx, repeat, log.ts, log.actor, by_meta=True) != same.id:
            continue
        if new.key is None:
            return repeat
        # An earlier start would rewrite the key's history, and the next vote on a revision begins a new tally.
        is_first_value = query_value(tx, _HAS_VALUE, (new.project, new.key)) is None
        is_plain = same.source is None and not replacing.has_votes(tx, same)
        if may_revise and is_first_value and is_plain and marks.can_mark(tx, log.actor):
            replacing.record_again(tx, log, structs.replace(same, key=new.key))
    return new


def _record_repeat(tx: Tx, log: LogAppender, fact: Fact) -> Fact:
    """Record that a fact was stated again just now, unless this is a retry or the agent is unvouched."""
    is_recent = log.ts < times.add_seconds(fact.stated_at, seconds=RETRY_SECONDS)
    is_retry = is_recent and str(query_value(tx, _LAST_WRITE)) <= fact.stated_at
    if is_retry or not marks.can_mark(tx, log.actor):
        return fact
    marks.write_mark(tx, log, REPEATED, fact.id, fact.project, times.to_micros(log.ts))
    return structs.replace(fact, repeated_at=log.ts)


# Numbers the turns of threads. This runs in the write transaction, so two processes never choose the same number.


def _number_turns(tx: Tx, facts: Sequence[RevisionContent]) -> Iterator[RevisionContent]:
    """Put each fact with a thread but no `seq` after the stored turns and those that the batch numbers itself."""
    threads = {(new.project, new.thread) for new in facts if _lacks_number(new)}
    last = {thread: query_integer(tx, _LAST_SEQ, thread) for thread in threads}
    for new in facts:
        thread = new.project, new.thread
        if new.seq is not None and thread in last:
            last[thread] = max(last[thread], new.seq)
    for new in facts:
        if not _lacks_number(new):
            yield new
            continue
        thread = new.project, new.thread
        if last[thread] >= limits.SEQ_MAX:
            raise Invalid(f"the thread {new.thread!r} has reached the highest `seq`", "pass `seq`, or use a new thread")
        last[thread] += 1
        yield structs.replace(new, seq=last[thread])


def _lacks_number(new: RevisionContent) -> bool:
    return new.thread is not None and new.seq is None
