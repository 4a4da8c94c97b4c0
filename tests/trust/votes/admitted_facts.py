"""A fact that was voted on as a proposal, and then admitted."""

from cortex.memory.ops.facts.read import ShowFact
from cortex.memory.ops.facts.write import StoreFact
from cortex.memory.ops.review.model import DecideReview, ListReview
from cortex.trust.ops.admission.project_policy import SetProject
from cortex.trust.ops.votes.ballots import CastVote
from memory_harness import Memory


def admit_voted_proposal(memory: Memory, voter: str) -> tuple[str, str]:
    """Return the fact's id, and the digest of the revision that has the vote."""
    memory.call(SetProject(project="work", admit="reviewed", yes=True))
    proposal = memory.call(StoreFact(content="Invoices leave on the 3rd"), actor="codex", face="mcp")
    digest = memory.call(ShowFact(id=proposal.id)).entry.digest
    memory.call(CastVote(id=proposal.id, vote=1), actor=voter)
    [item] = memory.call(ListReview(kinds=["unconfirmed"])).items
    assert memory.call(DecideReview(items=[item.id], action="accept")).ok
    assert memory.call(ShowFact(id=proposal.id)).entry.digest != digest
    return proposal.id, digest
