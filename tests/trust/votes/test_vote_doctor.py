"""Doctor checks of the vote ledger and the admin key."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.memory_harness import Clock, Memory

from cortex.admin.database_file import InitNode
from cortex.admin.doctor import Check, Diagnose
from cortex.trust.ops.agents.admin_key import RotateAdmin
from cortex.trust.ops.votes.ballots import CastVote


@pytest.fixture
def memory(tmp_path: Path) -> Iterator[Memory]:
    with Memory(tmp_path / "cortex.db", tmp_path / "home", Clock(), embedder_kind="none") as opened:
        opened.call(CastVote(id=opened.store("Invoices are sent on the 3rd").id, vote=1, agent="ann"))
        yield opened


def check(memory: Memory, name: str) -> Check:
    return next(one for one in memory.call(Diagnose()).checks if one.name == name)


def test_healthy_votes_log_passes(memory: Memory) -> None:
    votes = check(memory, "votes")
    admin = check(memory, "admin key")

    assert votes.ok is True
    assert votes.found == "3 entries, 1 vote"
    assert admin.ok is True
    assert "has no passphrase" in admin.found


def test_month_without_votes_suggests_confirm_clock(memory: Memory) -> None:
    memory.clock.advance(days=31)

    found = check(memory, "votes")

    assert found.ok is False
    assert "confirm-clock" in found.hint


def test_different_signing_key_is_reported_with_a_fix(memory: Memory) -> None:
    memory.close()
    memory.app.context.node_key.path.unlink()
    again = memory.reopen()
    again.call(InitNode())

    found = check(again, "votes")

    assert found.ok is False
    assert "cortex vote-ledger init" in found.hint
    again.close()


def test_outdated_admin_key_is_reported(memory: Memory) -> None:
    file = next((memory.home / "admin").glob("*.key"))
    old = file.read_bytes()
    memory.call(RotateAdmin())
    file.write_bytes(old)

    found = check(memory, "admin key")

    assert found.ok is False
    assert "not the log's admin key" in found.found


def test_an_admin_key_on_another_machine_is_no_fault(memory: Memory) -> None:
    next((memory.home / "admin").glob("*.key")).unlink()

    assert check(memory, "admin key").ok
