"""The turns in the text of an episode, which are embedded and shown one at a time."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
from msgspec import Struct, structs

from cortex.base import ids
from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.sessions.kept import kept_sessions

if TYPE_CHECKING:
    from cortex.memory.model import Fact

# This `meta` key holds the `NamedTurns`.
TURNS_KEY = "cortex.turns"
# A longer session names no turns, because `meta` has a size limit. It then belongs to every turn of its session.
NAMED_TURNS_MAX = 1_000
# These keys have the user's words: the first prompt and the last few, and the beginning of each quoted turn's prompt.
# They are joined when an episode is read. Only earlier releases stored them.
ASKED_KEY = "asked"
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


class NamedTurns(Struct, frozen=True):
    """The ids of an episode's turns in Base32, and the id of each turn in `split_turns`."""

    packed: str = ""
    quoted: list[str] = []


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
    saved = [SavedTurn(*match.span(), match[1]) for match in _TURN().finditer(content)]
    if not isinstance(prompts, list) or len(prompts) != len(saved):
        return saved
    return [turn._replace(prompt=str(prompt)[:PROMPT_CHARS]) for turn, prompt in zip(saved, prompts, strict=True)]


def name_turns(turn_ids: Sequence[str], quoted: list[str]) -> dict[str, Any]:
    """Return the `meta` that names an episode's turns."""
    import base64  # most hooks do not need it

    packed = bytes.fromhex(ids.to_hex("".join(turn_ids))) if len(turn_ids) <= NAMED_TURNS_MAX else b""
    return {TURNS_KEY: msgspec.to_builtins(NamedTurns(base64.b32encode(packed).decode(), quoted))}


def read_named_turns(fact: Fact) -> tuple[list[str], list[str]]:
    """Return the ids of all turns of an episode, and of those that it quotes."""
    import base64  # most hooks do not need it

    if not kept_sessions.is_saved_session(fact.type, fact.key):
        return [], []
    try:
        named = msgspec.convert((fact.meta or {}).get(TURNS_KEY, {}), NamedTurns)
        digits = base64.b32decode(named.packed).hex()
    except ValueError, msgspec.ValidationError:  # callers can put any value in `meta`
        return [], []
    return [ids.add_dashes(digits[start : start + 32]) for start in range(0, len(digits), 32)], named.quoted


def list_turn_ids(fact: Fact) -> list[str]:
    """Return the ids of an episode's turns. One that an earlier release saved names none."""
    return read_named_turns(fact)[0]


def omit_turn_ids(meta: dict[str, Any] | None) -> dict[str, Any] | None:
    return meta and {name: value for name, value in meta.items() if name != TURNS_KEY}


def omit_prompts(meta: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in meta.items() if name not in (ASKED_KEY, PROMPTS_KEY)}


def hide_prompts[F: "Fact"](fact: F) -> F:
    """Return a saved session without the user's words, and any other fact as it is."""
    if not kept_sessions.is_saved_session(fact.type, fact.key):
        return fact
    meta = omit_prompts(fact.meta or {})
    return structs.replace(fact, content=kept_sessions.hide_prompts(fact.content), meta=meta or None)


def format_for_embedding(turn: SavedTurn) -> str:
    return f"{turn.prompt}\n{turn.answer[:EMBEDDED_ANSWER_CHARS]}".lstrip()
