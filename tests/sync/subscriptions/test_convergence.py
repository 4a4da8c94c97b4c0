"""Three servers that subscribe to each other converge, whatever happens to them.

A seed fixes the operations, but not their races with the servers' own refreshes.
"""

import os
import secrets
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

import pytest
from tests.sync.subscriptions.federation import Federation
from tests.sync.subscriptions.scripted import PUBLISHER_STEPS, SUBSCRIBER_STEPS
from tests.sync.subscriptions.servers import ask

SOAK_OPERATIONS = 5_000


def run_operations(folder: Path, seed: int, count: int, per_check: int) -> Counter[str]:
    with ExitStack() as stack:
        federation = Federation(stack, folder, seed)
        for number in range(1, count):
            federation.run_operation()
            if number % per_check == 0:
                federation.check()
        federation.run_operation()
        federation.wait_for_convergence()
        federation.check()
        for server in federation.servers:
            assert ask(server, "GET /v1/ledger/verify")["ok"]
            assert b"Traceback" not in server.read_log()
        return federation.totals


def test_seeded_operations_converge(tmp_path: Path) -> None:
    totals = run_operations(tmp_path, seed=1, count=200, per_check=20)

    assert totals.keys() >= {
        "admit",
        "edit",
        "erase",
        "erase_withdrawn",
        "move",
        "retract",
        "store_keyed",
        "undo_retraction",
    }


def test_a_kill_at_each_step_is_made_good(tmp_path: Path) -> None:
    steps = SUBSCRIBER_STEPS | PUBLISHER_STEPS
    with ExitStack() as stack:
        federation = Federation(stack, tmp_path, seed=2)
        for _ in steps:
            federation.kill_in_refresh()
            federation.check()

    assert federation.totals == {f"killed before {step}": 1 for step in steps}


@pytest.mark.soak
@pytest.mark.timeout(0)
def test_fresh_operations_converge(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    seed = int(os.environ.get("MODEL_SEED", secrets.randbelow(10**9)))
    with capsys.disabled():
        print(f"\nsubscriptions: starting with MODEL_SEED={seed}", flush=True)
        totals = run_operations(tmp_path, seed, int(os.environ.get("MODEL_OPERATIONS", SOAK_OPERATIONS)), per_check=100)
        for name, count in sorted(totals.items()):
            print(f"subscriptions: {count:6,} {name}")
