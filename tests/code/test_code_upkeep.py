"""Backup, restore, doctor and status with the files of code memory."""

import asyncio
import json
import queue
import shutil
from contextlib import closing

import apsw
import pytest
from msgspec import structs
from tests.repositories import CodeHome

from cortex import backup as maintenance
from cortex.admin.database_file import Backup
from cortex.admin.doctor import Diagnose
from cortex.app import open_app
from cortex.backup import backup_schedule
from cortex.base.progress import ignore_progress
from cortex.code import work_file
from cortex.code.backup.workspace_restore import restore_workspace
from cortex.code.flush.jobs import ListCommands, SetCommand, UnsetCommand
from cortex.code.workspaces.jobs import IndexCode, ListWorkspaces
from cortex.errors import Corrupt
from cortex.git.blobs import hash_blob


@pytest.fixture
def work_path(repository):
    repository.write({"a.py": "def charge(): pass\n"}).commit().ask(IndexCode())
    repository.home.close()
    (path,) = repository.home.settings.code_folder.glob("*/work.db")
    keep(path, b"first")
    return path


def record_leak(repository):
    """Save a token in a source file, and revert it."""
    for text in ('TOKEN = "Hunter2-leaked"\n', "TOKEN = read_token()\n"):
        repository.write({"pay.py": text})
        assert repository.run_cli("vfs", "history", "pay.py").returncode == 0


def has_leak(repository):
    folder = repository.home.settings.code_folder
    with closing(work_file.open_work_file(next(folder.glob("*/work.db")))) as db:
        return any(b"leaked" in work_file.read_content(db, blob) for blob in work_file.list_contents(db))


@pytest.mark.parametrize("selection", ["forget --containing hunter2 --all-projects", "project delete {project}"])
def test_forget_previews_and_erases_file_versions(repository, selection):
    assert repository.run_cli("init").returncode == 0
    record_leak(repository)
    (workspace,) = json.loads(repository.run_cli("workspace", "list", "--json").stdout)["workspaces"]
    selection = selection.format(project=workspace["project"])

    preview = repository.run_cli(*selection.split())
    assert preview.returncode == 1
    assert "shop: pay.py" in preview.stdout
    assert has_leak(repository)

    assert repository.run_cli(*selection.split(), "--yes").returncode == 0
    assert not has_leak(repository)


@pytest.mark.parametrize(
    "selection", ["--containing hunter2 --tag old", "--containing hunter2 --project other", "--all"]
)
def test_forget_of_other_facts_keeps_file_versions(repository, selection):
    assert repository.run_cli("init").returncode == 0
    record_leak(repository)

    assert repository.run_cli("forget", *selection.split(), "--yes").returncode == 0

    assert has_leak(repository)


def test_forget_spares_a_file_that_only_a_fork_has(repository):
    assert repository.run_cli("init").returncode == 0
    record_leak(repository)
    assert repository.run_cli("workspace", "fork", "trial").returncode == 0
    assert repository.run_cli("vfs", "write", "plan.md", "Rotate hunter2", "--tree", "trial").returncode == 0

    erasure = repository.run_cli("forget", "--containing", "hunter2", "--yes")

    assert erasure.returncode == 1
    assert "shop: plan.md in trial" in erasure.stdout
    assert not has_leak(repository)
    assert "Rotate" in repository.run_cli("vfs", "read", "plan.md", "--tree", "trial").stdout


def keep(path, content):
    with closing(work_file.open_work_file(path)) as db:
        work_file.keep_content(db, hash_blob(content, "sha1"), content)


def holds(path, content):
    with closing(work_file.open_work_file(path)) as db:
        return work_file.read_content(db, hash_blob(content, "sha1")) == content


def call(repository, request):
    with closing(open_app(repository.home.settings, face="cli", create=True)) as app:
        return asyncio.run(app.call(request))


def test_status_lists_workspaces_before_any_fact_is_stored(repository, work_path):
    (workspace,) = json.loads(repository.run_cli("status", "--json").stdout)["workspaces"]

    assert workspace["name"] == "shop"
    assert workspace["root"] == str(repository.root)
    assert workspace["index_bytes"] > 0


def test_restore_replaces_open_workspace_db_and_preserves_newer_data(repository, work_path, tmp_path):
    call(repository, Backup(target=str(tmp_path / "copy.db")))
    repository.ask(IndexCode())
    keep(work_path, b"second")

    restored = maintenance.restore(repository.home.settings, tmp_path / "copy.db", ignore_progress)

    assert restored.workspaces == 1
    assert holds(work_path, b"first") is True
    assert holds(work_path, b"second") is False
    assert holds(tmp_path / restored.files_before[0], b"second")
    assert repository.ask(IndexCode()).source_files == 1


def test_a_full_backup_brings_workspaces_to_another_home(repository, work_path, tmp_path):
    maintenance.back_up_all(repository.home.settings, tmp_path / "all.bak", "a long passphrase", ignore_progress)

    with CodeHome(tmp_path / "other") as other:
        maintenance.restore_all(other.settings, tmp_path / "all.bak", "a long passphrase", ignore_progress)

        assert [record.name for record in other.ask(ListWorkspaces()).workspaces] == ["shop"]
        assert holds(other.settings.code_folder / work_path.parent.name / "work.db", b"first")


def test_damaged_workspace_db_is_reported_and_fixed_by_restore(repository, work_path, tmp_path):
    call(repository, Backup(target=str(tmp_path / "copy.db")))
    work_path.write_bytes(b"junk" * 4096)
    assert [check.name for check in call(repository, Diagnose()).checks if not check.ok] == ["code memory"]
    second = call(repository, Backup(target=str(tmp_path / "second.db")))
    assert second.exit_code == 1
    assert "work.db" in second.workspace_errors[0]

    maintenance.restore(repository.home.settings, tmp_path / "copy.db", ignore_progress)

    assert call(repository, Diagnose()).ok
    assert holds(work_path, b"first")


def test_damaged_workspace_is_restored_alone_from_its_latest_backup(repository, work_path, tmp_path):
    settings = structs.replace(repository.home.settings, backup_keep=1)
    target = f"{tmp_path}/stored/"
    (tmp_path / "stored").mkdir()
    sound = maintenance.back_up_all(settings, target, "a long passphrase", ignore_progress)
    work_path.write_bytes(b"junk" * 4096)
    partial = maintenance.back_up_all(settings, target, "a long passphrase", ignore_progress)
    assert partial.exit_code == 1
    assert partial.deleted == []
    assert f"--workspace {work_path.parent.name}" in repr(call(repository, Diagnose()))

    restored = restore_workspace(settings, target, "shop", "a long passphrase", ignore_progress)

    assert restored.source == sound.path
    assert holds(work_path, b"first") is True
    assert list(settings.home.glob("*.before-restore-*")) == []


def test_forgotten_file_versions_stay_forgotten_after_a_restore(repository, work_path, tmp_path):
    for text in ("old = 1\n", "new = 2\n"):
        assert repository.write({"b.py": text}).run_cli("vfs", "history", "b.py").returncode == 0
    call(repository, Backup(target=str(tmp_path / "copy.db")))
    assert holds(work_path, b"old = 1\n")
    assert repository.run_cli("vfs", "forget", "b.py").returncode == 0

    maintenance.restore(repository.home.settings, tmp_path / "copy.db", ignore_progress)

    assert not holds(work_path, b"old = 1\n")


def test_a_command_that_was_unset_is_reported_and_closed_to_remote_callers(repository, work_path, tmp_path):
    repository.ask(SetCommand(name="deploy", command="true", allow_remote=True))
    call(repository, Backup(target=str(tmp_path / "copy.db")))
    repository.ask(UnsetCommand(name="deploy"))

    restored = maintenance.restore(repository.home.settings, tmp_path / "copy.db", ignore_progress)

    assert "deploy" in restored.workspace_notes[0]
    assert [command.allow_remote for command in repository.ask(ListCommands()).commands] == [False]


def test_a_scheduled_backup_warns_of_a_damaged_workspace(repository, work_path, tmp_path, monkeypatch):
    work_path.write_bytes(b"junk" * 4096)
    warnings = queue.SimpleQueue()
    monkeypatch.setattr(backup_schedule, "START_DELAY_SECONDS", 0)
    monkeypatch.setattr(backup_schedule.logger, "warning", lambda text, *values: warnings.put(text % values))
    schedule = {"backup_target": f"{tmp_path}/", "backup_passphrase": "a long passphrase", "backup_every_seconds": 999}

    with backup_schedule.schedule_backups(structs.replace(repository.home.settings, **schedule)):
        assert f"incomplete: workspace {work_path.parent.name}" in warnings.get(timeout=120)


def test_restore_continues_if_a_workspace_db_cannot_be_installed(repository, work_path, tmp_path):
    call(repository, Backup(target=str(tmp_path / "copy.db")))
    shutil.rmtree(work_path.parent)
    work_path.parent.touch()

    restored = maintenance.restore(repository.home.settings, tmp_path / "copy.db", ignore_progress)

    assert restored.exit_code == 1
    assert restored.workspaces == 0
    assert work_path.parent.name in restored.workspace_errors[0]
    assert repository.run_cli("ledger", "verify").returncode == 0


@pytest.mark.parametrize("damage", ["workspace = '../out'", "data = zeroblob(8192)", "data = x''"])
def test_backup_with_a_bad_workspace_db_changes_nothing(repository, work_path, tmp_path, damage):
    call(repository, Backup(target=str(tmp_path / "copy.db")))
    with closing(apsw.Connection(str(tmp_path / "copy.db"))) as db:
        db.execute(f"UPDATE packed_work_file SET {damage}")
    shutil.rmtree(work_path.parent)

    with pytest.raises(Corrupt):
        maintenance.restore(repository.home.settings, tmp_path / "copy.db", ignore_progress)

    assert not work_path.exists()
    assert list(repository.home.settings.home.glob("*.before-restore-*")) == []
