"""Evaluation of what a value yields: its return value, its members and its items."""

from cortex.code.form import expressions as ex
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.bindings import find_reaching_bindings
from cortex.code.resolve.evaluate.classes import list_ancestors
from cortex.code.resolve.evaluate.foreign import forget_origin
from cortex.code.resolve.evaluate.generics import specialise
from cortex.code.resolve.evaluate.literals import ITEMS_MAX, ItemKey, may_match, read_literal
from cortex.code.resolve.evaluate.members import find_defined_member
from cortex.code.resolve.evaluate.solver import Solver, structure_query, value_query
from cortex.code.resolve.evaluate.values import NOTHING, UNKNOWN, Values, is_specific, only, unite, widen


def evaluate_bindings(solver: Solver, bindings: Values) -> Values:
    """Evaluate the bindings from a lookup. Properties remain functions."""
    if len(bindings) == 1:
        (binding,) = bindings
        return _evaluate_binding(solver, binding) if isinstance(binding, v.BindingValue) else bindings
    return unite(
        [
            _evaluate_binding(solver, binding) if isinstance(binding, v.BindingValue) else only(binding)
            for binding in bindings
        ]
    )


def _evaluate_binding(solver: Solver, binding: v.BindingValue) -> Values:
    assignment = solver.form(binding.path).expression(binding.expression)
    if not isinstance(assignment, ex.AssignExpr | ex.StoreExpr):
        return solver.evaluate(binding.path, binding.expression)
    values = solver.evaluate(binding.path, assignment.value)
    if binding.receiver is None:
        return values
    functions = {one for one in values if isinstance(one, v.FunctionValue) and one.receiver is None}
    if not functions or isinstance(assignment, ex.StoreExpr):
        return specialise(solver, values, binding.receiver, {})
    return values - functions | {v.FunctionValue(one.path, one.scope, binding.receiver, one.role) for one in functions}


def read_bindings(solver: Solver, bindings: Values) -> Values:
    """Evaluate the bindings from a lookup, replacing properties with their results."""
    values = evaluate_bindings(solver, bindings)
    members = [one for one in values if isinstance(one, v.FunctionValue) and is_accessor_bound(solver, one)]
    if not members:
        return values
    getters = [one for one in members if "property" in solver.scope(one).flags]
    setters = [one for one in members if "setter" in solver.scope(one).flags]
    if not getters and not setters:
        return values
    return values.difference(getters, setters) | unite([find_result(solver, getter) for getter in getters])


def is_accessor_bound(solver: Solver, function: v.FunctionValue) -> bool:
    """Check whether reading a function would run it if it were a property. Some languages have top-level ones."""
    return function.receiver is not None or solver.rules(function.path).implicit_extensions


def find_protocol_methods(solver: Solver, owner: v.AbstractValue, protocol: str) -> list[v.FunctionValue]:
    """Find an instance's methods for a key of `LanguageRules.protocols`, such as `__iter__` for `iterate`."""
    if not isinstance(owner, v.InstanceValue):
        return []
    path = owner.type.path
    bindings = unite(
        [find_defined_member(solver, owner, name, path) for name in solver.rules(path).protocols.get(protocol, ())]
    )
    return [one for one in evaluate_bindings(solver, bindings) if isinstance(one, v.FunctionValue)]


def list_signatures(solver: Solver, values: Values) -> list[v.SignatureValue]:
    """List the function types among the values, and the call signatures of the interfaces among them."""
    members = [
        evaluate_bindings(solver, find_defined_member(solver, one, ex.CALL_SIGNATURES, one.type.path))
        for one in values
        if isinstance(one, v.InstanceValue) and solver.rules(one.type.path).is_type_checked(one.type.path)
    ]
    return [one for one in values.union(*members) if isinstance(one, v.SignatureValue)]


def run_protocol(solver: Solver, owner: v.AbstractValue, protocol: str) -> Values:
    return unite([find_result(solver, method) for method in find_protocol_methods(solver, owner, protocol)])


def find_result(solver: Solver, function: v.FunctionValue) -> Values:
    returned = [expression for expression, _ in list_returned_parameters(solver, function.path, function.scope)]
    result = find_own_result(solver, function.path, function.scope) | solver.evaluate_all(function.path, returned)
    return specialise(solver, result, function.receiver, {})


@value_query
def find_own_result(solver: Solver, path: str, scope_index: int) -> Values:
    """Return a function's result, excluding parameters that it returns unchanged."""
    scope = solver.form(path).scope(scope_index)
    declared = solver.evaluate(path, scope.declared_result) if scope.declared_result else NOTHING
    if is_final(solver, path, declared):
        return declared
    if scope.yields:
        return v.collect("generator", solver.evaluate_all(path, scope.yields))
    if not scope.returns:
        return declared or UNKNOWN
    handed_back = dict(list_returned_parameters(solver, path, scope_index))
    returned = solver.evaluate_all(path, [one for one in scope.returns if one not in handed_back])
    return widen((forget_origin(returned) if declared else returned) | (declared - UNKNOWN))


def is_final(solver: Solver, path: str, declared: Values) -> bool:
    """Check whether a declared type is precise enough to be used without inferring the value."""
    if solver.rules(path).static_types:
        bounds = [
            solver.evaluate(one.path, one.bound)
            for one in declared
            if isinstance(one, v.TypeVariableValue) and one.bound
        ]
        return bool(declared) and not any(
            isinstance(one, v.UnknownValue | v.SignatureValue) for one in declared.union(*bounds)
        )
    return is_specific(declared)


@structure_query
def list_returned_parameters(solver: Solver, path: str, scope_index: int) -> tuple[tuple[int, int], ...]:
    """List (expression, position) for each parameter that is returned unchanged. Each call substitutes its argument."""
    form = solver.form(path)
    scope = form.scope(scope_index)
    if scope.yields or is_final(solver, path, solver.evaluate(path, scope.declared_result)):
        return ()
    returned = []
    for index in scope.returns:
        use = form.expression(index)
        if isinstance(use, ex.NameExpr):
            reaching = find_reaching_bindings(form, scope.bindings.get(use.name, ()), index, use.block)
            parameter = form.expression(reaching[0]) if len(reaching) == 1 else None
            if isinstance(parameter, ex.ParameterExpr) and scope.parameters[parameter.position].kind == "positional":
                returned.append((index, parameter.position))
    return tuple(returned)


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
