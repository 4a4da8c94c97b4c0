"""The marks that hide rewound turns and their facts. A rewind is only inferred, so it erases and retracts nothing."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from msgspec import Struct

from cortex.base import times
from cortex.db.connect import Tx, query_integer, query_value
from cortex.ledger.mark_entries import REPEATED, REWOUND, SOURCE_TURN
from cortex.memory.facts import lookup, marks
from cortex.memory.gate import states
from cortex.memory.model import Fact
from cortex.memory.sessions import turn_links
from cortex.memory.sessions.turn_links import TurnLink
from cortex.memory.versions import histories, replacements

_HIDDEN = (
    f"SELECT DISTINCT r.fact_id FROM revision AS r WHERE r.fact_id IN ({marks.select_marked_sql(REWOUND)})"
    f" AND NOT {states.IS_NOT_REWOUND}"
)


class MarkChange(Struct, frozen=True):
    """A new value for the mark of a turn or a fact."""

    mark: str
    id: str
    project: str
    value: int


def list_hidden(tx: Tx) -> set[str]:
    """Return the ids of the hidden facts, for code that reads without the gate. Some turns are among them."""
    rows: Any = tx.execute(_HIDDEN)
    return {fact_id for (fact_id,) in rows}


def plan_changes(tx: Tx, project: str, rewound: Mapping[str, bool], pending: Sequence[TurnLink]) -> list[MarkChange]:
    """Return the changes that follow from these turns being rewound or not. `pending` links are written with them."""
    marked = {turn_id for turn_id in rewound if marks.read_stored(tx, REWOUND, turn_id)}
    changes = [
        MarkChange(REWOUND, turn_id, project, int(is_rewound))
        for turn_id, is_rewound in rewound.items()
        if is_rewound != (turn_id in marked)
    ]
    affected = [turn_id for turn_id, is_rewound in rewound.items() if is_rewound or turn_id in marked]
    for fact_id in turn_links.list_derived(tx, affected, pending):
        if history := lookup.read_history(tx, fact_id):
            changes += _plan_fact(tx, history, rewound, [link for link in pending if link.fact_id == fact_id])
    return changes


def _plan_fact(
    tx: Tx, history: list[Fact], rewound: Mapping[str, bool], pending: list[TurnLink]
) -> Iterator[MarkChange]:
    """Hide a fact if nothing is left of its turns and statements. Otherwise date it as its last surviving statement."""

    def are_rewound(turn_ids: list[str]) -> bool:
        return bool(turn_ids) and all(rewound.get(one, marks.read_stored(tx, REWOUND, one)) for one in turn_ids)

    def is_surviving(at: str) -> bool:
        stating = [link.turn_id for link in pending if link.stated_at == at]
        return not are_rewound([*stating, *turn_links.list_stating_turns(tx, fact.id, at)])

    fact = history[-1]
    sources = histories.read_links(tx, SOURCE_TURN, fact.id)
    added = {link.turn_id for link in pending}.difference(sources)
    statements = turn_links.list_statements(tx, history)
    surviving = list(filter(is_surviving, statements))
    value = 0
    if not surviving and are_rewound([*sources, *added]) and not _is_endorsed(tx, fact):
        value = query_integer(tx, f"SELECT {states.CHANGE_COUNT.format(id='?1')}", (fact.id,)) + len(added)
    if value != marks.read_stored(tx, REWOUND, fact.id):
        yield MarkChange(REWOUND, fact.id, fact.project, value)
    if len(statements) > 1 and surviving and max(fact.valid_from, *surviving) != fact.stated_at:
        yield MarkChange(REPEATED, fact.id, fact.project, times.to_micros(max(surviving)))


def _is_endorsed(tx: Tx, fact: Fact) -> bool:
    """Check whether a person has pinned, edited or accepted a fact, or has let it replace another one."""
    is_edited = query_value(tx, "SELECT count(DISTINCT salt) > 1 FROM revision WHERE fact_id = ?", (fact.id,))
    replaces = replacements.read_shared_predecessors(fact) or replacements.list_possible_predecessors(tx, fact)
    return bool(fact.pinned or is_edited or replaces)
