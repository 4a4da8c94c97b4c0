"""A restore of a backup that an earlier release made, over the databases that it went on to change."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from tests.promises.restoring import ask, destroy_root_page, list_texts, set_up_machine

from earlier_releases import use_release

OLD_COMMIT = "c4424911"
OLD_SESSION = """
import cortex
from cortex.cli.main import main

with cortex.open() as memory:
    memory.store("Lunch is at noon")
    (item,) = memory.review().items
    office = memory.store("The office is in Graz")
    locker = memory.store("My locker is number 12", private=True)
    illness = memory.store("Orlo is ill")
    memory.backup("plain")
    assert main(["backup", "--all", "encrypted"]) == 0
    memory.review_decide([item.id], "retract")
    memory.review_undo()
    memory.store("We moved to Linz", replaces=[office.id])
    memory.share_private([locker.id])
    memory.forget(illness.id)
"""


@pytest.mark.system
def test_changes_by_an_earlier_release_stay_whole(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    variables = use_release(OLD_COMMIT)
    home = set_up_machine(tmp_path, monkeypatch)
    subprocess.run([sys.executable, "-c", OLD_SESSION], env=os.environ | variables, check=True)
    old_home = home.rename(tmp_path / "old home")

    for backup, damaged in (("plain", None), ("encrypted", "cortex.db"), ("plain", "cortex.db.private")):
        shutil.copytree(old_home, home)
        if damaged:
            destroy_root_page(home / damaged, "revision")

        # Without the revisions, the ledger shows that a fact was revised, but not whether that ended it.
        ask("restore", backup, code=int(damaged == "cortex.db"))

        assert list_texts() == ["Lunch is at noon", "My locker is number 12", "The office is in Graz"]
        assert ask("ledger", "verify")["ok"]
        shutil.rmtree(home)

    shutil.copytree(old_home, home, ignore=shutil.ignore_patterns("cortex.db"))
    assert "looks forgotten" in ask("restore", "plain", code=1)["warnings"][-1]


OLD_UNDO = """
import cortex

with cortex.open() as memory:
    first = memory.store("Orlo is ill")
    memory.retract(first.id)
    print(first.id, memory.unretract(first.id).id)
"""


@pytest.mark.system
@pytest.mark.parametrize("forgotten", [0, 1])
def test_undo_that_stored_a_copy_stays_one_history(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, forgotten: int
) -> None:
    variables = use_release("09ed3a59")
    home = set_up_machine(tmp_path, monkeypatch)
    ids = subprocess.check_output([sys.executable, "-c", OLD_UNDO], env=os.environ | variables, text=True).split()

    assert f"already back as {ids[1][-8:]}" in str(ask("retract", ids[0], "--undo", code=1))
    ask("retract", ids[0])
    assert ask("retract", ids[0], "--undo")["id"] == ids[1]
    assert list_texts() == ["Orlo is ill"]
    ask("ledger", "verify")

    ask("forget", ids[forgotten])
    assert b"Orlo" not in (home / "cortex.db").read_bytes()
