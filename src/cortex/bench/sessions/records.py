"""The files that the suite and its worker process exchange."""

from msgspec import Struct

TIMELINE = "timeline.json"
REPLAYED = "replayed.json"
REPOSITORY = "project"
# The folder with the complete transcripts, named by session number.
TRANSCRIPTS = "transcripts"


class ReplayedLine(Struct, frozen=True):
    """A fact or pointer that the prompt hook added. `is_own` if it is from the same, uncompacted conversation."""

    text: str
    is_own: bool


class ReplayedPrompt(Struct, frozen=True, kw_only=True):
    """A prompt and the hook's reply. `tokens` covers the entire reply."""

    session: str
    previous_answer: str
    prompt: str
    lines: list[ReplayedLine]
    tokens: int
    pointer_tokens: int
    hook_ms: float


class ReplayRecord(Struct, frozen=True, kw_only=True):
    """Everything that the hooks did during a replay."""

    embedder: str | None
    prompts: list[ReplayedPrompt]
    briefing_tokens: list[int]
    problems: list[str]
