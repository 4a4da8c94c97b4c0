"""Parsing of one date or period from a list of words: "May 3", "last week", "two months ago".

Each parser starts at a given word position. Times are local and have no time zone.
"""

import re
from collections.abc import Callable
from datetime import datetime, timedelta
from typing import NamedTuple

from cortex.memory.search import calendar_words as known

# A date without a year may be up to this many years ago.
YEARS_BACK = 10

DAY = timedelta(days=1)
_LENGTHS = {
    "minute": timedelta(minutes=1),
    "hour": timedelta(hours=1),
    "day": DAY,
    "week": 7 * DAY,
    "fortnight": 14 * DAY,
}
_MONTHS_IN = {"month": 1, "quarter": 3, "year": 12}
_LAST = frozenset({"last", "previous", "past", "prior"})
_YEAR_FIRST = r"([12]\d{3})[-/](\d\d)(?:[-/](\d\d)(?:t\d\d:.*)?)?|(?:(\d{4})[年년] ?)?(\d+)[月월] ?(\d+)?\D?"

# A start and an exclusive end.
Span = tuple[datetime, datetime]


class Reading(NamedTuple):
    """A parsed phrase: its end position, its possible spans (most likely first), and how facts may spell it."""

    end: int
    spans: list[Span]
    spellings: tuple[str, ...] = ()


class Words:
    """The lowercase words of a query, and the time at which it was asked. An index out of range gives ""."""

    def __init__(self, typed: list[str], now: datetime) -> None:
        self.typed = typed
        self.now = now
        self.today = now.replace(hour=0, minute=0, second=0, microsecond=0)
        self._lower = [word.lower().replace("’", "'").removesuffix("'s") for word in typed]

    def __getitem__(self, at: int) -> str:
        return self._lower[at] if 0 <= at < len(self._lower) else ""

    def skip(self, at: int, *optional: str) -> int:
        """Return the position after these words, each of which is optional."""
        for word in optional:
            at += self[at] == word
        return at


def read_span(words: Words, at: int, *, is_expected: bool) -> Reading | None:
    """Parse a date or period. `is_expected` is true after a word such as "in" or "since"."""
    readers: tuple[Callable[[Words, int], Reading | None], ...] = (
        _read_numeric_date, _read_day_of_month, _read_named_day, _read_weekday, _read_ago, _read_recent, _read_unit,
    )  # fmt: skip
    for read in readers:
        if reading := read(words, at):
            return reading
    return _read_month(words, at, is_expected=is_expected) or (_read_lone_number(words, at) if is_expected else None)


def find_unit(day: datetime, unit: str, back: int = 0) -> Span:
    """Return the week (from Monday), month, quarter or year that contains `day`, moved `back` units earlier."""
    if unit == "week":
        start = day - DAY * (day.weekday() + 7 * back)
        return start, start + 7 * DAY
    size = _MONTHS_IN[unit]
    start = _add_months(day.replace(day=1), -((day.month - 1) % size) - size * back)
    return start, _add_months(start, size)


def go_back(moment: datetime, unit: str, count: int) -> datetime:
    return moment - _LENGTHS[unit] * count if unit in _LENGTHS else _add_months(moment, -_MONTHS_IN[unit] * count)


def _add_months(day: datetime, count: int) -> datetime:
    year, month = divmod(day.year * 12 + day.month - 1 + count, 12)
    first = day.replace(year=year, month=month + 1, day=1)
    return min(first + DAY * (day.day - 1), (first + 31 * DAY).replace(day=1) - DAY)


def _list_years(words: Words, at: int, month: int, day: int | None, months: int = 1) -> tuple[int, list[Span]]:
    """Read the year after a day or a month. If there is none, list the date in past years, latest first."""
    after = words.skip(words.skip(at, "of", "de"), "in")
    named = None
    if re.fullmatch("(19|20)[0-9]{2}", words[after]):
        named = int(words[after])
        at = after + 1
    elif words[after] in {"last", "this"} and words[after + 1] == "year":
        named = words.today.year - (words[after] == "last")
        at = after + 2
    spans = []
    for year in [named] if named else range(words.today.year, words.today.year - YEARS_BACK - 1, -1):
        try:
            start = words.today.replace(year=year, month=month, day=day or 1)
        except ValueError:
            continue  # February 29 in a year that is not a leap year
        if named or start <= words.today:
            spans.append((start, start + DAY if day else _add_months(start, months)))
    return at, spans


def _spell_day(day: datetime) -> tuple[str, ...]:
    name = known.ENGLISH_MONTHS[day.month - 1]
    ending = "th" if day.day in {11, 12, 13} else {1: "st", 2: "nd", 3: "rd"}.get(day.day % 10, "th")
    pairs = [(month, number) for month in (name, name[:3]) for number in (f"{day.day}", f"{day.day}{ending}")]
    both_orders = (spelled for month, number in pairs for spelled in (f"{month} {number}", f"{number} {month}"))
    return (*both_orders, f"{day.day}{ending} of {name}", f"{day:%Y-%m-%d}")


def _read_numeric_date(words: Words, at: int) -> Reading | None:
    """Parse 2026-11-12, 2026-11, 2026/11/12, 12.11.2026, 11/12/2026 (month first if possible) or 2026年11月12日."""
    word = words[at]
    if not word[:1].isdigit():
        return None
    if match := re.fullmatch(_YEAR_FIRST, word):
        year, month, day = match.group(1, 2, 3) if match[1] else match.group(4, 5, 6)
    elif match := re.fullmatch(r"(\d\d?)([./])(\d\d?)\2([12]\d{3})", word) or (
        re.fullmatch(r"(\d\d?)(/)(\d\d?)()", word) if words[at - 1] in {"on", "since"} else None
    ):
        day, month, year = match.group(1, 3, 4) if match[2] == "." or int(match[1]) > 12 else match.group(3, 1, 4)
    else:
        return None
    _, spans = _list_years(Words([year or ""], words.now), 0, int(month), int(day) if day else None)
    return Reading(at + 1, spans, _spell_day(spans[0][0]) if day else ()) if spans else None


def _read_day_number(word: str) -> int | None:
    match = re.fullmatch("([0-3]?[0-9])(?:st|nd|rd|th|er)?", word)
    return (int(match[1]) or None) if match else known.ORDINALS.get(word)


def _read_day_of_month(words: Words, at: int) -> Reading | None:
    """Parse phrases like "November 12th", "12 Nov 2025", "the 3rd of May" and "Tuesday, May 3"."""
    first = at + (words[at] in known.WEEKDAYS or words[at] in known.SHORT_WEEKDAYS)
    first = words.skip(first, "the")
    if words[first] in known.MONTH_NUMBERS:
        named = first
        last = words.skip(first + 1, "the")
        day = _read_day_number(words[last])
    elif day := _read_day_number(words[first]):
        named = last = words.skip(first + 1, "of", "de")
    if not day or words[named] not in known.MONTH_NUMBERS:
        return None
    end, spans = _list_years(words, last + 1, known.MONTH_NUMBERS[words[named]], day)
    # "may" is a verb in "retry 3 may fail" and "may 3 workers run".
    is_verb = words.typed[named] == "may" and words[at - 1] not in known.PREPOSITIONS and words[end].isalpha()
    if not spans or (is_verb and end == last + 1 and words[first + 1] != "of"):
        return None
    return Reading(end, spans, _spell_day(spans[0][0]))


def _read_month(words: Words, at: int, *, is_expected: bool) -> Reading | None:
    """Parse phrases like "October", "last May", "June 2025", "summer 2024" and "Q3"."""
    which = words[at] if words[at] in _LAST or words[at] == "this" else ""
    named = words.skip(at + bool(which), "past" if which else " ")
    name = words[named]
    if name in known.MONTH_NUMBERS:
        month = known.MONTH_NUMBERS[name]
        months = 1
    elif name in known.SEASONS:
        month = known.SEASONS[name]
        months = 3
    elif name in {"q1", "q2", "q3", "q4"}:
        month = 3 * int(name[1]) - 2
        months = 3
    else:
        return None
    end, spans = _list_years(words, named + 1, month, None, months)
    if end == named + 1 and not _is_time_alone(words, named, is_expected=is_expected, which=which):
        return None
    if which in _LAST and end == named + 1:
        spans = [span for span in spans if span[1] <= words.today]
    if not spans:
        return None  # before the year 1
    english = (known.ENGLISH_MONTHS[month - 1], f"{spans[0][0]:%Y-%m}") if months == 1 else ()
    return Reading(end, spans, (name, *english))


def _is_time_alone(words: Words, at: int, *, is_expected: bool, which: str) -> bool:
    """Check whether a month or season without a year is a time, rather than a person, verb or framework."""
    name = words[at]
    typed = words.typed[at]
    if name in known.SEASONS:
        return bool(which) or (is_expected and typed == name)
    if name not in known.AMBIGUOUS_MONTHS:
        return is_expected or bool(which) or name in known.MONTH_NUMBERS
    if typed.lower() != name or (which and typed == "may" and words[at + 1].isalpha()):
        return False  # "from May's notes", "this may fail"
    # Accept keyword queries such as "billing June", but not "who is June" or "ask June".
    is_keyword = len(words.typed) <= 3 and not words[at + 1] and len(words[at - 1]) > 4 and typed.istitle()
    return is_expected or bool(which) or is_keyword


def _read_lone_number(words: Words, at: int) -> Reading | None:
    """Parse the number in phrases like "in 2025" and "on the 12th"."""
    if re.fullmatch("(19|20)[0-9]{2}", words[at]) and int(words[at]) <= words.today.year and words[at - 1] != "on":
        return Reading(at + 1, [find_unit(words.today.replace(year=int(words[at]), day=1), "year")])
    day = _read_day_number(words[at])
    if not day or words[at - 1] != "the" or not words[at][0].isdigit() or words[at].isdigit():
        return None
    if words[at + 1].isalpha() and words[at + 1] not in known.FUNCTION_WORDS:
        return None  # "on the 3rd attempt"
    months = (find_unit(words.today, "month", back) for back in range(3))
    days = (start + DAY * (day - 1) for start, end in months if start + DAY * (day - 1) < end)
    spans = [(start, start + DAY) for start in days if start <= words.today]
    return Reading(at + 1, spans[:1], (words[at],)) if spans else None


def _read_named_day(words: Words, at: int) -> Reading | None:
    """Parse phrases like "today", "yesterday evening", "last night" and "the day before yesterday"."""
    if (words[at], words[at + 1], words[at + 2]) == ("day", "before", "yesterday"):
        return Reading(at + 3, [(words.today - 2 * DAY, words.today - DAY)])
    if words[at] in known.DAYS_AGO:
        start = words.today - DAY * known.DAYS_AGO[words[at]]
        return Reading(at + 1 + (words[at + 1] in known.PARTS_OF_DAY), [(start, start + DAY)])
    if (words[at - 1], words[at], words[at + 1]) == ("the", "other", "day"):
        return Reading(at + 2, [(words.today - 7 * DAY, words.today)])
    if words[at] == "this" and words[at + 1] in known.PARTS_OF_DAY:
        return Reading(at + 2, [(words.today, words.today + DAY)])
    if words[at] == "last" and words[at + 1] in {"night", "evening"}:
        return Reading(at + 2, [(words.today - DAY / 2, words.today + DAY / 4)])
    return None


def _read_weekday(words: Words, at: int) -> Reading | None:
    """Parse phrases like "Monday", "last Tuesday", "Friday of last week" and "this past weekend"."""
    named = words.skip(at + (words[at] == "this" or words[at] in _LAST), "past")
    name = words[named]
    if name in known.WEEKDAYS or name == "weekend":
        number, length = (5, 2 * DAY) if name == "weekend" else (known.WEEKDAYS.index(name), DAY)
    elif name in known.SHORT_WEEKDAYS and words[named - 1] in {"on", "last", "since"}:
        number = known.SHORT_WEEKDAYS[name]
        length = DAY
    else:
        return None
    end = named + 1 + (words[named + 1] in known.PARTS_OF_DAY)
    latest = words.today - DAY * ((words.today.weekday() - number) % 7)
    starts = [latest]
    after = words.skip(end, "of")
    if words[after] in {"last", "this"} and words[after + 1] == "week":
        starts = [find_unit(words.today, "week", words[after] == "last")[0] + DAY * number]
        end = after + 2
    elif latest + length > words.today and words[at] != "this":
        starts = [latest - 7 * DAY] if words[at] in _LAST else [latest, latest - 7 * DAY]
    elif words[at] == "last" and number < words.today.weekday():
        starts.append(latest - 7 * DAY)  # on a Thursday, "last Tuesday" may mean the Tuesday of last week
    return Reading(end, [(start, start + length) for start in starts], (name,) if named == at else ())


def _read_amount(words: Words, at: int) -> tuple[int, int, int, str] | None:
    """Parse "3 days", "a week" or "a couple of months". Return the end, the minimum and maximum count, and the unit."""
    if (joined := re.fullmatch("([0-9]{1,3})([hdw])", words[at])) is not None:
        return at + 1, int(joined[1]), int(joined[1]), known.UNITS[joined[2]]
    if (words[at], words[at + 1], words[at + 2]) == ("half", "a", "year"):
        return at + 3, 6, 6, "month"
    at += words[at] == "a" and words[at + 1] in known.VAGUE_COUNTS
    word = words[at]
    count = int(word) if re.fullmatch("[0-9]{1,3}", word) else 1 if word in {"a", "an"} else known.NUMBERS.get(word)
    if count and word in {"twenty", "thirty"} and words[at + 1] in known.NUMBERS:
        at, count = at + 1, count + known.NUMBERS[words[at + 1]]
    bounds = known.VAGUE_COUNTS.get(word) or (count and (count, count))
    at = words.skip(at + 1, "of")
    return (at + 1, *bounds, known.UNITS[words[at]]) if bounds and words[at] in known.UNITS else None


def _read_ago(words: Words, at: int) -> Reading | None:
    """Parse "3 days ago" or "two weeks back". A week or longer unit covers the calendar unit plus nearby days."""
    amount = _read_amount(words, at)
    if amount is None or words[amount[0]] not in {"ago", "back"}:
        return None
    end, count_min, count_max, unit = amount
    if unit in {"minute", "hour"}:
        return Reading(
            end + 1,
            [(go_back(words.now, unit, count_max + 1 + count_max // 2), go_back(words.now, unit, count_min // 2))],
        )
    if unit == "fortnight":
        count_min = 2 * count_min
        count_max = 2 * count_max
        unit = "week"
    first = go_back(words.today, unit, count_max)
    last = go_back(words.today, unit, count_min)
    if unit == "day":
        return Reading(end + 1, [(first, last + DAY)])
    span = min(first - 3 * DAY, find_unit(first, unit)[0]), max(last + 4 * DAY, find_unit(last, unit)[1])
    return Reading(end + 1, [span])


def _read_recent(words: Words, at: int) -> Reading | None:
    """Parse periods that end now, like "the last 3 days" and "the past week"."""
    first = words.skip(at, "this")
    if words[first] not in _LAST:
        return None
    amount = _read_amount(words, first + 1)
    is_rolling = words[first] == "past" or (words[first] == "last" and words[at - 1] == "the")
    if amount is None and is_rolling and words[first + 1] in known.UNITS:
        amount = first + 2, 1, 1, known.UNITS[words[first + 1]]
    if amount is None or words[amount[0]] == "of":
        return None  # "the last day of the month"
    end, _, count, unit = amount
    start = go_back(words.now if unit in {"minute", "hour"} else words.today, unit, count)
    return Reading(end, [(start, words.today + DAY)])


def _read_unit(words: Words, at: int) -> Reading | None:
    """Parse phrases like "last year", "this month" and "the week before last"."""
    if words[at] in {"week", *_MONTHS_IN} and (words[at + 1], words[at + 2]) == ("before", "last"):
        return Reading(at + 3, [find_unit(words.today, words[at], 2)])
    if words[at + 1] not in {"week", *_MONTHS_IN} or words[at + 2] == "of":
        return None
    back = 1 if words[at] in _LAST else 0 if words[at] in {"this", "current"} else None
    return None if back is None else Reading(at + 2, [find_unit(words.today, words[at + 1], back)])
