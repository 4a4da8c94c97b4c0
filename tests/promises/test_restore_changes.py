"""A restore never replays half of a change, and keeps following files."""

import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from tests.promises.restoring import ask, destroy_root_page, find_id, list_texts, set_up_machine, store, write_note
from tests.sync.hub.sites import Site

import cortex
from cortex import requests
from cortex.backup.restore_database import restore
from cortex.base.progress import ignore_progress
from cortex.memory.versions import histories

GRAZ = "The office is in Graz"
LINZ = "We moved to Linz"
MINE = "My locker is number 12"
PRIVATE = ("--private",)


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    return set_up_machine(tmp_path, monkeypatch)


def decide(action: str) -> None:
    with cortex.open() as memory:
        item = next(one for one in memory.review().items if action in [choice.name for choice in one.actions])
        assert memory.review_decide([item.id], action).ok


@pytest.mark.parametrize(("old", "new"), [((), ()), ((), PRIVATE), (PRIVATE, ())])
def test_replaced_fact_returns(old: tuple[str, ...], new: tuple[str, ...]) -> None:
    store(MINE, "--private")
    fact = store(GRAZ, *old)
    ask("backup", "b")
    store(LINZ, "--replaces", fact, *new)

    ask("restore", "b")

    assert list_texts() == [MINE, GRAZ]


def test_key_gets_its_old_value() -> None:
    store(GRAZ, "--key", "office")
    ask("backup", "b")
    store(LINZ, "--key", "office")

    ask("restore", "b")

    assert list_texts() == [GRAZ]


def test_replacement_by_a_fact_of_the_backup_stays() -> None:
    old = store(GRAZ)
    new = store(LINZ)
    ask("backup", "b")
    ask("revise", new, "--replaces", old)

    ask("restore", "b")

    assert list_texts() == [LINZ]


@pytest.mark.parametrize("only", ["shared", "private"])
def test_changes_across_databases_stay_whole_if_one_is_restored(only: str) -> None:
    mine = store(MINE, "--private")
    old = store(GRAZ)
    ask("backup", "b")
    store(LINZ, "--private", "--replaces", old)
    ask("private", "share", mine)

    ask("restore", "b", "--only", only)

    assert list_texts() == [MINE, LINZ]


@pytest.mark.parametrize("removal", [None, "retract", "forget"])
@pytest.mark.parametrize("change", ["share", "undo", "enable"])
def test_statement_with_a_new_id_or_place_returns_unless_removed(home: Path, change: str, removal: str | None) -> None:
    if change == "enable":
        ask("retract", store(MINE, "--private"))
    fact = store(GRAZ, *{"share": PRIVATE, "undo": (), "enable": ("--project", "user")}[change])
    ask("backup", "b")
    if change == "undo":
        decide("retract")
        with cortex.open() as memory:
            memory.review_undo()
    else:
        ask("private", change, *[fact] * (change == "share"))
    if removal:
        ask(removal, find_id("Graz"))

    ask("restore", "b")

    assert ([] if removal else [GRAZ]) == list_texts()
    assert (b"Graz" in (home / "cortex.db").read_bytes()) == (change == "undo" and removal != "forget")


@pytest.mark.parametrize("is_damaged", [False, True])
def test_share_and_undo_without_recorded_links_are_recognized(
    home: Path, monkeypatch: pytest.MonkeyPatch, is_damaged: bool
) -> None:
    monkeypatch.setattr(histories, "write_link", lambda *_: None)  # as in data of earlier versions
    store(GRAZ)
    with cortex.open() as memory:
        (item,) = memory.review().items
        mine = store(MINE, "--private")
        ask("backup", "b")
        memory.review_decide([item.id], "retract")
        memory.review_undo()
    ask("private", "share", mine)
    if is_damaged:
        destroy_root_page(home / "cortex.db", "revision")

    ask("restore", "b")

    assert list_texts() == [MINE, GRAZ]


@pytest.mark.parametrize("is_damaged", [False, True])
@pytest.mark.parametrize("is_undone", [False, True])
def test_retraction_is_repeated_unless_it_was_undone(home: Path, is_undone: bool, is_damaged: bool) -> None:
    fact = store(GRAZ)
    ask("retract", fact)
    ask("retract", fact, "--undo")
    ask("backup", "b")
    ask("retract", fact)
    if is_undone:
        ask("retract", fact, "--undo")
    if is_damaged:
        destroy_root_page(home / "cortex.db", "revision")

    ask("restore", "b")

    assert list_texts() == [GRAZ] * is_undone


@pytest.mark.parametrize("place", [(), PRIVATE])
def test_undoing_a_restore_keeps_an_undone_retraction(home: Path, place: tuple[str, ...]) -> None:
    fact = store(GRAZ, *place)
    ask("retract", fact)
    ask("backup", "b")
    ask("retract", fact, "--undo")
    ask("restore", "b")
    assert list_texts() == []

    (replaced,) = home.glob("cortex.db.private.before-*.bak" if place else "cortex.db.before-*.bak")
    ask("restore", str(replaced))

    assert list_texts() == [GRAZ]


@pytest.mark.parametrize("place", [(), PRIVATE])
@pytest.mark.parametrize(
    ("steps", "is_back"),
    [
        ("retracted undone", True),
        ("retracted stored undone", True),
        ("retracted stored stored undone", True),
        ("revise retracted undone", True),
        ("retract undone", False),
        ("stored retract undone", False),
        ("retract retracted undone", False),
        ("retract retracted retracted stored undone", False),
    ],
)
def test_retraction_is_repeated_unless_the_backup_undid_it(place: tuple[str, ...], steps: str, is_back: bool) -> None:
    """Each step changes the fact, or restores the backup of that name."""
    fact = store(GRAZ, *place)
    ask("backup", "stored")
    ask("retract", fact)
    ask("backup", "retracted")
    ask("retract", fact, "--undo")
    ask("backup", "undone")
    changes = {"retract": ("retract", fact), "revise": ("revise", fact, LINZ)}

    for step in steps.split():
        ask(*changes.get(step, ("restore", step)))

    assert list_texts() == [GRAZ] * is_back


def test_part_that_the_backup_lacks_is_untouched(home: Path) -> None:
    store(GRAZ)
    ask("backup", "b")
    store(MINE, "--private")
    before = (home / "cortex.db.private").read_bytes()

    ask("restore", "b", "--only", "private", code=2)
    ask("restore", "b")

    assert (home / "cortex.db.private").read_bytes() == before


@pytest.mark.parametrize("removal", [None, "retract", "forget"])
@pytest.mark.parametrize("change", ["edit", "move"])
def test_followed_file_is_read_again(change: str, removal: str | None) -> None:
    note = write_note("a.md", "Orlo is ill today. The office opens at 8.\n")
    ask("import", "notes", "--follow")
    ask("backup", "b")
    if change == "edit":
        note.write_text("Orlo is ill today. The office opens at 9.\n")
    else:
        note.rename("notes/b.md")
    if removal:
        ask(removal, find_id("Orlo"))
    before = list_texts()

    ask("restore", "b")

    assert list_texts() == before


def test_file_that_is_no_longer_followed_returns_as_in_the_backup() -> None:
    write_note("a.md", "# Office\nIt is in Graz.\n")
    ask("import", "notes")
    ask("backup", "b")
    write_note("a.md", "# Move\nWe went to Linz.\n")
    ask("import", "notes", "--end-missing")

    ask("restore", "b")

    assert list_texts() == ["Office: It is in Graz."]


@pytest.mark.parametrize("options", [(), PRIVATE])
def test_followed_project_gets_its_old_name(options: tuple[str, ...]) -> None:
    write_note("a.md", GRAZ)
    ask("import", "notes", "--follow", *options)
    ask("backup", "b")
    ask("project", "rename", "here", "there")

    ask("restore", "b")

    write_note("a.md", LINZ)
    assert list_texts() == [LINZ]


@pytest.mark.parametrize("options", [(), ("--all",)])
def test_new_laptop_follows_files_and_names_the_missing_ones(home: Path, options: tuple[str, ...]) -> None:
    write_note("a.md", GRAZ)
    Path("lost.md").write_text(MINE)
    ask("import", "notes", "lost.md", "--follow")
    ask("backup", "b", *options)
    shutil.rmtree(home)
    Path("lost.md").unlink()

    notes = ask("restore", "b")["notes"]

    write_note("a.md", LINZ)
    assert list_texts() == [MINE, LINZ]
    assert any(note.startswith(f"cannot follow {Path('lost.md').absolute()}") for note in notes)


def test_forgotten_lines_stay_out_on_a_laptop_without_the_signing_key(home: Path) -> None:
    write_note("a.md", GRAZ)
    write_note("b.md", "Orlo is ill")
    ask("import", "notes", "--follow")
    ask("forget", find_id("Orlo"))
    ask("backup", "b")
    old_home = home.rename(home.with_name("old"))

    assert any(note.startswith("not following") for note in ask("restore", "b")["notes"])
    assert list_texts() == [GRAZ]
    shutil.copy(old_home / "cortex.db.key", home)
    ask("restore", "b")

    write_note("a.md", LINZ)
    assert list_texts() == [LINZ]


@pytest.mark.parametrize("is_renamed", [False, True])
def test_saved_private_database_is_restored_as_private(home: Path, is_renamed: bool) -> None:
    store(GRAZ)
    store(MINE, "--private")
    ask("backup", "b")
    store(LINZ, "--private")
    saved = ask("restore", "b")["private"]["before"]

    ask("restore", shutil.move(saved, "copy") if is_renamed else saved)

    assert list_texts() == [MINE, GRAZ, LINZ]
    assert b"Linz" not in (home / "cortex.db").read_bytes()


def test_open_process_stops_reading_a_file_that_a_restore_replaced(home: Path) -> None:
    store(GRAZ)
    ask("backup", "b")
    with cortex.open() as memory:
        memory.store(LINZ)
        (home / "cortex.db").unlink()

        ask("restore", "b")

        with pytest.raises(cortex.CortexError, match="was replaced"):
            memory.search("Linz")


def test_changes_that_the_hub_has_stay_whole(tmp_path: Path) -> None:
    with closing(Site(tmp_path / "hub").serve()) as hub:
        ask("hub", "set", hub.url, "--key", hub.make_key())
        mine = store(MINE, "--private")
        old = store(GRAZ)
        ask("backup", "b")
        store(LINZ, "--replaces", old)
        ask("private", "share", mine)
        ask("hub", "sync")

        ask("restore", "b")

        ask("hub", "sync")
        assert list_texts() == [MINE, LINZ]


@pytest.mark.parametrize("meanwhile", ["restore", "revise", "forget"])
def test_share_is_completed_when_a_device_returns_it_to_the_restored_hub(tmp_path: Path, meanwhile: str) -> None:
    with closing(Site(tmp_path / "hub").serve()) as hub, closing(Site(tmp_path / "device").join(hub)) as device:

        def list_on_hub() -> list[str]:
            return sorted(fact.content for fact in hub.call(requests.ListFacts()).facts)

        mine = hub.store(MINE, private=True)
        old = hub.store(GRAZ)
        hub.call(requests.Backup(target=str(tmp_path / "b")))
        hub.call(requests.SharePrivate(ids=[mine.id]))
        hub.store(LINZ, replaces=[old.id])
        device.sync()
        restore(hub.settings, tmp_path / "b", ignore_progress)
        assert MINE in list_on_hub()
        if meanwhile == "restore":
            restore(hub.settings, tmp_path / "b", ignore_progress)
        elif meanwhile == "revise":
            hub.call(requests.ReviseFact(id=mine.id, content="No locker"))
        else:
            hub.call(requests.ForgetFact(id=mine.id))

        assert device.sync().ok

        expected = {"restore": [MINE], "revise": [MINE, "No locker"], "forget": []}[meanwhile]
        assert list_on_hub() == [*expected, LINZ]
        assert hub.call(requests.VerifyLedger()).ok


def test_replacement_is_completed_when_a_device_returns_it_to_the_restored_hub(tmp_path: Path) -> None:
    with closing(Site(tmp_path / "hub").serve()) as hub, closing(Site(tmp_path / "device").join(hub)) as device:
        old = hub.store(GRAZ, private=True)
        hub.call(requests.Backup(target=str(tmp_path / "b")))
        hub.call(requests.ReviseFact(id=hub.store(LINZ).id, replaces=[old.id]))
        device.sync()
        restore(hub.settings, tmp_path / "b", ignore_progress)
        assert [fact.content for fact in hub.call(requests.ListFacts()).facts] == [GRAZ]

        assert device.sync().ok

        assert [fact.content for fact in hub.call(requests.ListFacts()).facts] == [LINZ]


def test_private_erasure_is_not_doubtful_if_the_shared_database_was_lost(home: Path) -> None:
    mine = store(MINE, "--private")
    ask("backup", "b")
    ask("forget", mine, "--yes")
    (home / "cortex.db").unlink()

    assert ask("restore", "b")["warnings"] == []
    assert list_texts() == []


def test_shared_fact_is_not_doubled_if_the_private_database_was_lost(home: Path) -> None:
    mine = store(MINE, "--private")
    ask("backup", "b")
    ask("private", "share", mine)
    (home / "cortex.db.private").unlink()

    ask("restore", "b", "--only", "private")

    assert list_texts() == [MINE]


@pytest.mark.parametrize(("only", "file"), [("shared", "cortex.db"), ("private", "cortex.db.private")])
def test_restore_of_one_database_warns_of_a_lost_other_half(home: Path, only: str, file: str) -> None:
    mine = store(MINE, "--private")
    old = store(GRAZ)
    ask("backup", "b")
    store(LINZ, "--private", "--replaces", old)
    ask("private", "share", mine)
    destroy_root_page(home / file, "revision")

    assert "without --only" in ask("restore", "b", "--only", only, code=1)["warnings"][-1]
    ask("restore", "b")

    assert list_texts() == [MINE, GRAZ]


@pytest.mark.parametrize("is_used", [False, True])
def test_restore_over_a_deleted_database_says_what_is_unknown(home: Path, is_used: bool) -> None:
    store(GRAZ)
    ask("backup", "b")
    assert ask("restore", "b")["notes"] == []
    (home / "cortex.db").unlink()
    if is_used:
        store(LINZ)

    (note,) = ask("restore", "b")["notes"]

    assert note.startswith("later erasures and revocations are unknown")


@pytest.mark.parametrize("in_backup", [1, 2])
@pytest.mark.parametrize("order", [1, -1])
def test_merged_repeats_leave_one_fact(in_backup: int, order: int) -> None:
    repeats = ["The main office of the company is in Graz", "The main office of the company is in Graz."][::order]
    for count, text in enumerate(repeats, 1):
        store(text)
        if count == in_backup:
            ask("backup", "b")
    decide("merge")

    ask("restore", "b")

    assert len(list_texts()) == 1


@pytest.fixture
def client(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    with closing(Site(tmp_path / "server").serve()) as server:
        monkeypatch.setenv("CORTEX_URL", server.url)
        monkeypatch.setenv("CORTEX_KEY", server.make_key())
        yield


@pytest.mark.usefixtures("client")
@pytest.mark.parametrize("target", ["b", "./"])
def test_client_backs_up_and_restores_its_private_facts(home: Path, target: str) -> None:
    store(MINE, "--private")
    shared = store(GRAZ, "--private")
    assert "only your private facts" in ask("backup", target)["note"]
    ask("private", "share", shared)

    ask("restore", target)
    assert list_texts() == [MINE, GRAZ]
    shutil.rmtree(home)
    ask("restore", target)

    assert MINE in list_texts()
    assert not (home / "cortex.db").exists()


def test_backup_without_the_private_file_fails_and_prunes_nothing(home: Path) -> None:
    store(MINE, "--private")
    first = ask("backup", "./")["path"]
    (home / "cortex.db.private").unlink()

    assert "missing" in ask("backup", "./", "--keep", "1", code=1)["private_error"]
    assert "missing" in ask("backup", "b", code=1)["private_error"]
    ask("restore", first, "--only", "private")

    assert list_texts() == [MINE]


def test_shared_entry_is_not_doubled_if_the_private_database_was_lost(home: Path) -> None:
    Path("mine.md").write_text(f"{MINE}\n")
    ask("import", "mine.md", "--private", "--follow")
    before = list_texts()
    ask("backup", "b")
    ask("private", "share", ask("list")["facts"][0]["id"])
    (home / "cortex.db.private").unlink()

    ask("restore", "b", "--only", "private")

    assert list_texts() == before


def test_restored_device_imports_nothing_while_its_hub_is_down(tmp_path: Path) -> None:
    Path("office.md").write_text(f"{GRAZ}\n")
    with closing(Site(tmp_path / "hub").serve()) as hub:
        ask("hub", "set", hub.url, "--key", hub.make_key())
        ask("import", "office.md", "--follow")
        before = list_texts()
        ask("backup", "b")
    Path("office.md").write_text(f"{LINZ}\n")
    ask("restore", "b")

    assert list_texts() == before
    assert "may be outdated" in str(ask("search", "office")["notes"])
    with cortex.open() as memory, pytest.raises(cortex.Unavailable, match="has not synced"):
        memory.import_files(["office.md"])
    ask("hub", "unset")
    assert LINZ in list_texts()[0]
