"""A database's position in the cluster's log, and the lock that lets only one node advance that position."""

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import msgspec
from msgspec import Struct

from cortex.base.system import file_lock, private_files
from cortex.db.connect import Tx
from cortex.errors import Conflict, Unavailable

LOCK_WAIT_SECONDS = 1.0


class OrderPosition(Struct, frozen=True, kw_only=True):
    """The batches that a database has applied. See the tables `member` and `consensus_state` for the fields."""

    epoch: str | None = None
    next: dict[str, int] = {}
    last_ids: dict[str, str] = {}
    changes: int = 0
    bytes: int = 0

    @property
    def applied(self) -> int:
        return sum(self.next.values()) - len(self.next)

    def get_next_number(self, node: str) -> int:
        return self.next.get(node, 1)


def read_position(tx: Tx) -> OrderPosition:
    row: Any = tx.execute(
        "SELECT s.epoch, m.next, s.last_ids, s.changes, s.bytes FROM member AS m, consensus_state AS s"
    ).fetchone()
    numbers = msgspec.json.decode(row[1])
    last_ids = msgspec.json.decode(row[2])
    return OrderPosition(epoch=row[0], next=numbers, last_ids=last_ids, changes=row[3], bytes=row[4])


def write_position(tx: Tx, position: OrderPosition) -> None:
    numbers = msgspec.json.encode(position.next).decode()
    last_ids = msgspec.json.encode(position.last_ids).decode()
    tx.execute("UPDATE member SET applied = ?, next = ?", (position.applied, numbers))
    tx.execute(
        "UPDATE consensus_state SET epoch = ?, last_ids = ?, changes = ?, bytes = ?, founder = 0",
        (position.epoch, last_ids, position.changes, position.bytes),
    )


@contextmanager
def lock_member_file(database: Path, hint: str) -> Iterator[None]:
    """Lock the database as a cluster member. Raises Conflict if a running node already holds the lock."""
    with _open_lock(database) as handle:
        locked = False
        try:
            with file_lock.hold_lock(handle, database, seconds=LOCK_WAIT_SECONDS):
                locked = True
                yield
        except Unavailable:
            if locked:
                raise
            raise Conflict(f"{database} is in use by a running cluster member", hint) from None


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


def prepare_member_restore(stack: ExitStack, database: Path, current: str | None, backup: str | None) -> str:
    """Keep the node from starting until `stack` closes. Return a note for the user about the vote ledger.

    `current` and `backup` name the members that the two databases belong to. A member's vote ledger is not marked as
    restored. The backup records its log position, and the node catches up from there.
    """
    if current is not None and backup != current:
        raise Conflict(
            f"cannot restore: {database} belongs to {current}, but the backup belongs to {backup or 'a single node'}",
            "restore it to another --db, or run `cortex cluster leave` first",
        )
    stack.enter_context(lock_member_file(database, "stop that node, restore, then start it again"))
    return (
        f"the database belongs to {backup}: `cortex serve` fetches the missing votes, keys and facts from the other "
        "members; to run it as a single node instead, use `cortex cluster leave --force`"
    )
