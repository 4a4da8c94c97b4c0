"""Changes that a merge cannot carry, and cleanup of ended sessions."""

import pytest
from tests.code.sessions.shop import CART, list_conflicts, merge, read, start, start_virtual
from tests.repositories import Repository

from cortex.errors import NotFound
from cortex.requests import AbandonSession, CleanSessions, ListSessions, PreviewFlush, ShowSessionStatus, StartSession


def test_a_changed_submodule_is_a_conflict_until_the_target_has_its_commit(shop: Repository) -> None:
    def set_submodule(repository: Repository, digit: str) -> None:
        repository.git("update-index", "--add", "--cacheinfo", f"160000,{digit * 40},library")

    (shop.root / "library").mkdir()
    set_submodule(shop, "1")
    shop.write({".gitmodules": '[submodule "library"]\npath = library\nurl = ./library\n'}).commit()
    set_submodule(start(shop).write({"cart.py": CART}), "2")

    assert "library" in shop.ask(ShowSessionStatus(session="task")).notes[-1]
    assert shop.ask(PreviewFlush(tree="task")).submodules == ["library"]
    assert list_conflicts(merge(shop)) == [("library", "submodule")]
    set_submodule(shop, "2")
    assert merge(shop).merged


def test_clean_deletes_old_sessions_but_unmerged_work_needs_force(shop: Repository) -> None:
    start(shop).write({"cart.py": CART})
    for name in ("overruled", "abandoned", "open"):
        start_virtual(shop, name, {"cart.py": "def checkout():\n    pass\n"})
    snapshot = f"sessions/{merge(shop).session.id}/last"
    merge(shop, "overruled", strategy="ours")
    shop.ask(AbandonSession(session="abandoned"))
    jobs = [CleanSessions(older_than_days=days, force=force) for days, force in ((1, True), (0, False), (0, True))]

    assert [shop.ask(job).deleted_sessions for job in jobs] == [0, 1, 2]

    assert [session.name for session in shop.ask(ListSessions(state="all")).sessions] == ["open"]
    for tree in (snapshot, "abandoned"):
        with pytest.raises(NotFound):
            read(shop, "cart.py", tree)


def test_new_session_avoids_the_name_of_a_packed_branch(shop: Repository) -> None:
    head = shop.git("rev-parse", "HEAD")
    names = [*(f"cortex-s{number}" for number in range(2_000)), "cortex-task"]
    (shop.root / ".git/packed-refs").write_text("".join(f"{head} refs/heads/{name}\n" for name in names))

    assert shop.ask(StartSession(name="task")).session.branch == "cortex-task-2"
