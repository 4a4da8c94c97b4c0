"""The evaluators that differ for Rust."""

from collections.abc import Iterator

from cortex.code.form import expressions as ex
from cortex.code.form import keys
from cortex.code.languages.typed import rust_library as library
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.evaluators import EVALUATORS
from cortex.code.resolve.evaluate.functions import evaluate_bindings
from cortex.code.resolve.evaluate.generics import instantiate
from cortex.code.resolve.evaluate.names import look_up
from cortex.code.resolve.evaluate.parameters import evaluate_parameter
from cortex.code.resolve.evaluate.rust import types as t
from cortex.code.resolve.evaluate.rust.generics import (
    Substitution,
    dereference,
    find_associated_type,
    find_elements,
    list_contents,
    read_member_type,
    select_index_result,
)
from cortex.code.resolve.evaluate.rust.impls import list_trait_names
from cortex.code.resolve.evaluate.rust.library import find_signature, read_owner_arguments, start_substitution
from cortex.code.resolve.evaluate.rust.members import (
    GuessValue,
    find_call,
    find_candidates,
    find_owner_types,
    find_parameter_types,
    name_generated_type,
)
from cortex.code.resolve.evaluate.solver import Evaluators, Solver
from cortex.code.resolve.evaluate.static.extensions import find_stored_functions
from cortex.code.resolve.evaluate.values import NOTHING, UNKNOWN, Values, only, unite
from cortex.code.resolve.rust.calls import Call, fill_holes, infer_closure_parameter, read_position

_TUPLE_ITEMS_MAX = 16

_USES_MAX = 8


def _evaluate_name(solver: Solver, path: str, index: int, use: ex.NameExpr) -> Values:
    bindings = look_up(solver, path, index, use)
    values = evaluate_bindings(solver, bindings)
    if use.is_type:
        return values
    may_be_variant = bindings == UNKNOWN and use.name[:1].isupper() and not use.name.isupper()
    if may_be_variant and (enum := _find_outside_enum(solver, path)):
        return only(v.OutsideValue(f"{enum}.{use.name}")) if use.is_called else t.make_untracked(NOTHING)
    if use.is_called:
        return _make_callable(values)
    if bindings == only(v.OutsideValue(use.name)):
        # Any other unbound name is a variable that a macro declares.
        return (
            t.make_generic("Option", NOTHING)
            if use.name == "None"
            else bindings
            if use.name in library.PRELUDE
            else UNKNOWN
        )
    if values and all(map(_is_outside_constant, values)):
        return t.make_untracked(NOTHING)
    return _refine_variable(solver, path, index, bindings, t.merge(values))


def _find_outside_enum(solver: Solver, path: str) -> str:
    """Find an enum of another crate whose variants a file imports, if all its glob imports are resolved."""
    owners = solver.evaluate_all(path, solver.form(path).list_by_key(keys.WILDCARDS))
    enums = [t.get_path(one) for one in owners if t.get_name(one)[:1].isupper()]
    return min(enums) if enums and owners.isdisjoint(v.UNKNOWNS) else ""


def _is_outside_constant(value: v.AbstractValue) -> bool:
    """Check for `Duration::ZERO` or `Level::Info`, whose last name is not that of their type."""
    if not isinstance(value, v.OutsideValue):
        return False
    *outer, name = t.split_path(value.name)
    return name.isupper() or (name[:1].isupper() and bool(outer) and outer[-1][:1].isupper())


def _make_callable(values: Values) -> Values:
    return frozenset(v.ANYTHING if isinstance(one, t.UntrackedValue) else one for one in values)


def _evaluate_attribute(solver: Solver, path: str, index: int, access: ex.AttributeExpr) -> Values:
    if access.owner_kind == "value" and not access.is_called:
        return _read_field(solver, find_candidates(solver, path, index))
    bindings = look_up(solver, path, index, access)
    if not any(isinstance(one, v.BindingValue) for one in bindings):
        is_constant = not access.is_called and all(map(_is_outside_constant, bindings))
        return t.make_untracked(NOTHING) if is_constant else bindings
    values = []
    for one in bindings:
        found = evaluate_bindings(solver, only(one))
        if isinstance(one, v.BindingValue) and one.receiver and not any(isinstance(f, v.FunctionValue) for f in found):
            found = _read_associated(solver, path, access, one)
        values.append(found)
    return _make_callable(unite(values)) if access.is_called else unite(values)


def _read_associated(solver: Solver, path: str, access: ex.AttributeExpr, member: v.BindingValue) -> Values:
    """Read a constant, variant, associated type or derived function."""
    if isinstance(member.receiver, v.InstanceValue):
        return only(v.SignatureValue((), only(member.receiver), generated=True))
    owners = [one for one in find_owner_types(solver, path, access) if isinstance(one, v.InstanceValue)]
    return unite([read_member_type(solver, (member.path, member.expression), one) for one in owners]) or UNKNOWN


def _read_field(solver: Solver, candidates: Values) -> Values:
    values = []
    for one in candidates:
        field = one.binding if isinstance(one, GuessValue) else one
        if not isinstance(field, v.BindingValue) or field.receiver is None:
            values.append(only(one))
            continue
        declared = read_member_type(solver, (field.path, field.expression), field.receiver)
        if any(isinstance(value, v.SignatureValue) for value in declared):
            declared |= find_stored_functions(solver, field.path, field.expression)
        values.append(declared if field is one else t.make_untracked(list_contents(solver, declared)))
    if any(isinstance(one, GuessValue) for one in candidates) and UNKNOWN in values:
        return UNKNOWN
    return t.merge(unite(values))


def _evaluate_instance(solver: Solver, path: str, _index: int, instance: ex.InstanceExpr) -> Values:
    arguments = tuple(solver.evaluate(path, one) for one in instance.arguments)
    types = name_generated_type(solver, path, instance.type)
    instances = unite([_apply_arguments(solver, path, one, arguments) for one in types]) or UNKNOWN
    return instances if ex.OPAQUE in instance.arguments else frozenset(_add_defaults(solver, one) for one in instances)


def _add_defaults(solver: Solver, value: v.AbstractValue) -> v.AbstractValue:
    if not isinstance(value, v.InstanceValue):
        return value
    scope = solver.scope(value.type)
    for position in range(len(value.arguments), scope.type_parameters):
        defaults = scope.bindings.get(f"{ex.DEFAULT_TYPE}{position}")
        default = read_member_type(solver, (value.type.path, defaults[0].expression), value) if defaults else UNKNOWN
        value = v.InstanceValue(value.type, value.origin, (*value.arguments, default))
    return value


def _apply_arguments(solver: Solver, path: str, generic: v.AbstractValue, arguments: tuple[Values, ...]) -> Values:
    if isinstance(generic, v.AliasValue):
        substitution = Substitution(solver)
        substitution.types = {("", ex.ALIAS_SCOPE, position): one for position, one in enumerate(arguments)}
        has_parameters = any(one.path == "" for one in _list_variables(generic.instances, 0))
        return substitution.apply(generic.instances) if has_parameters else generic.instances
    if isinstance(generic, v.TupleValue):
        return only(generic)
    if isinstance(generic, t.UntrackedValue):
        return t.make_untracked(generic.contents.union(*[list_contents(solver, one) for one in arguments]))
    if not isinstance(generic, v.OutsideValue) or not arguments:
        return instantiate(solver, path, only(generic), arguments)
    name = t.get_name(generic)
    if name in library.POINTERS:
        return arguments[0]
    # An alias such as `io::Result<T>` supplies an error type of its own crate.
    error = [only(v.OutsideValue("Error"))] if name == "Result" and len(arguments) == 1 else []
    return t.make_generic(generic.name, *arguments, *error)


def _list_variables(values: Values, depth: int) -> list[v.TypeVariableValue]:
    variables = [one for one in values if isinstance(one, v.TypeVariableValue)]
    for one in values if depth <= v.TYPE_DEPTH_MAX else ():
        inner = (*one.parameters, one.result) if isinstance(one, v.SignatureValue) else t.get_arguments(one)
        variables += _list_variables(unite(inner), depth + 1)
    return variables


def _evaluate_parameter(solver: Solver, path: str, index: int, parameter: ex.ParameterExpr) -> Values:
    scope = solver.form(path).scope(parameter.scope)
    declared = scope.parameters[parameter.position].declared
    if declared:
        values = solver.evaluate(path, declared)
        # Only a function argument is worth following to the callers, because it has no declared target.
        return values if values == UNKNOWN else evaluate_parameter(solver, path, index, parameter)
    if scope.name.startswith("<"):
        return infer_closure_parameter(solver, path, parameter)
    is_receiver = scope.parameters[parameter.position].kind == "receiver"
    return evaluate_parameter(solver, path, index, parameter) if is_receiver else UNKNOWN


def _evaluate_element(solver: Solver, path: str, _index: int, element: ex.ElementExpr) -> Values:
    owners = solver.evaluate(path, element.owner)
    if element.position is None:
        return find_elements(solver, owners) or UNKNOWN
    if element.position in (ex.TARGET, ex.OWNER_OR_TARGET):
        return unite([_follow_stars(solver, one, is_target=element.position == ex.TARGET) for one in owners])
    if element.position == ex.AWAITED:
        return unite([_await(solver, one) for one in owners])
    return read_position(solver, owners, 1 if element.position == ex.FAILURE else element.position)


def _follow_stars(solver: Solver, value: v.AbstractValue, *, is_target: bool) -> Values:
    targets = dereference(solver, value) if isinstance(value, v.InstanceValue) else NOTHING
    if not targets or is_target:
        return targets or only(value)
    return t.make_untracked(list_contents(solver, targets | {value}))


def _await(solver: Solver, value: v.AbstractValue) -> Values:
    """Find a future's output. The result of an `async` function is already treated as its output."""
    if isinstance(value, v.InstanceValue) and "Future" in list_trait_names(solver, only(value)):
        return find_associated_type(solver, value, "Output") or UNKNOWN
    if isinstance(value, v.TypeVariableValue) and value.bound:
        return t.make_untracked(list_contents(solver, only(value)))
    return only(value)


def _evaluate_subscript(solver: Solver, path: str, _index: int, subscript: ex.SubscriptExpr) -> Values:
    items = []
    for owner in solver.evaluate(path, subscript.owner):
        for one in dereference(solver, owner) or only(owner):
            if t.get_family(one) == "List":
                items.append(select_index_result(t.get_arguments(one)[0], solver.evaluate(path, subscript.key)))
            elif t.get_family(one) == "Text":
                items.append(only(one))
            elif t.get_family(one) == "Map":
                items.append(t.get_arguments(one)[1])
            else:
                items.append(t.make_untracked(list_contents(solver, only(one))))
    return t.merge(unite(items)) or UNKNOWN


def _evaluate_declared(solver: Solver, path: str, _index: int, expression: ex.DeclaredExpr) -> Values:
    declared = solver.evaluate(path, expression.declared)
    if any(isinstance(one, v.SignatureValue | v.FunctionValue) for one in declared):
        return declared | solver.evaluate(path, expression.value)
    return fill_holes(solver, declared, solver.evaluate(path, expression.value)) if t.has_holes(declared) else declared


def _evaluate_tuple(solver: Solver, path: str, _index: int, sequence: ex.SequenceExpr) -> Values:
    if len(sequence.items) > _TUPLE_ITEMS_MAX:
        return UNKNOWN
    return t.make_generic(sequence.type, *[solver.evaluate(path, one) if one else NOTHING for one in sequence.items])


RUST_EVALUATORS: Evaluators = {
    **EVALUATORS,
    ex.NameExpr: _evaluate_name,
    ex.AttributeExpr: _evaluate_attribute,
    ex.InstanceExpr: _evaluate_instance,
    ex.ParameterExpr: _evaluate_parameter,
    ex.ElementExpr: _evaluate_element,
    ex.SubscriptExpr: _evaluate_subscript,
    ex.DeclaredExpr: _evaluate_declared,
    ex.SequenceExpr: _evaluate_tuple,
    ex.SpreadExpr: lambda *_: UNKNOWN,
    ex.CallExpr: lambda solver, path, index, call: Call(solver, path, call).find_result(index),
    ex.UnionExpr: lambda solver, path, _index, one: t.merge(solver.evaluate_all(path, one.options)),
}


# The types of Rust's local variables. The compiler also infers them from how a variable is used.


def _refine_variable(solver: Solver, path: str, index: int, bindings: Values, values: Values) -> Values:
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
