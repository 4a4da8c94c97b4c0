"""The renderers of all responses other than facts, by response type."""

from collections.abc import Callable, Iterable, Iterator
from typing import Any

from msgspec import Struct

from cortex.admin.database_file import Initialized
from cortex.admin.doctor import Diagnosis
from cortex.admin.health import Health
from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.base.quoting import abridge
from cortex.cli.output import (
    activity,
    audit,
    cluster,
    facts,
    graph,
    imports,
    ledger,
    people,
    project_policy,
    reports,
    review,
    votes,
)
from cortex.cli.terminal import Screen, one_line
from cortex.documents.imports.documents import ImportedDocuments
from cortex.documents.imports.import_files import ImportReport
from cortex.ledger.findings import Verification
from cortex.memory.ops.erasure.requests import ForgottenFacts
from cortex.memory.ops.facts.audit import AuditReport
from cortex.memory.ops.facts.graph import EntityList, EntityPath, Neighbourhood
from cortex.memory.ops.facts.project_includes import ProjectInclude
from cortex.memory.ops.facts.retract_many import RetractedFacts
from cortex.memory.ops.facts.share_request import SharedFacts
from cortex.memory.ops.review.model import ReviewOutcome, ReviewQueue
from cortex.memory.prompts.hook_query import HookFacts
from cortex.memory.recall.ranks import find_document
from cortex.sessions.ops.activity.model import Activity
from cortex.sync.ops.cluster.conflicts import ConflictList, SettledConflict
from cortex.sync.ops.cluster.peer_probes import ClusterCheck, Rejoined
from cortex.sync.ops.hub.hub import HubSynced
from cortex.sync.ops.hub.hub_status import HubStatus
from cortex.sync.ops.hub.skipping import AdmittedEntries
from cortex.sync.ops.subscriptions.operations import Subscribed, Unsubscribed
from cortex.sync.state.cluster import ClusterNodes, ClusterStatus, JoinToken, MembershipChange
from cortex.trust.ops.admission.project_policy import ProjectPolicy
from cortex.trust.ops.agents.admin_key import AdminChange, AdminStatus
from cortex.trust.ops.agents.agents import AgentList, AgentView
from cortex.trust.ops.agents.trust_level import AgentChange
from cortex.trust.ops.ledger.ledger import ExportedLedger, LedgerHead, LedgerHistory, ProofOfFact
from cortex.trust.ops.ledger.verify_external import ExternalReport
from cortex.trust.ops.people.api_keys import ApiKey, ApiKeys, NewApiKey
from cortex.trust.ops.people.people import People, Person, RemovedPerson
from cortex.trust.ops.people.people_adding import AddedPerson
from cortex.trust.ops.people.roles import ChangedRole
from cortex.trust.ops.verification.run import VotesReport
from cortex.trust.ops.votes.ballots import CountedVote, CountedVotes
from cortex.trust.ops.votes.exports import ExportedVotes, VoteExports
from cortex.trust.ops.votes.fact_votes import FactVotes
from cortex.trust.ops.votes.history_and_proofs import ProofOfVote, VoteHistory
from cortex.trust.ops.votes.log import VoteLogHead
from cortex.trust.ops.votes.policies import ClockConfirmed, PolicyView
from cortex.trust.ops.votes.resolve import Resolution
from cortex.trust.ops.votes.resubmit import Resubmitted
from cortex.trust.ops.votes.submit_event import SubmittedEvent

_PREVIEW_CHARS = 300
_SHARED_CHARS = 70


def _render_hook_facts(selected: HookFacts, screen: Screen) -> Iterator[str]:
    for fact in selected.facts:
        place = f"{one_line(document)}  " if (document := find_document(fact)) else ""
        yield f"{shorten_id(fact.id)}  {place}{one_line(selected.passages.get(fact.id, fact.content))}"
    if not selected.facts:
        yield "a hook would add no facts"
    for note in selected.notes:
        yield f"note: {one_line(note)}"


def render_copies(preview: ForgottenFacts, screen: Screen) -> Iterator[str]:
    for heading, copies in (("erased too:", preview.derived), ("these lose the sentence:", preview.masked)):
        if copies:
            yield heading
        for fact in copies:
            yield from facts.wrap_fact(fact, screen, _PREVIEW_CHARS)


def _render_removed(result: ForgottenFacts | RetractedFacts, screen: Screen) -> Iterator[str]:
    """List the newest selected facts (unless they were erased), then the number of facts removed."""
    for fact in result.newest:
        yield from facts.wrap_fact(fact, screen, _PREVIEW_CHARS)
    if result.newest and (more := result.facts - len(result.newest)):
        yield f"and {more:,} more"
    if isinstance(result, ForgottenFacts):
        yield from render_copies(result, screen)
    if not result.facts:
        yield "no matching facts"
    elif result.state == "retracted":
        yield f"{format_count(result.facts, 'fact')} retracted"
    elif isinstance(result, ForgottenFacts) and result.state != "preview":
        yield f"{format_count(result.facts, 'fact')} forgotten ({result.state})"
    if isinstance(result, ForgottenFacts) and result.file_versions:
        yield f"file versions {'to erase' if result.state == 'preview' else 'erased'} (the files on disk stay):"
        yield from (f"  {one_line(name)}" for name in result.file_versions)
    if isinstance(result, ForgottenFacts) and result.file_versions_left:
        yield "these may be the only copies, and stay until you run `cortex vfs forget` or `cortex workspace delete`:"
        yield from (f"  {one_line(name)}" for name in result.file_versions_left)
    if result.note:
        yield one_line(result.note)


def _render_shared(result: SharedFacts, _screen: Screen) -> Iterator[str]:
    for fact in result.facts:
        yield (
            f"shared  {shorten_id(fact.private_id)} as {shorten_id(fact.id)}  "
            f"{one_line(abridge(fact.content, _SHARED_CHARS))}"
        )
        if fact.pinned:
            yield "  it is pinned, so it comes first in everyone's briefings"
        yield from (f"  {one_line(note)}" for note in fact.notes)


RENDERERS: dict[type[Struct], Callable[[Any, Screen], Iterable[str]]] = {
    HookFacts: _render_hook_facts,
    ForgottenFacts: _render_removed,
    RetractedFacts: _render_removed,
    ReviewQueue: review.format_queue,
    ReviewOutcome: review.format_outcome,
    EntityList: graph.render_entities,
    Neighbourhood: graph.render_neighbourhood,
    EntityPath: graph.render_path,
    Activity: activity.render_activity,
    Diagnosis: reports.render_diagnosis,
    Health: reports.render_health,
    SharedFacts: _render_shared,
    ImportReport: imports.render_import,
    ImportedDocuments: reports.render_documents,
    AuditReport: audit.render_audit,
    Verification: ledger.render_verification,
    Initialized: ledger.render_initialized,
    LedgerHead: ledger.render_head,
    ProofOfFact: ledger.render_proof,
    ExportedLedger: ledger.render_export,
    LedgerHistory: ledger.render_history,
    ExternalReport: ledger.render_external_report,
    VotesReport: ledger.render_votes_verification,
    VoteLogHead: ledger.render_head,
    ProofOfVote: ledger.render_proof,
    ExportedVotes: ledger.render_export,
    VoteExports: ledger.render_vote_exports,
    VoteHistory: ledger.render_vote_history,
    Resubmitted: ledger.render_resubmitted,
    CountedVote: votes.render_vote,
    CountedVotes: votes.render_vote_batch,
    FactVotes: votes.render_fact_votes,
    Resolution: votes.render_resolution,
    AgentList: votes.render_agents,
    AgentView: votes.render_agent,
    AgentChange: votes.render_agent_change,
    SubmittedEvent: votes.render_submitted_event,
    AdminStatus: votes.render_admin_status,
    AdminChange: votes.render_admin_change,
    PolicyView: votes.render_policy,
    ProjectInclude: project_policy.render_include,
    ProjectPolicy: project_policy.render_policy,
    Subscribed: cluster.render_subscribed,
    Unsubscribed: cluster.render_unsubscribed,
    ClockConfirmed: votes.render_clock_confirmation,
    ClusterStatus: cluster.render_status,
    ClusterNodes: cluster.render_nodes,
    JoinToken: cluster.render_token,
    MembershipChange: cluster.render_change,
    HubStatus: cluster.render_hub_status,
    HubSynced: cluster.render_synced,
    AdmittedEntries: cluster.render_admitted,
    ConflictList: cluster.render_conflicts,
    SettledConflict: cluster.render_settled,
    ClusterCheck: cluster.render_check,
    Rejoined: cluster.render_rejoined,
    NewApiKey: people.render_new_key,
    ApiKeys: people.render_keys,
    ApiKey: people.render_changed_key,
    AddedPerson: people.render_added_person,
    ChangedRole: people.render_changed_role,
    People: people.render_people,
    Person: people.render_person,
    RemovedPerson: people.render_removed_person,
}
