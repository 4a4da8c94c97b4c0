"""Random sequences of actions lose, revive, double and leak nothing. CONTRIBUTING.md describes this test."""

from collections import Counter
from unittest import mock

import pytest
from tests.model.actions.registry import ACTIONS
from tests.model.exemptions import EXEMPT, list_writing_operations
from tests.model.machine import MemoryMachine
from tests.model.runs import check_fresh_seeds, check_seed

from cortex.base import metrics

QUICK_SEEDS = range(6)
SEEDED_ACTIONS = 1_000
SOAK_ACTIONS = 30_000


@pytest.mark.parametrize("seed", QUICK_SEEDS, ids=lambda seed: f"{MemoryMachine.choose_role(seed)}-{seed}")
def test_seeded_sequence_keeps_the_promises(seed: int) -> None:
    check_seed(seed, MemoryMachine)


@pytest.mark.timeout(1800)
def test_seeded_sequences_cover_every_action(monkeypatch: pytest.MonkeyPatch) -> None:
    counter = mock.Mock()
    monkeypatch.setattr(metrics, "OPERATIONS", counter)
    performed: Counter[str] = Counter()

    for seed in range(100, 200):
        if performed.total() >= SEEDED_ACTIONS and MemoryMachine.choose_role(seed) == "client":
            continue  # every action is possible locally, where it is cheaper
        performed.update(check_seed(seed, MemoryMachine))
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
    with capsys.disabled():
        check_fresh_seeds(MemoryMachine, SOAK_ACTIONS)
