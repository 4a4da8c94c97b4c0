"""The link and the session of `cortex ui`, without a network and with a clock that the tests set."""

from typing import Any

import pytest
from dashboard_client import Elements, Visitor

from cortex.requests import CreateKey
from cortex.server.dashboard.link_login import IDLE_MINUTES, LINK_MINUTES, LinkLogin
from cortex.server.dashboard.load_samples import LoadSampler
from cortex.server.dashboard.routes import DashboardRoutes
from memory_harness import Memory


class Local:
    """A dashboard under a random name, and a browser that has its link."""

    def __init__(self, memory: Memory, port: int = 4000) -> None:
        self.memory = memory
        self.minutes = 0.0
        self.login = LinkLogin(memory.app, port, checks_user=False, clock=lambda: 60 * self.minutes)
        self.link = self.login.link
        self._routes: Any = DashboardRoutes(memory.app, self.login, LoadSampler(memory.app.context.database))
        self.browser = self.open_browser()

    def open_browser(self) -> Visitor:
        return Visitor(self.memory, host=self.link.partition("/login")[0], dashboard=self._routes)

    def enter(self) -> Visitor:
        assert self.browser.get(self.link).status_code == 303
        return self.browser


@pytest.fixture
def local(memory: Memory) -> Local:
    return Local(memory)


def test_the_link_works_once(local: Local) -> None:
    first = local.browser.get(local.link)
    other = local.open_browser()
    second = other.get(local.link)

    assert first.headers["location"] == "/"
    assert {"HttpOnly", "SameSite=strict"} <= set(first.headers["set-cookie"].split("; "))
    assert "no-referrer" == first.headers["referrer-policy"] == second.headers["referrer-policy"]
    assert local.browser.get("/").status_code == 200
    assert second.status_code == 401
    assert "Run cortex ui in a terminal" in Elements(second.text).text
    assert "Run cortex ui in a terminal" in Elements(other.get("/", follow_redirects=True).text).text


def test_the_signed_in_browser_may_open_the_link_again(local: Local) -> None:
    again = local.enter().get(local.link)

    assert again.headers["location"] == "/"
    assert "set-cookie" not in again.headers


def test_the_link_expires(local: Local) -> None:
    local.minutes = LINK_MINUTES

    assert local.browser.get(local.link).status_code == 401
    assert local.login.ending == "unused"


@pytest.mark.parametrize("token", ["", "x", "é%00", "A" * 43])
def test_a_wrong_token_does_not_use_up_the_link(local: Local, token: str) -> None:
    assert local.browser.get(f"/login?token={token}").status_code == 401
    assert local.enter().get("/").status_code == 200


@pytest.mark.parametrize(
    ("method", "headers"),
    [
        ("HEAD", {}),
        ("GET", {"sec-purpose": "prefetch;prerender"}),
        ("GET", {"x-purpose": "preview"}),
        ("GET", {"sec-fetch-dest": "image"}),
    ],
)
def test_a_prefetch_does_not_use_up_the_link(local: Local, method: str, headers: dict[str, str]) -> None:
    early = local.browser.ask(method, local.link, headers=headers)

    assert "set-cookie" not in early.headers
    assert local.enter().get("/").status_code == 200


@pytest.mark.parametrize("host", ["127.0.0.1:4000", "localhost:4000", "rebound.example:4000", "x.localhost:4000", ""])
def test_unknown_host_is_refused_without_revealing_the_right_one(local: Local, host: str) -> None:
    refused = local.browser.get(local.link, headers={"host": host})

    assert refused.status_code == 421
    assert ".localhost" not in refused.text
    assert local.enter().get("/", headers={"host": host}).status_code == 421


@pytest.mark.parametrize("site", ["same-site", "cross-site"])
def test_another_page_cannot_load_a_page_with_the_cookie(local: Local, site: str) -> None:
    assert local.enter().get("/search", headers={"sec-fetch-site": site}).status_code == 403


def test_a_form_from_another_port_is_refused(local: Local) -> None:
    browser = local.enter()
    origin = browser.host.replace(":4000", ":4001")

    assert browser.post("/keys", origin=origin, name="mine", scope="admin").status_code == 403
    assert browser.post("/logout", origin=origin).status_code == 403
    assert local.login.ending is None


def test_an_api_key_does_not_sign_in(local: Local) -> None:
    assert local.browser.post("/login", key=local.browser.key()).status_code == 403
    assert local.browser.get("/").status_code == 303


def test_only_a_person_keeps_the_session_alive(local: Local) -> None:
    browser = local.enter()

    local.minutes = IDLE_MINUTES - 1
    browser.get("/")
    local.minutes += IDLE_MINUTES - 1
    assert browser.get("/", headers={"cortex-refresh": "1"}).status_code == 200
    local.open_browser().get("/")
    local.minutes += 1

    assert local.login.ending == "idle"
    assert browser.get("/").status_code == 303


def test_only_the_session_can_sign_out(local: Local) -> None:
    browser = local.enter()
    cookies = dict(browser.cookies)

    assert local.open_browser().post("/logout").status_code == 401
    assert browser.get("/").status_code == 200
    assert "dashboard has stopped" in browser.post("/logout").text
    browser.cookies = cookies
    assert browser.get("/").status_code == 303


def test_every_page_copes_with_a_private_fact(local: Local) -> None:
    fact = local.memory.store("My test account is <b>ana-dev</b>", private=True)
    browser = local.enter()

    for path in ("/", "/facts", "/search?q=account", f"/facts/{fact.id}"):
        assert "My test account is <b>ana-dev</b>" in Elements(browser.get(path).text).text, path
    for path in ("/review", "/activity", "/graph", "/agents", "/ledger", "/server", "/cluster", "/conflicts", "/keys"):
        assert browser.get(path).status_code == 200, path
    assert "ana-dev" not in Visitor(local.memory).enter().get("/").text


def test_the_owner_sees_keys_in_the_menu_from_the_first_key_on(local: Local) -> None:
    browser = local.enter()
    assert 'href="/keys"' not in browser.get("/").text

    local.memory.call(CreateKey(name="laptop", scopes=["read"]))

    assert 'href="/keys"' in browser.get("/").text
