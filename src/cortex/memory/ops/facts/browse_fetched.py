"""The dashboard's lists in a connected project. A server offers only `fact.list`, so its facts are sorted here."""

from collections import Counter

from msgspec import structs

from cortex.base import times
from cortex.base.ids import shorten_id
from cortex.base.letter_case import fold_case
from cortex.base.request_base import Run
from cortex.errors import Invalid
from cortex.memory.gate.browsing import DESCENDING, FacetCounts, Sort, find_file
from cortex.memory.model import Fact
from cortex.memory.ops.facts.browse import BrowsedFacts, BrowseFacts, read_sharing
from cortex.memory.ops.facts.read import ListFacts
from cortex.memory.ops.facts.server_facts import fetch_facts
from cortex.ops.context import Context

# In a connected project, the Facts page searches, sorts and counts this many of the most recently changed facts.
BROWSED_FACTS_MAX = 5_000


async def browse_fetched(ctx: Context, call: Run, request: BrowseFacts) -> BrowsedFacts:
    if request.edited or request.use:
        raise Invalid("this filter is not available for a server's facts", "use it in the server's own dashboard")
    filters = {name: value for name, value in structs.asdict(request).items() if name in ListFacts.__struct_fields__}
    fetched = await fetch_facts(call, ListFacts(**filters), BROWSED_FACTS_MAX)
    sharing = await read_sharing(ctx, fetched.facts)
    words = fold_case(request.words or "").split()
    facts = [
        fact
        for fact in fetched.facts
        if request.sharing in (None, sharing.get(fact.id, "ordinary"))
        and request.file in (None, find_file(fact))
        and (request.author is None or fold_case(request.author) == fold_case(_name_author(fact)))
        and (fact.retired_at or fact.recorded_at) >= str(request.changed_since or "")
        and (request.added_since or "") <= fact.recorded_at <= (request.added_until or times.LAST)
        and _has_words(fact, words)
    ]
    counts = FacetCounts(
        projects=Counter(fact.project for fact in facts),
        types=Counter(fact.type for fact in facts),
        tags=Counter(tag for fact in facts for tag in fact.tags),
        authors=Counter(map(_name_author, facts)),
        sharing=Counter(sharing.get(fact.id, "ordinary") for fact in facts),
        files=Counter((fact.project, name) for fact in facts if (name := find_file(fact))),
        is_partial=fetched.next is not None,
    )
    by_position = {_compute_position(fact, request.sort): fact for fact in facts}
    after = request.after and (str(request.after[0]), request.after[1])
    positions = sorted({*by_position, *filter(None, [after])}, reverse=request.sort in DESCENDING)
    if after:
        positions = positions[positions.index(after) + 1 :]
    page = [by_position[position] for position in positions[: request.limit]]
    notes = list(fetched.notes)
    if counts.is_partial:
        notes.append(f"Only the newest {BROWSED_FACTS_MAX:,} facts were read. Add a filter, or use the Search page.")
    return BrowsedFacts(
        facts=page,
        next=None,
        unchecked=fetched.unchecked,
        incomplete=fetched.incomplete,
        notes=notes,
        counts=counts,
        next_position=positions[request.limit - 1] if len(positions) > request.limit else None,
        matches={fact.id: words for fact in page},
    )


def _name_author(fact: Fact) -> str:
    return fact.actor.partition("@")[0]


def _has_words(fact: Fact, words: list[str]) -> bool:
    text = fold_case(" ".join([fact.content, *fact.tags]))
    return all(word in text or word in (fact.id, shorten_id(fact.id)) for word in words)


def _compute_position(fact: Fact, sort: Sort) -> tuple[str, str]:
    values = {"date": fact.valid_from, "longest": f"{len(fact.content):09}", "type": fact.type, "project": fact.project}
    line = (fact.meta or {}).get("line")
    values["file"] = f"{line if isinstance(line, int) else fact.seq or 0:019}"
    return values.get(sort, ""), f"{fact.recorded_at} {fact.id}"
