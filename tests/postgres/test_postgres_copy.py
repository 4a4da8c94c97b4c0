"""`cortex copy-users`, from real SQLite databases to a real PostgreSQL server."""

import json
import os
import signal
import subprocess
import sys
import time
import uuid
from contextlib import closing, contextmanager
from pathlib import Path

import apsw
import psycopg
import pytest

import cortex
from cortex.cli.main import main
from cortex.memory.embed.stub import WordEmbedder
from cortex.requests import PinFact, SetHub, SyncHub, UnretractFact, UnsetHub
from earlier_releases import use_release
from postgres_servers import PASSWORD, SIGNING_KEY, needs_postgres, run_sql
from suites import needs_package

pytestmark = [needs_package("psycopg"), needs_postgres]

ROOT = Path(__file__).parents[2]
OLD_COMMIT = "7210cd63"
SECRET_MESSAGE = [{"id": "m1", "role": "user", "content": "My diagnosis is zebrafever"}]


@pytest.fixture(scope="module")
def shared_url(postgres):
    return postgres.create_database()


@pytest.fixture
def database_url(shared_url):
    run_sql(shared_url, "DROP SCHEMA IF EXISTS cortex CASCADE")
    return shared_url


@pytest.fixture
def source(tmp_path):
    return tmp_path / "source.db"


@pytest.fixture(autouse=True)
def _environment(database_url, tmp_path, monkeypatch):
    monkeypatch.setenv("CORTEX_HOME", str(tmp_path))
    monkeypatch.setenv("CORTEX_DB", database_url)
    monkeypatch.setenv("CORTEX_SIGNING_KEY", SIGNING_KEY)
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def old(source):
    with cortex.open(source, embedder=WordEmbedder()) as memory:
        yield memory


@pytest.fixture
def run_cortex(capfd):
    def run(*argv, exit_code=0):
        code = main([*map(str, argv), "--json"])
        output = capfd.readouterr()
        assert code == exit_code, output
        assert PASSWORD not in output.out + output.err
        return json.loads(output.out)

    return run


@pytest.fixture
def copy(run_cortex, source):
    return lambda *options, exit_code=0: run_cortex("copy-users", source, *options, exit_code=exit_code)


def learn(user, text, quote):
    return user.learn(lambda _: json.dumps({"facts": [{"text": text, "turn": "U1", "quote": quote}]}))


def list_texts(user):
    return [fact.content for fact in user.export(history=True)]


def read_chains(url):
    return run_sql(url, "SELECT project, head FROM cortex.chain ORDER BY 1")


def write_history(user):
    user.add("I live in Vienna", thread="expired")
    learn(user, "The user is Viennese.", "live in Vienna")
    user.erase(thread="expired", keep_learned=True)
    user.add("I am allergic to peanuts", thread="food")
    learn(user, "The user has a peanut allergy.", "allergic to peanuts")
    texts = ["Shall I book a table?", "Yes, sushi\0 in 東京", "For two?", "For three", "Booked", "Thanks for the table"]
    turns = [{"role": ("assistant", "user")[number % 2], "content": text} for number, text in enumerate(texts)]
    messages = user.add(turns, thread="food").facts
    user.revise(messages[2].id, content="A table for two people?")
    user.retract(messages[1].id)
    user.call(UnretractFact(id=messages[1].id))
    user.retract(messages[3].id)
    user.forget(messages[4].id)
    user.call(PinFact(id=user.store("Works in Oslo", key="office", valid_from="2020-01-01").id))
    user.store("Works in Bergen", key="office")
    user.store("The daily budget is 40 euros")
    user.store("The daily budget is now 60 euros")


def observe(user):
    queries = ("a table for sushi", "daily budget", "東京")
    hits = [[hit.fact for hit in user.search(query)] for query in queries]
    return {
        "hits": hits,
        "recalls": [user.recall(query).text for query in (*queries, None)],
        "export": user.export(history=True),
        "messages": user.list_messages(thread="food"),
        "threads": user.list_threads(),
    }


def record_prompts(user):
    prompts = []
    user.learn(lambda prompt: prompts.append(prompt) or '{"facts": []}')
    return prompts


@contextmanager
def copy_until(user, source, url):
    """Yield a process that is blocked in the middle of saving this user. It continues after the block."""
    with psycopg.connect(url) as blocker:
        blocker.execute(
            "INSERT INTO cortex.entry (project, idx, v, kind, actor, ts, batch, batch_n, prev, hash)"
            " VALUES (%s, 1, 1, '', '', '', 0, 0, '', '')",
            (user.project,),
        )
        # A test run in the background ignores SIGINT, and the child would inherit that.
        command = ["env", "--default-signal=INT", sys.executable, "-m", "cortex", "copy-users", source]
        process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        is_blocked = "SELECT 1 FROM pg_stat_activity WHERE %s = ANY(pg_blocking_pids(pid))"
        while not run_sql(url, is_blocked, blocker.info.backend_pid):
            assert process.poll() is None, process.communicate()
            time.sleep(0.05)
        yield process
        blocker.rollback()


def test_copied_user_behaves_as_before(old, copy, open_host, tmp_path):
    old.for_user("ana", "shop").add("Another application")
    old.store("Not a user's fact", project="team")
    write_history(old.for_user("ana"))
    before = observe(old.for_user("ana"))

    report = copy()

    assert report["copied"] == 2
    assert report["messages"] == 7
    assert report["pending_vectors"] == 0
    assert "1 other project" in report["notes"][-2]
    assert "still holds the users' data" in report["notes"][-1]
    host = open_host()
    ana = host.for_user("ana")
    assert observe(ana) == before
    assert list_texts(host.for_user("ana", "shop")) == list_texts(old.for_user("ana", "shop"))
    assert host.list_users() == old.list_users()
    [prompt] = record_prompts(ana)
    assert [prompt] == record_prompts(old.for_user("ana"))
    assert ana.erase(thread="expired").facts == old.for_user("ana").erase(thread="expired").facts
    assert host.expire_messages("now").facts == old.expire_messages("now").facts
    assert ana.verify().findings == []
    (tmp_path / "chain.json").write_text(json.dumps(ana.export_ledger().to_dict()))
    (tmp_path / "trust").write_text(ana.checkpoint().trust)
    subprocess.run([sys.executable, "-I", ROOT / "src/cortex/verify.py", "chain.json", "--trust=trust"], check=True)


def test_forgotten_text_stays_forgotten(old, copy, open_host):
    old.for_user("bob").add(SECRET_MESSAGE)
    old.for_user("bob").erase()
    ana = old.for_user("ana")
    ana.add("I live in Vienna")
    learn(ana, "The user is Viennese.", "live in Vienna")
    learned = ana.export()[-1]
    for name in ("ana", "cy"):
        old.for_user(name).add("As I said, I live in Vienna")
    ana.forget(learned.id)

    copy()

    host = open_host()
    host.for_user("bob").add(SECRET_MESSAGE)
    assert host.for_user("bob").export() == []
    assert host.for_user("bob").verify().findings == []
    for name, is_learned in (("ana", False), ("cy", True)):
        user = host.for_user(name)
        learn(user, "The user is Viennese.", "live in Vienna")
        assert ("The user is Viennese." in list_texts(user)) == is_learned


def write_mem0_export(path, memories):
    """Write (user, text) pairs. A memory's id is its position."""
    rows = [
        {"id": str(uuid.UUID(int=number)), "memory": text, "user_id": user, "created_at": "2024-01-05T08:00:00Z"}
        for number, (user, text) in enumerate(memories)
    ]
    path.write_text(json.dumps({"results": rows}))
    return [str(path)]


def test_erased_users_stay_erased_in_a_later_import(old, copy, open_host, tmp_path):
    old.for_user("ana").add("Delete my account")
    old.for_user("ana").erase()
    old.for_user("bob").erase()
    old.for_user("cy").erase()
    host = open_host()
    host.for_user("cy").add("I am back")
    names = ("ana", "bob", "cy", "di")

    copy()
    host.import_files(write_mem0_export(tmp_path / "mem0.json", [(name, "Likes tea") for name in names]))

    assert [list_texts(host.for_user(name)) for name in names] == [[], [], ["user: I am back"], ["Likes tea"]]
    assert host.for_user("bob").verify().findings == []


def test_user_who_was_erased_on_both_sides_is_no_conflict(old, copy, open_host):
    old.for_user("ana").add(SECRET_MESSAGE)
    copy()
    for memory in (old, open_host()):
        memory.for_user("ana").erase()

    assert copy()["already_copied"] == 1


def test_import_continues_after_a_copy(old, copy, open_host, tmp_path):
    def export(name, *texts):
        return write_mem0_export(tmp_path / name, [("ana", text) for text in texts])

    old.import_files(export("1.json", "Likes tea", "Lives in Leeds", "Plays chess", "Has a dog"), user_prefix="users")
    second = export("2.json", "Drinks only coffee", "Lives in Leeds", "Plays chess", "Has a dog")
    old.import_files(second, user_prefix="users")
    ana = old.for_user("ana")
    ids = {fact.content: fact.id for fact in ana.list_facts()}
    ana.revise(ids["Lives in Leeds"], content="Lives in Hull")
    ana.forget(ids["Has a dog"])
    copy()
    host = open_host()

    assert host.import_files(second).stored == 0
    assert {fact.content for fact in host.for_user("ana").list_facts()} == {fact.content for fact in ana.list_facts()}
    host.import_files(export("3.json", "Likes tea", "Lives in Leeds", "Took up go", "Owns a poodle"))

    current = sorted(fact.content for fact in host.for_user("ana").list_facts())
    assert current == ["Likes tea", "Lives in Hull", "Took up go"]
    assert host.for_user("ana").verify().findings == []


def test_catch_up_applies_an_import(old, copy, open_host, tmp_path):
    old.import_files(write_mem0_export(tmp_path / "1.json", [("ana", "Likes tea")]), user_prefix="users")
    copy()
    old.import_files(write_mem0_export(tmp_path / "2.json", [("ana", "Drinks only coffee")]), user_prefix="users")
    old.for_user("ana").add("Hello")

    assert copy("--catch-up")["messages"] == 1

    ana = open_host().for_user("ana")
    assert ana.export(history=True) == old.for_user("ana").export(history=True)
    assert ana.verify().findings == []
    assert copy()["already_copied"] == 1


def test_forgotten_text_needs_the_right_key(source, copy, tmp_path, database_url):
    for path in (source, tmp_path / "other.db"):
        with cortex.open(path) as memory:
            memory.for_user("ana").add(SECRET_MESSAGE)
            memory.for_user("ana").erase()
    Path(f"{source}.key").rename("moved.key")

    assert "does not exist" in copy(exit_code=2)["error"]["message"]
    assert "not the source's" in copy("--source-key=other.db.key", exit_code=2)["error"]["message"]
    assert read_chains(database_url) == []
    assert copy("--source-key=moved.key")["copied"] == 1


@pytest.mark.parametrize(("signum", "finished"), [(signal.SIGKILL, 1), (signal.SIGINT, 2)])
def test_interrupted_copy_resumes(old, source, copy, open_host, database_url, signum, finished):
    host = open_host()
    names = sorted(["ana", "bob", "cy", "di", "ed"], key=lambda name: old.for_user(name).project)
    for name in names:
        old.for_user(name).add(f"I am {name}")
    with copy_until(old.for_user(names[1]), source, database_url) as process:
        process.send_signal(signum)
    process.communicate()

    report = copy()

    assert report["already_copied"] >= finished
    assert report["copied"] > 0
    for name in names:
        assert host.for_user(name).export() == old.for_user(name).export()
        assert host.for_user(name).verify().findings == []


def test_write_during_the_copy_is_reported(old, source, open_host, database_url):
    open_host()
    ana = old.for_user("ana")
    ana.add("Early")
    with copy_until(ana, source, database_url) as process:
        ana.add("Late")

    output, _ = process.communicate()

    assert process.returncode == 1
    assert f"{ana.project}: the user changed in the source during this run" in output
    assert "still holds the users' data" in output


def test_rerun_never_undoes_an_erasure(old, copy, open_host):
    [message] = old.for_user("ana").add(SECRET_MESSAGE).facts
    copy()
    ana = open_host().for_user("ana")
    ana.erase()

    assert copy("--catch-up")["already_copied"] == 1
    old.for_user("ana").revise(message.id, content="It is still zebrafever")
    assert "each have changes" in copy("--catch-up", exit_code=1)["failed"][0]["error"]
    assert ana.export(history=True) == []


def test_catch_up_applies_changes_and_erasures(old, copy, open_host):
    original = old.for_user("ana")
    [edited] = original.add("I like tea", thread="food").facts
    [secret] = original.add(SECRET_MESSAGE, thread="food").facts
    copy()
    ana = open_host().for_user("ana")
    checkpoint = ana.checkpoint()
    original.retract(original.revise(edited.id, content="I like coffee").id)
    original.forget(secret.id)
    write_history(original)
    expected = observe(original)

    assert "--catch-up" in copy(exit_code=1)["failed"][0]["hint"]
    assert ana.checkpoint() == checkpoint
    assert copy("--catch-up")["copied"] == 1

    ana.add(SECRET_MESSAGE, thread="food")
    assert observe(ana) == expected
    assert ana.verify(checkpoint.note).findings == []
    assert copy()["already_copied"] == 1


def test_conflict_names_the_facts_to_forget(old, copy, open_host):
    [secret] = old.for_user("ana").add(SECRET_MESSAGE).facts
    copy()
    ana = open_host().for_user("ana")
    ana.add("Only on PostgreSQL")
    old.for_user("ana").forget(secret.id)

    assert secret.id in copy("--catch-up", exit_code=1)["failed"][0]["hint"]
    ana.forget(secret.id)
    assert copy()["already_copied"] == 1


def test_existing_user_is_left_alone(old, copy, open_host):
    old.for_user("ana").store("From SQLite")
    old.for_user("bob").store("From SQLite")
    ana = open_host().for_user("ana")
    ana.store("From PostgreSQL")

    report = copy("--catch-up", exit_code=1)

    assert [user["project"] for user in report["failed"]] == [ana.project]
    assert report["copied"] == 1
    assert list_texts(ana) == ["From PostgreSQL"]


def test_oversized_user_leaves_no_rows(old, copy, database_url, monkeypatch):
    old.for_user("ana").add("Too much")
    monkeypatch.setattr("cortex.postgres.copying.users.USER_BYTES_MAX", 1)

    assert "exceeds" in copy(exit_code=1)["failed"][0]["error"]
    assert read_chains(database_url) == []


def test_edited_source_is_refused(source, copy, database_url):
    with cortex.open(source) as memory:
        fact = memory.for_user("ana").store("Owes 10 euros")
    with closing(apsw.Connection(str(source))) as editor:
        editor.execute("UPDATE revision SET content = 'Owes 99 euros'")

    assert fact.id in copy(exit_code=1)["error"]["message"]
    assert read_chains(database_url) == []
    with cortex.open(source) as memory:
        memory.for_user("ana").forget(fact.id)
    assert copy()["copied"] == 1


def test_vectors_of_another_model_are_computed_again(source, copy, open_host):
    embedder = WordEmbedder()
    embedder.name = "another-model"
    with cortex.open(source, embedder=embedder) as memory:
        memory.for_user("ana").store("Likes green tea")
        memory.for_user("ana").search("tea")
    host = open_host()
    host.for_user("bob").store("Likes coffee")
    host.for_user("bob").search("coffee")

    assert "lacks 1 vector" in copy()["notes"][0]
    assert len(host.for_user("ana").search("green tea", mode="semantic")) == 1


def test_fact_resolved_as_false_is_named(old, source, copy, run_cortex):
    fact = old.for_user("ana").store("Is a pilot")
    run_cortex("--db", source, "resolve", fact.id, "false")

    assert f"{fact.id} is disputed or resolved as false" in str(copy()["notes"])


def test_synced_logs_become_one_chain(old, own_node, copy, open_host):
    local = old.for_user("ana")
    ids = [local.store(f"Fact {number}").id for number in range(4)]
    old.call(SetHub(url=own_node.url, key=own_node.key))
    old.call(SyncHub())
    old.call(UnsetHub())  # Otherwise a sync in the background could prevent the conflicts.
    with cortex.open(own_node.url, key=own_node.key) as hub:
        remote = hub.for_user("ana")
        remote.retract(ids[3])
        for name, user in (("hub", remote), ("device", local)):
            user.revise(ids[0], content=f"Edited on the {name}")
            user.retract(ids[1])
            user.add(f"Sent to the {name}")
        local.revise(ids[3], content="Edited after a retraction")
        remote.forget(ids[2])
        local.revise(ids[2], content="Edited after an erasure")
    old.call(SetHub(url=own_node.url, key=own_node.key))
    old.call(SyncHub())

    copy()

    ana = open_host().for_user("ana")
    assert ana.export() == local.export()
    assert list_texts(ana) == list_texts(local)
    assert ana.list_messages() == local.list_messages()
    assert ana.verify().findings == []
    assert copy()["already_copied"] == 1


def test_restored_source_keeps_dropped_text_forgotten(source, copy, run_cortex, open_host):
    with cortex.open(source) as memory:
        ana = memory.for_user("ana")
        fact = ana.store("Before the backup")
        run_cortex("--db", source, "backup", "backup.db")
        ana.forget(ana.add(SECRET_MESSAGE).facts[0].id)
    run_cortex("--db", source, "restore", "backup.db")
    with cortex.open(source) as memory:
        memory.for_user("ana").revise(fact.id, content="After the restore")
        expected = memory.for_user("ana").export(history=True)

    copy()

    ana = open_host().for_user("ana")
    ana.add(SECRET_MESSAGE)
    assert ana.export(history=True) == expected
    assert ana.verify().findings == []


def test_source_of_an_old_release(source, copy, open_host):
    program = """
import cortex
with cortex.open() as memory:
    ana = memory.for_user("ana")
    assert not hasattr(ana, "verify")
    ana.add([{"role": "user", "content": "I like tea"}, {"role": "assistant", "content": "Noted"}])
    ana.revise(ana.store("Works in Oslo").id, content="Works in Bergen")
    ana.forget(ana.store("Has zebrafever").id)
"""
    variables = use_release(OLD_COMMIT) | {"CORTEX_DB": str(source)}
    subprocess.run([sys.executable, "-c", program], env=os.environ | variables, check=True)
    assert "older schema" in copy(exit_code=2)["error"]["message"]
    cortex.open(source).close()

    assert copy()["messages"] == 2

    ana = open_host().for_user("ana")
    with cortex.open(source) as memory:
        assert ana.export(history=True) == memory.for_user("ana").export(history=True)
    assert ana.verify().findings == []


def test_source_of_the_last_release_gives_no_window_vectors(source, copy, open_host, database_url):
    program = """
import cortex
from cortex.retrieval.embed.stub import WordEmbedder
with cortex.open(embedder=WordEmbedder()) as memory:
    memory.for_user("ana").add(["I like tea", "I live in Leeds", "Goodbye"])
    memory.embed()
"""
    variables = use_release("2f9b56ae") | {"CORTEX_DB": str(source)}
    subprocess.run([sys.executable, "-c", program], env=os.environ | variables, check=True)
    cortex.open(source, embedder_kind="none").close()

    assert copy()["pending_vectors"] == 0

    assert run_sql(database_url, "SELECT kind FROM cortex.vector") == [(1,)] * 3
    assert open_host().for_user("ana").search("Leeds", mode="semantic")[0].fact.content == "user: I live in Leeds"


def test_wrong_arguments_are_explained(source, copy, run_cortex, database_url):
    assert "no such database" in copy(exit_code=2)["error"]["message"]
    assert "not a PostgreSQL" in copy("--db=other.db", exit_code=2)["error"]["message"]
    assert "is a URL" in run_cortex("copy-users", database_url, exit_code=2)["error"]["message"]
    source.touch()
    assert "older schema" in copy(exit_code=2)["error"]["message"]


def test_erasure_before_the_first_copy_is_not_undone(old, copy, open_host):
    old.for_user("ann").add(SECRET_MESSAGE)
    user = open_host().for_user("ann")
    user.erase()

    assert "had an erasure on PostgreSQL" in json.dumps(copy(exit_code=1))
    assert list_texts(user) == []
    assert user.verify().ok

    old.for_user("ann").erase()
    copy()
    user.add("Hello again")
    assert list_texts(user) == ["user: Hello again"]
    assert user.verify().ok


def test_erasure_that_found_nothing_is_not_undone(old, copy, open_host):
    old.for_user("ann").add("Hello", thread="first")
    copy()
    old.for_user("ann").add(SECRET_MESSAGE, thread="second")
    user = open_host().for_user("ann")
    assert user.erase(thread="second").facts == 0

    assert "had an erasure on PostgreSQL" in copy("--catch-up", exit_code=1)["failed"][0]["error"]

    old.for_user("ann").erase(thread="second")
    copy("--catch-up")
    assert list_texts(user) == ["user: Hello"]
