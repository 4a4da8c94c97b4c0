"""The users of an application on a hub and its devices."""

import asyncio
import json
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from functools import partial
from typing import Any

import pytest
from sites import Site, Sites

import cortex
from cortex import backup
from cortex.base.progress import ignore_progress
from cortex.client.user_memory import SyncUserMemory
from cortex.requests import Backup, ExpireMessages, ForgetMessages, ImportFiles, UnretractFact
from cortex.sync.exchange.messages import SyncMessage
from cortex.sync.ops.hub import exchange
from cortex.sync.ops.hub.answer import answer_message
from cortex.sync.replication import outgoing
from cortex.sync.rounds import round as sync_round
from cortex.sync.rounds.loop import SyncLoop
from postgres_servers import wait_until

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


def test_import_on_a_device_skips_a_user_whom_the_hub_erased(hub: Site, laptop: Site, open_view: OpenView) -> None:
    export = laptop.folder / "mem0.json"
    export.write_text('{"results": [{"id": "m1", "memory": "Likes tea", "user_id": "ana"}]}')
    open_view(hub).erase()
    laptop.sync()

    laptop.call(ImportFiles(paths=[str(export)], user_prefix="users"))

    assert open_view(laptop).export() == []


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


def test_kept_facts_and_forgotten_messages_are_synced(sites: Sites, hub: Site, open_view: OpenView) -> None:
    laptop = sites("laptop").join(hub, scopes=["admin"])
    views = [open_view(hub), open_view(laptop)]
    message = {"id": "m1", "role": "user", "content": "I live in Vienna"}
    views[0].add(message)
    views[0].learn(lambda _: '{"facts": [{"text": "The user is Viennese.", "turn": "U1", "quote": "live in Vienna"}]}')

    views[1].call(ForgetMessages(thread="chat", keep_learned=True))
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


def send_logs(sender: Site, receiver: Site) -> None:
    """Deliver one sync message between members."""
    side = exchange.ExchangeSide(receiver.app.context, "receiver", "sender", member=True)
    request = asyncio.run(side.compose())
    asyncio.run(side.receive(asyncio.run(answer_message(sender.app.context, request, member=True))))


def test_members_keep_the_learned_facts(hub: Site, sites: Sites, open_view: OpenView) -> None:
    second = sites("second")
    open_view(hub).add("I live in Vienna")
    send_logs(hub, second)
    learn_home(open_view(second))
    open_view(hub).erase(before="now", keep_learned=True)

    send_logs(second, hub)
    send_logs(hub, second)

    for site in (hub, second):
        assert list_learned(open_view(site)) == HOME_FACTS


@pytest.fixture
def start_backlog(hub: Site, open_view: OpenView, monkeypatch: pytest.MonkeyPatch) -> Callable[[], None]:
    """Erases a message on `hub`, whose next sync message then ends between the learned facts and their flags."""

    def start() -> None:
        ana = open_view(hub)
        ana.add("I live in Vienna")
        learn_home(ana)
        for number in range(12):
            hub.store(f"Note {number}")
        ana.erase(before="now", keep_learned=True)
        monkeypatch.setattr(outgoing, "read_ranges", partial(outgoing.read_ranges, entries_max=10))

    return start


def test_an_adopted_erasure_spares_the_learned_facts(
    hub: Site, sites: Sites, open_view: OpenView, start_backlog: Callable[[], None]
) -> None:
    second = sites("second")
    third = sites("third")
    start_backlog()
    send_logs(hub, second)

    for _ in range(3):
        send_logs(second, third)
    for _ in range(3):
        send_logs(third, second)
    assert second.column("SELECT 1 FROM transactions WHERE kind = 'erase'")
    for _ in range(4):
        send_logs(hub, second)
        send_logs(second, hub)

    for site in (hub, second):
        assert list_learned(open_view(site)) == HOME_FACTS


@pytest.mark.parametrize("keep_learned", [True, False])
def test_an_adopted_erasure_spares_the_facts_of_other_versions(
    hub: Site, sites: Sites, open_view: OpenView, monkeypatch: pytest.MonkeyPatch, keep_learned: bool
) -> None:
    second = sites("second")
    third = sites("third")
    ana = open_view(hub)
    (message,) = ana.add("I live in Vienna").facts
    send_logs(hub, second)
    ana.revise(message.id, tags=["seen"])
    open_view(second).retract(message.id)
    second.call(UnretractFact(id=message.id))
    learn_home(open_view(second))
    send_logs(second, hub)
    send_logs(second, third)
    for number in range(12):
        hub.store(f"Note {number}")
    ana.erase(before="now", keep_learned=keep_learned)
    with monkeypatch.context() as short:
        short.setattr(outgoing, "read_ranges", partial(outgoing.read_ranges, entries_max=10))
        send_logs(hub, second)

    for _ in range(2):
        send_logs(second, third)
        send_logs(third, second)
    assert second.column("SELECT content FROM revision WHERE thread IS NOT NULL") == []
    send_logs(hub, second)
    send_logs(second, hub)

    for site in (hub, second):
        assert list_learned(open_view(site)) == HOME_FACTS * keep_learned


def test_an_erasure_includes_the_facts_of_a_version_that_is_not_synced_yet(
    hub: Site, laptop: Site, open_view: OpenView
) -> None:
    ana = open_view(hub)
    (message,) = ana.add("I live in Vienna").facts
    ana.retract(message.id)
    laptop.sync()
    laptop.call(UnretractFact(id=message.id))
    learn_home(open_view(laptop))
    ana.erase(thread="chat")

    laptop.sync()

    assert ana.export() == []


@pytest.mark.parametrize("is_expiry", [True, False])
def test_an_erasure_finds_the_facts_whose_flags_never_arrive(
    hub: Site, sites: Sites, open_view: OpenView, start_backlog: Callable[[], None], is_expiry: bool
) -> None:
    second = sites("second")
    start_backlog()
    send_logs(hub, second)
    ana = open_view(second)
    ana.add("Hello", thread="trip")
    first, _ = ana.list_facts(tags=["learned"])

    with pytest.raises(cortex.Conflict, match=first.id):
        ana.erase(thread="trip")
    assert ana.erase(before="2020-01-01").facts == 0
    assert ana.erase(thread="trip", before="2020-01-01").facts == 0
    assert sorted(fact.content for fact in ana.export()) == HOME_FACTS

    erased = second.call(ExpireMessages(before="now")) if is_expiry else ana.erase(before="now")
    assert erased.facts == 2
    assert ana.export() == []
    assert ana.erase(thread="chat").facts == 0


def test_a_device_with_a_bound_key_can_adopt_an_erasure(
    hub: Site, sites: Sites, open_view: OpenView, monkeypatch: pytest.MonkeyPatch
) -> None:
    second = sites("second").serve()
    device = sites("device")
    ana = open_view(hub)
    ana.add("I live in Vienna")
    learn_home(ana)
    for number in range(12):
        hub.store(f"Note {number}")
    send_logs(hub, second)
    ana.erase(before="now", keep_learned=True)
    with monkeypatch.context() as short:
        short.setattr(outgoing, "read_ranges", partial(outgoing.read_ranges, entries_max=10))
        send_logs(hub, device)

    assert device.join(second, agent="device").sync().ok

    assert sorted(fact.content for fact in open_view(second).export()) == HOME_FACTS


@pytest.mark.parametrize("backlog", [0, 30])
@pytest.mark.parametrize("keep_learned", [True, False])
def test_another_device_syncs_within_a_backlog(
    hub: Site, sites: Sites, open_view: OpenView, monkeypatch: pytest.MonkeyPatch, backlog: int, keep_learned: bool
) -> None:
    laptop, other = (sites(name).join(hub, scopes=["admin"]) for name in ("laptop", "other"))
    laptop.sync()
    hub.online = False
    ana = open_view(laptop)
    ana.add("I live in Vienna")
    learn_home(ana)
    for site, count in ((laptop, 12), (other, backlog)):
        for number in range(count):
            site.store(f"Note {number} of {count}")
    with pytest.raises(cortex.Unavailable):
        ana.erase(before="now", keep_learned=keep_learned)
    hub.online = True
    monkeypatch.setattr(outgoing, "read_ranges", partial(outgoing.read_ranges, entries_max=10))
    send = sync_round.send_message

    async def sync_other_once(connection: Any, message: SyncMessage) -> SyncMessage:
        reply = await send(connection, message)
        if message.logs:
            monkeypatch.setattr(sync_round, "send_message", send)
            assert (await asyncio.to_thread(other.sync)).ok
        return reply

    monkeypatch.setattr(sync_round, "send_message", sync_other_once)
    assert laptop.sync().ok
    assert other.sync().ok

    for site in (hub, laptop, other):
        assert sorted(fact.content for fact in open_view(site).export()) == HOME_FACTS * keep_learned


@pytest.mark.parametrize("learner", ["hub", "laptop"])
def test_a_restore_carries_the_keep_records(
    hub: Site, sites: Sites, monkeypatch: pytest.MonkeyPatch, learner: str
) -> None:
    monkeypatch.setattr(SyncLoop, "start", lambda _: None)
    laptop = sites("laptop").join(hub, scopes=["admin"])

    def use_view(site: Site, action: Callable[[SyncUserMemory], Any]) -> Any:
        with cortex.open(site.db, home=site.folder, embedder_kind="none") as memory:
            return action(memory.for_user("ana"))

    use_view(hub, lambda ana: ana.add("I live in Vienna"))
    laptop.sync()
    hub.online = False
    use_view(hub if learner == "hub" else laptop, learn_home)
    hub.call(Backup(target=str(hub.folder / "copy.db")))
    with suppress(cortex.Unavailable):
        use_view(laptop if learner == "hub" else hub, lambda ana: ana.erase(before="now", keep_learned=True))
    hub.online = True
    if learner == "hub":
        laptop.sync()

    backup.restore(hub.settings, hub.folder / "copy.db", ignore_progress)
    if learner == "laptop":
        laptop.sync()

    assert use_view(hub, list_learned) == HOME_FACTS
    assert use_view(hub, lambda ana: ana.erase(thread="chat")).facts == 2
    laptop.sync()
    for site in (hub, laptop):
        assert site.column("SELECT content FROM revision WHERE type <> 'learn-progress'") == []


@pytest.mark.parametrize("received", [1, 4])
def test_a_restored_member_keeps_the_facts_that_arrive_again(
    hub: Site, sites: Sites, open_view: OpenView, start_backlog: Callable[[], None], received: int
) -> None:
    second = sites("second")
    second.call(Backup(target=str(second.folder / "copy.db")))
    start_backlog()
    for _ in range(received):
        send_logs(hub, second)

    backup.restore(second.settings, second.folder / "copy.db", ignore_progress)
    for _ in range(4):
        send_logs(hub, second)

    assert list_learned(open_view(second)) == HOME_FACTS


def test_only_the_hub_learns_in_the_background(hub: Site, laptop: Site, open_view: OpenView) -> None:
    def model(_: str) -> str:
        return json.dumps({"facts": [{"text": HOME_FACTS[1], "turn": "U1", "quote": "Vienna"}]})

    options = {"embedder_kind": "none", "learn": model, "learn_pause_seconds": 1}
    with pytest.raises(cortex.Invalid, match="on a device"):
        cortex.open(laptop.db, home=laptop.folder, **options)
    open_view(laptop).add("I live in Vienna")
    laptop.sync()

    with cortex.open(hub.db, home=hub.folder, **options) as memory:
        wait_until(lambda: memory.for_user("ana").list_facts(tags=["learned"]))


def test_a_repeated_fact_outlives_its_first_thread_on_both_machines(
    sites: Sites, hub: Site, open_view: OpenView
) -> None:
    facts = [{"text": HOME_FACTS[1], "turn": turn, "quote": "Vienna"} for turn in ("U1", "U2")]
    device = sites("desk").join(hub, scopes=["admin"])
    views = [open_view(hub), open_view(device)]
    for thread in ("first", "second"):
        views[0].add("I live in Vienna", thread=thread)
    views[0].learn(lambda _: json.dumps({"facts": facts}))

    views[1].erase(thread="first")
    device.sync()

    for view in views:
        assert [fact.content for fact in view.list_facts(tags=["learned"], every=True)] == [HOME_FACTS[1]]
        assert len(view.list_facts(tags=["learned"])) == 1


@pytest.mark.parametrize(("kind", "expected"), [("knowledge", 0), ("message", 1)])
def test_forgetting_considers_the_repeats_that_only_the_hub_has(
    hub: Site, laptop: Site, open_view: OpenView, kind: str, expected: int
) -> None:
    reply = json.dumps({"facts": [{"text": HOME_FACTS[1], "turn": "U1", "quote": "Vienna"}]})
    views = [open_view(hub), open_view(laptop)]
    for _ in range(2):
        laptop.sync()
        views[0].add("I live in Vienna")
        views[0].learn(lambda _: reply)

    views[1].forget(views[1].list_facts(types=[kind])[0].id)
    laptop.sync()

    assert len(views[0].list_facts(tags=["learned"])) == expected
    assert len(views[0].list_facts(tags=["learned"], every=True)) == expected


@pytest.mark.parametrize("removal", ["forget", "retract"])
def test_a_deleted_facts_message_is_hidden_on_both_machines(
    hub: Site, laptop: Site, open_view: OpenView, removal: str
) -> None:
    reply = json.dumps({"facts": [{"text": HOME_FACTS[1], "turn": "U1", "quote": "Vienna"}]})
    views = [open_view(hub), open_view(laptop)]
    views[0].add([("user", "I live in Vienna"), ("assistant", "Vienna is lovely")])
    (fact,) = views[0].learn(lambda _: reply).learned
    laptop.sync()

    getattr(views[1], removal)(fact.id)
    laptop.sync()

    for view in views:
        assert view.search("Vienna") == []
        assert [message.hidden for message in view.list_messages().messages] == [True, True]


@pytest.mark.parametrize("removal", ["forget", "retract"])
@pytest.mark.parametrize("deleter", [0, 1], ids=["on the hub", "on the device"])
def test_a_deletion_hides_the_message_of_a_repeat_that_had_not_synced(
    hub: Site, laptop: Site, open_view: OpenView, removal: str, deleter: int
) -> None:
    reply = json.dumps({"facts": [{"text": HOME_FACTS[1], "turn": "U1", "quote": "Vienna"}]})
    views = [open_view(hub), open_view(laptop)]
    views[0].add("I live in Vienna")
    (fact,) = views[0].learn(lambda _: reply).learned
    laptop.sync()
    hub.online = False
    views[1 - deleter].add("I live in Vienna", thread="later")
    views[1 - deleter].learn(lambda _: reply)
    getattr(views[deleter], removal)(fact.id)
    hub.online = True

    laptop.sync()
    laptop.sync()

    for view in views:
        assert view.search("Vienna") == []


def test_hiding_a_message_keeps_another_machines_edit(hub: Site, laptop: Site, open_view: OpenView) -> None:
    reply = json.dumps({"facts": [{"text": HOME_FACTS[1], "turn": "U1", "quote": "Vienna"}]})
    views = [open_view(hub), open_view(laptop)]
    (message,) = views[0].add("I live in Vienna").facts
    (fact,) = views[0].learn(lambda _: reply).learned
    laptop.sync()
    views[0].revise(message.id, content="I have a cat")
    views[1].retract(fact.id)

    laptop.sync()

    for view in views:
        assert [hit.fact.content for hit in view.search("cat Vienna")] == ["user: I have a cat"]
