"""Sessions as the source of a flush and as the holder of locks."""

from pathlib import Path

import pytest
from tests.code.flush.drafts import edit
from tests.repositories import Repository

from cortex.errors import Conflict, NotFound, OutOfScope, SyncConflict
from cortex.requests import AbandonSession, ListLocks, ResolveFlush, RunFlush, StartSession, TakeLock


def test_a_session_flushes_its_own_work_within_its_globs(shop: Repository) -> None:
    shop.write({"old.txt": "uncommitted\n"})
    session = shop.ask(StartSession(name="task", write=["*.txt"]), actor="ada").session
    folder = Repository(Path(session.folder), shop.home)
    folder.write({"notes.txt": "two\n", "old.txt": "old\n", ".env": "KEY=1\n", "stray.py": ""})

    with pytest.raises(OutOfScope, match="stray"):
        folder.ask(RunFlush())
    with pytest.raises(SyncConflict, match=r"old\.txt"):
        folder.write({"stray.py": None}).ask(RunFlush())
    folder.ask(ResolveFlush(use="target"))
    report = folder.ask(RunFlush())
    assert ["old.txt"] == shop.ask(RunFlush(tree="task", branch="topic")).uncommitted

    assert (["notes.txt"], [".env"]) == ([file.path for file in report.files], report.secrets)
    assert ("ada", "") == (shop.git("log", "-1", "--format=%an", "topic"), shop.git("diff", "topic"))


@pytest.mark.parametrize("virtual", [True, False])
def test_an_abandoned_session_loses_its_locks_and_not_its_work(shop: Repository, virtual: bool) -> None:
    shop.ask(StartSession(name="task", virtual=virtual, ttl_seconds=3600))
    edit(shop, {"notes.txt": "two\n"}, tree="task")
    assert shop.ask(TakeLock(target="src", tree="task", ttl_seconds=7200)).seconds_left <= 3600

    shop.ask(AbandonSession(session="task"))
    shop.ask(RunFlush(tree="task", branch="rescued"))

    assert ([], "two") == (shop.ask(ListLocks()).locks, shop.git("show", "rescued:notes.txt"))
    for job in (TakeLock(target="src", tree="task"), RunFlush(tree="task")):
        with pytest.raises((Conflict, NotFound)):
            shop.ask(job)


def test_a_moved_secrets_file_arrives(shop: Repository) -> None:
    shop.write({".env": "KEY=1\n"}).commit()
    folder = Repository(Path(shop.ask(StartSession()).session.folder), shop.home)

    folder.write({".env": None, "src/.env": "KEY=1\n"}).ask(RunFlush())

    assert [shop.root / "src/.env"] == list(shop.root.rglob(".env"))


def test_an_unfinished_merge_of_git_is_not_flushed(shop: Repository) -> None:
    folder = Repository(Path(shop.ask(StartSession()).session.folder), shop.home)
    shop.write({"notes.txt": "two\n"}).commit()
    folder.git("merge", "--no-ff", "--no-commit", shop.git("rev-parse", "HEAD"))

    with pytest.raises(Conflict, match="unfinished"):
        folder.ask(RunFlush(branch="topic"))
