"""Detection of a query's time phrase: "last week", "on November 12", "since October", "between May and June".

Hooks use this module, so it is fast to import and depends on nothing but the local time zone.
"""

import re
from datetime import datetime
from typing import Literal, NamedTuple

from cortex.base import times
from cortex.errors import Invalid
from cortex.memory.search import calendar_words as known
from cortex.memory.search.calendar_spans import DAY, Reading, Span, Words, find_unit, go_back, read_span

# Only the start of a query is searched for a phrase.
QUERY_CHARS_MAX = 2_000
# The start of an open period such as "before May".
EARLIEST = "0001-01-01T00:00:00.000000Z"

Tense = Literal["past", "present", "unknown"]

# A code name or path is one word, so that "date.today" and "logs/2026-11-12.txt" are not time phrases.
_WORD = r"\w+(?:(?:[./:'’]|(?<=\d)-|-(?=\d))\w+)*(?:\(\))?"
_UNSPACED_DATE = r"(?:\d{4}[年년] ?)?\d\d?[月월](?: ?\d\d?[日일号])?|今天|今日|오늘|昨天|昨日|어제"
# A phrase contains one of these words, or a digit.
_TRIGGERS = frozenset(
    {*known.MONTH_NUMBERS, *known.WEEKDAYS, *known.SHORT_WEEKDAYS, *known.SEASONS, *known.PARTS_OF_DAY}
    | {*known.DAYS_AGO, *known.UNITS, "weekend"}
)
# These words mark a deadline or schedule, which describes a fact's content and not its date.
_NOT_PAST = frozenset({"next", "every", "each", "coming", "per", "by", "until", "till"})
_LEAD_INS = frozenset({"back", "earlier", "early", "sometime", "about", "roughly", "just", "as", "at"})
# Maps a word such as "early" to a part of a period, given as fractions of the period's length.
_PARTS = {
    **dict.fromkeys(("early", "beginning", "start"), (0.0, 0.4)),
    **dict.fromkeys(("mid", "middle"), (0.3, 0.7)),
    **dict.fromkeys(("late", "end"), (0.6, 1.0)),
}
_LOOKING_BACK = frozenset({"ago", "back", "earlier", "from", "last", "past", "previous", "since", "yesterday"})
_PAST = frozenset({"did", "was", "were", "had", "happened", "went", "said", "made", "got", "came", "broke", "found"})
_QUESTION_WORDS = frozenset({"what", "who", "why", "which", "how", "where", "did", "was", "were"})
_PRESENT = frozenset({"is", "are", "do", "does", "will", "should", "can", "must", "happens", "starts", "ends"})


class TimePhrase(NamedTuple):
    """A time phrase as typed, the period that it means, and the query without the phrase.

    The period is [`since`, `until`), in the stored time format. `others` are less likely readings, such as the Octobers
    of earlier years. `spellings` are the ways in which a fact's text may write the same time. `tense` is the query's
    tense. `is_date` is true for a day of a month. `is_past` is true for wording such as "last week", but not "on
    Monday".
    """

    text: str
    rest: str
    since: str
    until: str
    others: tuple[tuple[str, str], ...]
    spellings: tuple[str, ...]
    tense: Tense
    is_date: bool
    is_past: bool

    def covers(self, stored: str) -> bool:
        return self.since <= stored < self.until


def find_time_phrase(query: str, now: str) -> TimePhrase | None:
    start = query[:QUERY_CHARS_MAX]
    plain = start.lower().rstrip("?.").split()
    if start.isascii() and "".join(plain).isalpha() and _TRIGGERS.isdisjoint(plain):
        return None  # the usual case, which must be fast because it precedes the query cache
    pattern = _WORD if start.isascii() else rf"{_UNSPACED_DATE}|[\u3040-\ud7af]|[A-Za-z]+(?=[\u3040-\ud7af])|{_WORD}"
    tokens = list(re.finditer(pattern, start))
    try:
        local = times.parse(now).astimezone().replace(tzinfo=None, second=0, microsecond=0, fold=0)
        words = Words([word[0] for word in tokens], local)
        if not any(words[at] in _TRIGGERS or not words[at].isalpha() for at in range(len(tokens))):
            return None
        if len(tokens) == 1 and words[0] in known.MONTH_NUMBERS:
            return None  # a month name alone is a search for that word
        at = 0
        while at < len(tokens):
            reading = _read_phrase(words, at)
            if reading and not (_is_schedule(words, at, reading) or _is_bare_weekday(words, at, reading)):
                return _make_phrase(query, tokens, words, at, reading)
            at = reading.end if reading else at + 1
    except ValueError, OverflowError, Invalid:
        return None  # a period outside the years 1 to 9999
    return None


def _is_schedule(words: Words, at: int, reading: Reading) -> bool:
    """Check whether a phrase is a deadline or recurs: "by Friday", "every Monday", "invoices go out on the 3rd"."""
    if words[at - 1 - (words[at - 1] == "the")] in _NOT_PAST:
        return True
    is_lone_day = reading.end == at + 1 and words[at - 1] == "the" and words[at][:1].isdigit()
    return is_lone_day and _find_tense(words) != "past"


def _is_bare_weekday(words: Words, at: int, reading: Reading) -> bool:
    """Check whether a weekday is just a search word, as in "deploy tuesday" but not "what broke Tuesday"."""
    is_alone = reading.end == at + 1 and words[at] in known.WEEKDAYS
    if not is_alone or words[at - 1] in known.PREPOSITIONS:
        return False
    return _find_tense(words) != "past" or words[0] not in _QUESTION_WORDS


def find_expiry(phrase: TimePhrase, now: str) -> str:
    """Return the time at which a phrase's meaning may change: next midnight, or the next minute if it counts hours."""
    is_whole_days = phrase.since == EARLIEST or times.read_span("today", phrase.since)[0] == phrase.since
    return times.find_next_midnight(now) if is_whole_days else times.add_seconds(f"{now[:17]}00.000000Z", seconds=60)


def _make_phrase(query: str, tokens: list[re.Match[str]], words: Words, at: int, reading: Reading) -> TimePhrase:
    first = at - (words[at - 1] == "the")
    first -= words[first - 1] in known.PREPOSITIONS
    first -= words[first - 1] in _LEAD_INS
    start = tokens[first].start()
    end = tokens[reading.end - 1].end()
    core = " ".join(words[place] for place in range(at, reading.end))
    (since, until), *others = (
        (EARLIEST if span[0] == datetime.min else _to_stored_time(span[0]), _to_stored_time(span[1]))  # noqa: DTZ901 - local times
        for span in reading.spans
    )
    rest = " ".join(f"{query[:start]} {query[end:]}".split()).replace(" ?", "?").lstrip(",: ")
    spellings = tuple(dict.fromkeys((core, *reading.spellings)))
    is_date = any(re.fullmatch(r"\d{4}-\d\d-\d\d", spelling) for spelling in spellings)
    is_past = not _LOOKING_BACK.isdisjoint(words[place] for place in range(first, reading.end))
    tense = _find_tense(words)
    return TimePhrase(query[start:end], rest, since, until, tuple(others), spellings, tense, is_date, is_past)


def _to_stored_time(local: datetime) -> str:
    return times.to_stored(local.astimezone())


def _find_tense(words: Words) -> Tense:
    for at in range(len(words.typed)):
        if words[at] in _PAST or (words[at] in {"have", "has"} and words[at + 1] in {"we", "i", "you", "been"}):
            return "past"
        if words[at] in _PRESENT:
            return "present"
        if words[at].endswith("ed") and not words[at].endswith("eed") and len(words[at]) > 4:
            return "past"
    return "unknown"


def _read_phrase(words: Words, at: int) -> Reading | None:
    """Parse a period together with modifiers such as "since", "before" and "between"."""
    word = words[at]
    if word in {"between", "from"} and (both := _read_range(words, at + 1, {"and", "to", "until", "till", "through"})):
        return both
    if word in {"since", "after", "before"} and (inner := _read_period(words, at + 1, is_expected=True)):
        start, end = inner.spans[0]
        tomorrow = words.today + DAY
        span = {"since": (start, tomorrow), "after": (end, tomorrow), "before": (datetime.min, start)}[word]  # noqa: DTZ901
        return Reading(inner.end, [span], inner.spellings) if span[0] < span[1] else None
    if word == "around" and (inner := _read_period(words, at + 1, is_expected=True)):
        return inner._replace(spans=[(start - 3 * DAY, end + 3 * DAY) for start, end in inner.spans])
    if word == "the":
        return None
    is_expected = words[at - 1 - (words[at - 1] == "the")] in known.PREPOSITIONS
    either = _read_range(words, at, {"and", "or", "to"}) if is_expected else None
    return either or _read_period(words, at, is_expected=is_expected)


def _read_range(words: Words, at: int, joints: set[str]) -> Reading | None:
    """Parse two periods into one range that spans both. If a year is missing, choose it to make the range shortest."""
    first = _read_period(words, at, is_expected=True)
    if first is None or words[first.end] not in joints:
        return None
    second = _read_period(words, first.end + 1, is_expected=True)
    if second is None:
        return None
    spans = []
    for _, end in second.spans[: len(first.spans)]:
        if starts := [start for start, _ in first.spans if start < end]:
            spans.append((max(starts), end))
    if not spans or len(first.spans) == 1:
        start = first.spans[0][0]
        end = min((end for _, end in second.spans if end > start), default=first.spans[0][1])
        spans = [(min(start, second.spans[0][0]), end)]
    return Reading(second.end, spans, (*first.spellings, *second.spellings))


def _read_period(words: Words, at: int, *, is_expected: bool) -> Reading | None:
    """Parse a plain or relative span: "late May", "the first week of June", "the week before May 3"."""
    at = words.skip(at, "the")
    word = words[at]
    following = words[at + 1]
    if word in _PARTS and (inner := _read_inner(words, words.skip(at + 1, "of"))):
        return inner._replace(spans=[_take_part(span, *_PARTS[word]) for span in inner.spans])
    is_numbered = word in known.ORDINALS or word == "last"
    if is_numbered and (following, words[at + 2]) == ("week", "of") and (inner := _read_inner(words, at + 3)):
        number = known.ORDINALS.get(word)
        starts = [start + 7 * DAY * (number - 1) if number else end - 7 * DAY for start, end in inner.spans]
        return inner._replace(spans=[(start, start + 7 * DAY) for start in starts])
    if (word, following) == ("month", "of") and (inner := _read_inner(words, at + 2)):
        return inner
    if (word, following) == ("week", "of") and (inner := _read_inner(words, at + 2)):
        return inner._replace(spans=[(find_unit(start, "week")[0], start + 7 * DAY) for start, _ in inner.spans])
    named = words.skip(at, "last")
    unit = "week" if words[named] in {*known.WEEKDAYS, "weekend"} else words[named]
    is_before = unit in {"week", "month"} and words[named + 1] == "before"
    if is_before and (inner := _read_inner(words, named + 2)):
        return inner._replace(spans=[(go_back(start, unit, 1), start) for start, _ in inner.spans])
    return read_span(words, at, is_expected=is_expected)


def _read_inner(words: Words, at: int) -> Reading | None:
    return read_span(words, words.skip(at, "the"), is_expected=True)


def _take_part(span: Span, low: float, high: float) -> Span:
    """Return a fraction of a span, in full days. A single day is not divided."""
    start, end = span
    days = (end - start).days
    return span if days <= 1 else (start + DAY * int(days * low), end - DAY * int(days * (1 - high)))
