"""Requests that a client signs itself, because private keys never leave its machine."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, Literal

from msgspec import Struct, structs

from cortex.base import ids, times
from cortex.base.request_base import Run
from cortex.base.system import files, private_files
from cortex.errors import Corrupt, CortexError, Forbidden, IdConflict, Internal, NotFound, Unavailable
from cortex.ops import fields
from cortex.ops.client import vote_signing
from cortex.ops.client.vote_signing import LocalSigner
from cortex.settings import Settings
from cortex.trust.ops.agents import key_rotation, trust_level
from cortex.trust.ops.agents.agents import AddAgent, AgentView, ShowAgent
from cortex.trust.ops.agents.keys import AddAgentKey, RotateAgentKey
from cortex.trust.ops.agents.trust_level import ALL, AgentChange, Change, TrustAgent
from cortex.trust.ops.votes.ballots import CastVote, CastVotes, CountedVote
from cortex.trust.ops.votes.history_and_proofs import ProofOfVote, ProveVote, ReadVoteHistory, VoteHistory
from cortex.trust.ops.votes.log import InitVoteLog
from cortex.trust.ops.votes.resubmit import (
    ResubmitTally,
    Resubmitted,
    ResubmitVotes,
    extract_reason,
    list_ballots_in_order,
)
from cortex.trust.ops.votes.submit_event import SubmitEvent, SubmittedEvent
from cortex.trust.votes import events
from cortex.trust.votes.events import AgentRegistered, KeyChanged
from cortex.trust.votes.keys import agent_keys
from cortex.trust.votes.keys.keyring import EventSigner, make_signer, sign
from cortex.trust.votes.receipts import receipt_file
from cortex.trust.votes.receipts.comparison import HeldReceipt
from cortex.trust.votes.receipts.receipt import AgentReceipt

# Resubmission of votes to a server from local receipts. The receipts are updated afterwards.


async def resubmit_receipts(local_signer: LocalSigner, request: ResubmitVotes) -> Resubmitted | None:
    """Submit the votes that the server's log lacks. Return None if there are no local receipts to submit from."""
    if not request.receipts:
        return None
    paths = [fields.parse_path(name) for name in request.receipts]
    tally = ResubmitTally()
    present = 0
    for stored in await asyncio.to_thread(list_ballots_in_order, paths):
        proof = await _fetch_proof(local_signer, stored.receipt.id)
        if proof is not None and proof.leaf == stored.receipt.leaf:
            present += 1
        else:
            await _resubmit_ballot(local_signer, stored, tally)
    return tally.build_report(paths, present)


async def _fetch_proof(local_signer: LocalSigner, vote: str) -> ProofOfVote | None:
    try:
        proof: ProofOfVote = await local_signer.call(ProveVote(vote=vote, text=False))
    except NotFound:
        return None
    return proof


async def _resubmit_ballot(local_signer: LocalSigner, stored: HeldReceipt, tally: ResubmitTally) -> None:
    signed_ballot: Any = stored.receipt.ballot
    reason, salt = extract_reason(stored.receipt)
    try:
        ballot = CastVote(
            id=str(signed_ballot.get("fact")),
            vote=signed_ballot.get("vote"),
            ballot=signed_ballot,
            sig=stored.receipt.sig,
            reason=reason,
            salt=salt,
            allow_secret=True,  # the vote's reason already passed the secret check
        )
        counted: CountedVote = await local_signer.call(ballot)
    except Unavailable, Corrupt, Internal:
        raise  # the other ballots would fail too
    except CortexError as error:
        was_recast = isinstance(error, IdConflict) and await _was_recast(local_signer, stored.receipt)
        tally.add_skipped(stored.receipt, error, replaced=was_recast)
        return
    tally.count(counted, without_reason=signed_ballot.get("reason_digest") is not None and reason is None)
    proof = await _fetch_proof(local_signer, counted.vote_id)
    if proof is not None:
        receipt = AgentReceipt.from_leaf(proof.leaf.encode(), promise=counted.promise, proof=proof.proof)
        updated = structs.replace(receipt, reason=stored.receipt.reason, salt=stored.receipt.salt)
        await asyncio.to_thread(receipt_file.append, stored.path, updated)


async def _was_recast(local_signer: LocalSigner, receipt: AgentReceipt) -> bool:
    """Check whether the agent cast another vote on the same fact with this ballot's id."""
    cursor: str | None = None
    while True:
        page: VoteHistory = await local_signer.call(
            ReadVoteHistory(fact=str(receipt.ballot.get("fact")), cursor=cursor)
        )
        if any((vote.vote_id, vote.agent) == (receipt.id, receipt.ballot.get("agent")) for vote in page.entries):
            return True
        if page.next is None:
            return False
        cursor = page.next


# Agent signing keys that are created on this machine. The server receives only the public keys.


async def add_agent_key(local_signer: LocalSigner, request: AddAgent) -> AgentChange:
    """Register an agent whose key is on this machine. The server grants trust to it if it has the admin key."""
    log_notes: list[str] = []
    origin = await local_signer.fetch_origin()
    if origin is None:
        head = await local_signer.call(InitVoteLog())
        origin = head.origin
        log_notes = head.notes
    if request.key is not None:
        path = Path(request.key)
        key = make_signer(await asyncio.to_thread(agent_keys.import_key, path, request.name, origin), "agent", path)
        result = await _register(local_signer, request, origin, key)
    else:
        key_path = (
            Path(request.key_out)
            if request.key_out
            else agent_keys.get_agent_path(local_signer.home, origin, request.name)
        )
        async with _open_or_create_key(local_signer, key_path, request.name, origin) as key:
            result = await _register(local_signer, request, origin, key)
    result = await _grant_trust(local_signer, request, result)
    return structs.replace(result, notes=[*log_notes, *result.notes])


async def _register(local_signer: LocalSigner, request: AddAgent, origin: str, key: EventSigner) -> AgentChange:
    at = times.now()
    event = AgentRegistered(
        admin=None,
        agent=request.name,
        at=at,
        custody="agent",
        id=ids.uuid7(times.to_micros(at)),
        key=key.public,
        log=origin,
        projects=trust_level.normalize_globs(request.projects, ALL),
        trust="untrusted",
        v=events.VERSION,
    )
    return await _submit_event(local_signer, event, key)


async def _grant_trust(local_signer: LocalSigner, request: AddAgent, result: AgentChange) -> AgentChange:
    """Give the agent the requested trust level. The default is `standard`, if the server allows it."""
    if request.trust == "untrusted":
        return result
    try:
        trusted = await local_signer.call(TrustAgent(name=request.name, level=request.trust or "standard"))
    except CortexError as error:
        if request.trust is None:
            return result
        error.message = f"agent {request.name} was registered, but is still untrusted: {error.message}"
        raise
    return structs.replace(result, level=trusted.level, notes=trusted.notes)


async def add_key(local_signer: LocalSigner, request: AddAgentKey) -> AgentChange:
    agent: AgentView = await local_signer.call(ShowAgent(name=request.name))
    key_path = (
        Path(request.key) if request.key else agent_keys.get_agent_path(local_signer.home, agent.log, request.name)
    )
    if await asyncio.to_thread(files.stat_or_none, key_path) is None:
        raise Forbidden(
            f"cannot add a key: agent {request.name} has no key on this machine, and the admin key works only on the "
            "server",
            "pass one of the agent's keys with --key, or run the command on the server",
        )
    signing_key = make_signer(
        await asyncio.to_thread(agent_keys.import_key, key_path, request.name, agent.log), "agent", key_path
    )
    projects = trust_level.normalize_globs(request.projects, _get_key_projects(agent, signing_key))
    async with _open_or_create_key(local_signer, Path(request.out), request.name, agent.log) as key:
        return await _submit_event(
            local_signer, _build_key_change(agent, "add", signing_key, key, projects), signing_key, key
        )


async def rotate_agent_key(local_signer: LocalSigner, request: RotateAgentKey) -> AgentChange:
    """Replace a key on this machine with a new one. First finish any interrupted rotation."""
    agent: AgentView = await local_signer.call(ShowAgent(name=request.name))
    key_path = (
        Path(request.key) if request.key else agent_keys.get_agent_path(local_signer.home, agent.log, request.name)
    )
    if await asyncio.to_thread(files.stat_or_none, key_path) is None:
        raise NotFound(f"agent {request.name} has no key on this machine", "pass its key file with --key FILE")
    async with key_rotation.lock_rotation(key_path):
        new = make_signer(await asyncio.to_thread(agent_keys.prepare_next, key_path), "agent", key_path)
        if any(key.public == new.public for key in agent.keys):
            await asyncio.to_thread(key_rotation.activate_next_key, key_path)
            new = make_signer(await asyncio.to_thread(agent_keys.prepare_next, key_path), "agent", key_path)
        old = make_signer(
            await asyncio.to_thread(agent_keys.load, key_path, request.name, agent.log), "agent", key_path
        )
        result = await _submit_event(
            local_signer, _build_key_change(agent, "rotate", old, new, _get_key_projects(agent, old)), old, new
        )
        await asyncio.to_thread(key_rotation.activate_next_key, key_path)
    return result


def _get_key_projects(agent: AgentView, key: EventSigner) -> list[str]:
    return next((agent_key.projects for agent_key in agent.keys if agent_key.public == key.public), ALL)


def _build_key_change(
    agent: AgentView, op: Literal["add", "rotate"], signing_key: EventSigner, key: EventSigner, projects: list[str]
) -> KeyChanged:
    at = times.now()
    return KeyChanged(
        agent=agent.name,
        at=at,
        by=signing_key.public,
        custody="agent",
        id=ids.uuid7(times.to_micros(at)),
        key=key.public,
        log=agent.log,
        op=op,
        projects=projects,
        v=events.VERSION,
    )


async def _submit_event(
    local_signer: LocalSigner, event: AgentRegistered | KeyChanged, *keys: EventSigner
) -> AgentChange:
    """Sign an event with `keys` and submit it. The last of `keys` is the new key."""
    sigs = [sig.hex() for sig in sign(event, *keys).sigs]
    change: Change = "registered"
    if isinstance(event, KeyChanged):
        change = "key added" if event.op == "add" else "key rotated"
    kind: Literal["agent", "key"] = "agent" if isinstance(event, AgentRegistered) else "key"
    submitted: SubmittedEvent = await local_signer.call(SubmitEvent(kind=kind, event=structs.asdict(event), sigs=sigs))
    agent: AgentView = await local_signer.call(ShowAgent(name=event.agent))
    return AgentChange(
        change=change,
        agent=event.agent,
        level=agent.level,
        public=event.key,
        custody="agent",
        projects=event.projects or [],
        key_path=str(keys[-1].path),
        entry=submitted.entry,
        hash=submitted.hash,
        at=submitted.at,
        origin=submitted.origin,
        notes=trust_level.build_change_notes(change, event.agent, agent.level, valid=True),
    )


@asynccontextmanager
async def _open_or_create_key(
    local_signer: LocalSigner, path: Path, name: str, origin: str
) -> AsyncIterator[EventSigner]:
    """Yield the key in `path`, creating it if needed. If the server rejects a new key, delete its file."""
    folder = agent_keys.get_agent_path(local_signer.home, origin, name).parent
    await asyncio.to_thread(private_files.make_folder, folder)
    async with key_rotation.lock_rotation(folder / "new"):
        existed = await asyncio.to_thread(files.stat_or_none, path) is not None
        key = make_signer(await asyncio.to_thread(agent_keys.make, path, name, origin), "agent", path)
        try:
            yield key
        except Unavailable:
            raise  # keep the key, since it may have reached the log
        except CortexError:
            if not existed:
                await asyncio.to_thread(path.unlink, missing_ok=True)
            raise


_SIGNERS: dict[type[Struct], Callable[..., Awaitable[Struct | None]]] = {
    CastVote: vote_signing.cast,
    CastVotes: vote_signing.cast_batch,
    AddAgent: add_agent_key,
    AddAgentKey: add_key,
    RotateAgentKey: rotate_agent_key,
    ResubmitVotes: resubmit_receipts,
}


async def sign_and_send(settings: Settings, send: Run, request: Struct) -> Struct | None:
    """Sign and send a request. Return None, without sending it, if it involves no key on this machine."""
    return await _SIGNERS[type(request)](vote_signing.LocalSigner(settings.home, settings.agent, send), request)
