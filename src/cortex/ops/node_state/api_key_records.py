"""API keys as members of a cluster share them, and the command that makes and revokes them."""

from typing import Any

from msgspec import Struct, structs

from cortex.db.connect import Tx
from cortex.ops.permissions import Scope


class ApiKeyRecord(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A row of `api_key` without the time of its last use, which each node keeps for itself.

    `expires_at` is left out unless set. So a member that is too old to enforce it reads every other key, and stops at
    this one with UPGRADE_NEEDED instead of accepting it for ever.
    """

    id: str
    name: str
    hash: bytes
    scope: Scope
    projects: str | None
    agent: str | None
    per_minute: int | None
    created_at: str
    created_by: str
    revoked_at: str | None
    expires_at: str | None = None


_COLUMNS = ", ".join(ApiKeyRecord.__struct_fields__)
_MERGE = (
    f"INSERT INTO api_key ({_COLUMNS}) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?) ON CONFLICT DO UPDATE"
    " SET revoked_at = excluded.revoked_at WHERE revoked_at IS NULL OR excluded.revoked_at < revoked_at"
)


class KeysChanged(Struct, frozen=True):
    """Keys that were made or revoked. Applying it never fails, and never makes a revoked key valid again."""

    keys: tuple[ApiKeyRecord, ...]

    def apply(self, tx: Tx) -> None:
        for key in self.keys:
            tx.execute(_MERGE, structs.astuple(key))


def read_records(tx: Tx, id_or_name: str | None = None) -> tuple[ApiKeyRecord, ...]:
    """All keys, or those with this id or name; the oldest first."""
    rows: Any = tx.execute(
        f"SELECT {_COLUMNS} FROM api_key WHERE ?1 IS NULL OR ?1 IN (id, name) ORDER BY id", (id_or_name,)
    )
    return tuple(ApiKeyRecord(*row) for row in rows)


def list_key_agents(tx: Tx) -> frozenset[str]:
    """The agents that keys stand for, in lower case: names that differ in their case alone look alike.

    An expired key keeps its agent's name reserved until it is revoked.
    """
    found = tx.execute("SELECT lower(agent) FROM api_key WHERE agent IS NOT NULL AND revoked_at IS NULL").fetchall()
    return frozenset(str(agent) for (agent,) in found)
