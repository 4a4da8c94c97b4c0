"""Operations on API keys, which grant access to a server."""

import asyncio
import hashlib
import secrets
import unicodedata
from typing import Annotated, Any

import msgspec
from msgspec import Meta, structs

from cortex.admin import disk_reserve
from cortex.base import limits, times
from cortex.base.result import Result
from cortex.db.connect import Tx, query_integer
from cortex.errors import Conflict, Invalid, NotFound
from cortex.memory.gate.audience import FIRST_KEY
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.ops.private import earlier_prompts
from cortex.ops import fields
from cortex.ops.consistency import Consistency
from cortex.ops.context import Context
from cortex.ops.journal import Proposal
from cortex.ops.operation import Access, Cli, Request, Serving, Steps, Terminal, operation
from cortex.ops.permissions import SCOPES, Permissions, Scope
from cortex.sync.ops.subscriptions.state import SubscriptionState
from cortex.trust.access import grants
from cortex.trust.access.api_key_records import (
    IS_API_KEY,
    VALID,
    ApiKeyRecord,
    KeysChanged,
    encode_patterns,
    has_expired,
    parse_expiry,
    read_records,
)

KEYS_MAX = 10_000
KEY_PATTERNS_MAX = 64
KEY_RATE_MAX = 10_000_000

_PREFIX = "ctx_"


_decode_patterns = msgspec.json.Decoder(tuple[str, ...]).decode

ReadProjects = Annotated[
    list[str],
    Meta(description="Patterns of the projects that it may only read.", max_length=KEY_PATTERNS_MAX),
]
Projects = Annotated[
    list[str],
    Meta(description="Allow only these projects; `*` is a wildcard. Default: all.", max_length=KEY_PATTERNS_MAX),
]
Expiry = Annotated[
    str, Meta(description="A lifetime (90d, 12h), or a date or time to expire at. Default: never.", max_length=64)
]


class ApiKey(Result, frozen=True, kw_only=True):
    """The details of an API key. The secret is not included: it is shown only once, when the key is created."""

    id: str
    name: str
    scopes: list[Scope]
    projects: Annotated[list[str] | None, Meta(description="Patterns of the projects it may access; null for all.")]
    agent: str | None
    per_minute: int | None
    created_at: str
    created_by: str
    revoked_at: str | None
    last_used_at: Annotated[str | None, Meta(description="The time of last use, accurate to a minute.")]
    expires_at: Annotated[str | None, Meta(description="The key is refused from this time on; null for never.")] = None
    expired: bool = False
    read_projects: ReadProjects = []
    confirmed: Annotated[
        dict[str, bool],
        Meta(description="After a change of a key in a cluster: which members have confirmed it."),
    ] = {}


class NewApiKey(ApiKey, frozen=True, kw_only=True):
    """A new API key with its secret, which cannot be shown again."""

    secret: str
    warnings: list[str] = []


class CreateKey(Request[NewApiKey], frozen=True, kw_only=True):
    """Create an API key."""

    name: Annotated[str, Meta(description="A name for the key.", min_length=1, max_length=limits.NAME_CHARS_MAX)]
    scopes: Annotated[
        list[str],
        Meta(
            description="The scope: read, write or admin. Each includes those before it. Default: read.",
            max_length=3,
        ),
    ] = []
    projects: Projects = []
    agent: Annotated[str, fields.pattern(fields.AGENT, fields.AGENT_FORM, "Always act as this agent.")] | None = None
    per_minute: (
        Annotated[int, Meta(description="Maximum requests per minute. Default: no limit.", ge=1, le=KEY_RATE_MAX)]
        | None
    ) = None
    expires: Expiry | None = None
    read_projects: ReadProjects = []

    def check(self) -> None:
        """Raise Invalid for an unknown scope, or a pattern that no project name can match."""
        fields.check_name("name", self.name)
        for scope in _split_commas(self.scopes):
            if scope not in SCOPES:
                raise Invalid(f"unknown scope {scope[:60]!r}", f"choose from {', '.join(SCOPES)}")
        patterns = _split_commas(self.projects)
        if self.projects and not patterns:  # `--projects "$UNSET"` must not give access to every project
            raise Invalid("`projects` names no project", "pass a project or pattern, or leave it out to allow all")
        _check_patterns(patterns)
        _check_read_projects(self.read_projects)
        if self.read_projects and not patterns:
            raise Invalid("`read_projects` needs `projects`", "name the key's other projects, or pass '*' for all")


def _check_read_projects(texts: list[str]) -> None:
    patterns = _split_commas(texts)
    if texts and not patterns:  # `--read-projects "$UNSET"` must not leave a project writable
        raise Invalid("`read_projects` names no project", "pass a project or pattern")
    _check_patterns(patterns)


def _check_patterns(patterns: list[str]) -> None:
    for pattern in patterns:
        fields.check_name("a pattern", pattern)
        if len(pattern) > limits.NAME_CHARS_MAX:
            raise Invalid(
                f"a project pattern is too long: {len(pattern)} characters", f"use at most {limits.NAME_CHARS_MAX}"
            )


@operation(
    "key.create",
    effect="write",
    runs_on="server",
    order="consensus",
    method="create_key",
    cli=(Cli("key create"),),
    http=("POST /v1/keys",),
    example={"name": "ci", "scopes": ["read"], "projects": ["billing*"]},
    access=Access(scope="admin", allows_tokens=False),
    serving=Serving(secret=True),
    terminal=Terminal(accepts_postgres=True),
)
async def create(ctx: Context, request: CreateKey) -> NewApiKey:
    """Create an API key and show it once.

    Only its SHA-256 hash is stored, so it cannot be shown again. It works until it expires or is revoked.
    Saved agent sessions that quote your prompts first move to the private database.
    """
    return await create_key(ctx, request)


async def create_key(ctx: Context, request: CreateKey) -> NewApiKey:
    key, hashed = generate_key(ctx, request)
    await ctx.database.read(lambda tx: decide_creation(tx, key, hashed))  # a refused key moves nothing
    warnings = await earlier_prompts.move_sessions(ctx)
    reach = ProjectAccess(None if key.projects is None else (*key.projects, *key.read_projects))

    def decide(tx: Tx) -> Proposal[NewApiKey]:
        earlier_prompts.refuse_readable(tx, reach)
        return Proposal(decide_creation(tx, key, hashed), lambda tx, applied: key)

    await ctx.journal.commit_events(decide)
    await asyncio.to_thread(disk_reserve.fill_reserve, ctx.database.path)
    return await _add_confirmations(ctx, structs.replace(key, warnings=warnings))


async def create_first_key(ctx: Context) -> str | None:
    """Create the database's first API key and return its secret. Return None if a key has ever existed."""
    key, hashed = generate_key(ctx, CreateKey(name=FIRST_KEY, scopes=["admin"]))

    def decide(tx: Tx) -> Proposal[str | None]:
        if _count_keys(tx):
            return Proposal(KeysChanged(()), lambda tx, applied: None)
        return Proposal(decide_creation(tx, key, hashed), lambda tx, applied: key.secret)

    if await ctx.database.read(_count_keys):
        return None
    if ctx.settings.served_file.exists():  # Otherwise the key is of no use until a server starts, which moves them.
        await earlier_prompts.move_sessions(ctx)
    return await ctx.journal.commit_events(decide)


def _count_keys(tx: Tx) -> int:
    return query_integer(tx, f"SELECT count(*) FROM api_key WHERE {IS_API_KEY}")


async def _add_confirmations[K: ApiKey](ctx: Context, key: K) -> K:
    return structs.replace(key, confirmed=await ctx.journal.await_members())


def generate_key(ctx: Context, request: CreateKey) -> tuple[NewApiKey, bytes]:
    secret = _PREFIX + secrets.token_urlsafe(32)
    highest = max(map(SCOPES.index, _split_commas(request.scopes)), default=0)
    now = ctx.now()
    key = NewApiKey(
        id=ctx.new_id(),
        name=request.name,
        scopes=list(SCOPES[: highest + 1]),
        projects=_split_commas(request.projects) or None,
        read_projects=_split_commas(request.read_projects),
        agent=request.agent,
        per_minute=request.per_minute,
        created_at=now,
        created_by=ctx.caller.actor,
        revoked_at=None,
        last_used_at=None,
        expires_at=None if request.expires is None else parse_expiry(request.expires, now),
        secret=secret,
    )
    return key, hash_secret(secret)


def hash_secret(secret: str) -> bytes:
    """Hash a key for storage. A secret of 32 random bytes needs neither a salt nor a slow hash."""
    return hashlib.sha256(secret.encode()).digest()


def has_valid_key(tx: Tx) -> bool:
    return bool(
        query_integer(tx, f"SELECT EXISTS (SELECT 1 FROM api_key WHERE {VALID} AND {IS_API_KEY})", (times.now(),))
    )


def decide_creation(tx: Tx, key: ApiKey, hashed: bytes) -> KeysChanged:
    """Build the command that stores a new key and revokes any expired key of the same name.

    Raises Conflict if a valid key has that name.
    """
    if query_integer(tx, f"SELECT count(*) FROM api_key WHERE revoked_at IS NULL AND {IS_API_KEY}") >= KEYS_MAX:
        raise Conflict(f"the limit of {KEYS_MAX} API keys is reached", "revoke some that are not needed")
    same_name = [old for old in read_records(tx, key.name) if old.name == key.name and old.revoked_at is None]
    if not all(has_expired(old.expires_at, key.created_at) for old in same_name):
        raise Conflict(f"an API key named {key.name!r} already exists", "revoke it first, or choose another name")
    _refuse_other_spelling(tx, key.name)
    grant = (key.scopes[-1], encode_patterns(key.projects), key.agent, key.per_minute)
    record = ApiKeyRecord(key.id, key.name, hashed, *grant, key.created_at, key.created_by, None, key.expires_at)
    record = structs.replace(record, read_projects=encode_patterns(key.read_projects))
    return KeysChanged((*(structs.replace(old, revoked_at=key.created_at) for old in same_name), record))


def _refuse_other_spelling(tx: Tx, name: str) -> None:
    """Keep one person from becoming two, whose names differ only in letter case or in the encoding of accents."""
    names = [str(stored) for (stored,) in tx.execute(f"SELECT name FROM api_key WHERE {IS_API_KEY}")]
    similar = [other for other in names if _fold_name(other) == _fold_name(name)]
    if similar and name not in similar:
        raise Conflict(
            f"cannot add {name!r}: it differs only in letter case or encoding from {similar[0]!r}",
            "use that spelling for the same person, or another name for another person",
        )


def _fold_name(name: str) -> str:
    return unicodedata.normalize("NFKD", name).casefold()


class ApiKeys(Result, frozen=True, kw_only=True):
    """API keys, newest first."""

    keys: list[ApiKey]


class ListKeys(Request[ApiKeys], frozen=True, kw_only=True):
    """List API keys."""

    revoked: Annotated[bool, Meta(description="Include revoked keys.")] = False
    consistency: Consistency = "local"


@operation(
    "key.list",
    effect="read",
    runs_on="server",
    method="keys",
    cli=(Cli("key list"),),
    http=("GET /v1/keys",),
    access=Access(scope="admin"),
    steps=Steps(following="none"),
    terminal=Terminal(accepts_postgres=True),
)
async def list_keys(ctx: Context, request: ListKeys) -> ApiKeys:
    """List API keys with their permissions, expiry and last use."""

    def read(tx: Tx) -> ApiKeys:
        condition = IS_API_KEY if request.revoked else f"revoked_at IS NULL AND {IS_API_KEY}"
        rows = tx.execute(f"SELECT {COLUMNS} FROM api_key WHERE {condition} ORDER BY id DESC LIMIT {KEYS_MAX}")
        return ApiKeys(keys=[decode_key_row(row, ctx.now()) for row in rows])

    return await ctx.database.read(read)


class KeyInfo(Result, frozen=True, kw_only=True):
    """The permissions of the caller's API key. A database's owner has all permissions."""

    scope: Scope
    projects: Annotated[list[str] | None, Meta(description="Patterns of the projects it may access; null for all.")]
    agent: str | None
    expires_at: str | None
    person: Annotated[str | None, Meta(description="The person who signed in; null for an API key.")] = None
    read_projects: ReadProjects = []
    subscriptions: Annotated[list[SubscriptionState], Meta(description="Those whose copy it may read.")] = []


class ReadKeyInfo(Request[KeyInfo], frozen=True, kw_only=True):
    """Get the permissions of your own API key."""


@operation(
    "key.info",
    effect="read",
    runs_on="server",
    method="key_info",
    http=("GET /v1/key",),
    access=Access(confined=True),
    steps=Steps(following="none"),
)
async def read_key_info(ctx: Context, request: ReadKeyInfo) -> KeyInfo:
    """Show the permissions and expiry of your own API key."""
    from cortex.sync.ops.subscriptions.records import list_states  # every client imports this module

    states = await ctx.database.read(lambda tx: list_states(tx, ctx.settings))
    readable = [state for state in states if ctx.reach.includes(state.name)]
    return structs.replace(describe_permissions(ctx.caller.grant), subscriptions=readable)


def describe_permissions(grant: Permissions) -> KeyInfo:
    return KeyInfo(
        scope=grant.scope,
        projects=None if grant.projects is None else list(grant.projects),
        agent=grant.agent,
        expires_at=grant.expires_at,
        person=None if grant.person_id is None else grant.key_name,
        read_projects=list(grant.read_projects),
    )


class UpdateKey(Request[ApiKey], frozen=True, kw_only=True):
    """Change the read-only projects of an API key."""

    id: Annotated[str, Meta(description="The key's id or name.", min_length=1, max_length=limits.NAME_CHARS_MAX)]
    read_projects: ReadProjects = []
    clear: Annotated[bool, Meta(description="Remove all read-only patterns.")] = False

    def check(self) -> None:
        _check_read_projects(self.read_projects)
        if bool(self.read_projects) == self.clear:
            raise Invalid("exactly one of `read_projects` and `clear` is required", "pass one of them")


@operation(
    "key.update",
    effect="write",
    runs_on="server",
    order="consensus",
    file="needed",
    method="update_key",
    positional=(),
    cli=(Cli("key update ID"),),
    http=("PATCH /v1/keys/{id}",),
    example={"id": "ci", "read_projects": ["handbook"]},
    access=Access(scope="admin", allows_tokens=False),
)
async def update(ctx: Context, request: UpdateKey) -> ApiKey:
    """Replace the projects that an API key may only read.

    The key keeps its secret. The change applies at once, also to the OAuth grants that came from the key.
    Saved agent sessions that quote your prompts first move to the private database.
    """
    patterns = encode_patterns(_split_commas(request.read_projects))

    def find_limited(tx: Tx) -> list[ApiKeyRecord]:
        named = [key for key in read_records(tx, request.id) if key.revoked_at is None]
        if not named or query_integer(tx, "SELECT count(*) FROM oauth_grant WHERE id = ?", (request.id,)):
            raise NotFound(f"unknown API key {request.id[:60]!r}", "`cortex key list` shows them")
        if any(key.projects is None for key in named):
            raise Conflict(
                f"the API key {request.id!r} already reads all projects",
                "to make some of them read-only, create a key with --projects '*' and --read-projects",
            )
        return named

    await ctx.database.read(find_limited)  # a refused update moves nothing
    await earlier_prompts.move_sessions(ctx)

    def decide(tx: Tx) -> Proposal[ApiKey]:
        named = find_limited(tx)
        if request.read_projects:
            earlier_prompts.refuse_readable(tx, ProjectAccess(tuple(_split_commas(request.read_projects))))
        updated = tuple(
            structs.replace(key, read_projects=patterns, read_changes=key.read_changes + 1) for key in named
        )
        return Proposal(KeysChanged(updated), lambda tx, applied: _read_key(tx, named[-1].id, ctx.now()))

    return await _add_confirmations(ctx, await ctx.journal.commit_events(decide))


class RevokeKey(Request[ApiKey], frozen=True, kw_only=True):
    """Revoke an API key."""

    id: Annotated[
        str, Meta(description="The key's id or name, or a grant's id.", min_length=1, max_length=limits.NAME_CHARS_MAX)
    ]


@operation(
    "key.revoke",
    effect="write",
    runs_on="server",
    order="consensus",
    file="needed",
    method="revoke_key",
    positional=(),
    cli=(Cli("key revoke ID"),),
    http=("DELETE /v1/keys/{id}",),
    access=Access(scope="admin"),
    serving=Serving(changes_access=True),
    terminal=Terminal(accepts_postgres=True),
)
async def revoke(ctx: Context, request: RevokeKey) -> ApiKey:
    """Revoke an API key.

    Every server that uses this database refuses the key from then on. The OAuth grants that came from it end too.
    """
    return await _add_confirmations(ctx, await revoke_keys(ctx, request.id))


async def revoke_keys(ctx: Context, id_or_name: str) -> ApiKey:
    at = ctx.now()

    def end_grants(tx: Tx) -> None:
        reason = f"it was revoked by {ctx.caller.describe()}"
        for key in read_records(tx, id_or_name):
            grants.end_grants(tx, "? IN (g.id, g.parent_key)", (key.id,), reason, at)

    def decide(tx: Tx) -> Proposal[ApiKey]:
        named = read_records(tx, id_or_name)
        if not named:
            if query_integer(tx, "SELECT count(*) FROM person WHERE lower(?) IN (id, lower(name))", (id_or_name,)):
                raise NotFound(f"{id_or_name!r} is a person, not an API key", "run `cortex people remove PERSON`")
            raise NotFound(f"unknown API key {id_or_name[:60]!r}", "`cortex key list` shows them")
        # Each database that joined a cluster may have brought a key of this name. Revoke them all.
        revoked = tuple(structs.replace(key, revoked_at=at) for key in named if key.revoked_at is None)
        shown = (revoked or named)[-1].id
        return Proposal(KeysChanged(revoked), lambda tx, applied: _read_key(tx, shown, at))

    async with disk_reserve.use_reserve(ctx.database.path):
        # Grants are local, while keys may go through a cluster. A grant that begins in between is refused with its key.
        if await ctx.database.read(lambda tx: query_integer(tx, "SELECT EXISTS (SELECT 1 FROM oauth_grant)")):
            await ctx.database.write(end_grants)
        return await ctx.journal.commit_events(decide)


# The columns that PostgreSQL has too.
BASE_COLUMNS = (
    "id, name, scope, projects, agent, per_minute, created_at, created_by, revoked_at, last_used_at, expires_at"
)
COLUMNS = f"{BASE_COLUMNS}, read_projects"


def _read_key(tx: Tx, key_id: str, now: str) -> ApiKey:
    return decode_key_row(tx.execute(f"SELECT {COLUMNS} FROM api_key WHERE id = ?", (key_id,)).fetchone(), now)


def decode_key_row(row: Any, now: str | None = None) -> ApiKey:
    """Convert a row of COLUMNS to a key. Expiry is judged at `now`, which defaults to the current time."""
    key_id, name, scope, projects, agent, per_minute, *rest = row
    created_at, created_by, revoked_at, last_used_at, expires_at, read_projects = rest
    return ApiKey(
        id=key_id,
        name=name,
        scopes=[known for known in SCOPES if SCOPES.index(known) <= SCOPES.index(scope)],
        projects=None if projects is None else list(_decode_patterns(projects)),
        read_projects=list(_decode_patterns(read_projects or "[]")),
        agent=agent,
        per_minute=per_minute,
        created_at=created_at,
        created_by=created_by,
        revoked_at=revoked_at,
        last_used_at=last_used_at,
        expires_at=expires_at,
        expired=has_expired(expires_at, now or times.now()),
    )


def _split_commas(texts: list[str]) -> list[str]:
    return list(dict.fromkeys(name.strip() for text in texts for name in text.split(",") if name.strip()))
