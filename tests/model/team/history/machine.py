"""The sequences of a team whose server may lose or rewrite its history, and the machines that choose them."""

from collections import Counter
from typing import ClassVar

import hypothesis
from hypothesis import strategies as st
from hypothesis.stateful import initialize, rule
from tests.model.machine import SequenceMachine, build_arguments
from tests.model.sequences import Sequence
from tests.model.team.history import clones, invariants, operations  # noqa: F401 - it registers actions
from tests.model.team.history.world import HISTORY_ACTIONS, HistoryWorld

_OPENING = (
    ("store", {"at": "ana"}),
    ("store", {"at": "bo"}),
    ("vote", {"at": "bo"}),
    ("work_in_other_project", {}),
    ("back_up", {}),
    ("take_snapshot", {}),
)


class HistorySequence(Sequence):
    actions = HISTORY_ACTIONS

    def _create_world(self, server: str = "thread", uploads: int = 0, *, is_honest: bool = False) -> None:
        """Start a server, and connect Ana and Bo. Cy connects later."""
        self.world = HistoryWorld(server, is_honest=is_honest)
        self.world.start_team()
        for name in ("ana", "bo"):
            clones.connect(self.world, name, uploads)
            self.check_step()

    def check_step(self) -> None:
        invariants.check_exchanges(self.world)
        self.world.asked.clear()
        invariants.check_server(self.world)

    def check_end(self) -> None:
        """Check that every clone announces what is due, gets its lost facts back, and is quiet once it accepts."""
        world = self.world
        for name in ("undo_forgery", "catch_up"):
            if self.actions[name].is_possible(world):
                self.actions[name].perform(world)
        for member in world.list_connected():
            name = member.person.name
            for _ in range(2):
                clones.start_session(world, name, is_away=False)
            clones.accept(world, name)
            clones.check_now(world, name, "status")
            self.check_step()


class HistoryMachine(SequenceMachine):
    sequence_type = HistorySequence
    steps = 80
    roles = ("thread",)
    is_honest = False
    # The figures of each sequence, by its steps, because Hypothesis runs a failing one twice.
    figures: ClassVar[dict[tuple[str, ...], Counter[str]]] = {}

    @classmethod
    def sum_figures(cls) -> dict[str, int]:
        return dict(sorted(sum(cls.figures.values(), Counter()).items()))

    @initialize(opening=st.permutations(_OPENING), uploads=st.integers(0, 2))
    def start(self, opening: list[tuple[str, dict[str, str]]], uploads: int) -> None:
        # This rejects the simplest example, with which Hypothesis begins whatever the seed.
        hypothesis.assume(tuple(opening) != _OPENING)
        self.sequence.start(server=self.role, uploads=uploads, is_honest=self.is_honest)
        for name, arguments in opening:
            if HISTORY_ACTIONS[name].is_possible(self.sequence.world):
                self.sequence.perform(name, **arguments)
                self.sequence.check_step()

    @rule(data=st.data())
    def act(self, data: st.DataObject) -> None:
        possible = [name for name, action in HISTORY_ACTIONS.items() if action.is_possible(self.sequence.world)]
        name = data.draw(st.sampled_from([name for name in possible for _ in range(HISTORY_ACTIONS[name].weight)]))
        self.sequence.perform(name, **data.draw(build_arguments(HISTORY_ACTIONS[name])))

    def teardown(self) -> None:
        world = self.sequence.world
        try:
            super().teardown()
        finally:
            if world is not None:
                self.figures[tuple(self.sequence.steps)] = world.figures + Counter(
                    operations=len(self.sequence.steps) - 1
                )


def build_machine(server: str, *, is_honest: bool = False, steps: int = HistoryMachine.steps) -> type[HistoryMachine]:
    """Return a machine for one kind of server, with figures of its own."""
    settings = {"roles": (server,), "is_honest": is_honest, "steps": steps, "figures": {}}
    return type("HistoryMachine", (HistoryMachine,), settings)
