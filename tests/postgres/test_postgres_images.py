"""The image cache is not in the write-ahead log, so a server may lose it. Also the upgrade from format 2."""

import os
import subprocess
import sys

import pytest

from cortex.postgres import loading
from earlier_releases import use_release
from postgres_servers import INSTALLATION, SIGNING_KEY, make_server, needs_postgres, run_sql
from suites import needs_package

pytestmark = [needs_package("psycopg"), needs_postgres]

CHAT = [f"The zebra has {number} stripes" for number in range(loading.IMAGE_REVISIONS_MIN + 2)]
SECRET = "My secret is quokkafever"
IS_LOGGED = "SELECT relpersistence = 'p' FROM pg_class WHERE oid = 'cortex.image'::regclass"
OLD_HOST = """
import sys
import cortex
from cortex.retrieval.embed.stub import WordEmbedder

memory = cortex.open(sys.argv[1], embedder=WordEmbedder())
print(flush=True)
for line in sys.stdin:
    try:
        exec(line)
    except cortex.Unavailable as error:
        print(error.message, end="")
    assert memory._lifetime.postgres.indexer.wait_until_idle(60)
    print(flush=True)
memory.close()
"""


@pytest.fixture
def primary():
    with make_server() as server:
        server.initialize()
        server.start()
        yield server


@pytest.fixture
def run_on_old_host(request, database_url, tmp_path):
    """Runs a statement and returns its error, in a release that has set up the database. By default it has format 2."""
    release = use_release(getattr(request, "param", "2f9b56ae"))
    variables = release | {"CORTEX_SIGNING_KEY": SIGNING_KEY, "CORTEX_HOME": str(tmp_path / "old")}
    command = [sys.executable, "-c", OLD_HOST, database_url]
    with subprocess.Popen(
        command, env=os.environ | variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as host:

        def run(statement):
            print(statement, file=host.stdin, flush=True)
            return host.stdout.readline()

        assert host.stdout.readline() == "\n"
        yield run


def count_images(url):
    return run_sql(url, "SELECT count(*) FROM cortex.image")[0][0]


def close_when_idle(memory):
    assert memory._lifetime.postgres.indexer.wait_until_idle(60)
    memory.close()


def add_chat(memory):
    """Store enough messages for an image, and return the id of the secret one."""
    secret = memory.for_user("ana").add([SECRET, *CHAT]).facts[0]
    close_when_idle(memory)
    return secret.id


def check_chat(memory, expected):
    ana = memory.for_user("ana")
    assert [fact.content.removeprefix("user: ") for fact in ana.export()] == expected
    assert ana.search("77 stripes")[0].fact.content == "user: The zebra has 77 stripes"
    assert len(ana.search("quokkafever", mode="text", top_k=1)) == expected.count(SECRET)
    close_when_idle(memory)


def test_image_is_rebuilt_after_a_crash(primary, open_host):
    url = primary.create_database()
    add_chat(open_host(url))
    assert count_images(url) == 1

    primary.stop("immediate")
    primary.start()

    assert count_images(url) == 0
    check_chat(open_host(url), [SECRET, *CHAT])
    assert count_images(url) == 1


def test_switching_over_and_back_brings_back_no_image(primary, open_host):
    with make_server() as standby:
        url = primary.create_database().replace(f":{primary.port}/", f":{primary.port},127.0.0.1:{standby.port}/")
        standby.start_as_standby(primary)
        secret_id = add_chat(open_host(url))
        assert count_images(url) == 1

        primary.stop("fast")  # its image stays on its disk
        standby.run("pg_ctl", "promote", "-D", standby.data)
        assert count_images(url) == 0
        check_chat(open_host(url), [SECRET, *CHAT])
        with open_host(url) as memory:
            memory.for_user("ana").forget(secret_id)

        primary.follow(standby)
        standby.stop("fast")
        primary.run("pg_ctl", "promote", "-D", primary.data)

        assert count_images(url) == 0
        check_chat(open_host(url), CHAT)
        assert open_host(url).for_user("ana").verify().findings == []


@pytest.mark.parametrize("source", ["primary", "standby"])
def test_dump_is_restored_with_or_without_images(primary, open_host, tmp_path, source):
    with make_server() as standby:
        url = primary.create_database()
        restored = primary.create_database()
        standby.start_as_standby(primary)
        run_sql(primary.make_url(), "ALTER ROLE ALL SET synchronous_commit = remote_apply")
        add_chat(open_host(url))
        dumped = url if source == "primary" else url.replace(f":{primary.port}/", f":{standby.port}/")
        dump = tmp_path / "memory.dump"
        programs = INSTALLATION / "bin"

        subprocess.run([programs / "pg_dump", "--schema=cortex", "--format=custom", "--file", dump, dumped], check=True)
        options = ["--single-transaction", "--no-owner", "--dbname", restored]
        subprocess.run([programs / "pg_restore", *options, dump], check=True)

        assert count_images(restored) == (source == "primary")
        assert run_sql(restored, IS_LOGGED) == [(False,)]
        check_chat(open_host(restored), [SECRET, *CHAT])


def test_image_from_before_an_erasure_is_not_used(open_host, database_url):
    secret_id = add_chat(open_host())
    [(stale,)] = run_sql(database_url, "SELECT data FROM cortex.image")
    with open_host() as memory:
        memory.for_user("ana").forget(secret_id)
    check_chat(open_host(), CHAT)

    assert run_sql(database_url, "UPDATE cortex.image SET data = %s RETURNING 1", stale) == [(1,)]

    check_chat(open_host(), CHAT)
    assert run_sql(database_url, "SELECT data FROM cortex.image") != [(stale,)]


def test_format_2_opens_intact(run_on_old_host, open_host, database_url):
    run_on_old_host(f"memory.for_user('ana').add({[SECRET, *CHAT]})")
    assert count_images(database_url) == 1

    check_chat(open_host(), [SECRET, *CHAT])

    assert run_sql(database_url, IS_LOGGED) == [(False,)]
    assert open_host().for_user("ana").verify().findings == []


@pytest.mark.parametrize("run_on_old_host", ["09ed3a59"], indirect=True)
def test_running_host_cannot_write_after_an_upgrade(run_on_old_host, open_host):
    run_on_old_host("memory.for_user('ana').add('Before')")
    memory = open_host()

    for user in ("ana", "bob"):
        assert "upgrade_cortex_on_this_host" in run_on_old_host(f"memory.for_user('{user}').add('After')")

    assert [fact.content for fact in memory.for_user("ana").export()] == ["user: Before"]
    assert memory.for_user("bob").export() == []


def test_erasure_deletes_the_window_vectors_of_format_2(run_on_old_host, open_host, database_url):
    run_on_old_host(f"memory.for_user('ana').add({['Hello', SECRET, 'Goodbye']})")
    ana = open_host().for_user("ana")
    assert run_sql(database_url, "SELECT count(*) FROM cortex.vector WHERE kind = 2") == [(3,)]
    run_sql(database_url, "INSERT INTO cortex.pending VALUES (%s, 2, 1)", ana.project)

    ana.forget(ana.search("quokkafever")[0].fact.id)

    assert run_sql(database_url, "SELECT kind, revision_id FROM cortex.vector ORDER BY 2") == [(1, 1), (1, 3)]
    assert run_sql(database_url, "SELECT * FROM cortex.pending") == []


@pytest.mark.parametrize("tables", ["TABLE cortex.image", "ALL TABLES"])
def test_published_images_stay_logged(run_on_old_host, open_host, postgres, database_url, tables):
    run_sql(postgres.make_url(database_url.rpartition("/")[2]), f"CREATE PUBLICATION copy FOR {tables}")

    open_host()

    assert run_sql(database_url, IS_LOGGED) == [(True,)]
