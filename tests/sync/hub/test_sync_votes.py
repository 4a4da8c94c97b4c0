"""Votes cast on a device are counted by its hub, once, and the hub's verdicts show on the device."""

import asyncio
import shutil
from dataclasses import replace
from typing import Any

import pytest
from sites import Site, Sites

from cortex.app import App
from cortex.base import times
from cortex.errors import ClockAhead, Conflict, IdConflict, Retracted, Unavailable
from cortex.ops.context import Context
from cortex.requests import (
    AddAgent,
    CastVote,
    ReadHubStatus,
    ReadVotes,
    Recall,
    ResolveFact,
    RetractFact,
    ReviseFact,
    RevokeAgent,
    SearchFacts,
    ShowFact,
    StoreFact,
    UnsetHub,
)
from cortex.sync.ops.hub import verdicts
from cortex.sync.rounds import ballot_queue
from cortex.trust.votes import checkpoint_signing

VOTES = "SELECT event_id FROM vote_ledger WHERE kind = 'vote' ORDER BY id"


def test_online_vote_is_counted_by_the_hub(hub: Site, laptop: Site) -> None:
    fact = laptop.store("not sent yet")

    vote = laptop.call(CastVote(id=fact.id, vote=1))

    assert vote.queued is False
    assert hub.column(VOTES) == [vote.vote_id]
    assert laptop.column(VOTES) == []
    assert hub.call(ReadVotes(id=fact.id)) == laptop.call(ReadVotes(id=fact.id[-8:]))
    hub.call(RetractFact(id=fact.id))
    with pytest.raises(Retracted):
        laptop.call(CastVote(id=fact.id, vote=-1))
    with pytest.raises(Conflict, match=f"--url {hub.url} agent add"):
        laptop.call(AddAgent(name="ana"))


@pytest.mark.parametrize("knows_log", [True, False])
def test_ballots_signed_offline_count_once_and_in_order(hub: Site, laptop: Site, knows_log: bool) -> None:
    hub.call(AddAgent(name="ana"))
    shutil.move(hub.folder / "agents", laptop.folder)
    if knows_log:
        laptop.sync()
    hub.online = False
    fact = laptop.store("a fact")
    votes = [laptop.call(CastVote(id=fact.id, vote=vote, agent="ana", reason="seen")) for vote in (-1, 1)]
    again = CastVote(id=fact.id, vote=1, agent="ana", reason="seen", vote_id=votes[1].vote_id)
    assert laptop.call(again).queued
    with pytest.raises(IdConflict):
        laptop.call(CastVote(id=fact.id, vote=0, agent="ana", vote_id=votes[1].vote_id))
    with pytest.raises(Conflict, match="2 votes"):
        laptop.call(UnsetHub())
    hub.online = True
    hub.dropped_path = "/v1/votes/batch"
    with pytest.raises(Unavailable, match="proxy returned status 502"):
        laptop.sync()
    hub.dropped_path = ""

    assert laptop.sync().votes_sent == 2

    assert laptop.call(again).repeated
    assert [vote.vote_id for vote in votes] == hub.column(VOTES)
    assert [(vote.vote, vote.custody) for vote in hub.call(ReadVotes(id=fact.id)).votes] == [(1, "agent")]


def test_private_database_error_also_reports_refused_votes(
    hub: Site, laptop: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(ctx: object) -> None:
        raise Unavailable("the disk is full")

    fact = hub.store("one")
    laptop.sync()
    hub.online = False
    laptop.call(CastVote(id=fact.id, vote=1))
    hub.call(ReviseFact(id=fact.id, content="changed"))
    hub.online = True
    monkeypatch.setattr("cortex.memory.ops.private.undone_shares.complete_shares", fail)

    with pytest.raises(Unavailable, match=r"rejected 1 vote.*private database.*disk is full"):
        laptop.sync()


def test_vote_on_changed_text_is_reported_without_blocking_others(hub: Site, laptop: Site) -> None:
    facts = [hub.store("one"), hub.store("two")]
    laptop.sync()
    hub.online = False
    stale, good = (laptop.call(CastVote(id=fact.id, vote=1)) for fact in facts)
    hub.call(ReviseFact(id=facts[0].id, content="changed"))
    hub.online = True

    synced = laptop.sync()

    assert synced.ok is False
    assert hub.column(VOTES) == [good.vote_id]
    assert [vote.vote_id for vote in laptop.call(ReadHubStatus()).votes_refused] == [stale.vote_id]
    assert laptop.sync().ok


def test_a_device_reads_facts_as_its_hub_does(hub: Site, laptop: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(verdicts, "PAGE_EVENTS", 4)
    true = hub.store("the sky is blue")
    false = hub.store("the sky is green")
    for name in ("a", "b", "hub"):
        hub.call(AddAgent(name=name))
        hub.call(CastVote(id=true.id, vote=1, agent=name))
    hub.store("nobody voted on the sky")

    def read(site: Site) -> object:
        hits = site.call(SearchFacts(query="sky")).hits
        return {hit.fact.id: hit.fact for hit in hits}, site.call(Recall()).facts

    laptop.sync()
    assert laptop.call(ShowFact(id=true.id)).verdict == "verified"
    for change in (ResolveFact(id=false.id, truth=False), RevokeAgent(name="hub")):
        hub.call(change)
        assert read(hub) != read(laptop)
        laptop.sync()
        assert read(hub) == read(laptop)


def test_two_nodes_with_each_other_as_hub_count_votes_in_one_place(sites: Sites, hub: Site) -> None:
    other = sites("other").serve().join(hub)
    fact = hub.join(other).store("a fact")

    votes = [site.call(CastVote(id=fact.id, vote=1)).vote_id for site in (hub, other)]

    assert hub.column(VOTES) == votes
    assert other.column(VOTES) == []


def test_a_vote_cast_during_a_round_waits_for_its_fact(hub: Site, laptop: Site) -> None:
    hub.online = False
    laptop.call(CastVote(id=laptop.store("early").id, vote=1))
    hub.online = True
    next_batches = ballot_queue.load_next_batches

    async def vote_once_the_queue_is_empty(ctx: Context, *arguments: Any) -> Any:
        if not await ctx.database.read(ballot_queue.find_last_queued_row):
            patch.undo()
            late = await laptop.app.call(StoreFact(content="late"))
            await ballot_queue.queue_votes(ctx, [CastVote(id=late.id, vote=1)], None, None)
        return await next_batches(ctx, *arguments)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ballot_queue, "load_next_batches", vote_once_the_queue_is_empty)
        assert laptop.sync().ok

    assert laptop.sync().ok
    assert len(hub.column(VOTES)) == 2


def test_an_objection_that_arrives_before_its_fact_is_fetched_again(hub: Site, laptop: Site) -> None:
    hub.call(CastVote(id=hub.store("early").id, vote=1))
    late = []

    async def object_after_the_exchange(*_: object) -> list[Any]:
        late.append((await hub.app.call(StoreFact(content="late"))).id)
        await hub.app.call(CastVote(id=late[0], vote=-1, reason="outdated"))
        return []

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ballot_queue, "load_next_batches", object_after_the_exchange)
        laptop.sync()
    laptop.sync()

    assert laptop.call(ShowFact(id=late[0])).objection.reason == "outdated"


def test_hub_error_is_attributed_to_the_hub(hub: Site, laptop: Site) -> None:
    fact = laptop.store("a fact")
    hub.call(CastVote(id=hub.store("begins the vote ledger").id, vote=1))
    asyncio.run(hub.app.context.database.write(lambda tx: checkpoint_signing.mark_restored(tx, restored=True)))

    assert laptop.call(CastVote(id=fact.id, vote=1)).queued

    assert laptop.call(ReadHubStatus()).last_error.startswith("hub reports: this database ")


def test_clock_of_a_device_confirms_a_long_gap_on_the_hub(sites: Sites, monkeypatch: pytest.MonkeyPatch) -> None:
    hub = sites("hub")
    with monkeypatch.context() as patch:
        past = times.add_seconds(times.now(), seconds=-200 * 86_400)
        patch.setattr(hub, "app", App(replace(hub.app.context, clock=lambda: past)))
        fact = hub.store("Invoices leave on the 3rd")
        hub.call(CastVote(id=fact.id, vote=1, agent="ann"))
    hub.store("We are back")
    laptop = sites("laptop").join(hub.serve())
    with pytest.raises(ClockAhead):
        hub.call(CastVote(id=fact.id, vote=1, agent="bob"))

    laptop.store("So am I")
    laptop.sync()

    assert laptop.call(CastVote(id=fact.id, vote=1)).queued is False
    assert hub.column("SELECT count(*) FROM vote_ledger WHERE kind = 'policy'") == [1]
