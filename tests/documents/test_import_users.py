"""Importing mem0's users into their own views."""

import json
import sqlite3
import uuid
from contextlib import closing

import pytest

import cortex
from cortex.trust.ops.people.api_keys import CreateKey

PEANUTS = "Is allergic to peanuts and to most other nuts"
USERS = ["aB3x", "Ab3X", "aB3x ", 42, 0, "user", "kX9fQ2mZp7Lw4RtY8vBn3HcJ6sDa"]


def row(user, text=PEANUTS, **fields):
    return {
        "id": str(uuid.uuid5(uuid.NAMESPACE_OID, str(user))),
        "memory": text,
        "hash": "ad2bee22f9ad63b91d024b582b383a24",
        "metadata": {"kind": "health"},
        "created_at": "2026-01-05T08:00:00.950945+00:00",
        "user_id": user,
        "run_id": "r1",
        **fields,
    }


@pytest.fixture
def write(tmp_path):
    def write(*rows, name="mem0.json", **lists):
        (tmp_path / name).write_text(json.dumps({"results": rows, **lists}))
        return [str(tmp_path / name)]

    return write


def open_local(folder):
    return cortex.open(folder / "a.db", home=folder, project="app", embedder_kind="none")


@pytest.fixture
def memory(tmp_path):
    with open_local(tmp_path / "data") as memory:
        yield memory


def texts(memory, user, **filters):
    return [fact.content for fact in memory.for_user(str(user)).list_facts(**filters)]


def test_each_user_finds_their_memories(memory, write):
    report = memory.import_files(write(*map(row, USERS)), user_prefix="users")

    assert report.parts == len(USERS)
    assert report.stored == len(USERS)
    assert report.files[0].notices == []
    for user in USERS:
        assert texts(memory, user, meta={"kind": "health", "mem0.run_id": "r1"}) == [PEANUTS]
    assert memory.list_facts() == []


@pytest.mark.parametrize("form", ["mem0", "openmemory"])
def test_several_users_are_kept_apart_by_default(memory, write, form):
    assert memory.import_files(write(row("ann", "Tea"), row("bo", "Coffee")), format=form).complete

    assert texts(memory, "ann") == ["Tea"]
    assert memory.for_user("bo").erase().facts == 1
    assert memory.list_facts() == []


def test_users_with_a_file_each_are_kept_apart_by_default(memory, write):
    memory.import_files(write(row("ann", "Tea"), name="a.json") + write(row("bo", "Coffee"), name="b.json"))

    assert texts(memory, "ann") == ["Tea"]
    assert texts(memory, "bo") == ["Coffee"]


def test_one_persons_memory_goes_into_the_project(memory, write):
    memory.import_files(write(row("ann", "Tea", id=1), row("ann", "Coffee", id=2)))

    assert len(memory.list_facts()) == 2


@pytest.mark.parametrize("form", ["mem0", "openmemory"])
def test_users_may_share_record_id(memory, write, form):
    memory.import_files(
        write(row("ann", "Tea", id=1), row(None, "Coffee", id=1, userId="bob")), format=form, user_prefix="users"
    )

    assert texts(memory, "ann") == ["Tea"]
    assert texts(memory, "bob") == ["Coffee"]


def test_merging_one_file_per_user_warns(memory, write):
    for user in ("ann", "bob"):
        (notice,) = memory.import_files(write(row(user), name=f"{user}.json")).files[0].notices

        assert "--user-prefix" in notice


def test_rows_without_user_are_reported(memory, write):
    relation = {"source": "ann", "relationship": "likes", "target": "tea"}
    paths = write(row("ann"), row(None, "Be brief", run_id=None), row(["ann"]), relations=[relation])

    report = memory.import_files(paths, user_prefix="users")

    assert report.stored == 2
    assert report.lost == 2
    assert report.complete is False
    assert report.files[0].notices == ["without a user, so in the project 'app': 1 record"]
    assert [fact.content for fact in memory.list_facts()] == ["Be brief"]


def test_reimport_applies_changes(memory, write):
    memory.import_files(write(row("ann"), row("bob"), row("cy"), row("di")), user_prefix="users")
    paths = write(row("ann"), row("bob", "Eats nuts"), row("cy", event="DELETE"), row("di", metadata={"kind": "food"}))

    report = memory.import_files(paths, user_prefix="users")

    assert report.duplicates == 1
    assert report.stored == 1
    assert report.revised == 1
    assert [texts(memory, user) for user in ("ann", "bob", "cy")] == [[PEANUTS], ["Eats nuts"], []]
    assert texts(memory, "di", meta={"kind": "food"}) == [PEANUTS]


def test_dry_run_stores_nothing(memory, write):
    assert memory.import_files(write(row("ann"), row("bob")), user_prefix="users", dry_run=True).stored == 2
    assert memory.list_facts(all_projects=True) == []


@pytest.mark.parametrize("remove", [lambda view: view.forget(view.list_facts()[0].id), lambda view: view.erase()])
def test_forgotten_memory_is_held_back_only_for_its_user(memory, write, remove):
    memory.import_files(write(row("ann")), user_prefix="users")
    remove(memory.for_user("ann"))

    memory.import_files(write(row("ann"), row("bob")), user_prefix="users")

    assert texts(memory, "ann") == []
    assert texts(memory, "bob") == [PEANUTS]


def test_import_can_be_undone_by_source(memory, write):
    memory.for_user("ann").store("Likes tea")
    paths = write(row("ann"), row("bob"))
    memory.import_files(paths, name="mem0", user_prefix="users")

    memory.forget_many(source="mem0", all_projects=True, yes=True)

    assert [fact.content for fact in memory.list_facts(all_projects=True)] == ["Likes tea"]
    assert memory.import_files(paths, name="mem0", user_prefix="users", restore_forgotten=True).stored == 2


def test_erase_leaves_neither_text_nor_id(tmp_path, write):
    with open_local(tmp_path / "data") as memory:
        for text in (PEANUTS, "Eats peanuts"):
            paths = write(row("zenobia", text), row("bob", "Likes tea"), name="all.json")
            memory.import_files(
                paths + write(row("zenobia", f"{text}!", id=2), name="zenobia.json"), user_prefix="users"
            )
        memory.for_user("zenobia").erase()

    raw = b"".join(path.read_bytes() for path in (tmp_path / "data").rglob("*") if path.is_file())
    assert [word for word in (b"Likes tea", b"peanut", b"zenobia") if word in raw] == [b"Likes tea"]


@pytest.mark.parametrize("option", [{"follow": True}, {"end_missing": True}, {"private": True}, {"user_prefix": "A B"}])
def test_unsupported_options_are_refused(memory, write, option):
    with pytest.raises(cortex.Invalid):
        memory.import_files(write(row("ann")), **{"user_prefix": "users", **option})


def test_formats_without_users_are_refused(memory, tmp_path):
    (tmp_path / "a.csv").write_text("user_id,content\nann,Likes tea\n")
    with closing(sqlite3.connect(tmp_path / "history.db")) as connection:
        connection.execute("CREATE TABLE history (id, memory_id, new_memory, event)")

    report = memory.import_files([str(tmp_path / "a.csv"), str(tmp_path / "history.db")], user_prefix="users")

    assert ["cannot keep users apart" in file.error for file in report.files] == [True, True]


def test_limited_key_imports_only_its_users(shared_node, tmp_path, write):
    with cortex.open(url=shared_node.url, key=shared_node.key, home=tmp_path) as admin:
        ann = admin.for_user("ann", "shop")
        key = admin.call(CreateKey(name="importer", scopes=["read", "write"], projects=["app", ann.project])).secret
        with cortex.open(url=shared_node.url, key=key, home=tmp_path, project="app") as limited:
            report = limited.import_files(write(row("ann"), row("bob")), user_prefix="shop")

        assert report.stored == 1
        assert report.lost == 1
        assert [fact.project for fact in admin.list_facts(project_prefix="shop/")] == [ann.project]


@pytest.mark.parametrize("form", ["jsonl", "csv", "markdown"])
def test_export_imports_into_same_views(memory, tmp_path, write, form):
    memory.import_files(write(*map(row, USERS)), user_prefix="users")
    export = str(tmp_path / f"export.{form}")
    memory.export_facts(export, project_prefix="users/", format=form)

    with open_local(tmp_path / "other") as other:
        assert other.import_files([export]).complete
        for user in USERS:
            assert texts(other, user, meta={"kind": "health"}) == [PEANUTS]


@pytest.fixture
def history(tmp_path):
    with closing(sqlite3.connect(tmp_path / "history.db", autocommit=True)) as connection:
        connection.execute("CREATE TABLE history (id, memory_id, new_memory, event)")
        connection.execute("INSERT INTO history VALUES (1, 'a', ?, 'ADD')", (PEANUTS,))
    return str(tmp_path / "history.db")


def test_following_a_history_without_a_named_project_is_refused(memory, history):
    with pytest.raises(cortex.Invalid, match="--project"):
        memory.import_files([history], follow=True)


def test_a_history_without_a_named_project_is_refused(memory, history):
    report = memory.import_files([history])

    assert not report.complete
    assert "--project" in report.files[0].error
    assert list(memory.list_facts()) == []


def test_a_history_goes_into_a_named_project(memory, history):
    assert memory.import_files([history], project="app").stored == 1


def test_a_history_goes_into_a_named_users_view(memory, history):
    ann = memory.for_user("ann")

    memory.import_files([history], project=ann.project)

    assert [fact.content for fact in ann.list_facts()] == [PEANUTS]
