"""Remembers which of a session's facts need no correction, so that most commits cause no check.

A valid fact can change only with its project's versions, with time, or through a new fact that has a key.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

import msgspec

from cortex.db.connect import Tx
from cortex.memory.facts import change_versions
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.prompts.corrections import check_received
from cortex.memory.runtime.answer_cache import compute_expiry, read_last_row

# After more additions than this, checking the facts costs less than reading the additions.
ROWS_READ_MAX = 1_000
_MAY_HAVE_NEW_KEY = (
    f"SELECT 1 FROM revision AS r NOT INDEXED WHERE r.id > ?1 AND (r.id > ?1 + {ROWS_READ_MAX} OR r.key IS NOT NULL"
    " AND (SELECT name FROM project WHERE id = r.project_id) IN (SELECT value FROM json_each(?2))) LIMIT 1"
)


class Stamp(NamedTuple):
    """The state of some projects in one database, and the time at which they may change without a write."""

    projects: tuple[str, ...]
    versions: change_versions.Versions
    last_row: int
    until: str


class UnchangedFacts(NamedTuple):
    """The project of each fact, by its id and recorded time, and a stamp for each database.

    The facts are unchanged while the stamps renew.
    """

    facts: Mapping[tuple[str, str], str]
    stamps: list[Stamp]


def renew_stamp(tx: Tx, stamp: Stamp) -> Stamp | None:
    """Return the current stamp if its projects have at most gained facts without a key."""
    with tx:  # one snapshot
        versions = change_versions.read_versions(tx, stamp.projects)
        if not change_versions.has_only_grown(stamp.versions, versions):
            return None
        bindings = stamp.last_row, msgspec.json.encode(stamp.projects).decode()
        if versions != stamp.versions and tx.execute(_MAY_HAVE_NEW_KEY, bindings).get:
            return None
        last_row = read_last_row(tx)
    return stamp._replace(versions=versions, last_row=last_row)


def confirm_unchanged(
    sources: Sequence[FactSource],
    now: str,
    received: Mapping[str, str],
    before: UnchangedFacts,
    clock: Callable[[], str],
) -> UnchangedFacts | None:
    """Check the facts that `before` does not cover. Return None if one needs a correction or is in no source."""
    facts = {}
    if all(
        now < stamp.until and renew_stamp(tx, stamp) for (tx, _), stamp in zip(sources, before.stamps, strict=False)
    ):
        facts = {revision: project for revision, project in before.facts.items() if revision in received.items()}
    others = dict(revision for revision in received.items() if revision not in facts)
    checked = check_received(sources, now, others)
    if checked.corrections or checked.elsewhere:
        return None
    # A fact that is not valid, such as the original of a move, depends on other projects. It is checked every time.
    for tx, _ in sources:
        facts |= {(fact_id, others[fact_id]): project for fact_id, project in _list_valid(tx, now, others)}
    names = tuple(sorted(set(facts.values())))
    wall = min(now, clock())
    stamps = [
        Stamp(names, change_versions.read_versions(tx, names), read_last_row(tx), compute_expiry(tx, names, now, wall))
        for tx, _ in sources
    ]
    return UnchangedFacts(facts, stamps)


def _list_valid(tx: Tx, now: str, received: Mapping[str, str]) -> list[Any]:
    """Return the id and project of each fact that has a valid revision."""
    visible, bindings = TimeView(now).to_sql()
    return tx.execute(
        "SELECT j.key, p.name FROM json_each(:received) AS j CROSS JOIN revision AS r"
        " INDEXED BY sqlite_autoindex_revision_2 ON r.fact_id = j.key"
        f" CROSS JOIN project AS p ON p.id = r.project_id WHERE {visible}",
        bindings | {"received": msgspec.json.encode(received).decode()},
    ).fetchall()
