"""Parsing of times in a file's history: the usual time formats, plus a time of day such as `14:30`."""

import re
from datetime import datetime, time, timedelta

from cortex.base import times
from cortex.errors import Invalid

_CLOCK = re.compile(r"\d\d:\d\d(:\d\d)?")


def parse_moment(text: str) -> str:
    """Parse a time into its stored form. The default zone is local. A time of day means its latest occurrence."""
    try:
        return times.read_span(text, times.now())[0]
    except Invalid:
        return _parse_iso(text)


def _parse_iso(text: str) -> str:
    """Parse a time of day, or a rarer form of ISO 8601 such as 20260301T0900."""
    now = datetime.now().astimezone()
    try:
        if _CLOCK.fullmatch(text):
            moment = datetime.combine(now.date(), time.fromisoformat(text)).astimezone()
            moment -= timedelta(days=moment > now)
        else:
            moment = datetime.fromisoformat(text).astimezone()
    except ValueError, OverflowError:
        raise Invalid(f"{text!r} is not a time", f"use a time of day (14:30), {times.ACCEPTED_FORMS}") from None
    return times.to_stored(moment)
