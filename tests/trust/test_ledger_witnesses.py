"""Verifying transactions logs against the latest checkpoints of `file:` and `git:` witnesses."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest
from tests.conftest import MemoryFactory

from cortex.admin.database_file import InitNode
from cortex.base.times import parse
from cortex.cli.output import ledger
from cortex.cli.terminal import Screen
from cortex.ledger import checkpoint
from cortex.ledger.checkpoint import Checkpoint
from cortex.ledger.findings import Verification
from cortex.trust.ops.ledger.ledger import AcceptLedger, MakeCheckpoint, VerifyLedger
from memory_harness import START, Memory


def codes(report: Verification) -> list[str]:
    return [finding.code for finding in report.findings]


def hold(memory: Memory, place: Path, size: int, root: bytes = bytes(32)) -> None:
    """Let a file witness hold a checkpoint that the log's own key signed."""
    with memory.sql() as connection:
        (origin,) = connection.execute("SELECT origin FROM ledger_log WHERE active").fetchone()
    note = checkpoint.sign(Checkpoint(origin, size, root), memory.app.context.node_key.load_signer(origin))
    with place.open("a") as file:
        file.write(json.dumps({"note": note}) + "\n")


@pytest.fixture
def place(tmp_path: Path) -> Path:
    return tmp_path / "witness"


@pytest.fixture
def witnessed_memory(memory_factory: MemoryFactory, place: Path) -> Memory:
    memory = memory_factory(witnesses=f"file:{place}", verify_every_seconds=0, verify_full_seconds=0)
    memory.store("one")
    return memory


def test_log_that_extends_the_witnessed_checkpoint_is_valid(witnessed_memory: Memory, place: Path) -> None:
    before = witnessed_memory.call(VerifyLedger())
    witnessed_memory.call(MakeCheckpoint())
    witnessed_memory.store("two")

    report = witnessed_memory.call(VerifyLedger())

    assert before.outside == [f"witness file:{place}: has no checkpoint of this log"]
    assert report.outside == [f"witness file:{place}: compared"]
    assert report.ok is True
    assert report.exit_code == 0
    assert report.unchecked == []


@pytest.mark.parametrize("incremental", [False, True])
def test_log_shorter_than_witnessed_is_a_rollback_and_not_saved(
    witnessed_memory: Memory, place: Path, incremental: bool
) -> None:
    witnessed_memory.call(VerifyLedger())
    witnessed_memory.store("two")
    hold(witnessed_memory, place, 1_000)

    report = witnessed_memory.call(VerifyLedger(incremental=incremental))

    assert codes(report) == ["ROLLBACK"]
    assert report.exit_code == 1
    assert "has seen 1000 entries" in report.findings[0].what
    assert codes(witnessed_memory.call(AcceptLedger())) == ["ROLLBACK"]


def test_another_root_is_a_rewritten_history(witnessed_memory: Memory, place: Path) -> None:
    hold(witnessed_memory, place, 1)

    assert codes(witnessed_memory.call(VerifyLedger())) == ["HISTORY_REWRITTEN"]


def test_two_signed_roots_are_a_split_view(witnessed_memory: Memory, place: Path) -> None:
    size = witnessed_memory.call(MakeCheckpoint(witness=False)).size
    hold(witnessed_memory, place, size)

    assert codes(witnessed_memory.call(VerifyLedger())) == ["SPLIT_VIEW"]


def test_invalid_witness_checkpoint_is_reported_as_unchecked(witnessed_memory: Memory, place: Path) -> None:
    place.write_text("junk\n")

    report = witnessed_memory.call(VerifyLedger())

    assert report.ok is True
    assert report.exit_code == 3
    assert len(report.unchecked) == 1
    assert "cannot be read" in report.unchecked[0]
    assert report.unchecked[0] in report.outside


def test_terminal_output_lists_compared_and_unreadable_witnesses(witnessed_memory: Memory, place: Path) -> None:
    screen = Screen(width=None, color=False, now=parse(START))
    witnessed_memory.call(MakeCheckpoint())
    good = [*ledger.render_verification(witnessed_memory.call(VerifyLedger()), screen)]
    place.write_text("junk\n")

    bad = [*ledger.render_verification(witnessed_memory.call(VerifyLedger()), screen)]

    assert f"     witness file:{place}: compared" in good
    assert good[-1].startswith("✓ chain valid")
    assert bad[-1].startswith("could not check everything")


def test_findings_take_precedence_over_unreadable_witnesses(witnessed_memory: Memory, place: Path) -> None:
    place.write_text("junk\n")
    with witnessed_memory.sql() as connection:
        connection.execute("UPDATE revision SET content = 'edited'")

    assert witnessed_memory.call(VerifyLedger()).exit_code == 1


def test_missing_tree_nodes_do_not_break_the_comparison(witnessed_memory: Memory, place: Path) -> None:
    witnessed_memory.call(MakeCheckpoint())
    with witnessed_memory.sql() as connection:
        connection.execute("UPDATE ledger_log SET size = 1 << 40")

    report = witnessed_memory.call(VerifyLedger())

    assert "TREE_STATE" in codes(report)


def test_each_log_of_the_file_is_compared(witnessed_memory: Memory, place: Path) -> None:
    witnessed_memory.call(MakeCheckpoint())
    hold(witnessed_memory, place, 1_000)
    key = witnessed_memory.app.context.node_key.path
    witnessed_memory.close()
    key.unlink()
    again = witnessed_memory.reopen()
    again.call(InitNode())

    report = again.call(VerifyLedger())
    again.close()

    assert codes(report) == ["ROLLBACK"]
    assert "continued under another origin" in report.findings[0].what
    assert report.outside == [f"witness file:{place}: compared with 1 of 2 logs; has no checkpoint of the others"]


@pytest.mark.skipif(shutil.which("git") is None, reason="needs git")
def test_a_git_witness_is_compared_as_well(memory_factory: MemoryFactory, tmp_path: Path) -> None:
    repository = tmp_path / "repository"
    subprocess.run(["git", "init", "-q", str(repository)], check=True)
    memory = memory_factory(witnesses=f"git:{repository}")
    memory.store("one")
    memory.call(MakeCheckpoint())

    report = memory.call(VerifyLedger())

    assert report.outside == [f"witness git:{repository}: compared"]
    assert report.exit_code == 0


def test_http_witness_is_skipped_with_a_note(memory_factory: MemoryFactory) -> None:
    key = checkpoint.Signer("w.example", bytes(32)).key
    vkey = checkpoint.Key(key.name, key.public, checkpoint.WITNESS).vkey
    memory = memory_factory(witnesses=f"http://127.0.0.1:9 {vkey}")
    memory.store("one")

    report = memory.call(VerifyLedger())

    assert report.outside == [
        "witness http://127.0.0.1:9: not contacted; run `cortex ledger checkpoint` to compare with it"
    ]
    assert report.exit_code == 0


def test_a_file_without_a_ledger_asks_no_witness(memory_factory: MemoryFactory, place: Path) -> None:
    place.write_text("junk\n")
    memory = memory_factory(witnesses=f"file:{place}")

    report = memory.call(VerifyLedger())

    assert report.ok is True
    assert report.exit_code == 3
    assert report.outside == []
    assert report.unchecked == []
