"""The choice among the rules of several folders that match a prompt.

An agent gets the rules for its folder and for the folders that its prompt names. The rules of the folders below its own
come too, unless a named folder has a rule that matches as well. Any other rule must match clearly better than
everything that applies, including the files that the client reads itself.
"""

from collections.abc import Collection, Sequence
from typing import Any

from cortex.base.rule_scopes import (
    APPLIES,
    BELOW,
    COLUMNS,
    ELSEWHERE,
    EVERYWHERE,
    FIXTURE,
    NAMED,
    Viewpoint,
    decode_scopes,
    measure_row,
)
from cortex.memory.gate import scopes
from cortex.memory.gate.sources import FactSource
from cortex.memory.model import Fact

# Leads in term weights. Another folder's rule needs about one more rare word than any nearer fact, and two more than
# a rule that was written for the agent's own folder.
_LEAD = 3.0
_LEAD_OVER_OWN_RULE = 6.0
# The rules of folders further down leave the remaining candidates to the facts that apply.
_DISTANT_ROWS_MAX = 12
_SCOPES = (
    f"SELECT r.id, {COLUMNS} FROM json_each(?) AS j CROSS JOIN revision AS r ON r.id = j.value"
    " CROSS JOIN project AS p ON p.id = r.project_id WHERE r.valid_until IS NULL AND r.retired_at IS NULL"
)


def narrow_rows(
    sources: Sequence[FactSource], rankings: list[dict[int, float]], viewpoint: Viewpoint
) -> list[dict[int, float]]:
    """Drop the rules of other folders from each source's rows and their weights, which are ordered best first."""
    distances: list[dict[int, int]] = []
    best = [0.0] * (FIXTURE + 1)
    floor = 0.0
    words = " ".join(viewpoint.words)
    for source, ranked in zip(sources, rankings, strict=False):  # a prompt without terms has no rankings
        rows: Any = source.tx.execute(_SCOPES, (str(list(ranked)),)) if ranked else ()
        distances.append({})
        for row, *columns in rows:
            distance = distances[-1][row] = measure_row(*columns, viewpoint.folder, words)
            best[distance] = max(best[distance], ranked[row])
            if distance == APPLIES and decode_scopes(*columns) != EVERYWHERE:
                floor = max(floor, ranked[row] + _LEAD_OVER_OWN_RULE)
    floors = {BELOW: best[NAMED], ELSEWHERE: max(floor, max(best[:ELSEWHERE]) + _LEAD), FIXTURE: float("inf")}
    narrowed = []
    for ranked, by_row in zip(rankings, distances, strict=True):
        distant = [row for row in ranked if by_row.get(row) in floors]
        leading = [row for row in distant if ranked[row] > floors[by_row[row]]]
        dropped = set(distant).difference(leading[:_DISTANT_ROWS_MAX])
        narrowed.append({row: weight for row, weight in ranked.items() if row not in dropped})
    return narrowed


def arrange_facts(facts: list[Fact], chosen_ids: Collection[str], viewpoint: Viewpoint) -> list[Fact]:
    """Apply the rules to the semantic matches. `chosen_ids` are the facts that `narrow_rows` or a server has chosen."""
    distances = {fact.id: scopes.measure_distance(fact, viewpoint) for fact in facts}
    distance_max = NAMED if NAMED in distances.values() else BELOW
    kept = [fact for fact in facts if distances[fact.id] <= distance_max or fact.id in chosen_ids]
    # A match from another folder keeps its rank, but must not take the place of the named folder's best one.
    named = [fact for fact in kept if distances[fact.id] == NAMED]
    if named and distances[kept[0].id] > NAMED:
        return [named[0], *(fact for fact in kept if fact is not named[0])]
    return kept
