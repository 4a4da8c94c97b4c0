"""Pure functions that choose the one earlier text which a new text may update."""

import math
from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Protocol

from cortex.memory.model import UNKNOWN_DATES
from cortex.memory.updates import weights, wording
from cortex.memory.updates.reading import TOGETHER_SECONDS
from cortex.memory.updates.wording import Wording

# The number of nearest earlier statements that compete for the link.
CANDIDATES = 8
# The minimum log-odds of a link.
SCORE_MIN = -3.65

# `scripts/generate/fit_update_weights.py` fits a weight to each of these.
SIGNALS = (
    "always", "likeness", "margin", "lead over newer", "newer version", "phrasing", "dropped terms",
    "same opening", "change", "other number", "other name",
)  # fmt: skip

_LEAD_MAX = 0.15
_MARGIN_MAX = 0.35


class DatedText(Protocol):
    """A text, its `valid_from`, and a key that sorts texts by date without ties."""

    @property
    def wording(self) -> Wording: ...
    @property
    def since(self) -> str: ...
    @property
    def order(self) -> str: ...


def guess_predecessor[T: DatedText](
    new: DatedText, earlier: Sequence[tuple[T, float]], method: str
) -> tuple[T, float] | None:
    """Return the text that `new` most likely updates, with the log-odds, or None if none is likely enough.

    `earlier` pairs each text with its likeness to `new`: the cosine if `method` names a model, or else the overlap.
    """
    floor, fitted = weights.LINKS[method]
    scored = []
    for old, signals in read_signals(new, earlier, floor):
        score = round(sum(weight * signal for weight, signal in zip(fitted, signals, strict=True)), 2)
        if method == weights.WORDS and _share_only_a_stray_word(new.wording, old.wording):
            score = min(score, SCORE_MIN)
        scored.append((old, score))
    likely = (pair for pair in scored if pair[1] >= SCORE_MIN)
    return max(likely, key=lambda pair: (pair[1], pair[0].order), default=None)


def read_signals[T: DatedText](
    new: DatedText, earlier: Sequence[tuple[T, float]], floor: float
) -> Iterator[tuple[T, tuple[float, ...]]]:
    """Yield each candidate with its SIGNALS. `floor` is the lowest likeness that counts."""
    candidates = _choose_candidates(new, [pair for pair in earlier if pair[1] >= floor])
    ours = new.wording
    phrasings = [wording.measure_phrasing(ours, old.wording) for old, _ in candidates]
    for (old, likeness), phrasing in zip(candidates, phrasings, strict=True):
        theirs = old.wording
        rivals = [each for other, each in candidates if other is not old] + [floor] * 3
        # A newer text that is about as near is probably a later version of this one, and should get the link.
        newer = max((each for other, each in candidates if other.order > old.order), default=floor)
        versions = (other.wording for other, _ in candidates if _is_written_after(other, old))
        signals = (
            1,
            likeness,
            min(_MARGIN_MAX, likeness - rivals[2]),
            max(-_LEAD_MAX, min(_LEAD_MAX, likeness - newer)),
            max((wording.measure_overlap(theirs, other) for other in versions), default=0),
            phrasing - max(phrasings),
            math.log1p(len(theirs.terms - ours.terms)),
            ours.opening == theirs.opening,
            ours.mentions_change,
            bool(ours.numbers - theirs.numbers and theirs.numbers - ours.numbers),
            bool(ours.names.difference(theirs.words) and theirs.names.difference(ours.words)),
        )
        yield old, signals


def _share_only_a_stray_word(new: Wording, old: Wording) -> bool:
    """Check for a pair like "Parcels take a week" and "Refunds take a day". In a small memory it has no rivals."""
    return len(new.terms & old.terms) == 1 and new.opening[:1] != old.opening[:1]


def _choose_candidates[T: DatedText](new: DatedText, earlier: Sequence[tuple[T, float]]) -> list[tuple[T, float]]:
    """Return the nearest texts, nearest first. Among texts that differ only in numbers, the latest stands for all."""
    versions: dict[frozenset[str], tuple[T, float]] = {}
    for old, likeness in sorted(earlier, key=lambda pair: (round(pair[1], 3), pair[0].order), reverse=True):
        if not _may_update(new, old):
            continue
        known = versions.get(old.wording.terms)
        if known is None and len(versions) == CANDIDATES:
            break
        if known is None or known[0].order < old.order:
            versions[old.wording.terms] = old, likeness
    return sorted(versions.values(), key=lambda pair: -pair[1])


def _may_update(new: DatedText, old: DatedText) -> bool:
    # One line cannot replace several statements, and a section is too long to show beside one line.
    if new.wording.is_section != old.wording.is_section:
        return False
    return (
        _is_written_after(new, old) or new.wording.mentions_change or wording.is_edited_copy(new.wording, old.wording)
    )


def fits_git_dates(new: DatedText, old: DatedText, *dates: str | None) -> bool:
    """Check whether two texts may be linked, given the `date` of each in GIT_META_KEY."""
    if any(date in UNKNOWN_DATES for date in dates):
        return False
    # A repository's documents hold side by side. Neither a later date nor a "now" in a chapter suggests an update.
    return not all(dates) or wording.is_edited_copy(new.wording, old.wording)


def _is_written_after(new: DatedText, old: DatedText) -> bool:
    interval = datetime.fromisoformat(new.since) - datetime.fromisoformat(old.since)
    return interval.total_seconds() >= TOGETHER_SECONDS
