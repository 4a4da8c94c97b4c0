"""`cortex project subscribe` and `unsubscribe` at the terminal, here in a connected clone."""

import json
import shlex
from pathlib import Path

import httpx2
import pytest
from tests.cli.argv import drive
from tests.client.connected import DIARY, SHOP, ConnectedLaptop, laptop
from tests.client.test_remote_client import _certificate
from tests.sync.hub.sites import Site, Sites

from cortex.base.subscribed_projects import ACTOR
from cortex.cli import terminal
from cortex.errors import Invalid
from cortex.sync.ops.subscriptions.operations import Subscribe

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
    assert b"to be copied 1 fact" in b" ".join(out.split())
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


def test_ca_file_reaches_the_teams_server(laptop: ConnectedLaptop, sites: Sites, tmp_path: Path) -> None:
    certificate, private_key = _certificate(tmp_path)
    publisher = sites("publisher").serve(ssl_certfile=certificate, ssl_keyfile=private_key)
    publisher.store(RULE, project="handbook")
    words = build_words(publisher, "--key", publisher.make_key(scopes=["read"]), "--yes")

    assert "pass its CA with --ca FILE" in laptop.run(SHOP, *words)[1]

    code, output = laptop.run(SHOP, *words, "--ca", certificate)

    assert code == 0, output
    assert RULE in laptop.acme.texts()


def test_certificate_for_another_host_is_explained(sites: Sites, tmp_path: Path) -> None:
    certificate, private_key = _certificate(tmp_path)
    publisher = sites("publisher").serve(ssl_certfile=certificate, ssl_keyfile=private_key)
    url = publisher.url.replace("127.0.0.1", "localhost")

    with pytest.raises(Invalid, match="is not valid for 'localhost'") as raised:
        sites("subscriber").call(Subscribe(url=url, name="handbook", key=publisher.make_key(), ca=str(certificate)))

    assert "host name" in raised.value.hint


def subscribe_team(laptop: ConnectedLaptop, publisher: Site) -> str:
    key = publisher.make_key(scopes=["read"])
    return laptop.acme.call(Subscribe(url=publisher.url, name="handbook", key=key, yes=True)).subscription.name


def test_status_and_doctor_show_the_servers_subscription(laptop: ConnectedLaptop, publisher: Site) -> None:
    copy = subscribe_team(laptop, publisher)

    assert f"{copy}: 1 fact, refreshed" in laptop.run(SHOP, "status")[1]
    assert copy not in laptop.run(DIARY, "status")[1]
    assert not find_subscription_check(laptop, copy).get("warning")

    publisher.stop_serving()
    laptop.acme.call(Subscribe(url=publisher.url, name="handbook"))

    assert "failing: cannot reach the source server" in laptop.run(SHOP, "status")[1]
    assert find_subscription_check(laptop, copy)["warning"]


def find_subscription_check(laptop: ConnectedLaptop, copy: str) -> dict:
    checks = json.loads(laptop.run(SHOP, "doctor", "--json")[1])["checks"]
    (check,) = (check for check in checks if copy in check["found"])
    return check


def test_key_sees_only_the_subscriptions_that_it_may_read(laptop: ConnectedLaptop, publisher: Site) -> None:
    copy = subscribe_team(laptop, publisher)

    def list_names(**fields: object) -> list[str]:
        key = laptop.acme.make_key(projects=["acme/*"], **fields)
        reply = httpx2.get(f"{laptop.acme.url}/v1/key", headers={"Authorization": f"Bearer {key}"})
        return [state["name"] for state in reply.raise_for_status().json()["subscriptions"]]

    assert list_names(name="ana", read_projects=[copy]) == [copy]
    assert list_names(name="ben") == []


def test_search_of_an_unconnected_copy_says_how_to_reach_it(laptop: ConnectedLaptop, publisher: Site) -> None:
    copy = subscribe_team(laptop, publisher)
    search = ["search", "logs", "--project", copy]

    output = laptop.run(SHOP, *search)[1]

    assert f"searched the project {copy} on this machine" in output
    assert "handbook" not in laptop.read_sent(laptop.acme)
    assert "cortex connect" not in laptop.run(DIARY, *search)[1]
    assert "cortex connect" not in laptop.run(SHOP, "search", "rockets", "--project", "acme/site")[1]
    assert "cortex connect" not in laptop.run(SHOP, "search", "rockets", "--project", "user")[1]
    laptop.ask(DIARY, "store", "Call the dentist")
    assert "cortex connect" not in laptop.run(SHOP, "search", "rockets", "--project", DIARY)[1]

    advised = shlex.split(output.split("`")[-2])[1:]
    assert laptop.run(SHOP, *advised, "--yes")[0] == 0
    assert RULE in laptop.run(SHOP, *search)[1]
