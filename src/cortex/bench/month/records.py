"""The files through which the suite and its worker process communicate."""

from pathlib import Path
from typing import Literal, TypeAlias

import msgspec
from msgspec import Struct

from cortex.bench.month.story import Story, StoryStore

AgentKind: TypeAlias = Literal["noisy", "tidy", "silent"]
AGENTS: tuple[AgentKind, ...] = ("noisy", "tidy", "silent")

ORDER, PLAYED, ASKED, REVIEWED = "order.json", "played.json", "asked.json", "reviewed.json"


class PlayOrder(Struct, frozen=True, kw_only=True):
    """The story and agent of a run. Without `may_fork` every process starts a new interpreter."""

    story: Story
    agent: AgentKind
    may_fork: bool = True


class PlayRecord(Struct, frozen=True, kw_only=True):
    """The labels of the stored facts by short id, and how many updates replaced what they correct."""

    labels: dict[str, StoryStore]
    replaced: int
    embedder: str | None
    problems: list[str]


class HookTexts(Struct, frozen=True, kw_only=True):
    """The output of the hooks in the session of one question."""

    at_start: str
    at_prompt: str
    problems: list[str] = []


def read_order(folder: Path) -> PlayOrder:
    """Read the order of the run in a folder."""
    return msgspec.json.decode((folder / ORDER).read_bytes(), type=PlayOrder)
