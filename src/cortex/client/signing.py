"""Requests that a client signs itself, because private keys never leave its machine."""

from collections.abc import Awaitable, Callable

from msgspec import Struct

from cortex.base.request_base import Run
from cortex.client import agent_keys, resubmit
from cortex.ops.client import vote_signing
from cortex.settings import Settings
from cortex.trust.ops.agents.agents import AddAgent
from cortex.trust.ops.agents.keys import AddAgentKey, RotateAgentKey
from cortex.trust.ops.votes.ballots import CastVote, CastVotes
from cortex.trust.ops.votes.resubmit import ResubmitVotes

_SIGNERS: dict[type[Struct], Callable[..., Awaitable[Struct | None]]] = {
    CastVote: vote_signing.cast,
    CastVotes: vote_signing.cast_batch,
    AddAgent: agent_keys.add,
    AddAgentKey: agent_keys.add_key,
    RotateAgentKey: agent_keys.rotate,
    ResubmitVotes: resubmit.resubmit,
}


async def sign_and_send(settings: Settings, send: Run, request: Struct) -> Struct | None:
    """Sign and send a request. Return None, without sending it, if it involves no key on this machine."""
    return await _SIGNERS[type(request)](vote_signing.LocalSigner(settings.home, settings.agent, send), request)
