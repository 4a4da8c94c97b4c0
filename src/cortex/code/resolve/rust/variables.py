"""The types of Rust's local variables. The compiler also infers them from how a variable is used."""

from collections.abc import Iterator

from cortex.code.form import expressions as ex
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.names import look_up
from cortex.code.resolve.evaluate.rust import types as t
from cortex.code.resolve.evaluate.rust.generics import Substitution, list_contents
from cortex.code.resolve.evaluate.rust.library import find_signature, read_owner_arguments, start_substitution
from cortex.code.resolve.evaluate.rust.members import find_call, find_parameter_types
from cortex.code.resolve.evaluate.solver import Solver
from cortex.code.resolve.evaluate.values import NOTHING, UNKNOWN, Values, only, unite
from cortex.code.resolve.rust.calls import fill_holes

_USES_MAX = 8


def refine_variable(solver: Solver, path: str, index: int, bindings: Values, values: Values) -> Values:
    """Complete a variable's type from its earlier uses."""
    if len(values) != 1:
        return values
    (value,) = values
    if isinstance(value, t.UntrackedValue):
        return _add_expected_types(solver, path, _list_earlier_uses(solver, path, index, bindings), index, value)
    if t.get_family(value) and t.has_holes(values):
        for use in _list_earlier_uses(solver, path, index, bindings):
            values = fill_holes(solver, values, _read_inserted(solver, path, use, index, value))
            if not t.has_holes(values):
                break
    return values


def _list_earlier_uses(solver: Solver, path: str, index: int, bindings: Values) -> Iterator[int]:
    form = solver.form(path)
    start = min((one.expression for one in bindings if isinstance(one, v.BindingValue) and one.path == path), default=0)
    variable = form.expression(index)
    assignment = form.expression(start)
    if not isinstance(assignment, ex.AssignExpr) or form.scope(assignment.scope).kind != "function":
        return
    assert isinstance(variable, ex.NameExpr)
    for earlier in sorted(one for one in form.list_uses(variable.name) if start < one < index)[:_USES_MAX]:
        use = form.expression(earlier)
        if isinstance(use, ex.NameExpr) and not look_up(solver, path, earlier, use).isdisjoint(bindings):
            yield earlier


def _read_inserted(solver: Solver, path: str, use: int, limit: int, container: v.AbstractValue) -> Values:
    """Infer a container's type from `items.push(item)` or `fill(&mut items)`, if the call ends before `limit`."""
    form = solver.form(path)
    for index in form.list_consumers(use):
        access = form.expression(index)
        if isinstance(access, ex.CallExpr) and use in access.arguments and index < limit:
            declared = find_parameter_types(solver, path, access, use)
            # A `Vec` is passed as a slice, so only the family has to match.
            matching = [
                one
                for one in Substitution(solver).apply(declared)
                if t.get_family(one) == t.get_family(container) != "Iter"
            ]
            return unite([t.make_generic(t.get_path(container), *t.get_arguments(one)) for one in matching])
        if not isinstance(access, ex.AttributeExpr) or max(form.list_consumers(index), default=limit) >= limit:
            continue
        method = t.LibraryMember(access.name, owner=container, is_method=True)
        if (call := find_call(solver, path, index)) and (signature := find_signature(method)):
            substitution = start_substitution(solver, method)
            for declared, argument in zip(signature.parameters, call.arguments, strict=False):
                if not isinstance(form.expression(argument), ex.DefinitionExpr):
                    substitution.unify(declared, solver.evaluate(path, argument))
            return t.make_generic(t.get_path(container), *read_owner_arguments(substitution, container))
    return NOTHING


def _add_expected_types(solver: Solver, path: str, uses: Iterator[int], limit: int, value: t.UntrackedValue) -> Values:
    """Add the types that earlier uses demand. In `let x = decode(text); save(&x)`, they choose the result's type."""
    form = solver.form(path)
    contents = value.contents
    is_decided = False
    for use in uses:
        for consumer in map(form.expression, form.list_consumers(use)):
            if isinstance(consumer, ex.AttributeExpr):
                # A member can only be read once the type is decided, but its type arguments may still be open.
                contents = contents | _list_passed_contents(solver, path, use, limit)
                is_decided = True
            elif is_decided:
                continue
            elif isinstance(consumer, ex.CallExpr) and use in consumer.arguments and consumer.kind == "call":
                contents |= _list_expected_contents(solver, path, consumer, use)
            elif isinstance(consumer, ex.DeclaredExpr):
                contents |= list_contents(solver, solver.evaluate(path, consumer.declared))
            elif isinstance(consumer, ex.StoreExpr | ex.ReturnExpr):
                return UNKNOWN
    return t.make_untracked(contents)


def _list_passed_contents(solver: Solver, path: str, use: int, limit: int) -> Values:
    """List the types that a chain such as `cache.entry(key).or_insert(item)` passes in before `limit`."""
    form = solver.form(path)
    chain = [use]
    passed = NOTHING
    for link in chain:
        for index in form.list_consumers(link):
            consumer = form.expression(index)
            if index < limit and isinstance(consumer, ex.AttributeExpr | ex.ElementExpr):
                chain.append(index)
            elif index < limit and isinstance(consumer, ex.CallExpr) and consumer.callee == link:
                chain.append(index)
                passed |= solver.evaluate_all(path, consumer.arguments)
    return unite([list_contents(solver, only(one)) for one in passed if not t.is_empty_container(one)])


def _list_expected_contents(solver: Solver, path: str, call: ex.CallExpr, argument: int) -> Values:
    callees = solver.evaluate(path, call.callee)
    if all(isinstance(one, v.OutsideValue) for one in callees):
        return list_contents(solver, callees)
    contents = list_contents(solver, find_parameter_types(solver, path, call, argument))
    return frozenset(one for one in contents if not isinstance(one, v.TypeVariableValue))
