"""Operations on the keys of agents: add one, put a new one in the place of another."""

import asyncio
from pathlib import Path
from typing import Annotated

from msgspec import Meta, structs

from cortex.db.connect import Tx
from cortex.errors import Conflict, KeyNotValid, NotFound
from cortex.ops import fields
from cortex.ops.agents import derived_keys, key_creation, key_rotation
from cortex.ops.agents.trust_level import (
    ALL,
    AgentChange,
    Globs,
    Name,
    change_answer,
    check_globs,
    check_key,
    globs,
    keys_of,
    propose,
    valid_key,
)
from cortex.ops.context import Context
from cortex.ops.journal import Proposal
from cortex.ops.operation import Cli, Request, operation
from cortex.votes import events, verdicts
from cortex.votes import log as logs
from cortex.votes.events import KeyChanged
from cortex.votes.keys import agent_keys
from cortex.votes.keys.keyring import EventSigner, sign, signer
from cortex.votes.log import Log


class AddAgentKey(Request[AgentChange], frozen=True, kw_only=True):
    """Add a key to an agent."""

    name: Name
    out: Annotated[fields.KeyPath, Meta(description="Write the new private key to this new file.")]
    key: Annotated[fields.KeyPath, Meta(description="File with a key that the agent has.")] | None = None
    projects: Globs = []

    def check(self) -> None:
        """Raise Invalid for what the field types alone do not say."""
        check_globs(self.projects)


@operation(
    "agent.key",
    effect="write",
    order="consensus",
    file="needed",
    method="add_agent_key",
    cli=(Cli("agent key NAME"),),
    http=("POST /v1/agents/{name}/keys",),
    scope="admin",
)
async def add_key(ctx: Context, request: AddAgentKey) -> AgentChange:
    """Make another key for an agent, as for a second device; the keys that it has stay valid.

    Signed by a key of the agent that is here, else by the admin key.
    """
    log = await ctx.database.read(lambda tx: _log_with(tx, request.name))
    by = await _signing(ctx, log, request) or (await key_rotation.current_admin_key(ctx))[1]
    path, at, event_id = fields.path_of(request.out), ctx.now(), ctx.new_id()

    def event(tx: Tx, public: str) -> KeyChanged:
        held = next((key.projects for key in keys_of(tx, request.name) if key.public == by.public), ALL)
        event = KeyChanged(
            agent=request.name,
            at=at,
            by=by.public,
            custody="agent",
            id=event_id,
            key=public,
            log=log.origin,
            op="add",
            projects=globs(request.projects, held),
            v=events.VERSION,
        )
        check_key(tx, logs.require_log(tx), event)
        return event

    # What is refused leaves no file behind.
    await ctx.database.read(lambda tx: event(tx, by.public))
    async with key_creation.load_or_create_key(ctx, log, path, request.name) as (key, left):
        if left and await ctx.database.read(lambda tx: key_creation.is_known(tx, key)):
            raise Conflict(
                f"{path} is there, and its key was in this log before", "give the path of a new file with --out"
            )
        done = await ctx.journal.commit_events(
            lambda tx: propose(at, sign(event(tx, key.public), by, key), "key added", path)
        )
    told = f"{path} was there: its key, which an interrupted attempt may have left, was added"
    return structs.replace(done, notes=[told, *done.notes]) if left else done


def _log_with(tx: Tx, name: str) -> Log:
    log = logs.require_log(tx)
    if verdicts.agent(tx, name).level == "revoked":
        raise Conflict(f"agent {name} was revoked", f"`cortex agent trust {name} LEVEL` takes it back")
    return log


async def _signing(ctx: Context, log: Log, request: AddAgentKey) -> EventSigner | None:
    """The key of the agent that signs; None where no valid one is on this machine."""
    if request.key is not None:
        path = fields.path_of(request.key)
        held = signer(await asyncio.to_thread(agent_keys.import_key, path, request.name, log.origin), "agent", path)
        await ctx.database.read(lambda tx: valid_key(tx, request.name, held.public))
        return held
    place = await key_rotation.recover(ctx, log, request.name)
    if place is None:
        return None
    held = signer(await asyncio.to_thread(agent_keys.load, place, request.name, log.origin), "agent", place)
    try:
        await ctx.database.read(lambda tx: valid_key(tx, request.name, held.public))
    except KeyNotValid:
        return None
    return held


class RotateAgentKey(Request[AgentChange], frozen=True, kw_only=True):
    """Put a new key in the place of an agent's key."""

    name: Name
    key: Annotated[fields.KeyPath, Meta(description="File of the key, where it lies elsewhere.")] | None = None


@operation(
    "agent.rotate",
    effect="write",
    order="consensus",
    file="needed",
    method="rotate_agent_key",
    cli=(Cli("agent rotate NAME"),),
    http=("POST /v1/agents/{name}/rotate",),
    scope="admin",
)
async def rotate(ctx: Context, request: RotateAgentKey) -> AgentChange:
    """Put a new key in the place of an agent's key on this machine; the old one ends.

    Signed by both. The old key is kept beside the new one, since a backup of before knows no other. What a crash
    interrupted is finished when this is called again.
    """
    log = await ctx.database.read(logs.require_log)
    if request.key is None and not _is_rotating(ctx, log, request.name):
        await derived_keys.restore_derived_key(ctx, log.origin, request.name)
    path = fields.path_of(request.key) if request.key is not None else key_rotation.place_of(ctx, log, request.name)
    if path is None:
        raise NotFound(f"no key of agent {request.name} is on this machine", "give its file with --key FILE")
    # Before a lock is made beside a key that is not there.
    await asyncio.to_thread(agent_keys.load, path, request.name, log.origin)
    await key_rotation.put_back(ctx, log, path, request.name)
    async with key_rotation.rotation_lock(path):
        finished = await key_rotation.finish(ctx, log, path, request.name)
        if finished is not None:
            return await ctx.database.read(lambda tx: _rotated(tx, request.name, finished.public.hex(), path))
        return await _rotate(ctx, log, path, request.name)


def _is_rotating(ctx: Context, log: Log, name: str) -> bool:
    path = key_rotation.place_of(ctx, log, name)
    return path is not None and key_rotation.has_next_key(path)


async def _rotate(ctx: Context, log: Log, path: Path, name: str) -> AgentChange:
    old = signer(await asyncio.to_thread(agent_keys.load, path, name, log.origin), "agent", path)
    custody = (await ctx.database.read(lambda tx: valid_key(tx, name, old.public))).custody
    shared = custody == "server" or await derived_keys.is_derived(ctx, log.origin, name, bytes.fromhex(old.public))
    derived = ctx.keyring.derive_key(log.origin, name, bytes.fromhex(old.public)) if shared else None
    new = signer(await asyncio.to_thread(agent_keys.prepare_next, path, derived), "agent", path)
    at, event_id = ctx.now(), ctx.new_id()

    def decide(tx: Tx) -> Proposal[AgentChange]:
        held = valid_key(tx, name, old.public)
        event = KeyChanged(
            agent=name,
            at=at,
            by=old.public,
            custody=held.custody,
            id=event_id,
            key=new.public,
            log=log.origin,
            op="rotate",
            projects=held.projects,
            v=events.VERSION,
        )
        return propose(at, sign(event, old, new), "key rotated", path)

    done = await ctx.journal.commit_events(decide)
    await asyncio.to_thread(key_rotation.activate_next_key, path)
    ctx.keyring.forget()
    return done


def _rotated(tx: Tx, name: str, public: str, path: Path) -> AgentChange:
    """The answer to a rotation that the log had already."""
    key = next(key for key in keys_of(tx, name) if key.public == public)
    return change_answer(tx, "key rotated", name, public, path, key.since)
