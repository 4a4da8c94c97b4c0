"""The declaration of an action: one thing that a user does, applied to both Cortex and the reference model."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from tests.model.expected import Statement
from tests.model.world import World

Targets = Callable[[World], Sequence[Any]]


class NothingToDoError(Exception):
    """An action found nothing to work on, and changed nothing. It is not counted."""


@dataclass(frozen=True)
class Action:
    run: Callable[..., None]
    on: Targets | None
    when: Callable[[World], object]
    weight: int
    choices: dict[str, Sequence[object]]

    def is_possible(self, world: World) -> bool:
        return bool(self.when(world)) and (self.on is None or bool(self.on(world)))

    def perform(self, world: World, pick: int = 0, **arguments: object) -> None:
        arguments = {name: values[0] for name, values in self.choices.items()} | arguments
        if self.on is None:
            self.run(world, **arguments)
            return
        targets = self.on(world)
        target = targets[pick % len(targets)]
        if isinstance(target, Statement):
            world.expected.touch(target)
        self.run(world, target, **arguments)


ACTIONS: dict[str, Action] = {}
TEAM_ACTIONS: dict[str, Action] = {}


def action(
    on: Targets | None = None,
    *,
    when: Callable[[World], object] = bool,
    weight: int = 1,
    registry: dict[str, Action] = ACTIONS,
    **choices: Sequence[object],
) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Declare an action. It receives the world, one of the targets that `on` lists, and one value of each choice."""

    def register(run: Callable[..., None]) -> Callable[..., None]:
        assert run.__name__ not in registry
        registry[run.__name__] = Action(run, on, when, weight, choices)
        return run

    return register


team_action = partial(action, registry=TEAM_ACTIONS)


def select_statements(condition: Callable[[Statement], object]) -> Targets:
    return lambda world: [statement for statement in world.expected.statements if condition(statement)]


def select_current(condition: Callable[[Statement], object] = bool) -> Targets:
    return select_statements(lambda statement: statement.is_current and condition(statement))
