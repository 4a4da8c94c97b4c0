"""Finding the new name or file of a symbol that one side seems to have removed. The result is only for messages."""

from collections import defaultdict
from collections.abc import Callable, Hashable, Sequence
from functools import cached_property
from typing import NamedTuple

from cortex.base.quoting import format_label
from cortex.code.answers.changes import UnitChange, compare_units
from cortex.code.trees.tree import Tree
from cortex.code.workspaces.workspace import Workspace
from cortex.git.model import PathChange, compare_files

# The maximum number of changed files to parse. An old branch can have many more.
_SEARCHED_FILES_MAX = 200
_NAME_CHARS_MAX = 200


class SymbolMove(NamedTuple):
    """A removed symbol, and the added one that replaces it."""

    old: UnitChange
    new: UnitChange

    @property
    def verb(self) -> str:
        verb = "moved" if self.old.unit.name == self.new.unit.name else "renamed"
        return verb if self.old.unit.body_hash == self.new.unit.body_hash else f"probably {verb}"

    @property
    def destination(self) -> str:
        is_same_file = self.old.id.path == self.new.id.path
        name = self.new.unit.qualified_name if is_same_file else self.new.describe().address
        return format_label(name, _NAME_CHARS_MAX)

    def __str__(self) -> str:
        return f"{self.verb} to {self.destination}"


# Ways to pair symbols, the most reliable first. The hash of a body does not include the symbol's name.
_KEYS: tuple[Callable[[UnitChange], Hashable], ...] = (
    lambda change: (change.unit.name, change.unit.body_hash),
    lambda change: (change.id.path, change.unit.body_hash),
    lambda change: change.unit.end_line > change.unit.line and change.unit.body_hash,
    lambda change: change.unit.qualified_name,
    lambda change: change.unit.parameters and (change.id.path, change.unit.parameters),
)


class MovedSymbols:
    """The symbols that moved between two trees. Nothing is parsed until they are needed."""

    def __init__(self, workspace: Workspace, base: Tree, tree: Tree, changes: Sequence[PathChange] = ()) -> None:
        self._workspace = workspace
        self._base = base
        self._tree = tree
        self._changes = changes

    def find(self, change: UnitChange) -> SymbolMove | None:
        return self.by_address.get(change.describe().address) if change.kind == "removed" else None

    def list_from(self, path: str | None) -> list[SymbolMove]:
        if path is None:
            return []
        file = PathChange(path, self._base.files.get(path), self._tree.files.get(path))
        changes = list_changed_units(self._workspace, self._base, self._tree, file)
        return [move for change in changes if change.unit.name and (move := self.find(change))]

    @cached_property
    def by_address(self) -> dict[str, SymbolMove]:
        files = (self._changes or compare_files(self._base.files, self._tree.files))[:_SEARCHED_FILES_MAX]
        changes = [unit for file in files for unit in list_changed_units(self._workspace, self._base, self._tree, file)]
        return pair_moves(changes)


def pair_moves(changes: Sequence[UnitChange]) -> dict[str, SymbolMove]:
    """Pair removed symbols with added ones. The keys are the old addresses."""
    changes = [change for change in changes if change.kind in {"added", "removed"}]
    unpaired = {(change.id, change.kind): change for change in changes}
    moves = {}
    for make_key in _KEYS:
        groups = defaultdict(list)
        for change in unpaired.values():
            if key := make_key(change):
                groups[key].append(change)
        for group in groups.values():
            group.sort(key=lambda change: change.kind, reverse=True)
            if [change.kind for change in group] == ["removed", "added"]:
                old, new = (unpaired.pop((change.id, change.kind)) for change in group)
                moves[old.describe().address] = SymbolMove(old, new)
    return moves


def list_changed_units(workspace: Workspace, base: Tree, tree: Tree, change: PathChange) -> list[UnitChange]:
    """Return the symbols that differ in a changed file, or nothing if its new version cannot be parsed."""
    old = workspace.units_of(base, change.path, change.old.blob) if change.old else []
    new = workspace.units_of(tree, change.path, change.new.blob) if change.new else []
    return [] if change.new and not new else compare_units(change.path, old, new)
