"""The assessments and repeats that apply to the facts as they are now. A record stays in place when it lapses."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache, cached_property
from typing import NamedTuple

import msgspec
from msgspec import structs

from cortex.base.ids import shorten_id
from cortex.db.connect import Tx, query_value
from cortex.memory.facts import lookup
from cortex.memory.facts.lookup import PROJECT_OF_FACT
from cortex.memory.gate.gated import read_visible
from cortex.memory.gate.labels import add_state
from cortex.memory.gate.sources import FactSource, keep_vouched
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.projects import projects
from cortex.memory.state_records import (
    ASSESSMENTS,
    FACT_ORIGINS,
    JUDGED_FACTS,
    LEARN_RUNS,
    USER_REPEATS,
    Assessment,
    LearnRecord,
    has_learn_records,
)
from cortex.memory.updates.reading import widen_filters
from cortex.memory.versions import histories, replacements, slots
from cortex.sessions.kept import captured, kept_sessions
from cortex.sessions.learned import records
from cortex.sessions.learned.protection import find_protection


class ActiveAssessment(NamedTuple):
    """An assessment that has not lapsed. `other` is the fact that now stands for the record's `other`."""

    record: Assessment
    other: Fact | None

    @property
    def hides(self) -> bool:
        return self.record.kind != "partly outdated"


class CurrentFacts:
    """Finds the current fact for an id, after any shares and replacements. `named` has a server's results for that."""

    def __init__(self, sources: Sequence[FactSource], view: TimeView, named: Mapping[str, Fact]) -> None:
        # A fact that the client reads in its own notes still makes an older one outdated.
        self._sources = [widen_filters(FactSource(tx, structs.replace(one, without_tag=None))) for tx, one in sources]
        self._view = view
        tx, filters = sources[-1]
        self._facts: dict[str, Fact | None] = {
            fact_id: fact
            for fact_id, fact in named.items()
            if filters.covers(tx, fact) and fact.valid_from <= str(view.as_of)
        }
        # The ids that were followed, but are in no local database.
        self.unknown_ids: list[str] = []

    def load(self, fact_ids: Iterable[str]) -> list[Fact]:
        """Return those of the facts that are current and visible."""
        wanted = list(fact_ids)
        if missing := [fact_id for fact_id in wanted if fact_id not in self._facts]:
            self._facts |= dict.fromkeys(missing)
            self._facts |= {fact.id: fact for fact in read_visible(self._sources, self._view, missing)}
        return [fact for fact_id in wanted if (fact := self._facts[fact_id]) and fact.id == fact_id]

    def follow(self, fact_id: str | None) -> Fact | None:
        for _ in range(replacements.CHAIN_MAX):
            if fact_id is None:
                break
            self.load([fact_id])
            if fact := self._facts[fact_id]:
                return fact
            fact_id = self._find_next_id(fact_id)
        return None

    def _find_next_id(self, fact_id: str) -> str | None:
        tx = next((tx for tx, _ in self._sources if captured.is_used(tx, fact_id)), None)
        if tx is None:
            self.unknown_ids.append(fact_id)
            return self._find_private_successor(fact_id)
        if moved_id := find_moved_id(tx, fact_id):
            return moved_id
        if not query_value(tx, "SELECT 1 FROM revision WHERE fact_id = ? AND retired_at IS NULL", (fact_id,)):
            return None
        fact = lookup.get_current(tx, fact_id)
        if not self._sources[-1].filters.reach.includes(fact.project):
            return None
        link = replacements.read_link(fact)
        if link == replacements.PRIVATE:
            return self._find_private_successor(fact_id)
        next_id = link or slots.find_current_id(tx, fact.project, fact.key, str(self._view.as_of))
        return None if next_id == fact_id else next_id

    def _find_private_successor(self, fact_id: str) -> str | None:
        return replacements.find_private_successor(self._sources[-1].tx, fact_id) if fact_id in self._replaced else None

    @cached_property
    def _replaced(self) -> str:
        """The links from private facts to the shared ones that they replaced, as JSON. One scan serves all ids."""
        tx = self._sources[-1].tx
        query = "SELECT group_concat(meta) FROM revision WHERE instr(meta, ?)"
        return str(query_value(tx, query, (replacements.REPLACES_SHARED,))) if has_learn_records(tx) else ""


class RecordReader:
    """Applies the records to the facts of one snapshot. The last source is the private database."""

    def __init__(self, sources: Sequence[FactSource], view: TimeView, named: Mapping[str, Fact]) -> None:
        self._sources = sources
        self._view = view
        self._named = named
        self._databases = [source.tx for source in sources]
        self._private = sources[-1].tx
        self._assessments: dict[tuple[str, int], ActiveAssessment | None] = {}
        self.current = CurrentFacts(sources, view, named)

    @cached_property
    def repeats(self) -> dict[str, dict[str, str]]:
        """For the latest id of each fact that the user has repeated, the time of each such turn."""
        turns: dict[str, dict[str, str]] = defaultdict(dict)
        for (fact_id, turn_id), repeat in USER_REPEATS.read_all(self._private).items():
            turns[self.find_latest_id(fact_id)][turn_id] = repeat.at
        return dict(turns)

    @cached_property
    def repeated_ids(self) -> list[str]:
        """The repeated facts, the most often repeated first. A hidden duplicate passes its place to its original."""
        fact_ids = sorted(self.repeats, key=lambda one: (len(self.repeats[one]), max(self.repeats[one].values())))
        ordered = []
        for fact_id in reversed(fact_ids):
            ordered.append(fact_id)
            record = ASSESSMENTS.read(self._private, fact_id)
            if record is not None and record.kind == "repeat":
                ordered += [fact.id for fact in self._replace_hidden(self.current.load([fact_id]))]
        return ordered

    def list_stated(self) -> list[Fact]:
        """Return the repeated facts, and then the learned ones from the newest. The reader's filters apply."""
        fact_ids = list(dict.fromkeys([*self.repeated_ids, *self.list_learned_ids()]))
        facts = read_visible(keep_vouched(self._sources), self._view, fact_ids)
        filters = self._sources[-1].filters
        for fact in self.current.load(self._named.keys() & fact_ids):
            has_type = not filters.types or fact.type in filters.types
            has_source = (filters.source or "").lower() in (fact.source or "").lower()
            if has_type and has_source and set(filters.tags).issubset(fact.tags):
                facts.append(fact)
        places = {fact_id: place for place, fact_id in enumerate(dict.fromkeys(self.repeated_ids))}
        facts.sort(key=lambda fact: (fact.valid_from, fact.id), reverse=True)
        return sorted(facts, key=lambda fact: places.get(fact.id, len(places)))

    def list_learned_ids(self) -> list[str]:
        return list(map(self.find_latest_id, FACT_ORIGINS.read_all(self._private)))

    def list_judged(self) -> list[str]:
        """Return the ids of the facts that a model has judged. It has assessed those that are not worth keeping."""
        return [fact_id for fact_id, judged in JUDGED_FACTS.read_all(self._private).items() if not judged.is_refused]

    def list_learned_after(self, time: str) -> list[Fact]:
        """Return the private learned facts that were recorded after a time, and that a briefing may show."""
        rows = self._private.execute(
            "SELECT DISTINCT r.fact_id FROM json_each(?) AS j CROSS JOIN revision AS r ON r.fact_id = j.value"
            " WHERE r.recorded_at > ?",
            (msgspec.json.encode(list(FACT_ORIGINS.read_all(self._private))).decode(), time),
        )
        facts = self.current.load([str(fact_id) for (fact_id,) in rows])
        return self.prepare_facts(fact for fact in facts if self.find_shown(fact) is fact)

    def find_latest_id(self, fact_id: str) -> str:
        """Return the id that a statement has now. Unlike a share, a replacement starts another statement."""
        for _ in range(replacements.CHAIN_MAX):
            moved_id = next(filter(None, (find_moved_id(tx, fact_id) for tx in self._databases)), None)
            if moved_id is None:
                break
            fact_id = moved_id
        return fact_id

    def list_assessed(self) -> list[tuple[Fact, ActiveAssessment]]:
        assessments = ASSESSMENTS.read_all(self._private)
        self.current.load(record.other for record in assessments.values() if record.other)
        return [
            (fact, assessment) for fact in self.current.load(assessments) if (assessment := self.find_assessment(fact))
        ]

    def find_assessment(self, fact: Fact) -> ActiveAssessment | None:
        """Return a fact's assessment. Those that form a cycle do not apply, since they would hide every wording."""
        assessment = self._check_assessment(fact)
        following = assessment
        for _ in range(replacements.CHAIN_MAX):
            if following is None or following.other is None or not following.hides:
                return assessment
            following = self._check_assessment(following.other)
        return None

    def has_judged(self, fact: Fact, later: Fact) -> bool:
        """Check whether a model has seen both facts as they are now, and was free to mark the earlier one."""
        for one in (later, fact):
            judged = JUDGED_FACTS.read(self._private, one.id)
            if judged is None or judged.is_refused or judged.recorded_at != one.recorded_at:
                return False
        return len(fact.content) <= records.SHOWN_CHARS_MAX and not find_protection(self._databases, fact)

    def find_shown(self, fact: Fact) -> Fact | None:
        """Return the fact itself, or the one to show in its place, or None."""
        while (assessment := self.find_assessment(fact)) and assessment.hides:
            if assessment.other is None:
                return None
            fact = assessment.other
        return fact

    def add_caveat(self, fact: Fact) -> Fact:
        assessment = self.find_assessment(fact)
        if assessment is None:
            return fact
        return add_state(fact, assessment.record.kind, shorten_id(assessment.other.id) if assessment.other else "")

    def prepare_facts(self, facts: Iterable[Fact]) -> list[Fact]:
        """Replace or drop the hidden facts of a briefing, and add caveats to the others."""
        shown = (self.add_caveat(self._omit_hidden_lessons(fact)) for fact in self._replace_hidden(facts))
        return [add_state(fact, "repeated") if fact.id in self.repeated_ids else fact for fact in shown]

    def list_server_ids(self, is_on_server: Callable[[str], bool] | None, *, with_assessed: bool = False) -> list[str]:
        """Return the ids of the server's facts that the records depend on, the most important first.

        A connection passes `is_on_server`, which leaves out the records of other projects.
        """
        is_relevant = _make_record_filter(self._private, is_on_server)
        learned = FACT_ORIGINS.read_all(self._private)
        repeats = [(fact_id, repeat) for (fact_id, _), repeat in USER_REPEATS.read_all(self._private).items()]
        newest = sorted(ASSESSMENTS.read_all(self._private).items(), reverse=True)
        assessments = {fact_id: record for fact_id, record in newest if is_relevant(fact_id, record)}
        wanted = [
            self.find_latest_id(fact_id)
            for fact_id, record in (*repeats, *learned.items())
            if is_relevant(fact_id, record)
        ]
        wanted += [record.other for record in assessments.values() if record.other]
        self.current.load(wanted)
        for fact_id in dict.fromkeys(wanted):
            self.current.follow(fact_id)
        assessed = [
            fact_id for fact_id in assessments if with_assessed and not captured.is_used(self._private, fact_id)
        ]
        # A restore can drop a learned fact and keep its origin. That id is unknown here, but still private.
        return [fact_id for fact_id in dict.fromkeys([*self.current.unknown_ids, *assessed]) if fact_id not in learned]

    def _omit_hidden_lessons(self, fact: Fact) -> Fact:
        """Keep a session's summary from quoting the lessons that a briefing leaves out."""
        if not kept_sessions.is_saved_session(fact.type, fact.key):
            return fact
        lessons = self.current.load(captured.list_session_lessons(self._private, fact))
        hidden = [lesson.content for lesson in lessons if self.find_shown(lesson) is not lesson]
        if not hidden:
            return fact
        return structs.replace(fact, content=kept_sessions.remove_sentences(fact.content, hidden, "…"))

    def _replace_hidden(self, facts: Iterable[Fact]) -> list[Fact]:
        return list({fact.id: fact for fact in map(self.find_shown, facts) if fact}.values())

    def _check_assessment(self, fact: Fact) -> ActiveAssessment | None:
        key = fact.id, fact.revision
        if key not in self._assessments:
            self._assessments[key] = self._read_assessment(fact)
        return self._assessments[key]

    def _read_assessment(self, fact: Fact) -> ActiveAssessment | None:
        record = ASSESSMENTS.read(self._private, fact.id)
        if record is None or record.recorded_at != fact.recorded_at or find_protection(self._databases, fact):
            return None
        # The user's own words outrank the model's judgement.
        repeated_at = max(self.repeats.get(fact.id, {}).values(), default="")
        if record.kind == "passing":
            return None if repeated_at else ActiveAssessment(record, None)
        other = self.current.follow(record.other)
        if other is None or other.id == fact.id:
            return None
        if record.kind != "repeat" and repeated_at > other.valid_from:
            return None
        return ActiveAssessment(record, other)


def _make_record_filter(private: Tx, is_wanted: Callable[[str], bool] | None) -> Callable[[str, LearnRecord], bool]:
    """Return a check of a record's project. That is the project of its fact if this is private, or else of its run."""
    if is_wanted is None:
        return lambda _fact_id, _record: True
    runs = {run.run: run.project for run in LEARN_RUNS.read_all(private).values()}
    check_project = cache(lambda name: is_wanted(projects.follow_renames(private, name)))

    def check_record(fact_id: str, record: LearnRecord) -> bool:
        project = query_value(private, PROJECT_OF_FACT, (fact_id,)) or runs.get(record.run)
        return project is not None and check_project(project)

    return check_record


def find_moved_id(tx: Tx, fact_id: str) -> str | None:
    return histories.find_shared_id(tx, fact_id) or next(reversed(histories.list_later(tx, fact_id)), None)
