"""Merges with commits among other people and processes: a remote, API keys, a second merge, and kill -9."""

import itertools
import os
import shutil
import sys
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from tests.code.sessions.history_shop import (
    add_hook,
    commit,
    list_branches,
    list_debris,
    list_log,
    name_user,
    read_status,
)
from tests.code.sessions.shop import BILLING, CART, FILES, NOTES, merge, read, start
from tests.code.sessions.team import add_teammate
from tests.kills import run_job, run_until_step
from tests.mcp.client import connect_client
from tests.nodes import run_server
from tests.repositories import CodeHome, Repository

import cortex
import forked
from cortex.code.flush.jobs import SetCommand
from cortex.code.sessions.jobs import ListSessions, MergeSession, UpdateSession
from cortex.code.vfs.jobs import WriteFile


@pytest.fixture
def shop(shop: Repository) -> Repository:
    return name_user(shop)


def define(name: str) -> str:
    return f"\n\ndef {name}():\n    return '{name}'\n"


def test_three_agents_and_a_teammate_leave_a_clean_history(shop: Repository) -> None:
    teammate = add_teammate(shop)
    expected = []

    def work(folder: Repository, name: str, subject: str, path: str) -> None:
        before = read(folder, path) if (folder.root / path).exists() else ""
        commit(folder, subject, {path: before + define(subject)}, author=f"{name} <{name}@example.org>")
        expected.append(f"{name}: {subject}")

    def push(subject: str) -> None:
        teammate.git("pull", "-q", "--rebase")
        work(teammate, "tim", subject, "team.py")
        teammate.git("push", "-q")

    def finish(name: str) -> None:
        done = shop.run_cli("session", "merge", name, "--commit")
        assert done.returncode == 0, done.stdout + done.stderr
        assert read_status(shop) == [], done.stdout + done.stderr

    ann, bob, cat = agents = [start(shop, name) for name in ("ann", "bob", "cat")]
    for agent in agents:
        work(agent, agent.root.name, f"{agent.root.name}_first", "billing.py")
    push("team_first")
    ann.git("pull", "-q", "--rebase", "origin", "main")
    work(ann, "ann", "ann_second", "team.py")
    finish("ann")
    shop.git("push", "-q")
    push("team_second")
    shop.ask(UpdateSession(session="bob"))
    bob.git("pull", "-q", "--no-rebase", "--no-edit", "origin", "main")
    work(bob, "bob", "bob_second", "bob.py")
    work(cat, "cat", "cat_second", "cat.py")
    finish("cat")
    finish("bob")
    push("team_third")
    shop.git("pull", "-q", "--rebase")
    shop.git("push", "-q")

    assert sorted(expected) == sorted(list_log(shop))
    assert read_status(shop) == []
    assert list_branches(shop) == ["main"]
    assert list_debris(shop) == []
    assert len(shop.git("worktree", "list").splitlines()) == 1
    code = "".join(map(Path.read_text, shop.root.glob("*.py")))
    assert [code.count(f"def {line.split()[1]}(") for line in expected] == [1] * len(expected)


def test_two_merges_at_once_both_arrive(shop: Repository) -> None:
    for name in ("ann", "bob"):
        commit(start(shop, name), name, {"billing.py": BILLING + define(name)})
    with ThreadPoolExecutor() as pool:
        runs = list(pool.map(lambda name: shop.run_cli("session", "merge", name, "--commit"), ("ann", "bob")))
    assert [run.returncode for run in runs] == [0, 0]
    assert sorted(list_log(shop)) == ["Ada: ann", "Ada: bob"]
    assert read_status(shop) == []
    assert list_branches(shop) == ["main"]


def kill_with_children(pid: int, number: int, kill: Callable[[int, int], None] = os.kill) -> None:
    for child in Path(f"/proc/self/task/{pid}/children").read_text().split():
        kill(int(child), number)
    kill(pid, number)


def kill_merges(folder: Path, kills: Iterable[tuple[str, int]], branch: str | None, *, with_git: bool) -> set[bool]:
    """Kill the same merge at each step after a function, until it finishes. Return which outcomes occurred."""
    before = ["Ada: Meanwhile"]
    after = ["Ada: Meanwhile", "Ada: First", "Ada: Second"]
    outcomes = set()
    with CodeHome(folder / "now/home") as home:
        shop = name_user(Repository(folder / "now/shop", home)).write(FILES).commit()
        task = start(shop)
        job = MergeSession(session="task", commit=True, branch=branch)
        commit(task, "First", {"a/b.txt": "b\n", "billing.py": None})
        commit(task, "Second", {"notes.txt": NOTES + "more\n"})
        commit(shop, "Meanwhile", {"c.txt": "c\n"})
        shop.write({"notes.txt": "mine\n" + NOTES}).git("add", "notes.txt")
    shutil.copytree(folder / "now", folder / "saved", symlinks=True)

    def work() -> None:
        pytest.MonkeyPatch().setattr(os, "kill", kill_with_children if with_git else os.kill)
        run_job(shop, job)

    for function, step in kills:
        shutil.rmtree(folder / "now")
        shutil.copytree(folder / "saved", folder / "now", symlinks=True)
        if run_until_step(work, step, after=function):
            break
        assert list_log(shop) in (before, after)

        is_open = bool(run_job(shop, ListSessions()).total)

        expected = before if is_open or branch else after
        assert list_log(shop) == expected, step
        assert read_status(shop) == ["M  notes.txt"], step
        assert list_debris(shop) == [], step
        if is_open:
            run_job(shop, job)
        assert list_log(shop, branch or "main") == after, step
        assert not task.root.exists(), step
        assert list_branches(shop) == sorted({"main", branch or "main"}), step
        assert read_status(shop) == ["M  notes.txt"], step
        assert read(shop, "notes.txt") == "mine\n" + NOTES + "more\n" * (not branch)
        outcomes.add(is_open)
    return outcomes


@pytest.mark.skipif(sys.platform == "win32", reason="needs fork")
def test_killed_merge_leaves_the_branch_as_before_or_after(tmp_path: Path) -> None:
    kills = [("_run_commit", 1), ("_apply_step", 5), ("prune_folders", 0), ("complete", 2), ("release_folder", 0)]
    assert kill_merges(tmp_path, kills, None, with_git=False) == {True, False}


@pytest.mark.soak
@pytest.mark.timeout(7_200)
@pytest.mark.skipif(sys.platform != "linux", reason="finds child processes in /proc")
@pytest.mark.parametrize(("branch", "with_git"), [(None, False), (None, True), ("new", True), ("cortex-task", False)])
def test_merge_survives_a_kill_at_any_step(tmp_path: Path, branch: str | None, with_git: bool) -> None:
    kills = (("create_commits", step) for step in itertools.count(0, 3))
    assert kill_merges(tmp_path, kills, branch, with_git=with_git) == {True, False}


def test_write_key_cannot_run_hooks(shop: Repository, tmp_path: Path) -> None:
    add_hook(shop, "pre-commit", f"touch {tmp_path}/ran")
    with (
        run_server(tmp_path, CORTEX_CODE_WORKER="off", CORTEX_CODE_COMMIT_MERGES="on") as node,
        cortex.open(node.url, key=node.key, project="shop") as admin,
    ):
        admin.workspace_create("shop", str(shop.root))
        key = admin.create_key(name="agent", scopes=["write"], projects=["shop"]).secret
        with cortex.open(node.url, key=key, project="shop") as agent:
            for name in ("one", "two"):
                agent.session_start(name, purpose=f"Add {name}")
                agent.call(WriteFile(tree=name, path=f"{name}.py", content=CART))
            for options in ({}, {"commit": True}, {"branch": "new"}, {"preview": True}):
                with pytest.raises(cortex.Forbidden):
                    agent.session_merge("one", **options)
            assert agent.session_merge("one", commit=False).merged is True
            assert not (tmp_path / "ran").exists()
        assert admin.session_merge("two").committed
    assert list_log(shop) == ["Owner: Add two"]
    assert read_status(shop) == ["?? one.py"]
    assert (tmp_path / "ran").exists()


def test_hooks_get_the_environment_of_the_agent_not_of_the_worker(tmp_path: Path) -> None:
    folder = tmp_path / "home"
    with CodeHome(folder, code_worker="on", db=folder / "memory.db") as home:
        shop = name_user(Repository(tmp_path / "shop", home)).write(FILES).commit()
        commit(start(shop), "Add a", {"a.txt": "a\n"})
        add_hook(shop, "pre-commit", 'test "$SIGNER" = agent')
        variables = {"CORTEX_EMBEDDER_KIND": "none", "CORTEX_MCP_TOOLS": "code", "SIGNER": "agent"}
        with connect_client(folder, CLAUDE_PROJECT_DIR=str(shop.root), **variables) as client:
            report = client.call("cortex_session", {"action": "merge", "session": "task", "commit": True})["merge"]
        assert next(iter(report)) == "warnings"
        assert list_log(shop) == ["Ada: Add a"]


def test_warnings_are_printed_before_anything_is_written(shop: Repository, tmp_path: Path) -> None:
    start(shop).write({"notes.txt": NOTES + "more\n"})
    shop.write({"notes.txt": "mine\n" + NOTES})
    stopped = merge(shop, stop_at_warnings=True)
    assert stopped.ok is False
    assert stopped.merged is False
    assert len(stopped.warnings) == 1
    output = tmp_path / "output"
    shop.ask(SetCommand(name="look", command=f"cp {output} {output}.before"))  # a check runs before the write
    with output.open("wb") as file:
        words = [sys.executable, "-P", "-m", "cortex", "session", "merge", "task", "--check", "look"]
        forked.run(words, cwd=shop.root, env=shop.home.environ, stdout=file, check=True)
    assert output.with_suffix(".before").read_text() == f"Warning: {stopped.warnings[0]}\n"
    assert output.read_text().count("Warning") == 1
    assert "Merged" in output.read_text()
