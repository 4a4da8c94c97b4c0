"""Running, replaying and shortening a sequence of actions. A sequence is written as one call per line."""

import ast
import textwrap
from contextlib import closing
from typing import Any

from tests.model import invariants
from tests.model.actions import agents, facts, files, hub, learning, recovery  # noqa: F401 - they register their actions
from tests.model.actions.registry import ACTIONS, NothingToDoError
from tests.model.expected import MARKER
from tests.model.world import World

REPLAYS_MAX = 80


def format_step(name: str, arguments: dict[str, Any]) -> str:
    return f"{name}({', '.join(f'{key}={value!r}' for key, value in arguments.items())})"


class Sequence:
    """A world, and the steps that were performed in it."""

    actions = ACTIONS

    def __init__(self) -> None:
        self.steps: list[str] = []
        self.world: World | None = None
        self._setup: dict[str, Any] = {}

    def start(self, **setup: Any) -> None:
        self.steps.append(format_step("start", setup))
        self._setup = setup
        self._create_world(**setup)

    def _create_world(self, sources: tuple[str, ...] = (), *, has_hub: bool = False, is_client: bool = False) -> None:
        self.close()
        self.world = World()
        if is_client:
            self.world.connect_as_client()
        else:
            self.world.memory.init()
        if has_hub:
            self.world.connect_hub()
        for name in sources:
            files.start_source(self.world, name)

    def perform(self, name: str, **arguments: Any) -> None:
        self.steps.append(format_step(name, arguments))
        try:
            self.actions[name].perform(self.world, **arguments)
        except NothingToDoError:
            self.steps.pop()
        if self.world.is_over:
            self._create_world(**self._setup)

    def replay(self, script: str, *, is_strict: bool = True) -> None:
        """Run a script. Unless `is_strict`, skip the steps that are impossible."""
        for line in ast.parse(textwrap.dedent(script)).body:
            name = line.value.func.id
            arguments = {keyword.arg: ast.literal_eval(keyword.value) for keyword in line.value.keywords}
            count = len(self.steps)
            if name == "start":
                self.start(**arguments)
            elif self.actions[name].is_possible(self.world):
                self.perform(name, **arguments)
            assert len(self.steps) > count or not is_strict, f"{name} is impossible at this point"
            self.check_step()
        self.check_end()

    def check_step(self) -> None:
        invariants.check_laptop(self.world)

    def check_end(self) -> None:
        invariants.check_at_end(self.world)

    def close(self) -> None:
        if self.world is not None:
            self.world.close()
            self.world = None


def replay(script: str, kind: type[Sequence] = Sequence) -> None:
    with closing(kind()) as sequence:
        sequence.replay(script)


def name_fault(error: BaseException) -> str:
    if isinstance(error, AssertionError):
        return MARKER.sub("", str(error).partition(":")[0])
    return type(error).__name__


def shorten(steps: list[str], error: Exception, kind: type[Sequence]) -> tuple[list[str], Exception]:
    """Remove steps while the same kind of fault remains. Hypothesis would need thousands of replays for this."""
    replays = 0
    for size in (16, 8, 4, 2, 1, 1):
        end = len(steps) - (size > 1)
        while end > 1 and size < len(steps) and replays < REPLAYS_MAX:
            start = max(1, end - size)
            replays += 1
            with closing(kind()) as sequence:
                try:
                    sequence.replay("\n".join(steps[:start] + steps[end:]), is_strict=False)
                except Exception as other:  # noqa: BLE001 - a crash is a fault too
                    if name_fault(other) == name_fault(error):
                        steps = sequence.steps
                        error = other
            end = min(start, len(steps))
    return steps, error
