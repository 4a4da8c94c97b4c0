"""Selection of a pattern's evidence: episodes with a stated or tested outcome, excluding rollbacks."""

import re
from collections.abc import Iterable, Sequence

from msgspec import structs

from cortex.memory.index.full_text import stem_word
from cortex.memory.search.near_duplicates import extract_words
from cortex.sessions.episodes.model import Episode

# The change that a rollback undid is searched for in this many preceding episodes.
ROLLBACK_REACH_EPISODES = 200
# The fraction of the shorter task's words that a rollback must share with the change that it undid.
_SHARED_WORDS_MIN = 0.5
# The task of a saved session is a comma-separated list of its commit subjects.
_ROLLBACK = re.compile(
    r"(?:^|, )\W*(?:(?:I|we)(?:'ve| have| had to)? )?"
    r"(?:revert(?:s|ed|ing)?|undo|undid|rollback|roll(?:s|ed|ing)?(?: \S+){0,4}? back|back(?:ed)? out)\b",
    re.IGNORECASE,
)
_CUE_STEMS = frozenset({"revert", "undo", "undid", "rollback", "roll", "back", "out"})


def list_stems(text: str) -> frozenset[str]:
    return frozenset(stem_word(word) for word in extract_words(text) if not word.isdigit())


def get_time_key(episode: Episode) -> tuple[str, str]:
    return episode.happened_at, episode.id


def is_rollback(task: str) -> bool:
    """Check whether a task says that it undoes a change. English only."""
    return bool(_ROLLBACK.search(task))


def select_evidence(episodes: Iterable[Episode]) -> list[Episode]:
    """Return the episodes that count as evidence, oldest first.

    A change that was rolled back counts as a failure, and the rollback itself is left out.
    """
    ordered = sorted(episodes, key=get_time_key)
    undone: set[str] = set()
    undoing: set[str] = set()
    for place, episode in enumerate(ordered):
        if episode.outcome == "failure" or not (cue := _ROLLBACK.search(episode.task)):
            continue
        subject = list_stems(episode.task[cue.start() :]) - _CUE_STEMS
        if _measure_overlap(subject, episode.task[: cue.start()]):
            undone.add(episode.id)  # the same session made the change and undid it
            continue
        earlier = [one for one in ordered[max(0, place - ROLLBACK_REACH_EPISODES) : place] if one.id not in undone]
        if change := _find_change(subject, episode, earlier):
            undone.add(change.id)
            undoing.add(episode.id)
    return [
        structs.replace(episode, outcome="failure") if episode.id in undone else episode
        for episode in ordered
        if episode.outcome != "unknown" and episode.basis != "assumed" and episode.id not in undoing
    ]


def _find_change(subject: frozenset[str], rollback: Episode, earlier: Sequence[Episode]) -> Episode | None:
    """Find the episode that a rollback undid. Prefer the best task match, then the last change to the same symbols."""
    changes = [one for one in reversed(earlier) if not is_rollback(one.task)]
    best = max(changes, key=lambda one: _measure_overlap(subject, one.task), default=None)
    if best and _measure_overlap(subject, best.task):
        return best
    last = next((one for one in changes if not set(one.units).isdisjoint(rollback.units)), None)
    return last if last and set(last.units) == set(rollback.units) else None


def _measure_overlap(subject: frozenset[str], task: str) -> float:
    """Return the word overlap, or 0 if too small. One shared word is enough only if either text has just one word."""
    stems = list_stems(task)
    shared = len(subject & stems)
    shorter = min(len(subject), len(stems))
    is_enough = shared >= max(1, min(2, shorter), _SHARED_WORDS_MIN * shorter)
    return shared / len(subject | stems) if is_enough else 0.0
