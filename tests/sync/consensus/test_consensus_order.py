"""All members agree on the order of votes, agents and keys, despite lost etcd responses, etcd data or databases."""

import asyncio
import itertools
import random
import shutil
import subprocess
import tempfile
import time
import uuid
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import httpx2
import pytest
from msgspec import Raw, structs
from ordering_members import Member, Members

from cortex import backup as maintenance
from cortex import requests as r
from cortex.base.progress import ignore_progress
from cortex.base.protocol import PROTOCOL
from cortex.cli.node import build_site
from cortex.dispatch.idempotency import IdempotentRequests
from cortex.errors import Conflict, IdConflict, Invalid, KeyNotValid, Unavailable
from cortex.ops import consistency
from cortex.ops import journal as local_journal
from cortex.ops.permissions import EVERYTHING
from cortex.server.authentication import Authenticator
from cortex.server.observe.middleware import AccessLog
from cortex.sync.consensus import etcd_log, housekeeping, journal, reports
from cortex.sync.consensus.batches import CommandBatch
from cortex.sync.consensus.position import OrderPosition, read_position
from cortex.sync.etcd.client import EtcdClient, EtcdError
from cortex.trust.ops.votes import ballots
from cortex.trust.ops.votes.person import cast_person_votes
from memory_harness import Memory
from suites import needs_program

pytestmark = [
    needs_program("etcd"),
    pytest.mark.xdist_group("consensus"),
]

Send = Callable[[], Awaitable[Any]]


@pytest.fixture(scope="module")
def etcd_socket() -> Iterator[Path]:
    flags = ["--initial-cluster=default=unix://peer:0", "--heartbeat-interval=50", "--election-timeout=250"]
    flags += [f"--{flag}-client-urls=unix://client:0" for flag in ("listen", "advertise")]
    flags += [f"--{flag}-peer-urls=unix://peer:0" for flag in ("listen", "initial-advertise")]

    async def wait_until_ready(socket: Path) -> None:
        deadline = time.monotonic() + 120
        with closing(EtcdClient(socket)) as client:
            while time.monotonic() < deadline and process.poll() is None:
                with suppress(EtcdError):
                    await client.call("/v3/kv/put", {"key": b"ready"})
                    return
                await asyncio.sleep(0.05)
        pytest.fail("etcd did not start")

    with (
        tempfile.TemporaryDirectory() as folder,
        subprocess.Popen([str(shutil.which("etcd")), *flags], cwd=folder, stderr=subprocess.DEVNULL) as process,
    ):
        try:
            asyncio.run(wait_until_ready(Path(folder, "client:0")))
            yield Path(folder, "client:0")
        finally:
            process.kill()


@pytest.fixture
def cluster(tmp_path: Path, etcd_socket: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Members]:
    """Nothing times out, and nothing is trimmed, unless a test asks for it."""
    monkeypatch.setattr(local_journal, "ORDER_SECONDS", 120)
    monkeypatch.setattr(consistency, "REFRESH_SECONDS", 120)
    monkeypatch.setattr(journal, "CONFIRM_SECONDS", 120)
    monkeypatch.setattr(journal, "PRESENT_SECONDS", 120)
    monkeypatch.setattr(housekeeping, "TRIM_SECONDS", 3_600)
    with closing(Members(tmp_path, etcd_socket)) as members:
        yield members


def test_votes_count_once_despite_lost_late_or_duplicate_writes(cluster: Members) -> None:
    nodes = cluster.form()
    chance = random.Random(1)
    late: list[Send] = []

    async def disturb(send: Send) -> Any:
        if late and chance.random() < 0.5:
            await late.pop(0)()
        late.append(send)
        answer = await send() if chance.random() < 0.7 else None
        if answer is None or chance.random() < 0.3:
            raise EtcdError("no answer")
        return answer

    for node in nodes:
        node.etcd.disturb = disturb

    for turn in range(6):
        votes = [r.CastVote(id=cluster.fact, vote=1, agent=f"a{turn}", vote_id=str(uuid.uuid4())) for _ in range(3)]
        answers = cluster.gather([(node, vote) for vote in votes for node in nodes])
        assert 3 == len({answer.entry for answer in answers}) == sum(not answer.repeated for answer in answers)

    assert cluster.count_agreed_votes() == 18


def test_each_kind_of_change_works_through_alternating_members(cluster: Members) -> None:
    cluster.first.vote("early")
    nodes = cluster.form()
    vote = r.CastVote(id=cluster.fact, vote=1, agent="early")
    changes = [
        *(r.InitNode(), vote, r.TrustAgent(name="early", level="trusted"), r.RotateAgentKey(name="early"), vote),
        *(r.RotateAgentKey(name="early"), r.SetPolicy(rule="linear"), r.InitVoteLog(), r.AddAgent(name="bob")),
        r.AddAgentKey(name="bob", out=str(cluster.folder / "second.key")),
        *(r.ResolveFact(id=cluster.fact, truth=True, reason="seen"), r.RevokeAgent(name="bob"), r.RotateAdmin()),
    ]

    for node, change in zip(itertools.cycle(nodes), changes):
        node.call(change)

    assert [node.vote("early").level for node in nodes] == ["trusted"] * 3
    assert cluster.count_agreed_votes() == 6
    nodes[0].call(r.CastVote(id=nodes[0].call(r.StoreFact(content="Only the first node has this")).id, vote=1))
    assert cluster.count_agreed_votes() == 7
    verified = [node.call(r.VerifyVotes()) for node in nodes]
    assert [(report.findings, report.texts_absent) for report in verified] == [([], 0), ([], 1), ([], 1)]


def test_remote_agent_gets_the_same_promise_from_every_member(cluster: Members) -> None:
    n1, n2, n3 = cluster.form()
    remote = replace(n1.app.context, caller=replace(n1.app.context.caller, grant=replace(EVERYTHING, key="id")))
    cluster.run(n1.app.call(r.AddAgent(name="bob"), context=remote))

    first = n2.vote("bob")

    assert first.custody == "agent"
    assert first.level == "standard"
    assert first.promise is not None
    assert first.promise == n3.vote("bob", vote_id=first.vote_id).promise


def test_vote_retried_at_other_members_counts_once(cluster: Members) -> None:
    vote = r.CastVote(id=cluster.fact, vote=1)
    contexts = [replace(node.app.context, cluster=object()) for node in cluster.form()]

    answers = [cluster.run(IdempotentRequests().call(ctx, ballots.cast, vote, "route", "name")) for ctx in contexts]

    assert [answer.repeated for answer in answers] == [False, True, True]
    assert cluster.count_agreed_votes() == 1


def test_a_refused_batch_leaves_nothing_on_any_member(cluster: Members) -> None:
    n1, n2, n3 = cluster.form()
    first = n1.vote("ana")
    n2.call(r.RevokeAgent(name="ana"))
    votes = [r.NewVote(id=cluster.fact, vote=1, agent=name) for name in ("new", "ana")]

    with pytest.raises(KeyNotValid):
        n1.call(r.CastVotes(votes=votes))
    with pytest.raises(IdConflict):
        n3.vote("other", vote_id=first.vote_id)

    assert cluster.count_agreed_votes() == 1
    assert n2.sql("SELECT name FROM vote_agent") == [("ana",)]


def test_concurrent_key_creation_has_one_winner_and_all_revoke_it(cluster: Members) -> None:
    nodes = cluster.form()

    answers = cluster.gather([(node, r.CreateKey(name="ci")) for node in nodes])
    revoked = nodes[2].call_directly(r.RevokeKey(id="ci"))

    assert sorted(type(answer).__name__ for answer in answers) == ["Conflict", "Conflict", "NewApiKey"]
    assert revoked.confirmed == {"n1": True, "n2": True, "n3": True}
    assert [node.call(r.ListKeys()).keys for node in nodes] == [[]] * 3


def test_keys_created_before_cluster_formation_reach_every_member(cluster: Members) -> None:
    n1 = cluster.create_cluster(cluster.first)
    n2 = cluster.open("n2")
    n2.call(r.CreateKey(name="me"))
    cluster.join(n2)
    n3 = cluster.join(cluster.open("n3"))
    n1.call(r.CreateKey(name="me"))
    n3.call(r.CreateKey(name="third"))

    cluster.start()

    cluster.wait_until(lambda: all(len(node.call(r.ListKeys()).keys) == 3 for node in (n1, n2, n3)))
    n3.call(r.RevokeKey(id="me"))
    assert [key.name for key in n1.call(r.ListKeys()).keys] == ["third"]


def test_read_only_projects_reach_members_by_snapshot_and_by_update(cluster: Members) -> None:
    cluster.first.call(r.CreateKey(name="dev", projects=["*"], read_projects=["handbook"]))
    nodes = cluster.form()
    assert [node.call(r.ListKeys()).keys[0].read_projects for node in nodes] == [["handbook"]] * 3
    cluster.wait_until(lambda: len(nodes[1].journal.status().members) == 3)

    updated = nodes[1].call(r.UpdateKey(id="dev", read_projects=["wiki"]))

    assert updated.confirmed == {"n1": True, "n2": True, "n3": True}
    assert [node.call(r.ListKeys()).keys[0].read_projects for node in nodes] == [["wiki"]] * 3


def test_roles_and_removals_reach_members_by_snapshot_and_by_update(cluster: Members) -> None:
    cluster.first.call(r.AddPerson(person="ben", role="maintainer"))
    cluster.first.call(r.SetRole(person="ben", role="contributor"))
    nodes = cluster.form()
    assert [node.call(r.ListPeople()).key_holders[0].role for node in nodes] == ["contributor"] * 3
    cluster.wait_until(lambda: len(nodes[1].journal.status().members) == 3)

    changed = nodes[1].call(r.SetRole(person="ben", role="reader"))

    assert changed.confirmed == {"n1": True, "n2": True, "n3": True}
    assert [node.call(r.ListPeople()).key_holders[0].role for node in nodes] == ["reader"] * 3
    assert nodes[0].call(r.RemovePerson(person="ben", completely=True)).exit_code == 0
    assert [node.call(r.ListPeople()).key_holders for node in nodes] == [[]] * 3


def test_second_process_uses_the_local_node_or_is_refused(cluster: Members) -> None:
    n1, n2, _ = cluster.form()
    vote = r.CastVote(id=cluster.fact, vote=-1, reason="It is grey")

    n2.call_directly(vote)

    assert len(n1.call_directly(r.ReadVotes(id=cluster.fact, consistency="linearizable")).votes) == 1
    assert n2.sql("SELECT reason FROM vote_reason") == [("It is grey",)]
    assert cluster.count_agreed_votes() == 1
    with pytest.raises(Invalid, match=cluster.fact):
        n2.call_directly(r.ForgetFact(id=cluster.fact[-8:]))
    with pytest.raises(Conflict, match="in use by a running cluster member"):
        n2.start()
    n2.stop()
    for request in (vote, r.CreateKey(name="ci"), r.ListAgents(consistency="linearizable")):
        with pytest.raises(Unavailable, match=r"start it with `cortex --db .* serve`"):
            n2.call_directly(request)


def test_linearizable_search_catches_up_before_using_the_cache(memory: Memory) -> None:
    memory.store("The sky is blue")
    headers = {"authorization": f"Bearer {memory.call(r.CreateKey(name='ci')).secret}"}
    catch_up = memory.app.context.journal.catch_up = AsyncMock()

    async def search_often() -> list[int]:
        authenticator = Authenticator(memory.app)
        body = {"query": "sky", "mode": "text", "consistency": "linearizable"}
        transport = httpx2.ASGITransport(build_site(memory.app, authenticator, AccessLog(), lambda app: app, Mock()))
        async with httpx2.AsyncClient(transport=transport, base_url="http://localhost", headers=headers) as client:
            statuses = [(await client.post("/v1/search", json=body)).status_code for _ in range(10)]
        await authenticator.close()
        return statuses

    assert asyncio.run(search_often()) == [200] * 10
    assert catch_up.await_count == 10


def test_partitioned_member_reports_unknown_outcome_and_still_reads(cluster: Members) -> None:
    n1, n2, _ = cluster.form()
    vote_id = str(uuid.uuid4())
    n2.vote(vote=-1)

    async def stop_after(send: Send) -> None:
        await send()
        stopping.append(asyncio.create_task(n2.journal.stop()))
        await asyncio.Event().wait()

    stopping: list[asyncio.Task[None]] = []
    n2.etcd.disturb = stop_after
    with pytest.raises(Unavailable, match=f"outcome is unknown: retry on any member with the same vote_id .{vote_id}"):
        n2.vote(vote_id=vote_id)
    assert n1.vote(vote_id=vote_id).repeated
    n2.etcd.is_cut_off = True
    n2.start()
    n2.wait_for("unreachable")

    with pytest.raises(Unavailable, match="cannot reach a majority"):
        cluster.run(n2.journal.catch_up(0.01))
    assert [vote.vote for vote in n2.call(r.ReadVotes(id=cluster.fact)).votes] == [-1]


def test_returning_member_catches_up_after_membership_changes(
    cluster: Members, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(etcd_log, "PAGE_BATCHES_MAX", 2)
    n1, n2, n3 = cluster.form()
    n3.stop()
    n4 = cluster.join(cluster.open("n4"))
    n4.start()
    for node in (n4, n1, n1, n1, n1, n2, n4, n4, n4, n2, n1):
        node.vote(node.name)
    cluster.leave(n4)
    n2.stop()
    cluster.join(cluster.open("n2")).start()
    cluster.members["n2"].vote("n2")

    n3.start()

    assert cluster.count_agreed_votes() == 12
    assert cluster.snapshots == 0


def test_restored_member_catches_up_by_snapshot_after_a_trim(cluster: Members, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(housekeeping, "REPORT_SECONDS", 0.1)
    n1, _, n3 = cluster.form()
    own = n3.call(r.StoreFact(content="Only here"))
    backup = cluster.folder / "backup.db"
    n3.vote("before")
    n3.sql("VACUUM INTO ?", str(backup))
    n3.vote("after")
    monkeypatch.setattr(housekeeping, "TRIM_SECONDS", 0)
    cluster.wait_until(lambda: "kvs" not in cluster.call_etcd("range", "l/"))
    with pytest.raises(Conflict, match="belongs to member n1"):
        maintenance.restore(n1.settings, backup, ignore_progress)
    n3.stop()

    maintenance.restore(n3.settings, backup, ignore_progress)
    n3.start()
    n3.vote("after")

    assert cluster.count_agreed_votes() == 3
    assert cluster.snapshots == 1
    assert own.content == n3.call(r.ShowFact(id=own.id)).content
    assert n3.call(r.VerifyVotes()).findings == []


def test_etcd_data_loss_halts_all_until_the_longest_log_restarts(cluster: Members) -> None:
    n1, n2, n3 = cluster.form()
    n1.stop()
    n2.vote()

    cluster.call_etcd("deleterange", "")
    n1.start()

    for node in (n1, n2, n3):
        assert "it lost its data" in node.wait_for("halted")
        with pytest.raises(Unavailable, match="longest vote ledger"):
            node.vote()
        cluster.leave(node)
    cluster.create_cluster(n1)
    with pytest.raises(Conflict, match="entries that the cluster lacks"):
        cluster.join(n2)
    cluster.leave(n1)
    cluster.create_cluster(n2)
    cluster.join(n1)
    cluster.join(n3)
    cluster.start()
    n1.vote()
    assert cluster.count_agreed_votes() == 2


def test_etcd_rollback_halts_even_members_that_cannot_detect_it(cluster: Members) -> None:
    n1, n2, n3 = cluster.form()
    n2.stop()
    n3.stop()
    n1.vote()

    cluster.call_etcd("deleterange", "s/head/")
    n1.wait_for("halted")
    n2.start()

    assert "it has lost changes that n1 has already applied" in n2.wait_for("halted")


@pytest.mark.parametrize(
    ("batch", "problem"),
    [
        (CommandBatch("id", PROTOCOL, "", [Raw(b'{"type":"newer"}')]), "upgrade this node"),
        (CommandBatch("id", PROTOCOL + 1, "", []), "this node runs an older Cortex than n9"),
    ],
)
def test_an_unknown_batch_halts_and_is_never_skipped(cluster: Members, batch: CommandBatch, problem: str) -> None:
    n1, n2, _ = cluster.form()
    n1.vote()
    position = cluster.run(n1.app.context.database.read(read_position))
    newer = etcd_log.EtcdLog(n1.etcd, cluster.id, "n9")

    cluster.run(newer.append(position, [], batch))

    assert problem in n2.wait_for("halted")
    assert n2.journal.status().applied == position.applied
    assert n2.journal.status().lag == 1


def test_member_with_clock_skew_refuses_votes_but_replicates(cluster: Members) -> None:
    n1, _, n3 = cluster.form()
    n3.clock_offset = 3_600

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(local_journal, "ORDER_SECONDS", 0.2)
        with pytest.raises(Unavailable, match="within two minutes"):
            n3.vote()
    n1.vote()

    assert cluster.count_agreed_votes() == 1


def test_a_majority_of_clocks_confirms_a_long_gap(cluster: Members) -> None:
    members = cluster.form()
    admin = members[0]
    admin.sql("INSERT INTO cluster_nodes (node) VALUES ('n1'), ('n2'), ('n3')")
    admin.vote()
    admin.clock_offset = 200 * 86_400
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(local_journal, "ORDER_SECONDS", 0.2)
        with pytest.raises(Unavailable, match="within two minutes"):
            admin.vote("bob")
    assert admin.sql("SELECT count(*) FROM vote_ledger WHERE kind = 'policy'") == [(0,)]

    for member in members:
        member.clock_offset = admin.clock_offset
    admin.vote("bob")

    assert cluster.count_agreed_votes() == 2
    assert admin.sql("SELECT count(*) FROM vote_ledger WHERE kind = 'policy'") == [(1,)]


def test_database_with_own_votes_must_discard_them_to_join(cluster: Members) -> None:
    cluster.create_cluster(cluster.first)
    other = cluster.open("n2")
    other.vote(reason="mine")
    other.call(r.VerifyVotes())

    with pytest.raises(Conflict, match="--discard-votes"):
        cluster.join(other)
    cluster.join(other, discard=True)

    assert cluster.first.sql("SELECT * FROM vote_ledger") == other.sql("SELECT * FROM vote_ledger")
    assert other.call(r.VerifyVotes()).findings == []


def test_trimming_waits_for_a_majority_and_briefly_for_absentees() -> None:
    now = "2026-03-09T09:00:00.000000Z"
    long_ago = "2026-03-01T09:00:00.000000Z"
    slow = reports.MemberReport(now, OrderPosition(next={"a": 2}))
    gone = structs.replace(slow, at=long_ago)
    quick = reports.MemberReport(now, OrderPosition(next={"a": 9}, bytes=reports.BACKLOG_BYTES_MAX))
    far = reports.MemberReport(now, OrderPosition(next={"a": 10}, bytes=reports.BACKLOG_BYTES_MAX + 1))
    cases = [(quick, quick, slow), (quick, quick, gone), (far, quick, slow), (far, gone, gone), (far,)]

    marks = [reports.find_trim_marks(dict(zip("abc", case, strict=False)), "abc", now) for case in cases]

    assert marks == [{"a": 2}, {"a": 9}, {"a": 9}, {"a": 2}, {}]


def test_client_reports_etcd_errors_and_refuses_invalid_endpoints(cluster: Members) -> None:
    with pytest.raises(EtcdError, match="key is not provided"):
        cluster.run(cluster.etcd.call("/v3/kv/put", {}, seconds=60))
    for url in ("etcd:2379", "ftp://etcd", "http://etcd:port", "http://me:word@etcd", "http://etcd/v3"):
        with pytest.raises(Invalid):
            EtcdClient([url])


def test_a_person_is_trusted_once_and_known_to_every_member(cluster: Members) -> None:
    nodes = cluster.form()

    async def review_everywhere() -> None:
        await asyncio.gather(*(cast_person_votes(node.app.context, {cluster.fact: 1}) for node in nodes))

    cluster.run(review_everywhere())
    own = nodes[1].app.context
    model = replace(own, caller=replace(own.caller, face="mcp"))
    vote = cluster.run(nodes[1].app.call(r.CastVote(id=cluster.fact, vote=-1), context=model))

    assert vote.agent == "me-agent"
    assert cluster.count_agreed_votes() == 4
    assert nodes[2].sql("SELECT event ->> '$.trust' FROM vote_ledger WHERE kind = 'trust'") == [("trusted",)]


def make_reviewed(project: str = "work") -> r.SetProject:
    return r.SetProject(project=project, admit="reviewed", yes=True)


def list_rules(member: Member) -> list[Any]:
    return member.sql("SELECT pattern, admit FROM admission_policy ORDER BY set_at")


def test_policy_reaches_every_member_and_names_an_absent_one(cluster: Members, monkeypatch: pytest.MonkeyPatch) -> None:
    n1, n2, n3 = cluster.form()
    cluster.wait_until(lambda: all(len(node.journal.status().members) == 3 for node in (n1, n2)))
    assert n1.call(make_reviewed()).confirmed == {"n1": True, "n2": True, "n3": True}
    n2.call_directly(r.RenameProject(old="work", new="play"))
    cluster.count_agreed_votes()
    n3.stop()
    monkeypatch.setattr(journal, "CONFIRM_SECONDS", 0)

    result = n2.call_directly(r.SetProject(project="other", admit="open", yes=True))

    assert not result.confirmed["n3"]
    assert result.exit_code == 1
    n3.start()
    cluster.count_agreed_votes()
    assert list_rules(n3) == [("work", "reviewed"), ("play", "reviewed"), ("other", "open")]


def test_include_reaches_a_new_member_and_the_others(cluster: Members) -> None:
    cluster.first.call(r.StoreFact(content="Sign every commit", project="handbook"))
    cluster.first.call(r.IncludeProject(pattern="work", included="handbook"))
    cluster.create_cluster(cluster.first)
    second = cluster.open("n2")
    different = cluster.open("n3")
    different.call(r.StoreFact(content="Use tabs", project="style"))
    different.call(r.IncludeProject(pattern="work", included="style"))

    cluster.join(second)
    with pytest.raises(Conflict, match="work includes style here, but not in the cluster"):
        cluster.join(different)
    cluster.start()
    cluster.wait_until(lambda: len(cluster.first.journal.status().members) == 2)
    result = cluster.first.call(r.IncludeProject(pattern="play", included="handbook"))

    assert result.confirmed == {"n1": True, "n2": True}
    assert [rule.pattern for rule in second.call(r.ListProjects()).include_rules] == ["work", "play"]


def test_new_member_takes_the_clusters_policy_and_keeps_it_when_it_leaves(cluster: Members) -> None:
    cluster.first.call(make_reviewed())
    cluster.create_cluster(cluster.first)
    opened = cluster.open("n2")
    opened.call(r.SetProject(project="*", admit="open", yes=True))
    stricter = cluster.open("n3")
    stricter.call(make_reviewed("mine"))

    cluster.join(opened)
    with pytest.raises(Conflict, match="reviewed here, but open in the cluster: mine"):
        cluster.join(stricter)
    cluster.start()
    cluster.leave(opened)

    assert list_rules(opened) == list_rules(cluster.first) == [("work", "reviewed")]
    assert list_rules(stricter) == [("mine", "reviewed")]
