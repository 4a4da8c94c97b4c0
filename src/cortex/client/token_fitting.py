"""A recall that fits the caller's own token counter. A server cannot run that function, so the budget is scaled."""

from collections.abc import Awaitable, Callable, Sized

from msgspec import structs

from cortex.base import limits
from cortex.errors import Invalid
from cortex.memory.recall.briefings import Briefing

# A text below this share of the budget is recalled again, if there is more to show.
_FULL_SHARE = 0.85
_AIMED_SHARE = 0.96


async def fit_briefing(
    briefing: Briefing, recall: Callable[[int], Awaitable[Briefing]], count_tokens: Callable[[str], int]
) -> Briefing:
    """Recall with other budgets until the text has at most `briefing.max_tokens` by `count_tokens`."""
    budget = briefing.max_tokens
    tokens = count_tokens(briefing.text)
    if isinstance(tokens, Sized):  # a tokenizer's `encode` was passed
        raise Invalid(f"`count_tokens` must return a number, not a {type(tokens).__name__}", "return its `len`")
    has_more = briefing.omitted or any(fact.abridged for fact in briefing.facts)
    if has_more and 0 < tokens < _FULL_SHARE * budget:
        briefing = await recall(_scale_budget(briefing, budget / tokens))
        tokens = count_tokens(briefing.text)
    while tokens > budget:  # each round asks for fewer tokens than the last
        if briefing.max_tokens == limits.RECALL_TOKENS_MIN:
            raise Invalid(f"the shortest recall has {tokens} tokens by `count_tokens`", "raise `max_tokens`")
        briefing = await recall(_scale_budget(briefing, budget / tokens))
        tokens = count_tokens(briefing.text)
    return structs.replace(briefing, tokens=tokens, max_tokens=budget)


def _scale_budget(briefing: Briefing, factor: float) -> int:
    scaled = int(briefing.tokens * factor * _AIMED_SHARE)
    return max(limits.RECALL_TOKENS_MIN, min(limits.RECALL_TOKENS_MAX, scaled))
