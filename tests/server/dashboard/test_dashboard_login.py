"""Dashboard sign-in, permissions and session lifetime."""

import re

import pytest
from dashboard_client import Visitor

from cortex.admin.database_file import InitNode
from cortex.base import limits
from cortex.errors import RateLimited
from cortex.server.dashboard import sessions as dashboard_sessions
from cortex.server.dashboard.sessions import LoginAttempts, Sessions
from cortex.trust.ops.people.api_keys import RevokeKey
from cortex.trust.ops.votes.ballots import CastVote
from memory_harness import Memory

PAGES = ("/", "/search", "/graph", "/code", "/agents", "/ledger", "/server", "/cluster", "/conflicts", "/keys")
PAGES += ("/ledger/votes", "/ledger/checkpoints", "/users")


@pytest.mark.parametrize("page", PAGES)
def test_anonymous_visitor_is_redirected_to_login_and_back(memory: Memory, page: str) -> None:
    visitor = Visitor(memory)

    refused = visitor.get(page)
    shown = visitor.get(refused.headers["location"])
    wanted = re.search(r'name="next" value="([^"]*)"', shown.text)
    entered = visitor.post("/login", key=visitor.key(), next=wanted[1] if wanted else "")

    assert refused.status_code == 303
    assert page == entered.headers["location"]
    assert visitor.get(page).status_code == 200


def test_invalid_keys_are_refused_and_rate_limited(memory: Memory) -> None:
    visitor = Visitor(memory)

    answers = [
        visitor.post("/login", key=f"ctx_{number}").status_code
        for number in range(dashboard_sessions.LOGINS_FAILED_MAX + 1)
    ]
    also = visitor.post("/login", key=visitor.key())

    assert answers == [401] * dashboard_sessions.LOGINS_FAILED_MAX + [429]
    assert also.status_code == 429


def test_a_session_ends_with_its_key(visitor: Visitor) -> None:
    assert visitor.get("/").status_code == 200

    visitor.memory.call(RevokeKey(id="visitor"))

    assert visitor.get("/").status_code == 303


def test_signing_out_invalidates_the_cookie(visitor: Visitor) -> None:
    kept = dict(visitor.cookies)

    visitor.post("/logout")
    visitor.cookies = kept

    assert visitor.get("/").status_code == 303


def test_cookie_is_host_only_and_http_only(memory: Memory) -> None:
    plain = Visitor(memory)
    safe = Visitor(memory, host="https://localhost")

    over_http = plain.post("/login", key=plain.key(name="a")).headers["set-cookie"]
    over_tls = safe.post("/login", key=safe.key(name="b")).headers["set-cookie"]

    assert {"HttpOnly", "SameSite=strict", "Path=/"} <= set(over_http.split("; "))
    assert {"HttpOnly", "SameSite=strict", "Path=/", "Secure"} <= set(over_tls.split("; "))
    assert over_tls.startswith("__Host-")


@pytest.mark.parametrize("path", ["/login", "/logout", "/theme", "/ledger/verify", "/keys", "/keys/revoke"])
@pytest.mark.parametrize("origin", [None, "http://localhost:81", "https://example.org", "null"])
def test_cross_origin_form_is_refused(visitor: Visitor, path: str, origin: str | None) -> None:
    assert visitor.post(path, origin=origin).status_code == 403


@pytest.mark.parametrize(
    "wanted",
    ["//example.org", "https://example.org", "/\\example.org", "javascript:alert(1)", "/a\r\nx: y", "", "search"],
)
def test_login_is_not_an_open_redirect(memory: Memory, wanted: str) -> None:
    visitor = Visitor(memory)

    answer = visitor.post("/login", key=visitor.key(), next=wanted)

    assert answer.headers["location"] == "/"


def test_key_scope_applies_to_the_dashboard(memory: Memory) -> None:
    visitor = Visitor(memory).enter(scopes=["read"])

    assert visitor.get("/keys").status_code == 403
    assert visitor.post("/keys", name="mine", scope="admin").status_code == 403
    assert 'href="/keys"' not in visitor.get("/").text


def test_project_scoped_key_sees_no_other_projects(memory: Memory) -> None:
    memory.call(InitNode())
    hidden = memory.store("Salaries are paid on the 25th by Ann Lee", project="office", tags=["pay"])
    shown = memory.store("Parcels to Malta take nine days", project="shop")
    memory.call(CastVote(id=shown.id, vote=1, agent="auditor"))
    visitor = Visitor(memory).enter(projects=["shop*"])

    pages = ["/", "/search", "/search?q=salaries", "/graph", "/agents", "/ledger", "/server", f"/facts/{shown.id}"]
    texts = {page: visitor.get(page).text for page in pages}

    assert "Parcels to Malta" in texts["/"]
    for page, text in texts.items():
        assert not re.search(r"[Ss]alaries are|office|Ann Lee|#pay", text), page
    assert "per second" not in texts["/server"]
    assert visitor.get(f"/facts/{hidden.id}").status_code == 404
    assert visitor.get(f"/facts/{hidden.id}/proof.json").status_code == 404
    assert visitor.post("/ledger/verify").status_code == 403


def test_session_has_absolute_and_idle_timeouts() -> None:
    now = [0.0]
    sessions = Sessions(lambda: now[0])
    idle = sessions.begin(b"key")
    watched = sessions.begin(b"key")
    refreshing = sessions.begin(b"key")

    lasted = []
    while now[0] < limits.SESSION_SECONDS + 1:
        lasted.append(
            (sessions.get_key_digest(watched, present=True), sessions.get_key_digest(refreshing, present=False))
        )
        now[0] += dashboard_sessions.SESSION_IDLE_SECONDS / 2

    assert lasted[0] == (b"key", b"key")
    assert lasted[3] == (b"key", None)
    assert sessions.get_key_digest(idle, present=True) is None
    assert sessions.get_key_digest(watched, present=True) is None


def test_session_limit_evicts_the_oldest() -> None:
    sessions = Sessions()

    cookies = [sessions.begin(b"key") for _ in range(dashboard_sessions.SESSIONS_MAX + 1)]

    assert sessions.get_key_digest(cookies[0], present=True) is None
    assert sessions.get_key_digest(cookies[1], present=True) == b"key"


def test_login_lockout_ends_after_a_minute() -> None:
    now = [0.0]
    attempts = LoginAttempts(lambda: now[0])
    for _ in range(dashboard_sessions.LOGINS_FAILED_MAX):
        attempts.check("here")
        attempts.record_failure("here")

    with pytest.raises(RateLimited):
        attempts.check("here")

    attempts.check("elsewhere")
    now[0] += dashboard_sessions.LOGINS_FAILED_SECONDS
    attempts.check("here")
