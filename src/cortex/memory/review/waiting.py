"""Collection of the cases that need review. Hooks import this module, so it uses no model and no code memory."""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from cortex.base import times
from cortex.base.ids import shorten_id
from cortex.documents.stored import team
from cortex.ledger.mark_entries import PROPOSAL
from cortex.memory.audit import junk
from cortex.memory.gate import audience
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.recall import fading
from cortex.memory.review import decisions, undo_log, updates
from cortex.memory.review.cases import KINDS, STORED_KINDS, ReviewCase, make_case
from cortex.memory.review.rows import REVIEW_REVISIONS_MAX, FactRow, RowReader, select_latest_revisions
from cortex.memory.updates.reading import BOILERPLATE, MAYBE_STATUS, STATUS, Source
from cortex.sessions.kept import captured
from cortex.settings.project_detection import USER

# An undecided fact counts as new for this many days, or since the last review if that was longer ago.
NEW_DAYS = 45
_HISTORY_MAX = 20
_WHY_TRAIT = {
    STATUS: "It is a status report on a task.",
    MAYBE_STATUS: "It looks like a status report on a task.",
    BOILERPLATE: "Many facts follow the same template.",
}
_WHY_PRIVATE = "Only your agents get this preference. Sharing pins it for the whole team."
# A cursor has one part per database. `_DONE` marks a database that has no older revisions.
_SEPARATOR = "~"
_DONE = "-"
# Junk detection is cached, because it takes a third of a scan and a long-running process rescans the same texts. The
# cache key is a hash, so that no forgotten text stays in memory.
VERDICTS_MAX = 4 * REVIEW_REVISIONS_MAX
_verdicts: dict[tuple[int, bool], str] = {}


class WaitingCases(NamedTuple):
    """The cases, the facts whose anchors still need a check, and the cursor for older facts."""

    cases: list[ReviewCase]
    anchored: list[FactRow]
    older: str | None


def scan_files(
    reader: RowReader, reviewer: str, before: str | None = None, size: int = REVIEW_REVISIONS_MAX
) -> WaitingCases:
    """Find the cases among each database's newest revisions.

    The first page also has proposals, and disputed, marked and learned facts, of any age.
    """
    rows: list[FactRow] = []
    cursors = []
    for file in range(len(reader.sources)):
        part = None if before is None else [*before.split(_SEPARATOR), _DONE][file]
        window, cursor = ([], None) if part == _DONE else reader.read_window(file, part, size)
        rows += window
        cursors.append(cursor or _DONE)
    rows.sort(key=lambda row: row.recorded_at, reverse=True)
    cases = [
        *(_find_proposal_cases(reader) if before is None else []),
        *find_disputed(reader, reader.read_objected() if before is None else []),
        *find_cases(reader, rows, reviewer, None if before is None else [row.id for row in rows]),
    ]
    older = None if set(cursors) == {_DONE} else _SEPARATOR.join(cursors)
    return WaitingCases(cases, [row for row in rows if may_be_stale(row)], older)


class CaseCounts(NamedTuple):
    total: int
    pending: int


def count_cases(sources: Sequence[Source], now: str, *, reviewer: str, size: int = REVIEW_REVISIONS_MAX) -> CaseCounts:
    """Count the items in the queue. Omit stale facts, because checking their code would take too long."""
    reader = RowReader(sources, now)
    cases = arrange_cases(scan_files(reader, reviewer, size=size).cases)
    return CaseCounts(len(cases), len(select_pending(reader, cases)))


def select_pending(reader: RowReader, cases: Sequence[ReviewCase]) -> list[ReviewCase]:
    """Return the cases that need a decision. An optional one does if an agent has proposed an action for it."""
    subjects = {case.subject for case in cases}
    proposals = [decisions.read_marks(source.tx, PROPOSAL, subjects) for source in reader.sources]

    def has_proposal(case: ReviewCase) -> bool:
        topics = proposals[case.file].get(case.subject)
        return topics is not None and case.proposal_topic in topics

    return [case for case in cases if not case.is_optional or has_proposal(case)]


def _find_proposal_cases(reader: RowReader, rows: Sequence[FactRow] | None = None) -> Iterable[ReviewCase]:
    """Return the cases of the proposals among `rows`, or else of all that wait."""
    if not (audience.has_proposals(reader.sources[0].tx) or any(row.is_proposal for row in rows or ())):
        return ()
    from cortex.memory.review import proposed  # the start hook counts cases, and most databases have no proposals

    return proposed.find_cases(reader, proposed.read_waiting(reader) if rows is None else rows)


def find_cases(
    reader: RowReader, rows: Sequence[FactRow], reviewer: str, recorded_ids: Iterable[str] | None
) -> Iterator[ReviewCase]:
    """Yield the cases of `rows`, and those that `cortex learn` caused for `recorded_ids`. None means all facts."""
    yield from _find_proposal_cases(reader, [row for row in rows if row.type != "episode"])
    rows = [row for row in rows if not row.is_proposal]
    from_model = {}
    if reader.records is not None:
        from cortex.memory.review import learned  # many memories never learn

        from_model = learned.find_cases(reader, reader.records, recorded_ids)
    yield from filter(None, from_model.values())
    yield from _find_overruled(reader, rows)
    yield from updates.find_updates(reader, rows)
    yield from updates.find_duplicates(reader, rows)
    view = TimeView(reader.now)
    new_since = fading.subtract_days(view, NEW_DAYS)
    tasks_fade = fading.subtract_days(view, fading.TASK_DAYS)
    if last_ms := max(undo_log.read_last_time_ms(source.tx) for source in reader.sources):
        age_seconds = times.to_micros(reader.now) / 1e6 - last_ms / 1e3
        new_since = min(new_since, times.add_seconds(reader.now, seconds=-max(0.0, age_seconds)))
    undecided = (row for row in rows if not row.is_generated and not reader.is_reviewed(row))
    for row in undecided:
        is_recent = row.recorded_at >= new_since
        changed = _find_change(reader, row, reviewer) if is_recent and row.revision > 1 else None
        if row.awaits_sharing and row.holds and reader.is_private(row):
            yield make_case("unshared", row, _explain_waiting(reader.read_fact(row)))
        elif changed:
            yield changed
        elif row.id not in from_model and (case := _classify_fact(row, tasks_fade, is_recent=is_recent)):
            yield _offer_to_team(reader, case) if case.kind == "new" else case


def _explain_waiting(fact: Fact) -> str:
    why = _WHY_PRIVATE if fact.type == audience.PREFERENCE else "It may be meant for the team, but only you have it."
    if replaced := audience.list_deferred(fact.meta):
        return f"{why} Once shared, it replaces {', '.join(map(shorten_id, replaced))}."
    return why


def _offer_to_team(reader: RowReader, case: ReviewCase) -> ReviewCase:
    """Let the case of a new preference say how it becomes a rule of the team."""
    row = case.rows[0]
    if row.type != audience.PREFERENCE or row.project == USER:
        return case
    if reader.has_server:
        return make_case("unshared", row, _WHY_PRIVATE)
    if row.is_pinned or not audience.has_other_writers(reader.sources[row.file].tx):
        return case
    return case._replace(why="Only its author's agents are briefed with this preference. Pin it for the whole team.")


def _find_overruled(reader: RowReader, rows: Sequence[FactRow]) -> Iterator[ReviewCase]:
    """Yield a case for each fact whose file has changed the words that a person had corrected."""
    for row in rows:
        if row.may_overrule and row.holds and not reader.is_reviewed(row):
            from cortex.documents.stored import file_parts  # most hooks find no such fact

            if corrected := file_parts.find_overruled(reader.sources[row.file].tx, row.id):
                yield make_case(
                    "changed", row, "Its file changed the text that was corrected here.", corrected.revision
                )


def _classify_fact(row: FactRow, tasks_fade: str, *, is_recent: bool) -> ReviewCase | None:
    if row.is_candidate:
        return make_case("unconfirmed", row, "You wrote this in a prompt. Agents see it once you accept it.")
    if not row.holds:
        return None
    if row.has_tag(captured.LESSON_TAG):
        return make_case("unconfirmed", row, "An agent found this. Others see it as unconfirmed.")
    if why := _explain_junk(row, tasks_fade):
        return make_case("junk", row, why)
    return make_case("new", row, "") if is_recent and not row.is_imported else None


def find_disputed(reader: RowReader, rows: Iterable[FactRow]) -> Iterator[ReviewCase]:
    """Yield a case for each fact with an objection or a negative verdict that no person has resolved."""
    for row in rows:
        is_open = row.holds and not row.is_proposal  # a proposal's own case shows its objection
        fact = reader.read_fact(row) if is_open else None
        if fact is not None and not fact.resolved and fact.verdict in ("disputed", "contested"):
            yield make_case("disputed", row, f"The votes mark it as {fact.verdict}.")
        elif fact is not None and fact.objection is not None:
            yield make_case("disputed", row, "It has an objection.")


def may_be_stale(row: FactRow) -> bool:
    """Check whether a fact cites code and can be corrected in the review, rather than in its source document."""
    return bool(row.holds and row.is_anchored and not (row.is_generated or row.is_proposal))


def arrange_cases(cases: Iterable[ReviewCase]) -> list[ReviewCase]:
    """Sort cases by harm. Keep each fact in only one kind of case, since deciding that one may resolve the others."""
    taken: dict[str, str] = {}
    pairs: set[tuple[str, str]] = set()
    arranged = []
    for case in sorted(cases, key=_rank_rivals):
        # An update never changes its newer fact. The older fact may have several candidate successors.
        is_update = case.kind == "update"
        pair = (case.rows[0].id, case.rows[-1].id)
        affected = [row.id for row in (case.rows[:-1] if is_update else case.rows)]
        if case.is_assessed:
            affected = [case.subject]
        rivals = {taken[fact_id] for fact_id in affected if fact_id in taken}
        is_hidden = (rivals - {"update"} or pair in pairs or updates.is_settled(case)) if is_update else rivals
        if not is_hidden:
            taken |= dict.fromkeys(affected, case.kind)
            pairs.add(pair)
            arranged.append(case)
    return sorted(arranged, key=lambda case: KINDS.index(case.kind))


def _rank_rivals(case: ReviewCase) -> tuple[int, ...]:
    """Order the cases of one fact. Deciding another case would end the offer to share it."""
    is_awaited = case.kind == "unshared" and not case.is_optional
    # Only a dispute keeps a fact from being listed with the reason why a model hid it.
    return not is_awaited, case.kind != "disputed", not case.is_assessed, STORED_KINDS.index(case.kind)


def _find_change(reader: RowReader, row: FactRow, reviewer: str) -> ReviewCase | None:
    """Return a case if another agent changed the fact's text or end time since the last review."""
    if any(row.has_tag(captured.make_memory_tag(client)) for client in captured.FOLLOWED_CLIENTS):
        return None  # the fact mirrors a client's memory file
    if team.is_from_commit(reader.sources[row.file].tx, row.log, row.idx):
        return None  # people merged this change, and an agent only happened to import it
    reviewed = reader.read_decided_topics(row.file, row.id).get(decisions.REVIEWED)
    history = select_latest_revisions(reader.sources[row.file].tx, row.id, _HISTORY_MAX)
    stamps = [decisions.stamp_revision(salt, until) for *_, salt, until in history]
    # An undo repeats an earlier revision, so attribute the change to the oldest identical revision.
    first = max(place for place, stamp in enumerate(stamps) if stamp == stamps[0])
    actor = history[first][1]
    if actor == reviewer:
        return None
    for place in range(first + 1, len(history)):
        number, by, fingerprint, _, until = history[place]
        if by != actor or place == len(history) - 1 or (reviewed and reviewed.state == stamps[place]):
            if until != row.valid_until and not row.holds:
                return make_case("changed", row, f"{actor} {'replaced' if row.successor else 'ended'} it.", number)
            is_changed = (fingerprint, until) != (row.fingerprint, row.valid_until)
            return make_case("changed", row, f"{actor} changed it.", number) if is_changed else None
    return None


def _explain_junk(row: FactRow, tasks_fade: str) -> str | None:
    if row.is_pinned:
        return None
    if row.trait is not None:
        return _WHY_TRAIT.get(row.trait)
    if row.type == "task" and row.key is None and row.valid_until is None and row.stated_at <= tasks_fade:
        return f"The task is more than {fading.TASK_DAYS} days old."
    if row.type in ("episode", "task"):
        return None
    key = hash(row.text), row.key is not None
    if (verdict := _verdicts.get(key)) is None:
        if len(_verdicts) >= VERDICTS_MAX:
            _verdicts.clear()
        verdict = _verdicts[key] = _judge_text(row.text.strip(), named=row.key is not None) or ""
    return verdict or None


def _judge_text(text: str, *, named: bool) -> str | None:
    reason = junk.explain_junk(text, named=named)
    return reason and f"{reason.capitalize()}."
