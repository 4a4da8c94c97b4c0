"""The users of an application on a hub and its devices."""

import asyncio
import json
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from functools import partial
from typing import Any

import pytest
from msgspec import structs
from sites import Site, Sites

import cortex
from cortex.client.user_memory import SyncUserMemory
from cortex.cluster.sync.loop import SyncLoop
from cortex.cluster.sync.member_loop import MemberLoop
from cortex.cluster.sync.peer import Peer
from cortex.ledger.exchange.messages import SyncMessage
from cortex.memory.state_records import HubInfo
from cortex.ops.sync import exchange
from cortex.ops.sync.answer import answer_message
from cortex.requests import ExpireMessages, ForgetMessages

pytestmark = pytest.mark.slow

HOME_FACTS = ["The user knows Vienna well.", "The user lives in Vienna."]

OpenView = Callable[[Site], SyncUserMemory]


@pytest.fixture
def open_view(sites: Sites, monkeypatch: pytest.MonkeyPatch) -> Iterator[OpenView]:
    """Opens the same user's view on any site, without syncing in the background."""
    monkeypatch.setattr(SyncLoop, "start", lambda _: None)
    with ExitStack() as stack:
        yield lambda site: stack.enter_context(cortex.open(site.db, home=site.folder, embedder_kind="none")).for_user(
            "ana"
        )


def test_messages_added_on_two_machines_are_all_kept(hub: Site, laptop: Site, open_view: OpenView) -> None:
    views = [open_view(hub), open_view(laptop)]
    views[0].add(["yes", "I like tea"])
    views[1].add(["yes", "I like figs"])
    laptop.sync()
    views[1].add("bye")
    laptop.sync()

    for view in views:
        assert sorted(fact.seq for fact in view.list_facts()) == [0, 0, 1, 1, 2]
        assert view.search("figs")[0].fact.content == "user: I like figs"


def test_write_key_cannot_erase_and_keeps_syncing(hub: Site, laptop: Site, open_view: OpenView) -> None:
    ana = open_view(laptop)
    first, _ = ana.add(["I live in Vienna", "bye"]).facts
    assert ana.learn(
        lambda _: '{"facts": [{"text": "The user lives in Vienna.", "turn": "U1", "quote": "live in Vienna"}]}'
    ).learned

    with pytest.raises(cortex.Forbidden, match="admin"):
        ana.erase()
    ana.forget(first.id)
    laptop.sync()

    assert [fact.content for fact in open_view(hub).export()] == ["user: bye"]


def test_erasure_covers_messages_that_only_the_hub_has(sites: Sites, hub: Site, open_view: OpenView) -> None:
    laptop = sites("laptop").join(hub, scopes=["admin"])
    ana = open_view(laptop)
    ana.add("on the laptop")
    open_view(hub).add("on the hub")

    erased = ana.erase()

    assert hub.texts() == laptop.texts() == []
    assert erased.unconfirmed == []


def test_erasure_without_the_hub_is_not_a_success(sites: Sites, hub: Site, open_view: OpenView) -> None:
    laptop = sites("laptop").join(hub, scopes=["admin"])
    ana = open_view(laptop)
    laptop.sync()
    open_view(hub).add("on the hub")
    hub.online = False

    with pytest.raises(cortex.Unavailable, match="erase again"):
        ana.erase()

    hub.online = True
    assert ana.erase().facts == 1
    assert hub.texts() == []


def test_kept_facts_and_forgotten_messages_are_synced(
    sites: Sites, hub: Site, open_view: OpenView, monkeypatch: pytest.MonkeyPatch
) -> None:
    laptop = sites("laptop").join(hub, scopes=["admin"])
    views = [open_view(hub), open_view(laptop)]
    message = {"id": "m1", "role": "user", "content": "I live in Vienna"}
    views[0].add(message)
    views[0].learn(lambda _: '{"facts": [{"text": "The user is Viennese.", "turn": "U1", "quote": "live in Vienna"}]}')
    request = ForgetMessages(thread="chat", keep_learned=True)
    with monkeypatch.context() as older:
        older.setattr("cortex.ops.sync.hub.HubInfo", lambda **info: HubInfo(**info | {"keeps_learned": False}))
        with pytest.raises(cortex.Unavailable, match="upgrade the hub"):
            views[1].call(request)

    views[1].call(request)
    laptop.sync()

    for view in views:
        assert view.add(message).facts == []
        assert [fact.content for fact in view.list_facts()] == ["The user is Viennese."]


def test_repeated_erasure_still_names_the_devices(hub: Site, laptop: Site, open_view: OpenView) -> None:
    ana = open_view(hub)
    ana.add("hello")
    laptop.sync()

    assert ana.erase().unconfirmed == ana.erase().unconfirmed != []


def learn_home(view: SyncUserMemory, city: str = "Vienna") -> None:
    texts = (f"The user lives in {city}.", f"The user knows {city} well.")
    facts = [{"text": text, "turn": "U1", "quote": f"live in {city}"} for text in texts]
    assert len(view.learn(lambda _: json.dumps({"facts": facts})).learned) == 2


def test_a_withdrawal_is_no_bulk_removal(hub: Site, laptop: Site, open_view: OpenView) -> None:
    ana = open_view(hub)
    (message,) = ana.add("I live in Vienna").facts
    learn_home(ana)
    laptop.sync()

    open_view(laptop).retract(message.id)
    laptop.sync()

    assert list(ana.list_facts()) == []


@pytest.mark.parametrize("learner", [0, 1])
def test_a_fact_is_withdrawn_if_its_message_changed_elsewhere(
    hub: Site, laptop: Site, open_view: OpenView, learner: int
) -> None:
    views = [open_view(hub), open_view(laptop)]
    other = views[1 - learner]
    for change in (other.retract, other.forget, partial(other.revise, content="I live in Graz")):
        (message,) = other.add("I live in Vienna").facts
        laptop.sync()
        learn_home(views[learner])
        hub.online = False
        change(message.id)
        hub.online = True
        laptop.sync()
        assert [len(view.list_facts(tags=["learned"])) for view in views] == [0, 0]

    learn_home(views[learner], "Graz")
    other.revise(message.id, tags=["seen"])
    laptop.sync()
    assert [len(view.list_facts(tags=["learned"])) for view in views] == [2, 2]


def test_an_older_member_prevents_keeping_facts(
    sites: Sites, hub: Site, open_view: OpenView, monkeypatch: pytest.MonkeyPatch
) -> None:
    second = sites("second").serve()
    peers = [Peer("second", second.url, key=second.make_key(scopes=["admin"]))]
    hub.app.context.sync.attach(MemberLoop(hub.app.context, "first", lambda: peers))
    laptop = sites("laptop").join(hub, scopes=["admin"])
    ana = open_view(hub)
    ana.add("I live in Vienna")
    learn_home(ana)
    request = ExpireMessages(before="now", keep_learned=True)
    with monkeypatch.context() as older:
        older.setattr(exchange, "SyncMessage", lambda **sent: SyncMessage(**sent | {"keeps_learned": False}))
        for site in (hub, laptop):
            with pytest.raises(cortex.Unavailable, match="erase the learned facts"):
                site.call(request)

    assert hub.call(request).facts == 1
    assert len(open_view(second).list_facts()) == 2


def list_learned(view: SyncUserMemory) -> list[str]:
    return sorted(fact.content for fact in view.list_facts(tags=["learned"]))


@pytest.mark.parametrize("learner", ["hub", "laptop"])
def test_facts_learned_during_an_expiry_are_kept(sites: Sites, hub: Site, open_view: OpenView, learner: str) -> None:
    laptop = sites("laptop").join(hub, scopes=["admin"])
    views = {"hub": open_view(hub), "laptop": open_view(laptop)}
    views["hub"].add("I live in Vienna")
    laptop.sync()
    hub.online = False
    learn_home(views[learner])
    with suppress(cortex.Unavailable):  # the laptop says that it could not reach the hub
        views["hub" if learner == "laptop" else "laptop"].erase(before="now", keep_learned=True)
    hub.online = True

    laptop.sync()

    for view in views.values():
        assert sorted(fact.content for fact in view.export()) == HOME_FACTS
    assert views["laptop"].erase(thread="other").facts == 0
    assert views["laptop"].erase(thread="chat").facts == 2
    assert hub.column("SELECT content FROM revision WHERE type <> 'learn-progress' OR key LIKE 'kept%'") == []


@pytest.mark.parametrize(
    ("selection", "is_kept"),
    [({}, False), ({"thread": "chat"}, False), ({"before": "2021-01-01"}, False), ({"before": "2020-01-01"}, True)],
)
def test_a_later_erasure_includes_facts_that_are_not_synced_yet(
    hub: Site, laptop: Site, open_view: OpenView, selection: dict[str, str], is_kept: bool
) -> None:
    ana = open_view(hub)
    ana.add({"role": "user", "content": "I live in Vienna", "created_at": "2020-06-01"})
    laptop.sync()
    learn_home(open_view(laptop))
    ana.erase(before="now", keep_learned=True)

    assert ana.erase(**selection).facts == 0
    laptop.sync()

    assert list_learned(ana) == HOME_FACTS * is_kept


def test_facts_of_an_earlier_text_are_not_kept(hub: Site, laptop: Site, open_view: OpenView) -> None:
    ana = open_view(hub)
    (message,) = ana.add("I live in Vienna").facts
    laptop.sync()
    learn_home(open_view(laptop))
    ana.revise(message.id, content="I live in Graz")
    ana.erase(before="now", keep_learned=True)

    laptop.sync()

    assert ana.export() == []


def test_members_keep_facts_and_send_them_to_no_older_member(hub: Site, sites: Sites, open_view: OpenView) -> None:
    second = sites("second")

    def exchange_logs(sender: Site, receiver: Site, **fields: Any) -> None:
        side = exchange.ExchangeSide(receiver.app.context, "receiver", "sender", member=True)
        request = structs.replace(asyncio.run(side.compose()), **fields)
        asyncio.run(side.receive(asyncio.run(answer_message(sender.app.context, request, member=True))))

    open_view(hub).add("I live in Vienna")
    exchange_logs(hub, second)
    learn_home(open_view(second))
    open_view(hub).erase(before="now", keep_learned=True)

    exchange_logs(second, hub)
    exchange_logs(hub, second)

    for site in (hub, second):
        assert list_learned(open_view(site)) == HOME_FACTS
        with pytest.raises(cortex.Conflict, match="would erase the facts"):
            exchange_logs(site, sites("older"), keeps_learned=False)
