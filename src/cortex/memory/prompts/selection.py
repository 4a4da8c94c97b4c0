"""The facts that a hook may tell, chosen the same way by a hook that reads the file and by a node."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from msgspec import structs

from cortex.db.connect import Tx
from cortex.memory import projects
from cortex.memory.anchors import stored
from cortex.memory.lookup import Filters
from cortex.memory.recall import arranging, essentials, ranks
from cortex.memory.recall.arranging import Arrangement
from cortex.memory.time_view import TimeView
from cortex.memory.updates.reading import Source
from cortex.settings import known_folders

if TYPE_CHECKING:
    from cortex.memory.prompts.word_match import PromptMatch

PROMPT_CANDIDATES_MAX = 10

# A hook reads them after every edit, and has little time.
ANCHORED_FACTS_MAX = 5_000


class HookFacts(Arrangement, frozen=True, kw_only=True):
    """Facts in the order in which to show them. The hook leaves out what its session knows, and fills its budget.

    `later` has, by a fact's id, the ids of later facts on its subject, which precede it. `repeats` counts the other
    facts that say the same. `passages` has the part of a long fact that fits the prompt. `unvouched` are the ids to set
    apart. `unread` is the number of further facts that a briefing has no room for.
    """

    passages: dict[str, str] = {}
    unvouched: list[str] = []
    notes: list[str] = []
    unread: int = 0


def select_for_start(
    tx: Tx, filters: Filters, now: str, max_tokens: int, former: Sequence[str], *, links: bool = True
) -> HookFacts:
    """The facts for a briefing of `max_tokens` at the start of a session.

    A note names those of the folder's `former` projects that hold facts. Without `links`, the caller calls
    `add_later` itself.
    """
    assert filters.projects, "a session has a project"
    view = TimeView(as_of=now)
    found = essentials.select_essentials(tx, filters, view, max_tokens=max_tokens)
    in_use = projects.keep_with_facts(tx, [name for name in former if filters.reach.includes(name)])
    notice = known_folders.describe_former_names(filters.projects[0], in_use)
    selected = HookFacts(
        facts=found.facts, unvouched=sorted(found.apart), notes=[notice] if notice else [], unread=found.unread
    )
    return add_later([Source(tx, filters)], now, selected) if links else selected


def add_later(sources: Sequence[Source], now: str, found: HookFacts, prompt: str | None = None) -> HookFacts:
    """Fold repeats and put later facts first. Done again on the merged facts of both files, it links across them."""
    sources = [Source(tx, filters.without_false()) for tx, filters in sources]
    arranged = arranging.arrange_facts(sources, TimeView(as_of=now), found.facts, frozenset(found.unvouched))
    later = {**found.later, **arranged.later}
    passages = dict(found.passages)
    if prompt is not None and later:
        from cortex.memory.prompts import outcomes, terms  # the start hook does not need them

        by_id = {fact.id: fact for fact in arranged.facts}
        for older in reversed(arranged.facts):
            about = passages.get(older.id, older.content)
            for fact in filter(None, map(by_id.get, later.get(older.id, ()))):
                if ranks.is_episode(fact) and fact.id not in passages:
                    reader = terms.TermReader(sources[0].tx, prompt)
                    passages[fact.id] = outcomes.choose_later_passage(
                        reader, fact, terms.extract_request(prompt), about
                    )
    repeats = found.repeats | arranged.repeats
    unread = arranging.count_unread(found.unread, found.facts, arranged)
    return structs.replace(found, facts=arranged.facts, later=later, repeats=repeats, passages=passages, unread=unread)


def select_anchored(tx: Tx, filters: Filters, now: str) -> HookFacts:
    """The lasting facts that cite code, with their records in `meta`: only the hook knows the tree to check them in."""
    view, sources = TimeView(as_of=now), [Source(tx, filters.without_false())]
    facts = stored.find_unasked(tx, filters, view, ANCHORED_FACTS_MAX + 1)
    note = f"Hooks show only the newest {ANCHORED_FACTS_MAX:,} facts about code; `cortex code show` has all."
    lasting = facts[:ANCHORED_FACTS_MAX]
    return link_anchored(
        sources, now, HookFacts(facts=lasting, notes=[note] if len(facts) > ANCHORED_FACTS_MAX else [])
    )


def link_anchored(sources: Sequence[Source], now: str, found: HookFacts) -> HookFacts:
    """Put later facts first. Repeats are not folded, since each may cite other code."""
    sources = [Source(tx, filters.without_false()) for tx, filters in sources]
    linked = arranging.attach_later(sources, TimeView(as_of=now), found.facts)
    return structs.replace(found, facts=linked.facts, later=linked.later)


def narrow_for_prompt(filters: Filters) -> Filters:
    """Nobody asked for these lines: so no kept session, nothing false, and nothing that nobody vouches for."""
    return structs.replace(filters.without_false(), sessions="without", vouched=True)


def select_for_prompt(
    tx: Tx,
    filters: Filters,
    now: str,
    prompt: str,
    by_meaning: "Sequence[PromptMatch]" = (),
    *,
    loosely: bool = False,
    links: bool = True,
) -> HookFacts:
    """The facts that are relevant to a prompt. Without `links`, the caller calls `add_later` itself."""
    from cortex.memory.prompts.relevant import find_relevant  # the start hook does not need it

    facts, passages = find_relevant(tx, narrow_for_prompt(filters), now, prompt, by_meaning, loosely=loosely)
    best = facts[:PROMPT_CANDIDATES_MAX]
    found = HookFacts(facts=best, passages={fact.id: passages[fact.id] for fact in best if fact.id in passages})
    return add_later([Source(tx, filters)], now, found, prompt) if links and best else found
