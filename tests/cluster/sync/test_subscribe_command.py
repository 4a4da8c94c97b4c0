"""`cortex project subscribe` and `unsubscribe` at the terminal, here in a connected clone."""

import httpx2
import pytest
from tests.cli.argv import drive
from tests.client.connected import ConnectedLaptop, laptop
from tests.cluster.sync.sites import Site, Sites

from cortex.base.subscribed_projects import ACTOR
from cortex.cli import terminal

__all__ = ["laptop"]

RULE = "Every service logs in JSON"


@pytest.fixture
def publisher(sites: Sites) -> Site:
    site = sites("publisher").serve()
    site.store(RULE, project="handbook")
    return site


def build_words(publisher: Site, *more: str) -> list[str]:
    return ["project", "subscribe", publisher.url, "handbook", *more]


def test_script_needs_yes_and_subscribes_the_teams_server(laptop: ConnectedLaptop, publisher: Site) -> None:
    words = build_words(publisher, "--key", publisher.make_key(scopes=["read"]))

    code, out, err = drive(words)

    assert code == 1
    assert b"to be copied     1 fact" in out
    assert b"pass --yes" in err
    assert RULE not in laptop.acme.texts()

    code, out, _ = drive([*words, "--yes"])

    assert code == 0
    assert b"1 added" in out
    assert RULE in laptop.acme.texts()


def test_terminal_asks_and_the_key_may_come_from_input(
    laptop: ConnectedLaptop, publisher: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    key = publisher.make_key(scopes=["read"])
    assert drive(build_words(publisher, "--key", "-", "--yes"), key.encode())[0] == 0
    monkeypatch.setattr(terminal, "is_terminal", lambda _: True)
    ending = ["project", "unsubscribe", publisher.url, "handbook"]

    assert drive(ending, b"\n")[0] == 1
    assert RULE in laptop.acme.texts()
    assert drive(ending, b"y\n")[0] == 0
    assert RULE not in laptop.acme.texts()
    assert drive(build_words(publisher, "--key", key), b"\n")[0] == 1
    assert drive(build_words(publisher, "--key", key), b"y\n")[0] == 0
    assert RULE in laptop.acme.texts()


def test_failed_refresh_exits_with_1_and_shows_in_status(laptop: ConnectedLaptop, publisher: Site) -> None:
    drive(build_words(publisher, "--key", publisher.make_key(name="shop"), "--yes"))
    publisher.online = False

    code, out, _ = drive(build_words(publisher))

    assert code == 1
    assert b"failing: " in out
    status = drive(["--db", str(laptop.acme.db), "status"])[1]
    assert b"/handbook: 1 fact, refreshed" in status
    assert b"failing: " in status
    assert b"keeps a copy of handbook" in drive(["--db", str(publisher.db), "status"])[1]


def test_no_caller_can_write_as_the_subscription(laptop: ConnectedLaptop) -> None:
    headers = {"Authorization": f"Bearer {laptop.acme.make_key(name='forger')}", "Cortex-Agent": ACTOR}
    fact = {"content": "Forged", "project": "subscribed:other/handbook"}

    reply = httpx2.post(f"{laptop.acme.url}/v1/facts", json=fact, headers=headers)

    assert reply.status_code == 400
    assert "Forged" not in laptop.acme.texts()
