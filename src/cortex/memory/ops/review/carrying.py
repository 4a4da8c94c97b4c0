"""Copies review decisions to facts that have a new id or salt, or that moved to another database."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import batched
from typing import Any, NamedTuple

from cortex.db.connect import Tx, query_value
from cortex.errors import Conflict, NotFound
from cortex.ledger.carried_decisions import FactDecisions
from cortex.ledger.mark_entries import DECISION, ENDING_DIGITS, KEPT_REPEAT, REVIEWED, stamp_revision
from cortex.memory.facts import lookup, marks
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.ops.review.commands import NewMark, ReviewRecorded
from cortex.memory.review import decisions
from cortex.ops.context import Context

_BATCH_MARKS = 500
_CURRENT = "SELECT salt, valid_until, content FROM revision WHERE fact_id = ? AND retired_at IS NULL"
_LATEST_MARK = f"SELECT max(m.digest) FROM transactions AS m WHERE m.subject = ? AND {marks.COUNTS}"


class PlacedFact(NamedTuple):
    """A fact and the index of its database. The private database comes last."""

    file: int
    id: str
    project: str


class DecidedFact(NamedTuple):
    """The decisions for a copied fact, and the fact's `content` and `valid_until` when they were read."""

    fact: PlacedFact
    decided: FactDecisions
    content: str
    valid_until: str | None


async def carry_decisions(
    files: Sequence[Context], facts: Sequence[DecidedFact], renamed: Mapping[str, PlacedFact] | None = None
) -> None:
    """Write the decisions that the databases lack. `renamed` maps the suffixes of old ids to the copied facts."""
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
        # A link between the two databases is stored only in the private one.
        own_links = sorted(link for link in links if link[1].file == file)
        new = await ctx.database.read(partial(_plan_marks, facts=own_facts, links=own_links))
        for batch in batched(new, _BATCH_MARKS):
            await ctx.journal.commit(ReviewRecorded(actor=ctx.caller.actor, at=ctx.now(), marks=batch))


def _find_facts(tx: Tx, file: int, endings: set[str], reach: ProjectAccess) -> dict[str, PlacedFact]:
    facts = {}
    for ending in endings:
        with suppress(NotFound, Conflict):  # If the fact is missing here, skip its link.
            fact = lookup.get_current(tx, lookup.resolve(tx, ending, reach))
            facts[ending] = PlacedFact(file, fact.id, fact.project)
    return facts


def _plan_marks(tx: Tx, facts: Sequence[DecidedFact], links: Sequence[tuple[PlacedFact, PlacedFact]]) -> list[NewMark]:
    new = [mark for one in facts for mark in _list_marks(tx, one) if _is_missing(tx, mark)]
    for link in links:
        # Two facts with the same date may be ordered differently here, so mark both.
        both = [NewMark(DECISION, a.id, a.project, b.id[-ENDING_DIGITS:], 1) for a, b in (link, link[::-1])]
        if all(_is_missing(tx, mark) for mark in both):
            new += both
    return list(dict.fromkeys(new))


def _list_marks(tx: Tx, entry: DecidedFact) -> Iterator[NewMark]:
    row: Any = tx.execute(_CURRENT, (entry.fact.id,)).fetchone()
    if row is None:
        return
    salt, valid_until, content = row
    if entry.decided.reviewed and (content, valid_until) == (entry.content, entry.valid_until):
        yield NewMark(DECISION, entry.fact.id, entry.fact.project, REVIEWED, stamp_revision(salt, valid_until))
    if entry.decided.kept_repeat:
        yield NewMark(DECISION, entry.fact.id, entry.fact.project, KEPT_REPEAT, 1)


def _is_missing(tx: Tx, mark: NewMark) -> bool:
    """Check whether a mark must be written. A decision that was undone in this database stays undone."""
    latest = query_value(tx, _LATEST_MARK, (decisions.make_subject(DECISION, mark.fact_id, mark.topic),))
    return latest is None or decisions.read_state(latest) not in (0, mark.state)
