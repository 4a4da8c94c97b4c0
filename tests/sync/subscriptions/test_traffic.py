"""What a subscriber and its publisher learn of each other, as a proxy between them records it."""

import json
from contextlib import ExitStack, closing
from typing import Any
from urllib.parse import urlsplit

import pytest
from tests.sync.hub.sites import Sites
from tests.sync.subscriptions.hooks import run_hook
from tests.sync.subscriptions.publishers import RecordingProxy
from tests.sync.subscriptions.servers import BOOK

import cortex
from cortex import requests as r
from cortex.base.protocol import PROTOCOL
from cortex.base.version import __version__
from cortex.sync.ops.subscriptions.operations import Subscribed
from cortex.sync.subscriptions import feed

RULES = [f"Service {number} logs in JSON, says the handbook" for number in range(30)]
PAYROLL = "acme/payroll"


class WatchedPair:
    """A publisher with RULES, and a server that subscribes through the proxy."""

    def __init__(self, sites: Sites, stack: ExitStack) -> None:
        self.publisher = sites("publisher").serve()
        self.reader = sites("reader", project="zebra/merger", agent="zebra-admin").serve()
        self.proxy = stack.enter_context(closing(RecordingProxy(self.publisher.url)))
        self.rules = [self.publish(text) for text in RULES]
        self.key = self.publisher.make_key(name="partner", scopes=["read"], projects=[BOOK])

    def publish(self, text: str, **fields: Any) -> Any:
        return self.publisher.store(text, **{"project": BOOK, **fields})

    def refresh(self) -> Subscribed:
        result = self.reader.call(r.Subscribe(url=self.proxy.url, name=BOOK, key=self.key, yes=True))
        assert result.subscription.error is None
        return result


@pytest.fixture
def pair(sites: Sites, stack: ExitStack) -> WatchedPair:
    return WatchedPair(sites, stack)


def test_publisher_learns_nothing_of_the_subscriber(pair: WatchedPair) -> None:
    copy = pair.proxy.copy_name
    own_key = pair.reader.make_key(name="zebra-key", scopes=["admin"])
    with cortex.open(url=pair.reader.url, key=own_key, project="zebra/merger", agent="zebra-agent") as agent:
        agent.store("The zebra deal closes in May")
        agent.subscribe(url=pair.proxy.url, name=BOOK, key=pair.key, yes=True)
        count = len(pair.proxy.requests)
        for project, text in (
            ("zebra/merger", "The zebra deal closes in May"),
            (copy, "logs in JSON, says the handbook"),
        ):
            assert agent.search("zebra logs", project=project)
            assert agent.recall(query="zebra logs", project=project).facts
            variables = {"CORTEX_URL": pair.reader.url, "CORTEX_KEY": own_key, "CORTEX_PROJECT": project}
            assert text in run_hook(pair.reader.folder / "laptop", f"Is it true, zebra? {text}", variables)
        agent.show(agent.list_facts(project=copy)[0].id)
        assert len(pair.proxy.requests) == count
        pair.publisher.call(r.ForgetFact(id=pair.rules[0].id))
        agent.subscribe(url=pair.proxy.url, name=BOOK)
        agent.unsubscribe(source=copy, yes=True)

    origin = pair.publisher.call(r.MakeCheckpoint()).origin
    for head, body in pair.proxy.requests:
        assert set(head.strip().splitlines()) == {
            "POST /v1/feed HTTP/1.1",
            "Accept-Encoding: identity",
            f"Authorization: Bearer {pair.key}",
            "Connection: close",
            f"Content-Length: {len(body)}",
            "Content-Type: application/json",
            f"Cortex-Project: -protocol-{PROTOCOL}/",
            f"Host: {urlsplit(pair.proxy.url).netloc}",
            f"User-Agent: cortex/{__version__}",
        }
        sent = json.loads(body)
        assert sent.pop("project") == BOOK
        assert sent.pop("logs").keys() <= {origin}
        assert set(sent.pop("facts_wanted")) <= {rule.id for rule in pair.rules}
        assert sent.pop("buckets").keys() <= {feed.get_bucket(rule.id) for rule in pair.rules}
        assert sent == {}
    assert len(pair.proxy.requests) == 4


def test_subscriber_gets_only_the_facts_for_everyone(pair: WatchedPair) -> None:
    publisher = pair.publisher
    hidden = [
        pair.publish("The quokka earns most", project=PAYROLL, key="top", tags=["quokka"]),
        pair.publish("The quokka is my user", project="user"),
        pair.publish("I like quokka tabs", type="preference"),
        pair.publish("Session in Codex. Asked: quokka", type="episode"),
        pair.publish("The quokka launch is secret until then", valid_from="2999-01-01"),
    ]
    moved = pair.publish("Salaries are paid monthly", project=PAYROLL)
    publisher.call(r.MoveFact(id=moved.id, project=BOOK))
    edited = pair.publish("The quokka was a mistake")
    publisher.call(r.ReviseFact(id=edited.id, content="Mistakes are corrected"))
    publisher.call(r.SetProject(project=BOOK, admit="reviewed", yes=True))
    pair.refresh()
    with cortex.open(url=publisher.url, key=publisher.make_key(name="quokka"), project=BOOK) as ben:
        hidden.append(ben.store("A quokka proposal"))
        hidden.append(ben.store("I like quokka spaces", type="preference"))
        hidden.append(ben.store("A quokka replacement", replaces=[pair.rules[0].id]))
        hidden.append(ben.revise(pair.rules[1].id, content="A quokka correction"))
    hidden.append(publisher.call(r.MoveFact(id=pair.rules[2].id, project=PAYROLL)))
    publisher.call(r.ForgetFact(id=hidden[0].id))

    pair.refresh()

    received = "\n".join(pair.proxy.responses)
    assert pair.reader.texts() == sorted({*RULES, "Salaries are paid monthly", "Mistakes are corrected"} - {RULES[2]})
    assert RULES[0] in received
    assert "quokka" not in received
    assert "payroll" not in received
    assert [fact.content for fact in (*hidden, moved) if fact.id in received] == []


def test_asking_by_id_reveals_no_hidden_fact(pair: WatchedPair) -> None:
    publisher = pair.publisher
    other = pair.publish("The quokka earns most", project=PAYROLL)
    personal = pair.publish("I like quokka tabs", type="preference")
    publisher.call(r.SetProject(project=BOOK, admit="reviewed", yes=True))
    with cortex.open(url=publisher.url, key=publisher.make_key(name="ben"), project=BOOK) as author:
        proposal = author.store("A quokka proposal")

        reply = author.read_feed(project=BOOK, facts_wanted=[other.id, personal.id, proposal.id])

    assert reply.facts == []
    assert reply.absent == {other.id: "unknown", personal.id: "withdrawn", proposal.id: "withdrawn"}


def test_refresh_without_changes_is_one_request(pair: WatchedPair) -> None:
    pair.refresh()
    pair.publisher.call(r.RetractFact(id=pair.rules[0].id))
    pair.publisher.call(r.ForgetFact(id=pair.rules[1].id))
    pair.refresh()
    pair.proxy.clear()

    pair.refresh()
    other = pair.publish("The quokka earns most", project=PAYROLL)
    pair.publisher.call(r.ForgetFact(id=other.id))
    pair.publish("I like tabs", type="preference")
    pair.reader.call(r.ForgetFact(id=pair.reader.store("A fact of our own").id))
    pair.refresh()

    assert len(pair.proxy.requests) == 2
    assert [rule.id for rule in pair.rules if rule.id in "".join(pair.proxy.responses)] == []


def test_one_change_sends_one_text(pair: WatchedPair) -> None:
    pair.refresh()
    pair.proxy.clear()
    pair.publisher.call(r.ReviseFact(id=pair.rules[0].id, content="Service 0 logs in logfmt, says the handbook"))

    pair.refresh()

    assert len(pair.proxy.requests) == 2
    assert pair.proxy.list_wanted() == [pair.rules[0].id]
    assert "".join(pair.proxy.responses).count("says the handbook") == 1
