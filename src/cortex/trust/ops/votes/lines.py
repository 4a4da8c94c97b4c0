"""Text about votes, shared by the command line and MCP. Each adds its own layout and escaping."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

if TYPE_CHECKING:  # `cortex show` uses this module, and starts faster without these imports
    from cortex.trust.ops.votes.ballots import CountedVote
    from cortex.trust.ops.votes.fact_votes import FactVotes, ShownVote
    from cortex.trust.ops.votes.tally import Tally

_CUSTODY = {"server": "custody server", "both": "custody agent and server"}


def describe_vote(vote: int | None) -> str:
    return f"voted {vote:+d}" if vote else "withdrew its vote"


def describe_custody(custody: str | None, separator: str = ", ") -> str:
    """Return a note if the server holds the agent's signing key. An agent with its own key gets none."""
    return separator + _CUSTODY[custody] if custody in _CUSTODY else ""


def describe_weight(vote: CountedVote | ShownVote) -> str:
    if vote.vote == 0:
        return "no longer counts"
    if vote.why_zero is not None:
        return f"weight 0: {vote.why_zero}"
    return f"weight {vote.weight:.3f} (contributes {vote.contribution:+.3f})"


def describe_verdict(tally: Tally) -> str:
    resolved = " (resolved)" if tally.resolved else ""
    # The linear rule does not use the sum of the weights.
    total = "" if tally.rule == "linear" else f"  sum {tally.sigma:+.3f}"
    return f"score {tally.consensus_score:.2f}  verdict {tally.verdict}{resolved}{total}"


def list_pending(missing: list[str], due: str | None = None) -> Iterator[str]:
    """Yield what is still missing for a verdict, and when the verdict will affect the voters' reputation."""
    if missing:
        yield f"still missing: {'; '.join(missing)}"
    if due is not None:
        yield f"if the verdict holds, it affects the voters' reputation at {due}"


def list_omissions(page: FactVotes, more_hint: str) -> Iterator[str]:
    """Yield the lines below a list of votes. `more_hint` says how to get the rest of a long list."""
    if not page.votes:
        yield "  no votes on this revision" if page.earlier else "  no votes yet"
    if page.more:
        yield f"and {page.more:,} more: {more_hint}"
    if page.earlier:
        yield f"votes on earlier revisions, which do not count: {page.earlier:,}"
