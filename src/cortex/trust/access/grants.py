"""The records of OAuth grants. A grant is an API key without a secret, which is used through its access tokens."""

import hashlib
import logging
import secrets
from typing import Any, Literal, NamedTuple

import msgspec
from msgspec import Struct, structs

from cortex.db.connect import Tx, query_value
from cortex.errors import Conflict, Forbidden, NotFound
from cortex.memory.gate.audience import HOLDER_ID_CHARS
from cortex.ops.permissions import Scope
from cortex.trust.access.api_key_records import ApiKeyRecord, KeysChanged, encode_patterns

# Beyond these numbers, the least recently refreshed grant of a person or key, or a grant's oldest token, is ended.
GRANTS_PER_HOLDER_MAX = 100
TOKENS_PER_GRANT_MAX = 16

# The log of sign-ins, refusals and revocations.
logger = logging.getLogger("cortex.sign_in")


class OAuthGrant(Struct, frozen=True, kw_only=True):
    """A row of `oauth_grant`."""

    id: str
    person_id: str | None = None
    parent_key: str | None = None
    client: str
    client_name: str
    audience: str
    scope_limit: Scope
    project: str | None = None
    ends_at: str
    family_hash: bytes | None = None
    refresh_hash: bytes | None = None
    previous_hash: bytes | None = None
    checked_at: str
    leased_until: str | None = None
    provider_state: bytes | None = None


class GrantAccess(NamedTuple):
    """The name of a grant's person or parent key, and its permissions. `projects` is None for all."""

    name: str
    scope: Scope
    projects: list[str] | None
    read_projects: tuple[str, ...] = ()


_CHANGES_PER_BATCH = 1_000
_FIELDS = OAuthGrant.__struct_fields__
_OPEN_GRANTS = "oauth_grant AS g JOIN api_key AS k USING (id) WHERE k.revoked_at IS NULL"


def derive_person_id(issuer: str, subject: str) -> str:
    return hashlib.sha256(msgspec.json.encode((issuer, subject))).hexdigest()[:32]


def save_person(tx: Tx, issuer: str, subject: str, name: str, now: str, *, is_verified: bool = True) -> str:
    """Add or rename a person, and return the stored name. Raises Forbidden for a removed person."""
    person_id = derive_person_id(issuer, subject)
    if query_value(tx, "SELECT removed_at FROM person WHERE id = ?", (person_id,)):
        raise Forbidden(f"{name} was removed from this server", "ask its admin")
    # A name may be self-chosen or reassigned, and must not pass for that of another person.
    is_taken = query_value(tx, "SELECT 1 FROM person WHERE lower(name) = lower(?) AND id != ?", (name, person_id))
    if is_taken or ("@" in name and not is_verified):
        name = f"{name}-{person_id[:8]}"
    tx.execute(
        "INSERT INTO person (id, issuer, subject, name, created_at) VALUES (?, ?, ?, ?, ?)"
        " ON CONFLICT DO UPDATE SET name = excluded.name",
        (person_id, issuer, subject, name, now),
    )
    return name


def match_person_ids(tx: Tx, name: str) -> list[str]:
    """Find people by name or id. The full id wins, because a person may have chosen another's id as their name."""
    if query_value(tx, "SELECT 1 FROM person WHERE id = ?", (name,)):
        return [name]
    by_name = f"lower(?) IN (lower(name), substr(id, 1, {HOLDER_ID_CHARS}))"
    rows = tx.execute(f"SELECT id FROM person WHERE {by_name} ORDER BY lower(name), id", (name,))
    return [str(person_id) for (person_id,) in rows]


def find_person_id(tx: Tx, name: str) -> str:
    ids = match_person_ids(tx, name)
    if not ids:
        raise NotFound(f"unknown person {name[:80]!r}", "`cortex people list` shows everyone")
    if len(ids) > 1:
        raise Conflict(f"several people match {name[:80]!r}", f"pass one of these ids: {', '.join(ids)}")
    return ids[0]


def save_groups(tx: Tx, person_id: str, groups: tuple[str, ...]) -> None:
    tx.execute("UPDATE person_group SET is_member = 0 WHERE person_id = ?", (person_id,))
    tx.executemany("INSERT OR REPLACE INTO person_group VALUES (?, ?, 1)", [(person_id, name) for name in groups])


def insert_grant(tx: Tx, grant: OAuthGrant, access: GrantAccess) -> None:
    key = ApiKeyRecord(
        id=grant.id,
        name=access.name,
        hash=secrets.token_bytes(32),
        scope=access.scope,
        projects=encode_patterns(access.projects),
        agent=None,
        per_minute=None,
        created_at=grant.checked_at,
        created_by="sign-in",
        revoked_at=None,
        read_projects=encode_patterns(access.read_projects),
    )
    KeysChanged((key,)).apply(tx)
    placeholders = ", ".join("?" * len(_FIELDS))
    tx.execute(f"INSERT INTO oauth_grant ({', '.join(_FIELDS)}) VALUES ({placeholders})", structs.astuple(grant))


def update_grant(tx: Tx, grant: OAuthGrant, **changes: str | bytes | None) -> OAuthGrant:
    changed = structs.replace(grant, **changes)
    assignments = ", ".join(f"{name} = ?" for name in changes)
    tx.execute(f"UPDATE oauth_grant SET {assignments} WHERE id = ?", (*changes.values(), grant.id))
    return changed


def update_access(tx: Tx, grant: OAuthGrant, access: GrantAccess) -> None:
    tx.execute(
        "UPDATE api_key SET name = ?, scope = ?, projects = ?, read_projects = ? WHERE id = ?",
        (access.name, access.scope, encode_patterns(access.projects), encode_patterns(access.read_projects), grant.id),
    )


def find_grant(tx: Tx, by: Literal["id", "family", "token"], value: str | bytes, now: str) -> OAuthGrant | None:
    """Find an open grant by its id, its family's hash, or the hash of an access token, even if expired."""
    condition = {
        "id": "g.id = ?",
        "family": "g.family_hash = ?",
        "token": "g.id = (SELECT grant_id FROM access_token WHERE hash = ?)",
    }[by]
    query = f"SELECT {', '.join(_FIELDS)} FROM {_OPEN_GRANTS} AND {condition} AND g.ends_at > ?"
    row: Any = tx.execute(query, (value, now)).fetchone()
    return None if row is None else OAuthGrant(**dict(zip(_FIELDS, row, strict=True)))


def save_token(tx: Tx, grant_id: str, hashed: bytes, scope: Scope, expires_at: str) -> None:
    """Add or extend an access token. Earlier ones last until they expire, since other processes may still use them."""
    tx.execute(
        "DELETE FROM access_token WHERE hash IN"
        " (SELECT hash FROM access_token WHERE grant_id = ? ORDER BY expires_at DESC LIMIT -1 OFFSET ?)",
        (grant_id, TOKENS_PER_GRANT_MAX - 1),
    )
    tx.execute(
        "INSERT INTO access_token VALUES (?, ?, ?, ?) ON CONFLICT DO UPDATE SET expires_at = excluded.expires_at",
        (hashed, grant_id, scope, expires_at),
    )


def end_grants(tx: Tx, condition: str, values: tuple[str | None, ...], reason: str, now: str) -> None:
    """End the open grants `g` that meet an SQL condition, and delete their tokens."""
    rows: Any = tx.execute(f"SELECT g.id, k.name, g.client_name FROM {_OPEN_GRANTS} AND ({condition})", values)
    for grant_id, name, client_name in rows.fetchall():
        tx.execute("UPDATE api_key SET revoked_at = ? WHERE id = ?", (now, grant_id))
        tx.execute("UPDATE oauth_grant SET provider_state = NULL WHERE id = ?", (grant_id,))
        tx.execute("DELETE FROM access_token WHERE grant_id = ?", (grant_id,))
        record_change(tx, "grant ended", key=grant_id, person=name, client=client_name, reason=reason, at=now)


def prune_grants(tx: Tx, newest: OAuthGrant) -> None:
    """End all lapsed grants, and those that the holder of `newest` has beyond the limit."""
    now = newest.checked_at
    surplus = (
        f"g.id IN (SELECT id FROM {_OPEN_GRANTS} AND g.person_id IS ? AND g.parent_key IS ?"
        f" ORDER BY g.checked_at DESC LIMIT -1 OFFSET {GRANTS_PER_HOLDER_MAX})"
    )
    end_grants(tx, "g.ends_at <= ?", (now,), "it expired", now)
    end_grants(tx, surplus, (newest.person_id, newest.parent_key), "its holder has too many grants", now)


def record_change(tx: Tx, event: str, **fields: str) -> None:
    """Queue a line for the server's log."""
    tx.execute("INSERT INTO access_change (event, fields) VALUES (?, ?)", (event, msgspec.json.encode(fields).decode()))


def take_changes(tx: Tx) -> list[tuple[str, dict[str, str]]]:
    """Remove and return the oldest queued lines."""
    oldest = f"SELECT seq FROM access_change ORDER BY seq LIMIT {_CHANGES_PER_BATCH}"
    rows: Any = tx.execute(f"DELETE FROM access_change WHERE seq IN ({oldest}) RETURNING seq, event, fields")
    return [(event, msgspec.json.decode(fields)) for _, event, fields in sorted(rows)]
