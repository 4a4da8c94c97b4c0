"""The text that a hook adds to a prompt: the first few matches, each cut to the part that matters."""

from functools import partial
from typing import TYPE_CHECKING

from msgspec import structs

from cortex.base import limits, times, token_count
from cortex.base.quoting import escape_tags
from cortex.memory.gate import labels
from cortex.memory.model import Fact
from cortex.memory.prompts import terms
from cortex.memory.prompts.hook_query import HookFacts
from cortex.memory.recall import arranging, briefings, ranks
from cortex.memory.recall.arranging import Arrangement
from cortex.sessions.transcripts import cues

if TYPE_CHECKING:
    from cortex.memory.facts.shortening import FactPassage

PROMPT_FACTS_MAX = 3
_REMINDER_TOKENS = 50


def measure_room(prompt: str, max_tokens: int) -> int:
    """Return the tokens for facts. A prompt that hints at a rule may also get a reminder to store it."""
    return min(max_tokens, limits.PROMPT_TOKENS_MAX - _REMINDER_TOKENS * cues.may_hint_at_rule(prompt))


def write_lines(found: HookFacts, unseen: list[Fact], prompt: str, max_tokens: int) -> briefings.Briefing:
    """Format the first few unseen facts. A guessed update follows its fact, and does not count as one of them."""
    parts = {fact.id: _add_date(fact) for fact in found.facts}
    links = Arrangement(facts=list(parts.values()), later=found.later)
    facts = arranging.insert_later([parts[fact.id] for fact in _limit_matches(unseen, found)], links)
    write = partial(
        briefings.build_briefing,
        facts,
        now=times.now(),
        passage=partial(_find_passage, found, prompt),
        focused=found.passages.keys(),
        links=links,
        notes=[labels.UNVERIFIED_ADVICE]
        if any(labels.has_state(fact, "server not verified") for fact in facts)
        else (),
    )
    briefing = write(max_tokens=max_tokens)
    # The hook escapes tags afterwards, which lengthens a text with much markup.
    room = max_tokens
    while briefing.facts and (excess := token_count.count(escape_tags(briefing.text)) - max_tokens) > 0:
        room = min(room, briefing.tokens) - excess
        briefing = write(max_tokens=room)
    return briefing


def _find_passage(found: HookFacts, prompt: str, fact: Fact) -> FactPassage | None:
    from cortex.memory.facts import shortening  # only long facts need it

    matched = found.passages.get(fact.id, fact.content[: limits.SNIPPET_CHARS_MAX])
    focus = shortening.find_focus(fact.content, matched, terms.list_shared_words(prompt, matched))
    return shortening.FactPassage(fact.content, focus) if focus else None


def _limit_matches(facts: list[Fact], found: HookFacts) -> list[Fact]:
    """Return the first PROMPT_FACTS_MAX matches. A later fact does not count as one."""
    attached: set[str] = set()
    kept: list[Fact] = []
    count = 0
    for fact in facts:
        count += fact.id not in attached
        if count > PROMPT_FACTS_MAX:
            break
        kept.append(fact)
        attached.update(found.later.get(fact.id, ()))
    return kept


def _add_date(fact: Fact) -> Fact:
    if not ranks.is_episode(fact):
        return fact
    return structs.replace(fact, content=f"On {times.parse(fact.valid_from).astimezone().date()}: {fact.content}")
