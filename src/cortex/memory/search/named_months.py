"""Detection of the months that a query names: "in June", "8 May, 2023", "2023-05", "im März", "5月".

This is for programs that need only the months. Search itself uses `time_phrases`.
"""

import re
from collections.abc import Collection
from itertools import islice
from typing import NamedTuple

from cortex.memory.search.calendar_words import ENGLISH_MONTHS, MONTH_NUMBERS

# People often mention an event a few days after it happens.
DAYS_AFTER = 10
MONTHS_MAX = 12

_SHORT = frozenset({name[:3] for name in ENGLISH_MONTHS} | {"sept"})
# These count as months only next to a number or after a time word.
_AMBIGUOUS = frozenset({"march", "mars", "may", "mayo", "julio", "марта"})
_BEFORE_MONTH = frozenset(
    {"in", "of", "last", "since", "during", "between", "early", "mid", "late", "until", "en", "de"}
)
_DAY_OR_YEAR = re.compile("[0-3]?[0-9](?:st|nd|rd|th|er)?|(?:19|20)[0-9]{2}")


class Month(NamedTuple):
    """A month of one year, or of any year if `year` is None."""

    number: int
    year: int | None

    def covers(self, instant: str) -> bool:
        """Check whether an RFC 3339 time is in this month, or at most DAYS_AFTER days after it."""
        year, month, day = int(instant[:4]), int(instant[5:7]), int(instant[8:10])
        if day <= DAYS_AFTER and month == self.number % 12 + 1:
            year, month = year - (month == 1), self.number
        return month == self.number and self.year in {None, year}


def find_months(question: str, *, names: Collection[str] = ()) -> list[Month]:
    """Return the months in a query. A month that is also in `names`, such as June, counts only as part of a date."""
    ambiguous = _AMBIGUOUS | _SHORT | {name.lower() for name in names}
    words = ["", *re.findall(r"\w+", question.lower()), ""]
    months = []
    for at, word in enumerate(words):
        if word in MONTH_NUMBERS and (word not in ambiguous or _is_in_date(words[at - 1], words[at + 1])):
            year = next((int(near) for near in words[at + 1 : at + 3] if re.fullmatch("(19|20)[0-9]{2}", near)), None)
            months.append(Month(MONTH_NUMBERS[word], year))
    for pattern in (r"\b([12][0-9]{3})-(0[1-9]|1[0-2])\b", "(?:([12][0-9]{3})[年년] ?)?(1[0-2]|[1-9])[月월]"):
        months += [Month(int(month), int(year) if year else None) for year, month in re.findall(pattern, question)]
    return list(islice(dict.fromkeys(months), MONTHS_MAX))


def _is_in_date(before: str, after: str) -> bool:
    return before in _BEFORE_MONTH or any(map(_DAY_OR_YEAR.fullmatch, (before, after)))
