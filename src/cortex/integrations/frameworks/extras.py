"""The error for an adapter whose framework is not installed."""

from collections.abc import Iterator
from contextlib import contextmanager

from cortex.errors import advise_extra


@contextmanager
def require_extra(extra: str) -> Iterator[None]:
    """Add installation advice to a failed import. It stays an ImportError, so that programs can test for it."""
    try:
        yield
    except ImportError as error:
        message = f"this adapter needs the extra {extra!r} ({error}); {advise_extra(extra)}"
        raise type(error)(message, name=error.name) from error
