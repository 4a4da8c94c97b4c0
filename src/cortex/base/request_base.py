"""The base of all requests, apart from the operations so that the code worker can decode requests without them."""

from datetime import date
from typing import Generic, Literal, TypeVar

from msgspec import Struct

from cortex.base import times
from cortex.errors import Invalid

R = TypeVar("R", bound=Struct)

# What a command does with the database file: creates it if it is missing, requires it, or never opens it.
# "beside" does not open it either, but uses the files next to it, so the request goes to a node if one is named.
FileUse = Literal["made", "needed", "unused", "beside"]
# local: this machine only; gossip: facts, in any order; consensus: one order for all; home: the workspace's node.
Order = Literal["local", "gossip", "consensus", "home"]


class Request(Struct, Generic[R], frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The base of every request, generic in its response."""

    def check(self) -> None:
        """Raise Invalid or TooLarge for what the field types alone do not say."""

    def opens(self, usual: "FileUse") -> "FileUse":
        """What this request does with the database file, where its operation's `usual` use is not it."""
        return usual


class Instant(str):
    """A time in a request. A date means its start, and a duration counts back from now.

    Decoding turns any of `times.ACCEPTED_FORMS` into the stored form, by this process's clock and time zone.
    """

    __slots__ = ("relative",)
    # The text that was decoded, if its meaning depends on the clock: "7d", "today".
    relative: str

    @staticmethod
    def resolve(text: str, now: str) -> str:
        """Return the stored form of a time. Raises Invalid."""
        return times.read_span(text, now)[0]


class LastInstant(Instant):
    """The inclusive end of a range. A date means its last microsecond."""

    __slots__ = ()

    @staticmethod
    def resolve(text: str, now: str) -> str:
        """Return the stored form of a time. Raises Invalid."""
        start, end = times.read_span(text, now)
        return start if start == end else times.later(end, seconds=-1e-6)


class Deadline(Instant):
    """The time at which something ends. A date includes that day, and a duration counts forward from now."""

    __slots__ = ()

    @staticmethod
    def resolve(text: str, now: str) -> str:
        """Return the stored form of a time. Raises Invalid."""
        return times.read_span(text, now, ahead=True)[1]


def decode_custom(kind: type, given: object) -> object:
    """How msgspec reads the types of requests that are ours."""
    if issubclass(kind, Instant):
        if isinstance(given, str | date):
            try:
                return _decode_time(kind, given if isinstance(given, str) else given.isoformat())
            except Invalid as error:
                # msgspec lets only these two through with the field's place; what we said is their cause.
                raise ValueError(error.message) from error
        raise TypeError("Expected `datetime`")
    raise TypeError(f"{kind} has no reader")


def _decode_time(kind: type[Instant], text: str) -> Instant:
    if times.is_stored(text):
        return kind(text)
    instant = kind(kind.resolve(text, times.now()))
    if text.strip()[4:5] != "-":
        instant.relative = text
    return instant


def encode_as_typed(given: object) -> object:
    """As `encode_custom`, but "7d" stays "7d", so that a request compares equal when it is sent again."""
    return getattr(given, "relative", None) or encode_custom(given)


def encode_custom(given: object) -> object:
    """The plain value of the types of requests that are ours."""
    if isinstance(given, Instant):
        return str(given)
    raise TypeError(f"{type(given)} has no plain value")
