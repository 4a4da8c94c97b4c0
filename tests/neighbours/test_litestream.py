"""Cortex next to a real `litestream replicate`, which adds two tables and always holds a read transaction."""

import asyncio
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import apsw
import pytest
from tests.promises.restoring import ask, list_texts, set_up_machine, store

import cortex
import forked
from cortex import settings
from cortex.app import open_app
from cortex.db import litestream, migrate
from cortex.db.database import Database
from cortex.memory.ops.erasure import scrub
from earlier_releases import return_to_schema_19, use_release
from suites import needs_program

pytestmark = needs_program("litestream")

DEADLINE_SECONDS = 120
# Litestream stops by itself, even if the test is killed.
LIFETIME_SECONDS = 600
SECRET = "zanzibar"
FIND_TEXT = (
    "import pathlib, sys; print(any(sys.argv[1].encode() in pathlib.Path(p).read_bytes() for p in sys.argv[2:]))"
)


class Replica:
    """A running Litestream that copies one database to a folder. It checkpoints a log of `pages` pages."""

    def __init__(self, database: Path, pages: int = 1_000) -> None:
        self.database = database
        self.folder = database.parent.parent / f"replica-of-{database.name}"
        self.config = self.folder.with_name(f"{self.folder.name}.yml")
        self.log = self.folder.with_name(f"{self.folder.name}.log")
        self.config.write_text(
            f"dbs:\n  - path: {database}\n    monitor-interval: 50ms\n    min-checkpoint-page-count: {pages}\n"
            f"    replica:\n      path: {self.folder}\n      sync-interval: 50ms\n"
        )

    @contextmanager
    def run(self) -> Iterator[Replica]:
        command = ["litestream", "replicate", "-config", self.config, "-exec", f"sleep {LIFETIME_SECONDS}"]
        with self.log.open("w") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
            try:
                wait_until(lambda: any(self.folder.rglob("*.ltx")))
                yield self
            finally:
                process.terminate()

    def download(self, text: str) -> Path:
        """Run `litestream restore` until the result has a fact with this text, and return its path."""
        target = self.folder.with_name(f"download-{len(self.database.suffixes)}.db")

        def has_text() -> bool:
            target.unlink(missing_ok=True)
            command = ["litestream", "restore", "-config", self.config, "-o", target, self.database]
            if subprocess.run(command, capture_output=True, check=False).returncode:
                return False
            if not execute(target, "SELECT 1 FROM sqlite_schema WHERE name = 'revision'"):
                return False
            return bool(execute(target, f"SELECT 1 FROM revision WHERE content = '{text}'"))

        wait_until(has_text)
        return target


def wait_until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + DEADLINE_SECONDS
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def execute(database: Path, script: str) -> list[object]:
    with closing(apsw.Connection(str(database))) as connection:
        connection.set_busy_timeout(60_000)
        return list(connection.execute(script))


def has_secret(database: Path) -> bool:
    """Search the raw files in another process. Closing them here would drop this process's locks."""
    paths = [path for path in (database, Path(f"{database}-wal")) if path.exists()]
    return forked.check_output([sys.executable, "-c", FIND_TEXT, SECRET, *paths], text=True).strip() == "True"


def find_check(name: str, code: int) -> dict[str, object]:
    return next(check for check in ask("doctor", code=code)["checks"] if check["name"] == name)


@pytest.fixture
def database(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    home = set_up_machine(tmp_path, monkeypatch)
    store("older")
    return home / "cortex.db"


@pytest.fixture
def replica(database: Path) -> Iterator[Replica]:
    with Replica(database).run() as running:
        yield running


@pytest.mark.usefixtures("replica")
def test_both_logs_verify_and_doctor_passes() -> None:
    ask("vote", store("newer"), "1")

    assert ask("ledger", "verify")["findings"] == []
    assert ask("vote-ledger", "verify")["findings"] == []
    assert not find_check("forgetting", code=0).get("warning")


@pytest.mark.parametrize("options", [(), ("--all",)])
def test_backup_restores_and_the_replica_follows(replica: Replica, options: tuple[str, ...]) -> None:
    assert ask("backup", "copy", *options)["restore_error"] is None
    store("dropped")

    restored = ask("restore", "copy")
    store("after")

    assert ".before-restore-" in restored["before"]
    assert list_texts() == ["after", "older"]
    downloaded = str(replica.download("after"))
    assert execute(Path(downloaded), "PRAGMA integrity_check") == [("ok",)]
    assert ask("--db", downloaded, "ledger", "verify")["ok"]
    assert sorted(fact["content"] for fact in ask("--db", downloaded, "list")["facts"]) == ["after", "older"]


def test_backup_from_before_litestream_does_not_stop_replication(database: Path) -> None:
    ask("backup", "copy")
    with Replica(database, pages=4).run() as replica:
        store("dropped")
        ask("restore", "copy")
        store("after")

        downloaded = replica.download("after")

        assert execute(downloaded, "SELECT content FROM revision ORDER BY content") == [("after",), ("older",)]
        # Litestream writes this row after each checkpoint.
        wait_until(lambda: bool(execute(database, "SELECT seq FROM _litestream_seq")))
    assert "no such table" not in replica.log.read_text()


@pytest.mark.usefixtures("replica")
def test_backup_of_the_last_release_restores(database: Path) -> None:
    run_last_release(database, "backup", "copy")
    store("dropped")

    ask("restore", "copy")

    assert execute(Path("copy"), "SELECT count(*) FROM _litestream_lock") == [(0,)]
    assert list_texts() == ["older"]


def test_download_restores_on_a_machine_without_litestream(
    replica: Replica, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fact_id = store("newer")
    downloaded = replica.download("newer")
    monkeypatch.setenv("CORTEX_HOME", str(tmp_path / "new"))

    ask("restore", str(downloaded), "--only", "shared")

    assert list_texts() == ["newer", "older"]
    assert "Litestream" not in ask("forget", fact_id, "--yes")["note"]


def download_both(database: Path) -> tuple[str, str]:
    with Replica(database).run() as shared, Replica(Path(f"{database}.private")).run() as private:
        return str(shared.download("older")), str(private.download("mine"))


def list_contents(database: Path | str) -> list[object]:
    return execute(Path(database), "SELECT content FROM revision ORDER BY content")


def assert_facts_are_apart(home: Path) -> None:
    assert list_contents(home / "cortex.db") == [("older",)]
    assert list_contents(home / "cortex.db.private") == [("mine",)]
    assert list_texts() == ["mine", "older"]
    assert ask("ledger", "verify")["ok"]


def run_last_release(database: Path, *words: str) -> None:
    return_to_schema_19(database.parent)
    environ = os.environ | use_release("2f9b56ae")
    subprocess.run([sys.executable, "-m", "cortex", *words], env=environ, capture_output=True, check=True)


@pytest.mark.parametrize("creator", ["store", "path", "last release"])
def test_private_download_never_becomes_shared(database: Path, monkeypatch: pytest.MonkeyPatch, creator: str) -> None:
    if creator == "store":
        store("mine", "--private")
    elif creator == "path":
        ask("--db", f"{database}.private", "store", "mine")
    else:
        run_last_release(database, "store", "mine", "--private")
        ask("list")
    shared, private = download_both(database)

    for name, options in {"plain": (), "only": ("--only", "private")}.items():
        home = database.parent.with_name(name)
        monkeypatch.setenv("CORTEX_HOME", str(home))
        ask("restore", shared, "--only", "shared")
        ask("restore", private, "--only", "shared", code=2)
        ask("restore", private, *options)
        assert_facts_are_apart(home)


@pytest.mark.parametrize("has_backup", [True, False])
def test_lost_disk_steps_restore_an_unmarked_private_download(
    database: Path, monkeypatch: pytest.MonkeyPatch, has_backup: bool
) -> None:
    ask("backup", "--all", "keys")
    ask("backup", "plain")
    run_last_release(database, "store", "mine", "--private")
    shared, private = download_both(database)
    home = database.parent.with_name("new")
    monkeypatch.setenv("CORTEX_HOME", str(home))
    ask("restore", "plain", "--only", "private", code=2)
    ask("restore", private, code=2)
    ask("restore", str(shutil.copy(private, database.parent.with_name("cortex.db-mine"))), code=2)

    if has_backup:
        ask("restore", "keys")
    ask("restore", shared, "--only", "shared")
    ask("restore", shared, "--only", "private", code=2)
    ask("restore", private, code=2)
    ask("restore", private, "--only", "private")

    assert execute(home / "cortex.db.private", "SELECT is_private FROM node_state") == [(1,)]
    assert_facts_are_apart(home)


def test_working_folder_is_named_and_can_be_deleted(database: Path) -> None:
    folder = database.with_name(".cortex.db-litestream")
    fact_id = store(f"the key is in {SECRET}")
    with Replica(database).run() as replica:
        note = ask("forget", fact_id, "--yes")["note"]
    check = find_check("forgetting", code=0)
    shutil.rmtree(folder)

    with replica.run():
        store("after")
        downloaded = replica.download("after")

    assert f"folder {folder.name}," in note
    assert folder.name in str(check["found"])
    assert f"delete {folder.name}" in str(check["hint"])
    assert execute(downloaded, "PRAGMA integrity_check") == [("ok",)]
    assert not has_secret(downloaded)
    assert not any(SECRET.encode() in path.read_bytes() for path in folder.rglob("*.ltx"))


def test_restore_of_a_deleted_database_says_to_restart_litestream(replica: Replica) -> None:
    ask("backup", "copy")
    for ending in ("", "-wal", "-shm"):
        Path(f"{replica.database}{ending}").unlink()

    assert any("if Litestream is running, restart it" in note for note in ask("restore", "copy")["notes"])


def test_forget_names_its_traces_until_litestream_stops(database: Path) -> None:
    with Replica(database).run():
        receipt = ask("forget", store(f"the key is in {SECRET}"), "--yes")
        blocked = find_check("forgetting", code=1)
    swept = find_check("forgetting", code=0)

    assert receipt["state"] == "erased"
    assert receipt["unscrubbed"] == 1
    assert "replica of the database keeps the text" in receipt["note"]
    assert "Traces remain in the raw files while Litestream runs" in receipt["note"]
    assert "stop Litestream" in str(blocked["hint"])
    assert "removed the traces of 1 forgotten fact; Litestream's replica" in str(swept["found"])
    assert not has_secret(database)


def test_a_stopped_replica_still_keeps_the_text(database: Path) -> None:
    fact_id = store(f"the key is in {SECRET}")
    with Replica(database).run():
        pass

    receipt = ask("forget", fact_id, "--yes")

    assert receipt["state"] == "erased"
    assert receipt["unscrubbed"] == 0
    assert "replica of the database keeps the text" in receipt["note"]
    assert not has_secret(database)


@pytest.mark.usefixtures("replica")
def test_erasing_a_user_returns_a_receipt(monkeypatch: pytest.MonkeyPatch) -> None:
    # With these, a call that waited for Litestream would outlast the test's time limit.
    monkeypatch.setattr(scrub, "READER_WAIT_SECONDS", LIFETIME_SECONDS)
    with cortex.open(busy_timeout_ms=LIFETIME_SECONDS * 1_000) as memory:
        ana = memory.for_user("ana")
        ana.add(f"I live in {SECRET}")
        memory.for_user("bob").add("hello")

        receipts = [ana.erase(), ana.erase()]
        expired = memory.expire_messages("now")

        assert ana.search(SECRET) == []
    for receipt in receipts:
        assert receipt.state == "erased"
        assert receipt.unscrubbed == 1
        assert "replica of the database keeps the text" in receipt.note
    assert expired.unscrubbed == 2


@pytest.mark.usefixtures("replica")
def test_project_delete_names_the_replica() -> None:
    receipt = ask("project", "delete", "here", "--yes")

    assert receipt["state"] == "erased"
    assert "replica of the database keeps the text" in receipt["note"]


def test_private_database_is_backed_up_and_names_its_own_replica(database: Path) -> None:
    private_id = store("mine", "--private")
    with Replica(Path(f"{database}.private")).run():
        shared = ask("forget", store("ours"), "--yes")
        private = ask("forget", private_id, "--yes")
        ask("backup", "copy")
        ask("restore", "copy")

    assert shared["state"] == "scrubbed"
    assert "replica of the database keeps the text" in private["note"]
    assert "folder .cortex.db.private-litestream," in private["note"]


def test_pending_sweep_deletes_the_vector_graphs_only_once(database: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    deletions = []
    with closing(open_app(settings.load(), face="cli")) as app:
        ctx = app.context
        with Replica(database).run():
            ask("forget", store("newer"), "--yes", "--no-wait")
            monkeypatch.setattr(ctx.semantic_index, "drop_sidecars", lambda: deletions.append(1) or True)
            for _ in range(3):
                asyncio.run(scrub.sweep_unless_running(ctx))
            assert len(deletions) == 1
        asyncio.run(scrub.sweep_unless_running(ctx))

    assert ask("status")["unscrubbed"] == 0


@pytest.mark.usefixtures("replica")
def test_reindex_works() -> None:
    assert ask("reindex")["revisions"] == 1


def test_litestream_may_open_a_new_file_first(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    database = set_up_machine(tmp_path, monkeypatch) / "cortex.db"
    database.parent.mkdir()
    database.touch(mode=0o600)
    with Replica(database).run() as replica:
        assert set(execute(database, "SELECT type, name, tbl_name, sql FROM sqlite_schema")) == litestream.SCHEMA_ROWS

        store("first")

        assert ask("--db", str(replica.download("first")), "ledger", "verify")["ok"]


def test_migration_reaches_the_replica(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    database = set_up_machine(tmp_path, monkeypatch) / "cortex.db"
    Database.open(database, migrations=migrate.load_migrations()[:-1]).close()
    with Replica(database).run() as replica:
        store("first")

        assert ask("--db", str(replica.download("first")), "ledger", "verify")["ok"]
