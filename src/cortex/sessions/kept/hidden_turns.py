"""The marks that hide rewound turns and their facts. A rewind is only inferred, so it erases and retracts nothing."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from msgspec import Struct

from cortex.base import times
from cortex.db.connect import Tx, query_integer, query_value
from cortex.ledger.chain import LogAppender
from cortex.ledger.mark_entries import FORKED, REPEATED, REWOUND, SOURCE_TURN, is_of_kind_sql
from cortex.memory.facts import lookup, marks
from cortex.memory.gate import states
from cortex.memory.model import Fact
from cortex.memory.versions import histories, replacements
from cortex.sessions.kept import turn_links
from cortex.sessions.kept.turn_links import TurnLink

# The bits of a FORKED mark.
_LIVES_IN_FORK = 1
_REWOUND_IN_SOURCE = 2


class MarkChange(Struct, frozen=True):
    """A new value for the mark of a turn or a fact."""

    mark: str
    id: str
    project: str
    value: int


def plan_forks(
    tx: Tx, project: str, own: dict[str, bool], inherited: dict[str, bool]
) -> tuple[dict[str, bool], list[MarkChange]]:
    """Take whether each turn is rewound in one session. Return whether it is in both a source and its fork."""
    rewound = own | inherited
    changes = []
    for turn_id, is_rewound in rewound.items():
        stored = marks.read_stored(tx, FORKED, turn_id)
        if turn_id in inherited:
            source = _REWOUND_IN_SOURCE if marks.read_stored(tx, REWOUND, turn_id) else stored & _REWOUND_IN_SOURCE
            value = source if is_rewound else source | _LIVES_IN_FORK
        elif stored:
            value = stored | _REWOUND_IN_SOURCE if is_rewound else stored & _LIVES_IN_FORK
        else:
            continue
        rewound[turn_id] = value == _REWOUND_IN_SOURCE
        if value != stored:
            changes.append(MarkChange(FORKED, turn_id, project, value))
    return rewound, changes


def plan_changes(tx: Tx, project: str, rewound: Mapping[str, bool], pending: Sequence[TurnLink]) -> list[MarkChange]:
    """Return the changes that follow from these turns being rewound or not. `pending` links are written with them."""
    marked = {turn_id for turn_id in rewound if marks.read_stored(tx, REWOUND, turn_id)}
    changes = []
    for turn_id, is_rewound in rewound.items():
        if is_rewound != (turn_id in marked):
            # A mark invalidates the cached results of its project, and a kept turn may be in another one.
            name = query_value(tx, lookup.PROJECT_OF_FACT, (turn_id,)) or project
            changes.append(MarkChange(REWOUND, turn_id, str(name), int(is_rewound)))
    affected = [turn_id for turn_id, is_rewound in rewound.items() if is_rewound or turn_id in marked]
    relinked = [link.fact_id for link in pending if marks.read_stored(tx, REWOUND, link.fact_id)]
    for fact_id in dict.fromkeys([*turn_links.list_derived(tx, affected, pending), *relinked]):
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
        value = _count_changes(tx, fact.id) + len(added)
    if value != marks.read_stored(tx, REWOUND, fact.id):
        yield MarkChange(REWOUND, fact.id, fact.project, value)
    if len(statements) > 1 and surviving and max(fact.valid_from, *surviving) != fact.stated_at:
        yield MarkChange(REPEATED, fact.id, fact.project, times.to_micros(max(surviving)))


def carry_marks(tx: Tx, log: LogAppender, replaced: Tx) -> None:
    """Hide in a restored backup what the replaced database hid, and show what had returned there."""
    rows: Any = replaced.execute(f"SELECT m.digest, m.project FROM transactions AS m WHERE {is_of_kind_sql(REWOUND)}")
    for one, project in {marks.read_fact_id(digest): project for digest, project in rows}.items():
        is_hidden = marks.read_stored(replaced, REWOUND, one) >= _count_changes(replaced, one)
        value = _count_changes(tx, one) if is_hidden else 0
        if value != marks.read_stored(tx, REWOUND, one):
            marks.write_mark(tx, log, REWOUND, one, project, value)


def _count_changes(tx: Tx, fact_id: str) -> int:
    return query_integer(tx, f"SELECT max(1, {states.CHANGE_COUNT.format(id='?1')})", (fact_id,))


def _is_endorsed(tx: Tx, fact: Fact) -> bool:
    """Check whether a person has pinned, edited or accepted a fact, or has let it replace another one."""
    is_edited = query_value(tx, "SELECT count(DISTINCT salt) > 1 FROM revision WHERE fact_id = ?", (fact.id,))
    replaces = replacements.read_shared_predecessors(fact) or replacements.list_possible_predecessors(tx, fact)
    return bool(fact.pinned or is_edited or replaces)
