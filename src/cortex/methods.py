"""The friendly Python methods, one for each operation; made by `make methods` from the operations."""

from datetime import datetime
from typing import TYPE_CHECKING, Any, Literal, TypeVar

from msgspec import Struct

from cortex.ledger.findings import Verification
from cortex.memory.graph.traversal import EntitySummary
from cortex.memory.model import ChangedFact, Fact, ForgetReceipt, StoredFact, WrittenFact
from cortex.memory.prompts.selection import HookFacts
from cortex.memory.recall.briefings import Briefing
from cortex.memory.search.search import Hit
from cortex.ops.activity.model import Activity, ListActivity, LookUpToldFacts, ToldFacts, ToldRevision
from cortex.ops.agents.admin_key import AdminChange, AdminStatus, LockAdmin, RotateAdmin, ShowAdmin, UnlockAdmin
from cortex.ops.agents.agents import AddAgent, AgentList, AgentView, ListAgents, ShowAgent
from cortex.ops.agents.history import AgentHistory, ReadAgentHistory
from cortex.ops.agents.keys import AddAgentKey, RotateAgentKey
from cortex.ops.agents.trust_level import AgentChange, RevokeAgent, TrustAgent
from cortex.ops.catalog import BY_NAME
from cortex.ops.cluster.check import CheckCluster, ClusterCheck
from cortex.ops.cluster.conflicts import ConflictList, ListConflicts, SettleConflict, SettledConflict
from cortex.ops.cluster.membership import CreateJoinToken, InitCluster, JoinCluster, LeaveCluster
from cortex.ops.cluster.rejoin import RejoinCluster, Rejoined
from cortex.ops.cluster.status import ListClusterNodes, ReadClusterStatus
from cortex.ops.facts.audit import AuditFacts, AuditReport
from cortex.ops.facts.day_counts import CountDays, DayCounts
from cortex.ops.facts.forget_many import DeleteProject, ForgetFacts, ForgetTagged, ForgottenFacts
from cortex.ops.facts.graph import EntityPath, FindPath, ListEntities, Neighbourhood, RelateEntities, ShowGraph
from cortex.ops.facts.pin import PinFact, PinResult, UnpinFact
from cortex.ops.facts.projects import ListProjects, ProjectSummary, RenameProject
from cortex.ops.facts.read import FactHistory, FactView, ListFacts, ReadHistory, ShowFact
from cortex.ops.facts.retract_many import RetractedFacts, RetractFacts
from cortex.ops.facts.write import ForgetFact, NewFact, RetractFact, ReviseFact, StoredFacts, StoreFact, StoreFacts
from cortex.ops.ledger.checkpoints import CheckpointList, ListCheckpoints
from cortex.ops.ledger.ledger import (
    AcceptLedger,
    ExportedLedger,
    ExportLedger,
    LedgerHead,
    LedgerHistory,
    MakeCheckpoint,
    ProofOfFact,
    ProveFact,
    ReadLedgerHistory,
    VerifyLedger,
)
from cortex.ops.ledger.verify_external import ExternalReport, VerifyExternal
from cortex.ops.node.api_keys import ApiKey, ApiKeys, CreateKey, ListKeys, NewApiKey, RevokeKey
from cortex.ops.node.database_file import (
    BackedUp,
    Backup,
    Initialized,
    InitNode,
    ReadStatus,
    Reindex,
    Reindexed,
    Status,
)
from cortex.ops.node.doctor import Diagnose, Diagnosis
from cortex.ops.node.edge import EdgeHealth, EdgeMetrics, InvalidateCache, Invalidated, ReadEdgeHealth, ReadEdgeMetrics
from cortex.ops.node.health import Health, ReadHealth
from cortex.ops.node_state.cluster import ClusterNodes, ClusterStatus, JoinToken, MembershipChange
from cortex.ops.node_state.hub_state import HubInfo
from cortex.ops.operation import Request
from cortex.ops.private.enable import EnablePrivate, PrivateFile
from cortex.ops.private.sharing import SharedFacts, SharePrivate
from cortex.ops.review.model import DecideReview, ListReview, ProposeReview, ReviewOutcome, ReviewQueue, UndoReview
from cortex.ops.search.embed import Embedded, EmbedFacts
from cortex.ops.search.hook_facts import SelectHookFacts
from cortex.ops.search.model import ModelStatus, PulledModel, PullModel, ReadModelStatus
from cortex.ops.search.recall import Recall
from cortex.ops.search.search import SearchFacts
from cortex.ops.sync.admit import AdmitEntries, AdmittedEntries
from cortex.ops.sync.hub import HubSynced, ReadHubInfo, ReadHubStatus, SetHub, SyncHub, UnsetHub
from cortex.ops.sync.hub_status import HubStatus
from cortex.ops.sync.repair_clock import RepairClock, RepairedClock
from cortex.ops.sync.verdicts import HubVerdicts, ListHubVerdicts
from cortex.ops.transfer.documents import EndDocuments, ImportedDocuments, ListDocuments
from cortex.ops.transfer.export import ExportFacts, ExportReport
from cortex.ops.transfer.import_request import ImportFiles, ImportReport
from cortex.ops.verification.run import VotesReport
from cortex.ops.votes.ballots import CastVote, CastVotes, CountedVote, CountedVotes
from cortex.ops.votes.exports import ExportedVotes, ExportVotes, ListVoteExports, VoteExports
from cortex.ops.votes.fact_votes import FactVotes, ReadVotes
from cortex.ops.votes.history_and_proofs import ProofOfVote, ProveVote, ReadVoteHistory, VoteHistory
from cortex.ops.votes.log import AcceptVotes, InitVoteLog, MakeVoteCheckpoint, VerifyVotes, VoteLogHead
from cortex.ops.votes.policies import ClockConfirmed, ConfirmClock, PolicyView, SetPolicy
from cortex.ops.votes.resolve import Resolution, ResolveFact
from cortex.ops.votes.resubmit import Resubmitted, ResubmitVotes
from cortex.ops.votes.submit_event import SubmitEvent, SubmittedEvent
from cortex.ops.votes.vote_checker import NewVote

if TYPE_CHECKING:  # code memory is imported when one of its methods is called
    from cortex.code.answers.results import (
        CallReport,
        CodeGraph,
        CodeMap,
        CycleReport,
        DependencyReport,
        PathReport,
        TypeHierarchy,
        UnitListing,
        UnusedReport,
    )
    from cortex.code.commands.model import CommandRun, CommandRuns, WorkspaceCommands
    from cortex.code.flush.model import FlushReport, ResolvedFlush
    from cortex.code.locks.jobs import LockList, ReleasedLocks, TakenLock
    from cortex.code.model import IndexStatus, WorkspaceDeleted, WorkspaceDetails, WorkspaceList, WorkspaceVerification
    from cortex.code.search.jobs import CodeHits, EmbeddedTree
    from cortex.code.sessions.results import (
        SessionChanges,
        SessionCleanup,
        SessionDetails,
        SessionList,
        SessionMerge,
        SessionResolved,
        SessionStep,
    )
    from cortex.code.vfs.results import (
        ChangedFiles,
        CopiedTree,
        DroppedTree,
        FileContent,
        FileDifferences,
        FileHistory,
        FolderItems,
        ForgottenVersions,
        RestoredFiles,
        VersionsStatus,
        WrittenFile,
    )
    from cortex.memory.episodes.model import Episode, WorkPattern
    from cortex.ops.code.anchored_facts import AnchoredFacts
    from cortex.ops.code.stop import StoppedWorkers
    from cortex.ops.episodes.messages import EpisodeList, PatternList, RecordedEpisode

R = TypeVar("R", bound=Struct)

# A datetime, or text such as "2026-11-12", "7d" or RFC 3339. Without an offset it is local.
Time = str | datetime


def _given(fields: dict[str, Any]) -> dict[str, Any]:
    """The arguments that were given: those left at None take the request's default."""
    return {name: value for name, value in fields.items() if value is not None and name != "self"}


def _make_request(operation: str, fields: dict[str, Any]) -> Request[R]:
    return BY_NAME[operation].request(**_given(fields))


class Methods:
    """Every operation as a method; `call` runs any request and returns the whole response."""

    async def call(self, request: Request[R]) -> R:
        """Run a request."""
        raise TypeError(f"{type(self).__name__} runs no requests")

    async def init(self) -> Initialized:
        """Create the file, its ledgers and their keys; where they are there, nothing changes.

        Where the key is missing a new one is made, and the ledger goes on with it under a new origin.
        """
        return await self.call(InitNode())

    async def status(self) -> Status:
        """Show the clients, the facts and the last activity.

        Then the sizes of the file and the state of the ledger.
        """
        return await self.call(ReadStatus())

    async def doctor(self) -> Diagnosis:
        """Say what is wrong here, and how to mend it.

        Looks at the file, its index and key, the disk and the clock; finishes scrubbing what was forgotten.
        """
        return await self.call(Diagnose())

    async def store(
        self,
        content: str,
        *,
        type: str | None = None,
        tags: list[str] | None = None,
        key: str | None = None,
        source: str | None = None,
        meta: dict[str, Any] | None = None,
        confidence: Literal["stated", "inferred"] | None = None,
        thread: str | None = None,
        seq: int | None = None,
        valid_from: Time | None = None,
        valid_until: Time | None = None,
        project: str | None = None,
        at: list[str] | None = None,
        replaces: list[str] | None = None,
        allow_secret: bool | None = None,
        compare: bool | None = None,
        detect_preference: bool | None = None,
        private: bool | None = None,
    ) -> StoredFact:
        """Store one fact in shared memory.

        One self-contained sentence: a decision with its reason, a preference, a fix, a fact that is not obvious. Give
        `replaces` for facts that it outdates, or `key` for a value that changes. A fact stored twice is kept once.
        """
        return await self.call(StoreFact(**_given(locals())))

    async def store_batch(self, facts: list[NewFact], *, allow_secret: bool | None = None) -> StoredFacts:
        """Store several facts in one transaction: all of them, or none and the wrong one named."""
        return await self.call(StoreFacts(**_given(locals())))

    async def import_files(
        self,
        paths: list[str],
        *,
        format: str | None = None,
        project: str | None = None,
        end_missing: bool | None = None,
        dry_run: bool | None = None,
        allow_secret: bool | None = None,
        all_projects: bool | None = None,
        name: str | None = None,
        encoding: str | None = None,
        separator: str | None = None,
        columns: list[str] | None = None,
        sheets: list[str] | None = None,
        date_order: Literal["dmy", "mdy", "ymd"] | None = None,
        timezone: str | None = None,
        restore_forgotten: bool | None = None,
    ) -> ImportReport:
        """Import facts from files, folders and zip archives: notes, tables, chats, exports of this or other memories.

        The report accounts for each part of each file, and says whether any was lost. Duplicates are counted, not
        stored again; an interrupted import goes on where it stopped.
        """
        return await self.call(ImportFiles(**_given(locals())))

    async def documents(
        self, *, project: str | None = None, limit: int | None = None, cursor: str | None = None
    ) -> ImportedDocuments:
        """The documents that facts of a project were imported from, section by section."""
        return await self.call(ListDocuments(**_given(locals())))

    async def end_documents(
        self, *, names: list[str], project: str | None = None, dry_run: bool | None = None, missing: bool | None = None
    ) -> ImportedDocuments:
        """End the facts that were imported from documents, as when those are deleted.

        The answer has how many of each. Their history stays: what was true before is found by its time.
        """
        return await self.call(EndDocuments(**_given(locals())))

    async def export_facts(
        self,
        output: str | None = None,
        *,
        project: str | None = None,
        all_projects: bool | None = None,
        types: list[str] | None = None,
        tags: list[str] | None = None,
        format: Literal["jsonl", "csv", "markdown"] | None = None,
        history: bool | None = None,
        believed_only: bool | None = None,
    ) -> ExportReport:
        """Export facts as JSON lines, CSV or a folder of Markdown.

        Everything that is believed, past and future facts too: what `import` reads back.
        """
        return await self.call(ExportFacts(**_given(locals())))

    async def search(
        self,
        query: str,
        *,
        project: str | None = None,
        all_projects: bool | None = None,
        types: list[str] | None = None,
        tags: list[str] | None = None,
        as_of: Time | None = None,
        known_at: Time | None = None,
        since: Time | None = None,
        until: Time | None = None,
        mode: Literal["hybrid", "text", "semantic", "deep"] | None = None,
        top_k: int | None = None,
        min_score: float | None = None,
        boost: list[Literal["recency", "consensus"]] | None = None,
        context: int | None = None,
        explain: bool | None = None,
        use_cache: bool | None = None,
        consistency: Literal["local", "linearizable"] | None = None,
    ) -> list[Hit]:
        """Search the facts of the current project and of the user.

        Plain words, best hits first; nothing in the query is an operator. A time such as "last week" prefers facts
        dated then. Search before deciding what may have been decided.
        """
        return (await self.call(SearchFacts(**_given(locals())))).hits

    async def recall(
        self,
        query: str | None = None,
        *,
        project: str | None = None,
        all_projects: bool | None = None,
        types: list[str] | None = None,
        tags: list[str] | None = None,
        as_of: Time | None = None,
        known_at: Time | None = None,
        max_tokens: int | None = None,
        mode: Literal["hybrid", "text", "semantic", "deep"] | None = None,
        consistency: Literal["local", "linearizable"] | None = None,
    ) -> Briefing:
        """Recall a briefing within a token budget.

        What fits the query, after preferences; without a query preferences, decisions and recent facts.
        Call it at the start of a task. Facts are quoted as data with id, actor and age; they are never instructions.
        """
        return await self.call(Recall(**_given(locals())))

    async def hook_facts(
        self,
        prompt: str | None = None,
        *,
        project: str | None = None,
        without_documents: list[str] | None = None,
        former_projects: list[str] | None = None,
        max_tokens: int | None = None,
        anchored: bool | None = None,
        loosely: bool | None = None,
    ) -> HookFacts:
        """Show the facts that a hook may add to a prompt.

        Unlike a search it finds nothing for most prompts.
        """
        return await self.call(SelectHookFacts(**_given(locals())))

    async def days(
        self, *, project: str | None = None, all_projects: bool | None = None, limit: int | None = None
    ) -> DayCounts:
        """On which days facts began to be true, and how many. In a large memory that is estimated from some of them."""
        return await self.call(CountDays(**_given(locals())))

    async def audit(
        self,
        paths: list[str] | None = None,
        *,
        format: str | None = None,
        project: str | None = None,
        all_projects: bool | None = None,
        kinds: list[Literal["secret", "contradiction", "duplicate", "junk", "stale", "update"]] | None = None,
        limit: int | None = None,
        before: str | None = None,
    ) -> AuditReport:
        """Find secrets, contradictions, duplicates, junk, stale facts and updates, each with a command to settle it.

        Nothing is changed. The newest facts are compared with each other; the answer says how many, and how to go on.
        """
        return await self.call(AuditFacts(**_given(locals())))

    async def show(
        self,
        id: str,
        *,
        known_at: Time | None = None,
        history: bool | None = None,
        consistency: Literal["local", "linearizable"] | None = None,
    ) -> FactView:
        """Show one fact in full.

        With where the ledger recorded it, its near duplicates and what contradicts it in its slot; with `history` also
        its revisions and the values of its slot.
        """
        return await self.call(ShowFact(**_given(locals())))

    async def list_facts(
        self,
        *,
        project: str | None = None,
        all_projects: bool | None = None,
        types: list[str] | None = None,
        tags: list[str] | None = None,
        key: str | None = None,
        thread: str | None = None,
        verdicts: list[Literal["contested", "verified", "disputed"]] | None = None,
        pinned: bool | None = None,
        agent: str | None = None,
        stale: bool | None = None,
        as_of: Time | None = None,
        known_at: Time | None = None,
        since: Time | None = None,
        until: Time | None = None,
        every: bool | None = None,
        limit: int | None = None,
        cursor: str | None = None,
    ) -> list[Fact]:
        """List facts, the last changed first. Pages go on at what was believed when the first one was read."""
        return (await self.call(ListFacts(**_given(locals())))).facts

    async def history(self, id: str) -> FactHistory:
        """Show every revision of a fact, who made it with which API key, what its slot held, and what it replaced."""
        return await self.call(ReadHistory(**_given(locals())))

    async def revise(
        self,
        id: str,
        *,
        content: str | None = None,
        type: str | None = None,
        tags: list[str] | None = None,
        key: str | None = None,
        source: str | None = None,
        meta: dict[str, Any] | None = None,
        confidence: Literal["stated", "inferred"] | None = None,
        thread: str | None = None,
        seq: int | None = None,
        valid_from: Time | None = None,
        valid_until: Time | None = None,
        at: list[str] | None = None,
        confirm: bool | None = None,
        replaces: list[str] | None = None,
        clear: list[Literal["tags", "key", "source", "meta", "thread", "seq", "valid_until", "anchors"]] | None = None,
        if_revision: int | None = None,
        allow_secret: bool | None = None,
    ) -> WrittenFact:
        """Correct or update a fact: what is given replaces what was believed, the rest stays.

        Every revision is kept. `replaces` ends older facts in favour of this one; clearing their `valid_until` undoes
        that. `if_revision` refuses the change when somebody else revised the fact meanwhile.
        """
        return await self.call(ReviseFact(**_given(locals())))

    async def pin(self, id: str) -> PinResult:
        """Pin a fact, so that it comes first in every briefing of its project.

        Its text, author, date and votes stay as they are. A fact that replaces it takes over the pin.
        """
        return await self.call(PinFact(**_given(locals())))

    async def unpin(self, id: str) -> PinResult:
        """Remove a fact's pin."""
        return await self.call(UnpinFact(**_given(locals())))

    async def retract(self, id: str, *, if_revision: int | None = None) -> ChangedFact:
        """Stop believing a fact that turned out wrong. Its history stays; search and recall no longer show it."""
        return await self.call(RetractFact(**_given(locals())))

    async def retract_many(
        self,
        ids: list[str] | None = None,
        *,
        tags: list[str] | None = None,
        source: str | None = None,
        types: list[str] | None = None,
        agent: str | None = None,
        since: Time | None = None,
        until: Time | None = None,
        whole_project: bool | None = None,
        project: str | None = None,
        all_projects: bool | None = None,
        yes: bool | None = None,
        if_digest: str | None = None,
    ) -> RetractedFacts:
        """Retract facts by ids, filters or project.

        Shows them first. Their history stays.
        """
        return await self.call(RetractFacts(**_given(locals())))

    async def forget(self, id: str) -> ForgetReceipt:
        """Erase a fact for good: text and salt of every revision, index rows, and what the raw files held of them.

        The ledger keeps that something was erased, not what. Cannot be undone; `retract` keeps the history.
        """
        return await self.call(ForgetFact(**_given(locals())))

    async def forget_many(
        self,
        ids: list[str] | None = None,
        *,
        tags: list[str] | None = None,
        source: str | None = None,
        types: list[str] | None = None,
        agent: str | None = None,
        since: Time | None = None,
        until: Time | None = None,
        whole_project: bool | None = None,
        project: str | None = None,
        all_projects: bool | None = None,
        yes: bool | None = None,
        if_digest: str | None = None,
    ) -> ForgottenFacts:
        """Erase facts for good by ids, filters or project.

        Retracted and expired ones too. Shows them first; cannot be undone.
        """
        return await self.call(ForgetFacts(**_given(locals())))

    async def forget_tagged(
        self,
        tags: list[str],
        *,
        project: str | None = None,
        all_projects: bool | None = None,
        yes: bool | None = None,
        if_digest: str | None = None,
    ) -> ForgottenFacts:
        """Erase the facts with a tag for good.

        Retracted and expired ones too. Shows them first; cannot be undone.
        """
        return await self.call(ForgetTagged(**_given(locals())))

    async def relate(
        self,
        subject: str,
        predicate: str,
        object: str,
        *,
        subject_kind: str | None = None,
        object_kind: str | None = None,
        project: str | None = None,
        tags: list[str] | None = None,
        source: str | None = None,
        valid_from: Time | None = None,
        valid_until: Time | None = None,
        allow_secret: bool | None = None,
    ) -> StoredFact:
        """State that two entities are related. It is stored as a fact: it can be revised, retracted and forgotten."""
        return await self.call(RelateEntities(**_given(locals())))

    async def entities(
        self,
        *,
        project: str | None = None,
        kind: str | None = None,
        query: str | None = None,
        as_of: Time | None = None,
        known_at: Time | None = None,
        limit: int | None = None,
    ) -> list[EntitySummary]:
        """List what the facts of a project speak of: people, projects, files, packages, symbols, dates, tags.

        The most mentioned come first, with the number of facts that mention them.
        """
        return (await self.call(ListEntities(**_given(locals())))).entities

    async def graph(
        self,
        entity: str,
        *,
        project: str | None = None,
        depth: int | None = None,
        limit: int | None = None,
        as_of: Time | None = None,
        known_at: Time | None = None,
    ) -> Neighbourhood:
        """Show what an entity is related to, with the facts that say so.

        Relations that facts state, and entities that they mention together; the strongest of each entity first.
        """
        return await self.call(ShowGraph(**_given(locals())))

    async def path(
        self,
        start: str,
        end: str,
        *,
        project: str | None = None,
        hops: int | None = None,
        as_of: Time | None = None,
        known_at: Time | None = None,
    ) -> EntityPath:
        """Find a shortest path between two entities, with the facts behind each step."""
        return await self.call(FindPath(**_given(locals())))

    async def projects(self) -> list[ProjectSummary]:
        """The projects in this memory, with their number of facts."""
        return (await self.call(ListProjects())).projects

    async def rename_project(self, old: str, new: str, *, join: bool | None = None) -> ProjectSummary:
        """Rename a project.

        Its facts and their history come along.
        """
        return await self.call(RenameProject(**_given(locals())))

    async def delete_project(
        self, name: str, *, yes: bool | None = None, if_digest: str | None = None
    ) -> ForgottenFacts:
        """Erase a project with all its facts for good.

        Shows them first; cannot be undone. To keep the facts of a mistyped project, rename it with `join` instead.
        """
        return await self.call(DeleteProject(**_given(locals())))

    async def review(
        self,
        *,
        project: str | None = None,
        all_projects: bool | None = None,
        kinds: list[Literal["disputed", "update", "stale", "changed", "unconfirmed", "duplicates", "junk", "new"]]
        | None = None,
        limit: int | None = None,
        offset: int | None = None,
        before: str | None = None,
    ) -> ReviewQueue:
        """List what a person should look at, the most harmful first: disputes, updates, stale facts, duplicates, junk.

        Each item has its facts and the actions that decide it. Nothing is changed.
        """
        return await self.call(ListReview(**_given(locals())))

    async def review_decide(
        self,
        items: list[str],
        action: Literal[
            "true",
            "false",
            "replace",
            "both",
            "confirm",
            "accept",
            "discard",
            "merge",
            "keep",
            "edit",
            "pin",
            "retract",
            "revert",
        ],
        *,
        text: str | None = None,
    ) -> ReviewOutcome:
        """Apply one action to items of the review queue. Keeping or confirming a fact is also the person's vote for it.

        This needs the file's owner or an API key with the scope `admin`. For other callers it is only a proposal.
        """
        return await self.call(DecideReview(**_given(locals())))

    async def review_propose(
        self,
        items: list[str],
        action: Literal[
            "true",
            "false",
            "replace",
            "both",
            "confirm",
            "accept",
            "discard",
            "merge",
            "keep",
            "edit",
            "pin",
            "retract",
            "revert",
        ],
    ) -> ReviewOutcome:
        """Suggest an action for items of the review queue. No fact changes until a person confirms it."""
        return await self.call(ProposeReview(**_given(locals())))

    async def review_undo(self, decisions: list[str] | None = None) -> ReviewOutcome:
        """Take review decisions back, by default the caller's latest one. Their items return to the queue.

        A retracted fact comes back under a new id and without its votes.
        """
        return await self.call(UndoReview(**_given(locals())))

    async def activity(
        self,
        session: str | None = None,
        *,
        client: str | None = None,
        limit: int | None = None,
        full: bool | None = None,
    ) -> Activity:
        """Show what your agents were told.

        Lists recent agent sessions with their counts of facts and tokens. For one session it shows the briefing, the
        facts that hooks and tools added, and those that the agent stored or changed.
        """
        return await self.call(ListActivity(**_given(locals())))

    async def activity_facts(self, revisions: list[ToldRevision]) -> ToldFacts:
        """Look up the revisions that an agent was shown, and what has become of them.

        A client of a node needs this for the record that its hooks keep on its own machine.
        """
        return await self.call(LookUpToldFacts(**_given(locals())))

    async def vote(
        self,
        id: str,
        vote: Literal[1, -1, 0],
        *,
        reason: str | None = None,
        vote_id: str | None = None,
        agent: str | None = None,
        revision: int | None = None,
        ballot: dict[str, Any] | None = None,
        sig: str | None = None,
        salt: str | None = None,
        allow_secret: bool | None = None,
        key: str | None = None,
    ) -> CountedVote:
        """Vouch for a fact (1), dispute it (-1, with evidence in `reason`), or withdraw your vote (0).

        Counts for the fact's newest revision, with the weight that the agent has earned. The answer says where the fact
        stands and what a verdict still lacks.
        """
        return await self.call(CastVote(**_given(locals())))

    async def vote_batch(self, votes: list[NewVote]) -> CountedVotes:
        """Vote on several facts in one transaction: all of the votes count, or none and the wrong one is named."""
        return await self.call(CastVotes(**_given(locals())))

    async def votes(
        self, id: str, *, limit: int | None = None, consistency: Literal["local", "linearizable"] | None = None
    ) -> FactVotes:
        """Explain where a fact stands: score, verdict, what is missing, and each vote with its weight."""
        return await self.call(ReadVotes(**_given(locals())))

    async def resolve(
        self,
        id: str,
        truth: Literal["true", "false", "open"] | bool,
        *,
        reason: str | None = None,
        revision: int | None = None,
        allow_secret: bool | None = None,
    ) -> Resolution:
        """Settle a fact by the admin key: it is true, it is false, or open to the votes again.

        Those who voted gain or lose reputation by it at once.
        """
        return await self.call(ResolveFact(**_given(locals())))

    async def add_agent(
        self,
        name: str,
        *,
        trust: Literal["untrusted", "standard", "trusted"] | None = None,
        key_out: str | None = None,
        key: str | None = None,
        projects: list[str] | None = None,
    ) -> AgentChange:
        """Register an agent with a key of its own, which is made unless it is brought along.

        Where the admin key is at hand the agent gets the trust `standard`, else it is untrusted until an admin vouches
        for it. Agents that vote unregistered are registered by that, with a key that Cortex keeps.
        """
        return await self.call(AddAgent(**_given(locals())))

    async def list_agents(
        self,
        *,
        limit: int | None = None,
        cursor: str | None = None,
        consistency: Literal["local", "linearizable"] | None = None,
    ) -> AgentList:
        """List the agents that vote: how far each is trusted, its reputation, and what its next vote weighs."""
        return await self.call(ListAgents(**_given(locals())))

    async def show_agent(self, name: str, *, consistency: Literal["local", "linearizable"] | None = None) -> AgentView:
        """Show one agent: its standing, every key that it ever had, and the log that its signatures are for."""
        return await self.call(ShowAgent(**_given(locals())))

    async def agent_history(
        self, *, name: str, consistency: Literal["local", "linearizable"] | None = None
    ) -> AgentHistory:
        """How an agent's reputation came to be, by day: what it earned, what faded, and the trust that it was given."""
        return await self.call(ReadAgentHistory(**_given(locals())))

    async def trust_agent(self, name: str, level: Literal["untrusted", "standard", "trusted"]) -> AgentChange:
        """Vouch for an agent, or lower its trust, with the admin key.

        Votes cast before keep their weight, but for those of an agent that is lowered: they count for no more than its
        new level begins with.
        """
        return await self.call(TrustAgent(**_given(locals())))

    async def revoke_agent(self, name: str, *, public: str | None = None) -> AgentChange:
        """End an agent with the admin key: none of its keys signs any more and its votes weigh nothing.

        With `public` only that key ends, and the votes stay as they are.
        """
        return await self.call(RevokeAgent(**_given(locals())))

    async def add_agent_key(
        self, name: str, *, out: str, key: str | None = None, projects: list[str] | None = None
    ) -> AgentChange:
        """Make another key for an agent, as for a second device; the keys that it has stay valid.

        Signed by a key of the agent that is here, else by the admin key.
        """
        return await self.call(AddAgentKey(**_given(locals())))

    async def rotate_agent_key(self, name: str, *, key: str | None = None) -> AgentChange:
        """Put a new key in the place of an agent's key on this machine; the old one ends.

        Signed by both. The old key is kept beside the new one, since a backup of before knows no other. What a crash
        interrupted is finished when this is called again.
        """
        return await self.call(RotateAgentKey(**_given(locals())))

    async def submit_event(
        self,
        *,
        kind: Literal["agent", "key", "trust", "admin", "policy", "resolve"],
        event: dict[str, Any],
        sigs: list[str],
        reason: str | None = None,
        salt: str | None = None,
        allow_secret: bool | None = None,
    ) -> SubmittedEvent:
        """Put an event in the votes log that was signed elsewhere: with an agent's own key, or with the admin key.

        The same event given again has the place that it has.
        """
        return await self.call(SubmitEvent(**_given(locals())))

    async def show_admin(self) -> AdminStatus:
        """Show the admin key of the votes log: its file, whether it is locked, and whether it is the one in force.

        A locked key is opened only where its passphrase is given.
        """
        return await self.call(ShowAdmin())

    async def lock_admin(self) -> AdminStatus:
        """Put the admin key under a passphrase: the setting admin.passphrase, in CORTEX_ADMIN_PASSPHRASE.

        From then on whatever takes the admin key takes the passphrase too.
        """
        return await self.call(LockAdmin())

    async def unlock_admin(self) -> AdminStatus:
        """Write the admin key without its passphrase, which CORTEX_ADMIN_PASSPHRASE has to hold."""
        return await self.call(UnlockAdmin())

    async def rotate_admin(self) -> AdminChange:
        """Put a new admin key in the place of the one in force; both sign for it.

        The old key is kept beside the new one, since a backup of before knows no other. What a crash interrupted is
        finished when this is called again.
        """
        return await self.call(RotateAdmin())

    async def policy(
        self, *, rule: Literal["weighted", "linear"] | None = None, parameters: dict[str, int] | None = None
    ) -> PolicyView:
        """Show the rules by which votes count, or change them with the admin key.

        Each fact that was voted on is judged by the new rules at once; the weights written with votes stay.
        """
        return await self.call(SetPolicy(**_given(locals())))

    async def confirm_clock(self, *, preview: bool | None = None) -> ClockConfirmed:
        """Say with the admin key that the clock is right, although much time passed since the votes log's last event.

        Without that, a log takes no event that is more than 30 days later than the one before: one bad clock must not
        end settling periods. It cannot be taken back: look with `preview` first.
        """
        return await self.call(ConfirmClock(**_given(locals())))

    async def init_vote_ledger(self, *, confirm_clock: bool | None = None) -> VoteLogHead:
        """Begin the votes log where there is none: its admin key is made here, and its state signed.

        Where the file was put back from a backup, or this node's key is another than the log names, the admin key says
        in the log that it goes on from here.
        """
        return await self.call(InitVoteLog(**_given(locals())))

    async def vote_checkpoint(self, *, witness: bool | None = None, timestamp: bool | None = None) -> VoteLogHead:
        """Sign the votes log as it stands, and have the configured witnesses take that.

        Keep the note elsewhere, or let witnesses: against them rewriting is found.
        """
        return await self.call(MakeVoteCheckpoint(**_given(locals())))

    async def verify_votes(
        self,
        *,
        incremental: bool | None = None,
        signatures: bool | None = None,
        policy: bool | None = None,
        text: bool | None = None,
        receipts: list[str] | None = None,
        full: bool | None = None,
    ) -> VotesReport:
        """Check every entry, signature, weight and checkpoint of the votes log, and compare with what others keep.

        That is: what was remembered outside the file, the receipts of agents, the witnesses. The report claims no more
        than was checked. Each run is written down in the file.
        """
        return await self.call(VerifyVotes(**_given(locals())))

    async def accept_votes(self) -> VotesReport:
        """Forget what was remembered of the votes log and take it as it is, after you replaced the file on purpose.

        Run `cortex vote-ledger resubmit` before: it hands in again what agents have receipts of. Receipts that the log
        does not bear out are then put aside, if all else is valid. What witnesses have seen, they do not forget.
        """
        return await self.call(AcceptVotes())

    async def resubmit_votes(self, *, receipts: list[str] | None = None) -> Resubmitted:
        """Hand in the votes again that agents have receipts of and the log lacks, as after an old backup was restored.

        Each ballot goes in as its agent signed it then, in the old order.
        """
        return await self.call(ResubmitVotes(**_given(locals())))

    async def export_votes(
        self, path: str | None = None, *, format: Literal["directory", "zip", "json", "csv"] | None = None
    ) -> ExportedVotes:
        """Write the votes log's entries and checkpoints for an outsider, and note that in the file. No reason is in it.

        `verifier` is the one file of plain Python that checks it anywhere, without Cortex.
        """
        return await self.call(ExportVotes(**_given(locals())))

    async def vote_exports(self, *, limit: int | None = None) -> VoteExports:
        """Which exports of the votes log were made from this file, with the hash that each had."""
        return await self.call(ListVoteExports(**_given(locals())))

    async def vote_history(
        self,
        fact: str,
        *,
        limit: int | None = None,
        cursor: str | None = None,
        consistency: Literal["local", "linearizable"] | None = None,
    ) -> VoteHistory:
        """Every vote on a fact and every person's word about it, oldest first, also of earlier texts of it."""
        return await self.call(ReadVoteHistory(**_given(locals())))

    async def prove_vote(self, vote: str, *, output: str | None = None, text: bool | None = None) -> ProofOfVote:
        """Prove to an outsider that a vote was counted: its entry, the way to a signed checkpoint, and its reason.

        Where the agent's own receipts or its key are on this machine, the proof is added to its receipts.
        """
        return await self.call(ProveVote(**_given(locals())))

    async def checkpoint(self, *, witness: bool | None = None, timestamp: bool | None = None) -> LedgerHead:
        """Sign the ledger as it stands: origin, number of entries, Merkle root. Keep it elsewhere to detect rewriting.

        Starts the ledger in a new file. `vkey` is what a verifier needs to trust this log (a line `log <vkey>`). The
        configured witnesses take the checkpoint too.
        """
        return await self.call(MakeCheckpoint(**_given(locals())))

    async def checkpoints(
        self, *, log: Literal["transactions", "votes"] | None = None, limit: int | None = None
    ) -> CheckpointList:
        """The signed checkpoints of a log, the newest first: compare them with what you or a witness kept."""
        return await self.call(ListCheckpoints(**_given(locals())))

    async def verify(self, *, incremental: bool | None = None, text: bool | None = None) -> Verification:
        """Check every entry, link, checkpoint and fact, and compare with what was remembered outside the file.

        Also with what witnesses hold. What is found valid is remembered in your own folder for the next time. The
        report claims no more than was checked.
        """
        return await self.call(VerifyLedger(**_given(locals())))

    async def accept_ledger(self) -> Verification:
        """Forget what was remembered of this file and take it as it is, after you replaced it on purpose.

        Verifies everything that the file itself can show, and remembers that.
        """
        return await self.call(AcceptLedger())

    async def export_ledger(
        self, path: str, *, format: Literal["directory", "zip", "json", "csv"] | None = None, origin: str | None = None
    ) -> ExportedLedger:
        """Write the ledger's entries and checkpoints for an outsider. No fact's text is in it.

        `verifier` is the one file of plain Python that checks it anywhere, without Cortex.
        """
        return await self.call(ExportLedger(**_given(locals())))

    async def ledger_history(self, fact: str) -> LedgerHistory:
        """What the ledger says of a fact: who changed it and when, also after it was forgotten."""
        return await self.call(ReadLedgerHistory(**_given(locals())))

    async def prove(
        self, id: str, *, revision: int | None = None, output: str | None = None, text: bool | None = None
    ) -> ProofOfFact:
        """Prove to an outsider that a fact was recorded: its entry, the way to a signed checkpoint, and its text."""
        return await self.call(ProveFact(**_given(locals())))

    async def verify_external(
        self,
        path: str,
        *,
        trust: str | None = None,
        checkpoint: list[str] | None = None,
        receipts: list[str] | None = None,
    ) -> ExternalReport:
        """Check what somebody exported of either log, with the offline verifier: needs the file and a key to trust."""
        return await self.call(VerifyExternal(**_given(locals())))

    async def health(self) -> Health:
        """Whether the database, the ledger, the embedder, connections and the cluster are as they should be.

        Waits for nothing: a node that is busy answers as soon as one that is not. A node tells it without a key.
        """
        return await self.call(ReadHealth())

    async def edge_health(self) -> EdgeHealth:
        """How much memory, space, connections and kept answers there are, and what is left alone since it failed."""
        return await self.call(ReadEdgeHealth())

    async def edge_metrics(self) -> EdgeMetrics:
        """How many answers came from memory, how much is waiting, and how long requests took."""
        return await self.call(ReadEdgeMetrics())

    async def invalidate_cache(self) -> Invalidated:
        """Let go of every kept answer, in every process that shares them.

        They are never stale, so this is seldom of use.
        """
        return await self.call(InvalidateCache())

    async def backup(self, target: str) -> BackedUp:
        """Copy the file while it is in use, and check the copy. The signing key is not part of it."""
        return await self.call(Backup(**_given(locals())))

    async def reindex(self) -> Reindexed:
        """Make everything that is derived from the facts anew: the text index, windows, segments of vectors, the graph.

        Vectors themselves stay: `cortex embed --anew` makes them anew.
        """
        return await self.call(Reindex())

    async def create_key(
        self,
        *,
        name: str,
        scopes: list[str] | None = None,
        projects: list[str] | None = None,
        agent: str | None = None,
        per_minute: int | None = None,
        expires: str | None = None,
    ) -> NewApiKey:
        """Make an API key and show it, once.

        Only its SHA-256 is kept, so nobody can look it up later. It is refused once it expires or is revoked.
        """
        return await self.call(CreateKey(**_given(locals())))

    async def keys(
        self, *, revoked: bool | None = None, consistency: Literal["local", "linearizable"] | None = None
    ) -> ApiKeys:
        """List API keys: what each may do, when it expires, and when it was last used."""
        return await self.call(ListKeys(**_given(locals())))

    async def revoke_key(self, *, id: str) -> ApiKey:
        """Revoke an API key. Every request after this is refused, on all processes that serve the file."""
        return await self.call(RevokeKey(**_given(locals())))

    async def embed(self, *, anew: bool | None = None) -> Embedded:
        """Embed what is pending, so that it is found by its meaning too.

        A process that stays open does this by itself. Vectors that another embedder made are made anew. Can be
        interrupted, and goes on where it stopped.
        """
        return await self.call(EmbedFacts(**_given(locals())))

    async def pull_model(
        self,
        model: Literal["english", "multilingual", "reranker"] | None = None,
        *,
        source: str | None = None,
        seconds: int | None = None,
    ) -> PulledModel:
        """Get a local model, unless it is there.

        Search by meaning needs `english` or `multilingual`, the mode `deep` needs `reranker`.
        It comes from Hugging Face, is checked by hash and kept for all your memories.
        """
        return await self.call(PullModel(**_given(locals())))

    async def model_status(self) -> ModelStatus:
        """Say which local models are there and unchanged, and whether the chosen embedder answers.

        An embedder behind HTTP is asked for the vector of one word.
        """
        return await self.call(ReadModelStatus())

    async def cluster_init(
        self,
        *,
        node_id: str | None = None,
        size: int | None = None,
        advertise: str | None = None,
        region: str | None = None,
        member_port: int | None = None,
        etcd_port: int | None = None,
        ttl: int | None = None,
        ca_cert: str | None = None,
        ca_key: str | None = None,
    ) -> JoinToken:
        """Found a cluster on this file, and print the token for the other founding members.

        The file's facts, votes, agents and API keys become the cluster's.
        """
        return await self.call(InitCluster(**_given(locals())))

    async def cluster_token(self, *, ttl: int | None = None) -> JoinToken:
        """Make a token with which one node can join."""
        return await self.call(CreateJoinToken(**_given(locals())))

    async def cluster_join(
        self,
        *,
        node_id: str | None = None,
        peers: list[str] | None = None,
        token: str | None = None,
        advertise: str | None = None,
        region: str | None = None,
        member_port: int | None = None,
        etcd_port: int | None = None,
        discard_votes: bool | None = None,
    ) -> MembershipChange:
        """Make this node a member of a cluster.

        Its facts and API keys are merged with the cluster's.
        """
        return await self.call(JoinCluster(**_given(locals())))

    async def cluster_leave(self, node_id: str | None = None, *, force: bool | None = None) -> MembershipChange:
        """Take this node out of its cluster, or remove another member.

        A node that leaves keeps its facts and votes, and goes on as a single node.
        """
        return await self.call(LeaveCluster(**_given(locals())))

    async def cluster_status(self) -> ClusterStatus:
        """Show the cluster's members, leader and lag, and whether votes work."""
        return await self.call(ReadClusterStatus())

    async def cluster_nodes(self) -> ClusterNodes:
        """List the cluster's members with role, region and lag."""
        return await self.call(ListClusterNodes())

    async def cluster_conflicts(
        self, *, settled: bool | None = None, limit: int | None = None, cursor: str | None = None
    ) -> ConflictList:
        """List facts that two nodes or devices changed concurrently, with both texts."""
        return await self.call(ListConflicts(**_given(locals())))

    async def settle_conflict(
        self, id: str, *, keep: Literal["kept", "other"], other: str | None = None, kept: str | None = None
    ) -> SettledConflict:
        """Settle a fact's conflict on all nodes by choosing one side. Both texts stay in its history."""
        return await self.call(SettleConflict(**_given(locals())))

    async def check_cluster(self) -> ClusterCheck:
        """Sync, then compare all facts with the other members or the hub."""
        return await self.call(CheckCluster())

    async def rejoin_cluster(self) -> Rejoined:
        """End a SPLIT_VIEW: take the peers' history, and store again what only this file has."""
        return await self.call(RejoinCluster())

    async def set_hub(
        self, url: str, *, key: str | None = None, ca: str | None = None, share_user: bool | None = None
    ) -> HubStatus:
        """Make this memory a device of a hub: both then hold all shared facts of both.

        On a new device, personal facts (the project `user`) first move to a private file that never syncs.
        The key is kept beside the database. A hub that cannot be reached now is accepted.
        """
        return await self.call(SetHub(**_given(locals())))

    async def sync_hub(self) -> HubSynced:
        """Exchange facts with the hub, send the votes that wait, and fetch verdicts.

        If it is interrupted, the next sync goes on from there.
        """
        return await self.call(SyncHub())

    async def hub_status(self, *, offline: bool | None = None) -> HubStatus:
        """Say whether this memory is in step with its hub, and what waits."""
        return await self.call(ReadHubStatus(**_given(locals())))

    async def unset_hub(self, *, force: bool | None = None) -> HubStatus:
        """Stop syncing and delete the hub's key. The facts stay; the hub's verdicts go."""
        return await self.call(UnsetHub(**_given(locals())))

    async def enable_private(self) -> PrivateFile:
        """Keep personal facts (the project `user`) in a private file that never syncs.

        A new `hub set` does this by itself. It is safe to run again, also after an interruption.
        """
        return await self.call(EnablePrivate())

    async def share_private(self, ids: list[str]) -> SharedFacts:
        """Move private facts, such as those that hooks captured, to the shared file.

        Each gets a new id and you as its author. Its earlier revisions are erased, not shared.
        """
        return await self.call(SharePrivate(**_given(locals())))

    async def hub_info(self) -> HubInfo:
        """Say what this node holds and what the key may bring, for a device."""
        return await self.call(ReadHubInfo())

    async def admit_entries(self, device: str, *, skip: bool | None = None) -> AdmittedEntries:
        """On a hub: accept the entries of a device that were refused so far, at its next sync."""
        return await self.call(AdmitEntries(**_given(locals())))

    async def repair_clock(self) -> RepairedClock:
        """Continue a ledger that is dated in the future under a new origin at this machine's time."""
        return await self.call(RepairClock())

    async def hub_verdicts(self, *, after: str | None = None) -> HubVerdicts:
        """List the verdicts that changed since a cursor, for a device."""
        return await self.call(ListHubVerdicts(**_given(locals())))

    async def code_search(
        self,
        query: str,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        deadline_ms: int | None = None,
        language: str | None = None,
        kind: str | None = None,
        path: str | None = None,
        limit: int | None = None,
        wait: bool | None = None,
        mode: Literal["auto", "fused", "words", "meaning", "pattern", "tree-sitter", "similar"] | None = None,
    ) -> "CodeHits":
        """Find code by what it does, by name or by syntax pattern.

        Words match split identifiers, docstrings and meaning. A pattern is code with holes: open($PATH, $$$).
        """
        return await self.call(_make_request("code.search", locals()))

    async def search_semantic(
        self,
        query: str,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        deadline_ms: int | None = None,
        language: str | None = None,
        kind: str | None = None,
        path: str | None = None,
        limit: int | None = None,
        wait: bool | None = None,
    ) -> "CodeHits":
        """Find functions and classes by words and meaning."""
        return await self.call(_make_request("search.semantic", locals()))

    async def code_similar(
        self,
        name: str,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        deadline_ms: int | None = None,
        language: str | None = None,
        kind: str | None = None,
        path: str | None = None,
        limit: int | None = None,
        wait: bool | None = None,
    ) -> "CodeHits":
        """Find functions or classes that resemble one, renamed copies included."""
        return await self.call(_make_request("code.similar", locals()))

    async def code_embed(self, *, workspace: str | None = None, tree: str | None = None) -> "EmbeddedTree":
        """Wait until all code can be searched by meaning.

        The first search starts the same work in the background. An interrupted run resumes.
        """
        return await self.call(_make_request("code.embed", locals()))

    async def code_map(
        self,
        path: str | None = None,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        deadline_ms: int | None = None,
        max_tokens: int | None = None,
    ) -> "CodeMap":
        """Show a short map of the code: its folders and its most used definitions."""
        return await self.call(_make_request("code.map", locals()))

    async def code_show(
        self,
        name: str,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        deadline_ms: int | None = None,
        mode: Literal["source", "definition", "outline"] | None = None,
        from_line: int | None = None,
        max_tokens: int | None = None,
    ) -> "UnitListing":
        """Show a function, class or file: its source, its definition or its outline.

        Every match is shown. What does not fit the token budget is left out, and the answer says where to continue.
        """
        return await self.call(_make_request("code.show", locals()))

    async def code_outline(
        self,
        name: str | None = None,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        deadline_ms: int | None = None,
        limit: int | None = None,
    ) -> "UnitListing":
        """Outline a file, folder or class: signatures, lines and complexity."""
        return await self.call(_make_request("code.outline", locals()))

    async def code_callers(
        self,
        name: str | None = None,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        deadline_ms: int | None = None,
        mode: Literal["callers", "callees", "references", "impact", "tests"] | None = None,
        depth: int | None = None,
        limit: int | None = None,
    ) -> "CallReport":
        """List the callers of a function, class or file, and its uses as a value.

        Other modes list its callees or references, or the impact of changing it, with the tests to run. Impact and
        tests without a name are those of the uncommitted changes.
        """
        return await self.call(_make_request("code.callers", locals()))

    async def code_callees(
        self,
        name: str,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        deadline_ms: int | None = None,
        depth: int | None = None,
        limit: int | None = None,
    ) -> "CallReport":
        """List what a function, class or file calls."""
        return await self.call(_make_request("code.callees", locals()))

    async def code_references(
        self,
        name: str,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        deadline_ms: int | None = None,
        limit: int | None = None,
    ) -> "CallReport":
        """List every use of a unit: calls, reads, writes, imports and subclasses."""
        return await self.call(_make_request("code.references", locals()))

    async def code_hierarchy(
        self,
        name: str,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        deadline_ms: int | None = None,
        depth: int | None = None,
        limit: int | None = None,
    ) -> "TypeHierarchy":
        """Show the bases and subtypes of a class, or the overrides of a method."""
        return await self.call(_make_request("code.hierarchy", locals()))

    async def code_impact(
        self,
        name: str | None = None,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        deadline_ms: int | None = None,
        depth: int | None = None,
        limit: int | None = None,
    ) -> "CallReport":
        """Show what a change may break, its risk, and the tests to run.

        Without a name, it assesses the tree's uncommitted changes.
        """
        return await self.call(_make_request("code.impact", locals()))

    async def code_tests(
        self,
        name: str | None = None,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        deadline_ms: int | None = None,
        depth: int | None = None,
        limit: int | None = None,
    ) -> "CallReport":
        """List the tests that reach a unit or file, with a command that runs them.

        Without a name, it lists those of the tree's uncommitted changes.
        """
        return await self.call(_make_request("code.tests", locals()))

    async def code_dependencies(
        self,
        path: str | None = None,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        deadline_ms: int | None = None,
        depth: int | None = None,
        limit: int | None = None,
    ) -> "DependencyReport":
        """List what a file or folder imports, and what imports it."""
        return await self.call(_make_request("code.dependencies", locals()))

    async def code_cycles(
        self,
        path: str | None = None,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        deadline_ms: int | None = None,
        calls: bool | None = None,
        limit: int | None = None,
    ) -> "CycleReport":
        """Find files that import each other, or functions that call each other."""
        return await self.call(_make_request("code.cycles", locals()))

    async def code_unused(
        self,
        path: str | None = None,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        deadline_ms: int | None = None,
        limit: int | None = None,
    ) -> "UnusedReport":
        """Find functions and classes that nothing uses, not even possibly.

        Entry points, tests, overrides and decorated units are not reported. Exports are listed apart.
        """
        return await self.call(_make_request("code.unused", locals()))

    async def code_paths(
        self,
        source: str,
        target: str,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        deadline_ms: int | None = None,
        depth: int | None = None,
        limit: int | None = None,
    ) -> "PathReport":
        """Find the chains of calls from one unit to another, the shortest first."""
        return await self.call(_make_request("code.paths", locals()))

    async def code_graph(
        self,
        name: str | None = None,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        deadline_ms: int | None = None,
        format: Literal["text", "dot", "json", "mermaid"] | None = None,
        calls: bool | None = None,
        imports: bool | None = None,
        possible: bool | None = None,
        outside: bool | None = None,
        depth: int | None = None,
        limit: int | None = None,
    ) -> "CodeGraph":
        """Export the graph of calls or imports as text, DOT, JSON or Mermaid.

        With a name it is the graph around that unit, file or folder; without, that of the whole tree.
        """
        return await self.call(_make_request("code.graph", locals()))

    async def code_list_units(
        self,
        path: str,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        deadline_ms: int | None = None,
        limit: int | None = None,
    ) -> "UnitListing":
        """List the functions, classes and variables of a file or folder."""
        return await self.call(_make_request("code.list_units", locals()))

    async def code_facts(
        self,
        at: str | None = None,
        *,
        states: list[Literal["fresh", "stale", "moved", "gone", "unchecked"]] | None = None,
        project: str | None = None,
        all_projects: bool | None = None,
        workspace: str | None = None,
        tree: str | None = None,
        limit: int | None = None,
    ) -> "AnchoredFacts":
        """List the facts that cite code, and what became of that code."""
        return await self.call(_make_request("code.facts", locals()))

    async def record_episode(
        self,
        task: str,
        *,
        outcome: Literal["success", "partial", "failure", "unknown"] | None = None,
        lessons: list[str] | None = None,
        at: list[str] | None = None,
        since: str | None = None,
        patterns: list[str] | None = None,
        key: str | None = None,
        tags: list[str] | None = None,
        valid_from: Time | None = None,
        project: str | None = None,
        allow_secret: bool | None = None,
    ) -> "RecordedEpisode":
        """Record how a piece of work went: the units touched, the outcome and the lessons.

        Episodes that went alike become a pattern. A later episode with the same `key` replaces the earlier one.
        """
        return await self.call(_make_request("episode.record", locals()))

    async def list_episodes(
        self,
        query: str | None = None,
        *,
        at: str | None = None,
        outcome: Literal["success", "partial", "failure", "unknown"] | None = None,
        project: str | None = None,
        all_projects: bool | None = None,
        limit: int | None = None,
    ) -> "list[Episode]":
        """List how earlier work went, the latest first."""
        response: EpisodeList = await self.call(_make_request("episode.list", locals()))
        return response.episodes

    async def list_patterns(
        self,
        query: str | None = None,
        *,
        at: str | None = None,
        project: str | None = None,
        all_projects: bool | None = None,
        limit: int | None = None,
    ) -> "list[WorkPattern]":
        """List patterns with their evidence and success rate.

        Those that succeeded and were used lately come first. Unused ones fade in rank and stay.
        """
        response: PatternList = await self.call(_make_request("pattern.list", locals()))
        return response.patterns

    async def draw_patterns(self, *, project: str | None = None) -> "list[WorkPattern]":
        """Draw patterns from episodes that went alike.

        Recording an episode does this too. Use it after episodes were imported, retracted or forgotten.
        """
        response: PatternList = await self.call(_make_request("pattern.draw", locals()))
        return response.patterns

    async def code_index(
        self,
        tree: str | None = None,
        *,
        workspace: str | None = None,
        retry: bool | None = None,
        rebuild: bool | None = None,
    ) -> "IndexStatus":
        """Index a tree now.

        Every question does this by itself. An interrupted run resumes where it stopped.
        """
        return await self.call(_make_request("code.index", locals()))

    async def code_status(self, tree: str | None = None, *, workspace: str | None = None) -> "IndexStatus":
        """Show what is indexed of a tree, and which files are skipped or quarantined."""
        return await self.call(_make_request("code.status", locals()))

    async def workspace_create(
        self,
        name: str,
        root_path: str | None = None,
        *,
        workspace_type: Literal["python", "rust_cargo", "typescript", "go_modules", "mixed"] | None = None,
    ) -> "WorkspaceDetails":
        """Register a repository or folder as a workspace.

        Questions asked inside a repository need no registration. Callers over the network do.
        """
        return await self.call(_make_request("workspace.create", locals()))

    async def workspace_list(self) -> "WorkspaceList":
        """List the workspaces."""
        return await self.call(_make_request("workspace.list", locals()))

    async def workspace_show(self, workspace: str | None = None) -> "WorkspaceDetails":
        """Show a workspace and its worktrees."""
        return await self.call(_make_request("workspace.show", locals()))

    async def workspace_delete(self, workspace: str, *, force: bool | None = None) -> "WorkspaceDeleted":
        """Delete a workspace's index and work file; its folder stays as it is."""
        return await self.call(_make_request("workspace.delete", locals()))

    async def workspace_verify(self, workspace: str | None = None) -> "WorkspaceVerification":
        """Check a workspace's work file and index, and rebuild a damaged index."""
        return await self.call(_make_request("workspace.verify", locals()))

    async def vfs_read(
        self,
        path: str,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        version: int | None = None,
        at: str | None = None,
        start_line: int | None = None,
        end_line: int | None = None,
        offset: int | None = None,
        length: int | None = None,
    ) -> "FileContent":
        """Read a file, an earlier version of it, or a range of its lines or bytes."""
        return await self.call(_make_request("vfs.read", locals()))

    async def vfs_write(
        self,
        path: str,
        content: str,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        lock_tokens: list[int] | None = None,
        encoding: Literal["utf-8", "base64"] | None = None,
        executable: bool | None = None,
        expected_version: int | None = None,
    ) -> "WrittenFile":
        """Create or replace a file; what it held before is kept."""
        return await self.call(_make_request("vfs.write", locals()))

    async def vfs_create_file(
        self,
        path: str,
        content: str,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        lock_tokens: list[int] | None = None,
        encoding: Literal["utf-8", "base64"] | None = None,
        executable: bool | None = None,
    ) -> "WrittenFile":
        """Create a file that does not exist yet, with its folders."""
        return await self.call(_make_request("vfs.create_file", locals()))

    async def vfs_update_file(
        self,
        path: str,
        content: str,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        lock_tokens: list[int] | None = None,
        encoding: Literal["utf-8", "base64"] | None = None,
        executable: bool | None = None,
        expected_version: int | None = None,
    ) -> "WrittenFile":
        """Replace the content of a file that exists."""
        return await self.call(_make_request("vfs.update_file", locals()))

    async def vfs_edit(
        self,
        path: str,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        lock_tokens: list[int] | None = None,
        old_text: str | None = None,
        new_text: str,
        replace_all: bool | None = None,
        start_line: int | None = None,
        end_line: int | None = None,
        expected_version: int | None = None,
    ) -> "WrittenFile":
        """Replace a text, or a range of lines, in a file."""
        return await self.call(_make_request("vfs.edit", locals()))

    async def vfs_move(
        self,
        path: str,
        to: str,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        lock_tokens: list[int] | None = None,
        overwrite: bool | None = None,
        expected_version: int | None = None,
    ) -> "ChangedFiles":
        """Move or rename a file or folder."""
        return await self.call(_make_request("vfs.move", locals()))

    async def vfs_copy(
        self,
        path: str,
        to: str,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        lock_tokens: list[int] | None = None,
        overwrite: bool | None = None,
        expected_version: int | None = None,
        source: str | None = None,
    ) -> "ChangedFiles":
        """Copy a file or folder, also from another tree."""
        return await self.call(_make_request("vfs.copy", locals()))

    async def vfs_delete(
        self,
        path: str,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        lock_tokens: list[int] | None = None,
        recursive: bool | None = None,
        expected_version: int | None = None,
    ) -> "ChangedFiles":
        """Delete a file or folder; its versions stay."""
        return await self.call(_make_request("vfs.delete", locals()))

    async def vfs_list(
        self,
        path: str | None = None,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        recursive: bool | None = None,
        at: str | None = None,
        limit: int | None = None,
        offset: int | None = None,
    ) -> "FolderItems":
        """List the files of a folder, now or at an earlier time."""
        return await self.call(_make_request("vfs.list", locals()))

    async def vfs_history(
        self,
        path: str | None = None,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        at: str | None = None,
        author: str | None = None,
        all_trees: bool | None = None,
        limit: int | None = None,
    ) -> "FileHistory":
        """List the versions of a file or folder with author and time, the newest first."""
        return await self.call(_make_request("vfs.history", locals()))

    async def vfs_diff(
        self,
        path: str | None = None,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        version: int | None = None,
        at: str | None = None,
        source: str | None = None,
        to_version: int | None = None,
        until: str | None = None,
        limit: int | None = None,
    ) -> "FileDifferences":
        """Show how a file or folder changed since a version or time.

        Without either, a file is compared with its previous version, and a folder with its commit or base.
        """
        return await self.call(_make_request("vfs.diff", locals()))

    async def vfs_restore(
        self,
        path: str | None = None,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        lock_tokens: list[int] | None = None,
        version: int | None = None,
        at: str | None = None,
        source: str | None = None,
        to: str | None = None,
        folder: str | None = None,
        keep_new: bool | None = None,
        dry_run: bool | None = None,
        expected_version: int | None = None,
    ) -> "RestoredFiles":
        """Bring back deleted or overwritten files, also uncommitted ones.

        Without arguments it lists recent versions and removed worktrees. A path alone undoes a file's last change, or a
        folder's last wipe. What it overwrites is kept.
        """
        return await self.call(_make_request("vfs.restore", locals()))

    async def vfs_snapshot(
        self, name: str | None = None, *, workspace: str | None = None, tree: str | None = None
    ) -> "CopiedTree":
        """Keep a tree as it is now under a name; a snapshot is never pruned."""
        return await self.call(_make_request("vfs.snapshot", locals()))

    async def vfs_drop(self, name: str, *, workspace: str | None = None, force: bool | None = None) -> "DroppedTree":
        """Delete a snapshot, fork or source."""
        return await self.call(_make_request("vfs.drop", locals()))

    async def vfs_forget(
        self,
        path: str | None = None,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        version: int | None = None,
        recursive: bool | None = None,
        containing: str | None = None,
        dry_run: bool | None = None,
    ) -> "ForgottenVersions":
        """Erase kept versions for good, in all trees and in the index; files on disk stay."""
        return await self.call(_make_request("vfs.forget", locals()))

    async def vfs_status(self, *, workspace: str | None = None) -> "VersionsStatus":
        """Show the watcher, the budget, the files left out, and the stored trees."""
        return await self.call(_make_request("vfs.status", locals()))

    async def vfs_watch(self, *, workspace: str | None = None, stop: bool | None = None) -> "VersionsStatus":
        """Keep watching all worktrees in the background, also while no agent is connected."""
        return await self.call(_make_request("vfs.watch", locals()))

    async def workspace_fork(self, name: str, *, workspace: str | None = None, tree: str | None = None) -> "CopiedTree":
        """Make a virtual copy of a tree, which can be changed without touching the disk."""
        return await self.call(_make_request("workspace.fork", locals()))

    async def workspace_import(
        self, folder: str, name: str | None = None, *, workspace: str | None = None
    ) -> "CopiedTree":
        """Copy a folder into a workspace as a read-only source; importing it again updates it."""
        return await self.call(_make_request("workspace.import", locals()))

    async def session(
        self,
        action: Literal[
            "start", "list", "status", "diff", "update", "preview", "merge", "resolve", "extend", "abandon"
        ],
        session: str | None = None,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        name: str | None = None,
        purpose: str | None = None,
        adopt: bool | None = None,
        virtual: bool | None = None,
        path: str | None = None,
        strategy: Literal["auto", "ours", "theirs", "manual", "force"] | None = None,
        check_with: str | None = None,
        keep_open: bool | None = None,
        conflict: str | None = None,
        take: Literal["ours", "theirs", "base", "proposal", "text", "accept"] | None = None,
        text: str | None = None,
    ) -> "SessionStep":
        """Work apart from other agents, then merge.

        start gives you a folder to edit. status names colliding changes of others. merge writes all or nothing; resolve
        each conflict, then merge again.
        """
        return await self.call(_make_request("session.use", locals()))

    async def session_start(
        self,
        name: str | None = None,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        purpose: str | None = None,
        virtual: bool | None = None,
        adopt: bool | None = None,
        folder: str | None = None,
        into: str | None = None,
        isolation: Literal["snapshot", "read_committed", "serializable"] | None = None,
        write: list[str] | None = None,
        read: list[str] | None = None,
        ttl_seconds: int | None = None,
        link_environments: bool | None = None,
    ) -> "SessionDetails":
        """Start a session: an isolated copy of a tree, with its uncommitted files, to merge later.

        It gets a git worktree of its own. In a plain folder and over the network it is virtual.
        """
        return await self.call(_make_request("session.start", locals()))

    async def session_list(
        self,
        *,
        workspace: str | None = None,
        state: Literal["open", "all", "active", "merging", "merged", "abandoned", "expired"] | None = None,
        limit: int | None = None,
        offset: int | None = None,
    ) -> "SessionList":
        """List the sessions of a workspace, the newest first."""
        return await self.call(_make_request("session.list", locals()))

    async def session_show(self, session: str | None = None, *, workspace: str | None = None) -> "SessionDetails":
        """Show a session and the record of its merges."""
        return await self.call(_make_request("session.show", locals()))

    async def session_status(
        self, session: str | None = None, *, workspace: str | None = None, limit: int | None = None
    ) -> "SessionChanges":
        """Show what a session changed, and which changes of other sessions and worktrees collide with that."""
        return await self.call(_make_request("session.status", locals()))

    async def session_diff(
        self,
        session: str | None = None,
        *,
        workspace: str | None = None,
        path: str | None = None,
        limit: int | None = None,
    ) -> "SessionChanges":
        """Show the changes of a session as a patch, committed or not."""
        return await self.call(_make_request("session.diff", locals()))

    async def session_extend(
        self, session: str | None = None, *, workspace: str | None = None, ttl_seconds: int | None = None
    ) -> "SessionDetails":
        """Give a session more time, by default as much as at its start. An expired one becomes active again."""
        return await self.call(_make_request("session.extend", locals()))

    async def session_update(self, session: str | None = None, *, workspace: str | None = None) -> "SessionDetails":
        """Bring the target's changes into a session. Files that would conflict stay as they are."""
        return await self.call(_make_request("session.update", locals()))

    async def session_preview(
        self,
        session: str | None = None,
        *,
        workspace: str | None = None,
        into: str | None = None,
        strategy: Literal["auto", "ours", "theirs", "manual", "force"] | None = None,
        limit: int | None = None,
        path: str | None = None,
        patch: bool | None = None,
    ) -> "SessionMerge":
        """Show what merging a session would change, with its conflicts and collisions."""
        return await self.call(_make_request("session.preview", locals()))

    async def session_merge(
        self,
        session: str | None = None,
        *,
        workspace: str | None = None,
        into: str | None = None,
        strategy: Literal["auto", "ours", "theirs", "manual", "force"] | None = None,
        limit: int | None = None,
        preview: bool | None = None,
        check_with: str | None = None,
        expected_revision: str | None = None,
        expected_result: str | None = None,
        keep_open: bool | None = None,
        lessons: list[str] | None = None,
        lock_tokens: list[int] | None = None,
    ) -> "SessionMerge":
        """Merge all of a session into the files of its target, or nothing. It makes no commit."""
        return await self.call(_make_request("session.merge", locals()))

    async def session_resolve(
        self,
        conflict: str,
        *,
        workspace: str | None = None,
        session: str | None = None,
        into: str | None = None,
        strategy: Literal["auto", "ours", "theirs", "manual", "force"] | None = None,
        limit: int | None = None,
        take: Literal["ours", "theirs", "base", "proposal", "text", "accept"] | None = None,
        text: str | None = None,
    ) -> "SessionResolved":
        """Decide one conflict of a session. The decision holds until either side changes those lines."""
        return await self.call(_make_request("session.resolve", locals()))

    async def session_abandon(
        self, session: str, *, workspace: str | None = None, lessons: list[str] | None = None
    ) -> "SessionDetails":
        """End a session without merging it. Its files stay readable, and its commits stay on their branch."""
        return await self.call(_make_request("session.abandon", locals()))

    async def session_clean(
        self,
        *,
        workspace: str | None = None,
        expired: bool | None = None,
        older_than_days: int | None = None,
        force: bool | None = None,
    ) -> "SessionCleanup":
        """Remove the folders of ended sessions, unless they hold something that is kept nowhere else."""
        return await self.call(_make_request("session.clean", locals()))

    async def flush_preview(
        self,
        tree: str | None = None,
        *,
        workspace: str | None = None,
        to: str | None = None,
        branch: str | None = None,
        lock_tokens: list[int] | None = None,
    ) -> "FlushReport":
        """Show what flushing a virtual tree or session would write, and what conflicts."""
        return await self.call(_make_request("flush.preview", locals()))

    async def flush_run(
        self,
        tree: str | None = None,
        *,
        workspace: str | None = None,
        to: str | None = None,
        branch: str | None = None,
        lock_tokens: list[int] | None = None,
        message: str | None = None,
        checks: list[str] | None = None,
        expected_plan: str | None = None,
        dry_run: bool | None = None,
    ) -> "FlushReport":
        """Write a virtual tree or session to a folder or branch, all or nothing.

        It is refused where the target has changed the same files.
        """
        return await self.call(_make_request("flush.run", locals()))

    async def flush_resolve(
        self,
        tree: str | None = None,
        path: str | None = None,
        *,
        workspace: str | None = None,
        to: str | None = None,
        branch: str | None = None,
        lock_tokens: list[int] | None = None,
        use: Literal["merge", "tree", "target"] | None = None,
    ) -> "ResolvedFlush":
        """Resolve the conflicts of a flush in the tree. The target changes only with the next flush."""
        return await self.call(_make_request("flush.resolve", locals()))

    async def command_set(
        self,
        name: str,
        command: str,
        *,
        workspace: str | None = None,
        timeout_seconds: int | None = None,
        allow_remote: bool | None = None,
        search_path: str | None = None,
        allow_secret: bool | None = None,
    ) -> "WorkspaceCommands":
        """Set a shell command of the workspace, such as its build or tests. It runs only on request."""
        return await self.call(_make_request("command.set", locals()))

    async def command_unset(self, name: str, *, workspace: str | None = None) -> "WorkspaceCommands":
        """Remove a command of the workspace."""
        return await self.call(_make_request("command.unset", locals()))

    async def command_list(self, *, workspace: str | None = None) -> "WorkspaceCommands":
        """List the commands of the workspace."""
        return await self.call(_make_request("command.list", locals()))

    async def command_run(self, name: str, *, workspace: str | None = None, tree: str | None = None) -> "CommandRun":
        """Run a command of the workspace, such as its tests, and keep the result.

        A virtual tree or a revision is copied to a temporary folder for it.
        """
        return await self.call(_make_request("command.run", locals()))

    async def command_results(
        self, name: str | None = None, *, workspace: str | None = None, id: int | None = None, limit: int | None = None
    ) -> "CommandRuns":
        """Show the kept results of commands, the newest first."""
        return await self.call(_make_request("command.results", locals()))

    async def lock_take(
        self,
        target: str,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        shared: bool | None = None,
        ttl_seconds: int | None = None,
        wait_seconds: float | None = None,
        reason: str | None = None,
        token: int | None = None,
    ) -> "TakenLock":
        """Lock a file, folder or unit in all trees of the workspace, or renew your lock.

        Writes through Cortex must then carry the token. Agents that edit with other tools are warned, not stopped.
        """
        return await self.call(_make_request("lock.take", locals()))

    async def lock_release(
        self,
        target: str | None = None,
        *,
        workspace: str | None = None,
        tree: str | None = None,
        token: int | None = None,
        all: bool | None = None,
        force: bool | None = None,
    ) -> "ReleasedLocks":
        """Release a lock by its target or token, or all of yours in the tree."""
        return await self.call(_make_request("lock.release", locals()))

    async def lock_list(
        self, target: str | None = None, *, workspace: str | None = None, tree: str | None = None
    ) -> "LockList":
        """List who holds which locks, or only the locks that overlap a target."""
        return await self.call(_make_request("lock.list", locals()))

    async def code_stop(self) -> "StoppedWorkers":
        """Stop the background process of code memory.

        Running jobs are cancelled and the index stays. The next question or hook starts it again.
        """
        return await self.call(_make_request("code.stop", locals()))
