"""Operations that change an agent's trust, and the response type for every change to an agent.

Each change is one signed event, which `votes/apply.py` validates. The node adds one rule: a key cannot grant another
key more projects than it has itself.
"""

from pathlib import Path
from typing import Annotated, Any, Literal

from msgspec import Meta, structs

from cortex.base import limits
from cortex.base.project_patterns import match_globs
from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.errors import Conflict, Forbidden, KeyNotValid
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.journal import EventsOrdered, Proposal
from cortex.ops.operation import Access, Cli, Remote, Request, operation
from cortex.trust.ops.agents import key_rotation
from cortex.trust.votes import events, verdicts
from cortex.trust.votes import log as logs
from cortex.trust.votes.apply import Applied
from cortex.trust.votes.events import AgentRegistered, Custody, KeyChanged, Signed, TrustSet
from cortex.trust.votes.keys.keyring import sign
from cortex.trust.votes.log import Log

ALL = ["*"]

Name = Annotated[str, fields.pattern(fields.AGENT, fields.AGENT_FORM, "Name of the agent.")]
Level = Literal["untrusted", "standard", "trusted"]
Globs = Annotated[
    list[
        Annotated[
            str,
            fields.pattern(r"[^\x00-\x1f\x7f-\x9f]+", "printable text of one line, such as billing-*"),
            Meta(min_length=1, max_length=limits.NAME_CHARS_MAX),
        ]
    ],
    Meta(
        description="Projects that the key may vote in, as globs (default: all, or those of the signing key).",
        max_length=limits.KEY_PROJECTS_MAX,
    ),
]
Change = Literal["registered", "trust set", "revoked", "key added", "key rotated", "key revoked"]


class AgentChange(Result, frozen=True, kw_only=True):
    """A change to an agent, and the entry of the vote ledger that records it."""

    change: Change
    agent: str
    level: str
    public: Annotated[str | None, Meta(description="The public key that the change concerns.")]
    custody: str | None
    projects: list[str]
    key_path: Annotated[str | None, Meta(description="Path of the private key.")]
    entry: int
    hash: str
    at: str
    origin: str
    notes: list[str]


class ShownKey(Result, frozen=True, kw_only=True):
    """An agent's key, valid from the entry `since` until the entry `until`."""

    public: str
    custody: Custody
    projects: list[str]
    since: int
    until: int | None
    ended: Annotated[str | None, Meta(description="rotated or revoked.")]


def list_keys(tx: Tx, name: str) -> list[ShownKey]:
    rows: list[Any] = tx.execute(
        "SELECT public, custody, projects, from_idx, until_idx, ended FROM vote_key WHERE agent = ?"
        " ORDER BY from_idx, public",
        (name,),
    ).fetchall()
    return [
        ShownKey(
            public=public.hex(), custody=custody, projects=globs_text.split("\n"), since=since, until=until, ended=ended
        )
        for public, custody, globs_text, since, until, ended in rows
    ]


def require_valid_key(tx: Tx, name: str, public: str) -> ShownKey:
    verdicts.require_agent(tx, name)
    key = next((key for key in list_keys(tx, name) if key.public == public), None)
    if key is None:
        raise KeyNotValid(
            f"the key {public[:16]}… does not belong to agent {name} in this log",
            f"add a key with `cortex agent key {name} --out FILE`, which needs the admin key",
        )
    if key.ended is not None:
        raise KeyNotValid(f"the key {public[:16]}… of agent {name} was {key.ended}", "sign with a valid key")
    return key


def check_globs(patterns: list[str]) -> None:
    for glob in patterns:
        fields.check_name("a project", glob)


def normalize_globs(patterns: list[str], default: list[str]) -> list[str]:
    return sorted(set(patterns)) or default


def check_key(tx: Tx, log: Log, event: KeyChanged) -> None:
    """Raise Forbidden if a key would get more projects than its signer has, and Conflict for a revoked agent.

    The validity of the signing key is checked when the event is applied.
    """
    if event.op == "revoke" or event.projects is None:
        return
    if verdicts.require_agent(tx, event.agent).level == "revoked":
        raise Conflict(
            f"agent {event.agent} was revoked", f"reinstate it with `cortex agent trust {event.agent} LEVEL`"
        )
    if event.op == "add" and bytes.fromhex(event.by) == log.admin:
        return
    signer_projects = next((key.projects for key in list_keys(tx, event.agent) if key.public == event.by), ALL)
    wider = [glob for glob in event.projects if not any(_is_subset(glob, other) for other in signer_projects)]
    if wider:
        raise Forbidden(
            f"a key that is limited to {', '.join(signer_projects)} cannot grant access to {', '.join(wider)}",
            "sign the change with the admin key",
        )


def _is_subset(glob: str, other: str) -> bool:
    """Check whether `other` is certain to match every project that `glob` matches."""
    literal = not set(glob) & set("*?[")
    return other in ("*", glob) or (literal and match_globs([other], glob))


def propose(at: str, signed: Signed, change: Change, path: Path | None = None) -> Proposal[AgentChange]:
    event = signed.event
    assert isinstance(event, AgentRegistered | KeyChanged | TrustSet), "an event of an agent"
    public = None if isinstance(event, TrustSet) else event.key

    def build_response(tx: Tx, applied: list[Applied]) -> AgentChange:
        return build_agent_change(tx, change, event.agent, public, path, applied[0].idx)

    return Proposal(EventsOrdered(at=at, events=(signed,)), build_response)


def build_agent_change(
    tx: Tx, change: Change, name: str, public: str | None, path: Path | None, entry: int
) -> AgentChange:
    keys = list_keys(tx, name)
    key = next((key for key in keys if key.public == public), None)
    row: Any = tx.execute("SELECT hash, timestamp FROM vote_ledger WHERE id = ?", (entry + 1,)).fetchone()
    level = verdicts.require_agent(tx, name).level
    return AgentChange(
        change=change,
        agent=name,
        level=level,
        public=public,
        custody=None if key is None else key.custody,
        projects=[] if key is None else key.projects,
        key_path=None if path is None else str(path),
        entry=entry,
        hash=row[0].hex(),
        at=row[1],
        origin=logs.require_log(tx).origin,
        notes=build_change_notes(change, name, level, valid=any(key.ended is None for key in keys)),
    )


def build_change_notes(change: Change, name: str, level: str, *, valid: bool) -> list[str]:
    notes = []
    if change == "registered" and level == "untrusted":
        until = f"until an admin vouches for it: `cortex agent trust {name} standard`"
        notes.append(f"its votes have no weight, and recall lists its facts separately, {until}")
    if not valid and level != "revoked":
        notes.append(
            f"it has no valid key left; add one with `cortex agent key {name} --out FILE`, using the admin key"
        )
    return notes


class TrustAgent(Request[AgentChange], frozen=True, kw_only=True):
    """Set the trust level of an agent, a person or a sign-in group."""

    name: Annotated[
        str,
        fields.pattern(
            rf"(?:{fields.AGENT}|(?:person|group):[^\x00-\x1f\x7f-\x9f]{{1,512}})",
            f"{fields.AGENT_FORM}, or person:NAME or group:NAME",
            "An agent, or else an API key or a person. Also person:NAME or group:NAME.",
        ),
    ]
    level: Annotated[Level, Meta(description="The new level.")]


@operation(
    "agent.trust",
    effect="write",
    runs_on="server",
    order="consensus",
    file="needed",
    method="trust_agent",
    cli=(Cli("agent trust NAME LEVEL"),),
    http=("POST /v1/agents/{name}/trust",),
    access=Access(scope="admin"),
    remote=Remote(on_device="refuse"),
)
async def trust(ctx: Context, request: TrustAgent) -> AgentChange:
    """Set the trust level of an agent, a person or a sign-in group, using the admin key.

    The level of a person or group applies to their present and future agents. Raising a level does not change the
    weight of earlier votes. Lowering it caps their weight at the initial weight of the new level.
    """
    from cortex.trust.ops.agents import trust_people  # few commands need it

    name = request.name
    if ":" not in name and await ctx.database.read(lambda tx: trust_people.is_known_person(tx, name)):
        if await ctx.database.read(lambda tx: verdicts.find_agent_like(tx, name)) == name:
            change = await _set_trust(ctx, name, request.level, "trust set")
            note = f"this changed only the agent {name}; for all agents of the person, pass person:{name}"
            return structs.replace(change, notes=[*change.notes, note])
        name = f"person:{name}"
    if ":" not in name:
        return await _set_trust(ctx, name, request.level, "trust set")
    record, entry, notes = await trust_people.set_level(ctx, name, request.level)
    change = await ctx.database.read(lambda tx: build_agent_change(tx, "trust set", record, None, None, entry))
    return structs.replace(change, notes=notes)


class RevokeAgent(Request[AgentChange], frozen=True, kw_only=True):
    """Revoke an agent, or one of its keys."""

    name: Name
    public: (
        Annotated[
            str,
            fields.pattern(
                r"[0-9a-f]{8,64}",
                "8 to 64 lowercase hex digits, as `cortex agent show` prints them",
                "Revoke only this public key; a prefix is enough.",
            ),
        ]
        | None
    ) = None


@operation(
    "agent.revoke",
    effect="write",
    runs_on="server",
    order="consensus",
    file="needed",
    method="revoke_agent",
    cli=(Cli("agent revoke NAME"),),
    http=("POST /v1/agents/{name}/revoke",),
    access=Access(scope="admin"),
    remote=Remote(on_device="refuse"),
)
async def revoke(ctx: Context, request: RevokeAgent) -> AgentChange:
    """Revoke an agent or one of its keys, using the admin key.

    A revoked agent's keys can no longer sign, and its votes have no weight. With `public`, only that key is revoked and
    the votes are unchanged.
    """
    public = request.public
    if public is None:
        return await _set_trust(ctx, request.name, "revoked", "revoked")
    log, admin = await key_rotation.load_admin_key(ctx)
    at = ctx.now()
    event_id = ctx.new_id()

    def decide(tx: Tx) -> Proposal[AgentChange]:
        key = _find_key_by_prefix(tx, request.name, public)
        event = KeyChanged(
            agent=request.name,
            at=at,
            by=admin.public,
            custody=None,
            id=event_id,
            key=key,
            log=log.origin,
            op="revoke",
            projects=None,
            v=events.VERSION,
        )
        return propose(at, sign(event, admin), "key revoked")

    return await ctx.journal.commit_events(decide)


def _find_key_by_prefix(tx: Tx, name: str, prefix: str) -> str:
    verdicts.require_agent(tx, name)
    matches = [key.public for key in list_keys(tx, name) if key.public.startswith(prefix)]
    if len(matches) == 1:
        return matches[0]
    if matches:
        raise Conflict(f"the prefix {prefix} matches {len(matches)} keys of agent {name}", "pass more digits")
    raise KeyNotValid(f"agent {name} has no key {prefix[:16]}…", f"`cortex agent show {name}` lists its keys")


async def _set_trust(
    ctx: Context, name: str, level: Literal["untrusted", "standard", "trusted", "revoked"], change: Change
) -> AgentChange:
    log, admin = await key_rotation.load_admin_key(ctx)
    at = ctx.now()
    event_id = ctx.new_id()

    def decide(tx: Tx) -> Proposal[AgentChange]:
        if verdicts.require_agent(tx, name).level == level:
            raise Conflict(f"agent {name} is already {level}", "no change is needed")
        event = TrustSet(
            agent=name, at=at, id=event_id, key=admin.public, log=log.origin, trust=level, v=events.VERSION
        )
        return propose(at, sign(event, admin), change)

    return await ctx.journal.commit_events(decide)
