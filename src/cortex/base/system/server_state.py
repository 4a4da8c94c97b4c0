"""The small state that a server holds outside its database, such as sign-ins and rate limits.

A single process holds it in dictionaries. A worker replaces `current` with memory that all workers share. Use it on
the event loop.
"""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Literal, Protocol

TableName = Literal["rate_limits", "sessions", "failed_logins", "notices", "verification", "changes", "failures"]


class Table[V](Protocol):
    """Values by name, in the order of their insertion."""

    def edit(self) -> AbstractContextManager[dict[str, V]]:
        """Lock the table and yield its entries. The block must be brief, and must not await or edit another table."""


class _LocalTable[V](Table[V]):
    def __init__(self) -> None:
        self._entries: dict[str, V] = {}

    def edit(self) -> AbstractContextManager[dict[str, V]]:
        return nullcontext(self._entries)


class ServerState:
    """The state of a server that has one process."""

    is_shared = False

    def __init__(self) -> None:
        self._claimed: set[str] = set()

    def open_table[V](self, name: TableName, kind: type[V]) -> Table[V]:
        return _LocalTable()

    @contextmanager
    def claim(self, task: str) -> Iterator[bool]:
        """Mark a task as running until the block or this process ends. Yield False if it is already running."""
        if task in self._claimed:
            yield False
            return
        self._claimed.add(task)
        try:
            with self._exclude_others(task) as is_claimed:
                yield is_claimed
        finally:
            self._claimed.remove(task)

    def _exclude_others(self, task: str) -> AbstractContextManager[bool]:
        return nullcontext(enter_result=True)


current = ServerState()


def trim_oldest[V](entries: dict[str, V], size_max: int) -> None:
    while len(entries) > size_max:
        del entries[next(iter(entries))]
