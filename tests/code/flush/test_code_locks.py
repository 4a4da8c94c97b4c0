"""Locks on paths and symbols: exclusion, expiry, and their effect on writes."""

import threading
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from tests.code.flush.drafts import PAY, REMOTE_WRITER, edit
from tests.repositories import Repository

from cortex.code.answers.questions import DescribeEdit
from cortex.code.jobs import JobCaller
from cortex.code.locks import leases
from cortex.code.ops.running import describe_caller, open_client
from cortex.code.worker.client import CodeClient
from cortex.errors import Forbidden, Invalid, LockConflict, NotFound, TimedOut
from cortex.requests import DropTree, ListLocks, MoveFiles, PreviewFlush, ReleaseLock, RunFlush, TakeLock

SetClock = Callable[[str, float, float], None]


@pytest.fixture
def set_clock(monkeypatch: pytest.MonkeyPatch) -> SetClock:
    return lambda *reading: monkeypatch.setattr(leases, "read_clock", lambda: leases.ClockReading(*reading))


def take(repository: Repository, target: str, actor: str = "ada", **options: object) -> int:
    return repository.ask(TakeLock(target=target, **options), actor=actor).token


def list_targets(repository: Repository) -> list[str]:
    return [lock.target for lock in repository.ask(ListLocks()).locks]


def test_lock_excludes_ancestors_and_descendants_in_every_worktree(shop: Repository) -> None:
    other = shop.add_worktree("task")
    take(shop, "Cart")

    for target in (".", "src/", "/src/pay.py", "src/pay.py:Cart", "total", "src/pay.py:3"):
        with pytest.raises(LockConflict, match=r"ada in shop holds an exclusive lock on src/pay\.py:Cart"):
            take(other, target, shared=True)
    for target in ("charge", "src/pay", "new.py"):
        take(other, target)
    for target, error in (("../x", Invalid), ("charges", NotFound), ("src/pay.py:gone", NotFound)):
        with pytest.raises(error):
            take(other, target)

    assert list_targets(shop) == ["src/pay.py:Cart", "src/pay.py:charge", "src/pay", "new.py"]


def test_shared_locks_admit_each_other_and_no_writer(shop: Repository) -> None:
    first, second = (take(shop, "notes.txt", actor, shared=True) for actor in ("ada", "bob"))

    with pytest.raises(LockConflict, match="bob"):
        edit(shop, {"notes.txt": "two"}, first)
    with pytest.raises(LockConflict, match="bob"):
        take(shop, "notes.txt")
    shop.ask(ReleaseLock(target="notes.txt"), actor="bob")

    assert first < second < take(shop, "notes.txt")


@pytest.mark.parametrize("tree", ["draft", None])
def test_a_write_needs_the_live_token_of_each_lock_that_it_touches(shop: Repository, tree: str | None) -> None:
    token = take(shop, "charge")
    changed = {"src/pay.py": PAY.replace("2", "20")}

    edit(shop, {"src/pay.py": PAY.replace("1", "10")}, tree=tree, actor="bob")
    for text in (PAY.replace("2", "20"), PAY.replace("def c", "@cached\ndef c"), PAY.replace("charge", "pay"), None):
        with pytest.raises(LockConflict):
            edit(shop, {"src/pay.py": text}, tree=tree)
    with pytest.raises(LockConflict, match="only that agent"):
        edit(shop, changed, token, tree=tree, actor="bob")
    edit(shop, changed, token, tree=tree)
    shop.ask(ReleaseLock(token=token), actor="ada")
    with pytest.raises(LockConflict, match="expired or was released"):
        edit(shop, {"src/pay.py": PAY}, token, tree=tree)


def test_a_flush_passes_only_the_locks_of_its_own_tree(shop: Repository) -> None:
    edit(shop, {"notes.txt": "two", "src/new.txt": "new"})
    take(shop, "notes.txt", tree="draft")
    take(shop, "src", "bob")

    assert "bob" in shop.ask(PreviewFlush(tree="draft")).blocked
    for job in (RunFlush(tree="draft"), RunFlush(tree="draft", branch="topic"), ReleaseLock(target="src")):
        with pytest.raises(LockConflict):
            shop.ask(job)
    with pytest.raises(Forbidden):
        shop.ask(ReleaseLock(target="src", force=True), **REMOTE_WRITER)
    shop.ask(ReleaseLock(target="src", force=True))

    assert shop.ask(RunFlush(tree="draft")).flushed
    shop.ask(DropTree(name="draft"))
    assert list_targets(shop) == []


def test_lease_duration_ignores_wall_clock_changes(shop: Repository, set_clock: SetClock) -> None:
    set_clock("boot", 100, 1e9)
    token = take(shop, "src", ttl_seconds=60)

    set_clock("boot", 159, 2e9)
    assert token == take(shop, "src", token=token) == take(shop, "src")
    for reading, is_held in (
        (("boot", 218, 0), True),
        (("next boot", 10, 2e9 + 59), True),
        (("next boot", 10, 2e9 + 60), False),
        (("next boot", 60, 0), False),
        (("boot", 219, 0), False),
    ):
        set_clock(*reading)
        assert list_targets(shop) == ["src"] * is_held
    with pytest.raises(LockConflict, match="expired"):
        take(shop, "src", token=token)
    assert token < take(shop, "src", "bob")


def test_waiting_for_a_lock_does_not_block_the_workspace(shop: Repository) -> None:
    take(shop, "src")
    with pytest.raises(TimedOut, match="ada"):
        take(shop, "src", "bob", wait_seconds=0.01)
    context = shop.home.context
    waiting = threading.Event()
    job = TakeLock(target="src", wait_seconds=120, workspace="shop")

    with ThreadPoolExecutor() as threads:
        lock = threads.submit(open_client(context).run, job, describe_caller(context.caller), lambda *_: waiting.set())
        assert waiting.wait(120)
        shop.ask(ReleaseLock(all=True), actor="ada")

    assert [lock.result().token] == [held.token for held in shop.ask(ListLocks()).locks]


def test_only_one_concurrent_caller_gets_the_lock(shop: Repository) -> None:
    def compete(number: int) -> object:
        with closing(CodeClient(shop.home.settings)) as client:
            return client.run(TakeLock(target="src"), JobCaller(actor=f"agent-{number}", project="shop"))

    with ThreadPoolExecutor(4) as threads:
        attempts = [threads.submit(compete, number) for number in range(4)]

    assert {LockConflict: 3, type(None): 1} == Counter(type(attempt.exception()) for attempt in attempts)


def test_an_agent_that_edits_with_its_own_tools_is_shown_the_lock(shop: Repository) -> None:
    other = shop.add_worktree("task")
    take(shop, "notes.txt", reason="new\nwording")
    warning = ['Locked: ada in shop holds an exclusive lock on notes.txt ("new wording").']

    assert warning == other.write({"notes.txt": "two"}).ask(DescribeEdit(paths=["notes.txt"]), actor="ada").lines
    assert warning == other.write({"notes.txt": "by a shell"}).ask(DescribeEdit(paths=[]), actor="ada").lines
    assert other.write({"old.txt": "two"}).ask(DescribeEdit(paths=["old.txt"])).lines == []
    assert shop.write({"notes.txt": "two"}).ask(DescribeEdit(paths=["notes.txt"]), actor="ada").lines == []


@pytest.mark.parametrize(("before", "after"), [("src", "lib"), ("src/pay.py:charge", "lib/pay.py:charge")])
def test_a_lock_follows_a_rename_once_that_is_in_the_main_checkout(shop: Repository, before: str, after: str) -> None:
    shop.ask(
        MoveFiles(tree="draft", path="src", to="lib", lock_tokens=(take(shop, before, tree="draft"),)), actor="ada"
    )
    assert list_targets(shop) == [before]

    shop.ask(RunFlush(tree="draft"), actor="ada")

    assert list_targets(shop) == [after]
