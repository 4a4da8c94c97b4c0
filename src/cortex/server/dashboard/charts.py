"""Chart geometry, which maps values to positions from 0 to 100 for use as SVG percentages."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from cortex.base import times

# Tick intervals of a time axis, in seconds. Longer intervals use calendar months.
_STEPS = (60, 300, 900, 3_600, 10_800, 21_600, 43_200, 86_400, 172_800, 604_800, 1_209_600)
_MONTHS = (1, 3, 6, 12, 24, 60, 120, 240, 600, 1_200, 2_400, 6_000, 12_000, 24_000)
_TICKS_MAX = 6
_MONTH_SECONDS = 30.4 * 86_400


@dataclass(frozen=True)
class Tick:
    """A mark on an axis."""

    at: float
    label: str


@dataclass(frozen=True)
class TimeScale:
    """A time range that is mapped to positions from 0 to 100."""

    start: datetime
    end: datetime

    @classmethod
    def from_times(cls, stored: Iterable[str | None], *, margin: float = 0.0) -> TimeScale:
        """Build a scale that covers all the times. `margin` is the fraction of the range to add at each end."""
        known = [times.parse(at) for at in stored if at is not None and times.is_stored(at)]
        first = min(known)
        last = max(known)
        pad = max((last - first) * margin, timedelta(minutes=1))
        return cls(_shift_time(first, -pad), _shift_time(last, pad))

    def place(self, stored: str | None) -> float:
        """Return the position of a time. A missing time maps to the end."""
        if stored is None or not times.is_stored(stored):
            return 100.0
        part = (times.parse(stored) - self.start) / (self.end - self.start)
        return round(100 * min(1.0, max(0.0, part)), 3)

    def ticks(self) -> list[Tick]:
        seconds = (self.end - self.start).total_seconds()
        step = next((step for step in _STEPS if seconds / step <= _TICKS_MAX), None)
        marks = self._list_fixed_ticks(step) if step else self._list_month_ticks(seconds)
        return [Tick(self.place(times.to_stored(at)), label) for at, label in marks]

    def _list_fixed_ticks(self, step: int) -> list[tuple[datetime, str]]:
        form = "%H:%M" if step < 86_400 else "%-d %b"
        epoch = datetime(1970, 1, 1, tzinfo=UTC)
        at = epoch + timedelta(seconds=((self.start - epoch).total_seconds() // step + 1) * step)
        marks = []
        while at < self.end:
            # Label midnight with the date.
            marks.append((at, _format_label(at, "%-d %b" if (at.hour, at.minute) == (0, 0) else form)))
            at += timedelta(seconds=step)
        return marks

    def _list_month_ticks(self, seconds: float) -> list[tuple[datetime, str]]:
        step = next((step for step in _MONTHS if seconds / (step * _MONTH_SECONDS) <= _TICKS_MAX), _MONTHS[-1])
        number = (self.start.year * 12 + self.start.month - 1) // step * step + step
        marks = []
        while number // 12 <= min(self.end.year, 9998):
            at = datetime(max(1, number // 12), number % 12 + 1, 1, tzinfo=UTC)
            if at >= self.end:
                break
            marks.append((at, str(at.year) if at.month == 1 or step >= 12 else _format_label(at, "%b")))
            number += step
        return marks


def _format_label(at: datetime, form: str) -> str:
    # Not every platform supports %-d.
    return at.strftime(form.replace("%-d", str(at.day)))


def _shift_time(at: datetime, by: timedelta) -> datetime:
    try:
        return at + by
    except OverflowError:
        return at


def build_line_path(values: Sequence[float], maximum: float | None = None) -> str:
    """Return the SVG path through evenly spaced values in a 100 by 100 box, with 0 at the bottom."""
    if len(values) < 2:
        return ""
    top = maximum or max(*values, 0) or 1
    places = ((100 * n / (len(values) - 1), 100 - 96 * min(1.0, value / top)) for n, value in enumerate(values))
    return "M" + "L".join(f"{x:.2f} {y:.2f}" for x, y in places)
