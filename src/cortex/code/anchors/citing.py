"""Resolving a name to the symbol that a fact cites. Overloads share a name and are cited together."""

import math
import posixpath
from collections.abc import Sequence

from cortex.base.anchors import AnchorRecord, format_address
from cortex.code.anchors.comparing import CodeComparer
from cortex.code.anchors.reader import PlacedUnit, UnitReader, open_reader
from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.lookup import find_other_worktree, find_units
from cortex.code.answers.phrases import join_some
from cortex.code.context import JobContext
from cortex.code.languages.registry import WITH_EDGES
from cortex.code.units import CALLABLE_KINDS, MODULE_UNIT, TYPE_KINDS
from cortex.code.workspaces.access import JobTarget
from cortex.errors import Invalid, NotFound

_WORKTREE_HINT = "for code in a work session or another worktree, use the file's absolute path"


def cite_named(ctx: JobContext, reader: UnitReader, name: str) -> list[AnchorRecord]:
    """Create the records for a name. A path into another worktree of the repository cites the code there."""
    if other := find_other_worktree(Inquiry(reader.opened, math.inf, ctx.check_cancelled), name):
        root, name = other
        reader = open_reader(reader.workspace, JobTarget(reader.workspace.record, root=root))
    try:
        return list(map(CodeComparer(reader).cite, find_named(ctx, reader, name)))
    except NotFound as error:
        if other is None and len(reader.workspace.worktrees()) > 1:
            error.hint = f"{error.hint} ({_WORKTREE_HINT})"
        raise


def find_named(ctx: JobContext, reader: UnitReader, name: str) -> list[PlacedUnit]:
    """Find the symbol that the caller named, or raise NotFound or Invalid. `path:name` parses only that file."""
    matches = _find_in_file(reader, name)
    if not matches:
        reader.complete_index(ctx.progress)
        units = find_units(Inquiry(reader.opened, math.inf, ctx.check_cancelled), name)
        matches = [PlacedUnit(unit.path, reader.list_units(unit.path)[unit.ordinal]) for unit in units]
    if len(addresses := _list_addresses(matches)) > 1:
        raise Invalid(
            f"ambiguous name: {name[:200]!r} matches {len(addresses):,} symbols", f"use one of {join_some(addresses)}"
        )
    return matches


def find_mentioned(reader: UnitReader, name: str, mentions: Sequence[str]) -> list[PlacedUnit]:
    """Find the symbol that a name in a text refers to. Return an empty list if the name is ambiguous.

    If several symbols match, those in a file that the text also mentions are preferred.
    """
    name = name.replace("::", ":" if "." in name.partition("::")[0] else ".")
    matches = []
    if ":" in name:
        try:
            matches = _find_in_file(reader, name)
        except Invalid:  # a path outside the tree
            return []
    elif not reader.tree.unindexed:  # a partial index cannot show that a name is unique
        same_name = map(PlacedUnit._make, reader.view.find_units_by_name(name.rpartition(".")[2]))
        matches = [placed for placed in same_name if _is_likely_match(reader, placed, name)]
        mentioned_paths = tuple(f"/{mention}" for mention in mentions)
        matches = [placed for placed in matches if f"/{placed.path}".endswith(mentioned_paths)] or matches
    return matches if len(_list_addresses(matches)) == 1 else []


def _find_in_file(reader: UnitReader, address: str) -> list[PlacedUnit]:
    raw_path, _, name = address.partition(":")
    path = reader.opened.locate(raw_path)
    units = [unit for unit in reader.list_units(path) if unit.kind != "declaration"]
    exact = [unit for unit in units if unit.qualified_name == name]
    return [PlacedUnit(path, unit) for unit in exact or [one for one in units if one.name == name]]


def _is_likely_match(reader: UnitReader, placed: PlacedUnit, name: str) -> bool:
    """Check whether the name's qualifiers match, and people would plausibly use this name for the symbol."""
    path, unit = placed
    if reader.view.language(path) not in WITH_EDGES or unit.kind == "declaration":
        return False
    if "." in name:
        module = posixpath.splitext(path)[0].removesuffix("/__init__").replace("/", ".")
        return f".{module}.{unit.qualified_name}".endswith(f".{name}")
    if unit.kind in CALLABLE_KINDS | TYPE_KINDS:
        return unit.kind != "constructor"
    return name.isupper() or (unit.parent == MODULE_UNIT and "_" in name)


def _list_addresses(units: Sequence[PlacedUnit]) -> list[str]:
    return list(dict.fromkeys(format_address(path, unit.qualified_name) for path, unit in units))
