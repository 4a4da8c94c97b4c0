"""API keys expire by the clock, without any commit."""

import pytest

from cortex.errors import Conflict, Invalid, Unauthenticated
from cortex.requests import Diagnose, ListKeys
from cortex.server.authentication import Authenticator
from cortex.trust.ops.people.api_keys import hash_secret
from memory_harness import Clock, Memory
from web import Web


def test_an_expired_key_is_refused_also_for_a_cached_response(web: Web, memory: Memory, clock: Clock) -> None:
    secret = web.key(name="ci", scopes=["write"], expires="30s").secret
    memory.store("a heron")
    memory.hold_background()
    assert {web.ask("GET", "/v1/search?query=heron&mode=text", key=secret).status_code for _ in range(6)} == {200}

    clock.advance(seconds=30)

    for method, path in [("GET", "/v1/search?query=heron&mode=text"), ("POST", "/v1/sync")]:
        reply = web.ask(method, path, key=secret)
        assert reply.status_code == 401
        assert "expired at" in reply.text


def test_open_connections_and_sessions_lose_an_expired_key(web: Web, memory: Memory, clock: Clock) -> None:
    secret = web.key(name="ci", expires="90d").secret
    authenticator = Authenticator(memory.app)
    headers = {"authorization": f"Bearer {secret}"}
    clock.advance(days=89)
    assert authenticator.recheck(headers) is not None

    clock.advance(days=1)

    assert authenticator.recheck(headers) is None
    with pytest.raises(Unauthenticated, match="expired"):
        authenticator.readmit(hash_secret(secret))


@pytest.mark.parametrize("expires", ["", "90", "0d", "-1d", "soon", "2001-01-01", "2999-02-30"])
def test_a_bad_expiry_is_refused(web: Web, expires: str) -> None:
    with pytest.raises(Invalid, match="expiry"):
        web.key(name="ci", expires=expires)


def test_the_name_of_an_expired_key_is_free(web: Web, memory: Memory, clock: Clock) -> None:
    web.key(name="ci", expires="1h")
    with pytest.raises(Conflict):
        web.key(name="ci")
    clock.advance(hours=1)
    assert [key.expired for key in memory.call(ListKeys()).keys if key.name == "ci"] == [True]

    web.key(name="ci", expires="2999-01-31")

    listed = [key.expires_at for key in memory.call(ListKeys()).keys if key.name == "ci"]
    assert listed == ["2999-01-31T00:00:00.000000Z"]


def test_doctor_warns_two_weeks_ahead(web: Web, memory: Memory, clock: Clock) -> None:
    web.key(name="ci", expires="90d")
    seen = []
    for days in (75, 2, 13):
        clock.advance(days=days)
        [check] = [check for check in memory.call(Diagnose()).checks if check.name == "API keys"]
        seen.append((check.ok, "'ci' expires" in check.found, "'ci' expired" in check.found))

    assert seen == [(True, False, False), (False, True, False), (True, False, True)]
