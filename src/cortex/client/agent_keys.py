"""Keys of agents that are made on this machine for a node: it learns their public halves alone."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Literal

from msgspec import structs

from cortex.base import ids, times
from cortex.base.system import files, private_files
from cortex.errors import CortexError, Forbidden, NotFound, Unavailable
from cortex.ops.agents import key_rotation, trust_level
from cortex.ops.agents.agents import AddAgent, AgentView, ShowAgent
from cortex.ops.agents.keys import AddAgentKey, RotateAgentKey
from cortex.ops.agents.trust_level import ALL, AgentChange, Change, TrustAgent
from cortex.ops.client.vote_signing import LocalSigner
from cortex.ops.votes.log import InitVoteLog
from cortex.ops.votes.submit_event import SubmitEvent, SubmittedEvent
from cortex.votes import events
from cortex.votes.events import AgentRegistered, KeyChanged
from cortex.votes.keys import agent_keys
from cortex.votes.keys.keyring import EventSigner, sign, signer


async def add(here: LocalSigner, request: AddAgent) -> AgentChange:
    """Register an agent with a key of this machine. Its trust is given by the node, where that has the admin key."""
    began: list[str] = []
    origin = await here.origin()
    if origin is None:
        head = await here.call(InitVoteLog())
        origin, began = head.origin, head.notes
    if request.key is not None:
        path = Path(request.key)
        key = signer(await asyncio.to_thread(agent_keys.import_key, path, request.name, origin), "agent", path)
        done = await _register(here, request, origin, key)
    else:
        place = Path(request.key_out) if request.key_out else agent_keys.agent_path(here.home, origin, request.name)
        async with _made(here, place, request.name, origin) as key:
            done = await _register(here, request, origin, key)
    done = await _vouched(here, request, done)
    return structs.replace(done, notes=[*began, *done.notes])


async def _register(here: LocalSigner, request: AddAgent, origin: str, key: EventSigner) -> AgentChange:
    at = times.now()
    event = AgentRegistered(
        admin=None,
        agent=request.name,
        at=at,
        custody="agent",
        id=ids.uuid7(times.micros(at)),
        key=key.public,
        log=origin,
        projects=trust_level.globs(request.projects, ALL),
        trust="untrusted",
        v=events.VERSION,
    )
    return await _submitted(here, event, key)


async def _vouched(here: LocalSigner, request: AddAgent, done: AgentChange) -> AgentChange:
    """The agent with the trust that was asked for, or with what the node gives by itself."""
    if request.trust == "untrusted":
        return done
    try:
        trusted = await here.call(TrustAgent(name=request.name, level=request.trust or "standard"))
    except CortexError as error:
        if request.trust is None:
            return done
        error.message = f"agent {request.name} was registered, untrusted: {error.message}"
        raise
    return structs.replace(done, level=trusted.level, notes=trusted.notes)


async def add_key(here: LocalSigner, request: AddAgentKey) -> AgentChange:
    """Make another key for an agent, signed by one that it has here."""
    shown: AgentView = await here.call(ShowAgent(name=request.name))
    place = Path(request.key) if request.key else agent_keys.agent_path(here.home, shown.log, request.name)
    if await asyncio.to_thread(files.stat_or_none, place) is None:
        raise Forbidden(
            f"no key of agent {request.name} is on this machine, and the admin key signs on the node's alone",
            "give the file of one with --key, or run it where the node is",
        )
    by = signer(await asyncio.to_thread(agent_keys.import_key, place, request.name, shown.log), "agent", place)
    projects = trust_level.globs(request.projects, _projects(shown, by))
    async with _made(here, Path(request.out), request.name, shown.log) as key:
        return await _submitted(here, _change(shown, "add", by, key, projects), by, key)


async def rotate(here: LocalSigner, request: RotateAgentKey) -> AgentChange:
    """Put a new key in the place of one on this machine. What was interrupted before is finished first."""
    shown: AgentView = await here.call(ShowAgent(name=request.name))
    place = Path(request.key) if request.key else agent_keys.agent_path(here.home, shown.log, request.name)
    if await asyncio.to_thread(files.stat_or_none, place) is None:
        raise NotFound(f"no key of agent {request.name} is on this machine", "give its file with --key FILE")
    async with key_rotation.rotation_lock(place):
        new = signer(await asyncio.to_thread(agent_keys.prepare_next, place), "agent", place)
        if any(key.public == new.public for key in shown.keys):
            await asyncio.to_thread(key_rotation.activate_next_key, place)
            new = signer(await asyncio.to_thread(agent_keys.prepare_next, place), "agent", place)
        old = signer(await asyncio.to_thread(agent_keys.load, place, request.name, shown.log), "agent", place)
        done = await _submitted(here, _change(shown, "rotate", old, new, _projects(shown, old)), old, new)
        await asyncio.to_thread(key_rotation.activate_next_key, place)
    return done


def _projects(shown: AgentView, key: EventSigner) -> list[str]:
    """The projects that a key of an agent votes in."""
    return next((held.projects for held in shown.keys if held.public == key.public), ALL)


def _change(
    shown: AgentView, op: Literal["add", "rotate"], by: EventSigner, key: EventSigner, projects: list[str]
) -> KeyChanged:
    at = times.now()
    return KeyChanged(
        agent=shown.name,
        at=at,
        by=by.public,
        custody="agent",
        id=ids.uuid7(times.micros(at)),
        key=key.public,
        log=shown.log,
        op=op,
        projects=projects,
        v=events.VERSION,
    )


async def _submitted(here: LocalSigner, event: AgentRegistered | KeyChanged, *keys: EventSigner) -> AgentChange:
    """Hand an event over, signed by `keys`, the last of which is new."""
    sigs = [sig.hex() for sig in sign(event, *keys).sigs]
    change: Change = "registered"
    if isinstance(event, KeyChanged):
        change = "key added" if event.op == "add" else "key rotated"
    kind: Literal["agent", "key"] = "agent" if isinstance(event, AgentRegistered) else "key"
    told: SubmittedEvent = await here.call(SubmitEvent(kind=kind, event=structs.asdict(event), sigs=sigs))
    shown: AgentView = await here.call(ShowAgent(name=event.agent))
    return AgentChange(
        change=change,
        agent=event.agent,
        level=shown.level,
        public=event.key,
        custody="agent",
        projects=event.projects or [],
        key_path=str(keys[-1].path),
        entry=told.entry,
        hash=told.hash,
        at=told.at,
        origin=told.origin,
        notes=trust_level.change_notes(change, event.agent, shown.level, valid=True),
    )


@asynccontextmanager
async def _made(here: LocalSigner, path: Path, name: str, origin: str) -> AsyncIterator[EventSigner]:
    """A key in the file `path`, made if there is none. Where the node refuses it, a new one is removed."""
    folder = agent_keys.agent_path(here.home, origin, name).parent
    await asyncio.to_thread(private_files.make_folder, folder)
    async with key_rotation.rotation_lock(folder / "new"):
        left = await asyncio.to_thread(files.stat_or_none, path) is not None
        key = signer(await asyncio.to_thread(agent_keys.make, path, name, origin), "agent", path)
        try:
            yield key
        except Unavailable:
            raise  # nobody knows whether it is in the log
        except CortexError:
            if not left:
                await asyncio.to_thread(path.unlink, missing_ok=True)
            raise
