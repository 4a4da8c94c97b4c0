"""A restore works on damaged databases, and takes effect completely or not at all."""

import itertools
import json
import shutil
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import apsw
import pytest
from tests.cli.argv import drive, run
from tests.promises.restoring import (
    ask,
    destroy_root_page,
    list_root_pages,
    list_texts,
    read_files,
    run_hook,
    set_up_machine,
    store,
    write_note,
)

import cortex
import forked
from cortex.base.system import files

DATABASES = ["cortex.db", "cortex.db.private"]
KEPT = ["kept private", "kept shared"]
# The tables without a second source, and what the restore then cannot tell.
IRREPLACEABLE = {"sqlite_schema", "api_key", "vote_log", "vote_ledger", "vote_key"}
# Runs a restore, and kills it before the Nth rename or deletion from the moment that it writes its plan.
KILLED_RESTORE = """
import os, signal, sys
from cortex.cli.main import main
steps = []
def count(event, arguments):
    if event in ("os.rename", "os.remove") and os.path.exists(arguments[0]):
        if steps or str(arguments[1]).endswith(".restoring"):
            if len(steps) == int(sys.argv[1]) or sys.argv[2] in str(arguments[1]):
                os.kill(os.getpid(), getattr(signal, "SIGKILL", signal.SIGTERM))
            steps.append(event)
sys.addaudithook(count)
sys.exit(main(["restore", "encrypted"]))
"""


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A memory with two backups, and removals and new facts after them."""
    home = set_up_machine(tmp_path, monkeypatch)
    with cortex.open() as memory:
        ids = {
            (name, part): memory.store(f"{name} {part}", private=part == "private").id
            for name, part in itertools.product(("kept", "forgotten", "retracted"), ("shared", "private"))
        }
        memory.create_key(name="leaver")
        memory.add_agent("bob")
        ask("backup", "plain")
        ask("backup", "encrypted", "--all")
        memory.revoke_key(id="leaver")
        memory.revoke_agent("bob")
        for part in ("shared", "private"):
            memory.forget(ids["forgotten", part])
            memory.retract(ids["retracted", part])
            memory.store(f"newer {part}", private=part == "private")
    return home


def reset_home(home: Path) -> None:
    """Save the home on the first call, and put that state back on later ones."""
    saved = home.with_name("saved")
    if not saved.exists():
        shutil.copytree(home, saved)
    shutil.rmtree(home)
    shutil.copytree(saved, home)


def check_restore(home: Path, database: str, table: str, backup: str, *, with_garbage: bool) -> None:
    reset_home(home)
    destroy_root_page(home / database, table, with_garbage=with_garbage)
    is_unknown = table == "sqlite_schema" or (database == "cortex.db" and table in IRREPLACEABLE)

    answer = run(["--json", "restore", backup])

    assert int(is_unknown) == answer.exit_code, (table, answer.body)
    assert is_unknown == ("cannot tell" in json.dumps(answer.body)), table
    assert set(KEPT) <= set(list_texts()), table
    if table != "sqlite_schema":
        assert list_texts() == KEPT, table
    if not is_unknown:
        assert {"leaver", "bob"} <= {change["subject"] for change in answer.body["carried_over"]}, table
    ask("ledger", "verify")


@pytest.mark.parametrize("database", DATABASES)
def test_restore_over_a_destroyed_page(home: Path, database: str) -> None:
    for table in ("revision", "fact", "sqlite_schema"):
        check_restore(home, database, table, "plain", with_garbage=False)
    for table in ("transactions", "api_key", "revision_fts_data"):
        check_restore(home, database, table, "encrypted", with_garbage=True)


@pytest.mark.soak
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("database", DATABASES)
@pytest.mark.parametrize(("backup", "with_garbage"), [("plain", False), ("encrypted", True)])
def test_restore_over_every_destroyed_root_page(home: Path, database: str, backup: str, with_garbage: bool) -> None:
    for table in list_root_pages(home / database):
        check_restore(home, database, table, backup, with_garbage=with_garbage)


def test_failed_restore_changes_nothing(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_BUSY_TIMEOUT_MS", "100")
    (home / "cortex.db.key").unlink()
    before = read_files(home)
    move_file = files.move_file

    def refuse_verified_state(source: Path, target: Path) -> None:
        if target.parent.name == "verified":
            raise PermissionError(13, "Permission denied")
        move_file(source, target)

    for database in DATABASES:
        with closing(apsw.Connection(str(home / database))) as other:
            other.execute("BEGIN IMMEDIATE")
            assert f"{database} is locked" in ask("restore", "encrypted", code=3)["error"]["message"]
    monkeypatch.setattr(files, "move_file", refuse_verified_state)
    ask("restore", "encrypted", code=3)

    assert read_files(home) == before


def test_open_process_continues_after_a_damaged_table_is_restored(home: Path) -> None:
    destroy_root_page(home / "cortex.db", "revision")
    with cortex.open() as memory:
        with pytest.raises(cortex.Corrupt, match=r"cortex\.db is damaged"):
            memory.search("kept")

        ask("restore", "plain")

        memory.store("kept later")
        assert len(memory.search("kept")) == 3
    assert list_texts() == ["kept later", *KEPT]


def kill_restore(step: int = -1, renaming: str = "?") -> bool:
    """Return False if the restore ended before the kill."""
    command = [sys.executable, "-c", KILLED_RESTORE, str(step), renaming]
    done = forked.run(command, capture_output=True, check=False, timeout=120)
    assert done.stderr == b""
    return done.returncode not in (0, 1)


def test_kill_before_the_commit_changes_nothing(home: Path) -> None:
    before = list_texts()

    assert kill_restore(0)

    assert list_texts() == before


@pytest.mark.parametrize("reader", ["open process", "hook"])
def test_kill_between_the_databases_is_finished_by_the_next_use(home: Path, reader: str) -> None:
    with cortex.open() as memory:
        memory.list_facts()
        assert kill_restore(renaming="private.before-restore")

        if reader == "hook":
            assert "newer" not in run_hook("SessionStart")
            assert not (home / "cortex.db.restoring").exists()
        memory.store("late", private=True)

        assert sorted(fact.content for fact in memory.list_facts()) == [*KEPT, "late"]


@pytest.mark.soak
@pytest.mark.timeout(900)
@pytest.mark.parametrize("is_damaged", [False, True])
def test_kill_at_every_step(home: Path, is_damaged: bool) -> None:
    def observe() -> tuple[object, ...]:
        texts = run(["--json", "list"]).body
        return (
            sorted(fact["content"] for fact in texts.get("facts", ())),
            (home / "config.toml").read_text(),
            (home / "cortex.db.key").exists(),
            (home / "cortex.db.followed/sources.json").exists(),
            drive(["command", "list"])[1],
        )

    subprocess.run(["git", "init", "-q"], check=True)
    write_note("a.md", "A followed note")
    ask("import", "notes", "--follow")
    ask("command", "set", "test", "true")
    (home / "config.toml").write_text("# old")
    Path("encrypted").unlink()
    ask("backup", "encrypted", "--all")
    store("newest shared")
    store("newest private", "--private")
    ask("command", "unset", "test")
    (home / "config.toml").write_text("# new")
    (home / "cortex.db.key").unlink()
    shutil.rmtree(home / "cortex.db.followed")
    if is_damaged:
        destroy_root_page(home / "cortex.db.private", "sqlite_schema")
    reset_home(home)
    before = observe()
    states = []
    while kill_restore(len(states)):
        states.append(observe())
        reset_home(home)
    after = observe()

    assert all(old != new for old, new in zip(before, after, strict=True))
    assert [before] + [after] * (len(states) - 1) == states


def check_shared_reads(home: Path, table: str) -> None:
    reset_home(home)
    destroy_root_page(home / "cortex.db.private", table)

    for output in (json.dumps(ask("search", "kept")), ask("recall")["text"], run_hook("SessionStart")):
        assert "kept shared" in output, table
        assert "kept private" in output or "cortex.db.private is damaged" in output, table
    report = json.dumps(ask("doctor", code=1))
    assert "cortex.db.private is damaged" in report, table
    assert "cortex.db is damaged" not in report, table
    store("The ledger export runs every Friday")
    assert "Friday" in run_hook("UserPromptSubmit", prompt="When does the ledger export run?"), table


def test_damaged_private_database_leaves_the_shared_one_usable(home: Path) -> None:
    for table in ("revision", "sqlite_schema"):
        check_shared_reads(home, table)


@pytest.mark.soak
@pytest.mark.timeout(1800)
def test_shared_database_is_usable_whichever_private_page_is_destroyed(home: Path) -> None:
    for table in list_root_pages(home / "cortex.db.private"):
        check_shared_reads(home, table)
