"""The mirror on servers that fail, and its followers as processes."""

import logging
import os
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from surrealdb import Surreal
from surrealdb.data import cbor
from tests.cli import argv
from tests.deploy.mirrors import Mirror, wait_until
from tests.deploy.surreal_server import PASSWORD, SurrealServer

import cortex
import forked
from cortex.backup.mirror.writer import WRITE_BATCH
from cortex.memory.ops.facts.write import ForgetFact, NewFact, StoreFacts
from embedders import MemoryFactory
from memory_harness import Memory
from nodes import run_server
from suites import needs_package

pytestmark = needs_package("surrealdb")

COMMAND = (sys.executable, "-m", "cortex", "mirror")


@pytest.fixture
def server() -> Iterator[SurrealServer]:
    with closing(SurrealServer()) as server:
        yield server


def connect(db: Path, *servers: SurrealServer, **options: object) -> Mirror:
    urls = ",".join(server.url for server in servers)
    return Mirror(db, **{"surreal_url": urls, "surreal_user": "ann", "surreal_password": PASSWORD, **options})


def fail_batches(server: SurrealServer, *faults: str | None) -> None:
    remaining = iter(faults)
    server.fault = lambda text: next(remaining, None) if text == WRITE_BATCH else None


def count_batches(server: SurrealServer) -> int:
    return sum(text == WRITE_BATCH for text, _ in server.queries)


@pytest.mark.filterwarnings("ignore::DeprecationWarning")  # the SDK's use of websockets
def test_text_is_sent_as_a_parameter_and_the_official_client_reads_it(
    memory: Memory, server: SurrealServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    text = "ZanzibarTrust'⟩`\"; REMOVE TABLE fact; -- $writer"
    memory.store(text, meta={"entities": [text], text: 1})
    monkeypatch.setenv("no_proxy", "*")

    connect(memory.path, surreal_url=server.url.replace("ws", "http") + "/rpc", surreal_auth_level="database").run(
        "sync"
    )

    with Surreal(server.url) as client:
        client.signin({"username": "ann", "password": PASSWORD, "namespace": "cortex", "database": "memory"})
        client.use("cortex", "memory")
        assert client.query("SELECT VALUE content FROM fact").execute() == [[text]]
    assert server.sign_ins[1] == server.sign_ins[0]
    assert not any("zanzibar" in query.lower() for query, _ in server.queries)


def test_endpoints_rotate_and_a_failed_one_backs_off(memory: Memory, server: SurrealServer) -> None:
    memory.store("Billing uses PostgreSQL")
    with closing(SurrealServer(server.engine)) as second:
        mirror = connect(memory.path, server, second, surreal_retries=0)
        mirror.run("sync")
        assert [(len(one.queries), len(one.sign_ins)) for one in (server, second)] == [(3, 1), (2, 1)]
        server.fault = lambda _: "drop"

        mirror.run("rebuild")

        assert len(server.queries) == 4
        assert [state == "ok" for state in mirror.run("status")["endpoints"].values()] == [False, True]


@pytest.mark.parametrize("fault", ["drop", "lose", "junk", "expire"])
def test_a_failed_batch_is_sent_again(memory: Memory, server: SurrealServer, fault: str) -> None:
    memory.store("Billing uses PostgreSQL")
    fail_batches(server, fault)

    connect(memory.path, server).assert_equals_rebuilt()


def test_a_silent_server_times_out_and_shows_in_the_status(memory: Memory, server: SurrealServer) -> None:
    memory.store("one")
    server.fault = lambda _: "hang"
    mirror = connect(memory.path, server, surreal_timeout_ms=100, surreal_retries=1)

    error = mirror.fail("sync")
    status = mirror.run("status")

    assert error["kind"] == "unavailable"
    assert error["message"] in status["last_error"]
    assert status["up_to_date"] is False
    assert status["lag"]["facts"] == 1


def test_a_query_of_the_user_is_not_repeated(memory: Memory, server: SurrealServer) -> None:
    server.fault = lambda _: "lose"

    assert connect(memory.path, server).fail("query", "CREATE note")["kind"] == "unavailable"
    assert len(server.queries) == 1


def test_an_unconfirmed_or_late_batch_does_not_keep_a_forgotten_fact(memory: Memory, server: SurrealServer) -> None:
    fact = memory.store("Billing uses PostgreSQL")
    mirror = connect(memory.path, server, surreal_retries=0)
    fail_batches(server, "lose")
    mirror.fail("sync")
    late = cbor.encode({"id": "1", "method": "query", "params": server.queries[-1]})
    memory.call(ForgetFact(id=fact.id))

    mirror.run("sync")

    assert b"changed from elsewhere" in server.engine.execute(late)
    assert mirror.dump() == []


def test_two_memories_do_not_share_a_database(memory_factory: MemoryFactory, server: SurrealServer) -> None:
    first, second = (connect(memory_factory(name).path, server) for name in ("first.db", "second.db"))
    first.run("sync")
    first.query("CREATE customer:1")

    assert second.fail("sync")["kind"] == "conflict"
    second.run("rebuild")
    assert first.fail("sync")["kind"] == "conflict"
    assert second.query("SELECT VALUE id FROM customer") == ["customer:1"]


def test_a_password_is_never_shown(memory: Memory, server: SurrealServer, caplog: pytest.LogCaptureFixture) -> None:
    for name in ("cortex", "websockets.client"):
        caplog.set_level(logging.DEBUG, name)
    wrong = connect(memory.path, server, surreal_password="zanzibar")
    in_url = connect(memory.path, surreal_url=server.url.replace("//", "//ann:zanzibar@"))

    answers = [wrong.fail("sync"), in_url.fail("sync"), wrong.run("status")]

    assert [answer["kind"] for answer in answers[:2]] == ["unauthenticated", "invalid"]
    assert "zanzibar" not in f"{answers} {caplog.text}"
    assert "BINARY" not in caplog.text


def test_killed_sync_resumes(memory: Memory, server: SurrealServer) -> None:
    memory.call(StoreFacts(facts=[NewFact(content=f"note {number}") for number in range(260)]))
    mirror = connect(memory.path, server, surreal_timeout_ms=600_000)
    fail_batches(server, None, "hang")
    with forked.Popen([*COMMAND, "sync"], env=os.environ | mirror.variables) as process:
        try:
            wait_until(lambda: count_batches(server) == 2)
        finally:
            process.kill()

    assert mirror.run("sync")["written"] == 10
    assert len(mirror.list_contents()) == 260


@pytest.mark.soak
def test_the_embedded_engine_survives_being_killed(memory: Memory) -> None:
    def measure_log() -> int:
        return sum(file.stat().st_size for file in mirror.folder.rglob("*.wal"))

    mirror = Mirror(memory.path)
    for turn in range(4):
        memory.call(StoreFacts(facts=[NewFact(content=f"PayService{turn}x{n} uses Redis") for n in range(300)]))
        goal = measure_log() + 20_000
        with forked.Popen([*COMMAND, "follow"], env=os.environ | mirror.variables) as process:
            try:
                wait_until(lambda goal=goal: measure_log() > goal)
            finally:
                process.kill()

    mirror.assert_equals_rebuilt()


def test_a_follower_lets_queries_use_the_embedded_engine(memory: Memory) -> None:
    mirror = Mirror(memory.path)
    mirror.run("sync")
    with forked.Popen([*COMMAND, "follow"], env=os.environ | mirror.variables) as process:
        try:
            memory.store("one")
            wait_until(lambda: mirror.list_contents() == ["one"])
            memory.store("two")
            wait_until(lambda: mirror.list_contents() == ["one", "two"])
        finally:
            process.terminate()

    assert process.returncode == 0


def test_a_node_stores_while_its_mirror_is_down_and_catches_up(tmp_path: Path, server: SurrealServer) -> None:
    mirror = connect(tmp_path / "node" / ".cortex" / "cortex.db", server, surreal_retries=0)
    server.fault = lambda _: "drop"

    with run_server(tmp_path, **mirror.variables) as node, cortex.open(url=node.url, key=node.key) as client:
        wait_until(lambda: server.queries)
        client.store("one")
        server.fault = lambda _: None
        wait_until(lambda: mirror.run("status")["synced_at"])  # until then, the tables may be missing
        wait_until(lambda: mirror.list_contents() == ["one"])
        argv.drive(["store", "It runs on PostgreSQL", "--db", str(node.db)])
        wait_until(lambda: mirror.query("SELECT VALUE name FROM entity") == ["PostgreSQL"])
        assert mirror.run("status")["following"]

    assert not mirror.run("status")["following"]
