"""Sessions as the source of a flush and as the holder of locks."""

from pathlib import Path

import pytest
from tests.code.flush.drafts import PAY, edit
from tests.repositories import Repository

from cortex.errors import Conflict, LockConflict, NotFound, OutOfScope, SyncConflict, VersionConflict
from cortex.requests import (
    AbandonSession,
    ListLocks,
    MergeSession,
    ResolveFlush,
    RunFlush,
    StartSession,
    TakeLock,
    UpdateSession,
)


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
    assert shop.ask(RunFlush(tree="task", branch="topic")).left_out == ["old.txt"]

    assert [file.path for file in report.files] == ["notes.txt"]
    assert report.secrets == [".env"]
    assert shop.git("log", "-1", "--format=%an", "topic") == "ada"
    assert shop.git("diff", "topic", "notes.txt") == ""


@pytest.mark.parametrize("virtual", [True, False])
def test_an_abandoned_session_loses_its_locks_and_not_its_work(shop: Repository, virtual: bool) -> None:
    shop.ask(StartSession(name="task", virtual=virtual, ttl_seconds=3600))
    edit(shop, {"notes.txt": "two\n"}, tree="task")
    assert shop.ask(TakeLock(target="src", tree="task", ttl_seconds=7200)).seconds_left <= 3600

    shop.ask(AbandonSession(session="task"))
    shop.ask(RunFlush(tree="task", branch="rescued"))

    assert shop.ask(ListLocks()).locks == []
    assert shop.git("show", "rescued:notes.txt") == "two"
    for job in (TakeLock(target="src", tree="task"), RunFlush(tree="task")):
        with pytest.raises((Conflict, NotFound)):
            shop.ask(job)


def test_a_moved_secrets_file_arrives(shop: Repository) -> None:
    shop.write({".env": "KEY=1\n"}).commit()
    folder = Repository(Path(shop.ask(StartSession()).session.folder), shop.home)

    folder.write({".env": None, "src/.env": "KEY=1\n"}).ask(RunFlush())

    assert list(shop.root.rglob(".env")) == [shop.root / "src/.env"]


def test_an_unfinished_merge_of_git_is_not_flushed(shop: Repository) -> None:
    folder = Repository(Path(shop.ask(StartSession()).session.folder), shop.home)
    shop.write({"notes.txt": "two\n"}).commit()
    folder.git("merge", "--no-ff", "--no-commit", shop.git("rev-parse", "HEAD"))

    with pytest.raises(Conflict, match="unfinished"):
        folder.ask(RunFlush(branch="topic"))


def flush_new_session(shop: Repository, files: dict[str, str], **options: object) -> None:
    shop.ask(StartSession(name="task", **options))
    edit(shop, files, tree="task")
    shop.ask(RunFlush(tree="task"))


@pytest.mark.parametrize("virtual", [True, False])
def test_merge_is_relative_to_the_last_flush(shop: Repository, virtual: bool) -> None:
    both = PAY.replace("1", "10").replace("2", "20")
    flush_new_session(shop, {"src/pay.py": both, "notes.txt": "two\n", "old.txt": "new\n"}, virtual=virtual)
    later = {"src/pay.py": PAY.replace("2", "20"), "notes.txt": "three\n", "old.txt": "new\n"}
    edit(shop, later, tree="task")
    shop.git("checkout", "old.txt")

    assert shop.ask(MergeSession(session="task")).merged
    assert later == {path: (shop.root / path).read_text() for path in later}


@pytest.mark.parametrize("by_merge", [True, False])
def test_a_flush_spares_a_target_that_went_back_to_a_flushed_version(shop: Repository, by_merge: bool) -> None:
    flush_new_session(shop, {"notes.txt": "two\n"}, virtual=True)
    edit(shop, {"notes.txt": "three\n"}, tree="task" if by_merge else None)
    shop.ask(MergeSession(session="task", keep_open=True) if by_merge else UpdateSession(session="task"))

    assert shop.write({"notes.txt": "two\n"}).ask(RunFlush(tree="task")).files == []


def test_a_flush_checks_the_reads_of_a_serializable_session(shop: Repository) -> None:
    flush_new_session(shop, {"notes.txt": "two\n"}, isolation="serializable")
    edit(shop, {"notes.txt": "three\n"}, tree="task")

    with pytest.raises(VersionConflict, match=r"changed old\.txt, which"):
        shop.write({"old.txt": "new\n"}).ask(RunFlush(tree="task"))
    shop.ask(UpdateSession(session="task"))

    assert shop.ask(RunFlush(tree="task")).flushed


@pytest.mark.parametrize("virtual", [True, False])
def test_lock_renewed_from_another_tree_ends_with_its_session(shop: Repository, virtual: bool) -> None:
    shop.ask(StartSession(name="task", virtual=virtual, ttl_seconds=3600))
    token = shop.ask(TakeLock(target="src", tree="task")).token

    assert shop.ask(TakeLock(target="src", token=token, ttl_seconds=7200)).seconds_left <= 3600


def test_resolving_a_flush_needs_the_token_of_a_lock_in_the_same_tree(shop: Repository) -> None:
    edit(shop, {"notes.txt": "two\n"})
    token = shop.write({"notes.txt": "three\n"}).ask(TakeLock(target="notes.txt", tree="draft"), actor="ada").token

    with pytest.raises(LockConflict):
        shop.ask(ResolveFlush(tree="draft", use="target"), actor="bob")

    assert shop.ask(ResolveFlush(tree="draft", use="target", lock_tokens=[token]), actor="ada").conflicts == []


@pytest.mark.parametrize("virtual", [True, False])
def test_renamed_secrets_file_is_not_committed(shop: Repository, virtual: bool) -> None:
    edit(shop, {"scratch.txt": "KEY=1\n"}, tree=None)
    (shop.root / "scratch.txt").rename(shop.root / ".env")
    shop.write({"deploy.pem": "secret\n"}).ask(StartSession(name="task", virtual=virtual))
    edit(shop, {"notes.txt": "two\n"}, tree="task")

    shop.ask(RunFlush(tree="task", branch="topic"))

    assert shop.git("diff", "--name-only", "HEAD", "topic") == "notes.txt"
