"""Operations that list and remove a server's people: those who sign in, and those who have an API key."""

import shlex
from dataclasses import replace
from typing import Annotated, Any, NamedTuple

import msgspec
from msgspec import Meta, json, structs

from cortex.admin import disk_reserve
from cortex.base import times
from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.errors import CortexError, NotFound, Unauthenticated
from cortex.memory.gate import unvouched
from cortex.memory.gate.time_view import compute_effective_now
from cortex.ops.context import Context
from cortex.ops.journal import Proposal
from cortex.ops.operation import Access, Cli, Request, Serving, Steps, operation
from cortex.ops.permissions import Scope
from cortex.trust.access import grants
from cortex.trust.access.api_key_records import VALID, list_key_agents
from cortex.trust.admission import policy, proposals
from cortex.trust.admission.policy import PolicyChanged
from cortex.trust.ops.admission import admitting
from cortex.trust.ops.agents import trust_people, vouching
from cortex.trust.ops.agents.vouching import Holder
from cortex.trust.ops.people import api_keys, roles
from cortex.trust.ops.people.roles import KeyHolder

PEOPLE_LISTED_MAX = 10_000
_NAME_CHARS_MAX = 512

PersonName = Annotated[str, Meta(description="The person's name or id.", min_length=1, max_length=_NAME_CHARS_MAX)]

_FACTS_NAMED_MAX = 10
# The votes of some agents on the current revisions of some facts.
_VOTES = (
    "SELECT r.fact_id, p.name, c.agent, c.vote, c.weight_e6 FROM json_each(:facts) AS j"
    " CROSS JOIN revision AS r ON r.fact_id = j.value AND r.retired_at IS NULL JOIN project AS p ON p.id = r.project_id"
    " JOIN transactions AS t ON t.log = r.log AND t.idx = r.idx"
    " JOIN vote_current AS c ON c.fact = r.fact_id AND c.digest = t.digest"
    " WHERE c.vote <> 0 AND c.counted AND c.agent IN (SELECT value FROM json_each(:agents)) ORDER BY r.id, c.leaf"
)
# The vouched agents that have a person's name, or wrote with their API keys.
_NAMES_USED = (
    "SELECT name FROM vote_agent WHERE level IN ('standard', 'trusted') AND (lower(name) = lower(?1) OR name IN"
    " (SELECT t.actor FROM attribution AS a JOIN ledger_log AS l ON l.origin = a.origin"
    " JOIN transactions AS t ON t.log = l.id AND t.idx BETWEEN a.first AND a.last WHERE a.key_name = ?1)) ORDER BY name"
)


class AffectedProposal(Result, frozen=True, kw_only=True):
    """An open proposal on which a removed person's vote has lost its weight."""

    id: str
    project: str
    vote: Annotated[int, Meta(description="Their latest vote: 1 or -1.")]
    is_admitted: Annotated[bool, Meta(description="True if the remaining votes have now admitted it.")]


class Departure(Result, frozen=True, kw_only=True):
    """The effects of removing a person completely, other than the end of their sign-ins."""

    revoked_keys: Annotated[list[str], Meta(description="The ids of the API keys that were revoked.")]
    is_vouching_withdrawn: Annotated[bool, Meta(description="True if none of their agents is vouched for now.")]
    proposals: list[AffectedProposal]
    notes: list[str]
    problems: Annotated[list[str], Meta(description="The steps that failed. Repeating the request continues.")]
    confirmed: Annotated[dict[str, bool], Meta(description="In a cluster: which members have confirmed it.")]


class _Vote(NamedTuple):
    fact_id: str
    project: str
    agent: str
    vote: int
    weight_e6: int


async def _remove_completely(ctx: Context, key_name: str | None, person_id: str | None) -> Departure:
    """Remove the holder of an API key, a person who signs in, or both. Access ends first, as it needs no admin key."""
    keys = [] if key_name is None else await ctx.database.read(lambda tx: roles.read_keys(tx, key_name))
    valid_keys = [key for key in keys if key.revoked_at is None]
    for key in valid_keys:
        await api_keys.revoke_keys(ctx, key.id)
    notes = []
    problems = []
    if any(key.scope == "admin" for key in valid_keys):
        notes.append("a maintainer can create API keys that outlive their own: check `cortex people list`")
    if key_name is not None:
        try:
            notes += await _end_duties(ctx, key_name)
        except CortexError as error:
            problems.append(f"{key_name} is still named as a checker or publisher: {error}")
    holders = await ctx.database.read(lambda tx: _read_holders(tx, key_name, person_id))
    before = await ctx.database.read(lambda tx: _list_weighted_votes(tx, holders, ctx.now()))
    apart = await ctx.database.read(lambda tx: _list_set_apart(tx, ctx.now()))
    is_withdrawn = True
    try:
        for holder in holders:
            await trust_people.withdraw(ctx, holder)
    except CortexError as error:
        is_withdrawn = False
        problems.append(f"their votes still count: {error.message}; run this again on the server's machine")
    # A vote against a proposal may have been all that held it back.
    admitted = await admitting.admit_verified(ctx) if before else []
    after = await ctx.database.read(lambda tx: _list_weighted_votes(tx, holders, ctx.now()))
    if is_withdrawn:
        problems += [
            f"the agent {agent} has earned weight without vouching; run `cortex agent revoke {agent}`"
            for agent in sorted({vote.agent for vote in after})
        ]
    if newly_apart := sorted(await ctx.database.read(lambda tx: _list_set_apart(tx, ctx.now())) - apart):
        notes.append(_describe_set_apart(newly_apart))
    if key_name is not None:
        notes += await ctx.database.read(lambda tx: _describe_other_agents(tx, key_name, holders))
    affected = {
        vote.fact_id: AffectedProposal(
            id=vote.fact_id, project=vote.project, vote=vote.vote, is_admitted=vote.fact_id in admitted
        )
        for vote in before
        if vote not in after
    }
    return Departure(
        revoked_keys=[key.id for key in valid_keys],
        is_vouching_withdrawn=is_withdrawn,
        proposals=list(affected.values()),
        notes=notes,
        problems=problems,
        confirmed=await ctx.journal.await_members(),
    )


async def _end_duties(ctx: Context, name: str) -> list[str]:
    """Take a name out of the projects' rules. Otherwise a later API key of that name would get its duties."""

    def list_rules(tx: Tx) -> list[policy.AdmissionRule]:
        return [rule for rule in policy.list_rules(tx) if name in (rule.checker, *rule.publishers)]

    def decide(tx: Tx) -> Proposal[list[str]]:
        rules = tuple(
            structs.replace(
                rule,
                publishers=[publisher for publisher in rule.publishers if publisher != name],
                checker=None if rule.checker == name else rule.checker,
                # With the present time, it would also replace the later rules for single projects.
                set_at=times.from_micros(times.to_micros(rule.set_at) + 1),
            )
            for rule in list_rules(tx)
        )
        notes = [f"{name} no longer checks or publishes for {rule.pattern}" for rule in rules]
        return Proposal(PolicyChanged(rules), lambda tx, applied: notes)

    return await ctx.journal.commit_events(decide) if await ctx.database.read(list_rules) else []


def _read_holders(tx: Tx, key_name: str | None, person_id: str | None) -> list[Holder]:
    holders = [] if person_id is None else [vouching.read_signed_in(tx, person_id)]
    if key_name is not None and (holder := vouching.read_key_holder(tx, key_name)):
        # The agent of a revoked key is still theirs, unless another key is bound to it now.
        taken = list_key_agents(tx)
        bound = tuple(
            key.agent for key in roles.read_keys(tx, key_name) if key.agent and key.agent.lower() not in taken
        )
        holders.append(replace(holder, bound_agents=bound))
    return holders


def _list_agents(tx: Tx, holders: list[Holder]) -> list[str]:
    return [agent for holder in holders for agent in vouching.list_agents(tx, holder)]


def _list_weighted_votes(tx: Tx, holders: list[Holder], now: str) -> list[_Vote]:
    """List the votes with weight that these people have on open proposals."""
    undecided = proposals.list_undecided(tx, compute_effective_now(tx, now), "1", {})
    bindings = {"facts": json.encode(undecided).decode(), "agents": json.encode(_list_agents(tx, holders)).decode()}
    rows: Any = tx.execute(_VOTES, bindings)
    return [vote for vote in map(_Vote._make, rows) if vote.weight_e6 > 0]


def _list_set_apart(tx: Tx, now: str) -> set[str]:
    """List the current facts that briefings set apart, because nobody vouches for their author."""
    query = (
        "SELECT r.fact_id FROM revision AS r WHERE r.retired_at IS NULL AND ifnull(r.valid_until, '~') > ?"
        f" AND {unvouched.build_apart_sql(may_be_reviewed=True)}"
    )
    return {str(fact_id) for (fact_id,) in tx.execute(query, (now,))}


def _describe_set_apart(fact_ids: list[str]) -> str:
    named = ", ".join(map(shorten_id, fact_ids[:_FACTS_NAMED_MAX]))
    if len(fact_ids) > _FACTS_NAMED_MAX:
        named += ", …"
    return (
        f"briefings now set apart {format_count(len(fact_ids), 'fact')} that only they vouched for ({named});"
        " to keep one, run `cortex vote ID +1`"
    )


def _describe_other_agents(tx: Tx, key_name: str, holders: list[Holder]) -> list[str]:
    """Name the agents that may be the person's. Anyone can use such a name, so the admin must decide."""
    own = _list_agents(tx, holders)
    return [
        f"the agent {agent} keeps its own trust level; if only {key_name} used it, run"
        f" `{shlex.join(['cortex', 'agent', 'trust', str(agent), 'untrusted'])}`"
        for (agent,) in tx.execute(_NAMES_USED, (key_name,))
        if agent not in own
    ]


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
    departure = await _remove_completely(ctx, name if keys else None, None if is_key_only else removed.id)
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
