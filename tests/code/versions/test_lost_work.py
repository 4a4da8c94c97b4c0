"""After a host's clean-up, the plainest restore brings back the work and nothing else."""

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


def test_a_folder_gets_back_what_was_reset_and_keeps_what_was_committed(task):
    task.write({"b": "committed"}).commit()
    wipe(task)

    task.ask(jobs.RestoreFiles(path="."))

    assert {"a": "edited", "b": "committed", "new": "added"} == read_files(task)


def test_an_agent_whose_worktree_was_wiped_and_removed_gets_its_work_back(repository, task):
    wipe(task)
    repository.git("worktree", "remove", str(task.root))

    (removed,) = task.ask(jobs.RestoreFiles()).history.removed_worktrees
    task.ask(jobs.RestoreFiles(source=removed))

    assert {"a": "edited", "b": "old", "new": "added"} == read_files(repository)


def test_a_removal_that_was_seen_halfway_loses_no_file(repository, task):
    task.write({"a": "edited", "b": "edited", "new": "added"}).ask(LOOK)
    task.write({"a": None, "new": None}).ask(LOOK)
    shutil.rmtree(task.root)

    repository.ask(jobs.RestoreFiles(source="task"))

    assert {"a": "edited", "b": "edited", "new": "added"} == read_files(repository)


def test_a_write_from_a_removed_worktree_does_not_land_in_another_workspace(repository, task, tmp_path):
    repository.ask(CreateWorkspace(name="other", root_path=str(tmp_path / "other")))
    shutil.rmtree(task.root)

    with pytest.raises(Forbidden, match="read-only"):
        task.ask(jobs.WriteFile(path="late", content="text"))

    assert not (tmp_path / "other").exists()


def test_restoring_a_snapshot_leaves_the_ignored_files_that_it_could_not_hold(task):
    task.write({".gitignore": "output"}).ask(jobs.WriteFile(path="output", content="ignored"))
    task.ask(jobs.SnapshotTree(name="before"))

    task.write({"new": "added"}).ask(jobs.RestoreFiles(source="before"))

    assert {"a": "old", "b": "old", "output": "ignored"} == read_files(task)


def test_what_a_worktree_merged_from_main_does_not_replace_newer_files(repository, task):
    repository.write({"b": "merged"}).commit()
    task.git("merge", "-q", "main")
    task.write({"a": "edited"}).ask(LOOK)
    shutil.rmtree(task.root)

    repository.write({"b": "newest"}).commit().ask(jobs.RestoreFiles(source="task"))

    assert {"a": "edited", "b": "newest"} == read_files(repository)


def test_what_was_committed_to_main_under_watch_outlives_git(repository, task):
    repository.ask(LOOK)
    repository.write({"a": "committed later"}).commit().ask(jobs.SnapshotTree(name="kept"))
    shutil.rmtree(repository.root)

    restored = repository.ask(jobs.RestoreFiles(workspace=str(repository.root), source="kept"))

    assert ({"a": "committed later"}, {"b"}) == (read_files(repository), restored.skipped.keys())
