"""Selection of the facts that a hook may show. Local hooks and servers share this code."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from msgspec import structs

from cortex.db.connect import Tx
from cortex.memory import projects
from cortex.memory.anchors import stored
from cortex.memory.lookup import Filters
from cortex.memory.recall import arranging, essentials
from cortex.memory.recall.arranging import Arrangement
from cortex.memory.time_view import TimeView
from cortex.memory.updates.reading import Source
from cortex.settings import known_folders

if TYPE_CHECKING:
    from cortex.memory.prompts.turn_match import PromptVectors
    from cortex.memory.prompts.word_match import PromptMatch

PROMPT_CANDIDATES_MAX = 10

# A hook reads up to this many anchored facts after every edit. The limit keeps it fast.
ANCHORED_FACTS_MAX = 5_000


class HookFacts(Arrangement, frozen=True, kw_only=True):
    """Facts in display order. The hook skips those that its session has seen, and fills its token budget.

    `later` maps a fact's id to the ids of later facts on its subject. Those are listed before it. `repeats` counts the
    other facts that say the same. `passages` holds the part of a long fact that matches the prompt. `unvouched` lists
    the ids to set apart. `unread` is the number of further facts that did not fit.
    """

    passages: dict[str, str] = {}
    unvouched: list[str] = []
    notes: list[str] = []
    unread: int = 0


def select_for_start(
    tx: Tx, filters: Filters, now: str, max_tokens: int, former: Sequence[str], *, links: bool = True
) -> HookFacts:
    """Select the facts for a briefing of `max_tokens` at the start of a session.

    A note lists the folder's `former` projects that still have facts. If `links` is false, the caller must call
    `add_later` itself.
    """
    assert filters.projects, "a session has a project"
    view = TimeView(as_of=now)
    candidates = essentials.select_essentials([Source(tx, filters)], view, max_tokens=max_tokens)
    in_use = projects.keep_with_facts(tx, [name for name in former if filters.reach.includes(name)])
    notice = known_folders.describe_former_names(filters.projects[0], in_use)
    selected = HookFacts(
        facts=candidates.facts,
        unvouched=candidates.unvouched,
        notes=[notice] if notice else [],
        unread=candidates.unread,
    )
    return add_later([Source(tx, filters)], now, selected) if links else selected


def add_later(sources: Sequence[Source], now: str, selected: HookFacts) -> HookFacts:
    """Collapse repeats and put later facts first. Given facts from both databases, also follow links between them."""
    sources = [Source(tx, filters.without_false()) for tx, filters in sources]
    arranged = arranging.arrange_facts(sources, TimeView(as_of=now), selected.facts, frozenset(selected.unvouched))
    later = {**selected.later, **arranged.later}
    repeats = selected.repeats | arranged.repeats
    unread = arranging.count_unread(selected.unread, selected.facts, arranged)
    return structs.replace(selected, facts=arranged.facts, later=later, repeats=repeats, unread=unread)


def select_anchored(tx: Tx, filters: Filters, now: str) -> HookFacts:
    """Select the lasting facts that cite code. The hook checks their anchors, since only it knows the worktree."""
    view, sources = TimeView(as_of=now), [Source(tx, filters.without_false())]
    facts = stored.find_unprompted(tx, filters, view, ANCHORED_FACTS_MAX + 1)
    note = f"Hooks show only the newest {ANCHORED_FACTS_MAX:,} facts about code; `cortex code show` has all."
    lasting = facts[:ANCHORED_FACTS_MAX]
    return link_anchored(
        sources, now, HookFacts(facts=lasting, notes=[note] if len(facts) > ANCHORED_FACTS_MAX else [])
    )


def link_anchored(sources: Sequence[Source], now: str, selected: HookFacts) -> HookFacts:
    """Put later facts first. Keep repeats, since each may cite different code."""
    sources = [Source(tx, filters.without_false()) for tx, filters in sources]
    linked = arranging.attach_later(sources, TimeView(as_of=now), selected.facts)
    return structs.replace(selected, facts=linked.facts, later=linked.later)


def narrow_for_prompt(filters: Filters) -> Filters:
    """Restrict filters for unprompted output: no saved sessions, false facts or unvouched facts."""
    return structs.replace(filters.without_false(), sessions="without", vouched=True)


def select_for_prompt(
    tx: Tx,
    filters: Filters,
    now: str,
    prompt: str,
    by_meaning: "Sequence[PromptMatch]" = (),
    vectors: "PromptVectors | None" = None,
    *,
    loosely: bool = False,
    links: bool = True,
) -> HookFacts:
    """Select the facts that are relevant to a prompt. If `links` is false, the caller must call `add_later` itself."""
    from cortex.memory.prompts.relevant import find_relevant  # imported lazily, since the start hook does not need it

    facts, passages = find_relevant(tx, narrow_for_prompt(filters), now, prompt, by_meaning, vectors, loosely=loosely)
    best = facts[:PROMPT_CANDIDATES_MAX]
    selected = HookFacts(facts=best, passages={fact.id: passages[fact.id] for fact in best if fact.id in passages})
    return add_later([Source(tx, filters)], now, selected) if links and best else selected
