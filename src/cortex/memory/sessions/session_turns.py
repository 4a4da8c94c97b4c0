"""The turns in the text of an episode, which are embedded and shown one at a time."""

from typing import TYPE_CHECKING, NamedTuple

from msgspec import Struct, structs

from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.memory.sessions import kept_sessions

if TYPE_CHECKING:
    from cortex.memory.model import Fact


# This `meta` key lists the ids of the turns that an episode was made from.
TURNS_KEY = "turn_ids"
# This one lists the first prompt and the last few.
ASKED_KEY = "asked"
# This one lists the beginning of each turn's prompt.
PROMPTS_KEY = "turn_prompts"
PROMPT_CHARS = 100
# This one lists the `TurnChanges`.
CHANGES_KEY = "changes"
EMBEDDED_ANSWER_CHARS = 350

# Earlier versions saved only the last answer.
_TURN = compile_lazily(rf"(?m)^(?:{kept_sessions.OUTCOME}|{kept_sessions.FOUND}|Last answer): “?(.+?)”?$")


class SavedTurn(NamedTuple):
    """An excerpt of an answer, and the range of its line. `prompt` may be empty."""

    start: int
    end: int
    answer: str
    prompt: str = ""


class TurnChanges(Struct, frozen=True, omit_defaults=True):
    """The files that one turn wrote, relative to the worktree's root, and the time of its answer.

    `turn` is its index in `split_turns`, if the episode quotes it. `commit` is the first one at or after the turn.
    """

    files: list[str]
    turn: int | None = None
    commit: str = ""
    at: str | None = None


def has_turns(content: str) -> bool:
    """Check whether an episode's text is in the hooks' format."""
    return content.startswith(kept_sessions.CLIENT) or content.partition("\n")[2].startswith(kept_sessions.CLIENT)


def split_turns(content: str, prompts: object = None) -> list[SavedTurn]:
    """Split a saved session into turns. `prompts` is ignored unless it lists one prompt for each turn."""
    turns = [SavedTurn(*match.span(), match[1]) for match in _TURN().finditer(content)]
    if not isinstance(prompts, list) or len(prompts) != len(turns):
        return turns
    return [turn._replace(prompt=str(prompt)[:PROMPT_CHARS]) for turn, prompt in zip(turns, prompts, strict=True)]


def list_turn_ids(fact: Fact) -> list[str]:
    """Return the ids of an episode's turns. One that an earlier release saved names none."""
    listed = (fact.meta or {}).get(TURNS_KEY) if kept_sessions.is_saved_session(fact.type, fact.key) else None
    return [str(turn_id) for turn_id in listed] if isinstance(listed, list) else []


def hide_prompts[F: "Fact"](fact: F) -> F:
    """Return a saved session without the user's words, and any other fact as it is."""
    if not kept_sessions.is_saved_session(fact.type, fact.key):
        return fact
    meta = fact.meta and {name: value for name, value in fact.meta.items() if name not in (ASKED_KEY, PROMPTS_KEY)}
    return structs.replace(fact, content=kept_sessions.hide_prompts(fact.content), meta=meta or None)


def format_for_embedding(turn: SavedTurn) -> str:
    return f"{turn.prompt}\n{turn.answer[:EMBEDDED_ANSWER_CHARS]}".lstrip()
