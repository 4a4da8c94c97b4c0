"""The dashboard on PostgreSQL. The servers are real processes, and requests alternate between them."""

import json
from itertools import cycle

import httpx2
import pytest
from test_postgres_server import TEXT, run_site

from cortex.server.postgres.dashboard import SIGNED_SESSION_SECONDS, SignedSessions
from postgres_servers import WAIT_SECONDS, needs_postgres
from suites import needs_package

pytestmark = [needs_package("psycopg"), needs_postgres]

USER = "maria7@example.com"


class Browser:
    """A browser behind a load balancer."""

    def __init__(self, site):
        self._addresses = cycle(str(client.base_url).rstrip("/") for client in site.clients)
        self.cookies = httpx2.Cookies()

    def send(self, method, path, origin=None, **fields):
        address = next(self._addresses)
        headers = {"origin": origin or address, "accept": "text/html"}
        with httpx2.Client(cookies=self.cookies, trust_env=False, timeout=WAIT_SECONDS) as client:
            response = client.request(method, address + path, headers=headers, data=fields or None)
            self.cookies = client.cookies
        return response

    def sign_in(self, key):
        assert self.send("POST", "/login", key=key).status_code == 303
        return self


@pytest.fixture(scope="module")
def site(postgres, tmp_path_factory):
    with run_site(postgres.create_database(), tmp_path_factory.mktemp("dashboard"), 2) as running:
        yield running


def test_admin_reads_exports_and_erases_a_user_without_logging_the_id(site):
    site.add(0, USER)
    site.add(0, "tom")
    reply = json.dumps({"facts": [{"text": "Cannot eat peanuts", "turn": "U1", "quote": TEXT}]})
    site.memory.for_user(USER).learn(lambda _prompt: reply)
    browser = Browser(site).sign_in(site.key)

    answers = [browser.send("POST", "/users", user=USER, action=one) for one in ("show", "export", "erase", "show")]

    assert [answer.status_code for answer in answers] == [200, 200, 200, 404]
    assert "Cannot eat peanuts" in answers[0].text
    assert f"{TEXT}</blockquote>" in answers[0].text
    assert TEXT in answers[1].text
    assert site.list_texts(USER) == []
    assert site.list_texts("tom") == [TEXT]
    assert "maria7" not in repr([answer.headers.raw for answer in answers])
    assert "maria7" not in "".join(client.get("/metrics").raise_for_status().text for client in site.clients)
    assert "maria7" not in (site.home.parent / "log").read_text()


def test_the_users_page_is_the_only_one(site):
    browser = Browser(site)
    assert browser.send("GET", "/").headers["location"] == "/users"
    assert browser.send("GET", "/users").headers["location"] == "/login"

    page = browser.sign_in(site.key).send("GET", "/users")

    assert "default-src 'none'" in page.headers["content-security-policy"]
    assert browser.send("GET", "/assets/pages.css").status_code == 200
    assert [browser.send("GET", path).status_code for path in ("/facts", "/ledger", "/keys")] == [404] * 3


@pytest.mark.parametrize("fields", [{"scopes": ["admin"], "projects": ["shop/*"]}])
def test_key_without_the_user_is_refused(site, fields):
    site.add(0, "eve")
    key = site.memory.create_key(name=f"limited-{len(fields)}", **fields)
    browser = Browser(site).sign_in(key.secret)

    answers = [browser.send("POST", "/users", user="eve", action=one) for one in ("show", "export", "erase")]

    assert [answer.status_code for answer in answers] == [403] * 3


def test_wrong_key_and_other_origin_are_refused(site):
    browser = Browser(site)

    assert browser.send("POST", "/login", key="ctx_wrong").status_code == 401
    assert browser.sign_in(site.key).send("POST", "/users", "http://127.0.0.1:1", user="eve").status_code == 403


def test_revoking_the_key_ends_the_session(site):
    key = site.memory.create_key(name="leaver", scopes=["admin"])
    browser = Browser(site).sign_in(key.secret)

    site.memory.revoke_key(id=key.id)

    assert browser.send("GET", "/users").status_code == 303


def test_session_expires_and_cannot_be_changed():
    now = [0.0]
    sessions = SignedSessions(b"seed", lambda: now[0])
    cookie = sessions.begin(b"digest")
    assert sessions.get_key_digest(cookie, present=True) == b"digest"

    for other in ("", "é", f"9{cookie}", SignedSessions(b"other").begin(b"digest")):
        assert sessions.get_key_digest(other, present=True) is None
    now[0] = SIGNED_SESSION_SECONDS
    assert sessions.get_key_digest(cookie, present=True) is None
