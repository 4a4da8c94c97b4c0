"""The messages of work sessions say what happened, and following their advice leads to a merge."""

import json

import msgspec
import pytest
from tests.code.sessions.history_shop import commit, name_user
from tests.code.sessions.shop import BILLING, CART, merge, read, start, start_virtual
from tests.repositories import Repository

from cortex import requests
from cortex.base.anchors import AnchorRecord
from cortex.errors import Conflict, Invalid, NotFound, describe_invalid

CHARGE = "def charge(amount):\n    return amount + 1\n\n\n"
RENAMED = {"billing.py": BILLING.replace("charge", "bill")}
MOVED = {"billing.py": BILLING.replace(CHARGE, ""), "pay.py": CHARGE}


@pytest.fixture
def shop(shop: Repository) -> Repository:
    return name_user(shop)


def lock(*names: str) -> dict[str, str]:
    packages = {f"node_modules/{name}": {"resolved": f"{name}.tgz"} for name in names}
    return {"package-lock.json": json.dumps({"packages": packages}, indent=2)}


def test_regenerated_lock_file_is_taken_as_a_whole(shop: Repository) -> None:
    commit(shop, "Lock", lock("a"))
    task = start(shop)
    commit(task, "Add c", lock("a", "c"))
    commit(shop, "Add b", lock("a", "b"))
    assert "npm install" in merge(shop, commit=True).conflicts[0].reason
    commit(task, "Regenerate", lock("a", "b", "c"))

    (conflict,) = merge(shop, commit=True).conflicts
    assert conflict.reason == "the session's lock file already has the target's changes; take theirs"
    with pytest.raises(NotFound, match=f"in that file: {conflict.id}"):
        shop.ask(requests.ResolveConflict(session="task", conflict=conflict.path, take="theirs"))
    shop.ask(requests.ResolveConflict(session="task", conflict=conflict.id, take="theirs"))

    assert merge(shop, commit=True).merged
    assert read(shop, "package-lock.json") == lock("a", "b", "c")["package-lock.json"]


@pytest.mark.parametrize(
    ("files", "fate", "fixed"),
    [
        (RENAMED, "ours renamed to bill", CART.replace("charge", "bill")),
        (
            {"billing.py": RENAMED["billing.py"].replace("1", "5")},
            "probably renamed to bill",
            CART.replace("charge", "bill"),
        ),
        (MOVED, "ours moved to pay.py:charge", CART.replace("billing", "pay")),
        ({"billing.py": None, "pay.py": BILLING}, "ours moved to pay.py", CART.replace("billing", "pay")),
        ({"billing.py": MOVED["billing.py"] + "def other(a):\n    pass\n"}, "ours removed", ""),
    ],
    ids=["renamed", "edited", "moved", "file moved", "removed"],
)
def test_conflict_names_where_a_symbol_went(shop: Repository, files: dict[str, str], fate: str, fixed: str) -> None:
    task = start(shop).write({"cart.py": CART})
    shop.write(files)

    report = merge(shop)

    assert fate in report.conflicts[0].reason
    assert ("removed" in report.collisions[0].message) == ("removed" in fate)
    task.write({"cart.py": fixed})
    assert merge(shop).merged


def test_conflict_within_a_file_has_the_new_name(shop: Repository) -> None:
    start_virtual(shop, "task", {"billing.py": f"{BILLING}\n\ndef pay():\n    return charge(1)\n"})

    assert "ours renamed `charge` to bill" in merge(shop.write(RENAMED)).conflicts[0].reason


def test_rename_merges_after_the_targets_new_use_is_changed(shop: Repository) -> None:
    task = start(shop).write(RENAMED).commit()
    shop.write({"cart.py": CART}).commit()
    update = shop.run_cli("session", "update", "task")
    assert update.returncode == 1
    assert "`git rebase`" in update.stdout

    task.git("rebase", "-q", "main")
    task.write({"cart.py": CART.replace("charge", "bill")})

    assert merge(shop, commit=True).merged


def test_partial_update_fails_and_says_how_to_finish(shop: Repository) -> None:
    task = start(shop).write({"notes.txt": "theirs\n"})
    shop.write({"notes.txt": "ours\n"}).commit()

    update = shop.ask(requests.UpdateSession(session="task"))
    assert not update.ok
    task.commit().git(*update.notes[-1].split("`")[1].split()[1:], "-Xtheirs")

    assert merge(shop, commit=True).merged


def test_status_calls_a_moved_symbol_moved(shop: Repository) -> None:
    start_virtual(shop, "mover", MOVED)
    start_virtual(shop, "editor", {"billing.py": BILLING.replace("+ 1", "+ 2")})

    mover, editor = (shop.ask(requests.ShowSessionStatus(session=name)) for name in ("mover", "editor"))

    assert mover.files[0].moved == {"charge": "moved to pay.py:charge"}
    assert mover.collisions[0].message.endswith("which you moved to pay.py:charge")
    assert editor.collisions[0].message.endswith("moved charge (billing.py), which you changed here, to pay.py:charge")


def test_tool_explains_invalid_arguments(shop: Repository) -> None:
    with pytest.raises(Invalid, match="use letters, digits, - and _, as in feat-refunds"):
        shop.ask(requests.UseSession(action="start", session="feat/durations"))
    shop.ask(requests.UseSession(action="start", session="feat-durations", virtual=True))
    with pytest.raises(Invalid, match="status does not take commit; leave it out"):
        shop.ask(requests.UseSession(action="status", commit=True))


def test_damaged_record_is_reported_without_its_pattern() -> None:
    with pytest.raises(msgspec.ValidationError) as raised:
        msgspec.convert({"blob": "x"}, AnchorRecord)

    assert describe_invalid(raised.value) == "Text in the wrong format - at `$.blob`"


def test_tool_takes_the_target_that_a_hint_asks_for(shop: Repository) -> None:
    start_virtual(shop, "task", RENAMED)
    shop.git("switch", "-qc", "other")
    with pytest.raises(Conflict, match="`into`"):
        shop.ask(requests.UseSession(action="preview"))

    assert shop.ask(requests.UseSession(action="preview", into="other")).merge.ok


def test_previewed_check_has_no_terminal_escapes(shop: Repository) -> None:
    output = r"\033[1;31mFAIL\033(B\033[m \033[2K\033]8;;file:a\007a.py\033]8;;\007"
    shop.ask(requests.SetCommand(name="test", command=f"printf '{output}'"))
    start_virtual(shop, "task", RENAMED)

    report = shop.ask(requests.UseSession(action="preview", check_with="test")).merge

    assert report.check.output == "FAIL a.py"
    assert not report.merged
