"""Times in a file's history: the forms that every command takes, and a time of day such as `14:30`."""

import re
from datetime import datetime, time, timedelta

from cortex.base import times
from cortex.errors import Invalid

_CLOCK = re.compile(r"\d\d:\d\d(:\d\d)?")


def parse_moment(text: str) -> str:
    """The stored form of a time. One without an offset is local, and a time of day is the last that has passed."""
    try:
        return times.read_span(text, times.now())[0]
    except Invalid:
        return _parse_iso(text)


def _parse_iso(text: str) -> str:
    """A time of day, or one of the rarer forms of ISO 8601, such as 20260301T0900."""
    now = datetime.now().astimezone()
    try:
        if _CLOCK.fullmatch(text):
            moment = datetime.combine(now.date(), time.fromisoformat(text)).astimezone()
            moment -= timedelta(days=moment > now)
        else:
            moment = datetime.fromisoformat(text).astimezone()
    except (ValueError, OverflowError):
        raise Invalid(f"{text!r} is not a time", f"give a time of day (14:30), {times.ACCEPTED_FORMS}") from None
    return times.canonical(moment)
