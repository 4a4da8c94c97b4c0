"""The Hypothesis state machine, which chooses a set-up and a sequence of actions."""

import sys
from collections.abc import Callable
from typing import Any
from unittest import mock

import hypothesis
from hypothesis import strategies as st
from hypothesis.internal.conjecture.providers import HypothesisProvider
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
    precondition,
    rule,
    run_state_machine_as_test,
)
from tests.model.actions.registry import ACTIONS, Action
from tests.model.sequences import Sequence
from tests.model.sources import SOURCES

# Most faults need several actions on one statement, so the most recently used ones are preferred.
PICKS = (0, 0, 0, 0, 0, 1, 1, 2, 3, 5, 8)

_SOURCE = st.sampled_from([None, *SOURCES])
_ONE_IN_THREE = st.sampled_from([False, False, True])
_ONE_SEQUENCE = hypothesis.settings(
    max_examples=1,
    phases=[hypothesis.Phase.generate],
    database=None,
    print_blob=False,
    deadline=None,
    derandomize=False,
    suppress_health_check=list(hypothesis.HealthCheck),
    verbosity=hypothesis.Verbosity.quiet,
)


class SequenceMachine(RuleBasedStateMachine):
    """Runs one sequence, and checks it after every step."""

    sequence_type: type[Sequence]
    steps: int
    # The seeds take turns through these roles.
    roles: tuple[str, ...]

    def __init__(self, sequence: Sequence, role: str) -> None:
        super().__init__()
        self.sequence = sequence
        self.role = role

    @classmethod
    def choose_role(cls, seed: int) -> str:
        return cls.roles[seed % len(cls.roles)]

    @invariant()
    def promises_hold(self) -> None:
        self.sequence.check_step()

    def teardown(self) -> None:
        try:
            if sys.exception() is None:
                self.sequence.check_end()
        finally:
            self.sequence.close()


class MemoryMachine(SequenceMachine):
    """Every action is a rule. Hypothesis enables a random subset for each sequence."""

    sequence_type = Sequence
    steps = 50
    roles = ("local", "client")

    @initialize(first=_SOURCE, second=_SOURCE, has_hub=_ONE_IN_THREE, is_new=_ONE_IN_THREE)
    def start(self, first: str | None, second: str | None, *, has_hub: bool, is_new: bool) -> None:
        """Set up the laptop. A new client follows no files, so it has no state of its own yet."""
        # This rejects the simplest example, with which Hypothesis begins whatever the seed.
        hypothesis.assume(first != second)
        sources = tuple(filter(None, (first, second)))
        if self.role == "client":
            self.sequence.start(sources=() if is_new else sources, is_client=True)
        else:
            self.sequence.start(sources=sources, has_hub=has_hub)
        self.sequence.check_step()
        self.sequence.perform("back_up")  # so that every sequence can restore


def build_arguments(action: Action) -> st.SearchStrategy[dict[str, Any]]:
    choices = {"pick": PICKS, **action.choices} if action.on else action.choices
    return st.fixed_dictionaries({key: st.sampled_from(values) for key, values in choices.items()})


def _build_rule(name: str, action: Action, rule_name: str) -> Callable[..., None]:
    def perform(machine: SequenceMachine, arguments: dict[str, Any]) -> None:
        machine.sequence.perform(name, **arguments)

    def is_possible(machine: SequenceMachine) -> bool:
        return action.is_possible(machine.sequence.world)

    perform.__name__ = rule_name
    return precondition(is_possible)(rule(arguments=build_arguments(action))(perform))


def _add_rules() -> None:
    for name, action in ACTIONS.items():
        for copy in range(action.weight):  # Hypothesis has no weights
            setattr(MemoryMachine, f"{name}_{copy}", _build_rule(name, action, f"{name}_{copy}"))


_add_rules()


def run_seed(seed: int, machine: type[SequenceMachine] = MemoryMachine) -> tuple[list[str], Exception | None]:
    """Run the sequence of one seed. Return the steps that were performed, and the fault if there was one."""
    sequences: list[Sequence] = []
    settings = hypothesis.settings(_ONE_SEQUENCE, stateful_step_count=machine.steps)

    @hypothesis.seed(seed)
    def create_machine() -> SequenceMachine:
        sequences.append(machine.sequence_type())
        return machine(sequences[-1], machine.choose_role(seed))

    # Hypothesis mixes constants from all loaded modules into its draws. A seed would then depend on other tests.
    with mock.patch.object(HypothesisProvider, "_maybe_draw_constant", return_value=None):
        try:
            run_state_machine_as_test(create_machine, settings=settings)
        except Exception as error:  # noqa: BLE001 - a crash is a fault too
            return sequences[-1].steps, error
    return sequences[-1].steps, None
