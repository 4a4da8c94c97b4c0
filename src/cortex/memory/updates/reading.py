"""Queries for status reports, repeats and updates. Hooks import this, so it uses no model and few imports.

Every function takes the databases that are read together: the shared one, and the private one if it exists.
"""

from collections.abc import Collection, Iterable, Sequence
from typing import Any, NamedTuple

import msgspec
from msgspec import structs

from cortex.db.connect import Tx, query_value
from cortex.db.old_records import locate_records
from cortex.memory.facts.lookup import MARKS_OF_FACT
from cortex.memory.gate import scopes, unvouched
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.gated import read_visible
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.tally_sql import select_tally
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.review import decisions
from cortex.memory.statements.identity import are_identical
from cortex.settings.project_detection import USER

# The values of `revision_trait.trait`.
STATUS = 1
MAYBE_STATUS = 2
BOILERPLATE = 3
HEADER = 4

# Conditions on a revision aliased `r`. LASTING excludes status, probable status, boilerplate and headers.
NOT_STATUS = f"NOT EXISTS (SELECT 1 FROM revision_trait AS t WHERE t.revision_id = r.id AND t.trait = {STATUS})"
LASTING = "NOT EXISTS (SELECT 1 FROM revision_trait AS t WHERE t.revision_id = r.id)"

# The number of wordings of one statement that are read, latest first.
WORDINGS_MAX = 50
# A chain of links is followed beyond its first link only while each further link scores at least this.
CHAIN_SCORE_MIN = 1.0
CHAIN_STEPS_MAX = 12
# The number of linked facts examined in one step, including those hidden from the reader.
LOOKED_AT_MAX = 24
# If an old statement is repeated after its update, that counts as a revert. The link must score at least this.
WAY_BACK_SCORE_MIN = 0.0
# A briefing has little room, so it follows only likely links. Search and show follow all links.
BRIEFING_SCORE_MIN = -2.5
# Facts whose dates are closer than this were written together.
TOGETHER_SECONDS = 600
# The score of a link that represents an explicit replacement.
REPLACED_SCORE = 100.0

# Increase the version when the same facts get different traits, links or repeats. Existing ones are then rebuilt.
RULES_NAME = "link_rules"
RULES_VERSION = 4
# Older rules made many false guesses and repeats. Hooks cannot rebuild them, so queries have this condition.
HAS_CURRENT_RULES = f"EXISTS (SELECT 1 FROM link_progress WHERE name = '{RULES_NAME}' AND value >= {RULES_VERSION})"
# The group of repeats that revision `r` belongs to, or NULL.
GROUP_ID = f"(SELECT group_id FROM fact_repeat WHERE fact_id = r.fact_id AND {HAS_CURRENT_RULES})"

# An SQL expression on revision `r` that breaks ties between facts with the same date.
FIRST_REV = "iif(r.number = 1, r.rev, (SELECT min(rev) FROM revision WHERE fact_id = r.fact_id))"

_EMPTY_TABLES = (
    "CREATE TEMP TABLE IF NOT EXISTS revision_trait (revision_id INTEGER PRIMARY KEY, trait);"
    " CREATE TEMP TABLE IF NOT EXISTS fact_repeat (fact_id PRIMARY KEY, group_id, since);"
    " CREATE TEMP TABLE IF NOT EXISTS fact_link (earlier, later, score, repeats);"
    " CREATE TEMP TABLE IF NOT EXISTS link_progress AS SELECT 'unread_up_to' AS name, 1 << 62 AS value"
)

_WORDINGS = (
    "SELECT other.fact_id FROM json_each(?1) AS j CROSS JOIN fact_repeat AS own ON own.fact_id = j.value"
    " CROSS JOIN fact_repeat AS other ON other.group_id = own.group_id"
    " UNION SELECT later FROM json_each(?1) AS j CROSS JOIN fact_link ON earlier = j.value AND repeats"
    " UNION SELECT earlier FROM json_each(?1) AS j CROSS JOIN fact_link ON later = j.value AND repeats"
    f" LIMIT {WORDINGS_MAX}"
)


Source = FactSource


class Wordings(NamedTuple):
    """The latest visible wording of a statement, and the number of wordings. The latest may be the fact itself."""

    latest: Fact
    total: int


def widen_filters(source: Source) -> Source:
    """Drop the type, tag, source and date filters, which do not apply to later facts. Keep all others."""
    filters = structs.replace(
        source.filters.with_dates(None, None),
        types=(),
        tags=(),
        source=None,
        sessions="with",
        without_documents=(),
    )
    return Source(source.tx, filters.withhold("unvouched"))


def add_placeholder_tables(tx: Tx) -> None:
    """Create temporary tables so that an unmigrated database can be read. It then appears to have no links."""
    locate_records(tx)
    if query_value(tx, "SELECT 1 FROM sqlite_schema WHERE name = 'fact_link'") is None:
        tx.execute(_EMPTY_TABLES)
    if query_value(tx, "SELECT 1 FROM sqlite_schema WHERE name = 'fact_by_tail'") is None:
        tx.execute("CREATE TEMP VIEW IF NOT EXISTS fact_by_tail AS SELECT * FROM fact WHERE tail <> ''")


def build_latest_wording_sql(filters: Filters, view: TimeView) -> tuple[str, dict[str, Any]]:
    """Return SQL on `r` and its bindings. It excludes facts with a later visible wording in the same database.

    A fact with an objection stays, so that no copy can hide it.
    """
    visible, bindings = filters.to_visible_sql(view)
    return (
        "(NOT EXISTS (SELECT 1 FROM fact_repeat AS own CROSS JOIN fact_repeat AS other"
        " ON other.group_id = own.group_id AND (other.since, other.fact_id) > (own.since, own.fact_id)"
        f" AND {HAS_CURRENT_RULES}"
        # Without INDEXED BY, SQLite would scan all facts of the project for the other wording.
        " WHERE own.fact_id = r.fact_id AND EXISTS (SELECT 1 FROM revision AS r INDEXED BY sqlite_autoindex_revision_2"
        " CROSS JOIN project AS p ON p.id = r.project_id"
        f" WHERE r.fact_id = other.fact_id AND {visible}))"
        f" OR {select_tally('v.counted_con', 'v.objection IS NOT NULL')} > 0)"
    ), bindings


def read_wordings(sources: Sequence[Source], view: TimeView, facts: Sequence[Fact]) -> dict[str, Wordings]:
    repeated = _find_repeated(sources, (fact.id for fact in facts))
    graph = _Graph(sources, view, [fact for fact in facts if fact.id in repeated])
    wordings = {}
    for fact in facts:
        group = graph.list_wordings(fact.id) if fact.id in repeated else []
        # A group that was stored under earlier rules may include paraphrases.
        copies = [one for one in group if are_identical(one.content, fact.content)] or [fact]
        wordings[fact.id] = Wordings(copies[0], len(copies))
    return wordings


def find_later(
    sources: Sequence[Source], view: TimeView, facts: Sequence[Fact], *, unlikely: bool = False
) -> dict[str, list[Fact]]:
    """Map each fact to a list of the one visible, later fact that may update it. Facts with none are omitted.

    Search passes `unlikely`, which includes the links that are too weak for a briefing.
    """
    graph = _Graph(sources, view, facts, float("-inf") if unlikely else BRIEFING_SCORE_MIN)
    later_by_id = {}
    for fact in graph.linked:
        later = graph.follow(fact.id)
        if (
            later is not None
            and scopes.may_update(later, fact)
            and graph.get_sort_key(later) > graph.get_sort_key(fact)
        ):
            later_by_id[fact.id] = [later]
    return later_by_id


def find_overruled(sources: Sequence[Source], links: Collection[tuple[str, str]]) -> set[tuple[str, str]]:
    """Return those guesses, as (earlier id, later id), whose later fact has a better guess in the other database.

    Each database first links its own facts. A link across is stored only if it is the best among the facts of both.
    """
    if len(sources) < 2 or not links:
        return set()
    rows: Any = sources[-1].tx.execute(_GUESSES_ACROSS, (_to_json(later for _, later in links),))
    across = set(rows)
    decided = {later for _, later in across}
    return {link for link in links if link[1] in decided and link not in across}


def get_date_key(fact: Fact) -> tuple[str, str]:
    return fact.stated_at, fact.recorded_at


def _find_repeated(sources: Sequence[Source], fact_ids: Iterable[str]) -> set[str]:
    ids = _to_json(fact_ids)
    return {str(fact_id) for source in sources for (fact_id,) in source.tx.execute(_REPEATED, (ids,))}


def _to_json(values: Iterable[Any]) -> str:
    return msgspec.json.encode(list(values)).decode()


def read_traits(sources: Sequence[Source], facts: Sequence[Fact]) -> dict[str, int | None]:
    """Return each fact's stored trait. If a text was not checked since an upgrade, check it now."""
    revisions = _to_json((fact.id, fact.revision) for fact in facts)
    rows: list[Any] = [row for source in sources for row in source.tx.execute(_TRAITS, (revisions,))]
    traits = {fact_id: trait for fact_id, trait, _ in rows}
    if unread := {fact_id for fact_id, trait, is_unread in rows if is_unread and trait is None}:
        from cortex.memory.updates import status  # imported lazily: its patterns take 1-2 ms to compile

        sure = (
            one for one in facts if one.id in unread and status.is_status(one.content, one.type, one.key, one.thread)
        )
        traits |= {fact.id: STATUS for fact in sure}
    return traits


_TRAITS = (
    "SELECT r.fact_id, t.trait, r.id <= (SELECT value FROM link_progress WHERE name = 'unread_up_to')"
    " FROM json_each(?) AS j CROSS JOIN revision AS r ON r.fact_id = j.value ->> 0 AND r.number = j.value ->> 1"
    " LEFT JOIN revision_trait AS t ON t.revision_id = r.id"
)
_CONNECTED = (
    "SELECT j.value FROM json_each(?) AS j WHERE EXISTS (SELECT 1 FROM fact_repeat WHERE fact_id = j.value)"
    " OR EXISTS (SELECT 1 FROM fact_link WHERE earlier = j.value)"
    " OR EXISTS (SELECT 1 FROM fact_link WHERE later = j.value)"
)
_REPEATED = (
    "SELECT j.value FROM json_each(?) AS j WHERE EXISTS (SELECT 1 FROM fact_repeat WHERE fact_id = j.value)"
    " OR EXISTS (SELECT 1 FROM fact_link WHERE earlier = j.value AND repeats)"
    " OR EXISTS (SELECT 1 FROM fact_link WHERE later = j.value AND repeats)"
    f" OR EXISTS (SELECT 1 {MARKS_OF_FACT.format('j.value')})"
)
_FIRST_REV_OF = "SELECT ifnull(min(rev), '') FROM revision WHERE fact_id = ?"
_FIRST_REVS = (
    "SELECT j.value, (SELECT ifnull(min(rev), '') FROM revision WHERE fact_id = j.value) FROM json_each(?) AS j"
)
# Below this number, facts are read one by one, which prepares fewer statements.
_LOADED_TOGETHER_MIN = 10
_GROUP = (
    "SELECT fact_id FROM fact_repeat WHERE group_id = (SELECT group_id FROM fact_repeat WHERE fact_id = ?)"
    f" AND {HAS_CURRENT_RULES} ORDER BY since DESC LIMIT {WORDINGS_MAX}"
)
_IS_DISMISSED = decisions.build_is_dismissed_sql("l.earlier", "l.later")
_IS_USABLE = f"(l.score >= {REPLACED_SCORE} OR ({HAS_CURRENT_RULES} AND NOT {_IS_DISMISSED}))"
_LINKS = (
    "SELECT l.later, l.score, l.repeats, 1, j.value FROM json_each(?1) AS j"
    " CROSS JOIN fact_link AS l ON l.earlier = j.value"
    f" WHERE {_IS_USABLE} UNION ALL"
    " SELECT l.earlier, l.score, l.repeats, 0, j.value FROM json_each(?1) AS j"
    " CROSS JOIN fact_link AS l ON l.later = j.value"
    f" WHERE {_IS_USABLE}"
)
# A fact about the user has one link in each project, so none of them overrules another.
_GUESSES_ACROSS = (
    "SELECT l.earlier, l.later FROM json_each(?) AS j CROSS JOIN fact_link AS l ON l.later = j.value"
    f" WHERE NOT l.repeats AND l.score < {REPLACED_SCORE} AND {HAS_CURRENT_RULES}"
    " AND (SELECT count(*) FROM fact WHERE id IN (l.earlier, l.later)) = 1 AND NOT EXISTS (SELECT 1 FROM revision AS r"
    f" CROSS JOIN project AS p ON p.id = r.project_id WHERE r.fact_id = l.later AND p.name = '{USER}')"
)


class _Statement(NamedTuple):
    """The facts that say the same thing, including hidden ones, and the scores of all their links."""

    members: frozenset[str]
    successors: dict[str, float]
    predecessors: dict[str, float]


class _Graph:
    """The lazily loaded link graph of all databases. Traversals also pass through facts hidden from the reader."""

    def __init__(
        self,
        sources: Sequence[Source],
        view: TimeView,
        facts: Sequence[Fact],
        score_min: float = BRIEFING_SCORE_MIN,
    ) -> None:
        self._score_min = score_min
        self._files = sources
        self._view = view
        self._facts: dict[str, Fact | None] = {fact.id: fact for fact in facts}
        self._statements: dict[str, _Statement] = {}
        self._first_revs: dict[str, str] = {}
        # For each fact, the likely predecessors that are repeated by another fact.
        self._repeated: dict[str, set[str]] = {}
        ids = _to_json(self._facts)
        connected = {fact_id for source in sources for (fact_id,) in source.tx.execute(_CONNECTED, (ids,))}
        # Only these facts have a later fact or another wording.
        self.linked = [fact for fact in facts if fact.id in connected]
        self._load_links(connected)
        # The input may include unvouched facts. They must never be shown as the update or wording of another fact.
        for tx, filters in sources:
            if self.linked and "unvouched" in filters.reader.withheld:
                self._facts |= dict.fromkeys(unvouched.find_unvouched_ids(tx, self.linked))

    def list_wordings(self, fact_id: str) -> list[Fact]:
        """Return the visible wordings of a fact's statement, latest first."""
        members = self._read_statement(fact_id).members
        if missing := [member for member in members if member not in self._facts]:
            self._facts |= dict.fromkeys(missing)
            for source in self._files:
                self._facts |= {fact.id: fact for fact in read_visible([source], self._view, missing)}
                if all(map(self._facts.get, missing)):
                    break  # preparing the query for the other database would take longer than everything else
        visible_facts = [*filter(None, map(self._facts.get, members))]
        return sorted(visible_facts, key=self.get_sort_key, reverse=True) if len(visible_facts) > 1 else visible_facts

    def get_sort_key(self, fact: Fact) -> tuple[str, str]:
        """Return a date sort key without ties. Facts of one batch have equal times, so their first `rev` decides."""
        if fact.id not in self._first_revs:
            self._first_revs[fact.id] = max(rev for (rev,) in self._query(_FIRST_REV_OF, fact.id))
        is_after_view = fact.stated_at > (self._view.as_of or "~")
        return fact.valid_from if is_after_view else fact.stated_at, self._first_revs[fact.id]

    def follow(self, fact_id: str) -> Fact | None:
        """Return a fact's most likely successor, or the end of the chain of strong links that starts there."""
        seen = set(self._read_statement(fact_id).members)
        successor = self._find_successor(fact_id, seen, self._score_min)
        if successor is None:
            return None
        for _ in range(CHAIN_STEPS_MAX):
            following = self._find_successor(successor.id, seen, CHAIN_SCORE_MIN)
            if following is None or self.get_sort_key(following) < self.get_sort_key(successor):
                break
            successor = following
        return successor

    def _find_successor(self, fact_id: str, seen: set[str], score_min: float) -> Fact | None:
        """Return the most likely visible successor that is not in `seen`, and add it to `seen`."""
        start = self._read_statement(fact_id)
        if (repeated := self._repeated.get(fact_id)) is None:
            likely = [earlier for earlier, score in start.predecessors.items() if score >= WAY_BACK_SCORE_MIN]
            rows = self._query(_REPEATED, _to_json(likely)) if likely else []
            repeated = self._repeated[fact_id] = {earlier for (earlier,) in rows}
        if not (start.successors or repeated):
            return None
        waiting = start.successors | {
            earlier: start.predecessors[earlier] for earlier in repeated if self._was_restated(earlier, after=fact_id)
        }
        for _ in range(LOOKED_AT_MAX):
            waiting = {other: score for other, score in waiting.items() if other not in seen and score >= score_min}
            if not waiting:
                break
            best = max(waiting, key=lambda other: (waiting[other], other))
            statement = self._read_statement(best)
            seen |= statement.members
            if wordings := self.list_wordings(best):
                return wordings[0]
            for other, score in statement.successors.items():
                if score >= CHAIN_SCORE_MIN:
                    waiting.setdefault(other, min(score, waiting[best]))
        return None

    def _was_restated(self, fact_id: str, *, after: str) -> bool:
        theirs = self.list_wordings(fact_id)
        ours = self.list_wordings(after)
        return bool(theirs and ours) and self.get_sort_key(theirs[0]) > self.get_sort_key(ours[0])

    def _load_links(self, fact_ids: set[str]) -> None:
        """Load the links of facts that have a single wording, which is the usual case. This uses a few bulk queries."""
        if len(unread := fact_ids.difference(self._statements)) < _LOADED_TOGETHER_MIN:
            return
        single = unread.difference(one for (one,) in self._query(_REPEATED, _to_json(unread)))
        statements = {one: _Statement(frozenset([one]), {}, {}) for one in single}
        for other, score, _, is_later, fact_id in self._read_links(single):
            if score >= self._score_min:
                linked = statements[fact_id].successors if is_later else statements[fact_id].predecessors
                linked[other] = max(score, linked.get(other, score))
        self._statements |= statements
        for one, rev in self._query(_FIRST_REVS, _to_json(single)):
            self._first_revs[one] = max(rev, self._first_revs.get(one, ""))

    def _read_statement(self, fact_id: str) -> _Statement:
        if fact_id in self._statements:
            return self._statements[fact_id]
        members: set[str] = set()
        linked: tuple[dict[str, float], dict[str, float]] = ({}, {})
        waiting = [fact_id]
        while waiting and len(members) < 2 * WORDINGS_MAX:
            if (member := waiting.pop()) in members:
                continue
            group = {member, *(other for (other,) in self._query(_GROUP, member))} - members
            members |= group
            for other, score, repeats, is_later, _ in self._read_links(group):
                if repeats:
                    waiting.append(other)
                elif score >= self._score_min:
                    linked[is_later][other] = max(score, linked[is_later].get(other, score))
        statement = _Statement(frozenset(members), linked[True], linked[False])
        self._statements |= dict.fromkeys(members, statement)
        return statement

    def _read_links(self, fact_ids: set[str]) -> list[Any]:
        """Return the rows of `_LINKS` for these facts, without overruled successors."""
        rows = self._query(_LINKS, _to_json(fact_ids))
        guesses = [
            (fact_id, other)
            for other, score, repeats, is_later, fact_id in rows
            if is_later and not repeats and score < REPLACED_SCORE
        ]
        overruled = find_overruled(self._files, guesses)
        return [row for row in rows if (row[-1], row[0]) not in overruled]

    def _query(self, sql: str, argument: str) -> list[Any]:
        return [row for tx, _ in self._files for row in tx.execute(sql, (argument,))]


def list_wording_ids(tx: Tx, fact_ids: Collection[str]) -> set[str]:
    return {str(each) for (each,) in tx.execute(_WORDINGS, (msgspec.json.encode(list(fact_ids)).decode(),))}
