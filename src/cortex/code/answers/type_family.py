"""The types that a symbol belongs to, and their ancestors and descendants."""

from cortex.code.answers.inquiry import Inquiry
from cortex.code.resolve.edges import CodeEdge
from cortex.code.units import TYPE_KINDS, UnitId

_DESCENDANTS_MAX = 200


def find_owning_types(inquiry: Inquiry, member: UnitId) -> list[UnitId]:
    """Find the type that declares a member, with all its parts if it is a partial class."""
    owner = inquiry.get_unit(member).qualified_name.rpartition(".")[0]
    if not owner:
        return []
    units = enumerate(inquiry.view.units(member.path))
    owners = [UnitId(member.path, ordinal) for ordinal, unit in units if unit.qualified_name == owner]
    if not owners:
        owners = inquiry.find_named(owner.rpartition(".")[2])
    elif "partial " in inquiry.get_unit(owners[0]).signature:
        named = inquiry.find_named(owner.rpartition(".")[2])
        owners = [part for part in named if inquiry.get_unit(part).qualified_name == owner]
    return [unit for unit in owners if inquiry.get_unit(unit).kind in TYPE_KINDS]


def list_descendants(inquiry: Inquiry, types: list[UnitId]) -> list[UnitId]:
    """List the types and their subtypes."""
    family = list(types)
    for unit in family:
        if len(family) < _DESCENDANTS_MAX:
            subtypes = {edge.source: None for edge in inquiry.ask(inquiry.resolver.subclasses, unit)}
            family += [subtype for subtype in subtypes if subtype not in family]
    return family


def list_bases(inquiry: Inquiry, types: list[UnitId]) -> list[CodeEdge]:
    """List an edge to each ancestor of the types and of their subtypes."""
    key = list_bases, *types
    bases: list[CodeEdge] | None = inquiry.view.memo.get(key)
    if bases is not None:
        return bases
    waiting = list_descendants(inquiry, types)
    seen = set(waiting)
    bases = []
    while waiting:
        for edge in inquiry.ask(inquiry.resolver.bases, waiting.pop()):
            if edge.target not in seen:
                bases.append(edge)
                if edge.target is not None:
                    seen.add(edge.target)
                    waiting.append(edge.target)
    if not inquiry.partial:
        inquiry.view.memo[key] = bases
    return bases
