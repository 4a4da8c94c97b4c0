"""The sequences of a team with a reviewed project, and the state machine that chooses them."""

from typing import Any

import hypothesis
from hypothesis import strategies as st
from hypothesis.stateful import initialize, rule
from tests.model.admission import administration, decisions, facts, invariants
from tests.model.admission.server import MAINTAINER, PEOPLE
from tests.model.admission.world import ADMISSION_ACTIONS, TOTALS, AdmissionWorld
from tests.model.machine import SequenceMachine, build_arguments
from tests.model.sequences import Sequence


class AdmissionSequence(Sequence):
    actions = ADMISSION_ACTIONS

    def _create_world(self, shop: str = "reviewed", vouched: tuple[str, ...] = PEOPLE) -> None:
        """Start with one rule of the maintainer in each project."""
        self.world = AdmissionWorld()
        for place in ("wiki", "shop"):
            facts.store(self.world, MAINTAINER, place, "decision", "key")
        for person in vouched:
            decisions.vouch(self.world, person, MAINTAINER, "trusted")
        if shop == "reviewed":
            administration.set_policy(self.world, "shop reviewed", MAINTAINER)

    def perform(self, name: str, **arguments: Any) -> None:
        count = len(self.steps)
        super().perform(name, **arguments)
        TOTALS[f"action {name}"] += len(self.steps) - count

    def check_step(self) -> None:
        invariants.check_step(self.world)

    def check_end(self) -> None:
        invariants.check_at_end(self.world)


class AdmissionMachine(SequenceMachine):
    sequence_type = AdmissionSequence
    steps = 100
    # The shop's policy at the start.
    roles = ("reviewed", "open")

    @initialize(people=st.permutations(PEOPLE), count=st.sampled_from([2, 3, 4, 4]))
    def start(self, people: list[str], count: int) -> None:
        # This rejects the simplest example, with which Hypothesis begins whatever the seed.
        hypothesis.assume(tuple(people) != PEOPLE)
        self.sequence.start(shop=self.role, vouched=tuple(people[:count]))
        if self.role == "open":  # the policy then meets members' facts, and a backup from before it
            for name in ("store", "store", "store_rival", "import_document", "dispute", "back_up"):
                self.sequence.check_step()
                self.sequence.perform(name)
            self.sequence.check_step()
            self.sequence.perform("set_policy")

    @rule(data=st.data())
    def act(self, data: st.DataObject) -> None:
        possible = [name for name, action in ADMISSION_ACTIONS.items() if action.is_possible(self.sequence.world)]
        name = data.draw(st.sampled_from([name for name in possible for _ in range(ADMISSION_ACTIONS[name].weight)]))
        self.sequence.perform(name, **data.draw(build_arguments(ADMISSION_ACTIONS[name])))
