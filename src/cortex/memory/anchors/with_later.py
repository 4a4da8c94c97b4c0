"""Formatting of facts shown next to code. A fact's guessed update follows it, even if that has no anchors."""

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from typing import NamedTuple

from msgspec import structs

from cortex.base.ids import shorten_id
from cortex.base.quoting import quote_lines
from cortex.memory.model import LATER_LABEL, Fact
from cortex.memory.recall import fact_lines


class FactLine(NamedTuple):
    """A fact, with its content shortened for display, and its formatted line."""

    fact: Fact
    text: str


def group_lines(
    facts: Sequence[Fact], later: Mapping[str, Sequence[Fact]], now: datetime, chars_max: int | None = None
) -> Iterator[list[FactLine]]:
    """Yield a group of lines for each fact: the fact itself, then the later fact that may update it.

    A fact that is listed as an update starts no group, unless it has an update of its own.
    """
    by_id = {fact.id: fact for fact in facts}
    later_ids = {one.id for fact in facts for one in later.get(fact.id, ())}
    for fact in facts:
        if fact.id not in later_ids or later.get(fact.id):
            remark = f"{LATER_LABEL} to {shorten_id(fact.id)}"
            lines = [_write_line(by_id.get(one.id, one), now, remark, chars_max) for one in later.get(fact.id, ())]
            yield [_write_line(fact, now, "", chars_max), *lines]


def _write_line(fact: Fact, now: datetime, remark: str, chars_max: int | None) -> FactLine:
    if chars_max is not None and len(fact.content) > chars_max:
        from cortex.memory.facts.shortening import shorten_fact  # most anchored facts are short

        fact = structs.replace(fact, content=shorten_fact(fact, chars_max))
    bracket = fact_lines.format_bracket(fact, now, fact_lines.NO_DEFAULTS, remark)
    return FactLine(fact, f"- {bracket} {quote_lines(fact.content)}{fact_lines.format_objection(fact.objection)}")
