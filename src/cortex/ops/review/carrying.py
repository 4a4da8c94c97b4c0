"""Writing decisions again for facts that have a new id, salt or file."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from cortex.db.connect import Tx, value
from cortex.errors import Conflict, NotFound
from cortex.ledger.carried_decisions import FactDecisions
from cortex.ledger.mark_entries import DECISION, ENDING_DIGITS, KEPT_REPEAT, REVIEWED, stamp_revision
from cortex.memory import lookup, marks
from cortex.memory.project_access import ProjectAccess
from cortex.memory.review import decisions
from cortex.ops.context import Context
from cortex.ops.review.commands import NewMark, ReviewRecorded

_BATCH_MARKS = 500
_CURRENT = "SELECT salt, valid_until, content FROM revision WHERE fact_id = ? AND retired_at IS NULL"
_LATEST_MARK = f"SELECT max(m.digest) FROM transactions AS m WHERE m.subject = ? AND {marks.COUNTS}"


class PlacedFact(NamedTuple):
    """A fact and the position of its file. The private file comes last."""

    file: int
    id: str
    project: str


class DecidedFact(NamedTuple):
    """Decisions for a fact in its new place, with the text and the end that it had when they were read."""

    fact: PlacedFact
    decided: FactDecisions
    content: str
    valid_until: str | None


async def carry_decisions(
    files: Sequence[Context], facts: Sequence[DecidedFact], renamed: Mapping[str, PlacedFact] | None = None
) -> None:
    """Write the decisions that the files lack. `renamed` has facts by the ending of an id that they no longer have."""
    partners = dict(renamed or {})
    for file, ctx in reversed([*enumerate(files)]):
        if missing := {ending for one in facts for ending in one.decided.holds_with} - partners.keys():
            partners |= await ctx.database.read(partial(_find_facts, file=file, endings=missing, reach=ctx.reach))
    links = {
        (min(one.fact, partners[ending]), max(one.fact, partners[ending]))
        for one in facts
        for ending in one.decided.holds_with
        if ending in partners
    }
    for file, ctx in enumerate(files):
        own_facts = [one for one in facts if one.fact.file == file]
        # A link between the two files is known only to the private one.
        own_links = sorted(link for link in links if link[1].file == file)
        new = await ctx.database.read(partial(_plan_marks, facts=own_facts, links=own_links))
        for start in range(0, len(new), _BATCH_MARKS):
            batch = tuple(new[start : start + _BATCH_MARKS])
            await ctx.journal.commit(ReviewRecorded(actor=ctx.caller.actor, at=ctx.now(), marks=batch))


def _find_facts(tx: Tx, file: int, endings: set[str], reach: ProjectAccess) -> dict[str, PlacedFact]:
    found = {}
    for ending in endings:
        with suppress(NotFound, Conflict):  # it is forgotten or elsewhere, and so is the link
            fact = lookup.current(tx, lookup.resolve(tx, ending, reach))
            found[ending] = PlacedFact(file, fact.id, fact.project)
    return found


def _plan_marks(tx: Tx, facts: Sequence[DecidedFact], links: Sequence[tuple[PlacedFact, PlacedFact]]) -> list[NewMark]:
    new = [mark for one in facts for mark in _list_marks(tx, one) if _is_missing(tx, mark)]
    for link in links:
        # Which of two facts of one date is the later may differ here, so both get the mark.
        both = [NewMark(DECISION, a.id, a.project, b.id[-ENDING_DIGITS:], 1) for a, b in (link, link[::-1])]
        if all(_is_missing(tx, mark) for mark in both):
            new += both
    return list(dict.fromkeys(new))


def _list_marks(tx: Tx, one: DecidedFact) -> Iterator[NewMark]:
    row: Any = tx.execute(_CURRENT, (one.fact.id,)).fetchone()
    if row is None:
        return
    salt, valid_until, content = row
    if one.decided.reviewed and (content, valid_until) == (one.content, one.valid_until):
        yield NewMark(DECISION, one.fact.id, one.fact.project, REVIEWED, stamp_revision(salt, valid_until))
    if one.decided.kept_repeat:
        yield NewMark(DECISION, one.fact.id, one.fact.project, KEPT_REPEAT, 1)


def _is_missing(tx: Tx, mark: NewMark) -> bool:
    """A decision that was undone here stays undone."""
    latest = value(tx, _LATEST_MARK, (decisions.name_subject(DECISION, mark.fact_id, mark.topic),))
    return latest is None or decisions.read_state(latest) not in (0, mark.state)
