"""The watcher keeps versions in all worktrees while no question is asked."""

import base64
import os
import random
import re
import signal
import time
from contextlib import closing

import pytest
from tests.repositories import CodeHome, Repository

from cortex.base.system.folder_identity import LOCAL_FILE_SYSTEMS, find_file_system
from cortex.code import work_file
from cortex.code.storage import hold_lock
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.open_trees import OpenTrees
from cortex.code.versions import watcher
from cortex.code.versions.store import TreeStore
from cortex.code.versions.watch_threads import WatchThreads
from cortex.code.vfs import jobs
from cortex.code.worker import launch
from cortex.code.worker.files import WorkerFiles
from cortex.code.workspaces.jobs import ListWorkspaces
from cortex.git.blobs import hash_blob


@pytest.fixture
def watched_repo(tmp_path):
    with CodeHome(tmp_path / "home", code_worker="on") as home:
        repository = Repository(tmp_path / "shop", home).write({"a": "a", "src/b": "b"}).commit()
        repository.ask(jobs.ShowVersionsStatus())
        yield repository


def find_folder(repository):
    return next(repository.home.settings.code_folder.glob("*/work.db")).parent


def wait_until_kept(repository, content):
    """The number of the version with this content. It is read from the work file, since a question would look."""
    deadline = time.monotonic() + 120
    blob = hash_blob(content, "sha1")
    with closing(work_file.open_work_file(find_folder(repository) / "work.db")) as db:
        while not (number := db.execute("SELECT min(number) FROM version WHERE oid = ?", (blob,)).get):
            assert time.monotonic() < deadline
            time.sleep(0.02)
    return number


# An hour of two agents is a step every ten seconds each.
@pytest.mark.parametrize("steps", [25, pytest.param(360, marks=pytest.mark.soak)])
def test_every_version_of_two_careless_agents_can_be_restored(watched_repo, tmp_path, steps):
    rng = random.Random(2)
    versions = []
    agents = [
        watched_repo.add_worktree("one"),
        watched_repo.add_worktree("two", watched_repo.root / ".claude/worktrees/two"),
    ]
    for step in range(steps):
        written = []
        for place, agent in enumerate(agents):
            path = rng.choice(["a", "src/b", "src/new/c", "d"])
            act = rng.randrange(14)
            if act == 0:
                watched_repo.git("worktree", "remove", "--force", str(agent.root))
                agents[place] = watched_repo.add_worktree(f"task-{step}-{place}", rng.choice([agent.root, None]))
            elif act == 1:
                (agent.root / path).unlink(missing_ok=True)
            elif act < 5:
                agent.git(*["clean -fdq", "checkout -q .", "checkout -qf --detach main"][act - 2].split())
            elif act == 5:
                agent.commit()
            else:
                written.append((str(agent.root), path, rng.randbytes(500)))
                agent.write({path: written[-1][2]})
        versions += [(*each, wait_until_kept(watched_repo, each[2])) for each in written]
    for agent in agents:
        watched_repo.git("worktree", "remove", "--force", str(agent.root))

    for place, (root, path, content, number) in enumerate(versions):
        folder = tmp_path / "restored" / str(place)
        watched_repo.ask(jobs.RestoreFiles(source=root, path=path, version=number, folder=str(folder)))
        assert content == (folder / path).read_bytes()


def test_a_new_worker_watches_again_and_waits_for_no_job(watched_repo):
    watched_repo.home.close()
    watched_repo.home.ask(ListWorkspaces())

    with hold_lock(find_folder(watched_repo) / "scan.lock"):
        numbers = [wait_until_kept(watched_repo.write({"a": content}), content) for content in (b"\0one", b"\0two")]

    assert base64.b64decode(watched_repo.ask(jobs.ReadFile(path="a", version=numbers[0])).content) == b"\0one"


def test_worktrees_beyond_the_open_ones_are_scanned_in_turn(repository, monkeypatch):
    monkeypatch.setattr(watcher, "OPEN_WORKTREES_MAX", 2)
    trees = [repository.commit(), repository.add_worktree("one"), repository.add_worktree("two")]
    repository.ask(jobs.ListFiles())
    threads = WatchThreads()
    try:
        threads.watch(find_folder(repository), 10, always=True).has_polled.wait(120)

        assert all(wait_until_kept(tree.write({"a": bytes(tree.root)}), bytes(tree.root)) for tree in trees)
        assert threads.is_needed(idle_seconds=0)
    finally:
        threads.stop()


def test_killed_worker_restarts_automatically_but_stopped_one_does_not(watched_repo):
    files = WorkerFiles(watched_repo.home.settings.code_folder)

    os.kill(int(re.findall(r"process (\d+): started", files.log.read_text())[-1]), signal.SIGKILL)

    assert wait_until_kept(watched_repo.write({"a": b"after the kill"}), b"after the kill")
    watched_repo.home.close()
    assert not launch.was_killed(files)


@pytest.fixture
def manual_watcher(repository):
    """A watcher that the test polls itself."""
    repository.write({"a": "committed"}).commit().ask(jobs.ListFiles())
    folder = find_folder(repository)
    with closing(work_file.open_work_file(folder / "work.db")) as db:
        store = TreeStore(db, OpenTrees(repository.root, folder, lambda _blob: None, watch=False), 10)
        with closing(watcher.WorktreeWatcher(store, folder)) as polling:
            polling.poll()
            yield polling


def test_a_file_that_becomes_ignored_gets_no_new_version(repository, manual_watcher):
    repository.write({"local": "public"}).ask(jobs.ListFiles())
    manual_watcher.poll()

    repository.write({".gitignore": "local\n", "local": "private", "a": None})
    deadline = time.monotonic() + 120
    with closing(work_file.open_work_file(find_folder(repository) / "work.db")) as db:
        while not db.execute("SELECT count(*) FROM version WHERE path = 'a' AND oid IS NULL").get:
            assert time.monotonic() < deadline
            manual_watcher.poll()

    assert [each.version for each in repository.ask(jobs.ShowFileHistory(path="local")).versions] == [1]


def test_edits_during_the_first_scan_of_a_new_worktree_are_kept(repository, manual_watcher, monkeypatch):
    task = repository.add_worktree("task")
    refresh = DiskTree.refresh
    drafts = ["third", "second", "first"]

    def scan_slowly(tree, record, progress):
        tree.walker.feed.watch("", tree.root.stat().st_dev)
        if tree.walker.feed.failure:
            pytest.skip("needs a change feed")
        while drafts and tree.root == task.root:
            task.write({"draft": drafts.pop()})
            record([])
        refresh(tree, record, progress)

    with monkeypatch.context() as patch:
        patch.setattr(DiskTree, "refresh", scan_slowly)
        deadline = time.monotonic() + 120
        while drafts and time.monotonic() < deadline:
            manual_watcher.poll()

    assert [task.ask(jobs.ReadFile(path="draft", version=number)).content for number in (1, 2)] == ["first", "second"]


def test_a_first_scan_waits_for_a_job_while_edits_are_kept(repository, manual_watcher, monkeypatch):
    if find_file_system(repository.root) not in LOCAL_FILE_SYSTEMS:
        pytest.skip("needs a change feed")
    monkeypatch.setattr(watcher, "_POSTPONE_SECONDS_MAX", 3_600)
    task = repository.add_worktree("task")
    refresh = DiskTree.refresh
    scanned = []
    monkeypatch.setattr(DiskTree, "refresh", lambda tree, *rest: scanned.append(tree.root) or refresh(tree, *rest))
    while manual_watcher.count < 2:
        manual_watcher.poll(lambda: True)

    for draft in ("first", "second"):
        os.utime(task.write({"draft": draft}).root / "draft", (0, 0))
        manual_watcher.poll(lambda: True)
    assert task.root not in scanned
    manual_watcher.poll()

    assert task.root in scanned
    assert task.ask(jobs.ReadFile(path="draft", version=1)).content == "first"


def test_write_in_an_idle_worktree_is_recorded_immediately(repository, manual_watcher, monkeypatch):
    if find_file_system(repository.root) not in LOCAL_FILE_SYSTEMS:
        pytest.skip("needs a change feed")
    for name, value in {"OPEN_WORKTREES_MAX": 2, "_TURN_SECONDS": 0, "_REST_FACTOR": 1e-9}.items():
        monkeypatch.setattr(watcher, name, value)
    repository.write({"src/deep/b": "committed"}).commit()
    trees = [repository, *map(repository.add_worktree, ("one", "two", "three"))]
    for _ in trees:
        manual_watcher.poll()
    monkeypatch.setattr(watcher, "_TURN_SECONDS", 3_600)
    manual_watcher.poll()

    for draft in ("first", "second"):
        for tree in trees:
            tree.write({"src/deep/draft": draft})
            manual_watcher.poll()

    assert {tree.ask(jobs.ReadFile(path="src/deep/draft", version=1)).content for tree in trees} == {"first"}
