"""New files whose path the target ignores, or leaves out of its sparse checkout."""

from tests.code.sessions.shop import NOTES, list_conflicts, merge, read, start
from tests.repositories import Repository

from cortex.code.sessions import jobs


def test_an_ignored_file_in_the_way_is_a_conflict(shop: Repository) -> None:
    start(shop).write({".gitignore": "", "same.db": "same", "other.db": "theirs"})
    shop.write({"same.db": "same", "other.db": "ours"})

    assert list_conflicts(merge(shop)) == [("other.db", "ignored")]
    assert merge(shop, strategy="ours").merged is True
    assert read(shop, "other.db") == "ours"


def test_files_outside_the_sparse_checkout_merge_with_their_commit(shop: Repository) -> None:
    shop.write({"far/edited.txt": NOTES, "far/same.txt": "same"}).commit().git("sparse-checkout", "set", "near")
    task = start(shop)
    other = shop.add_worktree("other")
    for worktree in (task, other):
        worktree.git("sparse-checkout", "disable")
    other.write({"far/edited.txt": f"ours\n{NOTES}"}).commit()
    shop.git("merge", "-q", "other")
    task.write({"far/edited.txt": f"{NOTES}theirs\n", "far/new.txt": "new"})

    assert [file.path for file in merge(shop).files] == ["far/edited.txt", "far/new.txt"]
    assert read(shop, "far/edited.txt") == f"ours\n{NOTES}theirs\n"


def test_an_update_leaves_a_sparse_session_clean(shop: Repository) -> None:
    shop.write({"far/a.txt": "a"}).commit().git("sparse-checkout", "set", "near")
    task = start(shop)
    other = shop.add_worktree("other")
    other.git("sparse-checkout", "disable")
    other.write({"far/a.txt": "changed", "far/b.txt": "b", "near/c.txt": "c"}).commit()
    shop.git("merge", "-q", "other")

    shop.ask(jobs.UpdateSession(session="task"))

    assert task.git("status", "--short") == ""
    assert read(task, "near/c.txt") == "c"
    assert not (task.root / "far").exists()
