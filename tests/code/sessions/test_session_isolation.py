"""Session isolation: visibility, allowed paths, overlap warnings and expiry."""

from functools import partial
from pathlib import Path
from typing import Any

import pytest
from tests.code.sessions.shop import BILLING, CART, NOTES, list_conflicts, merge, read, start, start_virtual
from tests.repositories import Repository

from cortex import errors
from cortex.base import times
from cortex.code.answers.questions import DescribeEdit, ShowCode
from cortex.code.sessions import jobs
from cortex.code.vfs.jobs import WriteFile


def test_only_read_committed_sees_the_targets_changes_without_an_update(shop: Repository) -> None:
    start_virtual(shop, "still", {})
    start_virtual(shop, "live", {"a.txt": "a"}, isolation="read_committed")
    folder = start(shop, "folder", isolation="read_committed")
    start_virtual(shop, "task", {"notes.txt": "new", "cart.py": CART})
    read(shop, "notes.txt", "live")

    merge(shop)

    assert shop.ask(ShowCode(tree="live", name="checkout")).units[0].name == "checkout"
    with pytest.raises(errors.VersionConflict):
        shop.ask(WriteFile(tree="live", path="notes.txt", content=f"{NOTES}end\n"))
    assert [
        read(shop, "notes.txt", "still"),
        read(shop, "notes.txt", "live"),
        read(folder, "notes.txt"),
    ] == [NOTES, "new", "new"]
    assert [file.path for file in merge(shop.write({"notes.txt": "newer"}), "live").files] == ["a.txt"]


def test_an_update_hides_no_conflict_from_the_merge(shop: Repository) -> None:
    start_virtual(shop, "task", {"cart.py": CART, "notes.txt": "theirs\n"})
    shop.write({"billing.py": BILLING.replace("charge", "bill"), "notes.txt": "ours\n"})

    assert shop.ask(jobs.UpdateSession()).notes[0] == "Nothing was updated."
    shop.ask(WriteFile(tree="task", path="cart.py", content=CART.replace("charge", "bill")))
    assert shop.ask(jobs.UpdateSession()).notes == ["Updated 1 file.", "Not updated: notes.txt."]
    assert list_conflicts(merge(shop)) == [("notes.txt", "both_changed")]


def test_serializable_merges_only_if_what_it_read_is_current(shop: Repository) -> None:
    start_virtual(shop, "task", {"a.txt": "a"}, isolation="serializable")
    read(shop, "notes.txt", "task")
    shop.write({"notes.txt": "new", "unread.txt": "new"})

    assert list_conflicts(merge(shop)) == [("notes.txt", "stale_read")]
    shop.ask(jobs.UpdateSession())
    assert not merge(shop).ok
    assert read(shop, "notes.txt", "task") == "new"
    assert merge(shop).merged is True


def test_globs_hold_for_reads_writes_and_the_merge(shop: Repository) -> None:
    task = start(shop, write=["docs/**"], read=["*.txt"])
    task.ask(WriteFile(path="docs/a.md", content=read(shop, "notes.txt", "task")))

    for refused in (WriteFile(path="notes.txt", content=""), ShowCode(name="charge")):
        with pytest.raises(errors.OutOfScope):
            task.ask(refused)
    task.write({"notes.txt": "by another tool"})
    assert list_conflicts(merge(shop, strategy="force")) == [("notes.txt", "out_of_scope")]
    assert [file.path for file in merge(shop, strategy="ours").files] == ["docs/a.md"]


def test_an_expired_session_keeps_its_work_and_can_be_extended(
    shop: Repository, monkeypatch: pytest.MonkeyPatch
) -> None:
    start_virtual(shop, "task", {"a.txt": "a"})
    start_virtual(shop, "idle", {"b.txt": "b"})
    monkeypatch.setattr(times, "now", partial(times.add_seconds, times.now(), seconds=jobs.TTL_SECONDS_DEFAULT))

    for refused in (WriteFile(tree="task", path="a.txt", content=""), jobs.MergeSession(session="task")):
        with pytest.raises(errors.SessionExpired):
            shop.ask(refused)
    shop.ask(jobs.ExtendSession(session="task"))
    assert shop.ask(jobs.CleanSessions(expired=True)).notes == ["Abandoned idle."]
    assert merge(shop).merged is True
    assert read(shop, "b.txt", "idle") == "b"
    with pytest.raises(errors.Conflict, match="was merged"):
        shop.ask(WriteFile(tree="task", path="a.txt", content=""))


def test_a_session_of_a_session_merges_back_in_a_plain_folder(shop: Repository, tmp_path: Path) -> None:
    plain = Repository(tmp_path / "plain", shop.home, git=False).write({"billing.py": BILLING})
    parent = plain.ask(jobs.StartSession()).session.name
    start_virtual(plain, "task", {"a.txt": "a"}, tree=parent)

    assert merge(plain).target == parent
    assert merge(plain, parent).merged is True
    assert read(plain, "a.txt") == "a"


@pytest.mark.parametrize(
    "options",
    [
        {"name": "task"},
        {"name": "main", "virtual": True},
        {"name": "../x"},
        {"write": ["[z-a]*a*a*a*a*a*"]},
        {"adopt": True},
        {"folder": "."},
        {"into": "HEAD"},
    ],
)
def test_a_refused_start_leaves_nothing_behind(shop: Repository, options: dict[str, Any]) -> None:
    start_virtual(shop, "task", {})

    with pytest.raises((errors.Invalid, errors.Conflict)):
        shop.ask(jobs.StartSession(**options))
    assert shop.ask(jobs.ListSessions()).total == 1
    assert shop.git("branch") == "* main"


def test_both_sessions_are_warned_of_a_new_call_to_a_changed_symbol(shop: Repository) -> None:
    start_virtual(shop.write({"billing.py": BILLING.replace("+ 1", "+ 9")}), "cart", {"cart.py": CART})
    start(shop, "idle")
    for _ in range(60):
        shop.ask(jobs.StartSession(virtual=True))
    cards = start(shop, "cards").write({"billing.py": BILLING.replace("charge(amount", "charge(card, amount")})

    hook = cards.ask(DescribeEdit(paths=["billing.py"])).lines

    assert hook == ["Meanwhile session cart (tester) added checkout (cart.py), which uses your charge."]
    for job in (jobs.ShowSessionStatus(session="cart"), jobs.PreviewMerge(session="cart")):
        found = [(one.tree, one.relation, one.our_unit, one.their_unit) for one in shop.ask(job).collisions]
        assert found == [("cards", "calls", "cart.py:checkout", "billing.py:charge")]
