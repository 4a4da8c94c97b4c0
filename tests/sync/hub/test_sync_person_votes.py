"""A person's votes and automatic votes on a device, and an MCP server that calls a node under a person's name."""

import asyncio
from contextlib import closing
from dataclasses import replace

import pytest
from msgspec import structs
from sites import Site

from cortex.client.client import Client
from cortex.client.private_app import NodeApp
from cortex.integrations.clients import get_agent_name
from cortex.memory.ops.facts.write import StoreFact
from cortex.memory.ops.review.model import DecideReview, ListReview, UndoReview
from cortex.settings.value_types import Secret
from cortex.trust.ops.votes.ballots import CastVote, CountedVote
from cortex.trust.ops.votes.fact_votes import ReadVotes
from cortex.trust.ops.votes.person import cast_person_votes


def votes(hub: Site, fact_id: str) -> dict[str, int]:
    return {vote.agent: vote.vote for vote in hub.call(ReadVotes(id=fact_id)).votes}


def test_device_sends_a_persons_votes_to_the_hub(hub: Site, laptop: Site) -> None:
    fact = laptop.store("Backups run at night").id
    assert asyncio.run(cast_person_votes(laptop.app.context, {fact: 1})) == {fact: 0}
    assert asyncio.run(cast_person_votes(laptop.app.context, {fact: -1})) == {fact: 1}
    hub.online = False
    asyncio.run(cast_person_votes(laptop.app.context, {fact: 0}))
    assert votes(hub, fact) == {"laptop": -1}
    hub.online = True
    laptop.sync()
    assert votes(hub, fact) == {"laptop": 0}
    assert laptop.column("SELECT id FROM vote_ledger") == []


def test_device_sends_automatic_votes_to_the_hub(hub: Site, laptop: Site) -> None:
    own = laptop.app.context
    agents = [get_agent_name("claude-code"), get_agent_name("codex")]
    for agent in agents:
        context = replace(own, caller=replace(own.caller, face="mcp", actor=agent))
        fact = asyncio.run(laptop.app.call(StoreFact(content="Backups run at night"), context=context))
    assert votes(hub, fact.id) == dict.fromkeys(agents, 1)


def test_mcp_server_with_an_admin_api_key_is_not_the_person(hub: Site, laptop: Site) -> None:
    fact = hub.store("Backups run at night").id
    asyncio.run(cast_person_votes(hub.app.context, {fact: 1}))
    remote = structs.replace(laptop.settings, url=hub.url, key=Secret(hub.make_key(scopes=["admin"])), agent="hub")

    async def vote_both_ways() -> list[CountedVote]:
        async with Client(remote, face="cli") as person:
            with closing(NodeApp(remote)) as server:
                counted = [await caller.call(CastVote(id=fact, vote=1)) for caller in (person, server)]
                (client,) = server._clients.values()
                await client.close()  # a real server keeps its connection until it exits
                return counted

    assert [(vote.agent, vote.level) for vote in asyncio.run(vote_both_ways())] == [
        ("hub", "trusted"),
        ("hub-agent", "untrusted"),
    ]


@pytest.mark.parametrize("voter", ["laptop", "laptop-agent"])
def test_undo_on_a_device_withdraws_a_vote_that_the_hub_does_not_list(hub: Site, laptop: Site, voter: str) -> None:
    """The vote still waits on the device, or the hub counted it under another name."""
    fact = laptop.store("Backups run at night").id
    laptop.sync()
    [item] = laptop.call(ListReview()).items
    if voter == "laptop":
        hub.online = False
    else:
        person = replace(hub.app.context, caller=replace(hub.app.context.caller, actor="laptop"))
        asyncio.run(cast_person_votes(person, {hub.store("Lunch is served on the roof").id: 1}))
    assert laptop.call(DecideReview(items=[item.id], action="keep")).ok
    hub.online = True
    assert laptop.call(UndoReview()).ok
    laptop.sync()
    assert votes(hub, fact) == {voter: 0}
