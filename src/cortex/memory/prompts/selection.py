"""Selection of the facts that a hook may show. Standalone hooks, the resident process and servers share this code."""

import heapq
from collections.abc import Sequence
from typing import TYPE_CHECKING

from msgspec import structs

from cortex.base.rule_scopes import Viewpoint
from cortex.memory.anchors import stored
from cortex.memory.gate import gated
from cortex.memory.gate.audience import has_proposals
from cortex.memory.gate.sources import (
    FactSource,
    change_readers,
    keep_vouched,
    split_included,
    withhold_reasons,
)
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.projects import projects
from cortex.memory.prompts.hook_query import NO_FACTS, HookFacts, HookQuery
from cortex.memory.recall import arranging, ranks
from cortex.settings import known_folders

if TYPE_CHECKING:
    from cortex.memory.prompts.meaning_match import PromptSearches

# A hook reads up to this many anchored facts after every edit. The limit keeps it fast.
ANCHORED_FACTS_MAX = 5_000
# A briefing checks this many sections of the client's own instruction files.
LOADED_SECTIONS_MAX = 200


def select_facts(
    sources: Sequence[FactSource],
    query: HookQuery,
    now: str,
    remote: HookFacts,
    searches: PromptSearches | None = None,
) -> HookFacts:
    """Select, rank and link the facts of the local databases and those that a server returned for the same query."""
    selected = _select_with_included(sources, query, now, remote, searches)
    return selected if query.raw_scores else selected.drop_note_parts()


def _select_with_included(
    sources: Sequence[FactSource], query: HookQuery, now: str, remote: HookFacts, searches: PromptSearches | None
) -> HookFacts:
    if not (sources[0].filters.included or any(map(ranks.is_included, remote.facts))):
        return _select_together(sources, query, now, remote, searches)
    from cortex.memory.recall import included  # most projects include none

    own_sources, included_sources = split_included(sources)
    own_remote, offered = arranging.split_selection(remote)
    own = _select_together(own_sources, query, now, own_remote, searches)
    others = structs.replace(remote, facts=offered.facts, notes=[])
    if included_sources and query.prompt is None:
        narrowed = change_readers(included_sources, viewpoint=Viewpoint(query.folder))
        essentials = included.select_essentials(own_sources, narrowed, TimeView(now), own, query.max_tokens)
        return included.append_selection(own, essentials)
    if included_sources:
        strict = structs.replace(query, loosely=False, raw_scores=False)
        others = _select_together(included_sources, strict, now, NO_FACTS, searches)
        others = included.label_matches(own_sources, TimeView(now), others, sources[0].filters.included)
    return _add_matches(included.append_selection(own, others), others)


def _add_matches(selected: HookFacts, others: HookFacts) -> HookFacts:
    """Add the passages and note parts of included facts. A client ranks only the facts that have scores."""
    scores = selected.scores
    if scores is not None:
        texts = {fact.id: others.passages.get(fact.id, fact.content) for fact in others.facts}
        scores = structs.replace(scores, by_words=texts | scores.by_words)
    passages = others.passages | selected.passages
    return structs.replace(
        selected, passages=passages, note_parts=others.note_parts | selected.note_parts, scores=scores
    )


def _select_together(
    sources: Sequence[FactSource], query: HookQuery, now: str, remote: HookFacts, searches: PromptSearches | None
) -> HookFacts:
    view = TimeView(as_of=now)
    if query.anchored:
        selected = _select_anchored(sources, view, remote)
    elif query.prompt is None:
        sources = change_readers(sources, viewpoint=Viewpoint(query.folder))
        selected = _select_for_start(sources, query, view, remote)
    else:
        from cortex.memory.prompts.relevant import find_relevant  # the start hook does not need it

        selected = find_relevant(keep_vouched(sources), query, now, remote, searches)
    selected = structs.replace(selected, notes=list(dict.fromkeys([*remote.notes, *selected.notes])))
    if not selected.facts:
        return selected
    if query.anchored or selected.scores is not None:
        # Keep repeats. Each may cite different code, and the scores refer to these very facts.
        arranged = arranging.attach_later(sources, view, selected.facts)
    else:
        arranged = arranging.arrange_facts(sources, view, selected.facts, frozenset(selected.unvouched))
    arranged = arranging.finish_arrangement(sources, view, arranged, remote)
    unread = arranging.count_unread(selected.unread, selected.facts, arranged)
    return structs.replace(
        selected, facts=arranged.facts, later=arranged.later, repeats=arranged.repeats, unread=unread
    )


def _select_for_start(sources: Sequence[FactSource], query: HookQuery, view: TimeView, remote: HookFacts) -> HookFacts:
    """Select the facts for a briefing. A note lists the folder's former projects that still have facts."""
    from cortex.memory.recall import essentials  # only the start hook needs it

    candidates = essentials.select_essentials(sources, view, remote, max_tokens=query.max_tokens)
    former = [name for name in query.former_projects if sources[0].filters.reach.includes(name)]
    in_use = dict.fromkeys(name for source in sources for name in projects.keep_with_facts(source.tx, former))
    notice = known_folders.describe_former_names(query.project, list(in_use))
    return HookFacts(
        facts=candidates.facts,
        unvouched=candidates.unvouched,
        notes=[notice, *candidates.notes] if notice else candidates.notes,
        unread=candidates.unread,
        loaded=[*remote.loaded, *_list_loaded(sources, query, view)],
        waiting_proposals=remote.waiting_proposals + _count_proposals(sources[0], view),
    )


def _count_proposals(source: FactSource, view: TimeView) -> int:
    if not has_proposals(source.tx):
        return 0
    from cortex.trust.admission import checker  # most databases have only open projects

    return checker.count_waiting(*source, str(view.as_of))


def _list_loaded(sources: Sequence[FactSource], query: HookQuery, view: TimeView) -> list[Fact]:
    """Return the imported sections of the documents that the client reads itself."""
    sections: list[Fact] = []
    for tx, filters in sources:
        if query.project not in (filters.projects or ()) or not filters.reach.includes(query.project):
            continue
        reader = filters.reader.as_maintainer()  # the client has these texts already, and the hook only checks them
        for document in query.without_documents:
            room = LOADED_SECTIONS_MAX - len(sections)
            sections += gated.list_by_key_prefix(tx, reader, query.project, f"{document}#", view, room)
    return withhold_reasons(sources, sections)


def _select_anchored(sources: Sequence[FactSource], view: TimeView, remote: HookFacts) -> HookFacts:
    """Select the lasting facts that cite code. The hook checks their anchors, since only it knows the worktree."""
    lists = [stored.find_unprompted(*source, view, ANCHORED_FACTS_MAX + 1) for source in sources]
    facts = list(heapq.merge(*lists, remote.facts, key=lambda fact: fact.recorded_at, reverse=True))
    note = f"Hooks show only the newest {ANCHORED_FACTS_MAX:,} facts about code; `cortex code show` has all."
    return HookFacts(facts=facts[:ANCHORED_FACTS_MAX], notes=[note] if len(facts) > ANCHORED_FACTS_MAX else [])
