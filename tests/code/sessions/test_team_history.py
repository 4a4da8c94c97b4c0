"""Merges with commits among other people and processes: a remote, API keys, a second merge, and kill -9."""

import itertools
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from tests.code.sessions.history_shop import (
    add_hook,
    add_remote,
    commit,
    list_branches,
    list_debris,
    list_log,
    name_user,
    read_status,
)
from tests.code.sessions.shop import BILLING, CART, FILES, NOTES, merge, read, start
from tests.mcp.client import connected
from tests.nodes import running
from tests.repositories import CodeHome, Repository

import cortex
from cortex.code.sessions.jobs import ListSessions, UpdateSession
from cortex.code.vfs.jobs import WriteFile

KILLER = str(Path(__file__).with_name("killed_merge.py"))


@pytest.fixture
def shop(shop: Repository) -> Repository:
    return name_user(shop)


def define(name: str) -> str:
    return f"\n\ndef {name}():\n    return '{name}'\n"


def test_three_agents_and_a_teammate_leave_a_clean_history(shop: Repository) -> None:
    teammate, expected = add_remote(shop), []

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
        assert (0, []) == (done.returncode, read_status(shop)), done.stdout + done.stderr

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
    assert ([], ["main"], [], 1) == (
        read_status(shop),
        list_branches(shop),
        list_debris(shop),
        len(shop.git("worktree", "list").splitlines()),
    )
    code = "".join(map(Path.read_text, shop.root.glob("*.py")))
    assert [1] * len(expected) == [code.count(f"def {line.split()[1]}(") for line in expected]


def test_two_merges_at_once_both_arrive(shop: Repository) -> None:
    for name in ("ann", "bob"):
        commit(start(shop, name), name, {"billing.py": BILLING + define(name)})
    with ThreadPoolExecutor() as pool:
        runs = list(pool.map(lambda name: shop.run_cli("session", "merge", name, "--commit"), ("ann", "bob")))
    assert [0, 0] == [run.returncode for run in runs]
    assert (["Ada: ann", "Ada: bob"], [], ["main"]) == (sorted(list_log(shop)), read_status(shop), list_branches(shop))


def kill_merge(folder: Path, step: int, first: str, reach: str, *options: str) -> bool:
    """Kill a merge at one step, and check both outcomes. Return False if it finished before that step."""
    with CodeHome(folder / "home") as home:
        shop = name_user(Repository(folder / "shop", home)).write(FILES).commit()
        task = start(shop)
        commit(task, "First", {"a/b.txt": "b\n", "billing.py": None})
        commit(task, "Second", {"notes.txt": NOTES + "more\n"})
        commit(shop, "Meanwhile", {"c.txt": "c\n"})
        shop.write({"notes.txt": "mine\n" + NOTES}).git("add", "notes.txt")
        command = [sys.executable, "-P", KILLER, str(step), first, reach, "session", "merge", "task", *options]
        done = subprocess.run(command, cwd=shop.root, env=home.environ, start_new_session=True, check=False)
        assert done.returncode in {0, -signal.SIGKILL}
        before, after = ["Ada: Meanwhile"], ["Ada: Meanwhile", "Ada: First", "Ada: Second"]
        assert list_log(shop) in (before, after)

        is_open = bool(shop.ask(ListSessions()).total)

        is_branch = "--branch" in options
        assert (before if is_open or is_branch else after, ["M  notes.txt"]) == (list_log(shop), read_status(shop))
        assert [] == list_debris(shop)
        if is_open:
            merge(shop, commit=True, branch="new" if is_branch else None)
        assert (after, False) == (list_log(shop, "new" if is_branch else "main"), task.root.exists())
        assert (["main", *["new"] * is_branch], ["M  notes.txt"]) == (list_branches(shop), read_status(shop))
        assert "mine\n" + NOTES + "more\n" * (not is_branch) == read(shop, "notes.txt")
        return done.returncode != 0


@pytest.mark.skipif(sys.platform == "win32", reason="needs process groups")
@pytest.mark.parametrize(("step", "first"), [(3, "message"), (3, "write.applying"), (14, "write.applying")])
def test_killed_merge_leaves_the_branch_as_before_or_after(tmp_path: Path, step: int, first: str) -> None:
    assert kill_merge(tmp_path, step, first, "group", "--commit")


@pytest.mark.soak
@pytest.mark.timeout(3_600)
@pytest.mark.skipif(sys.platform != "linux", reason="finds child processes in /proc")
@pytest.mark.parametrize(("reach", "option"), [("group", "--commit"), ("all", "--commit"), ("all", "--branch new")])
def test_merge_survives_a_kill_at_every_step(tmp_path: Path, reach: str, option: str) -> None:
    for step in itertools.count(1):
        if not kill_merge(tmp_path / str(step), step, "message", reach, *option.split()):
            break
    assert step > 20


def test_write_key_cannot_run_hooks(shop: Repository, tmp_path: Path) -> None:
    add_hook(shop, "pre-commit", f"touch {tmp_path}/ran")
    with (
        running(tmp_path, CORTEX_CODE_WORKER="off", CORTEX_CODE_COMMIT_MERGES="on") as node,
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
            assert (True, False) == (agent.session_merge("one", commit=False).merged, (tmp_path / "ran").exists())
        assert admin.session_merge("two").committed
    assert (["Owner: Add two"], ["?? one.py"], True) == (list_log(shop), read_status(shop), (tmp_path / "ran").exists())


def test_hooks_get_the_environment_of_the_agent_not_of_the_worker(tmp_path: Path) -> None:
    folder = tmp_path / "home"
    with CodeHome(folder, code_worker="on", db=folder / "memory.db") as home:
        shop = name_user(Repository(tmp_path / "shop", home)).write(FILES).commit()
        commit(start(shop), "Add a", {"a.txt": "a\n"})
        add_hook(shop, "pre-commit", 'test "$SIGNER" = agent')
        variables = {"CORTEX_EMBEDDER_KIND": "none", "CORTEX_MCP_TOOLS": "code", "SIGNER": "agent"}
        with connected(folder, CLAUDE_PROJECT_DIR=str(shop.root), **variables) as client:
            report = client.call("cortex_session", {"action": "merge", "session": "task", "commit": True})["merge"]
        assert ("warnings", ["Ada: Add a"]) == (next(iter(report)), list_log(shop))


def test_warnings_are_printed_before_anything_is_written(shop: Repository, tmp_path: Path) -> None:
    start(shop).write({"notes.txt": NOTES + "more\n"})
    shop.write({"notes.txt": "mine\n" + NOTES})
    stopped = merge(shop, stop_at_warnings=True)
    assert (False, False, 1) == (stopped.ok, stopped.merged, len(stopped.warnings))
    output, command = tmp_path / "output", [sys.executable, "-P", KILLER, "1", "write.journal", "group"]
    with output.open("wb") as file:
        words = [*command, "session", "merge", "task"]
        subprocess.run(words, cwd=shop.root, env=shop.home.environ, stdout=file, start_new_session=True, check=False)
    assert (f"Warning: {stopped.warnings[0]}\n", "mine\n" + NOTES) == (output.read_text(), read(shop, "notes.txt"))
    printed = shop.run_cli("session", "merge", "task").stdout
    assert (True, 1) == (printed.startswith(f"{output.read_text()}Merged"), printed.count("Warning"))
