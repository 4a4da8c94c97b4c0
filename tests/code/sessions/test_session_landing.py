"""Which sessions count as done after their branch was merged without Cortex."""

import pytest
from tests.code.sessions.shop import BILLING, CART, merge, read, start
from tests.code.sessions.team import add_teammate, list_changed, publish
from tests.repositories import Repository

from cortex.code.sessions import jobs


def list_done(shop: Repository) -> list[str]:
    return shop.ask(jobs.ListSessions()).done


@pytest.mark.parametrize(
    "command", ["merge --no-edit", "merge --squash", "cherry-pick cortex-task~"], ids=["merge", "squash", "rebase"]
)
def test_a_branch_that_landed_upstream_is_done(shop: Repository, command: str) -> None:
    mate = add_teammate(shop)
    task = start(shop).write({"cart.py": CART}).commit().write({"a.txt": "a"}).commit()
    task.git("push", "-q", "origin", "HEAD")
    publish(mate, {"mate.txt": "mate"})
    mate.git("fetch", "-q", "origin", "cortex-task:cortex-task")
    mate.git(*command.split(), "cortex-task")
    publish(mate, {})
    publish(mate, {"cart.py": "rewritten = True\n", "a.txt": "b"})
    assert list_done(shop) == []
    start(shop, "pulled").git("pull", "-q", "--ff-only", "origin", "main")
    assert list_done(shop) == ["task"]
    task.write({"later.txt": "later"})
    assert list_done(shop) == []
    assert list_changed(shop) == ["later.txt"]
    task.write({"later.txt": None})

    assert shop.ask(jobs.CleanSessions()).removed == [str(task.root)]
    assert shop.git("branch", "--list", "cortex-task") == ""


def test_a_partial_or_similar_change_in_the_target_is_not_the_sessions(shop: Repository) -> None:
    start(shop, "partial").write({"cart.py": CART, "a.txt": "a"}).commit()
    start(shop, "similar").write({"billing.py": BILLING.replace("(amount):\n", "(amount):\n    log()\n", 1)}).commit()
    start(shop, "undone").write({"b.txt": "b"}).commit().write({"b.txt": None}).commit()
    shop.write({"cart.py": CART, "billing.py": BILLING.replace("    return -", "    log()\n    return -")}).commit()

    assert list_done(shop) == []
    assert shop.ask(jobs.CleanSessions()).removed == []


def test_a_change_that_is_made_again_after_a_revert_is_new_work(shop: Repository) -> None:
    task = start(shop)
    shop.write({"cart.py": CART}).commit().write({"cart.py": None}).commit()
    task.write({"cart.py": CART}).git("add", "-A")
    task.git("commit", "-qm", "Again", "--date=2090-01-01T00:00:00Z")

    assert merge(shop).merged is True
    assert read(shop, "cart.py") == CART


def test_an_update_after_a_squash_keeps_only_later_commits(shop: Repository) -> None:
    task = start(shop).write({"a.txt": "one"}).commit("One").write({"a.txt": "two"}).commit("Two")
    shop.git("merge", "-q", "--squash", "cortex-task")
    shop.commit("Squash").write({"a.txt": "three"}).commit("Three")
    task.write({"cart.py": CART}).commit("Later")

    shop.ask(jobs.UpdateSession(session="task"))

    assert task.git("log", "--format=%s") == "Later\nThree\nSquash\nChange"
    assert task.git("status", "--short") == ""


def test_a_squash_next_to_other_additions_is_recognised(shop: Repository) -> None:
    tax, tip = (f"\n\ndef {name}():\n    return 1\n" for name in ("tax", "tip"))
    start(shop).write({"billing.py": BILLING + tax}).commit()
    start(shop, "part").write({"billing.py": f"{BILLING}    return 1\n"}).commit()
    shop.write({"billing.py": BILLING + tip}).commit("Tip").write({"billing.py": BILLING + tip + tax}).commit("Squash")

    assert list_done(shop) == ["task"]
