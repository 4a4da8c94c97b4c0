"""Random sequences of a team's actions share only what they should. CONTRIBUTING.md describes this test."""

import pytest
from tests.model.runs import check_fresh_seeds, check_seed
from tests.model.team.machine import TeamMachine

QUICK_SEEDS = range(3)
SOAK_ACTIONS = 10_000


class ShortTeamMachine(TeamMachine):
    steps = 40


@pytest.mark.parametrize("seed", QUICK_SEEDS, ids=lambda seed: f"{TeamMachine.choose_role(seed)}-{seed}")
def test_seeded_team_sequence_keeps_the_promises(seed: int) -> None:
    check_seed(seed, ShortTeamMachine)


@pytest.mark.soak
@pytest.mark.timeout(0)
def test_fresh_team_sequences_keep_the_promises(capsys: pytest.CaptureFixture[str]) -> None:
    with capsys.disabled():
        check_fresh_seeds(TeamMachine, SOAK_ACTIONS)
