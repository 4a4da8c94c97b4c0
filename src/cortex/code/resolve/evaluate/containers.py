"""Subscripts, slices and loops over any kind of value."""

from cortex.code.form import expressions as ex
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.classes import list_ancestors
from cortex.code.resolve.evaluate.functions import run_protocol
from cortex.code.resolve.evaluate.generics import specialise
from cortex.code.resolve.evaluate.literals import ITEMS_MAX, ItemKey, may_match, read_literal
from cortex.code.resolve.evaluate.solver import Solver
from cortex.code.resolve.evaluate.values import NOTHING, UNKNOWN, Values, only, unite


def read_items(solver: Solver, owners: Values, key: ItemKey = None) -> Values:
    return unite([_read_item(solver, owner, key) for owner in owners - {v.NULL}])


def _read_item(solver: Solver, owner: v.AbstractValue, key: ItemKey) -> Values:
    match owner:
        case v.LiteralValue():
            return read_literal(solver, owner, key)
        case v.CollectionValue():
            return owner.elements if may_match(key, owner.keys or NOTHING) else NOTHING
        case v.TupleValue():
            return unite(owner.items[key : key + 1 or None] if isinstance(key, int) else owner.items)
        case v.UnknownValue() | v.ClassValue() | v.AliasValue() | v.FunctionValue():
            # Subscripting a type or function only adds type arguments.
            return only(owner)
    return (
        run_protocol(solver, owner, "subscript") or read_items(solver, _find_underlying(solver, owner), key) or UNKNOWN
    )


def _find_underlying(solver: Solver, owner: v.AbstractValue) -> Values:
    """Find the container types that an instance's type is based on, as in Go's `type Jobs []Job`."""
    if not isinstance(owner, v.InstanceValue):
        return NOTHING
    bases = [
        solver.evaluate_all(cls.path, solver.scope(cls).bases)
        for cls in list_ancestors(solver, owner.type)
        if isinstance(cls, v.ClassValue)
    ]
    return specialise(solver, frozenset(one for one in unite(bases) if isinstance(one, v.CollectionValue)), owner, {})


def read_elements(solver: Solver, owners: Values, position: int | None = None) -> Values:
    """Return the values from iterating the owners, or from unpacking them at a position."""
    iterators = unite([run_protocol(solver, owner, "iterate") or only(owner) for owner in owners - {v.NULL}])
    return unite([_read_element(solver, iterator, position) for iterator in iterators])


def _read_element(solver: Solver, owner: v.AbstractValue, position: int | None) -> Values:
    if isinstance(owner, v.LiteralValue):
        literal = solver.form(owner.path).expression(owner.expression)
        if isinstance(literal, ex.MappingExpr):
            keys = [key or ex.OPAQUE for key, _ in literal.pairs]
            return solver.evaluate_all(owner.path, keys) if 0 < len(keys) <= ITEMS_MAX else UNKNOWN
    if isinstance(owner, v.CollectionValue) and owner.keys is not None:
        return owner.keys
    if isinstance(owner, (*v.CONTAINERS, v.UnknownValue)):
        return _read_item(solver, owner, position)
    return (
        run_protocol(solver, owner, "next")
        or read_elements(solver, _find_underlying(solver, owner), position)
        or UNKNOWN
    )


def read_slice(solver: Solver, owner: v.AbstractValue, start: int | None, stop: int | None) -> Values:
    if isinstance(owner, v.TupleValue) and start is not None:
        return only(v.TupleValue(owner.type, owner.items[start:stop]))
    if isinstance(owner, v.LiteralValue) and start is not None and (owner.start, owner.stop) == (0, None):
        return only(v.LiteralValue(owner.type, owner.path, owner.expression, start, stop))
    if isinstance(owner, v.LiteralValue | v.TupleValue):
        return v.collect(owner.type, _read_item(solver, owner, None))
    return only(v.ConstantValue(owner.type) if isinstance(owner, v.ConstantValue) else owner)
