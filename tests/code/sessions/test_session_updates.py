"""Starting a session from a commit, and updating it with git."""

import pytest
from tests.code.flush.drafts import REMOTE_WRITER
from tests.code.sessions.shop import BILLING, CART, NOTES, merge, read, start, start_virtual
from tests.code.sessions.team import add_teammate, list_changed, publish
from tests.repositories import Repository

from cortex.code.sessions import jobs
from cortex.errors import Conflict, Unavailable


def update(shop: Repository, **caller: object) -> str:
    return " ".join(shop.ask(jobs.UpdateSession(session="task"), **caller).notes)


def list_subjects(task: Repository) -> list[str]:
    return task.git("log", "--topo-order", "--format=%s").split("\n")


def test_a_start_names_what_it_copied(shop: Repository) -> None:
    shop.write({"draft.txt": "draft", ".env": "KEY=1"})

    folder, virtual = (" ".join(shop.ask(jobs.StartSession(virtual=flag)).notes) for flag in (False, True))

    assert all(word in folder for word in ("draft.txt", ".env", "--clean"))
    assert "draft.txt" in virtual
    assert ".env" not in virtual


def test_a_clean_session_never_gets_uncommitted_work(shop: Repository) -> None:
    shop.write({"draft.txt": "draft", "notes.txt": f"mine\n{NOTES}", ".env": "KEY=1", "a.local": "private"})
    shop.write({".gitignore": ".env\n*.local\n"})
    task = start(shop, clean=True)
    start_virtual(shop, "light", {}, clean=True)
    for name in ("one.txt", "two.txt"):
        shop.write({name: name}).git("add", name)
        shop.git("commit", "-qm", name)
        update(shop)
        shop.ask(jobs.UpdateSession(session="light"))
    assert task.git("status", "--short") == ""
    assert read(task, ".env") == "KEY=1"
    assert read(task, "two.txt") == "two.txt"
    assert read(shop, "notes.txt", "light") == NOTES
    assert read(shop, "two.txt", "light") == "two.txt"

    task.write({"notes.txt": f"{NOTES}theirs\n"})

    assert merge(shop).merged is True
    assert read(shop, "notes.txt") == f"mine\n{NOTES}theirs\n"


def test_an_update_rebases_with_the_syntax_aware_merge(shop: Repository) -> None:
    task = start(shop).write({"billing.py": f"{BILLING}\n\ndef tax():\n    return 1\n"})
    task.git("commit", "-qam", "Tax", "--author=Ada <ada@example.org>")
    shop.write({"billing.py": f"{BILLING}\n\ndef tip():\n    return 2\n", "notes.txt": None}).commit("Tip")

    assert "Rebased 1 commit" in update(shop)

    assert task.git("status", "--short") == ""
    assert task.git("log", "-1", "--format=%an") == "Ada"
    task.git("rebase", "-q", "main")
    assert list_subjects(task) == ["Tax", "Tip", "Change"]
    assert list_changed(shop) == ["billing.py"]


def test_an_update_keeps_uncommitted_and_staged_edits(shop: Repository) -> None:
    task = start(shop).write({"cart.py": CART, "notes.txt": f"{NOTES}theirs\n"})
    task.git("add", "cart.py")
    shop.write({"notes.txt": f"ours\n{NOTES}"}).commit()

    update(shop)

    assert shop.git("rev-parse", "HEAD") == task.git("rev-parse", "HEAD")
    assert task.git("status", "--short") == "A  cart.py\n M notes.txt"
    assert read(task, "notes.txt") == f"ours\n{NOTES}theirs\n"


def test_an_update_rewrites_no_pushed_or_pulled_commit(shop: Repository) -> None:
    mate = add_teammate(shop)
    task = start(shop).write({"cart.py": CART}).commit("Cart")
    publish(mate, {"mate.txt": "mate"})
    task.git("pull", "-q", "--rebase", "origin", "main")
    task.git("push", "-q", "origin", "HEAD")
    shop.write({"local.txt": "local"}).commit("Local")

    assert "Merged main" in update(shop)

    task.git("push", "-q", "origin", "HEAD")
    assert task.git("status", "--short") == ""
    assert read(task, "mate.txt") == "mate"
    assert list_changed(shop) == ["cart.py"]
    assert [file.path for file in merge(shop).files] == ["cart.py"]


def test_an_update_follows_an_amended_target(shop: Repository) -> None:
    task = start(shop.write({"a.txt": "typo"}).commit("A")).write({"cart.py": CART}).commit("Cart")
    shop.write({"a.txt": "fixed"}).git("commit", "-qa", "--amend", "--no-edit")

    update(shop)

    assert list_subjects(task) == ["Cart", "A", "Change"]
    assert task.git("status", "--short") == ""


def test_conflicting_commits_leave_the_session_untouched(shop: Repository) -> None:
    task = start(shop).write({"notes.txt": "theirs\n"}).commit("Theirs")
    shop.write({"notes.txt": "ours\n", "other.txt": "other"}).commit()

    with pytest.raises(Conflict, match=r"conflict with the target's in notes\.txt"):
        update(shop)

    assert list_subjects(task) == ["Theirs", "Change"]
    assert task.git("status", "--short") == ""


def test_a_remote_caller_runs_no_hook_and_no_signing_program(shop: Repository) -> None:
    task = start(shop).write({"cart.py": CART}).commit()
    shop.write({"a.txt": "a"}).commit()
    trace = shop.root.parent / "ran"
    names = ("reference-transaction", "post-index-change", "post-rewrite", "sign")
    for name in names:
        shop.write({f".git/hooks/{name}": f"#!/bin/sh\ntouch {trace}\n"})
        (shop.root / ".git/hooks" / name).chmod(0o755)
    shop.git("config", "gpg.program", str(shop.root / ".git/hooks/sign"))
    shop.git("config", "commit.gpgSign", "true")

    with pytest.raises(Conflict, match="signed"):
        update(shop, **REMOTE_WRITER)
    shop.git("config", "commit.gpgSign", "false")
    update(shop, **REMOTE_WRITER)

    assert not trace.exists()
    assert read(task, "a.txt") == "a"


def test_ignored_hooks_run_in_a_session(shop: Repository) -> None:
    shop.write({".husky/_/.gitignore": "*\n", ".husky/_/commit-msg": '#!/bin/sh\necho Checked > "$1"\n'})
    (shop.root / ".husky/_/commit-msg").chmod(0o755)
    shop.git("config", "core.hooksPath", ".husky/_")

    task = start(shop, clean=True).write({"cart.py": CART}).commit()

    assert list_subjects(task)[0] == "Checked"
    assert list_changed(shop) == ["cart.py"]
    assert merge(shop).merged is True
    assert not task.root.exists()


def test_a_following_session_gets_commits_as_commits(shop: Repository) -> None:
    task = start(shop, isolation="read_committed").write({"cart.py": CART}).commit("Cart")
    shop.write({"a.txt": "a"}).commit("A")
    start_virtual(shop, "other", {"b.txt": "b"})

    merge(shop, "other")

    assert list_subjects(task) == ["Cart", "A", "Change"]
    assert task.git("status", "--short") == "?? b.txt"


def test_an_update_that_could_not_move_the_branch_is_finished_by_the_next(shop: Repository) -> None:
    task = start(shop).write({"cart.py": CART}).commit("Cart")
    shop.write({"a.txt": "a"}).commit("A").write({".git/refs/heads/cortex-task.lock": ""})
    with pytest.raises(Unavailable):
        update(shop)
    assert list_changed(shop) == ["cart.py"]
    shop.write({".git/refs/heads/cortex-task.lock": None})

    update(shop)

    assert list_subjects(task) == ["Cart", "A", "Change"]
    assert task.git("status", "--short") == ""
