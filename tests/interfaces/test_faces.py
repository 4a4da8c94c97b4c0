"""Every operation gives the same result and error kind on every interface."""

import asyncio
import os
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import msgspec
import pytest
from tests.cli import argv
from tests.mcp import client as mcp

import cortex
import nodes
from cortex.admin.database_file import Backup, InitNode, ReadStatus, Reindex
from cortex.admin.doctor import Diagnose
from cortex.admin.edge import InvalidateCache, ReadEdgeHealth, ReadEdgeMetrics
from cortex.admin.health import ReadHealth
from cortex.dispatch.catalog import BY_REQUEST, MEMORY_OPERATIONS
from cortex.documents.following.import_counts import CountImports, ReadFollowed, UpdateFollowed
from cortex.documents.imports.documents import EndDocuments, ListDocuments
from cortex.documents.imports.import_files import ImportFiles
from cortex.documents.team.model import LinkTeamFiles, ReadTeamMemory, UpdateTeamMemory
from cortex.memory.ops.erasure.requests import DeleteProject, ForgetFacts, ForgetTagged
from cortex.memory.ops.erasure.retention import ExpireMessages, ForgetMessages
from cortex.memory.ops.export.export import ExportFacts
from cortex.memory.ops.facts.audit import AuditFacts
from cortex.memory.ops.facts.copying import MoveFact, UnretractFact
from cortex.memory.ops.facts.day_counts import CountDays
from cortex.memory.ops.facts.dismissals import ListDismissals
from cortex.memory.ops.facts.graph import FindPath, ListEntities, RelateEntities, ShowGraph
from cortex.memory.ops.facts.items import ListItemNamespaces, SearchItems
from cortex.memory.ops.facts.learned_messages import ListUnreadMessages, StoreLearned
from cortex.memory.ops.facts.pin import PinFact, UnpinFact
from cortex.memory.ops.facts.project_includes import IncludeProject
from cortex.memory.ops.facts.projects import ListProjects, RenameProject
from cortex.memory.ops.facts.read import ListFacts, ReadHistory, ShowFact
from cortex.memory.ops.facts.retract_many import RetractFacts
from cortex.memory.ops.facts.share_request import SharePrivate
from cortex.memory.ops.facts.threads import ListMessages, ListThreads
from cortex.memory.ops.facts.write import ForgetFact, NewFact, RetractFact, ReviseFact, StoreFact, StoreFacts
from cortex.memory.ops.private.enable import EnablePrivate
from cortex.memory.ops.review.model import DecideReview, ListReview, ProposeReview, UndoReview
from cortex.memory.ops.search.candidates import ReadCandidates
from cortex.memory.ops.search.embed import EmbedFacts
from cortex.memory.ops.search.hook_request import SelectHookFacts
from cortex.memory.ops.search.model import PullModel, ReadModelStatus
from cortex.memory.ops.search.recall import Recall
from cortex.memory.ops.search.search import SearchFacts
from cortex.memory.ops.users.listing import ListUsers
from cortex.ops.operation import Request, encode_custom
from cortex.sessions.ops.activity.model import ListActivity, LookUpToldFacts, ToldRevision
from cortex.sync.ops.cluster.conflicts import ListConflicts, SettleConflict
from cortex.sync.ops.cluster.membership import CreateJoinToken, InitCluster, JoinCluster, LeaveCluster
from cortex.sync.ops.cluster.peer_probes import CheckCluster, RejoinCluster
from cortex.sync.ops.cluster.status import ListClusterNodes, ReadClusterStatus
from cortex.sync.ops.hub.hub import ReadHubInfo, ReadHubStatus, SetHub, SyncHub, UnsetHub
from cortex.sync.ops.hub.repair_clock import RepairClock
from cortex.sync.ops.hub.skipping import AdmitEntries
from cortex.sync.ops.hub.verdicts import ListHubVerdicts
from cortex.sync.ops.subscriptions.operations import Subscribe, Unsubscribe
from cortex.sync.ops.subscriptions.publishing import ReadFeed
from cortex.trust.ops.admission.project_policy import SetProject
from cortex.trust.ops.agents.admin_key import LockAdmin, RotateAdmin, ShowAdmin, UnlockAdmin
from cortex.trust.ops.agents.agents import AddAgent, ListAgents, ReadAgentHistory, ShowAgent
from cortex.trust.ops.agents.keys import AddAgentKey, RotateAgentKey
from cortex.trust.ops.agents.trust_level import RevokeAgent, TrustAgent
from cortex.trust.ops.ledger.growth import ProveGrowth
from cortex.trust.ops.ledger.ledger import (
    AcceptLedger,
    ExportLedger,
    ListCheckpoints,
    MakeCheckpoint,
    ProveFact,
    ReadLedgerHistory,
    VerifyLedger,
)
from cortex.trust.ops.ledger.verify_external import VerifyExternal
from cortex.trust.ops.people.api_keys import CreateKey, ListKeys, ReadKeyInfo, RevokeKey, UpdateKey
from cortex.trust.ops.people.people import AllowPerson, ListPeople, RemovePerson
from cortex.trust.ops.people.people_adding import AddPerson
from cortex.trust.ops.people.roles import SetRole
from cortex.trust.ops.votes.ballots import CastVote, CastVotes
from cortex.trust.ops.votes.check_history import ReadCheckHistory
from cortex.trust.ops.votes.exports import ExportVotes, ListVoteExports
from cortex.trust.ops.votes.fact_votes import ReadVotes
from cortex.trust.ops.votes.history_and_proofs import ProveVote, ReadVoteHistory
from cortex.trust.ops.votes.log import AcceptVotes, InitVoteLog, MakeVoteCheckpoint, VerifyVotes
from cortex.trust.ops.votes.policies import ConfirmClock, SetPolicy
from cortex.trust.ops.votes.resolve import ResolveFact
from cortex.trust.ops.votes.resubmit import ResubmitVotes
from cortex.trust.ops.votes.submit_event import SubmitEvent
from cortex.trust.ops.votes.vote_checker import NewVote

# A face takes a request and gives the answer as plain data, or the kind of its error.
Face = Callable[[Request[Any]], Any]
Step = Callable[["Scene"], Request[Any]]

DATED = "2026-01-01T00:00:00Z"
VOTE_ID = "00000000-0000-7000-8000-00000000000a"


class Scene:
    """What the steps of a scenario know of the ones before: answers by number, and a folder."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.answers: list[Any] = []

    def id_of(self, step: int) -> str:
        return str(self.answers[step]["id"])


def note(scene: Scene) -> str:
    path = scene.folder / "notes.md"
    path.write_text("# Billing\n\nInvoices leave on the 3rd.\n\n## Mail\n\nWe send them by mail.\n")
    return str(path)


# Every operation at least once, and every kind of error that a face can be asked for without breaking the file.
STEPS: list[Step] = [
    lambda s: StoreFact(
        content="Invoices leave on the 3rd", project="billing", key="day", tags=["a", "b"], valid_from=DATED
    ),
    lambda s: StoreFact(
        content="Invoices leave on the 3rd", project="billing", key="day", tags=["a", "b"], valid_from=DATED
    ),
    lambda s: StoreFact(content="- begins with a dash", meta={"a": {"b": [1, 2.5, True]}}, confidence="inferred"),
    lambda s: StoreFacts(facts=[NewFact(content="one", type="decision"), NewFact(content="two", thread="t", seq=1)]),
    lambda s: StoreFacts(facts=[NewFact(content="fine"), NewFact(content="  ")]),
    lambda s: ReviseFact(id=s.id_of(0), content="Invoices leave on the 5th", clear=["tags"]),
    lambda s: ReviseFact(id=s.id_of(0)[-8:], content="Invoices leave on the 6th", if_revision=2),
    lambda s: ReviseFact(id=s.id_of(0), content="too late", if_revision=1),
    lambda s: ReviseFact(id=s.id_of(0)),
    lambda s: ShowFact(id=s.id_of(0), history=True),
    lambda s: ShowFact(id="not an id"),
    lambda s: ShowFact(id="00000000"),
    lambda s: ReadHistory(id=s.id_of(0)),
    lambda s: SearchFacts(query="when do invoices leave?", project="billing", explain=True, top_k=3),
    lambda s: SearchFacts(query='"quoted" AND (broken* OR', all_projects=True),
    lambda s: SearchFacts(query="x", project="a", all_projects=True),
    lambda s: SearchFacts(query="x", as_of="2026-01-01"),
    lambda s: SearchFacts(query="x", as_of="soon"),
    lambda s: Recall(query="invoices", project="billing", max_tokens=200),
    lambda s: Recall(max_tokens=1),
    lambda s: ListFacts(all_projects=True, types=["decision"], limit=5),
    lambda s: ListFacts(limit=1, cursor="junk"),
    lambda s: ListFacts(limit=0),
    lambda s: ListProjects(),
    lambda s: RenameProject(old="billing", new="invoicing"),
    lambda s: RenameProject(old="nothing", new="else"),
    lambda s: SetProject(project="user", admit="open"),
    lambda s: IncludeProject(pattern="nothing/*", included="user"),
    lambda s: RetractFact(id=s.id_of(2)),
    lambda s: RetractFact(id=s.id_of(2)),
    lambda s: PinFact(id=s.id_of(0)),
    lambda s: PinFact(id=s.id_of(2)),
    lambda s: UnpinFact(id=s.id_of(0)),
    lambda s: ForgetFact(id=s.id_of(2)),
    lambda s: ShowFact(id=s.id_of(2)),
    lambda s: ReadLedgerHistory(fact=s.id_of(2)),
    lambda s: StoreFact(content="x" * (1 << 20) + "y"),
    lambda s: StoreFact(content="no such day", valid_from="2026-02-30"),
    lambda s: MakeCheckpoint(),
    lambda s: VerifyLedger(),
    lambda s: VerifyLedger(incremental=True),
    lambda s: AcceptLedger(),
    lambda s: ReadStatus(),
    lambda s: ReadHealth(),
    lambda s: ImportFiles(paths=[note(s)], project="mail"),
    lambda s: ImportFiles(paths=[str(s.folder / "missing.md")]),
    lambda s: ListDocuments(),
    lambda s: CountImports(names=["notes.md"]),
    lambda s: ReadFollowed(),
    lambda s: UpdateFollowed(entries=[]),
    lambda s: EndDocuments(names=["none.md"], project="mail", dry_run=True),
    lambda s: ReadTeamMemory(),
    lambda s: LinkTeamFiles(links=[]),
    lambda s: UpdateTeamMemory(repository="acme/shop", commit="a" * 40, seconds=0, files=[], project="user"),
    lambda s: ImportFiles(paths=["x"], format="nonsense"),
    lambda s: ExportFacts(output=str(s.folder / "facts.jsonl"), all_projects=True),
    lambda s: ExportFacts(output=str(s.folder / "facts.jsonl")),
    lambda s: ExportLedger(path=str(s.folder / "ledger.zip")),
    lambda s: ExportLedger(path=str(s.folder / "ledger.odt")),
    lambda s: ProveFact(id=s.id_of(0), output=str(s.folder / "proof.json")),
    lambda s: VerifyExternal(path=str(s.folder / "ledger.zip")),
    lambda s: VerifyExternal(path=str(s.folder / "notes.md")),
    lambda s: InitNode(),
    lambda s: Diagnose(),
    lambda s: Backup(target=str(s.folder / "backup.db")),
    lambda s: Reindex(),
    lambda s: EmbedFacts(),
    lambda s: RelateEntities(subject="Cortex", predicate="uses", object="SQLite", project="graphs"),
    lambda s: RelateEntities(subject="Cortex", predicate="likes", object="", project="graphs"),
    lambda s: ListEntities(project="graphs"),
    lambda s: ShowGraph(entity="cortex", project="graphs", depth=2),
    lambda s: ShowGraph(entity="nobody", project="graphs"),
    lambda s: FindPath(start="Cortex", end="SQLite", project="graphs"),
    lambda s: PullModel(seconds=0),
    lambda s: PullModel(source=str(s.folder / "missing.whl")),
    lambda s: ReadModelStatus(),
    lambda s: CastVote(id=s.id_of(0), vote=1, reason="seen", vote_id=VOTE_ID),
    lambda s: CastVote(id=s.id_of(0), vote=1, reason="seen", vote_id=VOTE_ID),
    lambda s: CastVote(id=s.id_of(0), vote=-1, vote_id=VOTE_ID),
    lambda s: CastVote(id=s.id_of(2), vote=1),
    lambda s: CastVote(id="00000000", vote=1),
    lambda s: CastVotes(votes=[NewVote(id=s.id_of(0), vote=-1, reason="- not so"), NewVote(id=s.id_of(0), vote=0)]),
    lambda s: CastVotes(votes=[NewVote(id=s.id_of(0), vote=1), NewVote(id=s.id_of(2), vote=1)]),
    lambda s: ReadVotes(id=s.id_of(0), limit=5),
    lambda s: ReadVotes(id=s.id_of(2)),
    lambda s: ReadCheckHistory(),
    lambda s: ResolveFact(id=s.id_of(0), truth="false", reason="asked"),
    lambda s: ResolveFact(id=s.id_of(0), truth="open", revision=1),
    lambda s: AddAgent(name="bob", projects=["in*"]),
    lambda s: AddAgent(name="bob", trust="trusted"),
    lambda s: AddAgent(name="..", trust="trusted"),
    lambda s: ListAgents(limit=1),
    lambda s: ShowAgent(name="tester"),
    lambda s: ShowAgent(name="nobody"),
    lambda s: TrustAgent(name="bob", level="trusted"),
    lambda s: AddAgentKey(name="bob", out=str(s.folder / "device.key"), projects=["invoicing"]),
    lambda s: AddAgentKey(name="bob", out=str(s.folder / "wider.key"), projects=["*"]),
    lambda s: RotateAgentKey(name="bob"),
    lambda s: ReadAgentHistory(name="bob"),
    lambda s: RevokeAgent(name="bob"),
    lambda s: RevokeAgent(name="bob", public="0" * 64),
    lambda s: SubmitEvent(kind="trust", event={"agent": "bob"}, sigs=["0" * 128]),
    lambda s: ShowAdmin(),
    lambda s: LockAdmin(),
    lambda s: UnlockAdmin(),
    lambda s: RotateAdmin(),
    lambda s: SetPolicy(),
    lambda s: SetPolicy(rule="linear", parameters={"quorum": 2}),
    lambda s: SetPolicy(parameters={"quorums": 2}),
    lambda s: ConfirmClock(),
    lambda s: InitVoteLog(),
    lambda s: MakeVoteCheckpoint(),
    lambda s: MakeVoteCheckpoint(witness=True),
    lambda s: MakeCheckpoint(witness=False),
    lambda s: VerifyVotes(),
    lambda s: VerifyVotes(incremental=True, signatures=False, policy=False, text=False),
    lambda s: AcceptVotes(),
    lambda s: ResubmitVotes(),
    lambda s: ExportVotes(path=str(s.folder / "votes.zip")),
    lambda s: ExportVotes(path=str(s.folder / "votes.zip")),
    lambda s: ListVoteExports(limit=1),
    lambda s: ReadVoteHistory(fact=s.id_of(0), limit=2),
    lambda s: ReadVoteHistory(fact=s.id_of(0), cursor="junk"),
    lambda s: ReadVoteHistory(fact=s.id_of(2)),
    lambda s: ProveVote(vote=VOTE_ID, output=str(s.folder / "vote.json")),
    lambda s: ProveVote(vote="0"),
    lambda s: VerifyExternal(path=str(s.folder / "votes.zip"), receipts=[str(s.folder / "notes.md")]),
    lambda s: CreateKey(name="phone", scopes=["write"], projects=["here", "billing*"], agent="bob", per_minute=60),
    lambda s: CreateKey(name="phone"),
    lambda s: CreateKey(name="desk", scopes=["write", "all"]),
    lambda s: ListKeys(),
    lambda s: CreateKey(name="laptop", projects=["shop"], read_projects=["wiki"]),
    lambda s: UpdateKey(id="laptop", read_projects=["handbook"]),
    lambda s: RevokeKey(id="phone"),
    lambda s: RevokeKey(id="none"),
    lambda s: ListKeys(revoked=True),
    lambda s: AddPerson(person="laptop"),
    lambda s: SetRole(person="laptop", role="contributor"),
    lambda s: ListPeople(),
    lambda s: RemovePerson(person="ana@acme.example"),
    lambda s: AllowPerson(person="ana@acme.example"),
    lambda s: CountDays(all_projects=True),
    lambda s: AuditFacts(all_projects=True, kinds=["junk", "duplicate"], limit=2),
    lambda s: ListCheckpoints(log="votes", limit=1),
    lambda s: ReadEdgeHealth(),
    lambda s: ReadEdgeMetrics(),
    lambda s: InvalidateCache(),
    lambda s: ReadClusterStatus(),
    lambda s: ListClusterNodes(),
    lambda s: ListConflicts(settled=True),
    lambda s: SettleConflict(id=s.id_of(0), keep="other"),
    lambda s: CheckCluster(),
    lambda s: RejoinCluster(),
    lambda s: InitCluster(size=2),
    lambda s: CreateJoinToken(),
    lambda s: JoinCluster(node_id="node2", peers=["127.0.0.1:8484"]),
    lambda s: LeaveCluster(),
    lambda s: StoreFact(content="A note in the wrong place", project="acme/shoq", tags=["draft"]),
    lambda s: ReadCandidates(query="where is the note", project="acme/shoq"),
    lambda s: SelectHookFacts(prompt="where is the note", project="acme/shoq"),
    lambda s: ForgetTagged(tags=["draft"], all_projects=True),
    lambda s: RetractFacts(whole_project=True, project="acme/shoq", yes=True),
    lambda s: ForgetFacts(tags=["draft"], all_projects=True),
    lambda s: DeleteProject(name="acme/shoq", yes=True),
    lambda s: UnretractFact(id=s.id_of(2)),
    lambda s: MoveFact(id=s.id_of(2), project="mail"),
    lambda s: SetHub(url="no URL"),
    lambda s: SyncHub(),
    lambda s: ReadHubStatus(),
    lambda s: UnsetHub(),
    lambda s: ReadHubInfo(),
    lambda s: SetProject(project="nothing/*", admit="open", yes=True),
    lambda s: IncludeProject(pattern="nothing/*", included="mail"),
    lambda s: IncludeProject(pattern="nothing/*", included="mail", remove=True),
    lambda s: Subscribe(url="no URL", name="handbook"),
    lambda s: Unsubscribe(source="subscribed:other/handbook"),
    lambda s: ReadFeed(project="user"),
    lambda s: ProveGrowth(known=[("cortex/votes/a/b", 0)]),
    lambda s: ListHubVerdicts(),
    lambda s: ListActivity(limit=5),
    lambda s: ListActivity(session="ffffffff"),
    lambda s: LookUpToldFacts(revisions=[ToldRevision(id=s.id_of(0), revision=1), ToldRevision(id=s.id_of(2))]),
    lambda s: StoreFact(content="212 passed", project="reviewed"),
    lambda s: ListReview(project="reviewed", kinds=["junk"]),
    lambda s: ProposeReview(items=["junk-0123456789ab-012345"], action="retract"),
    lambda s: DecideReview(items=["no item"], action="keep"),
    lambda s: UndoReview(),
    lambda s: ListDismissals(project="acme/shop"),
    lambda s: StoreFact(content="Green tea", project="shops/a", meta={"kind": "a", "n": 4}),
    lambda s: StoreFact(content="Black tea is sold out", project="shops/b", meta={"kind": "b"}),
    lambda s: SearchFacts(query="tea", project_prefix="shops/", meta={"n": {"$gt": 3}}),
    lambda s: ListFacts(project_prefix="shops/", meta={"n": None}),
    lambda s: ListFacts(meta={"n": {"$near": 3}}),
    lambda s: ListProjects(project_prefix="shops/"),
    lambda s: SearchItems(prefix="acme", where='{"n": 1}'),
    lambda s: ListItemNamespaces(prefix="acme"),
    lambda s: ListUnreadMessages(),
    lambda s: ListMessages(),
    lambda s: ListThreads(),
    lambda s: ForgetMessages(thread="chat"),
    lambda s: ExpireMessages(before="2020-01-01T00:00:00.000000Z"),
    lambda s: StoreLearned(read=["4f3a9c2e"]),
    lambda s: ReadKeyInfo(),
]

# What a node refuses to do for somebody on another machine.
ON_ITS_MACHINE = {AcceptLedger, AcceptVotes, LockAdmin, UnlockAdmin, RotateAdmin, InitCluster}

# What differs from run to run; everything else has to be the same.
VOLATILE = {
    "pass_ms", "route", "have", "votes_head", "cursor", "known_since", "fact_id", "sharing",
    "id", "fact", "recorded_at", "valid_from", "retired_at", "erased_at", "changed_at", "last_entry_at", "at", "since",
    "until", "digest", "salt", "hash", "origin", "root", "note", "vkey", "trust", "path", "rev", "parent", "leaf",
    "proof", "key_path", "text", "found", "memory", "signatures", "bytes", "log_bytes", "disclosure", "next", "error", "reason", "tokens",
    "promise", "public", "admin", "settle", "log", "registered", "votes_origin", "votes_vkey", "admin_key_path", "genesis",
    "api_key", "secret", "created_at", "set_at", "set_by", "revoked_at", "last_used_at", "last_activity_at", "review_waiting", "review_pending", "memory_mb", "connections", "connections_max",
    "answers", "cache_hits", "cache_misses", "cache_hit_rate", "requests_in_flight", "shared_hits", "shared_misses", "shared_failures", "latency_ms_p50", "latency_ms_p99",
}  # fmt: skip


_KEY_FILE = re.compile(r"/[^ ]+\.key\b")
# What a person is told to do with the admin key, and what a model is told instead.
_VOUCHING = re.compile(
    r"vouch for it with `cortex agent trust[^`]*`|`cortex agent trust` vouches for it|a person can vouch for it"
)
_KEEPING = re.compile(
    r"( at .*\. You need it|\. It is needed) only for voting\. (Keep|Its owner should keep) a copy elsewhere"
)
_CLIENT_CHECKS = ("personal facts", "local facts", "server http", "API key for", "clients")
_ID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


def assert_same_responses(expected: list[Any], found: list[Any], beside: frozenset[str] = frozenset()) -> None:
    """Every answer is the same on both faces, where both have one."""
    for number, (one, two) in enumerate(zip(expected, found, strict=True)):
        if one is not None and two is not None:
            assert stable(one, beside) == stable(two, beside), f"step {number}"


def stable(found: Any, beside: frozenset[str] = frozenset()) -> Any:
    """An answer without what differs from run to run; nulls are left out, as MCP leaves them out."""
    if isinstance(found, dict):
        return {k: stable(v, beside) for k, v in found.items() if k not in VOLATILE | beside and v is not None}
    if isinstance(found, list | tuple):
        # `doctor` adds these checks only for a client of a node, or on the command line.
        kept = (
            part for part in found if not (isinstance(part, dict) and str(part.get("name")).startswith(_CLIENT_CHECKS))
        )
        return [stable(part, beside) for part in kept]
    if isinstance(found, str) and found.startswith("cortex/votes/"):
        return "a vote ledger"
    if isinstance(found, str):
        told = _KEEPING.sub("keep the admin key", _VOUCHING.sub("vouch for it", found))
        return "an id" if _ID.fullmatch(found) else _KEY_FILE.sub("a key", told)
    return found


@contextmanager
def python_face(folder: Path) -> Iterator[Face]:
    with cortex.open(folder / "memory.db", agent="tester") as memory:

        def run(request: Request[Any]) -> Any:
            try:
                return msgspec.to_builtins(memory.call(request))
            except cortex.CortexError as error:
                return {"error_kind": error.kind}

        yield run


@contextmanager
def cli_face(folder: Path) -> Iterator[Face]:
    def run(request: Request[Any]) -> Any:
        answer = argv.call(BY_REQUEST[type(request)], request, f"--db={folder / 'memory.db'}")
        return {"error_kind": answer.error_kind} if answer.error_kind else answer.body

    yield run


@contextmanager
def mcp_face(folder: Path) -> Iterator[Face]:
    variables = {
        "CORTEX_MCP_TOOLS": "all",
        "CORTEX_AGENT": "tester",
        "CORTEX_PROJECT": "here",
        "CORTEX_EMBEDDER_KIND": "none",
        "CORTEX_MCP_RESULT_TOKENS": "100000",
    }
    with mcp.connect_client(folder, **variables) as connected:

        def run(request: Request[Any]) -> Any:
            operation = BY_REQUEST[type(request)]
            plain = msgspec.to_builtins(request, enc_hook=encode_custom)
            hidden = operation.mcp.hidden if operation.mcp else ()
            given = {n: value for n, value in plain.items() if value is not None and not (n in hidden and not value)}
            if "wait" in hidden:
                del given["wait"]
            answer = connected.call(operation.tool_name, given)
            return {"error_kind": answer.kind} if isinstance(answer, mcp.ToolError) else answer

        yield run


@contextmanager
def begun_face(folder: Path) -> Iterator[Face]:
    """As `python_face`, on a file that was made as a node's is."""
    with python_face(folder) as run:
        run(InitNode())
        yield run


@contextmanager
def client_face(folder: Path) -> Iterator[Face]:
    with nodes.run_server(folder) as node, cortex.open(node.url, key=node.key, agent="tester") as memory:

        def run(request: Request[Any]) -> Any:
            try:
                return msgspec.to_builtins(memory.call(request))
            except cortex.CortexError as error:
                return {"error_kind": error.kind}

        yield run


@contextmanager
def url_face(folder: Path) -> Iterator[Face]:
    with nodes.run_server(folder) as node, pytest.MonkeyPatch.context() as patch:
        patch.setenv("CORTEX_KEY", node.key)

        def run(request: Request[Any]) -> Any:
            answer = argv.call(BY_REQUEST[type(request)], request, f"--url={node.url}")
            return {"error_kind": answer.error_kind} if answer.error_kind else answer.body

        yield run


FACES = {
    "python": python_face,
    "cli": cli_face,
    "mcp": mcp_face,
    "begun": begun_face,
    "client": client_face,
    "url": url_face,
}


def perform(name: str, folder: Path, *, only: set[type] | None = None) -> list[Any]:
    """The whole scenario on one face: its answers, None for what the face does not have."""
    scene = Scene(folder)
    with FACES[name](folder) as face:
        for step in STEPS:
            request = step(scene)
            operation = BY_REQUEST[type(request)]
            has = operation.mcp is not None if name == "mcp" else operation.cli or name not in {"cli", "url"}
            if has and (only is None or type(request) in only):
                scene.answers.append(face(request))
            else:
                scene.answers.append(None)
    return scene.answers


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    for name in list(os.environ):
        if name.startswith("CORTEX_") and name != "CORTEX_RESIDENT":
            monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("CORTEX_PROJECT", "here")
    monkeypatch.setenv("CORTEX_AGENT", "tester")
    # What is embedded when is no matter of the face.
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    work = tmp_path / "work"
    work.mkdir()
    monkeypatch.chdir(work)
    return tmp_path


def test_the_scenario_covers_every_operation(tmp_path: Path) -> None:
    scene = Scene(tmp_path)
    scene.answers = [{"id": "0" * 32}] * len(STEPS)

    covered = {type(step(scene)) for step in STEPS}

    in_sync_tests = {AdmitEntries, EnablePrivate, RepairClock, SharePrivate}
    in_user_tests = {ListUsers, *(operation.request for operation in MEMORY_OPERATIONS if operation.access.for_user)}
    assert {operation.request for operation in MEMORY_OPERATIONS} - in_sync_tests - in_user_tests == covered


def test_python_and_cli_agree(folder: Path) -> None:
    (folder / "one").mkdir()
    (folder / "two").mkdir()

    expected = perform("python", folder / "one")
    found = perform("cli", folder / "two")

    assert_same_responses(expected, found)
    kinds = {answer["error_kind"] for answer in expected if isinstance(answer, dict) and "error_kind" in answer}
    assert {"invalid", "not_found", "conflict", "revision_conflict", "too_large"} <= kinds


def test_python_and_mcp_agree(folder: Path) -> None:
    (folder / "one").mkdir()
    (folder / "two").mkdir()
    shared = {operation.request for operation in MEMORY_OPERATIONS if operation.mcp is not None}

    expected = perform("python", folder / "one", only=shared)
    found = perform("mcp", folder / "two")
    for response in filter(None, found):
        if "current" in response and "projects" in response:  # only MCP writes out this result's defaults
            assert response.pop("notes") == []
            assert response.pop("include_rules") == []
            assert not response.pop("incomplete")

    # The status lists the MCP client itself, and a model may only propose. It cannot list renames.
    assert_same_responses(expected, found, frozenset({"clients", "may_decide", "renames", "rules"}))


def test_server_and_local_database_agree(folder: Path) -> None:
    for name in ("file", "client", "url"):
        (folder / name).mkdir()
    remote = {operation.request for operation in MEMORY_OPERATIONS} - ON_ITS_MACHINE

    expected = perform("begun", folder / "file", only=remote)

    for face in ("client", "url"):
        found = perform(face, folder / face, only=remote)
        # An agent that registers with a key of another machine is vouched for by an event of its own.
        positions = frozenset({"entry", "entries", "size", "idx", "checked_from", "vote_entries"})
        assert_same_responses(expected, found, positions | {"audience"})  # only a server's facts are shared


@pytest.mark.parametrize("request_type", sorted(ON_ITS_MACHINE, key=lambda kind: kind.__name__))
def test_local_only_operations_are_refused_remotely(folder: Path, request_type: Any) -> None:
    with (
        cortex.open("http://127.0.0.1:1") as memory,
        pytest.raises(cortex.Invalid, match="cannot run over the network"),
    ):
        memory.call(request_type())


def test_async_api_accepts_the_same_requests(folder: Path) -> None:
    async def use() -> tuple[str, list[str]]:
        async with cortex.Cortex(folder / "memory.db") as memory:
            fact = await memory.store("Invoices leave on the 3rd", project="billing")
            hits = await memory.search("invoices", project="billing")
            return fact.id, [hit.fact.id for hit in hits]

    stored, found = asyncio.run(use())

    assert [stored] == found
