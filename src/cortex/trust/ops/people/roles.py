"""The people who hold API keys, and their roles. A person is the name of a key, and their role is its scope."""

import shlex
from typing import Annotated, Literal

from msgspec import Meta, json, structs

from cortex.admin import disk_reserve
from cortex.base import limits
from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.errors import Conflict, NotFound
from cortex.ops.context import Context
from cortex.ops.journal import Proposal
from cortex.ops.operation import Access, Cli, Remote, Request, Serving, operation
from cortex.ops.permissions import Scope
from cortex.trust.access import grants
from cortex.trust.access.api_key_records import IS_API_KEY, ApiKeyRecord, KeysChanged, read_records
from cortex.trust.admission import policy
from cortex.trust.ops.agents import vouching
from cortex.trust.votes.policy import VOUCHED

Role = Literal["maintainer", "contributor", "reader"]
ROLE_SCOPES: dict[Role, Scope] = {"maintainer": "admin", "contributor": "write", "reader": "read"}
SCOPE_ROLES: dict[Scope, Role] = {scope: role for role, scope in ROLE_SCOPES.items()}

RoleField = Annotated[
    Role,
    Meta(description="A maintainer decides on proposals, a contributor stores and votes, and a reader only reads."),
]
HolderName = Annotated[
    str, Meta(description="The person's name, which their API key has.", min_length=1, max_length=limits.NAME_CHARS_MAX)
]


class KeyHolder(Result, frozen=True, kw_only=True):
    """A person, device or job that has an API key."""

    name: str
    role: Role
    projects: Annotated[list[str] | None, Meta(description="Patterns of the projects it may access; null for all.")]
    is_vouched: Annotated[bool, Meta(description="True if their votes have weight.")]
    expires_at: str | None
    checks: Annotated[list[str], Meta(description="Patterns of the projects whose checker it is.")]
    publishes: Annotated[list[str], Meta(description="Patterns of the projects whose files it may publish.")]


def read_keys(tx: Tx, name: str) -> list[ApiKeyRecord]:
    """Read a person's API keys, oldest first. The revoked ones are included."""
    return [key for key in read_records(tx, name) if key.name == name]


def list_holder_names(tx: Tx) -> list[str]:
    query = f"SELECT DISTINCT name FROM api_key WHERE revoked_at IS NULL AND {IS_API_KEY} ORDER BY lower(name), name"
    return [str(name) for (name,) in tx.execute(query)]


def find_holder(tx: Tx, name: str) -> KeyHolder | None:
    """Describe the holder of an API key. Return None if all keys of that name are revoked."""
    keys = [key for key in read_keys(tx, name) if key.revoked_at is None]
    holder = vouching.read_key_holder(tx, name)
    if not keys or holder is None:
        return None
    key = keys[-1]
    rules = policy.list_rules(tx)
    return KeyHolder(
        name=name,
        role=SCOPE_ROLES[key.scope],
        projects=None if key.projects is None else json.decode(key.projects, type=list[str]),
        is_vouched=vouching.read_level(tx, holder) in VOUCHED,
        expires_at=key.expires_at,
        checks=[rule.pattern for rule in rules if rule.checker == name],
        publishes=[rule.pattern for rule in rules if name in rule.publishers],
    )


def require_holder(tx: Tx, name: str) -> KeyHolder:
    if holder := find_holder(tx, name):
        return holder
    if grants.match_person_ids(tx, name):
        raise Conflict(
            f"cannot set the role of {name[:80]!r}: they sign in, so the server's access rules decide it",
            "change their groups at the identity provider, or the setting oidc.rules",
        )
    raise NotFound(f"no person named {name[:80]!r} has an API key", "`cortex people list` shows them")


class ChangedRole(KeyHolder, frozen=True, kw_only=True):
    """A person with their new role."""

    notes: list[str] = []
    confirmed: Annotated[dict[str, bool], Meta(description="In a cluster: which members have confirmed it.")] = {}

    @property
    def exit_code(self) -> int:
        """1 if a member of the cluster may still apply the earlier role, otherwise 0."""
        return int(not all(self.confirmed.values()))


class SetRole(Request[ChangedRole], frozen=True, kw_only=True):
    """Change a person's role."""

    person: HolderName
    role: RoleField


@operation(
    "people.set",
    effect="write",
    runs_on="server",
    order="consensus",
    file="needed",
    method="set_role",
    cli=(Cli("people set PERSON"),),
    http=("POST /v1/people/role",),
    example={"person": "ana", "role": "maintainer"},
    access=Access(scope="admin", allows_tokens=False),
    serving=Serving(changes_access=True),
    remote=Remote(on_device="refuse"),
)
async def set_role(ctx: Context, request: SetRole) -> ChangedRole:
    """Change the role of a person who has an API key.

    The change applies at once. They keep their key, facts, votes and reputation, and need not connect again.
    """
    name = request.person
    scope = ROLE_SCOPES[request.role]

    def decide(tx: Tx) -> Proposal[KeyHolder]:
        holder = require_holder(tx, name)
        if holder.checks and request.role == "maintainer":
            raise Conflict(
                f"cannot make the checker {name!r} a maintainer: it could then admit its own facts",
                "first name another checker with `cortex project set`",
            )
        # Each database that joined a cluster may have brought a key of this name.
        changed = tuple(
            structs.replace(key, scope=scope, scope_changes=key.scope_changes + 1)
            for key in read_keys(tx, name)
            if key.revoked_at is None and key.scope != scope
        )
        return Proposal(KeysChanged(changed), lambda tx, applied: structs.replace(holder, role=request.role))

    async with disk_reserve.use_reserve(ctx.database.path):
        holder = await ctx.journal.commit_events(decide)
    notes = list_role_limits(holder)
    if any(key.agent and not key.revoked_at for key in await ctx.database.read(lambda tx: read_keys(tx, name))):
        notes.append("this API key is bound to an agent, so it cannot decide on proposals in any role")
    if holder.role != "reader" and not holder.is_vouched:
        notes.append(f"their votes have no weight until you run `{format_vouching(name)}`")
    return ChangedRole(**structs.asdict(holder), notes=notes, confirmed=await ctx.journal.await_members())


def list_role_limits(holder: KeyHolder) -> list[str]:
    """Say what a person cannot do, although their role or duties suggest it."""
    if holder.role == "maintainer" and holder.projects is not None:
        return ["a maintainer of only some projects cannot manage people or API keys"]
    if holder.role == "reader" and (holder.checks or holder.publishes):
        return ["a reader can neither check nor publish, so the jobs that use this API key will fail"]
    return []


def format_vouching(name: str) -> str:
    return shlex.join(["cortex", "agent", "trust", f"person:{name}", "standard"])
