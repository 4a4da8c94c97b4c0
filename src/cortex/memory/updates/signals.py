"""The signals from which scores are computed. `scripts/fit_update_weights.py` fits a weight to each."""

from collections.abc import Sequence

from cortex.memory.updates import status, wording
from cortex.memory.updates.wording import Wording

# The number of nearest earlier statements that a fact is compared with.
CANDIDATES = 6

_LEAD_MAX = 0.15
_MARGIN_MAX = 0.35
_SHORT_WORDS = 12

LINK_SIGNALS = (
    "always", "likeness", "lead", "margin", "change", "other number", "same kind of value", "overlap", "rare term",
    "other name", "rival tools", "other subject",
)  # fmt: skip
STATUS_SIGNALS = ("always", "hint", "lasting", "short")


def read_link_signals(
    new: Wording, old: Wording, likeness: float, rivals: Sequence[tuple[Wording, float]], floor: float
) -> tuple[float, ...]:
    """Compute the LINK_SIGNALS that indicate whether `new` updates `old`.

    `likeness` is their cosine or word overlap. `rivals` are the other earlier statements near `new`, each with its
    likeness, nearest first. `floor` is used as the likeness of missing rivals.
    """
    others = [*(max(each, floor) for _, each in rivals[:3]), floor, floor, floor]
    shared = new.terms & old.terms
    return (
        1,
        likeness,
        max(-_LEAD_MAX, min(_LEAD_MAX, likeness - others[0])),
        min(_MARGIN_MAX, likeness - others[2]),
        new.mentions_change,
        bool(new.numbers - old.numbers and old.numbers - new.numbers),
        not new.value_kinds.isdisjoint(old.value_kinds),
        wording.measure_overlap(new, old),
        bool(shared.difference(*(rival.terms for rival, _ in rivals))),
        bool(new.names.difference(old.words) and old.names.difference(new.words)),
        wording.has_competing_tools(new, old),
        wording.has_other_subject(new, old),
    )


def read_status_signals(text: str) -> tuple[float, ...]:
    """Compute the STATUS_SIGNALS of a text. The components of its vector are additional signals."""
    return 1, status.has_hint(text), status.sounds_lasting(text), len(text.split()) <= _SHORT_WORDS
