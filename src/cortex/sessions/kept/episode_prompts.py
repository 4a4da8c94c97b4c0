"""The prompts of an episode, which are read from its kept turns."""

from msgspec import structs

from cortex.base.quoting import abridge
from cortex.memory.gate import gated
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.sessions.kept import turns
from cortex.sessions.kept.session_turns import ASKED_KEY, PROMPT_CHARS, PROMPTS_KEY, read_named_turns

_ASKED_CHARS = 140
_LAST_PROMPTS = 3


def join_prompts[F: Fact](source: FactSource, view: TimeView, fact: F) -> F:
    """Add to an episode the prompts of those of its turns that the private database keeps and the gate admits."""
    turn_ids, quoted = read_named_turns(fact)
    asked = turn_ids[:1] + turn_ids[1:][-_LAST_PROMPTS:]
    if not (asked or quoted) or not turns.has_kept_turns(source.tx):
        return fact
    kept = FactSource(
        source.tx, Filters(reader=source.filters.reader, projects=None, types=(turns.TYPE,)).admit_turns()
    )
    origins = {turns.find_latest_id(source.tx, turn_id): turn_id for turn_id in {*asked, *quoted}}
    visible = gated.read_visible([kept], view, list(origins))
    prompts = {origins[turn.id]: " ".join(turns.read_text(turn).prompt.split()) for turn in visible}
    joined = {
        ASKED_KEY: [abridge(prompts[turn_id], _ASKED_CHARS) for turn_id in asked if turn_id in prompts],
        PROMPTS_KEY: [abridge(prompts.get(turn_id, ""), PROMPT_CHARS) for turn_id in quoted],
    }
    return structs.replace(fact, meta={name: texts for name, texts in joined.items() if any(texts)} | (fact.meta or {}))
