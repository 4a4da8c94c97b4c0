"""The base of all requests, apart from the operations so that the code worker can decode requests without them."""

from datetime import datetime
from typing import Generic, Literal, TypeVar

from msgspec import Struct

from cortex import times
from cortex.errors import Invalid

R = TypeVar("R", bound=Struct)

# What a command does with the database file: creates it if it is missing, requires it, or never opens it.
# "beside" does not open it either, but uses the files next to it, so the request goes to a node if one is named.
FileUse = Literal["made", "needed", "unused", "beside"]


class Request(Struct, Generic[R], frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The base of every request, generic in its response."""

    def check(self) -> None:
        """Raise Invalid or TooLarge for what the field types alone do not say."""

    def opens(self, usual: "FileUse") -> "FileUse":
        """What this request does with the database file, where its operation's `usual` use is not it."""
        return usual


class Instant(str):
    """An instant in a request: RFC 3339 with an offset or Z, as text or as an aware datetime."""

    __slots__ = ()


def decode_custom(kind: type, given: object) -> object:
    """How msgspec reads the types of requests that are ours. Naive times are refused (law 7)."""
    if kind is Instant:
        if isinstance(given, str | datetime):
            try:
                return Instant(times.canonical(given))
            except Invalid as error:
                # msgspec lets only these two through with the field's place; what we said is their cause.
                raise ValueError(error.message) from error
        raise TypeError("Expected `datetime`")
    raise TypeError(f"{kind} has no reader")


def encode_custom(given: object) -> object:
    """The plain value of the types of requests that are ours."""
    if isinstance(given, Instant):
        return str(given)
    raise TypeError(f"{type(given)} has no plain value")
