"""Opens the PostgreSQL store. This module can be imported without the extra `postgres`."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from cortex.errors import Unavailable, advise_extra
from cortex.settings import Settings

if TYPE_CHECKING:
    from cortex.memory.embed.embedder import Embedder
    from cortex.postgres.store import PostgresStore


def open_store(settings: Settings, embedder: Embedder | None = None) -> PostgresStore:
    with explain_missing_extra():
        from cortex.postgres.store import PostgresStore
    return PostgresStore(settings, embedder)


@contextmanager
def explain_missing_extra() -> Iterator[None]:
    try:
        yield
    except ImportError as error:
        raise Unavailable(f"cannot use PostgreSQL: {error}", advise_extra("postgres")) from None
