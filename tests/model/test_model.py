"""Random sequences of actions lose, revive, double and leak nothing. CONTRIBUTING.md describes this test."""

import os
import secrets
from collections import Counter
from unittest import mock

import pytest
from tests.model.actions.registry import ACTIONS
from tests.model.exemptions import EXEMPT, list_writing_operations
from tests.model.machine import run_seed
from tests.model.sequences import shorten

from cortex.base import metrics

pytestmark = pytest.mark.slow


SEEDED_ACTIONS = 1_000
SOAK_ACTIONS = 30_000


def check_seed(seed: int) -> list[str]:
    """Run one sequence and return the names of its actions, or fail with a short script that repeats its fault."""
    steps, error = run_seed(seed)
    if error is not None:
        steps, error = shorten(steps, error)
        script = "\n".join(steps)
        raise AssertionError(f'seed {seed}: {error}\n\nreplay("""\n{script}\n""")') from error
    return [step.partition("(")[0] for step in steps[1:]]


@pytest.mark.timeout(900)
def test_seeded_sequences_keep_the_promises(monkeypatch: pytest.MonkeyPatch) -> None:
    counter = mock.Mock()
    monkeypatch.setattr(metrics, "OPERATIONS", counter)
    performed: Counter[str] = Counter()

    for seed in range(100):
        performed.update(check_seed(seed))
        # Another version of Hypothesis draws other sequences, and may need a few more to reach a rare action.
        if performed.total() >= SEEDED_ACTIONS and performed.keys() == ACTIONS.keys():
            break

    succeeded = {call.args[0] for call in counter.labels.call_args_list if call.args[-1] == "ok"}
    assert set() == ACTIONS.keys() - performed.keys()
    assert set() == list_writing_operations() - succeeded - EXEMPT.keys(), "add an action or an exemption"


def test_exemptions_name_writing_operations() -> None:
    assert set() == EXEMPT.keys() - list_writing_operations()


@pytest.mark.soak
@pytest.mark.timeout(0)
def test_fresh_sequences_keep_the_promises(capsys: pytest.CaptureFixture[str]) -> None:
    wanted = int(os.environ.get("MODEL_OPERATIONS", SOAK_ACTIONS))
    first = int(os.environ.get("MODEL_SEED", secrets.randbelow(10**9)))
    seed = first
    performed = 0
    with capsys.disabled():
        print(f"\nmodel: starting with MODEL_SEED={first}", flush=True)
        try:
            while performed < wanted:
                performed += len(check_seed(seed))
                seed += 1
        finally:
            print(f"model: {performed:,} operations passed, in {seed - first} sequences from MODEL_SEED={first}")
