"""The files through which the suite and its worker process communicate."""

from pathlib import Path
from typing import Literal

import msgspec
from msgspec import Struct

from cortex.bench.month.story import Story, StoryStore

type AgentKind = Literal["noisy", "tidy", "silent"]
AGENTS: tuple[AgentKind, ...] = ("noisy", "tidy", "silent")

ORDER = "order.json"
PLAYED = "played.json"
ASKED = "asked.json"
REVIEWED = "reviewed.json"


class PlayOrder(Struct, frozen=True, kw_only=True):
    """The story and agent for a run. If `may_fork` is false, every process starts a new interpreter."""

    story: Story
    agent: AgentKind
    may_fork: bool = True


class PlayRecord(Struct, frozen=True, kw_only=True):
    """The result of a simulated month: fact labels by short id, and how many updates replaced an old fact."""

    labels: dict[str, StoryStore]
    replaced: int
    embedder: str | None
    problems: list[str]


class HookTexts(Struct, frozen=True, kw_only=True):
    """The hooks' output in the session for one question. `opened` has the text behind each pointer, by short id."""

    at_start: str
    at_prompt: str
    opened: dict[str, str] = {}
    problems: list[str] = []


def read_order(folder: Path) -> PlayOrder:
    return msgspec.json.decode((folder / ORDER).read_bytes(), type=PlayOrder)
