"""The changes to the facts that an agent session has received.

A session names each fact by its id and the recorded time of its revision, so it keeps no text.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

import msgspec
from msgspec import structs

from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.prompts.hook_query import CORRECTIONS_MAX, Correction


class CheckedFacts(NamedTuple):
    """`elsewhere` maps the id of each fact that no source has to the id that it has now, which a share changes."""

    corrections: list[Correction]
    elsewhere: dict[str, str]


def check_received(sources: Sequence[FactSource], now: str, received: Mapping[str, str]) -> CheckedFacts:
    """Find the first corrections. A fact that the sources' filters put out of reach counts as unknown."""
    sources = [FactSource(tx, filters.admit_turns()) for tx, filters in sources]
    checked = CheckedFacts([], {})
    doubtful = dict(received)
    for source in sources:
        for fact_id in _list_unchanged(source, now, doubtful):
            del doubtful[fact_id]
    known = {fact_id for source in sources for fact_id in _list_known(source, doubtful)}
    checked.elsewhere.update({fact_id: fact_id for fact_id in doubtful if fact_id not in known})
    if not known:
        return checked
    from cortex.memory.prompts.tracing import FactTracer  # most prompts find nothing changed

    tracer = FactTracer(sources, now)
    for fact_id in filter(known.__contains__, doubtful):
        outcome = tracer.trace(fact_id, doubtful[fact_id])
        if isinstance(outcome, str):
            checked.elsewhere[fact_id] = outcome
        elif outcome is not None:
            checked.corrections.append(outcome)
        if len(checked.corrections) > CORRECTIONS_MAX:  # one more shows that the notice is incomplete
            break
    return checked


def add_remote(checked: CheckedFacts, remote: list[Correction]) -> list[Correction]:
    """Return all corrections, under the ids that the session knows."""
    by_id = {correction.id: correction for correction in remote}
    renamed = [
        structs.replace(by_id[now_id], id=fact_id) for fact_id, now_id in checked.elsewhere.items() if now_id in by_id
    ]
    return [*checked.corrections, *renamed]


def _list_unchanged(source: FactSource, now: str, received: Mapping[str, str]) -> list[str]:
    if not received:
        return []
    visible, bindings = TimeView(now).to_sql()
    narrow, params = source.filters.to_sql()
    rows = source.tx.execute(
        "SELECT DISTINCT j.key FROM json_each(:received) AS j CROSS JOIN revision AS r"
        " INDEXED BY sqlite_autoindex_revision_2 ON r.fact_id = j.key AND r.recorded_at = j.value"
        f" CROSS JOIN project AS p ON p.id = r.project_id WHERE {visible} AND {narrow}",
        params | bindings | {"received": msgspec.json.encode(received).decode()},
    )
    return [str(fact_id) for (fact_id,) in rows]


def _list_known(source: FactSource, received: Mapping[str, str]) -> list[str]:
    if not received:
        return []
    query = "SELECT f.id FROM json_each(?) AS j CROSS JOIN fact AS f ON f.id = j.key"
    return [str(fact_id) for (fact_id,) in source.tx.execute(query, (msgspec.json.encode(received).decode(),))]
