"""Session folders: their contents, git operations in them, and their removal."""

from pathlib import Path

import pytest
from tests.code.sessions.shop import CART, NOTES, list_conflicts, merge, read, start, start_virtual
from tests.kills import describe_folder
from tests.repositories import Repository

from cortex import errors
from cortex.code.flush.jobs import SetCommand
from cortex.code.locks.jobs import ListLocks, TakeLock
from cortex.code.sessions import jobs
from cortex.git.blobs import CONTENT_BYTES_MAX


def test_dirty_checkout_is_copied_and_merged_without_touching_git(shop: Repository) -> None:
    shop.write({"notes.txt": f"mine\n{NOTES}", "draft.txt": "draft", "billing.py": None, ".env": "KEY=1", "a.pem": "k"})
    index = (shop.root / ".git/index").read_bytes()
    task = start(shop)
    assert describe_folder(shop.root) == describe_folder(task.root)
    assert task.ask(jobs.ShowSessionStatus()).files == []
    task.write({"notes.txt": f"mine\n{NOTES}theirs\n"})

    report = merge(shop)

    assert [file.path for file in report.files] == ["notes.txt"]
    assert report.session.state == "merged"
    assert report.notes == [f"Removed {task.root}."]
    assert read(shop, "notes.txt") == f"mine\n{NOTES}theirs\n"
    assert (shop.root / ".git/index").read_bytes() == index
    assert not task.root.exists()
    assert shop.git("branch") == "* main"
    assert "+theirs" in str(shop.ask(jobs.DiffSession(session="task")).files[0].patch)
    assert describe_folder(shop.root) == describe_folder(start(shop).root)


def test_untracked_secrets_are_neither_merged_nor_stored_nor_deleted(shop: Repository) -> None:
    task = start(shop.write({".env": "KEY=1"})).write({".env": "KEY=2", "prod.env": "KEY=3", "a.txt": "a"})
    assert "KEY" not in str(task.ask(jobs.DiffSession()))

    assert list_conflicts(merge(shop)) == [("prod.env", "secret")]
    report = merge(shop, strategy="ours")

    assert [one.path for one in report.files] == ["a.txt"]
    assert read(shop, ".env") == "KEY=1"
    assert read(task, ".env") == "KEY=2"
    with pytest.raises(errors.NotFound):
        read(shop, "prod.env", "sessions/1/last")


def test_environment_is_linked_unless_it_loads_the_original_code(shop: Repository) -> None:
    packages = ".venv/lib/python3.11/site-packages"
    shop.write({".venv/pyvenv.cfg": "", f"{packages}/other.pth": "import os\n", "node_modules/left/index.js": "1"})
    safe = start(shop, link_environments=True)
    shop.write({f"{packages}/shop.pth": f"{shop.root}\n", "ui/index.js": "2"})
    (shop.root / "node_modules/ui").symlink_to("../ui")

    unsafe = start(shop, "other", link_environments=True)

    assert "Linked to the original" in safe.ask(jobs.ShowSessionStatus()).notes[0]
    assert (safe.root / packages).is_dir()
    assert read(safe, "node_modules/left/index.js") == "1"
    assert safe.git("status", "-s") == ""
    assert not any((unsafe.root / name).is_symlink() for name in (".venv/lib", "node_modules/left"))
    shop.ask(jobs.AbandonSession(session="task"))
    assert not safe.root.exists()
    assert read(shop, "node_modules/left/index.js") == "1"


def test_the_project_sets_a_folder_up_and_tears_it_down(shop: Repository) -> None:
    shop.ask(SetCommand(name="setup", command="echo $SESSION_NAME $SESSION_ID > ports.db"))
    shop.ask(SetCommand(name="teardown", command="rm ports.db"))
    task = start(shop, folder="inner")
    assert read(task, "ports.db") == "task 1\n"

    shop.ask(jobs.AbandonSession(session="task"))

    assert not task.root.exists()


def test_a_folder_stays_while_it_has_the_only_copy_of_anything(shop: Repository) -> None:
    task = start(shop).write({"a.txt": "committed"}).commit()
    task.git("checkout", "-q", "--detach")
    task.commit().write({"a.txt": "staged"}).git("add", "a.txt")
    task.write({"a.txt": "last", "data.db": "rows", "big.bin": bytes(CONTENT_BYTES_MAX + 1)})
    assert list_conflicts(merge(shop)) == [("big.bin", "unreadable")]

    assert "you are working in it" in task.ask(jobs.AbandonSession(session="task")).notes[0]
    assert "on no branch" in shop.ask(jobs.CleanSessions()).notes[0]
    task.git("branch", "-f", "cortex-task")
    assert "index has the only copy" in shop.ask(jobs.CleanSessions()).notes[0]
    task.write({"late.txt": "late"}).git("add", "a.txt")
    assert "big.bin, data.db, late.txt" in shop.ask(jobs.CleanSessions()).notes[0]
    task.write({"big.bin": None, "data.db": None, "late.txt": None})
    assert shop.ask(jobs.CleanSessions()).removed == [str(task.root)]
    assert shop.git("show", "cortex-task:a.txt") == "committed"
    assert read(shop, "a.txt", "sessions/1/last") == "last"


@pytest.mark.parametrize("command", [("rebase", "-q"), ("merge", "-q", "--no-edit")])
def test_commits_that_a_session_took_from_its_target_are_not_its_changes(
    shop: Repository, command: tuple[str, ...]
) -> None:
    task = start(shop).write({"cart.py": CART}).commit()
    shop.write({"notes.txt": "second\n", "gone.txt": "gone"}).commit()
    task.git(*command, "main")
    shop.write({"notes.txt": "third\n", "gone.txt": None})

    report = merge(shop)

    assert report.merged is True
    assert [file.path for file in report.files] == ["cart.py"]


def test_a_stash_in_the_session_does_not_undo_the_users_uncommitted_work(shop: Repository) -> None:
    task = start(shop.write({"notes.txt": f"mine\n{NOTES}", "draft.txt": "draft"}))
    task.git("stash", "-q", "-u")
    task.write({"notes.txt": f"{NOTES}theirs\n"})

    assert list_conflicts(merge(shop)) == [("draft.txt", "discarded"), ("notes.txt", "discarded")]
    assert merge(shop, strategy="ours").merged
    assert read(shop, "notes.txt") == f"mine\n{NOTES}theirs\n"
    assert read(shop, "draft.txt") == "draft"


def test_converted_line_ends_are_no_changes(shop: Repository) -> None:
    task = start(shop.write({".gitattributes": "*.txt text eol=crlf\n"}).commit()).write({"cart.py": CART})

    assert [file.path for file in merge(shop).files] == ["cart.py"]
    assert not task.root.exists()


def test_client_worktree_is_adopted_and_never_removed(shop: Repository) -> None:
    host = shop.add_worktree("fix", shop.root / ".claude/worktrees/fix").write({"a.txt": "a"}).commit()
    host.write({"b.txt": "b"}).ask(jobs.StartSession(adopt=True, name="task"))
    assert read(shop, "b.txt", "task") == "b"

    assert [file.path for file in merge(shop).files] == ["a.txt", "b.txt"]
    assert read(host, "b.txt") == "b"


def test_a_session_outlives_the_move_and_the_removal_of_its_folder(shop: Repository, tmp_path: Path) -> None:
    shop.git("worktree", "move", str(start(shop).write({"a.txt": "a"}).root), str(tmp_path / "moved"))
    shop.ask(jobs.DiffSession())
    shop.git("worktree", "remove", "--force", str(tmp_path / "moved"))

    assert merge(shop).merged is True
    assert read(shop, "a.txt") == "a"


def test_a_removal_that_was_seen_halfway_deletes_nothing_in_the_target(shop: Repository) -> None:
    task = start(shop).write({"billing.py": "RATE = 3\n", "cart.py": CART, ".gitignore": None})
    task.ask(jobs.DiffSession())
    task.write({"billing.py": None, "cart.py": None, "notes.txt": None}).ask(jobs.DiffSession())
    shop.git("worktree", "remove", "--force", str(task.root))

    report = merge(shop)

    changes = [(".gitignore", "deleted"), ("billing.py", "modified"), ("cart.py", "added")]
    assert changes == [(file.path, file.change) for file in report.files]
    assert read(shop, "billing.py") == "RATE = 3\n"
    assert read(shop, "notes.txt") == NOTES
    assert "billing.py, cart.py, notes.txt" in report.notes[1]


def test_a_committed_deletion_outlives_the_removal_of_the_folder(shop: Repository) -> None:
    task = start(shop)
    task.ask(jobs.DiffSession())
    task.write({"notes.txt": None}).commit().ask(jobs.DiffSession())
    shop.git("worktree", "remove", str(task.root))

    assert [(file.path, file.change) for file in merge(shop).files] == [("notes.txt", "deleted")]


def test_locks_of_a_removed_folder_allow_its_merge_and_then_end(shop: Repository) -> None:
    task = start(shop).write({"notes.txt": "new"})
    namesake = shop.add_worktree("other", shop.root.parent / "x/task")
    task.ask(TakeLock(target="notes.txt"))
    namesake.ask(TakeLock(target="billing.py"))
    shop.git("worktree", "remove", "--force", str(task.root))

    assert merge(shop).merged
    assert [lock.target for lock in shop.ask(ListLocks()).locks] == ["billing.py"]


def test_a_target_on_another_branch_has_to_be_named(shop: Repository) -> None:
    start_virtual(shop, "task", {"a.txt": "a"})
    shop.git("checkout", "-q", "-b", "release")

    with pytest.raises(errors.Conflict, match="no longer on main"):
        merge(shop)
    assert merge(shop, into="release").merged


def test_a_target_that_was_a_session_and_has_ended_has_to_be_replaced(shop: Repository) -> None:
    start_virtual(shop, "outer", {})
    shop.ask(jobs.StartSession(name="inner", virtual=True, tree="outer"))
    merge(shop, "outer")

    with pytest.raises(errors.Conflict, match="choose another target with `into`"):
        shop.ask(jobs.PreviewMerge(session="inner"))


def test_a_merge_never_replaces_an_ignored_file(shop: Repository) -> None:
    start_virtual(shop.write({"data.db": "rows"}), "task", {"data.db": "other", "a.txt": "a"})

    assert list_conflicts(merge(shop, strategy="force")) == [("data.db", "ignored")]
    assert read(shop, "data.db") == "rows"
    assert not (shop.root / "a.txt").exists()
