"""A backup or restore that cannot finish names the fault, and loses or exposes nothing."""

import errno
import shutil
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import apsw
import pytest
from tests.cli.argv import run
from tests.promises.restoring import ask, list_texts, read_files, set_up_machine, store

import cortex
from cortex.backup import archive
from cortex.base.progress import ignore_progress
from cortex.base.system import files
from cortex.errors import Invalid

MEMORY_CAP_MB = 200


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    home = set_up_machine(tmp_path, monkeypatch)
    store("older")
    return home


def read_error(*words: str, code: int = 3) -> str:
    return ask(*words, code=code)["error"]["message"]


def execute(database: Path | str, script: str) -> None:
    with closing(apsw.Connection(str(database))) as connection:
        connection.execute(script).fetchall()


def interrupt_restore(backup: str) -> None:
    """Run a restore whose disk fails after the commit, before the database is replaced."""
    move_file = files.move_file

    def fail_for_database(source: Path, target: Path) -> None:
        if Path(target).name.startswith("cortex.db.before-restore"):
            raise OSError(errno.EIO, "Input/output error")
        move_file(source, target)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(files, "move_file", fail_for_database)
        assert "cannot finish the restore" in read_error("restore", backup)
        assert "cannot finish the restore" in read_error("store", "would be lost")


def test_unusable_archives_change_nothing(home: Path) -> None:
    header, *frames = archive.encrypt_files([("setting/node_key", Path(__file__))], "olive", ignore_progress)
    archives = {
        ("contains no database", 1): header + b"".join(frames),
        ("damaged after byte", 1): header + b"\xff" * 4,
        ("newer Cortex", 3): header.replace(b"/v1\n", b"/v2\n"),
    }
    before = read_files(home)

    for (fault, code), content in archives.items():
        Path("backup").write_bytes(content)

        assert fault in read_error("restore", "backup", code=code)
        assert read_files(home) == before


@pytest.mark.parametrize("source", ["file", "setting"])
def test_passphrase_encrypts_a_single_file(source: str, monkeypatch: pytest.MonkeyPatch) -> None:
    store("My dentist is Dr Okafor", "--private")
    Path("passphrase").write_text("olive")
    if source == "file":
        monkeypatch.delenv("CORTEX_BACKUP_PASSPHRASE")

    assert run(["backup", "copy", *(["--passphrase-file", "passphrase"] if source == "file" else [])]).exit_code == 0

    assert b"Okafor" not in Path("copy").read_bytes()
    ask("restore", "copy", "--passphrase-file", "passphrase")


def test_program_with_a_passphrase_gets_no_plain_backup() -> None:
    with cortex.open() as memory, pytest.raises(Invalid, match="a passphrase is set"):
        memory.backup("copy")

    assert not Path("copy").exists()


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux limits mapped memory with RLIMIT_DATA")
@pytest.mark.parametrize("target", ["backups/", "plain.db"])
def test_backup_holds_a_private_database_twice_as_large_as_memory(
    home: Path, target: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("CORTEX_BACKUP_PASSPHRASE")
    store("My dentist is Dr Okafor", "--private")
    private = next(home.rglob("cortex.db.private"))
    with closing(apsw.Connection(str(private))) as padded:
        padded.execute("PRAGMA auto_vacuum = NONE; VACUUM; CREATE TABLE padding (data)")
        padded.executemany("INSERT INTO padding VALUES (zeroblob(1 << 20))", [()] * 2 * MEMORY_CAP_MB)
        padded.execute("DROP TABLE padding")
    assert private.stat().st_size >= 2 * MEMORY_CAP_MB << 20
    Path("backups").mkdir()
    Path("passphrase").write_text("olive")
    options = ["--passphrase-file", "passphrase"] if target == "backups/" else []
    capped = ["sh", "-c", f'ulimit -d {MEMORY_CAP_MB << 10} && exec "$@"', "sh", sys.executable, "-m", "cortex"]

    subprocess.run([*capped, "backup", target, *options], check=True, timeout=300)

    for file in private.parent.glob("cortex.db.private*"):
        file.unlink()
    ask("restore", target, *options)
    assert "My dentist is Dr Okafor" in list_texts()


def test_backup_of_a_missing_database_prunes_nothing(home: Path) -> None:
    Path("backups").mkdir()
    first = ask("backup", "backups/")["path"]
    (home / "cortex.db").unlink()

    assert "database not found" in read_error("backup", "backups/", "--keep", "1")
    assert [path.name for path in Path("backups").iterdir()] == [Path(first).name]


def test_failed_pruning_is_reported_and_keeps_the_new_backup(monkeypatch: pytest.MonkeyPatch) -> None:
    Path("backups").mkdir()
    first = Path(ask("backup", "backups/")["path"])
    store("newer")
    unlink = Path.unlink

    def refuse_first(path: Path, missing_ok: bool = False) -> None:
        if path.name == first.name:
            raise PermissionError(errno.EACCES, "Permission denied")
        unlink(path, missing_ok)

    monkeypatch.setattr(Path, "unlink", refuse_first)

    assert "was written, but cannot delete" in read_error("backup", "backups/", "--keep", "1")
    assert ask("restore", "backups/")["facts"] == 2


def test_restore_is_finished_once_the_disk_works_again(home: Path) -> None:
    ask("backup", "plain")
    store("newer")

    interrupt_restore("plain")

    assert list_texts() == ["older"]
    (saved,) = home.glob("cortex.db.before-restore-*.bak")
    assert ask("restore", str(saved))["facts"] == 2


def test_copy_of_an_unfinished_restore_changes_no_outside_file(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_DB", str(Path("data/cortex.db").resolve()))
    store("elsewhere")
    config = home / "config.toml"
    config.write_text("# old")
    ask("backup", "encrypted", "--all")
    config.unlink()
    interrupt_restore("encrypted")
    shutil.copytree("data", "copy")
    config.write_text("# new")

    assert "begun in another folder" in read_error("--db", "copy/cortex.db", "list")
    assert config.read_text() == "# new"


def test_restore_converts_the_page_size() -> None:
    ask("backup", "plain")
    store("newer")
    execute("plain", "PRAGMA journal_mode = DELETE; PRAGMA page_size = 8192; VACUUM")

    ask("restore", "plain")

    assert list_texts() == ["older"]


def test_restore_over_a_dropped_table_keeps_erasures_and_warns(home: Path) -> None:
    fact_id = store("forgotten")
    ask("key", "create", "--name", "ci")
    ask("backup", "plain")
    ask("forget", fact_id)
    execute(home / "cortex.db", "DROP TABLE api_key")

    assert "API key" in " ".join(ask("restore", "plain", code=1)["warnings"])
    assert list_texts() == ["older"]


def test_restored_receipts_omit_reasons_about_forgotten_facts(home: Path) -> None:
    with cortex.open() as memory:
        forgotten = memory.store("forgotten").id
        kept = memory.store("kept").id
        memory.add_agent("bob")
        memory.vote(forgotten, 1, agent="bob", reason="quokka")
        memory.vote(kept, 1, agent="bob", reason="wombat")
    ask("backup", "encrypted", "--all")
    ask("forget", forgotten)
    (receipts,) = home.rglob("bob.receipts")
    receipts.unlink()

    ask("restore", "encrypted")

    assert b"wombat" in receipts.read_bytes()
    assert [path for path, content in read_files(home).items() if b"quokka" in content] == []


def test_restore_of_shared_facts_warns_of_a_split_project() -> None:
    store("mine", "--private")
    ask("backup", "plain")
    ask("project", "rename", "here", "there")

    (warning,) = ask("restore", "plain", "--only", "shared", code=1)["warnings"]
    ask(*warning.split("`")[1].split()[1:])

    assert [fact["project"] for fact in ask("list", "--all-projects")["facts"]] == ["here", "here"]


@pytest.mark.parametrize("options", [[], ["--all"]])
def test_restore_of_a_workspace_leaves_the_facts(options: list[str]) -> None:
    subprocess.run(["git", "init", "-q"], check=True)
    ask("command", "set", "test", "true")
    ask("backup", "../backup", *options)
    ask("command", "unset", "test")
    store("newer")

    assert "has no workspace" in read_error("restore", "../backup", "--workspace", "other", code=1)
    assert "backup file not found" in read_error("restore", "../typo", "--workspace", "work")
    ask("restore", "../backup", "--workspace", "work")

    assert [command["name"] for command in ask("command", "list")["commands"]] == ["test"]
    assert list_texts() == ["newer", "older"]
