"""Views between this version and the last release that had no user routes."""

import asyncio
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import user_program

import cortex
from cortex.client import retries
from cortex.client.api import SyncCortex
from cortex.cluster.sync import round as sync_round
from cortex.cluster.sync.loop import SyncLoop
from cortex.ledger.exchange.messages import SyncMessage
from cortex.memory.replication import outgoing
from cortex.requests import CreateKey, ListUserFacts, SetHub, SyncHub
from earlier_releases import use_release
from nodes import Node

OLD_COMMIT = "7210cd63"


@pytest.fixture(scope="module")
def old_environment(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    folder = tmp_path_factory.mktemp("old")
    return os.environ | {
        **use_release(OLD_COMMIT),
        "CORTEX_HOME": str(folder / "home"),
        "CORTEX_EMBEDDER_KIND": "none",
        "CORTEX_RESIDENT": "off",
    }


@pytest.fixture(scope="module")
def old_server(old_environment: dict[str, str]) -> Iterator[tuple[str, str]]:
    with run_old_server(old_environment) as server:
        yield server


@contextmanager
def run_old_server(old_environment: dict[str, str]) -> Iterator[tuple[str, str]]:
    command = [sys.executable, "-m", "cortex"]
    key = json.loads(subprocess.check_output([*command, "init", "--json"], env=old_environment))["api_key"]
    with subprocess.Popen([*command, "serve", "--port=0"], env=old_environment, stdout=subprocess.PIPE) as server:
        assert server.stdout is not None
        try:
            yield server.stdout.readline().decode().strip(), key
        finally:
            server.terminate()


@pytest.fixture
def memory(old_server: tuple[str, str]) -> Iterator[SyncCortex]:
    url, key = old_server
    with cortex.open(url, key=key) as memory:
        yield memory


def test_view_works_with_an_old_server(memory: SyncCortex, prefix: str) -> None:
    # The server refuses the unknown route before it has read this long body.
    memory.for_user("bob", prefix).add([{"role": "assistant", "content": "a" + " " * 900_000 + "b"}] * 4)
    user_program.use_view(memory.for_user("ana", prefix))
    with pytest.raises(cortex.Forbidden):
        memory.for_user("ana", prefix).call(ListUserFacts(user="bob", prefix=prefix))


def test_old_server_refuses_new_features(memory: SyncCortex, prefix: str) -> None:
    ana = memory.for_user("ana", prefix)
    [message] = ana.add("I like tea").facts
    for attempt in (
        lambda: ana.erase(wait=False),
        lambda: ana.forget(message.id, wait=False),
        lambda: memory.forget(message.id, wait=False),
        lambda: ana.erase(thread="other"),
        lambda: ana.erase(meta={"agent_id": "a1"}),
        lambda: ana.erase(before="90d", keep_learned=True),
        lambda: ana.search("tea", thread="other"),
        ana.list_messages,
        ana.list_threads,
        memory.list_users,
    ):
        with pytest.raises(cortex.CortexError, match=r"older Cortex|version of Cortex"):
            attempt()
    assert len(ana.export()) == 1


def test_last_release_erases_nothing_by_meta(old_environment: dict[str, str], tmp_path: Path) -> None:
    """That server knows the routes for erasures, but not their field `meta`."""
    environment = old_environment | use_release("2f9b56ae") | {"CORTEX_HOME": str(tmp_path / "old")}
    with run_old_server(environment) as (url, key), cortex.open(url, key=key) as memory:
        ana = memory.for_user("ana")
        ana.add("I like tea")
        for attempt in (
            lambda: ana.erase(meta={"agent_id": "a1"}),
            lambda: ana.erase(thread="chat", meta={"agent_id": "a1"}),
            lambda: memory.forget_many(project=ana.project, thread="chat", meta={"agent_id": "a1"}, yes=True),
        ):
            with pytest.raises(cortex.Invalid, match="meta"):
                attempt()

        assert len(ana.export()) == 1


def test_erasure_of_a_user_passes_through_an_old_hub(old_server: tuple[str, str], tmp_path: Path) -> None:
    url, key = old_server
    export = tmp_path / "mem0.json"
    export.write_text('{"results": [{"id": "m1", "memory": "Likes tea", "user_id": "gone"}]}')
    with cortex.open(tmp_path / "first.db", home=tmp_path / "first", embedder_kind="none") as first:
        first.for_user("gone").erase()
        first.call(SetHub(url=url, key=key))
        assert first.call(SyncHub()).ok

    with cortex.open(tmp_path / "second.db", home=tmp_path / "second", embedder_kind="none") as second:
        second.call(SetHub(url=url, key=key))
        assert second.call(SyncHub()).ok

        assert second.import_files([str(export)], user_prefix="users").stored == 0
    with cortex.open(url, key=key) as hub:
        assert hub.verify().ok


def test_change_of_a_message_warns_that_an_old_server_keeps_learned_facts(memory: SyncCortex, prefix: str) -> None:
    ana = memory.for_user("ana", prefix)
    [message] = ana.add("I am allergic to cashews").facts

    assert "upgrade the server" in ana.revise(message.id, content="I am allergic to walnuts").notes[-1]
    assert "upgrade the server" in ana.retract(message.id).notes[-1]
    assert ana.retract(ana.store("Ana likes tea").id).notes == []


def test_old_client_works_with_this_server(old_environment: dict[str, str], shared_node: Node, prefix: str) -> None:
    command = [sys.executable, user_program.__file__, shared_node.url, shared_node.key, prefix]
    assert subprocess.check_output(command, env=old_environment, text=True).startswith(old_environment["PYTHONPATH"])


def test_kept_facts_are_not_sent_to_an_old_hub(old_server: tuple[str, str], tmp_path: Path) -> None:
    url, key = old_server
    reply = '{"facts": [{"text": "The user is Viennese.", "turn": "U1", "quote": "live in Vienna"}]}'
    with cortex.open(tmp_path / "memory.db", home=tmp_path, embedder_kind="none") as memory:
        ana = memory.for_user("ana")
        ana.add("I live in Vienna")
        ana.learn(lambda _: reply)
        ana.erase(before="now", keep_learned=True)
        memory.call(SetHub(url=url, key=key))

        with pytest.raises(cortex.Conflict, match="would erase the facts"):
            memory.call(SyncHub())

        assert [fact.content for fact in ana.export()] == ["The user is Viennese."]


def test_a_bound_device_adopts_an_erasure_from_an_old_hub(
    old_server: tuple[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    url, key = old_server
    monkeypatch.setattr(SyncLoop, "start", lambda _: None)
    send = sync_round.send_message

    async def send_and_disconnect(connection: Any, message: SyncMessage) -> SyncMessage:
        reply = await send(connection, message)
        if message.logs:
            raise cortex.Unavailable("disconnected")
        return reply

    with cortex.open(tmp_path / "lost.db", home=tmp_path / "lost", embedder_kind="none") as lost:
        (message,) = lost.for_user("eve").add("Hello").facts
        for number in range(12):
            lost.store(f"Note {number}", project="work")
        lost.for_user("eve").forget(message.id)
        lost.call(SetHub(url=url, key=key))
        with monkeypatch.context() as short:
            short.setattr(outgoing, "read_ranges", partial(outgoing.read_ranges, entries_max=10))
            short.setattr(sync_round, "send_message", send_and_disconnect)
            with pytest.raises(cortex.Unavailable, match="disconnected"):
                lost.call(SyncHub())
    with cortex.open(url, key=key) as hub:
        bound = hub.call(CreateKey(name="bound", scopes=["write"], agent="bot")).secret

    with cortex.open(tmp_path / "bot.db", home=tmp_path / "bot", embedder_kind="none", agent="bot") as device:
        device.store("An entry that is not sent yet", project="work")
        device.call(SetHub(url=url, key=bound))

        assert device.call(SyncHub()).ok


def test_retry_that_reaches_an_old_member_is_not_resent() -> None:
    responses = [(502, b""), (404, b"")]

    async def send() -> tuple[int, bytes]:
        return responses.pop(0)

    with pytest.raises(cortex.Unavailable, match="took effect"):
        asyncio.run(retries.send_with_retries(retries.refuse_older_member(send), retry_responses=True))
