"""Everything that Cortex can do, imported in three steps: everyday operations, all of the memory, code memory.

A step is taken when one of its operations is looked up, or when `MEMORY_OPERATIONS` or `OPERATIONS` is asked for.
Importing is most of the time of a command such as `cortex store`.
"""

import functools
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, TypeVar

from msgspec import Struct

from cortex.ops.facts import commands, erase, read, retract_many, write
from cortex.ops.journal import Command
from cortex.ops.operation import Operation, Output
from cortex.ops.search import operations as search

K = TypeVar("K")

EVERYDAY_OPERATIONS: tuple[Operation, ...] = (write.store, *search.SEARCHING, read.show, read.list_facts, write.revise)

COMMANDS: tuple[type[Command[Any]], ...] = (
    commands.FactsStored,
    commands.FactRevised,
    commands.FactRetracted,
    commands.FactErased,
    erase.FactsErased,
    retract_many.FactsRetracted,
    commands.ProjectRenamed,
    commands.ImportAdvanced,
)

_outputs: dict[type[Struct], Output] = {}


def load_memory_operations() -> tuple[Operation, ...]:
    """All operations but those of code memory."""
    from cortex.ops import memory_operations  # an everyday command needs few of them

    return memory_operations.OPERATIONS


@functools.cache
def load_operations() -> tuple[Operation, ...]:
    """All operations, those of code memory last."""
    from cortex.ops.code import operations as code  # a process that does not use code memory imports none of it

    every = (*load_memory_operations(), *code.OPERATIONS)
    assert len({operation.request for operation in every}) == len(every), "a request belongs to one operation"
    assert len({operation.method for operation in every}) == len(every), "a method belongs to one operation"
    _outputs.update({operation.response: operation.output for operation in every if operation.output is not None})
    return every


def find_output(response: Struct) -> Output | None:
    """How the operation that gave this response wants it shown; None where that is left to the faces."""
    return _outputs.get(type(response))


class OperationIndex(Mapping[K, Operation]):
    """Operations by one of their properties. A key that is not among the loaded ones loads the next step."""

    def __init__(self, key_of: Callable[[Operation], K]) -> None:
        self._key_of = key_of
        self.loaded = {key_of(operation): operation for operation in EVERYDAY_OPERATIONS}

    def __getitem__(self, key: K) -> Operation:
        return self.loaded.get(key) or self.add(load_memory_operations()).get(key) or self.add(load_operations())[key]

    def __iter__(self) -> Iterator[K]:
        return iter(self.add(load_operations()))

    def __len__(self) -> int:
        return len(self.add(load_operations()))

    def add(self, operations: tuple[Operation, ...]) -> dict[K, Operation]:
        """Make these operations known, so that looking them up loads no others. Returns all that are known."""
        self.loaded = added = {self._key_of(operation): operation for operation in operations} | self.loaded
        return added


BY_REQUEST = OperationIndex(lambda operation: operation.request)
BY_NAME = OperationIndex(lambda operation: operation.name)

if TYPE_CHECKING:
    MEMORY_OPERATIONS: tuple[Operation, ...]
    OPERATIONS: tuple[Operation, ...]
else:

    def __getattr__(name: str) -> tuple[Operation, ...]:
        if name == "MEMORY_OPERATIONS":
            return load_memory_operations()
        if name != "OPERATIONS":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return load_operations()
