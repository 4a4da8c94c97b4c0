"""Sessions next to a user who keeps editing, agents who commit everything, and branches that were pushed."""

import itertools
import os
import shutil
import sys
from collections.abc import Iterable
from pathlib import Path

import pytest
from tests.code.sessions.history_shop import add_hook, commit, list_log, name_user, read_status
from tests.code.sessions.shop import BILLING, FILES, NOTES, merge, read, start
from tests.code.sessions.team import add_teammate, list_changed, publish
from tests.kills import run_job, run_until_step
from tests.repositories import CodeHome, Repository

from cortex.code.flush.jobs import RunFlush
from cortex.code.sessions import jobs
from cortex.errors import Unavailable

DRAFT = {"notes.txt": f"password\n{NOTES}", "diary.txt": "password\n"}


def update(shop: Repository) -> str:
    return " ".join(shop.ask(jobs.UpdateSession(session="task")).notes)


@pytest.mark.parametrize("is_pushed", [False, True])
@pytest.mark.parametrize("has_moved", [False, True])
def test_a_discarded_draft_is_never_committed(shop: Repository, has_moved: bool, is_pushed: bool) -> None:
    add_teammate(name_user(shop))
    task = start(shop.write(DRAFT))
    commit(task, "One", {"notes.txt": f"password\n{NOTES}one\n"})
    commit(task, "Two", {"notes.txt": f"password\n{NOTES}one\ntwo\n"})
    if is_pushed:
        task.git("push", "-q", "origin", "HEAD")
    shop.write({"notes.txt": NOTES, "diary.txt": None})
    if has_moved:
        commit(shop, "Meanwhile", {"a.txt": "a\n"})

    update(shop)
    assert read_status(task) == []
    assert list_changed(shop) == ["notes.txt"]
    merge(shop, commit=True)

    assert list_log(shop)[-2:] == ["Ada: One", "Ada: Two"]
    assert read_status(shop) == []
    assert "password" not in shop.git("log", "-p")
    assert f"{NOTES}one\ntwo\n" == read(shop, "notes.txt")


def test_an_update_follows_a_draft_that_was_finished(shop: Repository) -> None:
    task = start(name_user(shop).write(DRAFT))
    commit(task, "Own", {"billing.py": f"{BILLING}TAX = 1\n"})
    commit(shop, "Finished", {"notes.txt": f"done\n{NOTES}", "diary.txt": "done\n"})

    assert "diary.txt" in update(shop)

    assert list_log(task) == ["Ada: Finished", "Ada: Own"]
    assert read_status(task) == []
    assert task.git("show", "--name-only", "--format=") == "billing.py"


def test_an_edit_of_a_discarded_draft_stays_a_conflict(shop: Repository) -> None:
    task = start(name_user(shop).write({"notes.txt": f"password\nuser\n{NOTES}"}))
    commit(task, "Own", {"notes.txt": f"password\nadmin\n{NOTES}"})
    commit(shop, "Meanwhile", {"notes.txt": NOTES, "a.txt": "a\n"})

    update(shop)

    assert merge(shop, commit=True).merged is False
    assert read(shop, "notes.txt") == NOTES


def test_an_update_keeps_commits_whose_files_were_merged(shop: Repository) -> None:
    task = start(name_user(shop))
    commit(task, "Own", {"a.txt": "a\n"})
    merge(shop, keep_open=True)
    shop.write({"a.txt": "b\n"})

    update(shop)

    assert list_log(task) == ["Ada: Own"]


def test_an_update_keeps_commits_whose_files_were_flushed(shop: Repository) -> None:
    task = start(name_user(shop))
    commit(task, "Own", {"a.txt": "a\n"})
    shop.ask(RunFlush(tree="task"))
    shop.write({"b.txt": "b\n"})
    update(shop)
    shop.write({"a.txt": "b\n"})

    update(shop)

    assert list_log(task) == ["Ada: Own"]


def test_an_update_follows_a_draft_beside_an_unrelated_history(shop: Repository) -> None:
    task = start(name_user(shop).write(DRAFT))
    root = task.git("commit-tree", "-m", "Library", task.git("hash-object", "-w", "-t", "tree", os.devnull))
    task.git("merge", "-q", "--allow-unrelated-histories", "-m", "Join", root)
    shop.write({"notes.txt": NOTES, "diary.txt": None})

    update(shop)

    assert read(task, "notes.txt") == NOTES


def test_twin_commits_of_two_agents_both_arrive(shop: Repository) -> None:
    for name, text in (("ann", f"first\n{NOTES}"), ("bob", f"{NOTES}last\n")):
        start(name_user(shop), name).write({"notes.txt": text}).git("commit", "-qam", "Notes", "--date=@1700000000")
    for name in ("ann", "bob"):
        merge(shop, name, commit=True)

    assert list_log(shop) == ["Tester: Notes"] * 2


def test_the_printed_push_works_for_a_branch_that_was_pushed(shop: Repository) -> None:
    mate = add_teammate(name_user(shop))
    task = start(shop)
    commit(task, "Own", {"a.txt": "a\n"})
    task.git("push", "-q", "origin", "HEAD")
    publish(mate, {"b.txt": "b\n"})
    shop.git("pull", "-q")

    (note,) = (note for note in merge(shop, branch="cortex-task").notes if "git push" in note)

    shop.git(*note.partition(": git ")[2].split(), "-q")
    assert list_log(shop, "origin/cortex-task") == ["Tester: Teammate's change", "Ada: Own"]


def test_a_branch_names_what_stands_in_the_way_of_a_pull_request(shop: Repository) -> None:
    publish(add_teammate(name_user(shop)), {"b.txt": "b\n"}, "taken")
    shop.git("fetch", "-q")
    commit(shop, "Private", {"c.txt": "c\n"})
    commit(start(shop), "Own", {"a.txt": "a\n"})

    notes = " ".join(merge(shop, branch="taken").notes)

    assert all(part in notes for part in ("1 commit of main", "origin/taken has other commits"))
    assert "--force" not in notes


def test_a_refusal_says_what_to_change(shop: Repository) -> None:
    task = start(name_user(shop)).write({"a.txt": "a\n"})
    add_hook(shop, "commit-msg", "exit 1")
    assert "--message" in " ".join(merge(shop, commit=True).notes)

    refused = commit(task, "Own", {})

    assert f"amend {refused[:8]}" in " ".join(merge(shop, commit=True).notes)


@pytest.mark.skipif(sys.platform == "win32", reason="the signing program is a shell script")
def test_an_update_signs_in_the_environment_of_its_caller(tmp_path: Path) -> None:
    with CodeHome(tmp_path / "home", code_worker="on") as home:
        shop = name_user(Repository(tmp_path / "shop", home)).write(FILES).commit()
        task = start(shop)
        commit(task, "Own", {"a.txt": "a\n"})
        commit(shop, "Meanwhile", {"b.txt": "b\n"})
        script = 'cat >/dev/null; test "$KEY" && printf "\\n[GNUPG:] SIG_CREATED \\n" >&2 && echo "$KEY"'
        shop.git("config", "gpg.program", str(add_hook(shop, "sign", script)))
        shop.git("config", "commit.gpgSign", "true")
        with pytest.raises(Unavailable, match="sign a commit"):
            update(shop)
        home.environ["KEY"] = "unlocked"

        assert shop.run_cli("session", "update", "task").returncode == 0

        assert "gpgsig unlocked" in task.git("cat-file", "commit", "HEAD")


def kill_updates(folder: Path, kills: Iterable[tuple[str, int]]) -> int:
    """Kill the same update at each step after a function, then merge. Return the number of kills before it finishes."""
    job = jobs.UpdateSession(session="task")
    killed = 0
    with CodeHome(folder / "now/home") as home:
        shop = name_user(Repository(folder / "now/shop", home)).write(FILES).commit()
        task = start(shop.write(DRAFT))
        commit(task, "One", {"notes.txt": f"password\n{NOTES}one\n"})
        commit(task, "Two", {"notes.txt": f"password\n{NOTES}one\ntwo\n"})
        task.write({"open.txt": "open\n"})
        commit(shop, "Meanwhile", {"notes.txt": NOTES, "diary.txt": None, "billing.py": None, "a.txt": "a\n"})
    shutil.copytree(folder / "now", folder / "saved", symlinks=True)

    for function, step in kills:
        shutil.rmtree(folder / "now")
        shutil.copytree(folder / "saved", folder / "now", symlinks=True)
        if run_until_step(lambda: run_job(shop, job), step, after=function):
            break
        killed += 1
        if step % 2:
            run_job(shop, job)
            assert read_status(task) == ["?? open.txt"], step
        run_job(shop, jobs.MergeSession(session="task", commit=True, message="Open"))

        assert list_log(shop) == ["Ada: Meanwhile", "Ada: One", "Ada: Two", "Owner: Open"]
        assert read_status(shop) == []
        assert "password" not in shop.git("log", "-p"), step
        assert f"{NOTES}one\ntwo\n" == read(shop, "notes.txt"), step
        assert shop.git("ls-files").split() == [".gitignore", "a.txt", "notes.txt", "open.txt"], step
    return killed


@pytest.mark.skipif(sys.platform == "win32", reason="needs fork")
def test_a_killed_update_loses_and_leaks_nothing(tmp_path: Path) -> None:
    assert kill_updates(tmp_path, [("remove_copies", 1), ("_move_head", 0), ("prune_folders", 0)]) == 3


@pytest.mark.soak
@pytest.mark.timeout(7_200)
@pytest.mark.skipif(sys.platform == "win32", reason="needs fork")
def test_an_update_survives_a_kill_at_any_step(tmp_path: Path) -> None:
    assert kill_updates(tmp_path, (("remove_copies", step) for step in itertools.count(0, 7))) > 0
