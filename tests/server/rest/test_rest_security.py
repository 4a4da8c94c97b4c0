"""Every route refuses a missing or wrong API key."""

import logging

import pytest

from cortex.dispatch.catalog import OPERATIONS
from cortex.ops.permissions import SCOPES
from cortex.server.rest.routes import HttpRoute, build_routes
from cortex.trust.ops.people import api_key_cache
from web import Web

ROUTES = [route for route in build_routes(OPERATIONS) if route.path.startswith("/v1/")]


def path_of(route: HttpRoute) -> str:
    return route.path.replace("{", "").replace("}", "")


def test_no_route_answers_without_a_valid_key(web: Web) -> None:
    revoked = web.key(name="revoked", scopes=["admin"])
    assert web.ask("GET", "/v1/projects", key=revoked.secret).is_success
    web.ask("DELETE", f"/v1/keys/{revoked.id}")

    for route in ROUTES:
        for key in (None, "ctx_wrong", revoked.secret, revoked.secret[:-1], f"{web.secret} x"):
            answer = web.ask(route.method, path_of(route), key=key, json=None if route.method == "GET" else {})

            assert answer.status_code == 401, (route.path, key)
            assert answer.json()["kind"] == "unauthenticated", (route.path, key)
            assert answer.headers["www-authenticate"].startswith("Bearer")


@pytest.mark.parametrize("scope", ["read", "write"])
def test_no_route_does_more_than_the_keys_scope(web: Web, scope: str) -> None:
    key = web.key(name=scope, scopes=[scope]).secret
    beyond = [route for route in ROUTES if SCOPES.index(route.operation.scope) > SCOPES.index(scope)]

    for route in beyond:
        answer = web.ask(route.method, path_of(route), key=key, json=None if route.method == "GET" else {})

        assert answer.status_code == 403, route.path
        assert answer.json()["kind"] == "forbidden", route.path
    assert beyond


def test_a_key_is_looked_up_by_its_digest_alone(web: Web, monkeypatch: pytest.MonkeyPatch) -> None:
    """Timing can reveal at most a prefix of the digest, from which no key can be derived."""
    looked_up = []
    read = api_key_cache._read_access
    monkeypatch.setattr(api_key_cache, "_read_access", lambda tx, hashed: looked_up.append(hashed) or read(tx, hashed))

    web.ask("GET", "/v1/projects", key="ctx_guess")

    assert [len(hashed) for hashed in looked_up] == [32]
    assert b"ctx_guess" not in b"".join(looked_up)


def test_client_input_cannot_forge_log_lines(web: Web, caplog: pytest.LogCaptureFixture) -> None:
    forged = "x%0a2026-01-01T00:00:00Z error cortex forged"

    with caplog.at_level(logging.DEBUG, logger="cortex"):
        web.ask("GET", f"/v1/{forged}", headers={"user-agent": forged, "x-request-id": "a b\x0bforged"})
        web.ask("FORGED", "/v1/facts")
        web.ask("GET", f"/v1/facts/{forged}")

    assert len(caplog.records) >= 3
    assert "forged" not in caplog.text.lower()


@pytest.mark.parametrize("path", ["/v1/facts/..%2f..%2fetc%2fpasswd", "/v1/facts/%2e%2e", "//v1/facts"])
def test_path_traversal_is_refused(web: Web, path: str) -> None:
    assert web.ask("GET", path).status_code in {400, 404}


def test_inaccessible_and_missing_facts_look_the_same(web: Web) -> None:
    hidden = web.memory.store("The merger is called Aurora", project="board").id
    key = web.key(name="limited", scopes=["write"], projects=["work"]).secret

    answers = [
        web.ask(method, path, key=key, json=body).json()["detail"].replace(found, "ID")
        for method, tail, body in (("GET", "", None), ("DELETE", "", None), ("GET", "/history", None))
        for found in (hidden, f"{hidden[:-4]}0000")
        for path in [f"/v1/facts/{found}{tail}"]
    ]

    assert len(set(answers)) == 1
