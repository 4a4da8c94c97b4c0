"""The API key records that cluster members share, their expiry, and the command that creates and revokes keys."""

import re
from collections.abc import Sequence
from typing import Any

import msgspec
from msgspec import Struct, json, structs

from cortex.base import times
from cortex.base.plurals import format_count
from cortex.base.project_patterns import MixedAccess
from cortex.db.connect import Tx
from cortex.errors import Invalid
from cortex.memory.gate.audience import FIRST_KEY
from cortex.memory.gate.project_access import ProjectAccess
from cortex.ops.permissions import Scope

# The SQL condition for a row of `api_key` that is not an OAuth grant.
IS_API_KEY = "id NOT IN (SELECT id FROM oauth_grant)"
# The SQL condition for a valid key. Its parameter is the current time.
VALID = "revoked_at IS NULL AND (expires_at IS NULL OR expires_at > ?)"

WARNING_DAYS = 14
NAMED_KEYS_MAX = 5

_DAY_SECONDS = 86_400
_DURATION = re.compile(r"\d{1,9}[smhdwy]", re.ASCII)
_DATE = re.compile(r"\d{4}-\d\d-\d\d", re.ASCII)
_HINT = "pass a duration (90d, 12h; units s, m, h, d, w, y), a date (2030-01-31, 2030-01, tomorrow) or a time"


class ApiKeyRecord(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A row of `api_key`. It omits the time of last use, which each node tracks separately."""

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
    read_projects: str | None = None
    read_changes: int = 0
    scope_changes: int = 0


_FIELDS = ApiKeyRecord.__struct_fields__
_MERGE = (
    f"INSERT INTO api_key ({', '.join(_FIELDS)}) VALUES ({', '.join('?' * len(_FIELDS))}) ON CONFLICT DO UPDATE"
    " SET revoked_at = excluded.revoked_at WHERE revoked_at IS NULL OR excluded.revoked_at < revoked_at"
)
# Comparing the patterns too makes all members choose the same of two independent changes.
_MERGE_READ_PROJECTS = (
    "UPDATE api_key SET read_changes = ?2, read_projects = ?3"
    " WHERE id = ?1 AND (read_changes, ifnull(read_projects, '')) < (?2, ifnull(?3, ''))"
)
# Of two independent changes, the lower scope applies. The names of the scopes are not in that order.
_MERGE_SCOPE = (
    "UPDATE api_key SET scope_changes = ?2, scope = ?3 WHERE id = ?1"
    " AND (scope_changes, instr('admin write read', scope)) < (?2, instr('admin write read', ?3)) AND ?2 > 0"
)


class KeysChanged(Struct, frozen=True):
    """The command that creates, updates or revokes keys. It never fails, and never undoes a later change."""

    keys: tuple[ApiKeyRecord, ...]

    def apply(self, tx: Tx) -> None:
        for key in self.keys:
            tx.execute(_MERGE, structs.astuple(key))
            tx.execute(_MERGE_READ_PROJECTS, (key.id, key.read_changes, key.read_projects))
            merge_scope(tx, key)


def merge_scope(tx: Tx, key: ApiKeyRecord) -> bool:
    """Give a stored key the scope of this copy, and return True, if the copy has a later change."""
    return bool(tx.execute(f"{_MERGE_SCOPE} RETURNING id", (key.id, key.scope_changes, key.scope)).fetchall())


def read_records(tx: Tx, id_or_name: str | None = None) -> tuple[ApiKeyRecord, ...]:
    """Read all keys, or those with this id or name, oldest first. A grant is not found by its holder's name."""
    condition = "?1 IS NULL" if id_or_name is None else f"id = ?1 OR name = ?1 AND {IS_API_KEY}"
    stored = {row[1] for row in tx.execute("PRAGMA table_info(api_key)")}
    columns = ", ".join(name for name in _FIELDS if name in stored)  # a database that a restore replaces may be old
    rows: Any = tx.execute(f"SELECT {columns} FROM api_key WHERE {condition} ORDER BY id", (id_or_name,))
    return tuple(ApiKeyRecord(*row) for row in rows)


def encode_patterns(patterns: Sequence[str] | None) -> str | None:
    return json.encode(patterns).decode() if patterns else None


def list_key_agents(tx: Tx) -> frozenset[str]:
    """List the agents that API keys are bound to. Names are lowercased to prevent impersonation by changing case.

    An expired key keeps its agent's name reserved until the key is revoked.
    """
    rows = tx.execute("SELECT lower(agent) FROM api_key WHERE agent IS NOT NULL AND revoked_at IS NULL").fetchall()
    return frozenset(str(agent) for (agent,) in rows)


def list_gaining_write(tx: Tx, old: str, new: str) -> list[str]:
    """List the API keys that only read a project, and could write it under another name."""
    query = (
        "SELECT name, projects, read_projects FROM api_key WHERE read_projects IS NOT NULL AND projects IS NOT NULL"
        f" AND scope <> 'read' AND revoked_at IS NULL AND {IS_API_KEY} ORDER BY name"
    )
    names = []
    for name, *encoded in tx.execute(query):
        writing, reading = (msgspec.json.decode(str(patterns), type=tuple[str, ...]) for patterns in encoded)
        access = MixedAccess(writing, reading)
        if access.is_read_only(old) and ProjectAccess(writing).includes(new) and not access.is_read_only(new):
            names.append(str(name))
    return names


def has_key_holders(tx: Tx, *, is_served: bool = False) -> bool:
    """Check whether anyone else may read the database. The key from `cortex init` counts once it is used or served."""
    sql = f"SELECT 1 FROM api_key WHERE {VALID} AND (name <> '{FIRST_KEY}' OR last_used_at IS NOT NULL OR ?) LIMIT 1"
    return tx.execute(sql, (times.now(), is_served)).fetchone() is not None


def parse_expiry(text: str, now: str) -> str:
    """Convert a duration, date or time to a stored time. A date means 00:00 UTC. Raises Invalid for a past time."""
    text = text.strip()
    try:
        expires_at = times.read_span(f"{text}T00:00:00Z" if _DATE.fullmatch(text) else text, now, ahead=True)[0]
    except Invalid:
        if not _DURATION.fullmatch(text):
            raise Invalid(f"invalid expiry {text[:40]!r}", _HINT) from None
        expires_at = times.LAST  # beyond the year 9999
    if expires_at <= now:
        raise Invalid(f"the expiry {text!r} is not in the future", _HINT)
    return expires_at


def has_expired(expires_at: str | None, now: str) -> bool:
    return expires_at is not None and expires_at <= now


def expires_soon(expires_at: str | None, now: str) -> bool:
    return has_expired(expires_at, times.add_seconds(now, seconds=WARNING_DAYS * _DAY_SECONDS))


def diagnose_expiry(tx: Tx, now: str) -> tuple[str, str] | None:
    """Return the doctor's finding, and a hint if a key expires soon. None if no key has an expiry."""
    keys: list[Any] = tx.execute(
        "SELECT name, expires_at FROM api_key WHERE revoked_at IS NULL AND expires_at IS NOT NULL ORDER BY expires_at"
    ).fetchall()
    if not keys:
        return None
    expired = [f"{name!r} expired at {at[:19]}Z" for name, at in reversed(keys) if has_expired(at, now)]
    soon = [f"{name!r} expires at {at[:19]}Z" for name, at in keys[len(expired) :] if expires_soon(at, now)]
    parts = [*(soon or [f"none expires within {WARNING_DAYS} days"]), *expired]
    if len(parts) > NAMED_KEYS_MAX:
        parts[NAMED_KEYS_MAX:] = [f"`cortex key list` shows {format_count(len(parts) - NAMED_KEYS_MAX, 'other')}"]
    hint = "create a replacement with `cortex key create`, then run `cortex key revoke NAME`"
    return "; ".join(parts), hint if soon else ""
