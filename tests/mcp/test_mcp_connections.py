"""Network connections are limited in number, by idle time, and by their API key."""

import asyncio

import pytest

from cortex.errors import Unauthenticated, Unavailable
from cortex.mcp.transports import authentication
from cortex.mcp.transports.authentication import IncomingMessage, OpenConnection, OpenConnections


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(authentication, "MCP_KEY_CHECK_SECONDS", 0.001)


def test_only_idle_connections_are_closed() -> None:
    async def run() -> tuple[bool, bool]:
        connections = OpenConnections(lambda _incoming: True)
        unused = asyncio.Event()
        used = asyncio.Event()
        with connections.begin(IncomingMessage({}), used.set, idle_seconds=0):
            connections.begin(IncomingMessage({}), unused.set, idle_seconds=0)
            async with asyncio.timeout(60):
                await unused.wait()
            return unused.is_set(), used.is_set()

    assert asyncio.run(run()) == (True, False)


def test_revoked_key_closes_the_connection_but_a_failed_lookup_does_not() -> None:
    def still_valid(incoming: IncomingMessage) -> bool:
        if incoming.key == "revoked":
            raise Unauthenticated("it was revoked")
        raise Unavailable("the file is busy")

    async def run() -> tuple[bool, bool]:
        connections = OpenConnections(still_valid)
        revoked = asyncio.Event()
        other = asyncio.Event()
        connections.begin(IncomingMessage({}, "other"), other.set)
        connections.begin(IncomingMessage({}, "revoked"), revoked.set)
        async with asyncio.timeout(60):
            await revoked.wait()
        return revoked.is_set(), other.is_set()

    assert asyncio.run(run()) == (True, False)


def test_one_key_cannot_exhaust_the_connections(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(authentication, "MCP_SESSIONS_MAX", 4)
    ended: list[str] = []

    async def run() -> None:
        connections = OpenConnections(lambda _incoming: True)

        def begin(name: str, key: str) -> OpenConnection:
            def end() -> None:
                ended.append(name)
                connection.leave()

            connection = connections.begin(IncomingMessage({}, key), end, idle_seconds=60)
            return connection

        begin("quiet", "quiet")
        with begin("used", "greedy"):
            for name in ("first", "second", "third", "fourth"):
                begin(name, "greedy")
            begin("welcome", "other")

    asyncio.run(run())

    assert ended == ["first", "second", "third"]


def test_connections_are_limited_and_refused_after_shutdown(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(authentication, "MCP_SESSIONS_MAX", 2)

    async def run() -> None:
        connections = OpenConnections(lambda _incoming: True)
        first = connections.begin(IncomingMessage({}), lambda: None)
        connections.begin(IncomingMessage({}), lambda: None)
        with pytest.raises(Unavailable, match=r"too many open sessions \(the limit is 2\)"):
            connections.begin(IncomingMessage({}), lambda: None)
        first.leave()
        connections.begin(IncomingMessage({}), lambda: None)
        connections.end_all()
        with pytest.raises(Unavailable, match="shutting down"):
            connections.begin(IncomingMessage({}), lambda: None)

    asyncio.run(run())
