"""After a client cleans up a worktree, a plain restore recovers the work and nothing else."""

import shutil

import pytest

from cortex.code.vfs import jobs
from cortex.code.workspaces.jobs import CreateWorkspace
from cortex.errors import Forbidden

LOOK = jobs.ShowFileHistory()


@pytest.fixture
def task(repository):
    task = repository.write({"a": "old", "b": "old"}).commit().add_worktree("task")
    task.ask(LOOK)
    return task


def wipe(tree):
    tree.write({"a": "edited", "new": "added"}).ask(LOOK)
    tree.git("reset", "-q", "--hard")
    tree.git("clean", "-fdq")
    tree.ask(LOOK)


def read_files(tree):
    return {file.name: file.read_text() for file in tree.root.glob("[!.]*")}


def test_restore_recovers_reset_work_and_preserves_commits(task):
    task.write({"b": "committed"}).commit()
    wipe(task)

    task.ask(jobs.RestoreFiles(path="."))

    assert read_files(task) == {"a": "edited", "b": "committed", "new": "added"}


def test_work_is_recovered_from_a_wiped_and_removed_worktree(repository, task):
    wipe(task)
    repository.git("worktree", "remove", str(task.root))

    (removed,) = task.ask(jobs.RestoreFiles()).history.removed_worktrees
    task.ask(jobs.RestoreFiles(source=removed))

    assert read_files(repository) == {"a": "edited", "b": "old", "new": "added"}


def test_a_removal_that_was_seen_halfway_loses_no_file(repository, task):
    task.write({"a": "edited", "b": "edited", "new": "added"}).ask(LOOK)
    task.write({"a": None, "new": None}).ask(LOOK)
    shutil.rmtree(task.root)

    repository.ask(jobs.RestoreFiles(source="task"))

    assert read_files(repository) == {"a": "edited", "b": "edited", "new": "added"}


def test_write_from_a_removed_worktree_never_hits_another_workspace(repository, task, tmp_path):
    repository.ask(CreateWorkspace(name="other", root_path=str(tmp_path / "other")))
    shutil.rmtree(task.root)

    with pytest.raises(Forbidden, match="read-only"):
        task.ask(jobs.WriteFile(path="late", content="text"))

    assert not (tmp_path / "other").exists()


def test_snapshot_restore_leaves_ignored_files_alone(task):
    task.write({".gitignore": "output"}).ask(jobs.WriteFile(path="output", content="ignored"))
    task.ask(jobs.SnapshotTree(name="before"))

    task.write({"new": "added"}).ask(jobs.RestoreFiles(source="before"))

    assert read_files(task) == {"a": "old", "b": "old", "output": "ignored"}


def test_changes_merged_from_main_do_not_replace_newer_files(repository, task):
    repository.write({"b": "merged"}).commit()
    task.git("merge", "-q", "main")
    task.write({"a": "edited"}).ask(LOOK)
    shutil.rmtree(task.root)

    repository.write({"b": "newest"}).commit().ask(jobs.RestoreFiles(source="task"))

    assert read_files(repository) == {"a": "edited", "b": "newest"}


def test_watched_commits_to_main_are_restorable_after_git_loses_them(repository, task):
    repository.ask(LOOK)
    repository.write({"a": "committed later"}).commit().ask(jobs.SnapshotTree(name="kept"))
    shutil.rmtree(repository.root)

    restored = repository.ask(jobs.RestoreFiles(workspace=str(repository.root), source="kept"))

    assert read_files(repository) == {"a": "committed later"}
    assert restored.skipped.keys() == {"b"}
