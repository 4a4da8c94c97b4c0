"""Access tokens that are written directly to a database, for tests that are not about signing in."""

import secrets
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from cortex.base import ids, times
from cortex.db.connect import connect
from cortex.ops.permissions import Scope
from cortex.trust.access import grants
from cortex.trust.ops.people.api_keys import hash_secret

PUBLIC_URL = "https://cortex.example"
ISSUER = "https://id.example"
NEVER = "2999-01-01T00:00:00.000000Z"


class Token(NamedTuple):
    secret: str
    grant_id: str


def issue_token(
    db: Path,
    name: str,
    scope: Scope = "write",
    *,
    client: str = "claude-code",
    parent_key: str | None = None,
    projects: list[str] | None = None,
) -> Token:
    """Sign NAME@acme.example in, or else the API key `name` whose id is `parent_key`."""
    now = times.now()
    token = Token(f"ctx_{secrets.token_urlsafe(32)}", ids.uuid7(times.to_micros(now)))
    grant = grants.OAuthGrant(
        id=token.grant_id,
        person_id=None if parent_key else grants.derive_person_id(ISSUER, name),
        parent_key=parent_key,
        client="client",
        client_name=client,
        audience=PUBLIC_URL,
        scope_limit=scope,
        ends_at=NEVER,
        checked_at=now,
    )
    with closing(connect(db, busy_timeout_ms=30_000)) as tx:
        tx.execute("BEGIN IMMEDIATE")
        holder = name if parent_key else grants.save_person(tx, ISSUER, name, f"{name}@acme.example", now)
        grants.insert_grant(tx, grant, grants.GrantAccess(holder, scope, projects))
        grants.save_token(tx, grant.id, hash_secret(token.secret), scope, NEVER)
        tx.execute("COMMIT")
    return token


def name_agent(agent: str, person: str) -> str:
    return f"{agent}@{person}@{grants.derive_person_id(ISSUER, person)[:8]}"
