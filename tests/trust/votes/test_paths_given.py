"""Vote requests refuse invalid paths before anything is written."""

import pytest

from cortex.errors import Invalid
from cortex.trust.ops.agents.agents import AddAgent
from cortex.trust.ops.agents.keys import AddAgentKey, RotateAgentKey
from cortex.trust.ops.ledger.verify_external import VerifyExternal
from cortex.trust.ops.votes.ballots import CastVote
from cortex.trust.ops.votes.exports import ExportVotes
from cortex.trust.ops.votes.history_and_proofs import ProveVote
from cortex.trust.ops.votes.log import MakeVoteCheckpoint, VerifyVotes
from cortex.trust.ops.votes.resubmit import ResubmitVotes
from memory_harness import Memory


@pytest.mark.parametrize("path", [f"a{chr(code)}b" for code in (0, 0xD800, 0xDCFF)])
def test_invalid_path_is_refused_in_every_request(memory: Memory, path: str) -> None:
    fact = memory.store("one")
    cast = memory.call(CastVote(id=fact.id, vote=1))
    size = memory.call(MakeVoteCheckpoint()).size

    for request in (
        CastVote(id=fact.id, vote=-1, key=path),
        AddAgent(name="ann", key=path),
        AddAgent(name="ann", key_out=path),
        AddAgentKey(name="tester", out=path),
        RotateAgentKey(name="tester", key=path),
        VerifyVotes(receipts=[path]),
        ResubmitVotes(receipts=[path]),
        ExportVotes(path=path),
        ProveVote(vote=str(cast.entry), output=path),
        VerifyExternal(path=path),
        VerifyExternal(path=str(memory.path), receipts=[path]),
    ):
        with pytest.raises(Invalid, match="invalid path"):
            memory.call(request)

    assert size == memory.call(MakeVoteCheckpoint()).size
