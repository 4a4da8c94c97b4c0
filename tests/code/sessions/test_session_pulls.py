"""Commits that were pulled from a remote, or merged elsewhere, are not a session's changes."""

from itertools import product

import pytest
from tests.code.sessions.shop import BILLING, CART, NOTES, list_conflicts, merge, read, start
from tests.code.sessions.team import add_teammate, list_changed, list_warnings, publish
from tests.repositories import Repository

from cortex.errors import Conflict
from sampling import mark_cases

DEARER = BILLING.replace("amount + 1", "amount + 2")


@pytest.mark.parametrize(
    ("target", "how"),
    mark_cases(
        product(["behind", "level", "ahead", "diverged"], ["--rebase", "--no-rebase"]),
        lambda target, how: target == "diverged" or (how == "--rebase") == (target != "ahead"),
    ),
)
def test_pulled_commits_are_not_the_sessions(shop: Repository, how: str, target: str) -> None:
    mate = add_teammate(shop)
    if target == "diverged":
        shop.write({"local.txt": "local"}).commit()
    task = start(shop).write({"cart.py": CART}).commit()
    publish(mate, {"billing.py": DEARER, "mate.txt": "mate"})
    task.git("pull", "-q", how, "--no-edit", "origin", "main")
    if target == "ahead":
        publish(mate, {"billing.py": DEARER.replace("+ 2", "+ 3")})
    if target in {"level", "ahead"}:
        shop.git("pull", "-q", "--ff-only")

    assert list_changed(shop) == ["cart.py"]
    assert list_warnings(shop) == []
    assert merge(shop).merged
    assert shop.git("status", "--short") == "?? cart.py"


def test_a_pulled_branch_is_foreign_and_pushed_commits_stay_own(shop: Repository) -> None:
    mate = add_teammate(shop)
    task = start(shop).write({"cart.py": CART}).commit()
    publish(mate, {"mate.txt": "mate"}, "feature")
    task.git("pull", "-q", "--rebase", "origin", "feature")
    task.git("push", "-q", "origin", "HEAD", "HEAD:review")
    assert list_changed(shop) == ["cart.py"]

    mate.git("pull", "-q", "origin", "review")
    publish(mate, {"stacked.txt": "stacked"}, "stacked")
    shop.git("fetch", "-q")

    assert list_changed(shop) == ["cart.py"]


@pytest.mark.parametrize(
    "work", [{"tax.py": "RATE = 2\n"}, {"cart.py": "from tax import RATE\n"}], ids=["edits", "imports"]
)
def test_work_that_depends_on_pulled_commits_asks_for_a_pull(shop: Repository, work: dict[str, str]) -> None:
    mate = add_teammate(shop)
    task = start(shop)
    publish(mate, {"tax.py": "RATE = 1\n"})
    task.git("pull", "-q", "--ff-only", "origin", "main")
    task.write(work)

    report = merge(shop)
    assert report.merged is False
    assert "depends on pulled commits" in " ".join(report.notes)
    if "tax.py" in work:
        with pytest.raises(Conflict, match="pulled commits"):
            merge(shop, strategy="force")
    shop.git("pull", "-q", "--ff-only")
    assert list(work) == [file.path for file in merge(shop).files]


def test_pulls_of_other_worktrees_warn_nobody(shop: Repository) -> None:
    mate = add_teammate(shop)
    plain = shop.add_worktree("plain")
    start(shop).write({"cart.py": CART})
    publish(mate, {"billing.py": DEARER})
    for worktree in (plain, shop):
        worktree.git("pull", "-q", "--ff-only", "origin", "main")
    assert list_warnings(shop) == []

    shop.write({"billing.py": DEARER.replace("+ 2", "+ 3")}).commit().git("push", "-q")
    assert len(list_warnings(shop)) == 1


def test_a_serializable_session_may_pull(shop: Repository) -> None:
    mate = add_teammate(shop)
    task = start(shop, isolation="serializable")
    publish(mate, {"billing.py": DEARER})
    task.git("pull", "-q", "--ff-only", "origin", "main")
    task.write({"cart.py": CART})

    assert list_conflicts(merge(shop)) == []


@pytest.mark.parametrize("pulled", [False, True])
def test_only_the_work_after_a_squash_counts(shop: Repository, *, pulled: bool) -> None:
    mate = add_teammate(shop)
    task = start(shop).write({"billing.py": DEARER}).commit().write({"notes.txt": f"first\n{NOTES}"}).commit()
    task.git("push", "-q", "origin", "HEAD")
    start(shop, "other").write({"cart.py": CART})
    assert len(list_warnings(shop, "other")) == 1
    publish(mate, {"notes.txt": f"{NOTES}last\n"})
    mate.git("fetch", "-q")
    mate.git("merge", "-q", "--squash", "origin/cortex-task")
    publish(mate, {})
    publish(mate, {"billing.py": DEARER.replace("+ 2", "+ 3")})
    shop.git("pull" if pulled else "fetch", "-q")
    assert list_changed(shop) == []
    assert list_warnings(shop, "other") == []

    task.write({"later.txt": "later"}).commit().write({"edit.txt": "edit"})

    assert [file.path for file in merge(shop).files] == ["edit.txt", "later.txt"]


def test_a_rebase_with_an_encrypting_filter_is_no_conflict(shop: Repository) -> None:
    for direction in ("clean", "smudge"):
        shop.git("config", f"filter.rot.{direction}", "tr a-z n-za-m")
    shop.write({".gitattributes": "vault.txt filter=rot\n", "vault.txt": NOTES}).commit()
    task = start(shop).write({"cart.py": CART}).commit()
    shop.write({"vault.txt": f"first\n{NOTES}"}).commit()
    task.git("rebase", "-q", "main")
    assert list_changed(shop) == ["cart.py"]
    task.write({"vault.txt": f"first\n{NOTES}last\n"})

    assert merge(shop).merged is True
    assert read(shop, "vault.txt") == f"first\n{NOTES}last\n"
