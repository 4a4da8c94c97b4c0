"""From a name to the one unit that a fact cites. Overloads share a name, and are cited together."""

import math
import posixpath
from collections.abc import Sequence

from cortex.base.anchors import format_address
from cortex.code.anchors.reader import PlacedUnit, UnitReader
from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.lookup import find_units
from cortex.code.answers.text import join_some
from cortex.code.context import JobContext
from cortex.code.languages.registry import WITH_EDGES
from cortex.code.units import CALLABLE_KINDS, MODULE_UNIT, TYPE_KINDS
from cortex.errors import Invalid


def find_named(ctx: JobContext, reader: UnitReader, name: str) -> list[PlacedUnit]:
    """The unit that a caller named. `path:name` parses that file alone. Raises NotFound and Invalid."""
    found = _find_in_file(reader, name)
    if not found:
        reader.complete_index(ctx.progress)
        units = find_units(Inquiry(reader.opened, math.inf, ctx.check_cancelled), name)
        found = [PlacedUnit(unit.path, reader.list_units(unit.path)[unit.ordinal]) for unit in units]
    if len(addresses := _list_addresses(found)) > 1:
        raise Invalid(f"{name[:200]!r} fits {len(addresses):,} units", f"give one of {join_some(addresses)}")
    return found


def find_mentioned(reader: UnitReader, name: str, mentions: Sequence[str]) -> list[PlacedUnit]:
    """The unit that a name in a text stands for, or none if there is any doubt. A mentioned file settles a tie."""
    name = name.replace("::", ":" if "." in name.partition("::")[0] else ".")
    found = []
    if ":" in name:
        try:
            found = _find_in_file(reader, name)
        except Invalid:  # a path outside the tree
            return []
    elif not reader.tree.unindexed:  # in a partial index a name only seems to be unique
        namesakes = map(PlacedUnit._make, reader.view.units_named(name.rpartition(".")[2]))
        found = [placed for placed in namesakes if _is_meant(reader, placed, name)]
        mentioned_paths = tuple(f"/{mention}" for mention in mentions)
        found = [placed for placed in found if f"/{placed.path}".endswith(mentioned_paths)] or found
    return found if len(_list_addresses(found)) == 1 else []


def _find_in_file(reader: UnitReader, address: str) -> list[PlacedUnit]:
    given_path, _, name = address.partition(":")
    path = reader.opened.locate(given_path)
    units = [unit for unit in reader.list_units(path) if unit.kind != "declaration"]
    exact = [unit for unit in units if unit.qualified_name == name]
    return [PlacedUnit(path, unit) for unit in exact or [one for one in units if one.name == name]]


def _is_meant(reader: UnitReader, placed: PlacedUnit, name: str) -> bool:
    """Whether the qualifiers fit, and the unit is one that people refer to by such a name."""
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
