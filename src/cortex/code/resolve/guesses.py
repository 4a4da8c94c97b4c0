"""The rules that limit matches by name.

`may_refer_to` excludes what the language forbids, so no real use is lost. `is_unlikely` finds matches that the known
types contradict, in a language in which a cast can defeat them. Those are reported only if nothing else is found.
"""

from cortex.code.form import expressions as ex
from cortex.code.form.expressions import find_last_name
from cortex.code.resolve.evaluate import classes
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.call_sites import Definition, is_local, list_declaring_classes
from cortex.code.resolve.evaluate.exposure import may_be_reached
from cortex.code.resolve.evaluate.overloads import may_take_arguments, may_take_types
from cortex.code.resolve.evaluate.solver import Site, Solver
from cortex.code.resolve.hierarchy import is_accidental_match, may_dispatch
from cortex.code.resolve.rust.guesses import may_mean

# A query that finds only unlikely uses reports this many, to show that the symbol is not safe to delete.
UNLIKELY_EDGES_MAX = 3

Use = ex.NameExpr | ex.AttributeExpr | ex.StoreExpr | ex.ImportExpr


def is_unknown(solver: Solver, path: str, values: v.Values, definition: Definition) -> bool:
    """Check whether values are unknown in a way that may hide a definition. A foreign receiver has only extensions."""
    if not solver.rules(path).static_types or "extension" in solver.scope(definition).flags:
        return not values.isdisjoint(v.UNKNOWNS)
    return not (values - {v.FOREIGN}).isdisjoint(v.UNKNOWNS)


def may_refer_to(solver: Solver, site: Site, use: Use, call: ex.CallExpr | None, definition: Definition) -> bool:
    """Check whether an unresolved use of a definition's name may mean that definition. `call` calls the use."""
    path, index = site
    scope = solver.scope(definition)
    rules = solver.rules(path)
    if is_local(solver, definition):
        return path == definition.path and isinstance(use, ex.NameExpr)
    if not _is_visible(solver, path, definition):
        return False
    is_member = solver.form(definition.path).scope(scope.parent or 0).kind in ("class", "extension")
    if (
        isinstance(use, ex.NameExpr)
        and is_member
        and call is not None
        and not _may_omit_receiver(solver, path, use, definition)
    ):
        return False
    owner_kind = use.owner_kind if isinstance(use, ex.AttributeExpr) else ""
    if owner_kind == "value" and not _takes_receiver(solver, definition, is_member=is_member):
        return False
    if (
        isinstance(use, ex.AttributeExpr)
        and rules.has_closed_classes
        and _is_of_other_class(solver, path, use, definition)
    ):
        return False
    if rules.family == "rust" and not may_mean(solver, path, index, definition):
        return False
    if isinstance(use, ex.NameExpr | ex.AttributeExpr) and rules.module_value and not is_member:
        return may_be_reached(solver, path, use, definition)
    return call is None or may_accept_call(solver, path, call, definition)


def may_accept_call(solver: Solver, path: str, call: ex.CallExpr, definition: Definition) -> bool:
    if not (solver.rules(path).checks_argument_count and isinstance(definition, v.FunctionValue)):
        return True
    return may_take_arguments(solver, path, call, definition) and may_take_types(solver, path, call, definition)


def _is_visible(solver: Solver, path: str, definition: Definition) -> bool:
    scope = solver.scope(definition)
    rules = solver.rules(definition.path)
    if "internal" in scope.flags and rules.shared_namespaces:
        return solver.form(path).scope(0).namespace == solver.form(definition.path).scope(0).namespace
    return rules.can_access(path, definition.path, scope.name, scope.flags)


def _takes_receiver(solver: Solver, definition: Definition, *, is_member: bool) -> bool:
    flags = solver.scope(definition).flags
    return isinstance(definition, v.FunctionValue) and ("extension" in flags or (is_member and "static" not in flags))


def _is_of_other_class(solver: Solver, path: str, use: ex.AttributeExpr, method: Definition) -> bool:
    """Check for a receiver of a known class that lacks the member, such as `toString`, as do its subclasses."""
    owners = list_declaring_classes(solver, method)
    if not owners or not solver.rules(method.path).has_closed_classes:
        return False
    return all(
        isinstance(one, v.InstanceValue)
        and v.ANYTHING not in classes.list_ancestors(solver, one.type)
        and not any(classes.list_common_descendants(solver, cls, one.type) for cls in owners)
        for one in solver.evaluate(path, use.owner)
    )


def _may_omit_receiver(solver: Solver, path: str, use: ex.NameExpr, member: Definition) -> bool:
    rules = solver.rules(path)
    if not rules.has_closed_classes or path == member.path or isinstance(member, v.ClassValue):
        return rules.implicit_receiver
    index: int | None = use.scope
    while index is not None:
        scope = solver.form(path).scope(index)
        if scope.kind == "class" and v.ANYTHING in classes.list_ancestors(solver, v.ClassValue(path, index)):
            return True
        index = scope.parent
    return False


def is_unlikely(solver: Solver, path: str, index: int, call: ex.CallExpr | None, definition: Definition) -> bool:
    """Check whether the types of a checked file contradict a possible use. `index` is the use, and `call` calls it."""
    use = solver.form(path).expression(index)
    if not isinstance(use, ex.AttributeExpr) or not solver.rules(path).is_type_checked(path):
        return False
    values = solver.evaluate(path, index)
    scope = solver.scope(definition)
    owners = list_declaring_classes(solver, definition)
    namesakes = [one for one in values if isinstance(one, v.FunctionValue) and solver.scope(one).name == scope.name]
    if called := [one for one in namesakes if may_dispatch(solver, one, definition)]:
        if all(_needs_more_arguments(solver, definition, one) for one in called):
            return True
        is_named = any(path in solver.files_mentioning(solver.scope(cls).name, path) for cls in owners)
        return not is_named and all(is_accidental_match(solver, one, definition) for one in called)
    if ("private" in scope.flags and path != definition.path) or _lacks_class(solver, path, use, definition):
        return True
    if call is not None and isinstance(definition, v.FunctionValue) and not _has_room(solver, path, call, definition):
        return True
    return _has_other_receiver(solver, path, index, use, definition) and not any(
        _is_tested_for(solver, path, index, use, cls) for cls in owners
    )


def _needs_more_arguments(solver: Solver, method: Definition, called: v.FunctionValue) -> bool:
    """Check whether a method requires more parameters than the called one has, so that it cannot stand in for it."""
    offered = solver.scope(called).parameters
    required = [one for one in solver.scope(method).parameters if one.kind == "positional" and one.default is None]
    return (
        solver.rules(method.path).is_type_checked(method.path)
        and len(required) > len(offered)
        and not any(one.kind == "rest" for one in offered)
    )


def _is_tested_for(solver: Solver, path: str, index: int, use: ex.AttributeExpr, cls: v.ClassValue) -> bool:
    """Check for an earlier `instanceof` in the function. Its class is a name whose value nothing consumes."""
    form = solver.form(path)
    return any(
        form.scope(use.scope).start < at < index
        and isinstance(name := form.expression(at), ex.NameExpr)
        and not name.is_type
        and not form.list_consumers(at)
        for at in form.list_by_key(solver.scope(cls).name)
    )


def _has_other_receiver(solver: Solver, path: str, index: int, use: ex.AttributeExpr, definition: Definition) -> bool:
    values = solver.evaluate(path, index)
    receivers = solver.evaluate(path, use.owner)
    scope = solver.scope(definition)
    owners = list_declaring_classes(solver, definition)
    if v.FOREIGN in receivers or any(map(_is_library_member, values)):
        return True
    if not owners or values <= v.UNKNOWNS:
        owner = solver.form(path).expression(use.owner)
        return bool(owners) and isinstance(owner, ex.NameExpr) and owner.name in solver.rules(path).global_objects
    is_open = not receivers.isdisjoint(v.UNKNOWNS)
    return not any(_is_related(solver, one, cls, scope.name, is_open=is_open) for one in receivers for cls in owners)


def _lacks_class(solver: Solver, path: str, use: ex.AttributeExpr, method: Definition) -> bool:
    """Check for a static method of a class that is never stored or passed on, so that no unknown value is the class."""
    if "class_method" not in solver.scope(method).flags:
        return False
    return find_last_name(solver.form(path).expression, use.owner) != "constructor" and not any(
        classes.list_subclasses(solver, cls) or may_be_reached(solver, path, use, cls)
        for cls in list_declaring_classes(solver, method)
    )


def _is_library_member(value: v.AbstractValue) -> bool:
    """Check for a member of a library type, unless a property on the way to it may hold an object of the tree."""
    return value == v.FOREIGN or (
        isinstance(value, v.OutsideValue) and not (value.holds_own_type and value.name.count(".") > 1)
    )


def _has_room(solver: Solver, path: str, call: ex.CallExpr, function: v.FunctionValue) -> bool:
    """Check the number of arguments. A method may have fewer parameters than the one that it implements."""
    scope = solver.scope(function)
    read = solver.form(path).expression
    if not solver.rules(function.path).is_type_checked(function.path) or "property" in scope.flags:
        return True
    if any(isinstance(read(one), ex.SpreadExpr) for one in call.arguments):
        return True
    if len(call.arguments) > len(scope.parameters) and not any(one.kind == "rest" for one in scope.parameters):
        owners = list_declaring_classes(solver, function)
        # An object literal implements a type without naming it.
        return not owners or any(solver.scope(cls).bases for cls in owners)
    return all(
        one.kind == "rest"
        or one.default is not None
        or not one.declared
        or _may_be_void(solver.evaluate(function.path, one.declared))
        for one in scope.parameters[len(call.arguments) :]
    )


def _may_be_void(declared: v.Values) -> bool:
    return any(one == v.NULL or isinstance(one, v.TypeVariableValue) for one in declared)


def _is_related(solver: Solver, receiver: v.AbstractValue, cls: v.ClassValue, name: str, *, is_open: bool) -> bool:
    """Check whether an expression with this value may be a `cls`. If `is_open`, it also has unknown values."""
    if not isinstance(receiver, v.InstanceValue):
        return isinstance(receiver, v.TypeVariableValue)
    if "structural" in solver.scope(receiver.type).flags:
        members = [one for one in solver.scope(receiver.type).bindings if one.isidentifier()]
        if name in members and all(classes.find_class_bindings(solver, cls, one, 0) for one in members):
            return True
    common = set(classes.list_ancestors(solver, receiver.type)) & set(classes.list_ancestors(solver, cls))
    if receiver.type in common or receiver.origin == "declared":
        return receiver.type in common and receiver.origin != "constructed"
    return is_open and any(isinstance(one, v.ClassValue) and name in solver.scope(one).bindings for one in common)
