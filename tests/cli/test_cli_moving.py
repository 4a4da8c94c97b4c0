"""Moving to another machine, in the ways that docs/guides/import-export.md describes."""

import shutil
import sys
from pathlib import Path

import pytest
from tests.cli.argv import drive, run

from cortex import settings
from cortex.backup import archive, back_up_all
from cortex.backup.work_folder import make_work_folder
from cortex.base.progress import ignore_progress


def succeed(*lines: str) -> None:
    for line in lines:
        assert drive(line.split())[0] == 0, line


@pytest.mark.parametrize("way", ["whole folder", "backup and keys"])
def test_facts_and_votes_survive_a_move(home: Path, monkeypatch: pytest.MonkeyPatch, way: str) -> None:
    fact = run(["--json", "store", "Invoices are sent on the 3rd"]).body["id"]
    succeed("agent add ana", f"vote {fact} +1 --agent ana", f"vote {fact} +1", "backup move.db")

    for part in ["."] if way == "whole folder" else ["admin", "agents", "custody"]:
        shutil.copytree(home / ".cortex" / part, home / "new" / part)
    shutil.rmtree(home / ".cortex")
    monkeypatch.setenv("CORTEX_HOME", str(home / "new"))
    if way == "backup and keys":
        succeed("restore move.db")

    assert b"ana" in drive(["votes", fact])[1]
    succeed(
        f"vote {fact} -1 --agent ana", f"vote {fact} -1", f"resolve {fact} false", "ledger verify", "vote-ledger verify"
    )


@pytest.fixture
def passphrase(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_BACKUP_PASSPHRASE", "caf\u00e9 olive")
    monkeypatch.setattr(archive, "KDF_MEMORY_BYTES", 8 << 10)
    monkeypatch.setattr(archive, "CHUNK_BYTES", 64 << 10)


def read_files(folder: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


@pytest.mark.usefixtures("passphrase")
def test_one_encrypted_file_carries_keys_and_settings_to_other_paths(
    home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    old = home / ".cortex"
    new = home / "new"
    (old / "m.db.hub").mkdir(parents=True)
    (old / "m.db.hub" / "ca.pem").write_text("of the hub")
    (old / "config.toml").write_text(f"db = '{old / 'm.db'}'\nagent = 'bo'\n[admin]\nkey = '{old / 'safe.key'}'\n")
    fact = run(["--json", "store", "Invoices are sent on the 3rd"]).body["id"]
    succeed("agent add ana", f"vote {fact} +1 --agent ana", f"vote {fact} +1", "backup --all move")
    before = read_files(old)
    monkeypatch.setenv("CORTEX_HOME", str(new))
    succeed("store first-try")
    key = (new / "cortex.db.key").read_bytes()

    restored = run(["--json", "restore", "move", "--passphrase-file", "-"], "cafe\u0301 olive\r\n".encode()).body

    assert b"Invoices" not in Path("move").read_bytes()
    assert key in [Path(path).read_bytes() for path in restored["files_before"]]
    assert b"first-try" in Path(restored["before"]).read_bytes()
    assert read_files(old) == before
    assert (new / "cortex.db.hub" / "ca.pem").read_text() == "of the hub"
    shutil.rmtree(old)
    assert run(["--json", "vote", fact, "-1"]).body["agent"] == "bo"
    succeed(f"vote {fact} -1 --agent ana", f"resolve {fact} false", "ledger verify", "vote-ledger verify")


@pytest.mark.usefixtures("passphrase")
def test_receipts_of_votes_since_the_backup_survive_its_restore() -> None:
    fact = run(["--json", "store", "Invoices are sent on the 3rd"]).body["id"]
    succeed(
        "agent add ana", f"vote {fact} +1 --agent ana", "backup --all b", f"vote {fact} -1 --agent ana --reason late"
    )

    succeed("restore b", "vote-ledger resubmit", "vote-ledger verify")

    assert b"late" in drive(["votes", fact])[1]


@pytest.mark.usefixtures("passphrase")
def test_bad_backup_is_diagnosed_and_changes_nothing(home: Path) -> None:
    succeed("store note", "backup --all good")
    good = Path("good").read_bytes()
    before = read_files(home / ".cortex")

    def flip(at: int) -> bytes:
        return good[:at] + bytes([good[at] ^ 1]) + good[at + 1 :]

    def pack(*names: str) -> bytes:
        return b"".join(
            archive.encrypt_files([(name, Path("good")) for name in names], "caf\u00e9 olive", ignore_progress)
        )

    assert b"wrong passphrase" in drive(["restore", "good", "--passphrase-file", "-"], b"other\n")[2]
    for cause, contents in {
        b"truncated": [good[:40], good[:100_000], good[:-21]],
        b"damaged": [flip(35), flip(30_000), good + b"\n"],
        b"unexpected entry": [pack("home/admin/../../x", "database")],
        b"not an SQLite file": [pack("setting/node_key", "home/admin/x.key", "database")],
    }.items():
        for content in contents:
            Path("bad").write_bytes(content)
            assert cause in drive(["restore", "bad"])[2]
    assert read_files(home / ".cortex") == before


@pytest.mark.usefixtures("passphrase")
def test_no_backup_is_written_that_restore_would_refuse(home: Path) -> None:
    succeed("init")
    (home / ".cortex" / "admin" / "copy of 12:30").write_text("stray")

    assert drive(["backup", "--all", "move"])[0] == 3
    assert not Path("move").exists()


@pytest.mark.skipif(sys.platform == "win32", reason="an open file keeps its name there")
@pytest.mark.usefixtures("passphrase")
def test_backup_never_writes_an_unencrypted_copy(home: Path) -> None:
    succeed("store Invoices")
    seen: set[str] = set()

    def look(*_: object) -> None:
        seen.update(path.name for path in home.glob(".cortex/.cortex.db.*/*"))

    back_up_all(settings.load(), home / "move", "olive", look)

    assert {"work.lock"} == seen


@pytest.mark.usefixtures("passphrase")
def test_only_abandoned_work_folders_are_removed(home: Path) -> None:
    succeed("store Invoices")
    with make_work_folder(home / ".cortex/cortex.db") as in_use:
        shutil.copytree(in_use, in_use.with_name(".cortex.db.killed"))

        succeed("backup --all move")

        assert list(home.glob(".cortex/.cortex.db.*")) == [in_use]
