"""Episodes and patterns. Both are facts, with their data in `meta.episode` or `meta.pattern`."""

import re
from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta, Struct

from cortex.base.anchors import SessionChange
from cortex.base.result import Doubts, Result
from cortex.memory.gate.labels import list_doubts
from cortex.memory.model import Fact
from cortex.sessions.kept import kept_sessions

EPISODE = "episode"
PATTERN = "pattern"
EPISODE_UNITS_MAX = 100
_NAMED_UNITS_MAX = 8

EpisodeOutcome = Literal["success", "partial", "failure", "unknown"]
# An outcome is "assumed" if it was neither stated nor tested, for example after a merge without a check.
OutcomeBasis = Literal["stated", "tested", "assumed"]
_Count = Annotated[int, Meta(ge=0, le=1_000_000)]


class EpisodeData(Result, frozen=True, kw_only=True):
    """The record of a piece of work. `units` are symbol addresses. `patterns` are the ids of the patterns applied."""

    task: str
    outcome: EpisodeOutcome
    units: list[str] = []
    lessons: list[str] = []
    patterns: list[str] = []
    basis: OutcomeBasis = "stated"

    def format_content(self) -> str:
        lines = [self.task, f"Outcome: {self.outcome}", *(f"Lesson: {lesson}" for lesson in self.lessons)]
        return "\n".join([*lines, f"{kept_sessions.TOUCHED}: {format_units(self.units)}"] if self.units else lines)


class Episode(EpisodeData, frozen=True, kw_only=True):
    """An episode with the id of its fact. A listing for a file or symbol sets `change`."""

    id: str
    project: str
    actor: str
    happened_at: str
    change: SessionChange | None = None
    caveats: Doubts = []

    @property
    def changed_at(self) -> str:
        return self.change.at if self.change else self.happened_at


class PatternData(Result, frozen=True, kw_only=True):
    """The common traits of similar episodes. `evidence` holds their ids, oldest first."""

    task: str
    units: list[str]
    lessons: list[str]
    evidence: list[str]
    successes: _Count
    success_rate: float
    last_used: str

    def describe_success(self) -> str:
        return f"succeeded in {self.successes} of {len(self.evidence)} episodes ({self.success_rate:.0%})"

    def format_content(self) -> str:
        where = f" in {format_units(self.units)}" if self.units else ""
        return "\n".join(
            [f"Work like “{self.task}”{where} {self.describe_success()}.", *map("Lesson: {}".format, self.lessons)]
        )


class WorkPattern(PatternData, frozen=True, kw_only=True):
    """A pattern with the id of its fact. `rank` is between 0 and 1. It grows with success and decays without use."""

    id: str
    project: str
    rank: float
    caveats: Doubts = []


def format_units(units: list[str]) -> str:
    more = len(units) - _NAMED_UNITS_MAX
    return ", ".join(units[:_NAMED_UNITS_MAX]) + (f" and {more} more" if more > 0 else "")


def read_data[D: Struct](fact: Fact, kind: type[D], **more: Any) -> D | None:
    data = (fact.meta or {}).get(fact.type)
    try:
        return msgspec.convert(data | more, kind) if isinstance(data, dict) else None
    except msgspec.ValidationError:
        return None


def read_episode(fact: Fact) -> Episode:
    """Return a fact as an episode. An episode stored as plain text has an unknown outcome."""
    common: dict[str, Any] = {
        "id": fact.id,
        "project": fact.project,
        "actor": fact.actor,
        "happened_at": fact.valid_from,
        "change": None,
        "caveats": list_doubts(fact),
    }
    episode = read_data(fact, Episode, **common)
    is_saved = (fact.key or "").startswith(kept_sessions.KEY_PREFIX)
    if episode is None and is_saved:
        return Episode(**msgspec.structs.asdict(parse_session(fact.content)), **common)
    if episode is None:
        return Episode(task=fact.content, outcome="unknown", basis="assumed", **common)
    if not is_saved or "basis" in (fact.meta or {})[fact.type]:
        return episode
    # Older versions counted any commit as a success, and did not record whether tests had passed.
    if episode.outcome == "unknown" or (episode.outcome == "success" and read_commit_subjects(fact.content)):
        return msgspec.structs.replace(episode, outcome="unknown", basis="assumed")
    return msgspec.structs.replace(episode, basis="tested")


def read_titled_episode(fact: Fact) -> Episode:
    """Return an episode with a saved session's title as its task. A title may quote a prompt, so no pattern uses it."""
    episode = read_episode(fact)
    if not kept_sessions.is_saved_session(fact.type, fact.key):
        return episode
    return msgspec.structs.replace(episode, task=kept_sessions.read_title(fact.content))


def parse_session(content: str) -> EpisodeData:
    """Parse the episode text that a hook saved. The text does not include the outcome."""
    first, _, rest = content.partition("\n")
    client = rest.partition("\n")[0] if rest.startswith(kept_sessions.CLIENT) else first  # never the title
    return EpisodeData(
        task=read_commit_subjects(content) or client,
        outcome="unknown",
        units=list(filter(None, _read_list(content, kept_sessions.FILES).split(", "))),
        basis="assumed",
    )


def read_commit_subjects(content: str) -> str:
    return re.sub(r"(^|, )[0-9a-f]{7,40} ", r"\1", _read_list(content, kept_sessions.COMMITS))


def read_commits(content: str) -> dict[str, str]:
    """Map the hashes of a saved session's commits to their subjects."""
    listed = _read_list(content, kept_sessions.COMMITS)
    return dict(re.findall(r"(?:^|, )([0-9a-f]{7,40}) (.*?)(?=, [0-9a-f]{7,40} |$)", listed))


def _read_list(content: str, name: str) -> str:
    return re.sub(r" and \d+ more$", "", content.partition(f"\n{name}: ")[2].partition("\n")[0])


def is_derived_pattern(fact: Fact) -> bool:
    data = read_data(fact, PatternData) if fact.type == PATTERN else None
    # A briefing reads only the beginning of a long text.
    return data is not None and data.format_content().startswith(fact.content)


def read_pattern(fact: Fact) -> PatternData:
    """Return a fact as a pattern. A plain-text pattern has no evidence until an episode follows it."""
    return read_data(fact, PatternData) or PatternData(
        task=fact.content, units=[], lessons=[], evidence=[], successes=0, success_rate=0.0, last_used=fact.valid_from
    )
