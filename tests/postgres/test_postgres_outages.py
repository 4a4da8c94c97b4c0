"""Hosts behind a pooler, during a restart of PostgreSQL, and next to a frozen host."""

import logging
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from urllib.parse import urlsplit

import psycopg
import pytest

import cortex
from child_process import Child
from cortex.errors import Unauthenticated, Unavailable
from cortex.memory.embed.stub import WordEmbedder
from cortex.postgres import connections, schema, transactions
from postgres_servers import (
    PASSWORD,
    SIGNING_KEY,
    make_server,
    needs_postgres,
    run_pgbouncer,
    run_sql,
    wait_for_sessions,
    wait_until,
)
from suites import needs_package, needs_program

pytestmark = [needs_package("psycopg"), needs_postgres]


def list_texts(user):
    return [message.content for message in user.list_messages().messages]


@needs_program("pgbouncer", "make postgres")
def test_hosts_share_a_transaction_pooler(database_url, open_host, tmp_path):
    with run_pgbouncer(database_url, tmp_path) as url, ThreadPoolExecutor(3) as threads:

        def chat(host):
            with open_host(url) as memory:
                user = memory.for_user("ana")
                for turn in range(7):  # By default, psycopg would prepare a statement after five uses.
                    user.add(f"Host {host} sends turn {turn}")
                    assert user.search("sends turn", mode="semantic")

        list(threads.map(chat, range(3)))
        user = open_host(url).for_user("ana")
        assert user.erase().facts == 21
        assert user.verify().ok
        with pytest.raises(Unauthenticated):
            open_host(url.replace(PASSWORD, "wrong"))


def test_restart_between_calls_goes_unnoticed(postgres, open_host):
    writer, reader, lister = (open_host() for _ in range(3))
    for memory in (writer, reader, lister):
        memory.for_user("ana").add({"id": "1", "role": "user", "content": "before"})
    postgres.stop("fast")
    postgres.start()
    writer.for_user("ana").add("after")
    assert list_texts(reader.for_user("ana")) == ["before", "after"]
    assert len(lister.list_users().users) == 1


def test_write_outlasts_a_crash(postgres, database_url, open_host, monkeypatch, caplog):
    monkeypatch.setattr(connections, "CONNECT_SECONDS", 30)
    user = open_host().for_user("ana")
    with ThreadPoolExecutor(1) as threads, closing(psycopg.connect(database_url)) as blocker:
        blocker.execute("LOCK cortex.entry IN SHARE MODE")
        adding = threads.submit(user.add, "during")
        wait_for_sessions(database_url, "wait_event_type = 'Lock'")
        postgres.stop()
        try:
            # Wait until the pool has given up on both the lost connection and the one that the write asked for.
            wait_until(lambda: caplog.text.count("reconnection attempt") >= 2)
        finally:
            postgres.start()
        adding.result()
    assert list_texts(user) == ["during"]
    assert user.verify().ok


def test_outage_is_reported_as_temporary(postgres, open_host, monkeypatch, caplog):
    caplog.set_level(logging.DEBUG, "psycopg")
    user = open_host().for_user("ana")
    user.add("before")
    postgres.stop()
    try:
        with monkeypatch.context() as patch:
            patch.setattr(connections, "CONNECT_SECONDS", 0)
            with pytest.raises(Unavailable, match="cannot get a connection") as caught:
                user.add("during")
    finally:
        postgres.start()
    assert caught.value.retry_after_ms
    assert PASSWORD not in f"{caught.value} {caplog.text}"
    assert list_texts(user) == ["before"]


def reconfigure(postgres, url, statement):
    """Run a statement about the test's database or role, and end its sessions."""
    name = urlsplit(url).username
    run_sql(postgres.make_url(), statement.format(name))
    run_sql(
        postgres.make_url(), "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename = %s", name
    )


def check_read_only_period(postgres, url, open_host):
    user = open_host(url).for_user("ana")
    user.add("Lives in Oslo")
    assert user.search("Oslo", mode="semantic")
    open_host(url, embedder=None, embedder_kind="none").for_user("bo").add("Lives in Rome")
    reconfigure(postgres, url, "ALTER DATABASE {} SET default_transaction_read_only = on")

    assert user.search("Oslo", mode="semantic")
    with pytest.raises(Unavailable, match="PostgreSQL is read-only"):
        user.add("during")
    assert list_texts(user) == ["Lives in Oslo"]
    new_host = open_host(url)
    assert new_host.for_user("bo").search("Rome")  # although its text cannot be embedded
    assert len(new_host.list_users().users) == 2

    reconfigure(postgres, url, "ALTER DATABASE {} RESET default_transaction_read_only")
    assert user.add("after").facts


def test_reads_continue_while_read_only(postgres, database_url, open_host):
    check_read_only_period(postgres, database_url, open_host)


@needs_program("pgbouncer", "make postgres")
def test_reads_continue_behind_a_pooler(postgres, database_url, open_host, tmp_path):
    with run_pgbouncer(database_url, tmp_path) as url:
        check_read_only_period(postgres, url, open_host)


def test_writable_host_is_preferred(postgres, database_url, open_host):
    name = urlsplit(database_url).username
    with make_server() as fenced:
        fenced.initialize()
        fenced.start()
        run_sql(fenced.make_url(), f"CREATE ROLE {name} LOGIN PASSWORD '{PASSWORD}'")
        run_sql(fenced.make_url(), f"CREATE DATABASE {name}")
        run_sql(fenced.make_url(), f"ALTER DATABASE {name} SET default_transaction_read_only = on")
        both = database_url.replace("@", f"@127.0.0.1:{fenced.port},")
        assert open_host(both).for_user("ana").add("stored").facts


@pytest.mark.parametrize(
    ("statement", "cause"),
    [
        ("ALTER ROLE {} PASSWORD 'changed'", "password authentication failed"),
        ("ALTER ROLE {} CONNECTION LIMIT 0", "too many connections"),
    ],
)
def test_refused_connection_names_the_cause(postgres, database_url, open_host, monkeypatch, statement, cause):
    memory = open_host()
    reconfigure(postgres, database_url, statement)
    monkeypatch.setattr(connections, "CONNECT_SECONDS", 0)
    errors = []

    def has_cause():
        with pytest.raises(Unavailable) as caught:
            memory.list_users()
        errors.append(str(caught.value))
        return f"({cause})" in errors[-1]

    wait_until(has_cause)
    assert PASSWORD not in "".join(errors)
    assert urlsplit(database_url).username not in "".join(errors)


def test_unresolved_host_is_not_named_to_clients(monkeypatch):
    def fail_lookup(*_, **__):
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(socket, "getaddrinfo", fail_lookup)
    with closing(connections.Connections("postgresql://ana@db.invalid/shop")) as pool:
        with pytest.raises(Unavailable, match=r"db\.invalid"):
            pool.connect()

        assert "failed to resolve host" in pool.describe_refusal()
        assert "db.invalid" not in pool.describe_refusal()


def test_interrupted_commit_is_not_repeated(database_url, open_host):
    user = open_host().for_user("ana")
    run_sql(
        database_url,
        "CREATE FUNCTION disconnect() RETURNS trigger LANGUAGE plpgsql"
        " AS 'BEGIN PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(60); END';"
        " CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON cortex.revision INITIALLY DEFERRED"
        " FOR EACH ROW WHEN (NEW.content ~ 'lost') EXECUTE FUNCTION disconnect()",
    )
    with pytest.raises(Unavailable, match="outcome unknown"):
        user.add("lost")
    user.add("stored")
    assert list_texts(user) == ["stored"]


def run_freezing_host(url, statement):
    """Add a message with short time limits, and stop this process once after it has sent `statement`."""
    execute = psycopg.Connection.execute
    patch = pytest.MonkeyPatch()

    def execute_and_freeze(connection, query, *arguments, **options):
        cursor = execute(connection, query, *arguments, **options)
        if query.startswith(statement):
            patch.undo()
            print("frozen", flush=True)
            signal.raise_signal(signal.SIGSTOP)
        return cursor

    patch.setattr(psycopg.Connection, "execute", execute_and_freeze)
    if "advisory" in statement:
        patch.setattr(schema, "SETUP_HOLD_SECONDS", 2)
    patch.setattr(transactions, "LOCK_HOLD_SECONDS", 2)
    patch.setattr(transactions, "USER_WAIT_SECONDS", 1)
    with cortex.open(url, signing_key=SIGNING_KEY, embedder=WordEmbedder()) as memory:
        memory.for_user("ana").add("thawed")


@contextmanager
def freeze_host(url, statement):
    host = Child(run_freezing_host, url, statement)
    try:
        assert host.output.readline() == b"frozen\n"
        yield host
    finally:
        host.kill()
        host.output.close()


@pytest.mark.parametrize("statement", ["INSERT INTO cortex.chain", "UPDATE cortex.chain"], ids=["idle", "saving"])
def test_frozen_host_loses_the_users_lock(database_url, open_host, statement):
    user = open_host().for_user("ana")
    with freeze_host(database_url, statement) as host:
        user.add("meanwhile")
        host.kill(signal.SIGCONT)
        code, output = host.wait()
    assert code == 0, output
    assert list_texts(user) == ["meanwhile", "thawed"]
    assert user.verify().ok


def test_slow_migration_is_reported(database_url, open_host, monkeypatch):
    with ThreadPoolExecutor(1) as threads, closing(psycopg.connect(database_url)) as blocker:
        blocker.execute("CREATE SCHEMA cortex")
        threads.submit(open_host)
        wait_for_sessions(database_url, "wait_event_type = 'Lock'")
        monkeypatch.setattr(schema, "SETUP_WAIT_SECONDS", 1)
        with pytest.raises(Unavailable, match="another host is still migrating"):
            open_host()


def test_frozen_host_does_not_keep_others_from_starting(database_url, open_host):
    with freeze_host(database_url, "SELECT pg_advisory_xact_lock"):
        assert open_host().for_user("ana").add("meanwhile").facts
