"""Pure functions that group similar episodes by their words and symbols, and rank the resulting patterns."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from msgspec import structs

from cortex.base import times
from cortex.base.quoting import abridge
from cortex.errors import Invalid
from cortex.memory.model import Fact
from cortex.memory.search.near_duplicates import measure_likeness
from cortex.sessions.episodes.evidence import get_time_key, list_stems
from cortex.sessions.episodes.model import Episode, PatternData, is_derived_pattern, read_pattern

# Episodes are similar if their tasks or lessons share half their words. Shared code lowers that threshold.
LIKENESS_MIN = 0.5
SHARED_UNITS_WEIGHT = 0.35
SHARED_FILES_WEIGHT = 0.1
EVIDENCE_MAX = 200
HALF_LIFE_DAYS = 30
# The fraction of its rank that a pattern keeps, however long it is unused.
FADED_MIN = 0.1

_COMPARED_MEMBERS = 3
_LESSONS_MAX = 5
_UNITS_MAX = 10
_TASK_CHARS_MAX = 160


class _Traits(NamedTuple):
    task: frozenset[str]
    lessons: frozenset[str]
    units: frozenset[str]
    files: frozenset[str]


@dataclass
class EpisodeGroup:
    """Similar episodes, and the id of their pattern if they have one."""

    pattern_id: str | None = None
    episodes: list[Episode] = field(default_factory=list)

    @property
    def is_pattern(self) -> bool:
        """True for three or more episodes, or for two if there is a lesson."""
        return len(self.episodes) >= (2 if any(episode.lessons for episode in self.episodes) else 3)


def group_episodes(episodes: Sequence[Episode], evidence: Mapping[str, Sequence[str]]) -> list[EpisodeGroup]:
    """Group episodes. Existing patterns keep their `evidence`. Others join the pattern they followed or match best."""
    by_id = {episode.id: episode for episode in episodes}
    traits = {episode.id: _describe(episode) for episode in by_id.values()}
    groups = [EpisodeGroup(key, [by_id[one] for one in ids if one in by_id]) for key, ids in evidence.items()]
    placed = {episode.id for group in groups for episode in group.episodes}
    for episode in sorted((one for one in by_id.values() if one.id not in placed), key=get_time_key):
        chosen = [group for group in groups if group.pattern_id in episode.patterns]
        if not chosen:
            scores = [_compare_with_group(traits[episode.id], group, traits) for group in groups]
            if max(scores, default=0) >= LIKENESS_MIN:
                chosen = [groups[scores.index(max(scores))]]
            else:
                groups.append(EpisodeGroup(episodes=[episode]))
        for group in chosen:
            group.episodes.append(episode)
    return groups


def summarize_group(group: EpisodeGroup) -> PatternData:
    """Build a group's pattern from its first task, its common symbols, and its most frequent and recent lessons."""
    episodes = sorted(group.episodes, key=get_time_key)[-EVIDENCE_MAX:]
    units = Counter(unit for episode in episodes for unit in dict.fromkeys(episode.units))
    lessons = Counter(lesson for episode in reversed(episodes) for lesson in episode.lessons)
    successes = sum(episode.outcome == "success" for episode in episodes)
    return PatternData(
        task=abridge(episodes[0].task, _TASK_CHARS_MAX),
        units=[unit for unit, count in units.most_common(_UNITS_MAX) if 2 * count > len(episodes)],
        lessons=[lesson for lesson, _ in lessons.most_common(_LESSONS_MAX)],
        evidence=[episode.id for episode in episodes],
        successes=successes,
        success_rate=round(successes / len(episodes), 3),
        last_used=episodes[-1].happened_at,
    )


def recount_pattern(fact: Fact, episodes: Sequence[Episode]) -> PatternData:
    """Derive a stored pattern again from the episodes that still count. An edited pattern keeps its task."""
    pattern = read_pattern(fact)
    if not episodes:
        return structs.replace(pattern, lessons=[], evidence=[], successes=0, success_rate=0.0)
    data = summarize_group(EpisodeGroup(episodes=list(episodes)))
    return data if is_derived_pattern(fact) else structs.replace(data, task=pattern.task)


def rank_pattern(pattern: PatternData, now: str) -> float:
    """Return the success rate, smoothed for small samples, times a factor that decays without use."""
    try:
        days = (times.parse(now) - times.parse(times.to_stored(pattern.last_used))).total_seconds() / 86_400
    except Invalid:  # callers can put any value in `meta`
        days = float("inf")
    recency = FADED_MIN + (1 - FADED_MIN) * float(0.5 ** (max(0, days) / HALF_LIFE_DAYS))
    return round((min(pattern.successes, len(pattern.evidence)) + 1) / (len(pattern.evidence) + 2) * recency, 6)


def _describe(episode: Episode) -> _Traits:
    files = frozenset(unit.partition(":")[0] for unit in episode.units)
    return _Traits(list_stems(episode.task), list_stems(" ".join(episode.lessons)), frozenset(episode.units), files)


def _compare_with_group(candidate: _Traits, group: EpisodeGroup, traits: Mapping[str, _Traits]) -> float:
    """Compare only with the group's first members, so that the group cannot drift to another subject."""
    return max((_compare(candidate, traits[member.id]) for member in group.episodes[:_COMPARED_MEMBERS]), default=0)


def _compare(one: _Traits, other: _Traits) -> float:
    text_score = max(measure_likeness(one.task, other.task), measure_likeness(one.lessons, other.lessons))
    if not text_score or one.files.isdisjoint(other.files):
        return text_score
    units = measure_likeness(one.units, other.units)
    files = measure_likeness(one.files, other.files)
    return text_score + SHARED_UNITS_WEIGHT * units + SHARED_FILES_WEIGHT * files
