"""Every request that `call` takes, and the types in them; made by `make methods` from the operations."""

import importlib
from typing import TYPE_CHECKING

from cortex.ops.activity.model import ListActivity, LookUpToldFacts, ToldRevision
from cortex.ops.agents.admin_key import LockAdmin, RotateAdmin, ShowAdmin, UnlockAdmin
from cortex.ops.agents.agents import AddAgent, ListAgents, ShowAgent
from cortex.ops.agents.history import ReadAgentHistory
from cortex.ops.agents.keys import AddAgentKey, RotateAgentKey
from cortex.ops.agents.trust_level import RevokeAgent, TrustAgent
from cortex.ops.cluster.check import CheckCluster
from cortex.ops.cluster.conflicts import ListConflicts, SettleConflict
from cortex.ops.cluster.membership import CreateJoinToken, InitCluster, JoinCluster, LeaveCluster
from cortex.ops.cluster.rejoin import RejoinCluster
from cortex.ops.cluster.status import ListClusterNodes, ReadClusterStatus
from cortex.ops.facts.audit import AuditFacts
from cortex.ops.facts.day_counts import CountDays
from cortex.ops.facts.forget_many import DeleteProject, ForgetFacts, ForgetTagged
from cortex.ops.facts.graph import FindPath, ListEntities, RelateEntities, ShowGraph
from cortex.ops.facts.pin import PinFact, UnpinFact
from cortex.ops.facts.projects import ListProjects, RenameProject
from cortex.ops.facts.read import ListFacts, ReadHistory, ShowFact
from cortex.ops.facts.retract_many import RetractFacts
from cortex.ops.facts.write import ForgetFact, NewFact, RetractFact, ReviseFact, StoreFact, StoreFacts
from cortex.ops.ledger.checkpoints import ListCheckpoints
from cortex.ops.ledger.ledger import (
    AcceptLedger,
    ExportLedger,
    MakeCheckpoint,
    ProveFact,
    ReadLedgerHistory,
    VerifyLedger,
)
from cortex.ops.ledger.verify_external import VerifyExternal
from cortex.ops.node.api_keys import CreateKey, ListKeys, RevokeKey
from cortex.ops.node.database_file import Backup, InitNode, ReadStatus, Reindex
from cortex.ops.node.doctor import Diagnose
from cortex.ops.node.edge import InvalidateCache, ReadEdgeHealth, ReadEdgeMetrics
from cortex.ops.node.health import ReadHealth
from cortex.ops.private.enable import EnablePrivate
from cortex.ops.private.sharing import SharePrivate
from cortex.ops.review.model import DecideReview, ListReview, ProposeReview, UndoReview
from cortex.ops.search.embed import EmbedFacts
from cortex.ops.search.hook_facts import SelectHookFacts
from cortex.ops.search.model import PullModel, ReadModelStatus
from cortex.ops.search.recall import Recall
from cortex.ops.search.search import SearchFacts
from cortex.ops.sync.admit import AdmitEntries
from cortex.ops.sync.hub import ReadHubInfo, ReadHubStatus, SetHub, SyncHub, UnsetHub
from cortex.ops.sync.repair_clock import RepairClock
from cortex.ops.sync.verdicts import ListHubVerdicts
from cortex.ops.transfer.documents import EndDocuments, ListDocuments
from cortex.ops.transfer.export import ExportFacts
from cortex.ops.transfer.import_request import ImportFiles
from cortex.ops.votes.ballots import CastVote, CastVotes
from cortex.ops.votes.exports import ExportVotes, ListVoteExports
from cortex.ops.votes.fact_votes import ReadVotes
from cortex.ops.votes.history_and_proofs import ProveVote, ReadVoteHistory
from cortex.ops.votes.log import AcceptVotes, InitVoteLog, MakeVoteCheckpoint, VerifyVotes
from cortex.ops.votes.policies import ConfirmClock, SetPolicy
from cortex.ops.votes.resolve import ResolveFact
from cortex.ops.votes.resubmit import ResubmitVotes
from cortex.ops.votes.submit_event import SubmitEvent
from cortex.ops.votes.vote_checker import NewVote

if TYPE_CHECKING:
    from cortex.code.answers.questions import (
        AssessImpact,
        DrawCodeGraph,
        DrawCodeMap,
        FindCallees,
        FindCallers,
        FindCallPaths,
        FindCycles,
        FindReferences,
        FindTests,
        FindUnused,
        ListDependencies,
        ListUnits,
        OutlineCode,
        ShowCode,
        ShowHierarchy,
    )
    from cortex.code.flush.jobs import (
        ListCommandRuns,
        ListCommands,
        PreviewFlush,
        ResolveFlush,
        RunCommand,
        RunFlush,
        SetCommand,
        UnsetCommand,
    )
    from cortex.code.locks.jobs import ListLocks, ReleaseLock, TakeLock
    from cortex.code.search.jobs import EmbedCode, FindSimilarCode, SearchCode, SearchSemantic
    from cortex.code.sessions.jobs import (
        AbandonSession,
        CleanSessions,
        DiffSession,
        ExtendSession,
        ListSessions,
        MergeSession,
        PreviewMerge,
        ResolveConflict,
        ShowSession,
        ShowSessionStatus,
        StartSession,
        UpdateSession,
    )
    from cortex.code.vfs.jobs import (
        CopyFiles,
        CreateFile,
        DeleteFiles,
        DiffFiles,
        DropTree,
        EditFile,
        ForgetVersions,
        ForkTree,
        ImportSource,
        ListFiles,
        MoveFiles,
        ReadFile,
        RestoreFiles,
        ShowFileHistory,
        ShowVersionsStatus,
        SnapshotTree,
        UpdateFile,
        WatchWorkspace,
        WriteFile,
    )
    from cortex.code.workspaces.jobs import (
        CreateWorkspace,
        DeleteWorkspace,
        IndexCode,
        ListWorkspaces,
        ShowIndexStatus,
        ShowWorkspace,
        VerifyWorkspace,
    )
    from cortex.ops.code.anchored_facts import ListAnchoredFacts
    from cortex.ops.code.session_tool import UseSession
    from cortex.ops.code.stop import StopCodeWorker
    from cortex.ops.episodes.messages import DrawPatterns, ListEpisodes, ListPatterns, RecordEpisode
else:

    def __getattr__(name: str) -> type:
        """The requests of code memory are imported when one of them is asked for."""
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        modules = map(
            importlib.import_module,
            [
                "cortex.code.answers.questions",
                "cortex.code.flush.jobs",
                "cortex.code.locks.jobs",
                "cortex.code.search.jobs",
                "cortex.code.sessions.jobs",
                "cortex.code.vfs.jobs",
                "cortex.code.workspaces.jobs",
                "cortex.ops.code.anchored_facts",
                "cortex.ops.code.session_tool",
                "cortex.ops.code.stop",
                "cortex.ops.episodes.messages",
            ],
        )
        return next(getattr(module, name) for module in modules if hasattr(module, name))


__all__ = [
    "AbandonSession",
    "AcceptLedger",
    "AcceptVotes",
    "AddAgent",
    "AddAgentKey",
    "AdmitEntries",
    "AssessImpact",
    "AuditFacts",
    "Backup",
    "CastVote",
    "CastVotes",
    "CheckCluster",
    "CleanSessions",
    "ConfirmClock",
    "CopyFiles",
    "CountDays",
    "CreateFile",
    "CreateJoinToken",
    "CreateKey",
    "CreateWorkspace",
    "DecideReview",
    "DeleteFiles",
    "DeleteProject",
    "DeleteWorkspace",
    "Diagnose",
    "DiffFiles",
    "DiffSession",
    "DrawCodeGraph",
    "DrawCodeMap",
    "DrawPatterns",
    "DropTree",
    "EditFile",
    "EmbedCode",
    "EmbedFacts",
    "EnablePrivate",
    "EndDocuments",
    "ExportFacts",
    "ExportLedger",
    "ExportVotes",
    "ExtendSession",
    "FindCallPaths",
    "FindCallees",
    "FindCallers",
    "FindCycles",
    "FindPath",
    "FindReferences",
    "FindSimilarCode",
    "FindTests",
    "FindUnused",
    "ForgetFact",
    "ForgetFacts",
    "ForgetTagged",
    "ForgetVersions",
    "ForkTree",
    "ImportFiles",
    "ImportSource",
    "IndexCode",
    "InitCluster",
    "InitNode",
    "InitVoteLog",
    "InvalidateCache",
    "JoinCluster",
    "LeaveCluster",
    "ListActivity",
    "ListAgents",
    "ListAnchoredFacts",
    "ListCheckpoints",
    "ListClusterNodes",
    "ListCommandRuns",
    "ListCommands",
    "ListConflicts",
    "ListDependencies",
    "ListDocuments",
    "ListEntities",
    "ListEpisodes",
    "ListFacts",
    "ListFiles",
    "ListHubVerdicts",
    "ListKeys",
    "ListLocks",
    "ListPatterns",
    "ListProjects",
    "ListReview",
    "ListSessions",
    "ListUnits",
    "ListVoteExports",
    "ListWorkspaces",
    "LockAdmin",
    "LookUpToldFacts",
    "MakeCheckpoint",
    "MakeVoteCheckpoint",
    "MergeSession",
    "MoveFiles",
    "NewFact",
    "NewVote",
    "OutlineCode",
    "PinFact",
    "PreviewFlush",
    "PreviewMerge",
    "ProposeReview",
    "ProveFact",
    "ProveVote",
    "PullModel",
    "ReadAgentHistory",
    "ReadClusterStatus",
    "ReadEdgeHealth",
    "ReadEdgeMetrics",
    "ReadFile",
    "ReadHealth",
    "ReadHistory",
    "ReadHubInfo",
    "ReadHubStatus",
    "ReadLedgerHistory",
    "ReadModelStatus",
    "ReadStatus",
    "ReadVoteHistory",
    "ReadVotes",
    "Recall",
    "RecordEpisode",
    "Reindex",
    "RejoinCluster",
    "RelateEntities",
    "ReleaseLock",
    "RenameProject",
    "RepairClock",
    "ResolveConflict",
    "ResolveFact",
    "ResolveFlush",
    "RestoreFiles",
    "ResubmitVotes",
    "RetractFact",
    "RetractFacts",
    "ReviseFact",
    "RevokeAgent",
    "RevokeKey",
    "RotateAdmin",
    "RotateAgentKey",
    "RunCommand",
    "RunFlush",
    "SearchCode",
    "SearchFacts",
    "SearchSemantic",
    "SelectHookFacts",
    "SetCommand",
    "SetHub",
    "SetPolicy",
    "SettleConflict",
    "SharePrivate",
    "ShowAdmin",
    "ShowAgent",
    "ShowCode",
    "ShowFact",
    "ShowFileHistory",
    "ShowGraph",
    "ShowHierarchy",
    "ShowIndexStatus",
    "ShowSession",
    "ShowSessionStatus",
    "ShowVersionsStatus",
    "ShowWorkspace",
    "SnapshotTree",
    "StartSession",
    "StopCodeWorker",
    "StoreFact",
    "StoreFacts",
    "SubmitEvent",
    "SyncHub",
    "TakeLock",
    "ToldRevision",
    "TrustAgent",
    "UndoReview",
    "UnlockAdmin",
    "UnpinFact",
    "UnsetCommand",
    "UnsetHub",
    "UpdateFile",
    "UpdateSession",
    "UseSession",
    "VerifyExternal",
    "VerifyLedger",
    "VerifyVotes",
    "VerifyWorkspace",
    "WatchWorkspace",
    "WriteFile",
]
