"""File versions seen on disk can be restored, within the storage budget, until they are forgotten."""

import random
from contextlib import closing
from pathlib import Path

import apsw
import pytest
from tests.kills import describe_folder, run_job, run_until_step
from tests.repositories import CodeHome, Repository

from cortex import errors
from cortex.base import times
from cortex.code.answers.questions import DescribeEdit
from cortex.code.vfs import jobs
from cortex.code.workspaces.jobs import IndexCode, VerifyWorkspace

LOOK = jobs.ShowFileHistory()


def test_point_in_time_restore_is_exact_and_undoable(repository):
    root = repository.write({"a": "committed", "same": "same"}).commit().root
    repository.write({"a": b"dos\r\n", "d/bin": bytes(range(256)), "run": "#!/bin/sh", "empty": ""})
    (root / "run").chmod(0o700)
    (root / "link").symlink_to("../nowhere")
    repository.ask(LOOK)
    moments = [(times.now(), describe_folder(root))]
    repository.git("clean", "-fdq")
    repository.git("checkout", "-q", ".")
    repository.write({"d": "now a file", "run/x": "now a folder"}).ask(LOOK)
    moments.append((times.now(), describe_folder(root)))

    for at, expected in moments:
        repository.ask(jobs.RestoreFiles(at=at))
        assert describe_folder(root) == expected


def test_restore_saves_unrecorded_content_first(repository):
    repository.write({"a": "first"}).ask(LOOK)

    (file,) = repository.write({"a": "unseen"}).ask(jobs.RestoreFiles(path="a")).files

    assert (repository.root / "a").read_text() == "first"
    assert repository.ask(jobs.ReadFile(path="a", version=file.replaced_version)).content == "unseen"


def test_recording_leaves_no_descriptor_open(repository):
    repository.write({"a": "first"}).ask(LOOK)
    repository.home.close()

    assert repository.root / ".git" not in {link.resolve() for link in Path("/dev/fd").iterdir()}


def test_work_outlives_its_worktree_and_its_collected_branch(repository, tmp_path):
    task = repository.write({"shared": "old"}).commit().add_worktree("task")
    task.write({"done": "committed"}).commit().write({"draft": "uncommitted"}).ask(LOOK)
    expected = describe_folder(task.root)
    for command in ("worktree remove -f ../task", "branch -D task", "reflog expire --expire=now --all", "prune"):
        repository.git(*command.split())
    repository.write({"shared": "newer"}).ask(IndexCode(rebuild=True))

    assert repository.ask(jobs.RestoreFiles()).history.removed_worktrees == [str(task.root)]
    assert repository.ask(jobs.ReadFile(path=str(task.root / "draft"))).content == "uncommitted"
    repository.ask(jobs.RestoreFiles(source="task", folder="../rescued"))
    restored = repository.ask(jobs.RestoreFiles(source="task"))

    assert describe_folder(tmp_path / "rescued") == expected
    assert [file.path for file in restored.files] == ["done", "draft"]


def test_hook_attributes_already_recorded_changes(repository):
    repository.write({"before": "0"}).ask(LOOK)
    repository.write({"edited": "1", "generated": "2"}).ask(LOOK)

    repository.ask(DescribeEdit(paths=[]), actor="codex")
    repository.ask(DescribeEdit(paths=[str(repository.root / "edited")]), actor="claude")

    authors = {each.path: each.author for each in repository.ask(LOOK).versions}
    assert authors == {"before": None, "edited": "claude", "generated": "codex"}


def test_secrets_files_are_named_but_neither_kept_nor_deleted(repository):
    repository.ask(jobs.SnapshotTree(name="empty"))
    repository.write({".env": "A=1", "deploy": "-----BEGIN PRIVATE KEY-----", ".env.example": "A="})

    restored = repository.ask(jobs.RestoreFiles(source="empty"))

    assert {".env", "deploy"} == restored.skipped.keys() == repository.ask(jobs.ShowVersionsStatus()).left_out.keys()
    assert repository.ask(VerifyWorkspace()).kept_contents == 1


def test_the_budget_drops_large_old_versions_and_spares_snapshots(tmp_path):
    rng = random.Random(1)
    with CodeHome(tmp_path / "home", code_versions_mb=1) as home:
        folder = Repository(tmp_path / "plain", home, git=False)
        for number in range(15):
            folder.write({"data": rng.randbytes(200_000), "note": str(number)})
            folder.ask(LOOK if number else jobs.SnapshotTree(name="first"))

        status = folder.ask(jobs.ShowVersionsStatus())

        assert status.used_bytes <= 1_000_000
        assert status.pruned_contents >= 9
        assert folder.ask(jobs.ReadFile(path="note", version=2)).content == "1"
        assert folder.ask(jobs.ReadFile(path="data", tree="first")).size == 200_000
        with pytest.raises(errors.NotFound, match="versions_mb"):
            folder.ask(jobs.RestoreFiles(path="data", version=2))


def test_forget_erases_raw_bytes_and_spares_other_versions(repository):
    code = repository.home.settings.code_folder
    rest = f"# {random.Random(1).randbytes(300).hex()}\n"
    repository.write({"a.py": f"def zqxjleak(): pass\n{rest}"}).ask(IndexCode())
    repository.ask(jobs.SnapshotTree(name="leaked"))
    repository.write({"a.py": rest}).ask(IndexCode())
    with closing(apsw.Connection(str(next(code.glob("*/work.db"))))) as db:
        traces = (db.execute("SELECT data FROM content WHERE base IS NULL").get, b"qxjleak")

    def find_traces():
        return [any(trace in file.read_bytes() for file in code.glob("*/*")) for trace in traces]

    assert find_traces() == [True, True]
    repository.write({"a.py": None}).ask(jobs.ForgetVersions(containing="zqxjleak"))

    assert find_traces() == [False, False]
    assert rest == repository.ask(jobs.ReadFile(path="a.py", version=2)).content
    assert repository.ask(IndexCode(tree="leaked")).units == 0
    with pytest.raises(errors.Forgotten):
        repository.ask(jobs.ReadFile(path="a.py", version=1))


def test_forgetting_names_the_copies_that_restoring_a_backup_left(repository):
    repository.write({"a": "leak"}).ask(LOOK)
    work = next(repository.home.settings.code_folder.glob("*/work.db"))
    copies = [f"{work}.before-restore-1.bak{ending}" for ending in ("", "-wal")]
    for copy in copies:
        Path(copy).touch()

    assert copies == repository.write({"a": None}).ask(jobs.ForgetVersions(path="a")).remaining


@pytest.mark.parametrize("rounds", [12, pytest.param(300, marks=pytest.mark.soak)])
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_kill_loses_nothing_kept_and_leaves_no_half_written_file(tmp_path, rounds):
    rng = random.Random(1)
    names = ("a", "d/b", "d/c")
    with CodeHome(tmp_path / "home") as home:
        folder = Repository(tmp_path / "plain", home, git=False).write(dict.fromkeys(names, "first"))
        run_job(folder, jobs.SnapshotTree(name="first"))
        acts = [
            (LOOK, "record_paths", {}),
            (jobs.RestoreFiles(source="first"), "write_files", dict.fromkeys(names, "first")),
            (jobs.WriteFile(path="a", content="new" * 9_000), "write_files", {"a": "new" * 9_000}),
        ]
        steps = {}
        kept = {}
        for number in range(len(acts) + rounds):
            job, start, changes = acts[number % len(acts)]
            before = {name: rng.randbytes(3_000).hex() for name in names}
            folder.write(before)

            step = rng.randrange(steps[job]) if job in steps else None
            steps.setdefault(job, run_until_step(lambda job=job: run_job(folder, job), step, after=start))

            assert all((folder.root / name).read_text() in {before[name], changes.get(name)} for name in names)
            seen = [each for each in run_job(folder, LOOK).versions if each.cause == "seen"]
            assert {name: (folder.root / name).read_text() for name in names} in (before, before | changes)
            assert describe_folder(folder.root).keys() == {"d", *names}
            kept.update({(each.path, each.version): before[each.path] for each in seen[: len(names)]})

        assert len(names) * (len(acts) + rounds) == len(kept)
        assert kept == {key: folder.ask(jobs.ReadFile(path=key[0], version=key[1])).content for key in kept}
