"""Importing mem0's users again and again, into SQLite and PostgreSQL, while the application is in use."""

import json
import os
import subprocess
import sys
import uuid
from functools import partial

import pytest

import cortex
from cortex.base import times
from cortex.cli.main import main
from cortex.requests import Backup, ForgetFacts
from earlier_releases import use_release
from user_stores import ON_POSTGRES, has_projects

PEANUTS = "User is allergic to peanuts"
LEEDS = "User lives in Leeds"


def row(number, text, user="ana", **fields):
    return {
        "id": str(uuid.UUID(int=number)),
        "memory": text,
        "metadata": None,
        "created_at": "2024-01-05T08:00:00.950945+00:00",
        "user_id": user,
        **fields,
    }


@pytest.fixture(params=["local", ON_POSTGRES])
def memory(request):
    return request.getfixturevalue(request.param)


@pytest.fixture
def ana(memory, prefix):
    return memory.for_user("ana", prefix)


@pytest.fixture
def load(memory, prefix, tmp_path):
    """A function that imports rows, each time from a file with another name."""

    def run(*rows, file_name=None, **options):
        path = tmp_path / (file_name or f"export-{uuid.uuid4().int % 10**6}.json")
        path.write_text(json.dumps({"results": rows}))
        report = memory.import_files([str(path)], user_prefix=prefix, **options)
        assert report.complete, report.files
        return report

    return run


def texts(user, **filters):
    return sorted(fact.content for fact in user.list_facts(**filters))


def test_second_run_doubles_nothing(load, ana):
    ana.add("Hello")
    rows = (row(1, PEANUTS), row(2, LEEDS), row(3, LEEDS, "bob"))

    assert load(*rows).stored == 3
    before = ana.export(history=True)

    assert load(*rows).duplicates == 3
    assert ana.export(history=True) == before
    assert texts(ana) == [PEANUTS, LEEDS, "user: Hello"]


def test_changed_memories_are_updated(load, memory, ana):
    load(row(1, PEANUTS), row(2, LEEDS))
    changed = (row(1, "Eats anything"), row(2, "Moved to York"))

    load(*changed)

    assert texts(ana) == ["Eats anything", "Moved to York"]
    assert load(*changed).duplicates == 2
    load(row(1, PEANUTS), row(2, "Moved to York", metadata={"stars": 4}))
    assert texts(ana) == ["Moved to York", PEANUTS]
    assert texts(ana, meta={"stars": 4}) == ["Moved to York"]
    assert has_projects(memory) or ana.verify().ok


def test_pages_of_one_user_add_up(load, ana):
    for _ in range(2):
        load(row(1, PEANUTS))
        load(row(2, LEEDS))

    assert texts(ana) == [PEANUTS, LEEDS]


def test_same_text_of_two_agents_stays_apart(load, ana):
    ana.store(PEANUTS)
    load(row(1, PEANUTS, agent_id="a1"))
    load(row(2, PEANUTS, agent_id="a2"))

    assert [texts(ana, meta={"agent_id": agent}) for agent in ("a1", "a2")] == [[PEANUTS], [PEANUTS]]


@pytest.mark.parametrize("remove", ["forget", "retract"])
@pytest.mark.parametrize("text", [PEANUTS, "Cannot eat cashews or peanuts"])
def test_removed_memory_stays_away(load, ana, remove, text):
    load(row(1, PEANUTS))
    getattr(ana, remove)(ana.list_facts()[0].id)

    report = load(row(1, text), row(2, LEEDS))

    assert report.skipped == 1
    assert texts(ana) == [LEEDS]
    load(row(1, text), row(2, LEEDS), restore_forgotten=True)
    load(row(1, text), row(2, LEEDS))
    assert texts(ana) == sorted([text, LEEDS])


def test_correction_is_kept(load, ana):
    load(row(1, LEEDS))
    ana.revise(ana.list_facts()[0].id, content="User lives in Hull")

    load(row(1, LEEDS))

    assert texts(ana) == ["User lives in Hull"]


def test_correction_outlasts_a_change_in_mem0(load, ana):
    load(row(1, LEEDS))
    ana.revise(ana.list_facts()[0].id, content="User lives in Hull")

    for _ in range(2):
        report = load(row(1, "User lives in York"))

        assert texts(ana) == ["User lives in Hull"]
        assert any("corrected here" in notice for notice in report.files[0].notices)


def test_updated_memory_has_the_date_of_its_update(load, ana):
    rows = [row(1, LEEDS, updated_at="2026-02-03T08:00:00+00:00"), row(2, PEANUTS)]
    load(*rows)
    before = ana.export(history=True)

    assert ana.recall().text.splitlines()[1:] == [f'- [2024-01-05] "{PEANUTS}"', f'- [2026-02-03] "{LEEDS}"']
    assert load(*rows).duplicates == 2
    assert ana.export(history=True) == before

    rows[1] = row(2, "Eats anything", updated_at="2026-03-04T08:00:00+00:00")
    load(*rows)
    before = ana.export(history=True)
    assert load(*rows).duplicates == 2
    assert ana.export(history=True) == before
    assert texts(ana) == ["Eats anything", LEEDS]


def test_assistants_words_are_not_taken_for_the_users(load, ana):
    load(row(1, "I am a pilot", role="assistant"), row(2, "I am a nurse", role="user"))

    assert texts(ana) == ["I am a nurse", "assistant: I am a pilot"]


def test_update_does_not_bring_back_an_erased_users_memory(load, ana):
    ana.erase()

    assert load(row(1, LEEDS, updated_at=times.now())).stored == 0


@pytest.mark.parametrize("has_chatted", [False, True])
def test_user_who_was_erased_before_the_import_stays_erased(load, memory, prefix, ana, has_chatted):
    if has_chatted:
        ana.add("Delete my account")
    ana.erase()

    report = load(row(1, PEANUTS), row(2, LEEDS, created_at=None), row(3, LEEDS, "bob"))

    assert ana.export() == []
    assert report.stored == 1
    assert "its user was erased here" in report.files[0].skips[0].reason
    assert load(row(4, "Came back", created_at=times.now())).stored == 1


@pytest.mark.parametrize("method", ["forget_many", "delete_project"])
def test_user_whose_project_was_erased_stays_erased(local, tmp_path, method):
    ana = local.for_user("ana")
    ana.add("Delete my account")
    (tmp_path / "mem0.json").write_text(json.dumps({"results": [row(1, PEANUTS)]}))

    if method == "forget_many":
        local.forget_many(project=ana.project, whole_project=True, yes=True)
    else:
        local.delete_project(ana.project, yes=True)
    local.import_files([str(tmp_path / "mem0.json")], user_prefix="users")

    assert ana.export() == []


def test_erased_user_stays_erased_after_a_restore(tmp_path):
    (tmp_path / "mem0.json").write_text(json.dumps({"results": [row(1, PEANUTS), row(2, LEEDS, "bob")]}))
    open_memory = partial(cortex.open, tmp_path / "chat.db", embedder_kind="none")
    with open_memory() as memory:
        memory.for_user("bob").add("Hello")
        memory.call(Backup(target=str(tmp_path / "backup.db")))
        memory.for_user("ana").erase()

    assert main(["--db", str(tmp_path / "chat.db"), "restore", str(tmp_path / "backup.db")]) == 0

    with open_memory() as memory:
        assert memory.import_files([str(tmp_path / "mem0.json")], user_prefix="users").stored == 1
        assert memory.for_user("ana").export() == []


def test_partial_erasure_and_preview_hold_back_nothing(load, ana):
    ana.add("Hello")
    ana.erase(thread="chat")
    ana.call(ForgetFacts(whole_project=True))

    assert load(row(1, PEANUTS)).stored == 1


def test_one_filter_finds_imported_and_new_memories(load, ana):
    load(row(1, PEANUTS, agent_id="a1", run_id="r1"), row(2, LEEDS, agent_id="a2", run_id="r2"))
    ana.add("I like tea", thread="r1", meta={"agent_id": "a1", "run_id": "r1"})

    assert texts(ana, meta={"agent_id": "a1"}) == [PEANUTS, "user: I like tea"]
    assert texts(ana, meta={"run_id": "r1"}) == [PEANUTS, "user: I like tea"]
    assert texts(ana, meta={"mem0.agent_id": "a1"}) == [PEANUTS]


@pytest.mark.parametrize(
    ("filters", "left"),
    [
        ({"thread": "r1"}, [LEEDS]),
        ({"meta": {"agent_id": "a1"}}, [LEEDS]),
        ({"thread": "r1", "keep_learned": True}, [PEANUTS, LEEDS]),
        ({"thread": "r1", "before": "2020-01-01"}, [PEANUTS, LEEDS]),
        ({"before": "now"}, [PEANUTS, LEEDS]),
    ],
)
def test_partial_erasure_includes_imported_memories(load, ana, filters, left):
    rows = (row(1, PEANUTS, agent_id="a1", run_id="r1"), row(2, LEEDS, agent_id="a2", run_id="r2"))
    load(*rows)

    ana.erase(**filters)
    load(*rows)

    assert texts(ana) == left


def test_id_is_not_stored(load, memory, prefix):
    load(row(1, PEANUTS, "quokka"), file_name="mem0-quokka.json")

    (fact,) = memory.for_user("quokka", prefix).export()

    assert "quokka" not in repr(fact)


def test_id_may_look_like_a_project(load, memory, prefix):
    user_id = f"shop/id={uuid.uuid4().hex}"

    load(row(1, PEANUTS, user_id))

    with pytest.warns(UserWarning, match="project"):
        assert texts(memory.for_user(user_id, prefix)) == [PEANUTS]


def test_dry_run_creates_no_user(load, memory, prefix):
    assert load(row(1, PEANUTS), dry_run=True).stored == 1
    assert memory.list_users(prefix=prefix).users == []


def import_with_last_release(folder, rows):
    (folder / "first.json").write_text(json.dumps({"results": rows}))
    command = [sys.executable, "-m", "cortex", "--db", "chat.db", "import", "first.json", "--user-prefix", "users"]
    variables = {"CORTEX_EMBEDDER_KIND": "none", "CORTEX_RESIDENT": "off", "CORTEX_HOME": str(folder)}
    subprocess.run(command, env=os.environ | use_release("2f9b56ae") | variables, cwd=folder, check=True)


@pytest.mark.parametrize("file_name", ["first.json", "second.json"])
def test_file_of_the_last_release_undoes_no_decision(tmp_path, file_name):
    memories = (PEANUTS, LEEDS, "Plays chess", "Has a dog", "Drives a van")
    fields = {"agent_id": "a1", "metadata": {"user_id": "ana"}, "updated_at": "2025-02-03T08:00:00+00:00"}
    rows = [row(number, text, **fields) for number, text in enumerate(memories)]
    import_with_last_release(tmp_path, rows)
    rows[4]["memory"] = "Owns a lorry"
    (tmp_path / file_name).write_text(json.dumps({"results": rows}))

    with cortex.open(tmp_path / "chat.db", home=tmp_path, embedder_kind="none") as memory:
        ana = memory.for_user("ana")
        ids = {fact.content: fact.id for fact in ana.list_facts()}
        ana.revise(ids[LEEDS], content="User lives in Hull")
        ana.retract(ids["Plays chess"])
        ana.forget(ids["Has a dog"])
        ana.forget(ids["Drives a van"])
        for _ in range(2):
            assert memory.import_files([str(tmp_path / file_name)], user_prefix="users").complete

            assert texts(ana) == [PEANUTS, "User lives in Hull"]
            assert texts(ana, meta={"user_id": "ana"}) == [PEANUTS, "User lives in Hull"]
            assert ana.show(ids[PEANUTS]).key == f"first.json#{rows[0]['id']}"


def test_only_memory_of_the_last_release_stays_forgotten(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)  # the file then has the same name for both versions
    import_with_last_release(tmp_path, [row(1, PEANUTS)])
    (tmp_path / "first.json").write_text(json.dumps({"results": [row(1, "Cannot eat cashews")]}))

    with cortex.open(tmp_path / "chat.db", home=tmp_path, embedder_kind="none") as memory:
        ana = memory.for_user("ana")
        ana.forget(ana.list_facts()[0].id)
        memory.import_files([str(tmp_path / "first.json")], user_prefix="users")

        assert texts(ana) == []


def test_import_of_the_last_release_is_continued(tmp_path):
    rows = [row(1, PEANUTS, agent_id="a1"), row(2, LEEDS), row(3, "Plays chess"), row(4, "Has a dog")]
    import_with_last_release(tmp_path, rows)
    rows[1]["memory"] = "Moved to York"
    (tmp_path / "second.json").write_text(json.dumps({"results": [*rows, row(5, "Is new")]}))

    with cortex.open(tmp_path / "chat.db", home=tmp_path, embedder_kind="none") as memory:
        ana = memory.for_user("ana")
        assert texts(ana, meta={"mem0.agent_id": "a1"}) == [PEANUTS]
        ana.forget(ana.search("chess")[0].fact.id)
        memory.import_files([str(tmp_path / "second.json")], user_prefix="users")

        assert texts(ana) == ["Has a dog", "Is new", "Moved to York", PEANUTS]
        assert texts(ana, meta={"agent_id": "a1", "mem0.agent_id": "a1"}) == [PEANUTS]
