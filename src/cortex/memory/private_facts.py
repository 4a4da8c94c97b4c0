"""The facts of the private database, and their merging with shared facts in a briefing."""

from collections.abc import Collection
from itertools import zip_longest

from cortex.memory.model import Fact
from cortex.memory.prompts.selection import HookFacts
from cortex.memory.recall import arranging, ranks
from cortex.memory.recall.arranging import Arrangement
from cortex.settings.project_detection import USER


def merge_facts(
    shared: list[Fact], private: list[Fact], *, apart: Collection[str], by_type: bool, wants_sessions: bool = False
) -> list[Fact]:
    """Interleave both lists without duplicates. Put pinned facts and preferences first and `apart` facts last.

    Lessons and episodes follow the other facts, unless `wants_sessions` is true.
    """
    private_ids = {fact.id for fact in private}
    pairs = zip_longest(private, (fact for fact in shared if fact.id not in private_ids))

    def rank(fact: Fact) -> tuple[bool, tuple[bool, int, int]]:
        observed = 0 if wants_sessions else 2 if ranks.is_episode(fact) else int(ranks.is_unconfirmed(fact))
        for_query = not fact.pinned, int(fact.type != "preference"), observed
        return fact.id in apart, ranks.rank_fact(fact) if by_type else for_query

    return sorted((fact for pair in pairs for fact in pair if fact is not None), key=rank)


def merge_hook_facts(shared: HookFacts, private: HookFacts, *, hides_user: bool, by_type: bool) -> HookFacts:
    facts = [fact for fact in shared.facts if not (hides_user and fact.project == USER)]
    apart = [*shared.unvouched, *private.unvouched]
    if private.facts:
        facts = merge_facts(facts, private.facts, apart=apart, by_type=by_type)
    links = Arrangement(facts=facts, later=shared.later | private.later)
    return HookFacts(
        facts=arranging.put_later_first(facts, links),
        later=links.later,
        repeats=shared.repeats | private.repeats,
        passages=shared.passages | private.passages,
        unvouched=apart,
        notes=list(dict.fromkeys([*shared.notes, *private.notes])),
        unread=shared.unread + private.unread,
    )
