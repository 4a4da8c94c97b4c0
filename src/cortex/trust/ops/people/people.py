"""Operations that list and remove a server's people: those who sign in, and those who have an API key."""

from typing import Annotated, Any

import msgspec
from msgspec import Meta, structs

from cortex.admin import disk_reserve
from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.errors import NotFound, Unauthenticated
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Request, Serving, Steps, operation
from cortex.ops.permissions import Scope
from cortex.trust.access import grants
from cortex.trust.access.api_key_records import VALID
from cortex.trust.ops.agents import trust_people
from cortex.trust.ops.people import roles
from cortex.trust.ops.people.people_leaving import Departure, remove_completely
from cortex.trust.ops.people.roles import KeyHolder

PEOPLE_LISTED_MAX = 10_000
_NAME_CHARS_MAX = 512

PersonName = Annotated[str, Meta(description="The person's name or id.", min_length=1, max_length=_NAME_CHARS_MAX)]


class ClientGrant(Result, frozen=True, kw_only=True):
    """The access that one client got when someone signed in. `cortex key revoke ID` ends it."""

    id: str
    holder: Annotated[str, Meta(description="The name of the person or API key that consented.")]
    client: Annotated[str, Meta(description="The name that the client chose for itself.")]
    scope: Scope
    projects: Annotated[list[str] | None, Meta(description="Patterns of the projects it may access; null for all.")]
    read_projects: Annotated[list[str], Meta(description="Patterns of the projects that it may only read.")] = []
    created_at: str
    last_used_at: Annotated[str | None, Meta(description="The time of last use, accurate to a minute.")]


class Person(Result, frozen=True, kw_only=True):
    """A person who has signed in, with their open grants. The provider's `issuer` and `subject` identify them."""

    id: str
    name: str
    issuer: str
    subject: str
    removed_at: Annotated[str | None, Meta(description="If set, the person cannot sign in.")]
    grants: list[ClientGrant]


class People(Result, frozen=True, kw_only=True):
    """People, by name."""

    people: list[Person]
    more: Annotated[bool, Meta(description="True if the list is incomplete. Name a person to see them.")] = False
    key_grants: Annotated[list[ClientGrant], Meta(description="Open grants that came from API keys.")] = []
    key_holders: Annotated[list[KeyHolder], Meta(description="Those who have an API key, with their roles.")] = []


class ListPeople(Request[People], frozen=True, kw_only=True):
    """List people and their grants."""

    person: PersonName | None = None


@operation(
    "people.list",
    effect="read",
    runs_on="server",
    method="people",
    cli=(Cli("people list [PERSON]"),),
    http=("GET /v1/people",),
    access=Access(scope="admin"),
    steps=Steps(following="none"),
)
async def list_people(ctx: Context, request: ListPeople) -> People:
    """List the people who have an API key, with their roles, and those who signed in, with their grants.

    A grant is the access of one client. To end only one, pass its id to `cortex key revoke`.
    """
    now = ctx.now()

    def read(tx: Tx) -> People:
        if request.person is not None:
            holder = roles.find_holder(tx, request.person)
            if holder is not None and not grants.match_person_ids(tx, request.person):
                return People(people=[], key_holders=[holder])
            return People(people=[_find_person(tx, request.person, now)], key_holders=[holder] if holder else [])
        people = _read_people(tx, "1", (), now)
        key_grants = _read_grants(tx, None, now)
        return People(
            people=people[:PEOPLE_LISTED_MAX],
            more=max(len(people), len(key_grants)) > PEOPLE_LISTED_MAX,
            key_grants=key_grants[:PEOPLE_LISTED_MAX],
            key_holders=[roles.require_holder(tx, name) for name in roles.list_holder_names(tx)],
        )

    return await ctx.database.read(read)


class RemovedPerson(Person, frozen=True, kw_only=True):
    """A removed person, and the grants that the removal `ended`.

    If they never signed in, `id` is that of their latest API key, and `issuer` and `subject` are empty.
    """

    ended: list[ClientGrant]
    departure: Annotated[Departure | None, Meta(description="The further effects of `completely`.")] = None

    @property
    def exit_code(self) -> int:
        """1 if a step failed, or a member of the cluster may still accept their API key. Otherwise 0."""
        departure = self.departure
        return int(departure is not None and (bool(departure.problems) or not all(departure.confirmed.values())))


class RemovePerson(Request[RemovedPerson], frozen=True, kw_only=True):
    """Remove a person."""

    person: PersonName
    completely: Annotated[
        bool, Meta(description="Also revoke their API keys, and take the weight from their votes.")
    ] = False


@operation(
    "people.remove",
    effect="write",
    runs_on="server",
    order="consensus",
    file="needed",
    method="remove_person",
    cli=(Cli("people remove PERSON"),),
    http=("POST /v1/people/remove",),
    access=Access(scope="admin"),
    serving=Serving(changes_access=True),
    example={"person": "ana@example.com"},
)
async def remove_person(ctx: Context, request: RemovePerson) -> RemovedPerson:
    """End a person's sign-ins, or remove the person completely.

    Their grants end, and they cannot sign in again. Their facts always stay. Their votes and API keys stay too, unless
    you pass `completely`. That needs the admin key, and lists the open proposals that they had voted on.
    """
    name = request.person
    keys = await ctx.database.read(lambda tx: roles.read_keys(tx, name))
    is_key_only = bool(keys) and not await ctx.database.read(lambda tx: grants.match_person_ids(tx, name))
    if not request.completely:
        if is_key_only:
            raise NotFound(f"{name[:80]!r} has never signed in", "to remove them with their API key, pass --completely")
        return await _end_sign_ins(ctx, name)
    await trust_people.ask_for_passphrase(ctx)
    if is_key_only:
        at = keys[-1].revoked_at or ctx.now()
        removed = RemovedPerson(id=keys[-1].id, name=name, issuer="", subject="", removed_at=at, grants=[], ended=[])
    else:
        removed = await _end_sign_ins(ctx, name)
    key_grants = await ctx.database.read(lambda tx: _read_grants(tx, None, ctx.now()))
    departure = await remove_completely(ctx, name if keys else None, None if is_key_only else removed.id)
    ended = [*removed.ended, *(grant for grant in key_grants if grant.holder == name)]
    return structs.replace(removed, ended=ended, departure=departure)


async def _end_sign_ins(ctx: Context, name: str) -> RemovedPerson:
    now = ctx.now()
    admin = ctx.caller.describe()

    def write(tx: Tx) -> RemovedPerson:
        person = _find_person(tx, name, now)
        removed = structs.replace(person, removed_at=person.removed_at or now, grants=[])
        tx.execute("UPDATE person SET removed_at = ? WHERE id = ?", (removed.removed_at, person.id))
        grants.record_change(tx, "person removed", person=person.name, by=admin, at=now)
        grants.end_grants(tx, "g.person_id = ?", (person.id,), f"the person was removed by {admin}", now)
        return RemovedPerson(**structs.asdict(removed), ended=person.grants)

    async with disk_reserve.use_reserve(ctx.database.path):
        return await ctx.database.write(write)


class AllowPerson(Request[Person], frozen=True, kw_only=True):
    """Let a removed person sign in again."""

    person: PersonName


@operation(
    "people.allow",
    effect="write",
    runs_on="server",
    order="local",
    file="needed",
    method="allow_person",
    cli=(Cli("people allow PERSON"),),
    http=("POST /v1/people/allow",),
    access=Access(scope="admin"),
    serving=Serving(changes_access=True),
    example={"person": "ana@example.com"},
)
async def allow_person(ctx: Context, request: AllowPerson) -> Person:
    """Let a removed person sign in again.

    Their earlier grants stay ended, and they must still match one of the server's rules.
    """
    now = ctx.now()

    def write(tx: Tx) -> Person:
        # A request is authenticated before its body arrives, so its sender may have been removed since.
        caller = ctx.caller.grant
        if caller.sign_in is not None and grants.find_grant(tx, "id", str(caller.key), now) is None:
            raise Unauthenticated("this sign-in has ended", "ask the server's admin")
        person = _find_person(tx, request.person, now)
        tx.execute("UPDATE person SET removed_at = NULL WHERE id = ?", (person.id,))
        grants.record_change(tx, "person allowed", person=person.name, by=ctx.caller.describe(), at=now)
        return structs.replace(person, removed_at=None)

    async with disk_reserve.use_reserve(ctx.database.path):
        return await ctx.database.write(write)


def _find_person(tx: Tx, name: str, now: str) -> Person:
    return _read_people(tx, "id = ?", (grants.find_person_id(tx, name),), now)[0]


def _read_people(tx: Tx, condition: str, values: tuple[str, ...], now: str) -> list[Person]:
    rows: Any = tx.execute(
        f"SELECT id, name, issuer, subject, removed_at FROM person WHERE {condition} ORDER BY lower(name), id LIMIT ?",
        (*values, PEOPLE_LISTED_MAX + 1),
    ).fetchall()
    return [
        Person(
            id=person_id,
            name=name,
            issuer=issuer,
            subject=subject,
            removed_at=removed_at,
            grants=_read_grants(tx, person_id, now),
        )
        for person_id, name, issuer, subject, removed_at in rows
    ]


def _read_grants(tx: Tx, person_id: str | None, now: str) -> list[ClientGrant]:
    """Read the open grants of a person or, for None, of all valid API keys. The newest comes first."""
    rows: Any = tx.execute(
        "SELECT json_object('id', g.id, 'holder', k.name, 'client', g.client_name, 'projects',"
        " json(k.projects), 'created_at', k.created_at, 'last_used_at', k.last_used_at, 'read_projects',"
        " json(coalesce(parent.read_projects, k.read_projects, '[]')),"
        # The role of the parent key's holder may have been lowered since.
        " 'scope', iif(parent.scope = 'read' OR k.scope = 'admin', ifnull(parent.scope, k.scope), k.scope))"
        " FROM oauth_grant AS g JOIN api_key AS k USING (id) LEFT JOIN api_key AS parent ON parent.id = g.parent_key"
        " WHERE g.person_id IS ? AND k.revoked_at IS NULL AND g.ends_at > ?"
        f" AND (g.parent_key IS NULL OR EXISTS (SELECT 1 FROM api_key WHERE id = g.parent_key AND {VALID}))"
        " ORDER BY k.created_at DESC LIMIT ?",
        (person_id, now, now, PEOPLE_LISTED_MAX + 1),
    )
    return [msgspec.json.decode(grant, type=ClientGrant) for (grant,) in rows]
