"""Checks of the field names in a benchmark's input files. A misspelt optional field would silently change a score."""

from collections.abc import Collection
from difflib import get_close_matches

import msgspec

from cortex.ops.validation_errors import explain_request, is_unknown_field

_SHOWN_CHARS = 60
_MISSPELLING_SIMILARITY_MIN = 0.8


def convert[T](value: object, kind: type[T], subject: str, *, strict: bool = True) -> T:
    """Call `msgspec.convert`. Its ValidationError for an unknown field suggests a known one."""
    try:
        return msgspec.convert(value, kind, strict=strict)
    except msgspec.ValidationError as error:
        if not is_unknown_field(error):
            raise
        raise msgspec.ValidationError(str(explain_request(kind, value, error, subject))) from None


def find_misspelling(value: object, known: Collection[str]) -> str | None:
    """Describe a field that resembles a missing one. This is for other programs' formats, which have further fields."""
    if not isinstance(value, dict):
        return None
    missing = [name for name in known if name not in value]
    for name in (name[:_SHOWN_CHARS] for name in value if missing and name not in known):
        if near := get_close_matches(name.strip().lower(), missing, 1, _MISSPELLING_SIMILARITY_MIN):
            return f"unknown field {name!r}; did you mean {near[0]}?"
    return None
