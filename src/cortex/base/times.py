"""Parsing and formatting of times. The stored form is UTC with microseconds and `Z`, so it sorts as text."""

import re
import time
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import lru_cache

from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.errors import Invalid

# The latest time that the stored form can represent.
LAST = "9999-12-31T23:59:59.999999Z"

# Some Python versions accept hour 24 and others reject it, so the patterns always reject it.
_RFC3339 = compile_lazily(r"(\d{4}-\d\d-\d\d)[Tt ]((?!24)\d\d:\d\d:\d\d)(?:\.(\d{1,9}))?([Zz]|[+-]\d\d:\d\d)", re.ASCII)
_STORED = re.compile(r"\d{4}-\d\d-\d\dT(?!24)\d\d:\d\d:\d\d\.\d{6}Z", re.ASCII)
_NAIVE = compile_lazily(r"\d{4}-\d\d-\d\d([Tt ]\d\d:\d\d(:\d\d(\.\d+)?)?)?", re.ASCII)

DAY_MICROS = 86_400 * 1_000_000
# Much longer than any time. Trying all forms on a huge text would take seconds.
_TYPED_CHARS_MAX = 200

type_hint = "an RFC 3339 time with an offset or Z, such as 2026-03-01T09:00:00Z"
ACCEPTED_FORMS = (
    "a date (2026-11-12, 2026-11), a time (2026-11-12 09:00, 2026-11-12T09:00:00Z),"
    " a duration (12h, 7d, 2w), today, yesterday, tomorrow or now"
)

# Compiled on first use, since hooks import this module.
_DURATION = (
    r"(?a)(\+|-|in )?(\d{1,9}) ?"
    r"(s|secs?|seconds?|m|mins?|minutes?|h|hours?|d|days?|w|weeks?|mo|months?|y|years?)( ago)?"
)
_CALENDAR = r"(?a)(\d{4})-(\d\d)(?:-(\d\d)(?:[t ]((?!24)\d\d:\d\d(?::\d\d(?:\.\d{1,9})?)?(?:z|[+-]\d\d:\d\d)?))?)?"
_UNIT_SECONDS = {"s": 1, "m": 60, "h": 3_600, "d": 86_400, "w": 7 * 86_400, "mo": 30 * 86_400, "y": 365 * 86_400}
_NAMED_DAYS = {"yesterday": -1, "today": 0, "tomorrow": 1}
_WEEKDAYS = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
_RESPELLINGS = (
    (r"(?<=\d[t ])(\d:\d\d)", r"0\1"),  # 9:00
    (r"(:\d\d(?:\.\d+)?) ?([+-]\d\d):?(\d\d)$", r"\1\2:\3"),  # 09:00 +0100
    (r"(?<=\d) (utc|gmt)$", "z"),
    (r"^(\d+)\.([a-z]+)(\.ago)?$", r"\1 \2 ago"),  # 2.weeks.ago
    (r"^last (hour|week|month|year)$", r"1 \1 ago"),
    (r"^an? ", "1 "),
)
_WORDED_FORMS = ("%a %b %d %H:%M:%S %Y %z", "%a %d %b %Y %H:%M:%S%z", "%d %B %Y", "%d %b %Y", "%B %d %Y", "%b %d %Y")


def to_stored(value: str | datetime) -> str:
    """Return the 27-character stored form of a time, such as `2026-03-01T09:00:00.000000Z`.

    Fractions of a microsecond are dropped. Raises Invalid for a time without an offset, a leap second, or invalid text.
    """
    if isinstance(value, datetime):
        if value.tzinfo is None:
            raise Invalid(f"{value.isoformat()} has no time zone", "pass a timezone-aware datetime")
        return _render(value)
    matched = _RFC3339().fullmatch(value.strip())
    if matched is None:
        if _NAIVE().fullmatch(value.strip()):
            raise Invalid(f"{value.strip()[:40]!r} has no UTC offset", f"use {type_hint}")
        raise Invalid(f"invalid time {value[:40]!r}", f"use {type_hint}")
    date, clock, fraction, offset = matched.groups()
    micros = (fraction or "")[:6].ljust(6, "0")
    try:
        moment = datetime.fromisoformat(f"{date}T{clock}.{micros}{'+00:00' if offset in 'Zz' else offset}")
        return _render(moment)
    except (ValueError, OverflowError) as error:
        raise Invalid(f"invalid time {value.strip()!r} ({error})", f"use {type_hint}") from None


def read_span(text: str, now: str, *, ahead: bool = False) -> tuple[str, str]:
    """Read a time in one of the ACCEPTED_FORMS. Return its start and its end, which differ for a day or a month.

    A time without an offset is local. A duration counts back from `now`, or forward with `ahead`, unless it says
    otherwise ("+7d", "in 7 days", "7d ago"). Raises Invalid.
    """
    if len(text.strip()) > _TYPED_CHARS_MAX:
        raise Invalid(f"invalid time {text.strip()[:40]!r} (too long)", f"use {ACCEPTED_FORMS}")
    typed = " ".join(text.lower().split())
    refuse_ambiguous_unit(text, "M")
    try:
        span = _read_moments(_respell_time(typed, now, ahead=ahead), parse(now), ahead=ahead)
        if span is not None:
            return _render(span[0]), _render(span[1])
        fault = ""
    except Invalid, OverflowError, OSError:
        fault = " (outside the years 1 to 9999)"
    except ValueError as error:
        fault = f" ({error})"
    raise Invalid(f"invalid time {text.strip()[:40]!r}{fault}", f"use {ACCEPTED_FORMS}")


def refuse_ambiguous_unit(text: str, unit: str) -> None:
    if re.search(rf"\d[\s.]*{unit}\b", text):
        raise Invalid(
            f"ambiguous duration {text.strip()[:40]!r}: {unit} may mean minutes or months", "use the unit min or mo"
        )


def read_zoned(text: str, now: str) -> datetime:
    """Read the start of a time like `read_span`, but keep its offset."""
    moment = parse(read_span(text, now)[0])
    span = _read_moments(_respell_time(" ".join(text.lower().split()), now, ahead=False), parse(now), ahead=False)
    assert span is not None, "`read_span` has accepted the text"
    return moment.astimezone(span[0].tzinfo)


def _respell_time(typed: str, now: str, *, ahead: bool) -> str:
    """Convert git's forms of a time, and a few everyday ones, to the standard forms."""
    if (weekday := typed.removeprefix("last ")) in _WEEKDAYS:
        today = parse(now).astimezone().date()
        days = (today.weekday() - _WEEKDAYS.index(weekday)) % 7
        if days == 0 and weekday != typed:
            days = 7
        elif days and ahead and weekday == typed:
            days -= 7
        return str(today - timedelta(days=days))
    for pattern, replacement in _RESPELLINGS:
        typed = re.sub(pattern, replacement, typed)
    if re.search(r"[a-z]{3}.* \d{4}\b", typed):
        for form in _WORDED_FORMS:
            with suppress(ValueError):
                moment = datetime.strptime(typed.replace(",", ""), form)  # noqa: DTZ007  # local unless it has an offset
                return str(moment if "%H" in form else moment.date())
    return typed


def format_local(stored: str, form: str = "%Y-%m-%d %H:%M:%S %z") -> str:
    """Format a stored time in the local zone. A time that the zone cannot represent stays as it is."""
    try:
        return parse(stored).astimezone().strftime(form)
    except ValueError, OverflowError, OSError:
        return stored


def describe_in_words(stored: str, now: str) -> str:
    """Return a text such as `Wednesday 04 March 2026, 09:00 CET (6 minutes ago)`."""
    seconds = (parse(now) - parse(stored)).total_seconds()
    unit = next((name for name in ("day", "hour", "minute") if abs(seconds) >= _UNIT_SECONDS[name[0]]), "second")
    count = round(abs(seconds) / _UNIT_SECONDS[unit[0]])
    if count != 1:
        unit += "s"
    direction = "ago" if seconds >= 0 else "from now"
    return f"{format_local(stored, '%A %d %B %Y, %H:%M %Z')} ({count:,} {unit} {direction})"


def _read_moments(typed: str, now: datetime, *, ahead: bool) -> tuple[datetime, datetime] | None:
    """Return the start and end of a time. A time without a zone is local."""
    if typed == "now":
        return now, now
    if typed in _NAMED_DAYS:
        today = now.astimezone().replace(hour=0, minute=0, second=0, microsecond=0, tzinfo=None, fold=0)
        day = today + timedelta(days=_NAMED_DAYS[typed])
        return day, day + timedelta(days=1)
    if calendar := re.fullmatch(_CALENDAR, typed):
        if calendar[4]:
            moment = datetime.fromisoformat(typed.upper())
            return moment, moment
        start = datetime.fromisoformat(f"{calendar[1]}-{calendar[2]}-{calendar[3] or '01'}")
        return start, start + timedelta(days=1) if calendar[3] else (start + timedelta(days=31)).replace(day=1)
    duration = re.fullmatch(_DURATION, typed)
    if duration is None or (duration[1] and duration[4]):
        return None
    sign, count, unit, ago = duration.groups()
    is_ahead = sign != "-" if sign else ahead and not ago
    length = timedelta(seconds=int(count) * _UNIT_SECONDS["mo" if unit.startswith("mo") else unit[0]])
    moment = now + length if is_ahead else now - length
    return moment, moment


def find_next_midnight(stored: str) -> str:
    return read_span("today", stored)[1]


def is_stored(text: str) -> bool:
    """Check whether a text is a time in the stored form. Other programs may have written anything to a file."""
    if _STORED.fullmatch(text) is None:
        return False
    try:
        datetime.fromisoformat(text)
    except ValueError:
        return False  # such as February 30
    return True


def parse(stored: str) -> datetime:
    return datetime.fromisoformat(stored)


def _render(moment: datetime) -> str:
    try:
        return moment.astimezone(UTC).isoformat(timespec="microseconds").replace("+00:00", "Z")
    except ValueError, OverflowError:
        raise Invalid(f"{moment.isoformat()} is outside the years 1 to 9999", f"use {type_hint}") from None


def add_seconds(stored: str, *, seconds: float) -> str:
    """Return the time `seconds` after a stored time, or LAST if that is out of range."""
    try:
        return _render(parse(stored) + timedelta(seconds=seconds))
    except Invalid, OverflowError:
        return LAST


def from_micros(micros: int) -> str:
    return _render(datetime(1970, 1, 1, tzinfo=UTC) + timedelta(microseconds=micros))


def to_micros(stored: str) -> int:
    return _to_seconds(stored[:19]) * 1_000_000 + int(stored[20:26])


@lru_cache(16)  # the times in one batch span only a few distinct seconds
def _to_seconds(text: str) -> int:
    delta = datetime.fromisoformat(f"{text}Z") - datetime(1970, 1, 1, tzinfo=UTC)
    return delta.days * 86_400 + delta.seconds


def now() -> str:
    global _second  # noqa: PLW0603  # formatting the second is most of the work, so it is cached
    seconds, nanos = divmod(time.time_ns(), 1_000_000_000)
    cached_seconds, text = _second
    if cached_seconds != seconds:
        text = datetime.fromtimestamp(seconds, UTC).isoformat()[:19]
        _second = seconds, text
    return f"{text}.{nanos // 1000:06d}Z"


# The last second that `now` formatted, and its text.
_second = -1, ""
