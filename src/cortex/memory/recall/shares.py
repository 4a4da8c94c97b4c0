"""Division of a full briefing's budget, so that no fact type or document crowds out the rest."""

from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial

from cortex.memory.model import Fact
from cortex.memory.recall import ranks
from cortex.sessions.kept import kept_sessions

# Fractions of the total budget. A type's share grows in steps, so that the first types leave room for the last.
TYPE_SHARE = 0.4
TYPE_STEPS = (0.12, 0.2, 0.26, 0.32, TYPE_SHARE)
DOCUMENT_SHARE = 0.2
LAST_SESSION_SHARE = 0.08
# The facts of included projects get more than this only if the project's own leave it unused.
INCLUDED_SHARE = 0.2
# Learned facts go before the shares, except for this much of each type, and of the preferences that were not learned.
RESERVED_SHARE = 0.06
RESERVED_PREFERENCE_SHARE = 0.2
# Learned preferences leave the rest to other learned facts.
LEARNED_SHARE = 0.7
# A line is never abridged to fewer tokens than this.
LINE_TOKENS_MIN = 56


def divide_budget(
    facts: Sequence[Fact],
    measure: Callable[[Fact], int],
    *,
    budget: int,
    room: int,
    later: Mapping[str, Sequence[Fact]],
    apart: Collection[str],
) -> dict[str, int]:
    """Choose the facts to show, and map each id to its line's token limit. All lines together fit in `room`.

    `facts` are in rank order. `measure` returns the tokens of an unabridged line.
    """
    own = [fact for fact in facts if not ranks.is_included(fact)]
    included = [fact for fact in facts if ranks.is_included(fact)]
    divide = partial(_divide_by_type, measure=measure, later=later, apart=apart)
    allowed = divide(own, budget=budget, room=room)
    if not included:
        return allowed
    unused = room - sum(min(allowed.get(fact.id, 0), measure(fact)) for fact in own)
    share = int(INCLUDED_SHARE * room)
    # To complete the share, the project would give up an entire line, which is often longer than the missing part.
    if 2 * unused >= share:
        return allowed | divide(included, budget=unused, room=unused)
    allowed = divide(included, budget=share, room=share)
    room -= sum(min(allowed.get(fact.id, 0), measure(fact)) for fact in included)
    return allowed | divide(own, budget=budget, room=room)


def _divide_by_type(
    facts: Sequence[Fact],
    measure: Callable[[Fact], int],
    *,
    budget: int,
    room: int,
    later: Mapping[str, Sequence[Fact]],
    apart: Collection[str],
) -> dict[str, int]:
    plan = _Plan({fact.id: measure(fact) for fact in facts}, later, budget, room)
    if sum(plan.costs.values()) <= room:
        return dict.fromkeys(plan.costs, room)
    trusted = [fact for fact in facts if fact.id not in apart]
    plan.take([fact for fact in trusted if fact.pinned], line_share=DOCUMENT_SHARE, fills=True)
    plan.take([one for fact in trusted if fact.pinned for one in later.get(fact.id, ())], line_share=DOCUMENT_SHARE)
    if last := next(filter(ranks.is_episode, trusted), None):
        plan.take([last], line_share=LAST_SESSION_SHARE)
    plan.take(list(filter(ranks.is_repeated, trusted)), line_share=DOCUMENT_SHARE)
    plan.take(list(filter(ranks.is_rule_section, trusted)))  # only the files that fit are left
    lasting = [fact for fact in trusted if fact.type != kept_sessions.TYPE]
    first = [fact for fact in lasting if not has_later_fact(fact, later)]
    learned = list(filter(ranks.is_learned, lasting))
    if learned:
        _take_learned(plan, learned, [fact for fact in first if not ranks.is_learned(fact)])
    for group in (first, lasting, trusted, facts):
        if not _fill_shares(plan, group):
            break
    plan.take(learned, line_share=DOCUMENT_SHARE)
    return plan.allowed


def _take_learned(plan: _Plan, learned: Sequence[Fact], others: Sequence[Fact]) -> None:
    """Take learned facts beyond the usual share. A rule rarely has the words of the prompts that it applies to."""
    preferences = [fact for fact in others if fact.type == "preference"]
    plan.take(preferences, type_share=RESERVED_PREFERENCE_SHARE, line_share=DOCUMENT_SHARE)
    plan.take(others, type_share=RESERVED_SHARE, line_share=DOCUMENT_SHARE)
    plan.take(learned, type_share=LEARNED_SHARE, line_share=DOCUMENT_SHARE)


def has_later_fact(fact: Fact, later: Mapping[str, Sequence[Fact]]) -> bool:
    """Check whether a later fact may update this one. If space is short, such facts are chosen last."""
    return any(each.type != "task" or fact.type == "task" for each in later.get(fact.id, ()))


def _fill_shares(plan: _Plan, facts: Sequence[Fact]) -> bool:
    """Take facts within their budget shares. Raise a share if nothing else needs the room. Return True if all fit."""
    for type_share in TYPE_STEPS:
        plan.take(facts, type_share=type_share, document_share=DOCUMENT_SHARE, line_share=DOCUMENT_SHARE)
    if len({fact.type for fact in plan.list_waiting(facts)}) == 1:
        plan.take(facts, document_share=DOCUMENT_SHARE, line_share=DOCUMENT_SHARE)
    if len({(fact.type, ranks.find_document(fact)) for fact in plan.list_waiting(facts)}) == 1:
        plan.take(facts, fills=True)
    if plan.list_waiting(facts):
        return False
    plan.lengthen(facts)
    return True


class _Plan:
    """The lines chosen so far, and the tokens that each type and document uses."""

    def __init__(self, costs: dict[str, int], later: Mapping[str, Sequence[Fact]], budget: int, room: int) -> None:
        self.costs = costs
        self.allowed: dict[str, int] = {}
        self._later = later
        self._budget = budget
        self._room = room
        self._by_type: Counter[str] = Counter()
        self._by_document: Counter[str] = Counter()

    def list_waiting(self, facts: Sequence[Fact]) -> list[Fact]:
        return [fact for fact in facts if fact.id not in self.allowed]

    def take(
        self,
        facts: Sequence[Fact],
        *,
        type_share: float = 1,
        document_share: float = 1,
        line_share: float = 1,
        fills: bool = False,
    ) -> None:
        """Take each fact that fits, with its later facts. With `fills`, abridge one fact to use the remaining room."""
        line_max = max(LINE_TOKENS_MIN, int(line_share * self._budget))
        type_max = max(LINE_TOKENS_MIN, type_share * self._budget)
        for fact in facts:
            if fact.id in self.allowed:
                continue
            if self._by_type[fact.type] + min(self.costs[fact.id], line_max, self._room) > type_max:
                continue  # Most facts end here, which is much cheaper than the complete check.
            # A guess must not take the room of a pinned fact. It is taken after all of them.
            group = [fact] if fact.pinned else self.list_waiting([fact, *self._later.get(fact.id, ())])
            sizes = [min(self.costs[each.id], line_max) for each in group]
            if fills and len(group) == 1 and self._room >= LINE_TOKENS_MIN // 2:
                sizes = [min(sizes[0], self._room)]
            if sum(sizes) <= self._room and self._fits_shares(group, sizes, type_share, document_share):
                for each, size in zip(group, sizes, strict=True):
                    self._grant(each, size)

    def lengthen(self, facts: Sequence[Fact]) -> None:
        """Give the remaining room to abridged lines, if all facts have been taken."""
        if len(self.allowed) == len(self.costs):
            for fact in facts:
                self._grant(fact, min(self._room, self.costs[fact.id] - self.allowed[fact.id]))

    def _fits_shares(self, group: list[Fact], sizes: list[int], type_share: float, document_share: float) -> bool:
        by_type = Counter[str]()
        by_document = Counter[str]()
        for fact, size in zip(group, sizes, strict=True):
            by_type[fact.type] += size
            if (document := ranks.find_document(fact)) is not None:
                by_document[document] += size
        return all(
            used[name] + size <= max(LINE_TOKENS_MIN, share * self._budget)
            for used, added, share in (
                (self._by_type, by_type, type_share),
                (self._by_document, by_document, document_share),
            )
            for name, size in added.items()
        )

    def _grant(self, fact: Fact, size: int) -> None:
        self.allowed[fact.id] = self.allowed.get(fact.id, 0) + size
        self._room -= size
        if not (fact.pinned or ranks.is_repeated(fact) or ranks.is_rule_section(fact)):
            self._by_type[fact.type] += size
            if (document := ranks.find_document(fact)) is not None:
                self._by_document[document] += size
