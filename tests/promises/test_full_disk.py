"""On a full disk, facts can still be read, and whatever cannot be stored is reported."""

import json
import subprocess
from contextlib import suppress

import pytest
from tests.cli.argv import run

import cortex
import forked
from hook_timeouts import PATIENT_CORTEX

SHARED = "Orders ship on Friday"
PRIVATE = "My orders are tests"


@pytest.fixture
def ballast(small_disk, monkeypatch):
    """Store two facts, and return a file that fills the rest of their disk."""
    subprocess.run(["mount", "-o", "remount,size=8m", small_disk], check=True)
    monkeypatch.setenv("CORTEX_HOME", str(small_disk))
    monkeypatch.setenv("CORTEX_PROJECT", "shop")
    with cortex.open() as memory:
        memory.store(SHARED)
        memory.store(PRIVATE, private=True)
    with suppress(OSError):
        (small_disk / "ballast").write_bytes(bytes(8 << 20))
    return small_disk / "ballast"


def run_hook(event, **fields):
    payload = json.dumps({"session_id": "one", "transcript_path": "one.jsonl", **fields})
    return forked.check_output([*PATIENT_CORTEX, "hook", "claude-code", event], input=payload, text=True)


def test_searches_work_and_writes_resume(ballast):
    with cortex.open() as memory:
        assert {hit.fact.content for hit in memory.search("orders")} == {SHARED, PRIVATE}
        with pytest.raises(cortex.CortexError, match="no space left"):
            memory.store("Orders need an address")

        ballast.unlink()
        memory.store("Orders need an address")

        assert len(memory.search("orders")) == 3


@pytest.mark.usefixtures("ballast")
def test_backup_to_another_disk_is_complete_and_a_restore_changes_nothing(tmp_path):
    assert run(["backup", str(tmp_path / "copy")]).exit_code == 0
    assert run(["restore", str(tmp_path / "copy")]).exit_code == 3

    assert PRIVATE.encode() in (tmp_path / "copy").read_bytes()
    with cortex.open() as memory:
        assert len(memory.search("orders")) == 2


@pytest.mark.usefixtures("ballast")
def test_hooks_brief_and_report_an_unsaved_rule():
    briefing = run_hook("SessionStart", source="startup")
    reply = json.loads(run_hook("UserPromptSubmit", prompt="From now on, always use pnpm for installs."))

    assert SHARED in briefing
    assert PRIVATE in briefing
    assert "could not store" in reply["systemMessage"]
    assert "No space left" in reply["systemMessage"]
