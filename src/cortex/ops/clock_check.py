"""Plausibility checks for the local clock and for timestamps signed on other machines."""

from cortex.base import times
from cortex.errors import ClockAhead

# The maximum accepted clock skew. Times from CLOCK_END on are always rejected, because a log's time can never go back.
CLOCK_AHEAD_SECONDS = 120
CLOCK_END = "2200-01-01T00:00:00.000000Z"

_AHEAD_MICROS = CLOCK_AHEAD_SECONDS * 1_000_000


def check_sane(at: str) -> None:
    """Raise ClockAhead if the local clock is implausible. A timestamp written to a log cannot be corrected."""
    if at >= CLOCK_END:
        year = CLOCK_END[:4]
        raise ClockAhead(f"the system clock is wrong: it shows {at}", f"correct it; times from {year} on are rejected")


def check_ahead(at: str, now: str, what: str) -> None:
    """Raise ClockAhead if a timestamp signed on another machine is too far ahead of the local clock."""
    if times.to_micros(at) - times.to_micros(now) > _AHEAD_MICROS:
        raise ClockAhead(
            f"the {what} is dated in the future: {at}, but the time here is {now}",
            f"correct the clock of the machine that signed it; it may be at most {CLOCK_AHEAD_SECONDS} seconds ahead",
        )
