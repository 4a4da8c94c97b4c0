"""Voting processes are killed: every acknowledged vote is in the log once, at its reported position."""

import asyncio
import json
import os
from pathlib import Path
from typing import Any

import apsw
import pytest
from voting_child import vote_until_killed
from writing_child import application

from child_process import Child
from cortex.memory.ops.facts.write import StoreFact
from cortex.trust.ops.votes.log import VerifyVotes

pytestmark = pytest.mark.skipif(os.name == "nt", reason="needs kill -9")


def _facts(path: Path) -> list[str]:
    app = application(path)
    try:
        return [asyncio.run(app.call(StoreFact(content=f"fact number {number}"))).id for number in range(5)]
    finally:
        app.close()


def _run_until_killed(path: Path, facts: list[str], life: int, processes: int, lines: int) -> list[dict[str, Any]]:
    """What the processes of one life were told before they were killed."""
    children = [Child(vote_until_killed, path, f"p{life}-{number}", facts) for number in range(processes)]
    told: list[dict[str, Any]] = []
    for child in children:
        told += [json.loads(child.output.readline()) for _ in range(lines)]
    for child in children:
        child.kill()
    for child in children:
        code, rest = child.wait()
        told += [json.loads(line) for line in rest.split("\n")[:-1]]  # the last line may have been cut
        assert code == -9
    return told


def _live(tmp_path: Path, lives: int, processes: int, lines: int) -> None:
    path = tmp_path / "memory.db"
    facts = _facts(path)
    told: list[dict[str, Any]] = []

    for life in range(lives):
        told += _run_until_killed(path, facts, life, processes, lines)

    connection = apsw.Connection(str(path))
    rows = connection.execute(
        "SELECT event_id, id - 1, lower(hex(hash)) FROM vote_ledger WHERE kind = 'vote'"
    ).fetchall()
    connection.close()
    held = {event_id: (entry, hashed) for event_id, entry, hashed in rows}
    assert len(rows) == len(held)
    assert {one["id"]: (one["entry"], one["hash"]) for one in told}.items() <= held.items()
    assert not any(one["repeated"] for one in told)
    app = application(path)
    try:
        report = asyncio.run(app.call(VerifyVotes()))
    finally:
        app.close()
    assert report.findings == []
    assert report.ok is True
    assert report.votes == len(rows)


def test_acknowledged_votes_survive_killed_processes(tmp_path: Path) -> None:
    _live(tmp_path, lives=2, processes=3, lines=40)


@pytest.mark.soak
def test_acknowledged_votes_survive_many_killed_processes(tmp_path: Path) -> None:
    _live(tmp_path, lives=60, processes=4, lines=100)
