"""The facts that a hook may tell, chosen the same way by a hook that reads the file and by a node."""

from collections.abc import Sequence

from msgspec import Struct, structs

from cortex.db.connect import Tx
from cortex.memory import projects
from cortex.memory.anchors import stored
from cortex.memory.lookup import Filters
from cortex.memory.model import Fact
from cortex.memory.prompts import word_match
from cortex.memory.prompts.word_match import PromptMatch
from cortex.memory.recall import essentials
from cortex.memory.time_view import TimeView
from cortex.settings import known_folders

PROMPT_CANDIDATES_MAX = 10

# A hook reads them after every edit, and has little time.
ANCHORED_FACTS_MAX = 5_000


class HookFacts(Struct, frozen=True, kw_only=True):
    """Facts in the order in which to tell them. The hook leaves out what its session knows, and fills its budget.

    `passages` has, by id, the part of a long fact that fits the prompt. `unvouched` are the ids to set apart.
    """

    facts: list[Fact]
    passages: dict[str, str] = {}
    unvouched: list[str] = []
    notes: list[str] = []


def select_for_start(tx: Tx, filters: Filters, now: str, max_tokens: int, former: Sequence[str]) -> HookFacts:
    """The facts for a briefing of `max_tokens` at the start of a session.

    A note names those of the folder's `former` projects that hold facts.
    """
    assert filters.projects, "a session has a project"
    facts, apart = essentials.essential_facts(tx, filters, TimeView(as_of=now), max_tokens=max_tokens, now=now)
    in_use = projects.keep_with_facts(tx, [name for name in former if filters.reach.includes(name)])
    notice = known_folders.describe_former_names(filters.projects[0], in_use)
    return HookFacts(facts=facts, unvouched=sorted(apart), notes=[notice] if notice else [])


def select_anchored(tx: Tx, filters: Filters, now: str) -> HookFacts:
    """The facts that cite code, with their records in `meta`: only the hook knows the tree to check them in."""
    facts = stored.find_unasked(tx, filters, TimeView(as_of=now), ANCHORED_FACTS_MAX + 1)
    note = f"Hooks show only the newest {ANCHORED_FACTS_MAX:,} facts about code; `cortex code show` has all."
    return HookFacts(facts=facts[:ANCHORED_FACTS_MAX], notes=[note] if len(facts) > ANCHORED_FACTS_MAX else [])


def narrow_for_prompt(filters: Filters) -> Filters:
    """Nobody asked for these lines: so no kept session, nothing false, and nothing that nobody vouches for."""
    return structs.replace(filters.without_false(), sessions="without", vouched=True)


def select_for_prompt(
    tx: Tx, filters: Filters, now: str, prompt: str, by_meaning: Sequence[PromptMatch] = ()
) -> HookFacts:
    """The facts that are relevant by their words or by meaning; first those that are both."""
    by_words = word_match.match_words(tx, prompt, narrow_for_prompt(filters), TimeView(as_of=now))
    worded = {match.fact.id: match for match in by_words}
    ordered = [*(worded[match.fact.id] for match in by_meaning if match.fact.id in worded), *by_meaning[:1]]
    unique: dict[str, PromptMatch] = {}
    for match in (*ordered, *by_words, *by_meaning):
        unique.setdefault(match.fact.id, match)
    best = list(unique.values())[:PROMPT_CANDIDATES_MAX]
    return HookFacts(
        facts=[match.fact for match in best],
        passages={match.fact.id: match.passage for match in best if match.passage != match.fact.content},
    )
