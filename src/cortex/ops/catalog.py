"""Everything that Cortex can do, in the order of the help and of the lists of tools and routes.

Each subject has a folder, whose `operations.py` lists what can be done: in parts, where other subjects come between.
The operations of code memory are imported when one of them is looked up, or when `OPERATIONS` is asked for.
"""

import functools
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, TypeVar

from msgspec import Struct

from cortex.ops.agents import operations as agents
from cortex.ops.cluster import operations as cluster
from cortex.ops.facts import commands, erase, retract_many
from cortex.ops.facts import operations as facts
from cortex.ops.journal import Command
from cortex.ops.ledger import operations as ledger
from cortex.ops.node import operations as node
from cortex.ops.operation import Operation, Output
from cortex.ops.search import operations as search
from cortex.ops.sync import hub
from cortex.ops.transfer import operations as transfer
from cortex.ops.votes import operations as votes

K = TypeVar("K")

MEMORY_OPERATIONS: tuple[Operation, ...] = (
    *node.SETUP,
    *facts.STORING,
    *transfer.OPERATIONS,
    *search.SEARCHING,
    *facts.KEEPING,
    *votes.VOTING,
    *agents.OPERATIONS,
    *votes.VOTES_LOG,
    *ledger.OPERATIONS,
    *node.UPKEEP,
    *search.MODEL,
    *cluster.OPERATIONS,
    *hub.OPERATIONS,
)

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


@functools.cache
def load_operations() -> tuple[Operation, ...]:
    """All operations, those of code memory last."""
    from cortex.ops.code import operations as code  # a process that does not use code memory imports none of it

    every = (*MEMORY_OPERATIONS, *code.OPERATIONS)
    assert len({operation.request for operation in every}) == len(every), "a request belongs to one operation"
    assert len({operation.method for operation in every}) == len(every), "a method belongs to one operation"
    _outputs.update({operation.response: operation.output for operation in every if operation.output is not None})
    return every


def find_output(response: Struct) -> Output | None:
    """How the operation that gave this response wants it shown; None where that is left to the faces."""
    return _outputs.get(type(response))


class OperationIndex(Mapping[K, Operation]):
    """Operations by one of their properties. Only a key that the memory's operations lack loads the others."""

    def __init__(self, key_of: Callable[[Operation], K]) -> None:
        self._key_of = key_of
        self.loaded = {key_of(operation): operation for operation in MEMORY_OPERATIONS}

    def __getitem__(self, key: K) -> Operation:
        return self.loaded.get(key) or self._load_all()[key]

    def __iter__(self) -> Iterator[K]:
        return iter(self._load_all())

    def __len__(self) -> int:
        return len(self._load_all())

    def _load_all(self) -> dict[K, Operation]:
        self.loaded = self.loaded | {self._key_of(operation): operation for operation in load_operations()}
        return self.loaded


BY_REQUEST = OperationIndex(lambda operation: operation.request)
BY_NAME = OperationIndex(lambda operation: operation.name)

if TYPE_CHECKING:
    OPERATIONS: tuple[Operation, ...]
else:

    def __getattr__(name: str) -> tuple[Operation, ...]:
        if name != "OPERATIONS":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return load_operations()
