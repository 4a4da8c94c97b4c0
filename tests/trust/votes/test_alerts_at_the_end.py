"""Findings of a manual verification are sent even if the program exits right afterwards."""

import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from scheduled_checks import webhook
from tests.conftest import MemoryFactory

from cortex.memory.runtime import alerts
from cortex.trust.ops.votes.ballots import CastVote
from cortex.trust.ops.votes.log import VerifyVotes
from memory_harness import Memory


def spoil(memory: Memory) -> None:
    memory.call(CastVote(id=memory.store("one").id, vote=1))
    with memory.sql() as connection:
        connection.execute("UPDATE vote_tally SET sigma_e6 = 1")


def test_failing_webhook_is_retried_before_exit(memory: Memory, tmp_path: Path) -> None:
    spoil(memory)
    memory.close()
    code = (
        "import sys, cortex\nfrom cortex.memory.runtime import alerts\nalerts.ALERT_PAUSE_SECONDS = 0.01\n"
        "with cortex.open(sys.argv[1], alert_webhook=sys.argv[2]) as memory:\n    print(memory.verify_votes().ok)\n"
    )

    with webhook(503, 204) as (url, got):
        ended = subprocess.run(
            [sys.executable, "-c", code, str(memory.path), url],
            capture_output=True,
            text=True,
            timeout=120,
            env={**os.environ, "HOME": str(tmp_path), "CORTEX_HOME": str(memory.home)},
            check=True,
        )

    assert ended.stdout == "False\n"
    assert [body["log"] for _, _, body in got] == ["votes", "votes"]


def test_alerts_of_all_verifications_are_sent_before_close(memory_factory: MemoryFactory) -> None:
    with webhook(204) as (url, got):
        memory = memory_factory(alert_webhook=url)
        spoil(memory)
        memory.call(VerifyVotes())
        memory.call(VerifyVotes())

        memory.close()

    assert len(got) == 2


def test_close_does_not_wait_for_a_silent_webhook(
    memory_factory: MemoryFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(60)
        monkeypatch.setattr(alerts, "ALERT_SECONDS", 120)
        memory = memory_factory(alert_webhook=f"http://127.0.0.1:{silent.getsockname()[1]}/x")
        spoil(memory)
        memory.call(VerifyVotes())
        with silent.accept()[0] as connection, connection.makefile("rb") as request:
            assert request.readline().startswith(b"POST /x ")
            monkeypatch.setattr(alerts, "ALERT_SECONDS", 0.2)  # the request in progress keeps its long deadline

            memory.close()
            memory.close()

            # The client has not hung up, so `close` returned while the request was still waiting.
            connection.settimeout(0)
            with pytest.raises(BlockingIOError):
                drain(connection)


def drain(connection: socket.socket) -> None:
    while connection.recv(1 << 16):
        pass
