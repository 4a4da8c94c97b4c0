"""Operations on real databases that have merged each other's entries."""

import asyncio
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from cortex import backup as maintenance
from cortex import requests as r
from cortex.base.progress import ignore_progress
from cortex.dispatch.catalog import BY_REQUEST
from cortex.dispatch.idempotency import IdempotentRequests
from cortex.errors import Conflict, KeyReused, NotFound, RevisionConflict
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.facts import change_order
from cortex.sync.exchange.messages import WireReason
from cortex.sync.ops.hub.exchange import ExchangeSide
from cortex.sync.replication import reasons
from embedders import MemoryFactory, embed
from memory_harness import Clock, Memory

Pair = tuple[Memory, Memory]


@pytest.fixture
def pair(memory_factory: MemoryFactory) -> Pair:
    return memory_factory("ana.db", agent="ana"), memory_factory("ben.db", agent="ben")


def sync(one: Memory, other: Memory) -> None:
    async def talk() -> None:
        sides = [ExchangeSide(memory.app.context, "node", "peer", member=True) for memory in (one, other)]
        message = await sides[1].compose()
        for side in (*sides, sides[0]):
            message = await side.compose(message, await side.receive(message))

    asyncio.run(talk())
    one.clock.advance(seconds=1)


def collide(pair: Pair, *changes: list[str | None]) -> str:
    """Each side revises a shared fact to these texts, or with None retracts it. Ben is later."""
    fact_id = pair[0].store("first").id
    sync(*pair)
    for memory, texts in zip(pair, changes, strict=True):
        for text in texts:
            memory.clock.advance(seconds=1)
            memory.call(r.ReviseFact(id=fact_id, content=text) if text else r.RetractFact(id=fact_id))
    sync(*pair)
    return fact_id


@pytest.mark.parametrize(
    ("by_ana", "by_ben", "keep", "believed"),
    [
        (["draft", "A"], ["B"], "kept", ["B"]),
        (["A"], ["B"], "other", ["A"]),
        ([None], ["B"], "kept", ["B"]),
        (["A"], [None], "other", []),
        (["A"], ["B", None], "other", ["A"]),
    ],
)
def test_conflict_resolved_on_one_node_is_resolved_on_both(
    pair: Pair, by_ana: Any, by_ben: Any, keep: Any, believed: list[str]
) -> None:
    ana, ben = pair
    fact_id = collide(pair, by_ana, by_ben)
    [conflict] = ana.call(r.ListConflicts()).conflicts
    assert ben.call(r.ListConflicts()).conflicts == [conflict]
    sides = {side.actor: None if side.retracted else side.content for side in (conflict.kept, conflict.other)}
    assert {"ana": by_ana[-1], "ben": by_ben[-1]} == sides

    ana.call(r.SettleConflict(id=fact_id, keep=keep, kept=conflict.kept.rev))
    sync(ana, ben)

    for memory in pair:
        assert believed == [fact.content for fact in memory.call(r.ListFacts()).facts]
        assert memory.call(r.ListConflicts()).open == 0
        assert memory.call(r.ListConflicts(settled=True)).conflicts[0].settled_at
        assert memory.call(r.ShowFact(id=fact_id)).unchanged
    with pytest.raises(NotFound):
        ben.call(r.SettleConflict(id=fact_id, keep=keep))


def test_changes_that_agree_are_no_conflict(pair: Pair) -> None:
    collide(pair, ["same"], ["same"])
    collide(pair, [None], [None])
    collide(pair, [], ["only ben", None])

    assert pair[0].call(r.ListConflicts(settled=True)).conflicts == []


def test_conflicts_are_paged_access_filtered_and_erased_with_their_fact(pair: Pair) -> None:
    ana, ben = pair
    older = collide(pair, ["zebra crossing"], ["B"])
    newer = collide(pair, ["C"], ["D"])
    first = ana.call(r.ListConflicts(limit=1))
    second = ana.call(r.ListConflicts(cursor=first.next))
    grant = ana.app.context.caller.grant
    outsider = replace(grant, reach=type(grant.reach)(("elsewhere",)))

    assert [conflict.fact_id for conflict in first.conflicts + second.conflicts] == [newer, older]
    assert ana.call(r.ListConflicts(), grant=outsider).open == 0
    with pytest.raises(NotFound):
        ana.call(r.SettleConflict(id=older, keep="kept"), grant=outsider)
    with pytest.raises(RevisionConflict):
        ana.call(r.SettleConflict(id=older, keep="kept", kept="stale"))
    ben.call(r.ForgetFact(id=older))
    sync(ana, ben)
    assert [memory.call(r.ListConflicts()).open for memory in pair] == [1, 1]


@pytest.mark.parametrize("sorted_rows", [0, 500])
def test_cursors_outlive_a_merge_and_then_work_on_any_node(
    pair: Pair, sorted_rows: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(change_order, "SORTED_ROWS", sorted_rows)
    ana, ben = pair
    stored = []
    for number in range(6):
        ana.clock.advance(seconds=1)
        stored.append(pair[number % 2].store(f"fact {number}").id)
    unmerged = ana.call(r.ListFacts(limit=1)).next
    sync(ana, ben)
    merged = ana.call(r.ListFacts(limit=1)).next
    ben.call(r.RetractFact(id=stored[0]))
    sync(ana, ben)

    assert stored[2::-2] == [fact.id for fact in ana.call(r.ListFacts(cursor=unmerged)).facts]
    assert stored[4::-1] == [fact.id for fact in ben.call(r.ListFacts(cursor=merged)).facts]
    for memory in pair:
        assert stored[1:4] == [hit.fact.id for hit in memory.call(r.SearchFacts(query="fact", top_k=3)).hits]
    assert ana.call(r.Recall()) == ben.call(r.Recall())


def test_other_process_sees_merged_entries_despite_its_caches(memory_factory: MemoryFactory) -> None:
    ana = memory_factory("ana.db")
    ben = memory_factory("ben.db", embedder=WordEmbedder(64))
    reader = memory_factory("ben.db", embedder=WordEmbedder(64))
    ana.store("other things", project="new")
    ana.store("more things", project="new")
    fact_id = ana.store("red kayak").id

    def search(project: str) -> list[str]:
        sync(ana, ben)
        embed(ben)
        hits = reader.call(r.SearchFacts(query="kayak", project=project, mode="semantic")).hits
        return [hit.fact.content for hit in hits if "kayak" in hit.fact.content]

    assert search("work") == ["red kayak"]
    ana.call(r.ReviseFact(id=fact_id, content="blue kayak"))
    assert search("work") == ["blue kayak"]
    assert search("new") == []
    ana.call(r.RenameProject(old="work", new="new", join=True))
    assert search("work") == ["blue kayak"]  # the old name leads to the new one
    assert search("new") == ["blue kayak"]
    ana.call(r.ForgetFact(id=fact_id))
    assert search("new") == []


@pytest.mark.parametrize(("ahead", "visible"), [(400, 1), (86_400, 0)])
def test_fast_peer_clock_does_not_disable_the_query_cache(memory: Memory, ahead: int, visible: int) -> None:
    memory.hold_background()
    with Memory(memory.path.with_name("fast.db"), memory.home, Clock(Clock().advance(seconds=ahead))) as fast:
        fast.store("early kayak")
        sync(memory, fast)
    memory.store("own kayak")
    question = r.SearchFacts(query="kayak")

    first = memory.call(question)
    second = memory.call(question)

    assert len(first.hits) == 1 + visible
    assert first.hits[0] is second.hits[0]
    assert [bool(visible)] == [check.ok for check in memory.call(r.Diagnose()).checks if check.name == "origins"]
    memory.clock.advance(seconds=ahead)
    assert len(memory.call(question).hits) == 2


@pytest.mark.usefixtures("libsodium")
def test_a_merged_file_proves_exports_and_restores(pair: Pair, tmp_path: Path) -> None:
    ana, ben = pair
    fact_id = collide(pair, ["A"], ["B"])
    assert ana.call(r.VerifyLedger()).ok
    ben.call(r.SettleConflict(id=fact_id, keep="other"))
    sync(ana, ben)
    theirs = ben.call(r.MakeCheckpoint())
    (tmp_path / "trust").write_text(f"log {theirs.vkey}\n")

    proof = ana.call(r.ProveFact(id=fact_id, output=str(tmp_path / "proof.json")))
    foreign = ana.call(r.ExportLedger(path=str(tmp_path / "ben.zip"), origin=theirs.origin))
    ana.call(r.Backup(target=str(tmp_path / "backup.db")))

    for path in (proof.path, foreign.path):
        assert ana.call(r.VerifyExternal(path=str(path), trust=str(tmp_path / "trust"))).exit_code == 0
    assert ana.call(r.ExportLedger(path=str(tmp_path / "own.zip"))).others == [theirs.origin]
    assert ana.call(r.VerifyLedger(incremental=True)).ok
    ana.store("after the backup")
    sync(ana, ben)
    assert maintenance.restore(ana.app.context.settings, tmp_path / "backup.db", ignore_progress).facts == 1
    sync(ana, ben)
    assert ana.call(r.ReadStatus()).facts == 2
    assert [memory.call(r.VerifyLedger()).findings for memory in pair] == [[], []]


def store_with_key(memory: Memory, content: str) -> Any:
    return call_with_key(memory, r.StoreFact(content=content))


def call_with_key(memory: Memory, request: Any) -> Any:
    member: Any = object()
    ctx = replace(memory.app.context, cluster=member)
    return asyncio.run(IdempotentRequests().call(ctx, BY_REQUEST[type(request)], request, "POST /v1/facts", "key-1"))


def test_a_store_repeated_on_other_members_is_one_fact(pair: Pair, memory_factory: MemoryFactory) -> None:
    ana, ben = pair
    cai = memory_factory("cai.db")
    fact_id = store_with_key(ana, "once").id
    ana.clock.advance(seconds=1)
    assert fact_id == store_with_key(ben, "once").id
    sync(ana, ben)
    sync(ben, cai)

    with pytest.raises(KeyReused):
        store_with_key(cai, "something else")
    assert fact_id == store_with_key(cai, "once").id
    assert cai.call(r.ReadStatus()).facts == 1
    assert cai.call(r.ListConflicts()).open == 0
    cai.clock.advance(days=2)
    assert fact_id != store_with_key(cai, "the key has expired").id == store_with_key(ana, "the key has expired").id


def test_an_idempotency_key_never_joins_two_users(pair: Pair) -> None:
    ana, ben = pair
    [first] = call_with_key(ana, r.AddUserMessages(user="a", messages=["Hello"])).facts
    [second] = call_with_key(ben, r.AddUserMessages(user="b", messages=["Hello"])).facts
    call_with_key(ana, r.StoreFact(content="Likes tea", project=first.project))
    sync(ana, ben)

    assert first.id != second.id
    assert call_with_key(ben, r.AddUserMessages(user="a", messages=["Hello"])).facts[0].id == first.id
    with pytest.raises(KeyReused):
        call_with_key(ben, r.StoreFact(content="Likes tea", project=second.project))


def test_a_repeated_store_does_not_bring_back_a_forgotten_fact(pair: Pair) -> None:
    ana, ben = pair
    ana.call(r.ForgetFact(id=store_with_key(ana, "once").id))
    sync(ana, ben)

    with pytest.raises(Conflict, match="forgotten"):
        store_with_key(ben, "once")


def test_reasons_must_match_the_log_and_an_unforgotten_fact(memory: Memory) -> None:
    kept = memory.store("kept").id
    forgotten = memory.store("forgotten").id
    for fact_id in (kept, forgotten):
        memory.call(r.CastVote(id=fact_id, vote=-1, reason="outdated", agent="carol"))
    memory.call(r.ResolveFact(id=kept, truth=True, reason="checked"))
    with closing(memory.sql()) as tx:
        held = reasons.read_reasons(tx, [str(row[0]) for row in tx.execute("SELECT event_id FROM vote_reason")])
        memory.call(r.ForgetFact(id=forgotten))
        tx.execute("DELETE FROM vote_reason")
        missing = reasons.MissingReasons()

        assert 2 == len(missing.take_next_ids(tx)) == len(missing.take_next_ids(tx))
        assert reasons.take_reasons(tx, {name: WireReason("forged", one.salt) for name, one in held.items()}) == 0
        assert reasons.take_reasons(tx, held) == 2
        assert missing.take_next_ids(tx) == []
    assert memory.call(r.VerifyVotes()).ok
