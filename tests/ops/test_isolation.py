"""Callers limited to some projects learn nothing about the others.

Two databases hold the same facts in `billing` and `billing-eu`. The second also has other projects, with overlapping
texts, keys, threads, entities and ids. For a caller limited to `billing*`, both return the same responses and errors.
"""

import json
import re
import shutil
import uuid
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import msgspec
import pytest
from hypothesis import HealthCheck, given
from hypothesis import settings as hypothesis_settings
from hypothesis import strategies as st

from cortex.admin.health import ReadHealth
from cortex.base import limits, times
from cortex.dispatch.catalog import MEMORY_OPERATIONS
from cortex.documents.following.import_counts import CountImports, ReadFollowed, UpdateFollowed
from cortex.documents.imports.documents import EndDocuments, FollowedEntry, ListDocuments
from cortex.documents.imports.import_files import ImportFiles
from cortex.documents.team.files import TeamFile
from cortex.documents.team.model import LinkTeamFiles, ReadTeamMemory, TeamLink, UpdateTeamMemory
from cortex.errors import CortexError
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.ops.erasure.requests import DeleteProject, ForgetFacts, ForgetTagged
from cortex.memory.ops.export.export import ExportFacts
from cortex.memory.ops.facts.audit import AuditFacts
from cortex.memory.ops.facts.copying import MoveFact, UnretractFact
from cortex.memory.ops.facts.day_counts import CountDays
from cortex.memory.ops.facts.dismissals import ListDismissals
from cortex.memory.ops.facts.graph import FindPath, ListEntities, RelateEntities, ShowGraph
from cortex.memory.ops.facts.items import ListItemNamespaces, SearchItems
from cortex.memory.ops.facts.pin import PinFact, UnpinFact
from cortex.memory.ops.facts.project_includes import IncludeProject
from cortex.memory.ops.facts.projects import ListProjects, RenameProject
from cortex.memory.ops.facts.read import ListFacts, ReadHistory, ShowFact
from cortex.memory.ops.facts.retract_many import RetractFacts
from cortex.memory.ops.facts.write import ForgetFact, NewFact, RetractFact, ReviseFact, StoreFact, StoreFacts
from cortex.memory.ops.review.model import DecideReview, ListReview, ProposeReview, UndoReview
from cortex.memory.ops.search.candidates import ReadCandidates
from cortex.memory.ops.search.embed import EmbedFacts
from cortex.memory.ops.search.hook_request import SelectHookFacts
from cortex.memory.ops.search.recall import Recall
from cortex.memory.ops.search.search import SearchFacts
from cortex.memory.search import scoped_bm25
from cortex.ops.context import Context
from cortex.ops.operation import Request
from cortex.ops.permissions import Permissions
from cortex.requests import EnablePrivate
from cortex.sessions.activity.events import FactRef, RecordedEvent
from cortex.sessions.activity.record import ActivityRecord
from cortex.sessions.ops.activity.model import ListActivity, LookUpToldFacts, ToldRevision
from cortex.sync.ops.cluster.conflicts import ListConflicts, SettleConflict
from cortex.trust.ops.admission.project_policy import SetProject
from cortex.trust.ops.agents.agents import ListAgents
from cortex.trust.ops.ledger.ledger import ProveFact, ReadLedgerHistory
from cortex.trust.ops.people.api_keys import ReadKeyInfo
from cortex.trust.ops.votes.ballots import CastVote, CastVotes, NewVote
from cortex.trust.ops.votes.check_history import ReadCheckHistory
from cortex.trust.ops.votes.fact_votes import ReadVotes
from cortex.trust.ops.votes.history_and_proofs import ProveVote, ReadVoteHistory
from memory_harness import Clock, Memory
from sampling import examples

# What may be seen, what may not, and what comes later: ids with the same beginning and the same last 8 digits.
SEEN, HIDDEN, LATER = (f"019ca000-0000-7000-8000-{node}" for node in ("aaaa", "bbbb", "cccc"))
OTHERS = ("secret", "user", "bill", "Billing-eu", "a billing")

TEXTS = (
    "Invoices are sent on the 3rd by Ann Miller",
    "Invoices are sent on the 5th by Ann Miller",
    "Invoice Service uses PostgreSQL and talks to Ledger Service",
    "Ledger Service depends on Redis",
    "Never send invoices on a Sunday",
)

# Where something stands in the ledgers, which are one for all projects, and what is made from that.
PLACES = frozenset({"entry", "idx", "hash", "origin", "leaf", "proof", "promise", "rev", "parent"})

Caller = dict[str, Any]


def make_visible_id(number: int) -> str:
    return f"{SEEN}{number:08x}"


def make_hidden_id(number: int) -> str:
    return f"{HIDDEN}{number:08x}"


class Ids:
    """Gives ids by series instead of by chance; each file counts for itself."""

    def __init__(self, series: str) -> None:
        self.series = series
        self._given: Counter[tuple[Path, str]] = Counter()

    def next(self, context: Context) -> str:
        place = context.database.path, self.series
        self._given[place] += 1
        return f"{self.series}{self._given[place]:08x}"


@pytest.fixture(scope="module")
def ids() -> Iterator[Ids]:
    given = Ids(SEEN)

    def new_id(context: Context) -> str:
        return given.next(context)

    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(Context, "new_id", new_id)
        patched.setattr(Context, "new_salt", lambda context: bytes(16))
        yield given


def fill(memory: Memory, ids: Ids, others: tuple[str, ...]) -> None:
    """Store TEXTS, and in `others` the same and more between them."""
    for number, text in enumerate(TEXTS, 1):
        fields: dict[str, Any] = {"key": "day"} if number < 3 else {"thread": "talk", "seq": number}
        ids.series = HIDDEN
        for project in others:
            memory.store(text, project=project, tags=["dates"], **fields)
            memory.store(f"Ann Miller says of invoices: PostgreSQL number {number}", project=project, type="preference")
        ids.series = SEEN
        own = StoreFact(content=text, project="billing" if number < 5 else "billing-eu", tags=["dates"], **fields)
        # The owner's request would take the spelling of "Billing-eu".
        memory.call(own, grant=Permissions(reach=ProjectAccess(("billing*",))))
    if others:
        memory.call(
            CastVote(id=make_hidden_id(1), vote=-1, reason="no, on the 4th", vote_id=make_hidden_id(0xF1)),
            actor="robert.miller",
        )
        memory.call(RetractFact(id=make_hidden_id(2)))
        memory.call(ForgetFact(id=make_hidden_id(3)))


@pytest.fixture(scope="module")
def filled_folder(ids: Ids, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with both files and what belongs to them; in each somebody voted on the first fact."""
    folder = tmp_path_factory.mktemp("filled")
    at = times.now()
    for name, others in (("alone", ()), ("among", OTHERS)):
        with Memory(folder / name / "memory.db", folder / name / "home", Clock(), embedder_kind="none") as memory:
            memory.hold_background()
            memory.call(EnablePrivate(share_user=True))
            fill(memory, ids, others)
            vote = CastVote(id=make_visible_id(1), vote=1, reason="I was there", vote_id=make_visible_id(0xF1))
            memory.call(vote, actor="ann")
            record = ActivityRecord.locate(memory.app.context.settings)
            shown = FactRef(make_visible_id(1)), FactRef(make_hidden_id(1))
            for client, project in (("codex", "billing"), *(("cursor", other) for other in others)):
                record.append(
                    RecordedEvent(at=at, kind="briefing", client=client, agent=client, project=project, shown=shown)
                )
    return folder


class Pair:
    """Both files, open."""

    def __init__(self, alone: Memory, among: Memory) -> None:
        self.both = (alone, among)

    def ask(self, request: Request[Any], **caller: Any) -> Any:
        """What both answer to a caller who is limited to `billing*`."""
        alone, among = (call_and_normalize(memory, request, member(**caller)) for memory in self.both)
        assert alone == among
        return alone


@contextmanager
def open_copies(filled: Path, place: Path, embedder: WordEmbedder | None = None) -> Iterator[Pair]:
    """Copies of both files, as they were filled."""
    with ExitStack() as stack:

        def open_copy(name: str) -> Memory:
            folder = shutil.copytree(filled / name, place / name)
            options: dict[str, Any] = {"embedder": embedder} if embedder else {"embedder_kind": "none"}
            return stack.enter_context(Memory(folder / "memory.db", folder / "home", Clock(), **options))

        yield Pair(open_copy("alone"), open_copy("among"))


@pytest.fixture
def pair(filled_folder: Path, ids: Ids, tmp_path: Path) -> Iterator[Pair]:
    """Both files, open and without an embedder."""
    ids.series = LATER
    with open_copies(filled_folder, tmp_path) as both:
        yield both


def member(**caller: Any) -> Caller:
    grant = Permissions(scope="admin", reach=ProjectAccess(("billing*",)), key="k")
    return {"actor": "member", "face": "rest", "project": "billing", "claimed": True, "grant": grant, **caller}


def call_and_normalize(memory: Memory, request: Request[Any], caller: Caller) -> Any:
    """The answer or the error, without what names a place in the ledgers; and what was written to a file."""
    folder = memory.path.parent
    given = {name: relocate_paths(getattr(request, name), folder) for name in request.__struct_fields__}
    try:
        answer = msgspec.to_builtins(memory.call(type(request)(**given), **caller))
    except CortexError as error:
        answer = [error.kind, error.message, error.hint]
    lines = made.read_text().splitlines() if (made := folder / "made").exists() else []
    made.unlink(missing_ok=True)
    return plain([answer, [json.loads(line) for line in lines]], str(folder))


def relocate_paths(value: Any, folder: Path) -> Any:
    """Paths in a request, which begin with FOLDER, in a folder."""
    if isinstance(value, list):
        return [relocate_paths(each, folder) for each in value]
    return value.replace("FOLDER", str(folder)) if isinstance(value, str) else value


def plain(told: Any, folder: str) -> Any:
    if isinstance(told, dict):
        return {
            name: value
            if value is None
            else "…"
            if name in PLACES
            else bool(value)
            if name == "next"
            else plain(value, folder)
            for name, value in told.items()
        }
    if isinstance(told, list | tuple):
        return [plain(value, folder) for value in told]
    if isinstance(told, str):
        return re.sub(r"(entry:?) \d+", r"\1 …", told.replace(folder, "FOLDER"))
    return told


NAMES = (
    make_visible_id(1), make_hidden_id(1), make_hidden_id(2), make_hidden_id(3), make_visible_id(99), "00000001", "0001", "00000006", "019ca000", SEEN[:-2],
    HIDDEN[:-2], f"{HIDDEN}0", "bbbb00000001", "nothing", "",
)  # fmt: skip
PROJECTS = (None, "billing", "billing-eu", "billing-us", "secret", "nowhere", "user", "Billing-eu", "bill", "*", "")
TEAM_FILE = TeamFile(id="a" * 12, path="day.md", content="Invoices leave on the 9th", key="day")
REVIEW_ITEMS = [
    f"new-{fact[-12:]}-000000"
    for fact in (make_visible_id(2), make_hidden_id(4), make_hidden_id(3), make_visible_id(99))
]
QUERIES = ("invoices", "Ann Miller", "PostgreSQL", "who says number 3", "Redis Sunday", "project:p1", "zebra")
ENTITIES = ("Ann Miller", "PostgreSQL", "Ledger Service", "ledger", "Redis", "dates", "Bob")

EVERY = {"all_projects": True}
TIMES = {"as_of": "2026-03-02T09:00:00Z", "known_at": "2026-03-02T09:00:00Z"}

ASKED: dict[str, list[Request[Any]]] = {
    "fact.store": [
        *(StoreFact(content=text, project=project, key="day") for text in TEXTS[:2] for project in PROJECTS),
        StoreFact(content="Ann Miller says of invoices: PostgreSQL number 1"),
    ],
    "fact.store_batch": [
        StoreFacts(facts=[NewFact(content=TEXTS[0]), NewFact(content="new", project=project)]) for project in PROJECTS
    ],
    "transfer.import": [
        ImportFiles(paths=["FOLDER/facts.jsonl"], project=project) for project in (None, "billing-eu", "secret", "user")
    ],
    "transfer.count_imports": [CountImports(names=["notes.md"], project=project) for project in PROJECTS],
    "transfer.read_followed": [ReadFollowed(project=project) for project in PROJECTS],
    "transfer.update_followed": [
        UpdateFollowed(entries=[FollowedEntry(id=str(uuid.UUID(int=1)), is_followed=True)], project=project)
        for project in PROJECTS
    ],
    "transfer.documents": [ListDocuments(project=project) for project in PROJECTS],
    "transfer.end_documents": [EndDocuments(names=["day", "notes.md"], project=project) for project in PROJECTS],
    "team.read": [ReadTeamMemory(repository="acme/shop", project=project) for project in PROJECTS],
    "team.link": [
        LinkTeamFiles(links=[TeamLink(fact=name, file="a" * 12, revision=1)], project="billing") for name in NAMES
    ],
    "team.update": [
        UpdateTeamMemory(repository="acme/shop", commit="a" * 40, seconds=0, files=[TEAM_FILE], project=project)
        for project in PROJECTS
    ],
    "transfer.export": [
        ExportFacts(output="FOLDER/made", **EVERY),
        *(ExportFacts(output="FOLDER/made", project=project) for project in PROJECTS),
    ],
    "memory.search": [
        *(SearchFacts(query=query, **more) for query in QUERIES for more in ({}, EVERY, TIMES, {"mode": "text"})),
        *(SearchFacts(query="invoices", project=project, context=5, explain=True) for project in PROJECTS),
        SearchFacts(query="invoices", mode="semantic"),
        SearchFacts(query="invoices", boost=["recency", "consensus"], **EVERY),
    ],
    "activity.list": [ListActivity(full=True), ListActivity(session="last"), ListActivity(client="cursor")],
    "activity.facts": [
        LookUpToldFacts(
            revisions=[ToldRevision(id=one) for one in (make_visible_id(1), make_hidden_id(1), make_hidden_id(3))]
        )
    ],
    "memory.candidates": [ReadCandidates(query="invoices", project=name) for name in PROJECTS],
    "memory.hook_facts": [
        SelectHookFacts(prompt=query, project=name) for query in (None, "invoices") for name in PROJECTS
    ],
    "memory.recall": [
        Recall(),
        Recall(**EVERY),
        *(Recall(query=query, **EVERY) for query in QUERIES),
        *(Recall(query="invoices", project=project) for project in PROJECTS),
    ],
    "fact.show": [ShowFact(id=name, history=history) for name in NAMES for history in (False, True)],
    "fact.list": [
        ListFacts(limit=2, **EVERY),
        ListFacts(every=True, **EVERY),
        ListFacts(key="day", **EVERY),
        ListFacts(thread="talk", **EVERY, **TIMES),
        *(ListFacts(project=project) for project in PROJECTS),
    ],
    "fact.history": [ReadHistory(id=name) for name in NAMES],
    "item.search": [SearchItems(prefix=name, query="invoices") for name in ("billing", "secret")],
    "item.namespaces": [ListItemNamespaces(prefix=name) for name in ("billing", "secret")],
    "fact.dismissals": [ListDismissals(project=name) for name in PROJECTS],
    "fact.revise": [
        *(ReviseFact(id=name, content=TEXTS[1]) for name in NAMES),
        ReviseFact(id=make_hidden_id(1), content="x", if_revision=7),
    ],
    "fact.pin": [PinFact(id=name) for name in NAMES],
    "fact.unpin": [UnpinFact(id=name) for name in NAMES],
    "fact.retract": [RetractFact(id=name) for name in NAMES],
    "fact.unretract": [
        RetractFact(id=make_visible_id(2)),
        *(UnretractFact(id=name) for name in (*NAMES, make_visible_id(2))),
    ],
    "fact.move": [
        MoveFact(id=name, project=project)
        for name in (*NAMES, make_visible_id(2))
        for project in ("secret", "billing-eu")
    ],
    "fact.forget": [ForgetFact(id=name) for name in NAMES],
    "memory.relate": [
        RelateEntities(subject="Ann Miller", predicate="owns", object="Redis", project=project) for project in PROJECTS
    ],
    "graph.entities": [
        ListEntities(),
        *(ListEntities(project=project, query="L") for project in PROJECTS),
    ],
    "graph.show": [
        *(ShowGraph(entity=name, depth=3) for name in ENTITIES),
        *(ShowGraph(entity="Redis", project=project) for project in PROJECTS),
    ],
    "graph.path": [
        *(FindPath(start="PostgreSQL", end=name) for name in ENTITIES),
        *(FindPath(start="Redis", end="Ann Miller", project=project) for project in PROJECTS),
    ],
    "cluster.conflicts": [ListConflicts(settled=True)],
    # These files have no conflicts; tests/replication has some out of reach.
    "cluster.settle": [*(SettleConflict(id=name, keep="other") for name in NAMES), ListConflicts()],
    "project.list": [ListProjects()],
    "memory.audit": [
        AuditFacts(**EVERY),
        AuditFacts(paths=["FOLDER/facts.jsonl"]),
        *(AuditFacts(project=project) for project in PROJECTS),
        *(AuditFacts(before=name, **EVERY) for name in NAMES),
    ],
    "review.list": [ListReview(**EVERY), *(ListReview(project=project) for project in PROJECTS)],
    "review.propose": [ProposeReview(items=REVIEW_ITEMS, action="retract")],
    "review.decide": [DecideReview(items=REVIEW_ITEMS, action="retract")],
    "review.undo": [UndoReview(), UndoReview(decisions=["0" * 16]), ListReview(**EVERY)],
    "memory.days": [CountDays(**EVERY), *(CountDays(project=project) for project in PROJECTS)],
    # Whoever has no key may ask for it too.
    "node.health": [ReadHealth()],
    "key.info": [ReadKeyInfo()],
    "project.delete": [
        DeleteProject(name=name, yes=yes) for yes in (False, True) for name in ("secret", "nowhere", "billing-eu")
    ],
    "fact.retract_many": [RetractFacts(tags=["dates"], yes=yes, **EVERY) for yes in (False, True)],
    "fact.forget_many": [ForgetFacts(tags=["dates"], yes=yes, **EVERY) for yes in (False, True)],
    "fact.forget_tagged": [ForgetTagged(tags=["dates"], yes=yes, **EVERY) for yes in (False, True)],
    "project.include": [
        IncludeProject(pattern=pattern, included=included, remove=remove)
        for pattern, included in (
            ("billing*", "secret"),
            ("billing*", "nowhere"),
            ("*", "billing"),
            ("billing*", "billing"),
        )
        for remove in (False, True)
    ],
    "project.set": [
        SetProject(project=name, admit="reviewed") for name in ("secret", "nowhere", "billing-us", "billing*", "*")
    ],
    "project.rename": [
        RenameProject(old=old, new=new)
        for old in ("secret", "nowhere", "billing-us", "billing-eu")
        for new in ("Billing-eu", "billing", "user", "billing-de")
    ],
    "vote.cast": [
        *(CastVote(id=name, vote=1, reason="seen it") for name in NAMES),
        CastVote(id=make_visible_id(2), vote=-1, agent="robert.milller"),
        CastVote(id=make_hidden_id(2), vote=1, vote_id=make_visible_id(0xF1)),
    ],
    "vote.cast_batch": [
        CastVotes(votes=[NewVote(id=make_visible_id(1), vote=1), NewVote(id=name, vote=1)]) for name in NAMES
    ],
    "agent.list": [ListAgents(), ListAgents(limit=1), ListAgents(cursor="a")],
    "vote.check_history": [ReadCheckHistory(), *(ReadCheckHistory(project=project) for project in PROJECTS)],
    "vote.read": [ReadVotes(id=name) for name in NAMES],
    "vote_ledger.history": [ReadVoteHistory(fact=name) for name in NAMES],
    "vote_ledger.prove": [
        ProveVote(vote=name)
        for name in (make_visible_id(0xF1), make_hidden_id(0xF1), make_visible_id(9), "0", "99", "x")
    ],
    "ledger.history": [ReadLedgerHistory(fact=name) for name in NAMES],
    "ledger.prove": [ProveFact(id=name) for name in NAMES],
}


def test_every_operation_for_limited_callers_is_covered() -> None:
    # tests/sessions/learning/test_user_learning.py and tests/client/test_message_life.py check their isolation.
    need_view = {
        "message.unread",
        "message.learn",
        "message.list",
        "message.threads",
        "message.forget",
        "message.expire",
    }
    # Its checkpoints cover the whole ledger. tests/sync/subscriptions checks that it sends nothing else of other projects.
    need_view.add("project.feed")
    need_view.add("ledger.growth")  # likewise, in tests/cli/test_cli_server_history.py
    # tests/client/test_user_routes.py checks these.
    need_view |= {
        "project.list_users",
        *(operation.name for operation in MEMORY_OPERATIONS if operation.access.for_user),
    }

    assert {operation.name for operation in MEMORY_OPERATIONS if operation.access.confined} == ASKED.keys() | need_view


@pytest.mark.parametrize("name", ASKED)
def test_other_projects_do_not_affect_any_response(pair: Pair, name: str) -> None:
    entries = [{"content": f"of {project}", "project": project} for project in PROJECTS if project]
    for memory in pair.both:
        memory.path.with_name("facts.jsonl").write_text("\n".join(map(json.dumps, entries)))

    answers = [pair.ask(request, project=project) for project in ("billing", "secret") for request in ASKED[name]]

    assert any(isinstance(answer, dict) for answer, _ in answers), "something is answered"


def test_semantic_search_leaks_nothing_from_other_projects(filled_folder: Path, ids: Ids, tmp_path: Path) -> None:
    ids.series = LATER
    with open_copies(filled_folder, tmp_path, WordEmbedder()) as pair:
        for memory in pair.both:
            memory.call(EmbedFacts())

        for mode in ("semantic", "hybrid"):
            for query in QUERIES:
                found = pair.ask(SearchFacts(query=query, mode=mode, explain=True, **EVERY))

                assert {hit["fact"]["project"] for hit in found[0]["hits"]} == {"billing", "billing-eu"}


WORDS = st.lists(
    st.sampled_from(["invoices", "sent", "Ann", "Miller", "Redis", "Ledger", "Service", "zebra", "PostgreSQL"]),
    min_size=1,
)


@hypothesis_settings(max_examples=examples(5, 15), suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(texts=st.lists(st.tuples(st.sampled_from(OTHERS), WORDS), max_size=4), asked=WORDS)
def test_other_projects_do_not_affect_scores(pair: Pair, texts: list[tuple[str, list[str]]], asked: list[str]) -> None:
    for project, words in texts:
        pair.both[1].store(" ".join(words), project=project)

    pair.ask(SearchFacts(query=" ".join(asked), explain=True, **EVERY))
    pair.ask(Recall(query=" ".join(asked)))


def test_search_with_many_matches_leaks_nothing(pair: Pair) -> None:
    facts = [NewFact(content=f"note {number} on invoices", project="billing") for number in range(40)]
    wanted = NewFact(content="a zebra among the invoices", project="billing")
    for memory in pair.both:
        memory.call(StoreFacts(facts=[wanted, *facts]))

    found = pair.ask(SearchFacts(query="zebra invoices"))

    assert wanted.content == found[0]["hits"][0]["fact"]["content"]


def test_scores_do_not_depend_on_the_number_of_accessible_projects(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    request = SearchFacts(query="invoices Redis", explain=True, **EVERY)
    before = pair.ask(request)
    monkeypatch.setattr(scoped_bm25, "PROJECTS_NAMED_MAX", 1)

    for memory in pair.both:
        memory.app.context.answers.clear()

    assert pair.ask(request) == before


@pytest.mark.parametrize(
    "query", ["invoices", "Redis Sunday Miller", "請求書", "書", "請求 Redis", "the", "3rd 5th 3rd"]
)
def test_limited_and_unlimited_callers_get_the_same_hits(pair: Pair, query: str) -> None:
    alone = pair.both[0]
    alone.store("請求書は毎月三日に送る。Redis", project="billing")
    request = SearchFacts(query=query, top_k=50, project="billing")

    found = alone.call(request, **member())
    whole = alone.call(request)

    assert {hit.fact.id for hit in whole.hits} == {hit.fact.id for hit in found.hits}
    assert all(hit.score > 0 for hit in found.hits)
    assert {(hit.fact.id, hit.snippet) for hit in whole.hits} == {(hit.fact.id, hit.snippet) for hit in found.hits}


def test_pagination_stays_within_accessible_projects(pair: Pair) -> None:
    def pages(memory: Memory, cursor: str | None) -> list[str]:
        page = memory.call(ListFacts(limit=2, cursor=cursor, every=True, **EVERY), **member())
        return [*(fact.id for fact in page.facts), *(pages(memory, page.next) if page.next else [])]

    alone, among = (pages(memory, None) for memory in pair.both)
    others = pair.both[1].call(ListFacts(limit=2, every=True, **EVERY)).next

    assert [make_visible_id(number) for number in (5, 4, 3, 2, 1)] == alone == among
    with pytest.raises(CortexError, match="belongs to another list"):
        pages(pair.both[1], others)


def test_cached_results_are_not_shared_across_permissions(pair: Pair) -> None:
    memory = pair.both[1]
    request = SearchFacts(query="invoices", top_k=50, **EVERY)

    whole = memory.call(request, project="billing")
    part = memory.call(request, **member())
    again = memory.call(request, project="billing")

    assert {hit.fact.project for hit in part.hits} == {"billing", "billing-eu"}
    assert whole.hits == again.hits
    assert {hit.fact.project for hit in whole.hits} > {"billing", "secret"}


def test_first_vote_does_not_reveal_votes_in_other_projects(ids: Ids, tmp_path: Path) -> None:
    with ExitStack() as stack:
        alone, among = (
            stack.enter_context(Memory(tmp_path / name / "memory.db", tmp_path / name, Clock(), embedder_kind="none"))
            for name in ("alone", "among")
        )
        ids.series = HIDDEN
        among.call(CastVote(id=among.store(TEXTS[0], project="secret").id, vote=1), actor="ann")
        ids.series = SEEN
        for memory in (alone, among):
            memory.store(TEXTS[0], project="billing")
        pair = Pair(alone, among)

        for name in ("vote.read", "vote_ledger.history", "vote_ledger.prove", "fact.show"):
            for request in ASKED[name]:
                pair.ask(request)
        counted = pair.ask(CastVote(id=make_visible_id(1), vote=1, vote_id=make_visible_id(0xF1)))[0]

        assert [note.partition(" as untrusted")[0] for note in counted["notes"]] == [
            "this vote registered agent member"
        ]


def test_entries_skipped_by_a_limited_import_can_be_imported_later(pair: Pair) -> None:
    memory = pair.both[1]
    path = memory.path.with_name("facts.jsonl")
    entries = [{"content": f"line {n}", "project": "secret"} for n in range(limits.IMPORT_BATCH_FACTS + 1)]
    path.write_text("\n".join(map(json.dumps, entries)))

    def interrupt(done: int, total: int, label: str) -> None:
        raise KeyboardInterrupt

    own = memory.app.context
    memory.app.context = replace(own, progress=interrupt)
    with pytest.raises(KeyboardInterrupt):
        memory.call(ImportFiles(paths=[str(path)]), **member())
    memory.app.context = own
    file = memory.call(ImportFiles(paths=[str(path)]), project="billing").files[0]

    assert file.resumed_at == 0
    assert file.stored == len(entries)
