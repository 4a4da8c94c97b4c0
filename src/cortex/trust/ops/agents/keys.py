"""Operations that add and rotate the signing keys of agents."""

import asyncio
from pathlib import Path
from typing import Annotated

from msgspec import Meta, structs

from cortex.db.connect import Tx
from cortex.errors import Conflict, KeyNotValid, NotFound
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.journal import Proposal
from cortex.ops.operation import Access, Cli, Remote, Request, operation
from cortex.trust.ops.agents import key_creation, key_rotation
from cortex.trust.ops.agents.trust_level import (
    ALL,
    AgentChange,
    Globs,
    Name,
    build_agent_change,
    check_globs,
    check_key,
    list_keys,
    normalize_globs,
    propose,
    require_valid_key,
)
from cortex.trust.votes import events, verdicts
from cortex.trust.votes import log as logs
from cortex.trust.votes.events import KeyChanged
from cortex.trust.votes.keys import agent_keys
from cortex.trust.votes.keys.keyring import EventSigner, make_signer, sign
from cortex.trust.votes.log import Log


class AddAgentKey(Request[AgentChange], frozen=True, kw_only=True):
    """Add a key to an agent."""

    name: Name
    out: Annotated[fields.KeyPath, Meta(description="Write the new private key to this new file.")]
    key: Annotated[fields.KeyPath, Meta(description="File with one of the agent's existing keys.")] | None = None
    projects: Globs = []

    def check(self) -> None:
        check_globs(self.projects)


@operation(
    "agent.key",
    effect="write",
    runs_on="server",
    order="consensus",
    file="needed",
    method="add_agent_key",
    cli=(Cli("agent key NAME"),),
    http=("POST /v1/agents/{name}/keys",),
    access=Access(scope="admin", allows_tokens=False),
    remote=Remote(on_client="signing", on_device="refuse"),
)
async def add_key(ctx: Context, request: AddAgentKey) -> AgentChange:
    """Add another signing key to an agent.

    Use this for a second device, for example. The agent's existing keys stay valid. One of its local keys signs the
    change, or else the admin key.
    """
    log = await ctx.database.read(lambda tx: _require_unrevoked_agent(tx, request.name))
    by = await _find_agent_signer(ctx, log, request) or (await key_rotation.load_admin_key(ctx))[1]
    path = fields.parse_path(request.out)
    at = ctx.now()
    event_id = ctx.new_id()

    def build_event(tx: Tx, public: str) -> KeyChanged:
        signer_projects = next((key.projects for key in list_keys(tx, request.name) if key.public == by.public), ALL)
        build_event = KeyChanged(
            agent=request.name,
            at=at,
            by=by.public,
            custody="agent",
            id=event_id,
            key=public,
            log=log.origin,
            op="add",
            projects=normalize_globs(request.projects, signer_projects),
            v=events.VERSION,
        )
        check_key(tx, logs.require_log(tx), build_event)
        return build_event

    # Validate first, so that a rejected request leaves no key file behind.
    await ctx.database.read(lambda tx: build_event(tx, by.public))
    async with key_creation.load_or_create_key(ctx, log, path, request.name) as (key, existed):
        if existed and await ctx.database.read(lambda tx: key_creation.is_known(tx, key)):
            raise Conflict(
                f"{path} contains a key that was already used in this log",
                "pass the path of a new file to --out",
            )
        change = await ctx.journal.commit_events(
            lambda tx: propose(at, sign(build_event(tx, key.public), by, key), "key added", path)
        )
    note = f"added the key in the existing file {path}, which an interrupted attempt may have left"
    return structs.replace(change, notes=[note, *change.notes]) if existed else change


def _require_unrevoked_agent(tx: Tx, name: str) -> Log:
    log = logs.require_log(tx)
    if verdicts.require_agent(tx, name).level == "revoked":
        raise Conflict(f"agent {name} was revoked", f"reinstate it with `cortex agent trust {name} LEVEL`")
    return log


async def _find_agent_signer(ctx: Context, log: Log, request: AddAgentKey) -> EventSigner | None:
    if request.key is not None:
        path = fields.parse_path(request.key)
        key = make_signer(await asyncio.to_thread(agent_keys.import_key, path, request.name, log.origin), "agent", path)
        await ctx.database.read(lambda tx: require_valid_key(tx, request.name, key.public))
        return key
    key_path = await key_rotation.recover(ctx, log, request.name)
    if key_path is None:
        return None
    key = make_signer(await asyncio.to_thread(agent_keys.load, key_path, request.name, log.origin), "agent", key_path)
    try:
        await ctx.database.read(lambda tx: require_valid_key(tx, request.name, key.public))
    except KeyNotValid:
        return None
    return key


class RotateAgentKey(Request[AgentChange], frozen=True, kw_only=True):
    """Replace an agent's signing key with a new one."""

    name: Name
    key: Annotated[fields.KeyPath, Meta(description="The key file, if it is not in the default location.")] | None = (
        None
    )


@operation(
    "agent.rotate",
    effect="write",
    runs_on="server",
    order="consensus",
    file="needed",
    method="rotate_agent_key",
    cli=(Cli("agent rotate NAME"),),
    http=("POST /v1/agents/{name}/rotate",),
    access=Access(scope="admin", allows_tokens=False),
    remote=Remote(on_client="signing", on_device="refuse"),
)
async def rotate(ctx: Context, request: RotateAgentKey) -> AgentChange:
    """Replace an agent's signing key with a new one.

    Both keys sign the change, and the old key stops being valid. It is kept next to the new one, because older backups
    need it. If a rotation is interrupted, run this again to finish it.
    """
    log = await ctx.database.read(logs.require_log)
    if request.key is None and not _is_rotating(ctx, log, request.name):
        await key_rotation.restore_derived_key(ctx, log.origin, request.name)
    path = (
        fields.parse_path(request.key)
        if request.key is not None
        else key_rotation.find_key_path(ctx, log, request.name)
    )
    if path is None:
        raise NotFound(f"no key of agent {request.name} is on this machine", "pass its file with --key FILE")
    # Load the key first, to avoid creating a lock file for a missing key.
    await asyncio.to_thread(agent_keys.load, path, request.name, log.origin)
    await key_rotation.reinstate_old_key(ctx, log, path, request.name)
    async with key_rotation.lock_rotation(path):
        finished = await key_rotation.finish(ctx, log, path, request.name)
        if finished is not None:
            return await ctx.database.read(
                lambda tx: _describe_finished_rotation(tx, request.name, finished.public.hex(), path)
            )
        return await _rotate(ctx, log, path, request.name)


def _is_rotating(ctx: Context, log: Log, name: str) -> bool:
    path = key_rotation.find_key_path(ctx, log, name)
    return path is not None and key_rotation.has_next_key(path)


async def _rotate(ctx: Context, log: Log, path: Path, name: str) -> AgentChange:
    old = make_signer(await asyncio.to_thread(agent_keys.load, path, name, log.origin), "agent", path)
    custody = (await ctx.database.read(lambda tx: require_valid_key(tx, name, old.public))).custody
    shared = custody == "server" or await key_rotation.is_derived(ctx, log.origin, name, bytes.fromhex(old.public))
    derived = ctx.keyring.derive_key(log.origin, name, bytes.fromhex(old.public)) if shared else None
    new = make_signer(await asyncio.to_thread(agent_keys.prepare_next, path, derived), "agent", path)
    at = ctx.now()
    event_id = ctx.new_id()

    def decide(tx: Tx) -> Proposal[AgentChange]:
        old_key = require_valid_key(tx, name, old.public)
        event = KeyChanged(
            agent=name,
            at=at,
            by=old.public,
            custody=old_key.custody,
            id=event_id,
            key=new.public,
            log=log.origin,
            op="rotate",
            projects=old_key.projects,
            v=events.VERSION,
        )
        return propose(at, sign(event, old, new), "key rotated", path)

    change = await ctx.journal.commit_events(decide)
    await asyncio.to_thread(key_rotation.activate_next_key, path)
    ctx.keyring.forget()
    return change


def _describe_finished_rotation(tx: Tx, name: str, public: str, path: Path) -> AgentChange:
    key = next(key for key in list_keys(tx, name) if key.public == public)
    return build_agent_change(tx, "key rotated", name, public, path, key.since)
