"""Random sequences of actions lose, revive, double and leak nothing. CONTRIBUTING.md describes this test."""

import itertools
import os
import secrets
from collections import Counter
from unittest import mock

import pytest
from tests.model.actions.registry import ACTIONS
from tests.model.exemptions import EXEMPT, list_writing_operations
from tests.model.machine import is_client_seed, run_seed
from tests.model.sequences import shorten

from cortex.base import metrics

QUICK_SEEDS = range(6)
SEEDED_ACTIONS = 1_000
SOAK_ACTIONS = 30_000
SOAK_FAULTS_MAX = 10


def name_role(seed: int) -> str:
    return "client" if is_client_seed(seed) else "local"


def check_seed(seed: int) -> list[str]:
    """Run one sequence and return the names of its actions, or fail with a short script that repeats its fault."""
    steps, error = run_seed(seed)
    if error is not None:
        steps, error = shorten(steps, error)
        script = "\n".join(steps)
        raise AssertionError(f'seed {seed}: {error}\n\nreplay("""\n{script}\n""")') from error
    return [step.partition("(")[0] for step in steps[1:]]


@pytest.mark.parametrize("seed", QUICK_SEEDS, ids=lambda seed: f"{name_role(seed)}-{seed}")
def test_seeded_sequence_keeps_the_promises(seed: int) -> None:
    check_seed(seed)


@pytest.mark.slow
@pytest.mark.timeout(1800)
def test_seeded_sequences_cover_every_action(monkeypatch: pytest.MonkeyPatch) -> None:
    counter = mock.Mock()
    monkeypatch.setattr(metrics, "OPERATIONS", counter)
    performed: Counter[str] = Counter()

    for seed in range(100, 200):
        if performed.total() >= SEEDED_ACTIONS and is_client_seed(seed):
            continue  # every action is possible locally, where it is cheaper
        performed.update(check_seed(seed))
        # Another version of Hypothesis draws other sequences, and may need a few more to reach a rare action.
        if performed.total() >= SEEDED_ACTIONS and performed.keys() == ACTIONS.keys():
            break

    succeeded = {call.args[0] for call in counter.labels.call_args_list if call.args[-1] == "ok"}
    assert ACTIONS.keys() - performed.keys() == set()
    assert list_writing_operations() - succeeded - EXEMPT.keys() == set(), "add an action or an exemption"


def test_exemptions_name_writing_operations() -> None:
    assert EXEMPT.keys() - list_writing_operations() == set()


@pytest.mark.soak
@pytest.mark.timeout(0)
def test_fresh_sequences_keep_the_promises(capsys: pytest.CaptureFixture[str]) -> None:
    """Run half of the actions as a client. A fault is printed at once, and the run continues with the next seed."""
    half = int(os.environ.get("MODEL_OPERATIONS", SOAK_ACTIONS)) / 2
    first = int(os.environ.get("MODEL_SEED", secrets.randbelow(10**9)))
    passed = Counter(local=0, client=0)
    failed_seeds = []
    with capsys.disabled():
        print(f"\nmodel: starting with MODEL_SEED={first}", flush=True)
        for seed in itertools.count(first):
            if min(passed.values()) >= half or len(failed_seeds) == SOAK_FAULTS_MAX:
                break
            role = name_role(seed)
            if passed[role] >= half:
                continue
            try:
                passed[role] += len(check_seed(seed))
            except AssertionError as error:
                failed_seeds.append(seed)
                print(f"model: FAILED {error}")
            print(
                f"model: seeds {first} to {seed}: {passed.total():,} operations passed, {passed['client']:,} as a client; "
                f"{len(failed_seeds)} sequences failed; {sum(os.times()[:4]):.0f} s of CPU",
                flush=True,
            )
    assert failed_seeds == []
