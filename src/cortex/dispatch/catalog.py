"""The catalog of all operations, imported lazily.

A lookup loads more operations until it finds a match: first the request's own module, then the everyday operations,
then all memory operations, then episodes and code memory. Imports take most of the time of `cortex store`.
"""

import functools
import importlib
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING, Any

from msgspec import Struct

from cortex.ops.operation import Operation, Output
from cortex.parts import PartSlot

if TYPE_CHECKING:
    from cortex.ops.journal import Command


CODE_OPERATIONS = PartSlot[tuple[Operation, ...]]("operations")

# Requests whose operation is in another module. A hook may be waiting for it, so the other operations are not loaded.
_DECLARED_IN = {
    "cortex.documents.imports.import_request": "cortex.documents.imports.import_files",
    "cortex.memory.ops.erasure.requests": "cortex.memory.ops.erasure.operations",
    "cortex.memory.ops.users.requests": "cortex.memory.ops.users.operations",
}
_outputs: dict[type[Struct], Output] = {}


def load_module_operations(module: str) -> tuple[Operation, ...]:
    values = list(vars(importlib.import_module(module)).values())
    items = (item for value in values for item in (value if isinstance(value, tuple) else (value,)))
    operations = tuple(item for item in items if isinstance(item, Operation))
    BY_REQUEST.add(operations)
    _record_outputs(operations)
    return operations


def load_everyday_operations() -> tuple[Operation, ...]:
    from cortex.memory.ops.facts import read, write  # imported late for fast start-up
    from cortex.memory.ops.search import hook_facts, recall, search

    searching = (search.find, recall.brief, hook_facts.select_hook_facts)
    return (write.store, *searching, read.show, read.list_facts, write.revise)


def load_journal_commands() -> tuple[type[Command[Any]], ...]:
    from cortex.memory.ops.erasure.commands import FactsErased
    from cortex.memory.ops.facts import commands, retract_many  # imported late: reads do not need them
    from cortex.trust.ops.admission import project_policy  # imported late: reads do not need them

    return (
        commands.FactsStored,
        commands.FactRevised,
        commands.FactRetracted,
        commands.FactErased,
        FactsErased,
        retract_many.FactsRetracted,
        commands.ProjectRenamed,
        project_policy.PolicyMarked,
        commands.ImportAdvanced,
    )


def load_memory_operations() -> tuple[Operation, ...]:
    from cortex.dispatch import memory_operations  # imported late for fast start-up

    return memory_operations.OPERATIONS


@functools.cache
def load_operations() -> tuple[Operation, ...]:
    from cortex.sessions.ops.episodes import operations as episodes  # imported late: many processes never use episodes

    operations = (*load_memory_operations(), *episodes.OPERATIONS, *(CODE_OPERATIONS.find() or ()))
    assert len({operation.request for operation in operations}) == len(operations), "a request belongs to one operation"
    assert len({operation.method for operation in operations}) == len(operations), "a method belongs to one operation"
    _record_outputs(operations)
    return operations


def _record_outputs(operations: tuple[Operation, ...]) -> None:
    _outputs.update({each.response: each.output for each in operations if each.output is not None})


def find_output(response: Struct) -> Output | None:
    """Return the formatters declared for this response type. None means that each interface uses its own."""
    return _outputs.get(type(response))


class OperationIndex[K](Mapping[K, Operation]):
    """Operations indexed by one attribute. Looking up an unknown key loads more operations."""

    def __init__(self, key_of: Callable[[Operation], K]) -> None:
        self._key_of = key_of
        self.loaded: dict[K, Operation] = {}

    def __getitem__(self, key: K) -> Operation:
        return (
            self.loaded.get(key)
            or self._find_in_own_module(key)
            or self.add(load_everyday_operations()).get(key)
            or self.add(load_memory_operations()).get(key)
            or self.add(load_operations())[key]
        )

    def _find_in_own_module(self, key: K) -> Operation | None:
        """Look for the operation in its request's module, which usually declares it and is already imported."""
        if not isinstance(key, type) or not key.__module__.startswith("cortex."):
            return None
        return self.add(load_module_operations(_DECLARED_IN.get(key.__module__, key.__module__))).get(key)

    def __iter__(self) -> Iterator[K]:
        return iter(self.add(load_operations()))

    def __len__(self) -> int:
        return len(self.add(load_operations()))

    def add(self, operations: tuple[Operation, ...]) -> dict[K, Operation]:
        """Register operations, so that looking them up needs no further imports. Return all registered operations."""
        self.loaded = added = {self._key_of(operation): operation for operation in operations} | self.loaded
        return added


BY_REQUEST = OperationIndex(lambda operation: operation.request)
BY_NAME = OperationIndex(lambda operation: operation.name)

if TYPE_CHECKING:
    MEMORY_OPERATIONS: tuple[Operation, ...]
    OPERATIONS: tuple[Operation, ...]
    EVERYDAY_OPERATIONS: tuple[Operation, ...]
    COMMANDS: tuple[type[Command[Any]], ...]
else:
    _LOADERS = {
        "MEMORY_OPERATIONS": load_memory_operations,
        "OPERATIONS": load_operations,
        "EVERYDAY_OPERATIONS": load_everyday_operations,
        "COMMANDS": load_journal_commands,
    }

    def __getattr__(name: str) -> tuple[object, ...]:
        if name not in _LOADERS:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return _LOADERS[name]()
