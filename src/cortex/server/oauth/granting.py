"""The life of a grant: its creation, its tokens, and the repeated check of its person or API key."""

import asyncio
import secrets
import time
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from typing import Literal, cast

from mcp.shared.auth import OAuthToken
from msgspec import Struct, structs

from cortex.base import limits, times
from cortex.db.connect import Tx, query_value
from cortex.errors import Forbidden, Unavailable
from cortex.memory.gate.project_access import ProjectAccess
from cortex.ops.context import Context
from cortex.ops.permissions import SCOPES, Permissions, Scope
from cortex.server.oauth.provider import PROVIDER_SECONDS, Identity, IdentityProvider
from cortex.server.oauth.sealing import Sealer
from cortex.settings.access_rules import AccessRule, parse_rule
from cortex.trust.access import grants, offline_access
from cortex.trust.access.api_key_records import VALID
from cortex.trust.access.grants import GrantAccess, OAuthGrant, logger
from cortex.trust.ops.people.api_keys import hash_secret

CODE_SECONDS = 300
# A client that lost the response to a refresh, or sent it twice, may repeat it for this long.
REUSE_GRACE_SECONDS = 30
GRANT_IDLE_SECONDS = 30 * 86_400

_LEASE_SECONDS = PROVIDER_SECONDS + 5
_LEASE_POLL_SECONDS = 0.05

# Tokens look like API keys, so secret detection finds them. A grant's refresh tokens share their first half, by which
# the server recognizes a replaced one without storing it.
_PREFIX = "ctx_"
_FAMILY_CHARS = 24

_DASHBOARD_ID = ""

LOGGED_GROUPS_MAX = 20


class Consent(Struct, frozen=True, array_like=True):
    """The access that a client asks for. `client` is its id."""

    client: str
    client_name: str
    scope: Scope
    project: str | None = None


class ProviderState(Struct, frozen=True, array_like=True):
    """The provider's refresh token, with the claims that a refresh must confirm."""

    state: bytes


class Grantor:
    """Creates, refreshes and ends grants. Its methods raise Forbidden if the client must sign in again."""

    def __init__(self, context: Context) -> None:
        settings = context.settings
        self.url = str(settings.serve_public_url)
        self.sealer = Sealer(settings)
        self.provider = IdentityProvider(settings, f"{self.url}/oauth/callback") if settings.oidc_issuer else None
        self._context = context
        self._issuer = settings.oidc_issuer or ""
        self._rules = [parse_rule(rule) for rule in settings.oidc_rules]

    async def grant_to_person(self, person: Identity, consent: Consent) -> OAuthGrant:
        access = _decide_access(self._rules, person, consent.scope, consent.project)
        if person.state is None:
            grants.logger.warning("the provider sent no refresh token, so this sign-in cannot be refreshed")
        if person.has_offline_access:
            offline_access.clear_warning(self._context.settings)
        else:
            offline_access.warn_unconfirmed(self._context.settings)
        grant = structs.replace(
            self._draft_grant(consent),
            person_id=grants.derive_person_id(self._issuer, person.subject),
            provider_state=self._seal_state(person.state),
        )
        return await self._insert(grant, lambda tx: self._save_person(tx, person, access))

    async def grant_to_key(self, key: Permissions, consent: Consent) -> OAuthGrant:
        if consent.project is not None:
            key.check_project(consent.project)
        projects = None if key.projects is None else list(key.projects)
        access = GrantAccess(str(key.key_name), _limit_scope(key.scope, consent.scope), projects)
        return await self._insert(structs.replace(self._draft_grant(consent), parent_key=key.key), lambda tx: access)

    async def find(self, by: Literal["family", "token"], token: str) -> OAuthGrant | None:
        """Find the grant of a refresh token's family or of an access token. The token itself may be outdated."""
        hashed = hash_secret(token[:_FAMILY_CHARS] if by == "family" else token)
        grant = await self._context.database.read(lambda tx: grants.find_grant(tx, by, hashed, self._context.now()))
        return grant if grant is not None and grant.audience == self.url else None

    async def redeem(self, grant_id: str) -> OAuthToken:
        """Issue a grant's first tokens."""

        def issue_once(tx: Tx, grant: OAuthGrant) -> OAuthToken:
            if grant.refresh_hash is not None:
                raise Forbidden("the authorization code was used twice")
            return self._issue(tx, grant, _PREFIX + secrets.token_urlsafe(32), grant.scope_limit)

        async with self._end_if_refused(grant_id):
            return await self._change(grant_id, issue_once)

    async def refresh(self, grant_id: str, token: str, scope: Scope) -> OAuthToken:
        """Replace a refresh token. Raises Unavailable, and keeps the token valid, if the provider is down."""
        hashed = hash_secret(token)
        # The successor is derived, so that a repeated request gets the same tokens although only hashes are stored.
        successor = token[:_FAMILY_CHARS] + (_PREFIX + self.sealer.derive_secret("refresh", token))[_FAMILY_CHARS:]

        def issue(tx: Tx, grant: OAuthGrant) -> OAuthToken:
            return self._issue(tx, grants.update_grant(tx, grant, previous_hash=hashed), successor, scope)

        async with self._lease(grant_id) as grant, self._end_if_refused(grant_id):
            if hashed == grant.refresh_hash:
                return await self._recheck(grant, issue)
            grace_ends_at = times.add_seconds(grant.checked_at, seconds=REUSE_GRACE_SECONDS)
            if hashed != grant.previous_hash or grace_ends_at <= self._context.now():
                raise Forbidden("a refresh token was reused")
            return await self._change(grant_id, issue)

    async def start_session(self, person: Identity, scope: Scope) -> str:
        """Sign a person in to the dashboard, and return the access token for the cookie."""
        token = _PREFIX + secrets.token_urlsafe(32)

        def issue(tx: Tx, grant: OAuthGrant) -> None:
            ends_at = times.add_seconds(grant.checked_at, seconds=limits.SESSION_SECONDS)
            self._save_token(tx, grants.update_grant(tx, grant, ends_at=ends_at), token, grant.scope_limit)

        grant = await self.grant_to_person(person, Consent(_DASHBOARD_ID, "dashboard", scope))
        await self._change(grant.id, issue)
        return token

    async def extend_session(self, token: str) -> None:
        """Check the person behind a dashboard's expired token again, and extend that token."""
        expired = await self.find("token", token)
        if expired is None or expired.client != _DASHBOARD_ID:
            return
        async with self._lease(expired.id) as grant, self._end_if_refused(grant.id):
            if grant.checked_at == expired.checked_at:
                await self._recheck(grant, lambda tx, checked: self._save_token(tx, checked, token, grant.scope_limit))

    async def end(self, grant_id: str, reason: str) -> None:
        now = self._context.now()
        await self._context.database.write(lambda tx: grants.end_grants(tx, "id = ?", (grant_id,), reason, now))

    def _draft_grant(self, consent: Consent) -> OAuthGrant:
        now = self._context.now()
        return OAuthGrant(
            id=self._context.new_id(),
            client=consent.client,
            client_name=consent.client_name,
            audience=self.url,
            scope_limit=consent.scope,
            project=consent.project,
            ends_at=times.add_seconds(now, seconds=CODE_SECONDS),
            checked_at=now,
        )

    async def _insert(self, grant: OAuthGrant, admit: Callable[[Tx], GrantAccess]) -> OAuthGrant:
        def insert(tx: Tx) -> GrantAccess:
            access = admit(tx)
            grants.insert_grant(tx, grant, access)
            grants.prune_grants(tx, grant)
            return access

        access = await self._context.database.write(insert)
        fields = {"key": grant.id, "person": access.name, "client": grant.client_name, "scope": access.scope}
        grants.logger.info("signed in", extra=fields)
        return grant

    def _save_person(self, tx: Tx, person: Identity, access: GrantAccess) -> GrantAccess:
        name = grants.save_person(
            tx, self._issuer, person.subject, person.name, self._context.now(), is_verified=person.email is not None
        )
        if person.groups or person.has_id_token:  # userinfo alone may omit them
            grants.save_groups(tx, grants.derive_person_id(self._issuer, person.subject), person.groups)
        return access._replace(name=name)

    def _issue(self, tx: Tx, grant: OAuthGrant, refresh_token: str, scope: Scope) -> OAuthToken:
        can_refresh = grant.parent_key is not None or grant.provider_state is not None
        lifetime = GRANT_IDLE_SECONDS if can_refresh else self._context.settings.serve_token_seconds
        grant = grants.update_grant(
            tx,
            grant,
            family_hash=hash_secret(refresh_token[:_FAMILY_CHARS]),
            refresh_hash=hash_secret(refresh_token),
            ends_at=times.add_seconds(grant.checked_at, seconds=lifetime),
        )
        allowed = cast("Scope", query_value(tx, "SELECT scope FROM api_key WHERE id = ?", (grant.id,)))
        scope = _limit_scope(scope, allowed)
        access_token = _PREFIX + self.sealer.derive_secret(f"{scope} access", refresh_token)
        remaining = times.parse(self._save_token(tx, grant, access_token, scope)) - times.parse(self._context.now())
        return OAuthToken(
            access_token=access_token,
            expires_in=max(1, int(remaining.total_seconds())),  # some clients read 0 as "never"
            scope=" ".join(list_included_scopes(scope)),
            refresh_token=refresh_token if can_refresh else None,
        )

    def _save_token(self, tx: Tx, grant: OAuthGrant, token: str, scope: Scope) -> str:
        """Store an access token and return its expiry, which counts from the last check of the person."""
        due_at = times.add_seconds(grant.checked_at, seconds=self._context.settings.serve_token_seconds)
        expires_at = min(due_at, grant.ends_at)
        grants.save_token(tx, grant.id, hash_secret(token), scope, expires_at)
        return expires_at

    async def _recheck[T](self, grant: OAuthGrant, issue: Callable[[Tx, OAuthGrant], T]) -> T:
        """Check the grant's person or API key. Then apply today's rules and `issue` in one transaction."""
        person = None if grant.person_id is None else await self._ask_provider(grant)

        def apply(tx: Tx, grant: OAuthGrant) -> T:
            now = self._context.now()
            if person is not None:
                access = _decide_access(self._rules, person, grant.scope_limit, grant.project)
                grants.update_access(tx, grant, self._save_person(tx, person, access))
                grant = grants.update_grant(tx, grant, provider_state=self._seal_state(person.state))
            elif not query_value(tx, f"SELECT 1 FROM api_key WHERE id = ? AND {VALID}", (grant.parent_key, now)):
                raise Forbidden("the API key of this sign-in was revoked or has expired")
            return issue(tx, grants.update_grant(tx, grant, checked_at=now))

        return await self._change(grant.id, apply)

    async def _ask_provider(self, grant: OAuthGrant) -> Identity:
        if grant.provider_state is None:
            raise Forbidden("the provider sent no refresh token")
        saved = self.sealer.unseal(grant.provider_state.decode(), ProviderState)
        if self.provider is None or saved is None:
            raise Forbidden("the server's identity provider or sign-in key has changed")

        async def save_state(state: bytes) -> None:
            sealed = self._seal_state(state)
            await self._change(grant.id, lambda tx, current: grants.update_grant(tx, current, provider_state=sealed))

        person = await self.provider.recheck(saved.state, save_state)
        # A later sign-in may have cleared the warning, although this grant still depends on a session.
        if not person.has_offline_access and not offline_access.has_warning(self._context.settings):
            offline_access.warn_unconfirmed(self._context.settings)
        return person

    def _seal_state(self, state: bytes | None) -> bytes | None:
        return None if state is None else self.sealer.seal(ProviderState(state)).encode()

    async def _change[T](self, grant_id: str, change: Callable[[Tx, OAuthGrant], T]) -> T:
        """Run a write on a grant, unless it has ended in the meantime."""

        def run(tx: Tx) -> T:
            grant = grants.find_grant(tx, "id", grant_id, self._context.now())
            if grant is None:
                raise Forbidden("the sign-in has ended")
            return change(tx, grant)

        return await self._context.database.write(run)

    @asynccontextmanager
    async def _end_if_refused(self, grant_id: str) -> AsyncIterator[None]:
        try:
            yield
        except Forbidden as error:
            await self.end(grant_id, error.message)
            raise

    @asynccontextmanager
    async def _lease(self, grant_id: str) -> AsyncIterator[OAuthGrant]:
        """Exclude other refreshes of a grant, in all processes. A provider may revoke a token that it gets twice."""

        def try_lease(tx: Tx, grant: OAuthGrant) -> OAuthGrant | None:
            now = self._context.now()
            if (grant.leased_until or "") > now:
                return None
            return grants.update_grant(tx, grant, leased_until=times.add_seconds(now, seconds=_LEASE_SECONDS))

        deadline = time.monotonic() + _LEASE_SECONDS
        while (leased := await self._change(grant_id, try_lease)) is None:
            if time.monotonic() > deadline:
                raise Unavailable("another refresh of this sign-in is still running", "try again")
            await asyncio.sleep(_LEASE_POLL_SECONDS)
        release = "UPDATE oauth_grant SET leased_until = NULL WHERE id = ? AND leased_until = ?"
        lease = (grant_id, leased.leased_until)
        try:
            yield leased
        finally:
            await self._context.database.write(lambda tx: tx.execute(release, lease).fetchall())


class ProjectRefused(Forbidden):
    """The person may sign in, but not with the default project that they chose."""


def choose_scope(requested: Iterable[str]) -> Scope:
    """Return the highest of Cortex's scopes in an OAuth request, or the default."""
    names = set(requested)
    return next((scope for scope in reversed(SCOPES) if scope in names), "write")


def _limit_scope(*scopes: Scope) -> Scope:
    return min(scopes, key=SCOPES.index)


def list_included_scopes(scope: Scope) -> list[str]:
    return list(SCOPES[: SCOPES.index(scope) + 1])


def _decide_access(rules: list[AccessRule], person: Identity, scope_limit: Scope, project: str | None) -> GrantAccess:
    """Return the person's highest scope in `project`, or in any, with all projects in which they have that scope.

    The projects of weaker rules are read-only, because the grant's scope would widen those rules. Raises Forbidden.
    """
    matching = [rule for rule in rules if _matches(rule, person)]
    covering = [rule for rule in matching if project is None or ProjectAccess(tuple(rule.projects)).includes(project)]
    missing = _describe_missing_claims(rules, person)
    if missing and not person.has_id_token:
        cause = f"the provider sent no new ID token, and its userinfo has {missing}"
        if not covering:
            raise Forbidden(f"cannot confirm the access of {person.name}: {cause}")
        logger.warning("some rules cannot be checked", extra={"person": person.name, "reason": cause})
    if not matching:
        logger.warning("no rule matches", extra={"person": person.name, "groups": person.groups[:LOGGED_GROUPS_MAX]})
        cause = f" (the provider sent {missing})" if missing else ""
        raise Forbidden(f"{person.name} matches no access rule{cause}", "ask the server's admin to check oidc.rules")
    if not covering:
        allowed = ", ".join(_list_projects(matching))
        raise ProjectRefused(f"{person.name} has no access to the project {project!r}", f"choose from {allowed}")
    scope = _limit_scope(scope_limit, choose_scope(rule.scope for rule in covering))
    projects = _list_projects(rule for rule in matching if scope in list_included_scopes(rule.scope))
    if "*" in projects:
        return GrantAccess(person.name, scope, None)
    with_scope = ProjectAccess(tuple(projects))
    read_projects = tuple(pattern for pattern in _list_projects(matching) if not with_scope.includes(pattern))
    return GrantAccess(person.name, scope, projects, read_projects)


def _matches(rule: AccessRule, person: Identity) -> bool:
    if rule.kind == "group":
        return rule.name in person.groups
    if person.email is None:
        return False
    if rule.kind == "email":
        return rule.name.lower() == person.email
    return person.email.endswith(f"@{rule.name.lower()}")


def _list_projects(rules: Iterable[AccessRule]) -> list[str]:
    return sorted({project for rule in rules for project in rule.projects})


def _describe_missing_claims(rules: list[AccessRule], person: Identity) -> str:
    missing = []
    if not person.groups and any(rule.kind == "group" for rule in rules):
        missing.append("no groups")
    if person.email is None and any(rule.kind != "group" for rule in rules):
        missing.append("no verified email address")
    return " and ".join(missing)
