"""The responses to writes with an Idempotency-Key. They change under the user's lock, in the write's transaction."""

import hashlib
from collections.abc import Awaitable, Callable
from typing import cast

from msgspec import Struct

from cortex.base import times
from cortex.db.connect import query_integer
from cortex.dispatch import idempotency
from cortex.dispatch.idempotency import NOT_SAVED, RequestKey
from cortex.errors import CortexError
from cortex.ops.operation import Operation
from cortex.postgres.connections import Connection, Connections
from cortex.postgres.operations import ERASING_REQUESTS
from cortex.postgres.tables import LOG_ID
from cortex.postgres.working_copy import WorkingCopy

_USERS_PER_ROUND = 100
# The value of `project` for a request that concerns all users.
_ALL_USERS = "*"
_FIND = "SELECT request, response FROM cortex.saved_response WHERE project = %s AND name = %s AND at > %s"
_UPSERT = (
    "INSERT INTO cortex.saved_response (project, name, request, at, response) VALUES (%s, %s, %s, %s, %s)"
    " ON CONFLICT (project, name) DO UPDATE SET"
)
_SAVE = f"{_UPSERT} request = excluded.request, at = excluded.at, response = excluded.response"
_LIST_USERS = (
    "SELECT DISTINCT project FROM cortex.saved_response WHERE project > %s AND at <= %s"
    f" ORDER BY project LIMIT {_USERS_PER_ROUND}"
)
# This runs without the user's lock, so waiting for a row could deadlock with an erasure.
_DELETE = (
    "DELETE FROM cortex.saved_response WHERE project = %s AND name IN (SELECT name FROM cortex.saved_response"
    " WHERE project = %s AND at <= %s FOR UPDATE SKIP LOCKED) RETURNING 1"
)


async def write_once[R: Struct](
    copy: WorkingCopy, operation: Operation, claim: RequestKey | None, write: Callable[[], Awaitable[R]]
) -> R:
    """Run a write, unless an earlier attempt made this claim. Any erasure clears the user's saved responses."""
    connection = copy.connection
    assert connection is not None, "a write holds the user's lock"
    if claim is not None and (saved := _find_response(connection, copy.project, claim)) is not None:
        return cast("R", idempotency.decode_response(operation, saved))
    size = query_integer(copy.tx, "SELECT size FROM ledger_log")
    try:
        response = await write()
    except CortexError:
        # The changes before the error are committed too.
        kinds = _list_entry_kinds(copy, size)
        if "erase" in kinds:
            clear_responses(connection, copy.project)
        if claim is not None and "fact" in kinds and operation.serving.growing:
            _save_response(connection, copy.project, claim, NOT_SAVED)
        raise
    # Even if an erasure finds nothing, a response may quote a text that was not stored.
    if operation.request in ERASING_REQUESTS or "erase" in _list_entry_kinds(copy, size):
        clear_responses(connection, copy.project)
    if claim is not None:
        _save_response(connection, copy.project, claim, idempotency.encode_response(response))
    return response


def keep_first_value(connections: Connections, claim: RequestKey, value: str) -> str:
    """Return the value that the first attempt of a request for all users has passed."""
    connections.fetch(_DELETE, (_ALL_USERS, _ALL_USERS, idempotency.compute_cutoff(claim.at)))
    [(request, first)] = connections.fetch(
        f"{_UPSERT} request = saved_response.request RETURNING request, response",
        (_ALL_USERS, _hash_name(claim), claim.request, claim.at, value.encode()),
    )
    claim.check_request(request)
    return bytes(first).decode()


def clear_responses(connection: Connection, project: str) -> None:
    """Empty a user's saved responses. The rows stay, so that a late retry cannot store an erased text again."""
    connection.execute(
        "UPDATE cortex.saved_response SET response = '' WHERE project = %s AND response <> ''", (project,)
    )


def delete_expired(connections: Connections, after: str) -> str | None:
    """Delete the expired rows of the next users. Return the last of these users, or None if none was left."""
    cutoff = idempotency.compute_cutoff(times.now())
    projects: list[str] = [project for (project,) in connections.fetch(_LIST_USERS, (after, cutoff))]
    for project in projects:
        connections.fetch(_DELETE, (project, project, cutoff))
    return max(projects, default=None)


def _find_response(connection: Connection, project: str, claim: RequestKey) -> bytes | None:
    row = connection.execute(_FIND, (project, _hash_name(claim), idempotency.compute_cutoff(claim.at))).fetchone()
    if row is None:
        return None
    claim.check_request(row[0])
    return bytes(row[1])


def _save_response(connection: Connection, project: str, claim: RequestKey, body: bytes) -> None:
    connection.execute(_SAVE, (project, _hash_name(claim), claim.request, claim.at, body))


def _hash_name(claim: RequestKey) -> bytes:
    return hashlib.sha256(claim.id_seed.encode()).digest()


def _list_entry_kinds(copy: WorkingCopy, first_idx: int) -> set[object]:
    rows = copy.tx.execute(f"SELECT kind FROM transactions WHERE log = {LOG_ID} AND idx >= ?", (first_idx,))
    return {kind for (kind,) in rows}
