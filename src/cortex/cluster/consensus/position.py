"""How far a member's file has come in etcd's order, and the lock that lets only one node move it on."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import msgspec
from msgspec import Struct

from cortex.base.system import file_lock, private_files
from cortex.db.connect import Tx
from cortex.errors import Conflict, Unavailable

LOCK_WAIT_SECONDS = 1.0


class OrderPosition(Struct, frozen=True, kw_only=True):
    """What a file has applied. The columns of `member` and `consensus_state` explain the fields."""

    epoch: str | None = None
    next: dict[str, int] = {}
    last_ids: dict[str, str] = {}
    changes: int = 0
    bytes: int = 0

    @property
    def applied(self) -> int:
        """How many batches were applied."""
        return sum(self.next.values()) - len(self.next)

    def next_of(self, node: str) -> int:
        """The number of the node's first batch that was not applied."""
        return self.next.get(node, 1)


def read_position(tx: Tx) -> OrderPosition:
    row: Any = tx.execute(
        "SELECT s.epoch, m.next, s.last_ids, s.changes, s.bytes FROM member AS m, consensus_state AS s"
    ).fetchone()
    numbers, last_ids = msgspec.json.decode(row[1]), msgspec.json.decode(row[2])
    return OrderPosition(epoch=row[0], next=numbers, last_ids=last_ids, changes=row[3], bytes=row[4])


def write_position(tx: Tx, position: OrderPosition) -> None:
    numbers, last_ids = msgspec.json.encode(position.next).decode(), msgspec.json.encode(position.last_ids).decode()
    tx.execute("UPDATE member SET applied = ?, next = ?", (position.applied, numbers))
    tx.execute(
        "UPDATE consensus_state SET epoch = ?, last_ids = ?, changes = ?, bytes = ?, founder = 0",
        (position.epoch, last_ids, position.changes, position.bytes),
    )


@contextmanager
def lock_member_file(database: Path, hint: str) -> Iterator[None]:
    """Be the only process that acts as this file's member. Raises Conflict if a node serves it."""
    with _open_lock(database) as handle:
        locked = False
        try:
            with file_lock.locked(handle, database, seconds=LOCK_WAIT_SECONDS):
                locked = True
                yield
        except Unavailable:
            if locked:
                raise
            raise Conflict(f"a running node serves {database} as a member of a cluster", hint) from None


def is_member_running(database: Path) -> bool:
    with _open_lock(database) as handle, file_lock.try_lock(handle) as free:
        return not free


@contextmanager
def _open_lock(database: Path) -> Iterator[int]:
    path = Path(f"{database.resolve()}.member.lock")
    handle = private_files.open_private(path, os.O_RDWR | os.O_CREAT, "make its folder writable")
    try:
        yield handle
    finally:
        os.close(handle)
