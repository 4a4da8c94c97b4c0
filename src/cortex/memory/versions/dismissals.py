"""The decisions against facts: erasures, retractions, endings, corrections and resolutions as false.

`cortex learn` compares their times with the time of a turn. Imports, moves and erasures that only tidy up decide
nothing.
"""

from collections.abc import Collection, Iterator, Mapping
from typing import Annotated, Any

import msgspec
from msgspec import Meta, structs

from cortex.base.result import Result
from cortex.db.connect import Tx, query_value
from cortex.documents.stored import file_parts
from cortex.ledger.mark_entries import HELD_BACK, MOVED, SOURCE_ERASED
from cortex.memory.erasure import forgotten_lines
from cortex.memory.facts import change_order, lookup
from cortex.memory.facts.marks import was_marked
from cortex.memory.gate.states import IS_NOT_REWOUND
from cortex.memory.model import Fact, is_resolved_false
from cortex.memory.projects import projects
from cortex.memory.state_records import CARRIED_DISMISSALS, DISMISSALS_UNKNOWN_BEFORE, FACT_ORIGINS, CarriedDismissal
from cortex.memory.statements.identity import are_identical
from cortex.memory.versions import histories
from cortex.sessions.kept import captured, kept_sessions
from cortex.sessions.learned.records import QUOTE_KEY

# The most dismissals that are listed. Older ones count as unknown.
DISMISSALS_MAX = 2_000
# A longer text is a document. Its beginning is enough to compare it with a statement.
_TEXT_CHARS_MAX = 2_000
_TIDYING_MARKS = (HELD_BACK, SOURCE_ERASED)


_IN_PROJECTS = "project_id IN (SELECT id FROM project WHERE name IN (SELECT value FROM json_each(:names)))"
_ERASED = (
    "SELECT f.id, p.name, f.erased_at FROM fact AS f JOIN project AS p ON p.id = f.project_id"
    f" WHERE f.erased_at > :since AND {_IN_PROJECTS}"
)
_RETIRED = (
    f"SELECT {lookup.COLUMNS} {lookup.FROM} WHERE {_IN_PROJECTS} AND r.retired_at > :since"
    f" AND NOT {kept_sessions.IS_SAVED_SESSION} AND {IS_NOT_REWOUND}"
    f" AND NOT ifnull(({file_parts.build_is_import_sql('r.retired_log', 'r.retired_idx')}), 0)"
)
_RESOLVED = (
    f"SELECT {lookup.COLUMNS} {lookup.FROM} WHERE +{_IN_PROJECTS} AND r.retired_at IS NULL AND r.fact_id IN"
    " (SELECT fact FROM vote_tally WHERE resolved < 0 UNION SELECT fact FROM hub_verdict WHERE resolved < 0)"
)
_RESOLVED_AT = (
    "SELECT max(timestamp) FROM vote_ledger WHERE kind <> 'vote' AND kind = 'resolve' AND event ->> '$.fact' = ?"
)
_WAS_IMPORTED_HERE = (
    "SELECT 1 FROM transactions AS s JOIN ledger_log AS l ON l.id = s.log WHERE s.subject = ? AND s.kind = 'fact'"
    f" AND l.active AND ({file_parts.build_is_import_sql('s.log', 's.idx')})"
)


class Dismissal(Result, frozen=True, kw_only=True):
    """A decision against a fact."""

    id: str
    project: str
    at: Annotated[str | None, Meta(description="When it was decided; null if only the hub knows.")]
    fact: Annotated[Fact | None, Meta(description="The dismissed revision, shortened; null if it is erased.")] = None


class DismissalList(Result, frozen=True, kw_only=True):
    """Dismissals, newest first."""

    dismissals: list[Dismissal]
    former_names: Annotated[list[str], Meta(description="Earlier names of the project.")] = []
    unknown_before: Annotated[str | None, Meta(description="Decisions up to this time may be missing.")] = None


def list_former_names(tx: Tx, project: str) -> list[str]:
    """Return a project's earlier names. A rename skips a database that has only erased facts of the project."""
    return [rename.old for rename in projects.list_renames(tx) if rename.new == project and not rename.is_reused]


def list_dismissals(tx: Tx, names: Collection[str], since: str, now: str) -> DismissalList:
    """List the decisions after `since` in these projects."""
    former_names = [old for name in names for old in list_former_names(tx, name)]
    names = {*names, *former_names}
    bindings = {"names": msgspec.json.encode(names).decode(), "since": since}
    recorded = [*_list_forgotten(tx, bindings), *_list_retired(tx, bindings, now), *_list_false(tx, bindings)]
    dismissals = [one for one in _apply_carried(tx, recorded) if one.project in names and (one.at or now) > since]
    dismissals.sort(key=lambda one: one.at or now, reverse=True)
    unknown_before = DISMISSALS_UNKNOWN_BEFORE.read(tx) or ""
    if len(dismissals) > DISMISSALS_MAX:
        unknown_before = max(unknown_before, dismissals[DISMISSALS_MAX].at or now)
    return DismissalList(
        dismissals=dismissals[:DISMISSALS_MAX], former_names=former_names, unknown_before=unknown_before or None
    )


def record_unknown(tx: Tx, before: str) -> None:
    """Record that decisions up to this time were lost with a database."""
    DISMISSALS_UNKNOWN_BEFORE.write(tx, max(before, DISMISSALS_UNKNOWN_BEFORE.read(tx) or ""))


def carry_dismissals(replaced: Tx, restored: Tx, former_projects: Mapping[str, str], now: str) -> None:
    """Record the times of a replaced database's decisions. A restore repeats them later, or drops their facts."""
    names = {str(name) for (name,) in replaced.execute("SELECT name FROM project")}
    names.update(one.project for one in CARRIED_DISMISSALS.read_all(replaced).values())
    listed = list_dismissals(replaced, names, "", now)
    for one in reversed(listed.dismissals):
        carried = CarriedDismissal(former_projects.get(one.project, one.project), one.at or now, now)
        CARRIED_DISMISSALS.write(restored, one.id, carried)
    if listed.unknown_before is not None:
        record_unknown(restored, listed.unknown_before)


def _apply_carried(tx: Tx, recorded: list[Dismissal]) -> Iterator[Dismissal]:
    carried = CARRIED_DISMISSALS.read_all(tx)
    for one in recorded:
        original = carried.get(one.id)
        if original and one.at and original.at < one.at <= original.restored_at:
            yield structs.replace(one, at=original.at)
        else:
            yield one
    for fact_id, dropped in carried.items():
        if not captured.is_used(tx, fact_id):
            yield Dismissal(id=fact_id, project=dropped.project, at=dropped.at)


def _list_forgotten(tx: Tx, bindings: dict[str, str]) -> Iterator[Dismissal]:
    rows: list[Any] = tx.execute(_ERASED, bindings).fetchall()
    hashed = {fact_id for (fact_id,) in tx.execute("SELECT DISTINCT fact_id FROM forgotten_part")}
    for fact_id, project, erased_at in rows:
        if histories.find_shared_id(tx, fact_id) or any(was_marked(tx, mark, fact_id) for mark in _TIDYING_MARKS):
            continue
        if fact_id in hashed or not _would_leave_hashes(tx, fact_id):
            yield Dismissal(id=fact_id, project=project, at=erased_at)


def _would_leave_hashes(tx: Tx, fact_id: str) -> bool:
    """Check whether a fact was captured, learned or imported here. Only `forget` leaves hashes when it erases those."""
    has_derived_id = fact_id.split("-")[2].startswith("8")
    if has_derived_id and not change_order.is_merged(tx):
        return True
    return bool(FACT_ORIGINS.read(tx, fact_id) or query_value(tx, _WAS_IMPORTED_HERE, (fact_id,)))


def _list_retired(tx: Tx, bindings: dict[str, str], now: str) -> Iterator[Dismissal]:
    for fact in map(lookup.decode_fact, tx.execute(_RETIRED, bindings)):
        # A retraction may have been undone, in older data under another id.
        latest = lookup.get_current(tx, histories.list_versions(tx, fact.id)[-1])
        is_waiting = latest.retired_at is None and captured.is_candidate(latest)
        is_held = is_waiting or was_marked(tx, MOVED, latest.id) or not forgotten_lines.is_dismissed(latest, now)
        if not (is_held and are_identical(fact.content, latest.content)):
            yield _describe(fact, fact.retired_at)


def _list_false(tx: Tx, bindings: dict[str, str]) -> Iterator[Dismissal]:
    for fact in filter(is_resolved_false, map(lookup.decode_fact, tx.execute(_RESOLVED, bindings))):
        resolved_at: Any = query_value(tx, _RESOLVED_AT, (fact.id,))
        yield _describe(fact, resolved_at)


def _describe(fact: Fact, at: str | None) -> Dismissal:
    quote = (fact.meta or {}).get(QUOTE_KEY)
    short = structs.replace(fact, content=fact.content[:_TEXT_CHARS_MAX], meta=quote and {QUOTE_KEY: quote})
    return Dismissal(id=fact.id, project=fact.project, at=at, fact=short)
