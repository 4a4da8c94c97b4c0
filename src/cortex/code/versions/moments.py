"""Times as people give them: `10m`, `14:30`, or a date and time."""

import re
from datetime import datetime, time, timedelta

from cortex import times
from cortex.errors import Invalid

_AGO = re.compile(r"(\d{1,6}) ?(s|sec|seconds?|m|min|minutes?|h|hours?|d|days?|w|weeks?)(?: ago)?")
_CLOCK = re.compile(r"\d\d:\d\d(:\d\d)?")
_SECONDS = {"s": 1, "m": 60, "h": 3_600, "d": 86_400, "w": 604_800}


def parse_moment(text: str) -> str:
    """The stored form of a time. One without an offset is local, and a time of day is the last that has passed."""
    now = datetime.now().astimezone()
    try:
        if ago := _AGO.fullmatch(text):
            moment = now - timedelta(seconds=int(ago[1]) * _SECONDS[ago[2][0]])
        elif _CLOCK.fullmatch(text):
            moment = datetime.combine(now.date(), time.fromisoformat(text)).astimezone()
            moment -= timedelta(days=moment > now)
        else:
            moment = datetime.fromisoformat(text).astimezone()
    except (ValueError, OverflowError):
        raise Invalid(f"{text!r} is not a time", "give 10m, 2h, 14:30 or 2026-03-01T09:00:00Z") from None
    return times.canonical(moment)
