"""The renderers of all responses other than facts, by response type."""

from collections.abc import Callable, Iterable, Iterator
from typing import Any

from msgspec import Struct

from cortex.base.ids import short
from cortex.base.plurals import counted
from cortex.base.quoting import abridge
from cortex.cli.output import (
    activity,
    api_keys,
    audit,
    cluster,
    conflicts,
    facts,
    graph,
    hub,
    imports,
    ledger,
    reports,
    review,
    votes,
)
from cortex.cli.terminal import Screen, one_line
from cortex.ledger.findings import Verification
from cortex.memory.prompts.selection import HookFacts
from cortex.ops.activity.model import Activity
from cortex.ops.agents.admin_key import AdminChange, AdminStatus
from cortex.ops.agents.agents import AgentList, AgentView
from cortex.ops.agents.trust_level import AgentChange
from cortex.ops.cluster.check import ClusterCheck
from cortex.ops.cluster.conflicts import ConflictList, SettledConflict
from cortex.ops.cluster.rejoin import Rejoined
from cortex.ops.facts.audit import AuditReport
from cortex.ops.facts.forget_many import ForgottenFacts
from cortex.ops.facts.graph import EntityList, EntityPath, Neighbourhood
from cortex.ops.facts.retract_many import RetractedFacts
from cortex.ops.ledger.ledger import ExportedLedger, LedgerHead, LedgerHistory, ProofOfFact
from cortex.ops.ledger.verify_external import ExternalReport
from cortex.ops.node.api_keys import ApiKey, ApiKeys, NewApiKey
from cortex.ops.node.database_file import Initialized
from cortex.ops.node.doctor import Diagnosis
from cortex.ops.node.health import Health
from cortex.ops.node_state.cluster import ClusterNodes, ClusterStatus, JoinToken, MembershipChange
from cortex.ops.private.sharing import SharedFacts
from cortex.ops.review.model import ReviewOutcome, ReviewQueue
from cortex.ops.sync.hub import HubSynced
from cortex.ops.sync.hub_status import HubStatus
from cortex.ops.transfer.documents import ImportedDocuments
from cortex.ops.transfer.import_files import ImportReport
from cortex.ops.verification.run import VotesReport
from cortex.ops.votes.ballots import CountedVote, CountedVotes
from cortex.ops.votes.exports import ExportedVotes, VoteExports
from cortex.ops.votes.fact_votes import FactVotes
from cortex.ops.votes.history_and_proofs import ProofOfVote, VoteHistory
from cortex.ops.votes.log import VoteLogHead
from cortex.ops.votes.policies import ClockConfirmed, PolicyView
from cortex.ops.votes.resolve import Resolution
from cortex.ops.votes.resubmit import Resubmitted
from cortex.ops.votes.submit_event import SubmittedEvent

_PREVIEW_CHARS = 300
_SHARED_CHARS = 70


def _render_hook_facts(selected: HookFacts, screen: Screen) -> Iterator[str]:
    for fact in selected.facts:
        yield f"{short(fact.id)}  {one_line(selected.passages.get(fact.id, fact.content))}"
    if not selected.facts:
        yield "a hook would add nothing"
    for note in selected.notes:
        yield f"note: {one_line(note)}"


def _render_removed(result: ForgottenFacts | RetractedFacts, screen: Screen) -> Iterator[str]:
    """List the newest selected facts, unless they were erased, and the number removed."""
    for fact in result.newest:
        yield from facts.wrap_fact(fact, screen, _PREVIEW_CHARS)
    if result.newest and (more := result.facts - len(result.newest)):
        yield f"and {more:,} more"
    if not result.facts:
        yield "no matching facts"
    elif result.state == "retracted":
        yield f"{counted(result.facts, 'fact')} retracted"
    elif isinstance(result, ForgottenFacts) and result.state != "preview":
        yield f"{counted(result.facts, 'fact')} forgotten ({result.state})"
    if result.note:
        yield one_line(result.note)


def _render_shared(result: SharedFacts, _screen: Screen) -> Iterator[str]:
    for fact in result.facts:
        yield f"shared  {short(fact.private_id)} as {short(fact.id)}  {one_line(abridge(fact.content, _SHARED_CHARS))}"


RENDERERS: dict[type[Struct], Callable[[Any, Screen], Iterable[str]]] = {
    HookFacts: _render_hook_facts,
    ForgottenFacts: _render_removed,
    RetractedFacts: _render_removed,
    ReviewQueue: review.format_queue,
    ReviewOutcome: review.format_outcome,
    EntityList: graph.entities,
    Neighbourhood: graph.neighbourhood,
    EntityPath: graph.path,
    Activity: activity.render_activity,
    Diagnosis: reports.diagnosis,
    Health: reports.health,
    SharedFacts: _render_shared,
    ImportReport: imports.imported,
    ImportedDocuments: reports.documents,
    AuditReport: audit.report,
    Verification: ledger.verification,
    Initialized: ledger.initialized,
    LedgerHead: ledger.head,
    ProofOfFact: ledger.proof,
    ExportedLedger: ledger.exported,
    LedgerHistory: ledger.history,
    ExternalReport: ledger.external,
    VotesReport: ledger.render_votes_verification,
    VoteLogHead: ledger.head,
    ProofOfVote: ledger.proof,
    ExportedVotes: ledger.exported,
    VoteExports: ledger.render_vote_exports,
    VoteHistory: ledger.render_vote_history,
    Resubmitted: ledger.resubmitted,
    CountedVote: votes.vote_result,
    CountedVotes: votes.counted_batch,
    FactVotes: votes.votes,
    Resolution: votes.resolution,
    AgentList: votes.agents,
    AgentView: votes.agent,
    AgentChange: votes.changed,
    SubmittedEvent: votes.submitted,
    AdminStatus: votes.admin,
    AdminChange: votes.admin_changed,
    PolicyView: votes.policy,
    ClockConfirmed: votes.clock,
    ClusterStatus: cluster.render_status,
    ClusterNodes: cluster.render_nodes,
    JoinToken: cluster.render_token,
    MembershipChange: cluster.render_change,
    HubStatus: hub.render_status,
    HubSynced: hub.render_synced,
    ConflictList: conflicts.render_conflicts,
    SettledConflict: conflicts.render_settled,
    ClusterCheck: conflicts.render_check,
    Rejoined: conflicts.render_rejoined,
    NewApiKey: api_keys.created,
    ApiKeys: api_keys.listed,
    ApiKey: api_keys.revoked,
}
