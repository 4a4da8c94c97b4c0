"""A member acknowledges a change after a peer has it, and keeps accepting changes when no peer responds."""

import asyncio
import socket

import pytest
from sites import wait_for

from cortex.requests import RetractFact
from cortex.sync.rounds import loop as rounds_loop
from cortex.sync.rounds.peer import Peer


@pytest.fixture
def silent_peer():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield Peer("silent", f"http://127.0.0.1:{listener.getsockname()[1]}")


def connect(site, *peers):
    loop = rounds_loop.MemberLoop(site.app.context, "first", lambda: peers)
    site.app.context.sync.attach(loop)
    loop.start()
    wait_for(lambda: len(loop.list_peer_states()) == len(peers))
    return site


def test_a_peer_has_each_acknowledged_change(sites, silent_peer, monkeypatch):
    monkeypatch.setattr(rounds_loop, "COPY_SECONDS", 120)
    second = sites("second").serve()
    first = connect(sites("first"), silent_peer, Peer("second", second.url, key=second.make_key(scopes=["admin"])))

    fact = first.store("The pump runs at dawn")
    assert second.texts() == ["The pump runs at dawn"]

    first.call(RetractFact(id=fact.id))
    assert second.texts() == []


def test_only_the_first_write_waits_for_a_silent_peer(sites, silent_peer, monkeypatch, caplog):
    monkeypatch.setattr(rounds_loop, "COPY_SECONDS", 0.05)
    first = connect(sites("first"), silent_peer)
    monkeypatch.setattr(rounds_loop.logger, "handlers", [caplog.handler])
    monkeypatch.setattr(rounds_loop.logger, "propagate", False)

    first.store("one")
    first.store("two")

    assert first.texts() == ["one", "two"]
    assert caplog.text.count("write_not_copied") == 1


def test_each_period_without_copies_is_logged_once(sites, monkeypatch, caplog):
    monkeypatch.setattr(rounds_loop, "COPY_SECONDS", 120)
    second = sites("second").serve()
    working = Peer("second", second.url, key=second.make_key(scopes=["admin"]))
    refusing = Peer("second", second.url, key="ctx_revoked")
    first = sites("first")
    peers = []
    loop = rounds_loop.MemberLoop(first.app.context, "first", lambda: peers)
    first.app.context.sync.attach(loop)
    monkeypatch.setattr(rounds_loop.logger, "handlers", [caplog.handler])
    monkeypatch.setattr(rounds_loop.logger, "propagate", False)

    warnings = []
    for number, current in enumerate([[], [refusing], [refusing], [working], [refusing]]):
        peers[:] = current
        asyncio.run(loop.sync_now())
        first.store(f"fact {number}")
        warnings.append(caplog.text.count("write_not_copied"))

    assert warnings == [0, 1, 1, 1, 2]
