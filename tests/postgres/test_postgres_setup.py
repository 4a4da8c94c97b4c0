"""Opening a PostgreSQL database: migrations, privileges, and the errors of a wrong set-up."""

import logging
import socket
import sys
import traceback
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote, urlsplit

import psycopg
import pytest

from cortex.errors import Conflict, Corrupt, Forbidden, Invalid, Unauthenticated, Unavailable
from cortex.integrations.frameworks.connection import AdapterConnection
from cortex.memory.embed.stub import WordEmbedder
from postgres_servers import PASSWORD, needs_postgres, run_sql, wait_for_sessions
from suites import needs_package

pytestmark = [needs_package("psycopg"), needs_postgres]


@pytest.fixture
def role(database_url):
    """The name of both the test's database and its owner."""
    return urlsplit(database_url).username


@pytest.fixture
def check_refusal(open_host, caplog):
    """A function that expects opening to fail without revealing the password."""
    for logger in (None, "psycopg"):
        caplog.set_level(logging.DEBUG, logger)

    def check(kind, message, *url, **options):
        with pytest.raises(kind, match=message) as caught:
            open_host(*url, **options)
        assert PASSWORD not in "".join(traceback.format_exception(caught.value))
        assert PASSWORD not in repr(caught.value)
        assert PASSWORD not in caplog.text

    return check


def check_semantic_search(memory, name="ana"):
    user = memory.for_user(name)
    user.store("Lives in Oslo")
    assert [hit.fact.content for hit in user.search("lives in Oslo", mode="semantic")] == ["Lives in Oslo"]


def test_hosts_that_start_together_migrate_once(database_url, role, open_host):
    run_sql(database_url, f"ALTER DATABASE {role} SET default_transaction_isolation = 'serializable'")
    with ThreadPoolExecutor(4) as threads, psycopg.connect(database_url) as blocker:
        blocker.execute("CREATE SCHEMA cortex")  # No host can finish until all have started.
        opening = [threads.submit(open_host) for _ in range(4)]
        wait_for_sessions(database_url, "wait_event_type = 'Lock'", 4)
        blocker.rollback()
    for number, host in enumerate(opening):
        check_semantic_search(host.result(), f"user {number}")
    assert run_sql(database_url, "SELECT count(*) FROM cortex.store") == [(1,)]


def test_failed_migration_changes_nothing(database_url, check_refusal):
    run_sql(database_url, "CREATE SCHEMA cortex CREATE TABLE pending (id integer)")
    check_refusal(Unavailable, '"pending" already exists')
    assert run_sql(database_url, "SELECT tablename FROM pg_tables WHERE schemaname = 'cortex'") == [("pending",)]


def test_incomplete_restore_is_refused(database_url, open_host, check_refusal):
    open_host()
    run_sql(database_url, "DROP TABLE cortex.vector")
    check_refusal(Corrupt, "lacks these tables: vector")


def test_owning_the_schema_is_enough(postgres, role, open_host, check_refusal):
    admin = postgres.make_url(role)
    run_sql(admin, f"ALTER DATABASE {role} OWNER TO postgres; REVOKE TEMPORARY ON DATABASE {role} FROM PUBLIC")
    check_refusal(Forbidden, "owner of a schema named `cortex`")
    run_sql(admin, f"CREATE SCHEMA cortex AUTHORIZATION {role}")
    check_semantic_search(open_host())


def test_pgvector_in_another_schema(postgres, role, open_host, check_refusal):
    admin = postgres.make_url(role)
    schema = '"Add-ons 100%"'
    run_sql(admin, f"CREATE SCHEMA {schema}; ALTER EXTENSION vector SET SCHEMA {schema}")
    check_refusal(Forbidden, "USAGE on pgvector's schema")
    run_sql(admin, f"GRANT USAGE ON SCHEMA {schema} TO {role}")
    check_semantic_search(open_host())


def test_missing_extension_needs_a_superuser(postgres, role, open_host, check_refusal):
    admin = postgres.make_url(role)
    run_sql(admin, "DROP EXTENSION vector")
    check_refusal(Unavailable, "lacks the extension pgvector.*CREATE EXTENSION vector")
    check_semantic_search(open_host(admin))


def test_other_model_or_signing_key_is_refused(open_host, check_refusal):
    check_semantic_search(open_host())
    check_refusal(Conflict, "model words-1/64, but this host uses other/64", embedder=WordEmbedder(name="other"))
    check_refusal(Conflict, "another signing key", signing_key="x" * 32)
    check_refusal(Invalid, "needs a signing key.*CORTEX_SIGNING_KEY", signing_key=None)
    check_refusal(Invalid, "fewer than 32 characters", signing_key="short")


def test_changed_or_newer_schema_is_refused(database_url, open_host, check_refusal):
    open_host()
    run_sql(database_url, "UPDATE cortex.migration SET sha256 = ''")
    check_refusal(Corrupt, "different version of the migration")
    run_sql(database_url, "INSERT INTO cortex.migration SELECT max(number) + 1, 'next', '' FROM cortex.migration")
    check_refusal(Unavailable, "newer Cortex.*upgrade Cortex")


def test_framework_adapters_say_that_they_need_sqlite(open_host):
    adapter = AdapterConnection(open_host(), allow_secret=False, erase=False)
    with pytest.raises(Invalid, match=r"framework adapters cannot use PostgreSQL.*SQLite"):
        adapter.run(adapter.find_current, "here", "key", "item")


def test_missing_extra_is_named(check_refusal, monkeypatch):
    for module in ("store", "connections"):
        monkeypatch.delitem(sys.modules, f"cortex.postgres.{module}", raising=False)
    monkeypatch.setitem(sys.modules, "psycopg", None)
    check_refusal(Unavailable, r"cannot use PostgreSQL.*\[postgres\]")


def test_failed_connection_names_the_cause(postgres, database_url, check_refusal):
    wrong = database_url.replace(PASSWORD, f"{PASSWORD}x")
    check_refusal(Unauthenticated, "password authentication failed", wrong)
    check_refusal(Unauthenticated, "no password", database_url.replace(f":{PASSWORD}", ""))
    check_refusal(Unavailable, 'database "absent" does not exist', postgres.make_url("absent"))
    check_refusal(Unavailable, "invalid sslmode", f"{database_url}?sslmode=always")
    with socket.socket() as stopped:
        stopped.bind(("127.0.0.1", 0))
        port = stopped.getsockname()[1]
        check_refusal(Unavailable, "Connection refused", database_url.replace(f":{postgres.port}/", f":{port}/"))
        with_standby = wrong.replace(f":{postgres.port}/", f":{postgres.port},127.0.0.1:{port}/")
        check_refusal(Unauthenticated, "password authentication failed", with_standby)


def test_malformed_url_is_refused(postgres, check_refusal):
    server = f"127.0.0.1:{postgres.port}"
    # Even if one of these were misread, it could reach only the test's server.
    for address in (
        f"ana:x@{server}/{PASSWORD}@{server}/db",
        f"{server}/{PASSWORD}@{server}/db",
        f"{server}\0{PASSWORD}@{server}/db",
        f"ana:{PASSWORD}%zz@{server}/db",
        f"ana:{PASSWORD}%ff@{server}/db",
        f"ana:{PASSWORD}\udcff@{server}/db",
        f"ana:{PASSWORD}@[{server}/db",
        f"127.0.0.1:{PASSWORD}/db",
        f"ana:{PASSWORD}@127.0.0..1:{postgres.port}/db",
        f"{server}/db?password=x&{PASSWORD}",
        f"{server}/db&password={PASSWORD}",
        f"ana:{PASSWORD}@{server}/db?pgbouncer=true",
    ):
        check_refusal(Invalid, "invalid PostgreSQL URL", f"postgresql://{address}")


def test_unknown_parameters_are_named(database_url, check_refusal):
    check_refusal(
        Invalid, "parameter `pgbouncer` or `schema`;", f"{database_url}?pgbouncer=true&sslmode=prefer&schema=public"
    )
    # This may be the rest of a password with `&` and `=`.
    check_refusal(Invalid, "^invalid PostgreSQL URL;", f"{database_url}?password=a&secret=b")


def test_mistyped_url_is_not_a_file_name(postgres, database_url, check_refusal, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    for location in (
        database_url.replace("://", "//"),
        f"jdbc:{database_url}",
        f'"{database_url}"',
        f"host=127.0.0.1 port={postgres.port} password={PASSWORD}",
    ):
        check_refusal(Invalid, "invalid PostgreSQL URL", location)


def test_awkward_password_works_and_stays_hidden(database_url, role, open_host, check_refusal, caplog):
    password = f"{PASSWORD} @/:?#%&='\"\\${{x}}é"
    url = database_url.replace(PASSWORD, quote(password, safe=""))
    check_refusal(Unauthenticated, "password authentication failed", url)
    run_sql(database_url, f"ALTER ROLE {role} PASSWORD $text${password}$text$")
    memory = open_host(url.replace("postgresql:", "postgresql+psycopg:"))
    check_semantic_search(memory)
    assert PASSWORD not in repr([memory, memory.for_user("ana")])
    assert "psycopg.pool" in caplog.text
    assert PASSWORD not in caplog.text
