"""Finding the symbols that differ between two versions of a file, and remaining uses of removed symbols."""

import posixpath
import re
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import asdict, replace

from cortex.code.answers.inquiry import Inquiry, is_anonymous, locate_unit
from cortex.code.answers.results import ChangedUnit, ChangeKind
from cortex.code.answers.steps import UnitStep, merge_edges
from cortex.code.languages.component_names import name_component
from cortex.code.resolve.edges import CodeEdge
from cortex.code.resolve.resolver import Resolver
from cortex.code.syntax.decoding import decode_source
from cortex.code.trees.tree import Tree
from cortex.code.units import CALLABLE_KINDS, MODULE_UNIT, TYPE_KINDS, VARIABLE_KINDS, Unit, UnitId
from cortex.git import paths

_COMMENT = re.compile(r"\s*(//|/\*|\*/|[#*]( |$))")
# An import is one line, or several if it opens a bracket.
_IMPORT = re.compile(r"^[ \t]*(?:import|from|use|using|#include)\b[^\n({]*(?:[({][^(){}]*)?.*", re.MULTILINE)


class UnitChange(NamedTuple):
    """A changed symbol. `id` and `unit` refer to the new version, or to the old one if the symbol was removed."""

    id: UnitId
    unit: Unit
    kind: ChangeKind

    def describe(self) -> ChangedUnit:
        return ChangedUnit(**asdict(locate_unit(self.id.path, self.unit)), change=self.kind)


def compare_units(path: str, old: Sequence[Unit], new: Sequence[Unit]) -> list[UnitChange]:
    """List the named symbols that differ between two versions of a file, matched by qualified name.

    A class or file is not listed as changed if a change to one of its members explains the difference.
    """
    before = _group_by_name(old)
    after = _group_by_name(new)
    changes = []
    for name in {**after, **before}:
        # Overloads share a name. Pair identical ones first, then the rest in source order.
        same = {old[ordinal].body_hash for ordinal in before[name]} & {new[one].body_hash for one in after[name]}
        gone = [ordinal for ordinal in before[name] if old[ordinal].body_hash not in same]
        for ordinal in after[name]:
            if new[ordinal].body_hash not in same:
                kind = _classify_change(old[gone.pop(0)], new[ordinal]) if gone else "added"
                changes.append(UnitChange(UnitId(path, ordinal), new[ordinal], kind))
        changes += [UnitChange(UnitId(path, ordinal), old[ordinal], "removed") for ordinal in gone]
    explained = {
        name for one in changes for name in _list_container_names(old if one.kind == "removed" else new, one.unit)
    }
    return [change for change in changes if change.kind != "body" or change.unit.qualified_name not in explained]


def list_unit_changes(inquiry: Inquiry, tree: Tree, path: str, old_blob: str | None) -> list[UnitChange]:
    blobs = old_blob, tree.files[path].blob if path in tree.files else None
    old, new = (inquiry.workspace.units_of(tree, path, blob) if blob else [] for blob in blobs)
    if path in tree.files and not new:
        return []  # the file could not be parsed, which does not mean that its symbols were removed
    return compare_units(path, old, new)


def list_effective_changes(inquiry: Inquiry, path: str, old_blob: str | None) -> list[UnitChange]:
    """List a file's changed symbols. Include the file itself only if its top-level code changed.

    Comments and added imports are ignored. A changed import counts, even if a function changed too.
    """
    tree = inquiry.view.tree
    units = inquiry.view.units(path)
    changes = list_unit_changes(inquiry, tree, path, old_blob)
    if not (changes and units and old_blob) or (content := tree.read_blob(old_blob)) is None:
        return changes
    old = _read_top_level(inquiry.workspace.units_of(tree, path, old_blob), decode_source(content).split("\n"))
    new = _read_top_level(units, inquiry.read_lines(path))
    members = [change for change in changes if change.id.ordinal != MODULE_UNIT]
    if old.statements == new.statements and old.imported <= new.imported:
        return members
    return [UnitChange(UnitId(path, MODULE_UNIT), units[MODULE_UNIT], "body"), *members]


def find_dangling_uses(
    inquiry: Inquiry, changes: Sequence[UnitChange], old_blobs: Mapping[str, str | None]
) -> list[UnitStep]:
    """Find code that still uses removed symbols, by resolving names against the old versions of their files."""
    removed = [change for change in changes if change.kind == "removed"]
    if not removed:
        return []
    former = _FormerTree(inquiry, {one.id.path: blob for one in removed if (blob := old_blobs[one.id.path])})
    resolver = Resolver(former)
    steps = []
    for change in inquiry.iterate_until_deadline(removed):
        name = change.unit.name
        # A use is not dangling if the symbol has moved, or if a base class now provides it.
        repaired = {
            (edge.source.path, edge.line)
            for same_name_unit in (inquiry.find_named(name) if name else ())
            for edge in list_use_edges(inquiry, inquiry.resolver, same_name_unit)
        }
        edges = [now for edge in list_use_edges(inquiry, resolver, change.id) for now in former.relocate(edge, name)]
        dangling = [edge for edge in edges if (edge.source.path, edge.line) not in repaired]
        paths_with_uses = {edge.source.path for edge in dangling if edge.kind != "import"}
        dangling = [edge for edge in dangling if edge.kind != "import" or edge.source.path not in paths_with_uses]
        steps += merge_edges(
            change.describe().address, ((inquiry.find_owner(edge.source, edge.line), edge) for edge in dangling)
        )
    return steps


def list_use_edges(inquiry: Inquiry, resolver: Resolver, unit: UnitId) -> list[CodeEdge]:
    if unit.ordinal == MODULE_UNIT:
        return list(inquiry.ask(resolver.importers, unit.path))
    return [*inquiry.ask(resolver.callers, unit), *inquiry.ask(resolver.references, unit)]


def _group_by_name(units: Sequence[Unit]) -> defaultdict[str, list[int]]:
    groups = defaultdict(list)
    for ordinal, unit in enumerate(units):
        if not is_anonymous(unit):
            # Ignore lambda numbers, which shift when a lambda is added earlier in the file.
            groups[re.sub(r"<lambda\d+>", "", unit.qualified_name)].append(ordinal)
    return groups


def _classify_change(old: Unit, new: Unit) -> ChangeKind:
    before, after = (re.sub(r"\s|,(?=\s*\))", "", unit.signature) for unit in (old, new))
    return "signature" if before != after and new.kind in CALLABLE_KINDS | TYPE_KINDS else "body"


def _list_container_names(units: Sequence[Unit], unit: Unit) -> Iterator[str]:
    while unit.parent is not None:
        unit = units[unit.parent]
        if unit.kind not in CALLABLE_KINDS:
            yield unit.qualified_name


class _TopLevel(NamedTuple):
    """A file's top-level code: the set of words in its imports, and all other words in order."""

    imported: set[str]
    statements: list[str]


def _read_top_level(units: Sequence[Unit], lines: Sequence[str]) -> _TopLevel:
    named = (unit for unit in units if unit.kind not in ("module", "namespace", "component") and not is_anonymous(unit))
    covered = {number for unit in named for number in range(unit.line, unit.end_line + 1)}
    text = "\n".join(line for number, line in enumerate(lines, 1) if number not in covered and not _COMMENT.match(line))
    return _TopLevel(set(re.findall(r"\w+", " ".join(_IMPORT.findall(text)))), _IMPORT.sub("", text).split())


class _FormerTree:
    """A `TreeView` in which some files are replaced by older versions."""

    def __init__(self, inquiry: Inquiry, blobs: Mapping[str, str]) -> None:
        self._inquiry = inquiry
        self._view = inquiry.view
        self._blobs = blobs
        self._folders = {folder for path in blobs for folder in paths.ancestors(path)}

    def relocate(self, edge: CodeEdge, name: str) -> Iterator[CodeEdge]:
        """Map an edge to its position in the current tree. Yield nothing if its file no longer mentions `name`."""
        path = edge.source.path
        inquiry = self._inquiry
        if path not in self._blobs:
            yield edge
        elif name and path in self._view.files_mentioning(name):
            source = inquiry.workspace.units_of(self._view.tree, path, self._blobs[path])[edge.source.ordinal]
            units = self._view.units(path)
            word = re.compile(rf"(?<!\w){re.escape(name)}(?!\w)")
            for line in (number for number, text in enumerate(inquiry.read_lines(path), 1) if word.search(text)):
                around = [n for n, unit in enumerate(units) if unit.line <= line <= unit.end_line]
                ordinal = max(n for n in around if units[n].kind not in VARIABLE_KINDS)
                if units[ordinal].qualified_name == source.qualified_name:
                    yield replace(edge, source=UnitId(path, ordinal), line=line)

    def paths(self) -> Iterable[str]:
        return {*self._view.paths(), *self._blobs}

    def has_file(self, path: str) -> bool:
        return path in self._blobs or self._view.has_file(path)

    def has_folder(self, folder: str) -> bool:
        return folder in self._folders or self._view.has_folder(folder)

    def files_in(self, folder: str) -> Collection[str]:
        return {*self._view.files_in(folder), *(path for path in self._blobs if paths.parent(path) == folder)}

    def files_named(self, name: str) -> Collection[str]:
        return {*self._view.files_named(name), *(path for path in self._blobs if posixpath.basename(path) == name)}

    def folders_named(self, name: str) -> Collection[str]:
        return {*self._view.folders_named(name), *(one for one in self._folders if posixpath.basename(one) == name)}

    def files_mentioning(self, key: str) -> Collection[str]:
        # Extra files are harmless, because the resolver checks each file for the key.
        return {*self._view.files_mentioning(key), *self._blobs}

    def form_key(self, path: str) -> Hashable | None:
        if path not in self._blobs:
            return self._view.form_key(path)
        return self._blobs[path], self._view.language(path), name_component(path)

    def read_form(self, path: str) -> bytes:
        if path in self._blobs:
            return self._inquiry.workspace.form_of(self._view.tree, path, self._blobs[path])
        return self._view.read_form(path)

    def read_file(self, path: str) -> bytes | None:
        return self._view.read_file(path)
