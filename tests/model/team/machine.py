"""The sequences of a team, and the state machine that chooses them."""

import hypothesis
from hypothesis import strategies as st
from hypothesis.stateful import initialize, rule
from tests.model.actions.registry import TEAM_ACTIONS
from tests.model.machine import SequenceMachine, build_arguments
from tests.model.sequences import Sequence
from tests.model.team import facts, invariants, sharing, stores  # noqa: F401 - they register their actions
from tests.model.team.world import TeamWorld

# Every sequence starts with some of these steps in a random order, so that it soon has something to share.
_OPENING = (
    *(("store", at) for at in ("ana/shop", "bo/shop", "ana/second", "ana/personal")),
    *((name, at) for name in ("connect", "follow", "draft") for at in ("ana/shop", "bo/shop")),
    ("connect", "ana/second"),
    ("push", "ana/shop"),
)
_LAYOUT = st.sampled_from(["AGENTS.md", *sharing.FOLLOW_COMMANDS])


class TeamSequence(Sequence):
    actions = TEAM_ACTIONS

    def _create_world(self, bo: str = "connected", layout: str = "AGENTS.md") -> None:
        self.world = TeamWorld()
        self.world.set_up(bo, layout)

    def check_step(self) -> None:
        invariants.check_servers(self.world)

    def check_end(self) -> None:
        invariants.check_at_end(self.world)
        stores.check_at_end(self.world)


class TeamMachine(SequenceMachine):
    sequence_type = TeamSequence
    steps = 150
    roles = ("connected", "url", "device")

    @initialize(opening=st.permutations(_OPENING), layout=_LAYOUT, has_pattern=st.booleans(), has_left=st.booleans())
    def start(self, opening: list[tuple[str, str]], layout: str, *, has_pattern: bool, has_left: bool) -> None:
        # This rejects the simplest example, with which Hypothesis begins whatever the seed.
        hypothesis.assume(tuple(opening) != _OPENING)
        self.sequence.start(bo=self.role, layout=layout)
        if has_left and self.sequence.world.has_documents:
            self.sequence.perform("import_and_leave")
            opening = [(name, at) for name, at in opening if name != "follow"]
        for name, at in opening[:-1]:
            self.sequence.check_step()
            options = {"has_pattern": has_pattern} if name == "connect" else {}
            self.sequence.perform(name, at=at, **options)

    @rule(data=st.data())
    def act(self, data: st.DataObject) -> None:
        """Choose among all actions. With a random subset, few sequences would have a draft, a push and a read."""
        possible = [name for name, action in TEAM_ACTIONS.items() if action.is_possible(self.sequence.world)]
        name = data.draw(st.sampled_from([name for name in possible for _ in range(TEAM_ACTIONS[name].weight)]))
        self.sequence.perform(name, **data.draw(build_arguments(TEAM_ACTIONS[name])))
