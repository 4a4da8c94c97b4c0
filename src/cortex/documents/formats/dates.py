"""Parsing of dates and times written by people, spreadsheets and programs. Ambiguous dates are not guessed."""

import re
import unicodedata
import zoneinfo
from collections.abc import Callable, Iterable, Iterator
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from functools import cached_property

from cortex.base import times
from cortex.documents.formats.items import Notice, ReadOptions, sanitize_label
from cortex.errors import Invalid

_CHARS_MAX = 80
_CLOCK = re.compile(
    r"(?:t|,? (?:at |um )?)(\d\d?):(\d\d)(?::(\d\d)(?:[.,](\d+))?)? ?(?:([ap])\.?m\.?|uhr)? ?"
    r"(z|utc|gmt)? ?([+-]\d\d?(?::?\d\d)?)?(?: utc| ?\(.*\)|\[.*\])?(?= \d{4}$|$)"
)
_OFFSET = re.compile(r"([+-])(\d\d?)(?::?([0-5]\d))?")
_YEAR_FIRST = re.compile(r"(\d{4})[-/.年년] ?(\d\d?)[-/.月월] ?(\d\d?)[.日일]?")
_COMPACT = re.compile(r"((?:19|20)\d\d)(\d\d)(\d\d)(?:t?(\d\d)(\d\d)(\d\d)(z|[+-]\d{4})?)?")
_YEAR_LAST = re.compile(r"(\d\d?)([-/.]) ?(\d\d?)\2 ?(\d{4}|\d\d)(?!\d)")
_NUMBER = re.compile(r"\d+(?:[.,]\d+)?")
# Month names in English, German, French, Spanish, Italian, Portuguese and Dutch. Any unambiguous prefix matches.
_MONTHS = (
    "january januar jänner janvier enero gennaio janeiro januari",  # codespell:ignore
    "february februar février febrero febbraio fevereiro februari",  # codespell:ignore
    "march märz mrz mars marzo março maart mrt",
    "april avril abril aprile",
    "may mai mayo maggio maio mei",
    "june juni juin junio giugno junho",  # codespell:ignore
    "july juli juillet julio luglio julho",  # codespell:ignore
    "august août agosto augustus",
    "september septembre septiembre settembre setembro",
    "october oktober octobre octubre ottobre outubro",  # codespell:ignore
    "november novembre noviembre novembro",
    "december dezember décembre diciembre dicembre dezembro",  # codespell:ignore
)
_ORDERS = {"dmy": "day, month, year", "mdy": "month, day, year"}


class AmbiguousDate(Invalid):
    """A date such as 01/02/2026 in a file that gives no clue which part is the day."""


def look_up_zone(name: str) -> tzinfo:
    """Return the time zone for a name or an offset. Raises Invalid if it is unknown."""
    try:
        if offset := _OFFSET.fullmatch(name):
            return timezone(int(f"{offset[1]}1") * timedelta(hours=int(offset[2]), minutes=int(offset[3] or 0)))
        return UTC if name.upper() in {"UTC", "Z"} else zoneinfo.ZoneInfo(name)
    except zoneinfo.ZoneInfoNotFoundError, ValueError, OSError:
        raise Invalid(f"unknown time zone {name[:40]!r}", "use a value such as Europe/Vienna, UTC or +01:00") from None


class DateReader:
    """A parser for the dates of one file, which collects notices about its assumptions."""

    def __init__(
        self, options: ReadOptions, all_dates: Callable[[], Iterable[object]] = tuple, *, zone: tzinfo | None = None
    ) -> None:
        """`all_dates` rescans the file to resolve an ambiguous date. `zone` is the format's default time zone."""
        self._date_order = options.date_order
        self._zone = look_up_zone(options.timezone) if options.timezone else zone
        self._all_dates = all_dates
        self._remarks: dict[str, str] = {}

    def read(self, value: object, *, end_of_day: bool = False, local: bool = True) -> str:
        """Return the value as a canonical time. Raises Invalid or AmbiguousDate.

        With `end_of_day`, a date without a time means the end of that day. If `local` is false, a time of day must have
        a known time zone.
        """
        written = str(value).strip()
        if times.is_stored(written):
            return written
        try:
            moment, has_clock = self._parse(written)
            if end_of_day and not has_clock:
                moment += timedelta(days=1)
            if moment.tzinfo is None and self._zone is None:
                if has_clock and not local:
                    raise Invalid(f"{written!r} has no offset; add one, or pass --timezone")
                moment = moment.astimezone()
                self._remarks["zone"] = (
                    "dates without an offset are read in local time; use --timezone for another zone"
                )
            return times.to_stored(moment if moment.tzinfo else moment.replace(tzinfo=self._zone))
        except ValueError, OverflowError, OSError:
            order = f" in the order {self._date_order}" if self._date_order else ""
            raise Invalid(f"{written[:40]!r} is not a date{order}") from None

    def read_if_possible(self, value: object, *, end_of_day: bool = False, local: bool = True) -> str | None:
        """Parse like `read`, but return None and add a notice on failure. The caller keeps the raw date in `meta`."""
        if value is None or value == "":
            return None
        try:
            return self.read(value, end_of_day=end_of_day, local=local)
        except Invalid as error:
            self.report_unread(error)
            return None

    def report_unread(self, error: Invalid) -> None:
        """Add a notice that a date could not be parsed and was left as written."""
        self._remarks.setdefault("unread", sanitize_label(f"some dates are only kept in meta: {error.message}"))

    def list_notices(self) -> Iterator[Notice]:
        return map(Notice, self._remarks.values())

    def _parse(self, written: str) -> tuple[datetime, bool]:
        if len(written) > _CHARS_MAX:
            raise ValueError(written)
        text = " ".join(unicodedata.normalize("NFKC", written).lower().removeprefix("'").split())
        if compact := _COMPACT.fullmatch(text):
            text = compact.expand(r"\1-\2-\3t\4:\5:\6\7" if compact[4] else r"\1-\2-\3")
        if _NUMBER.fullmatch(text):
            return self._parse_number(float(text.replace(",", ".")))
        clock = _CLOCK.search(text)
        if clock is None:
            return datetime(*self._parse_day(text)), False  # noqa: DTZ001 - `read` adds the zone
        hour, minute, second, fraction, half, utc, offset = clock.groups()
        return datetime(
            *self._parse_day(text[: clock.start()] + text[clock.end() :]),
            int(hour) % 12 + 12 * (half == "p") if half else int(hour),
            int(minute),
            int(second or 0),
            int((fraction or "")[:6].ljust(6, "0")),
            tzinfo=look_up_zone(offset) if offset else UTC if utc else None,
        ), True

    def _parse_number(self, number: float) -> tuple[datetime, bool]:
        if 20_000 <= number < 80_000:
            self._remarks.setdefault("serial", f"dates such as {number:.0f} are read as a spreadsheet's day numbers")
            day_zero = datetime(1899, 12, 30)  # noqa: DTZ001 - `read` adds the zone
            return day_zero + timedelta(seconds=round(number * 86_400)), not number.is_integer()
        for per_second in (1, 1e3, 1e6, 1e9):
            if 1e8 <= number / per_second < 1e10:
                return datetime.fromtimestamp(number / per_second, UTC), True
        raise ValueError(number)

    def _parse_day(self, text: str) -> tuple[int, int, int]:
        if match := _YEAR_FIRST.fullmatch(text):
            return int(match[1]), int(match[2]), int(match[3])
        if match := _YEAR_LAST.fullmatch(text):
            parts = dict(zip(self._choose_order(match), match.group(1, 3, 4), strict=True))
            return _expand_year(parts["y"]), int(parts["m"]), int(parts["d"])
        words = re.findall(r"[^\W\d]{3,}", text)
        (month,) = {
            number
            for number, names in enumerate(_MONTHS, start=1)
            if any(name.startswith(word) for name in names.split() for word in words)
        }
        day, year = sorted(re.findall(r"\d+", text), key=lambda digits: len(digits) == 4)
        return _expand_year(year), month, int(day)

    def _choose_order(self, date: re.Match[str]) -> str:
        if self._date_order:
            return self._date_order
        if date[2] == "-" and len(date[4]) == 2:
            raise AmbiguousDate(f"the date {date[0]!r} could begin with the year: pass --date-order dmy, mdy or ymd")
        if int(date[1]) == int(date[3]):
            return "dmy"
        # Locales that write dates with dots put the day first.
        orders = _infer_order(date) or self._orders_in_file or ({"dmy"} if date[2] == "." else set())
        if len(orders) != 1:
            raise AmbiguousDate(f"the date {date[0]!r} could begin with day or month: pass --date-order dmy or mdy")
        (order,) = orders
        self._remarks.setdefault(order, f"dates such as {date[0]} are read as {_ORDERS[order]} (see --date-order)")
        return order

    @cached_property
    def _orders_in_file(self) -> set[str]:
        dates = (_YEAR_LAST.match(value.strip()) for value in self._all_dates() if isinstance(value, str))
        return {order for date in dates if date for order in _infer_order(date)}


def _infer_order(date: re.Match[str]) -> set[str]:
    return {"dmy"} if int(date[1]) > 12 else {"mdy"} if int(date[3]) > 12 else set()


def _expand_year(digits: str) -> int:
    if len(digits) not in {2, 4}:
        raise ValueError(digits)
    year = int(digits)
    return year if len(digits) == 4 else year + (2000 if year < 69 else 1900)
