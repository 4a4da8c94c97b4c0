"""The expiry and scope of the API key used to sign in."""

from dashboard_client import Visitor

from cortex.requests import ListKeys
from memory_harness import Clock, Memory


def test_a_write_key_cannot_revoke_a_key(memory: Memory) -> None:
    visitor = Visitor(memory).enter(scopes=["write"])
    [key] = memory.call(ListKeys()).keys

    assert visitor.post("/keys/revoke", id=key.id).status_code == 403
    assert [one.id for one in memory.call(ListKeys()).keys] == [key.id]


def test_a_sign_in_ends_when_its_key_expires(memory: Memory, clock: Clock) -> None:
    visitor = Visitor(memory).enter(expires="30s")
    assert visitor.get("/keys").status_code == 200

    clock.advance(seconds=30)

    assert visitor.get("/keys").headers["location"].startswith("/login")
