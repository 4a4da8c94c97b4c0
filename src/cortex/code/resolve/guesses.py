"""The rules that limit matches by name.

`may_refer_to` excludes what the language forbids, so no real use is lost. `is_unlikely` finds matches that the known
types contradict, in a language in which a cast can defeat them. Those are reported only if nothing else is found.
"""

from cortex.code.form import expressions as ex
from cortex.code.form import keys
from cortex.code.form.encoding import Form
from cortex.code.form.expressions import find_last_name, split_access_path
from cortex.code.resolve.evaluate import classes
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.bindings import get_assigned_expression
from cortex.code.resolve.evaluate.call_sites import (
    Definition,
    find_definition_uses,
    find_uses,
    is_local,
    list_declaring_classes,
    select_definition,
)
from cortex.code.resolve.evaluate.modules import find_import_candidates, find_module
from cortex.code.resolve.evaluate.overloads import may_take_arguments, may_take_types
from cortex.code.resolve.evaluate.solver import Site, Solver, structure_query
from cortex.code.resolve.hierarchy import is_accidental_match, may_dispatch
from cortex.code.resolve.rust.guesses import may_mean

# A query that finds only unlikely uses reports this many, to show that the symbol is not safe to delete.
UNLIKELY_EDGES_MAX = 3

Use = ex.NameExpr | ex.AttributeExpr | ex.StoreExpr | ex.ImportExpr

# A function that more modules than this export in turn counts as reachable.
EXPORTERS_MAX = 12
_HOLDERS = (
    ex.MappingExpr,
    ex.StoreExpr,
    ex.StoreItemExpr,
    ex.UnionExpr,
    ex.DeclaredExpr,
    ex.SequenceExpr,
    ex.ReturnExpr,
)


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
        return _may_be_reached(solver, path, use, definition)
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
        classes.list_subclasses(solver, cls) or _may_be_reached(solver, path, use, cls)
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


def _may_be_reached(solver: Solver, path: str, use: ex.NameExpr | ex.AttributeExpr, definition: Definition) -> bool:
    """Check whether an unknown property or variable may hold a definition that is not a member of a class."""
    form = solver.form(path)
    if isinstance(use, ex.NameExpr):
        if (variable := _find_local_value(form, use)) is None:
            return True
        return bool(_find_exposure(solver, definition)) or (
            isinstance(variable, ex.AttributeExpr) and _is_on_import(solver, path, variable)
        )
    return bool(_find_exposure(solver, definition)) or _is_on_import(solver, path, use)


def _find_local_value(form: Form, use: ex.NameExpr) -> ex.Expression | None:
    """Find the value of a parameter or of a function's variable. Return None for any other name, and for an import."""
    scope = form.scope(use.scope)
    while scope.parent is not None:
        if scope.kind == "function" and (bindings := scope.bindings.get(use.name)):
            value = get_assigned_expression(form, bindings[0].expression)
            return None if isinstance(value, ex.ImportExpr) else value
        scope = form.scope(scope.parent)
    return None


def _is_on_import(solver: Solver, path: str, use: ex.AttributeExpr) -> bool:
    """Check whether the owner is a module that is not resolved."""
    form = solver.form(path)
    variable, steps = split_access_path(form.expression, use.owner) or (None, [])
    if variable is None or len(steps) > 1:
        return isinstance(form.expression(use.owner), ex.ImportExpr)
    bindings = form.scope(0).bindings.get(variable.name, ())
    return any(isinstance(get_assigned_expression(form, one.expression), ex.ImportExpr) for one in bindings)


@structure_query
def _find_exposure(solver: Solver, definition: Definition) -> tuple[Site, ...]:
    """Find a place that makes a definition the property of an object. Return () if there is none."""
    path = definition.path
    form = solver.form(definition.path)
    scope = solver.scope(definition)
    module = form.scope(0)
    rules = solver.rules(path)
    is_variable = any(
        isinstance(one, ex.AssignExpr) and one.scope == 0
        for one in map(form.expression, form.list_consumers(scope.start))
    )
    # The functions of a script are properties of the global object, and those of CommonJS are properties anyway.
    if not is_variable or rules.module_value in module.bindings or not form.list_by_key(keys.MODULE_SYNTAX):
        return ((path, scope.start),)
    uses = list(find_definition_uses(solver, definition))
    for file, index in uses:
        consumers = {one: solver.form(file).expression(one) for one in solver.form(file).list_consumers(index)}
        holders = [at for at, one in consumers.items() if isinstance(one, _HOLDERS) or _takes_argument(one, index)]
        if (
            holders
            and select_definition(solver.evaluate(file, index), definition)
            and not all(_is_only_read(solver, file, holder) for holder in holders)
        ):
            return ((file, index),)
    is_exported = any(one.visibility == "scope" for one in module.bindings.get(scope.name, ()))
    if not is_exported:
        return ()
    # A function that no file imports may be in a plug-in, which is loaded by a computed name.
    if solver.files_mentioning(keys.COMPUTED_IMPORTS, path) and not any(
        isinstance(solver.form(file).expression(index), ex.ImportExpr) for file, index in uses
    ):
        return ((path, scope.start),)
    return _find_module_object(solver, path)


def _is_only_read(solver: Solver, path: str, holder: int) -> bool:
    """Check for a top-level object literal that is used only by its name, to read a member. Those uses are resolved."""
    form = solver.form(path)
    variables = [form.expression(one) for one in form.list_consumers(holder)]
    if not isinstance(literal := form.expression(holder), ex.MappingExpr) or not variables:
        return False
    for variable in variables:
        if (
            not isinstance(variable, ex.AssignExpr)
            or variable.scope
            or variable.name == solver.rules(path).module_value
        ):
            return False
        for file, index in find_uses(solver, path, variable.name):
            readers = [solver.form(file).expression(one) for one in solver.form(file).list_consumers(index)]
            is_import = isinstance(solver.form(file).expression(index), ex.ImportExpr)
            is_read = is_import or all(isinstance(one, ex.AttributeExpr) for one in readers)
            if not is_read and v.LiteralValue(literal.type, path, holder) in solver.evaluate(file, index):
                return False
    return not _find_module_object(solver, path)


def _takes_argument(consumer: ex.Expression, index: int) -> bool:
    return isinstance(consumer, ex.CallExpr) and index in consumer.arguments


@structure_query
def _find_module_object(solver: Solver, path: str) -> tuple[Site, ...]:
    """Find a use of a module, or of one that exports its names, as an object that is not just read from."""
    exporters = [path]
    for exporter in exporters:
        for file, index in find_import_candidates(solver, exporter):
            form = solver.form(file)
            statement = form.expression(index)
            if not isinstance(statement, ex.ImportExpr) or statement.name or statement.types_only:
                continue
            if find_module(solver, file, statement) != v.ModuleValue(solver.rules(file), exporter):
                continue
            if index in form.scope(0).wildcards and len(exporters) < EXPORTERS_MAX:
                exporters.extend({file}.difference(exporters))
            elif index in form.scope(0).wildcards or _is_passed_on(solver, file, index):
                return ((file, index),)
    return ()


def _is_passed_on(solver: Solver, path: str, statement: int) -> bool:
    form = solver.form(path)
    for consumer in map(form.expression, form.list_consumers(statement)):
        if isinstance(consumer, ex.AssignExpr):
            is_exported = consumer.scope == 0 and form.scope(0).bindings[consumer.name][-1].visibility == "scope"
            readers = [
                form.expression(one) for use in form.list_uses(consumer.name) for one in form.list_consumers(use)
            ]
            if is_exported or not all(isinstance(one, ex.AttributeExpr) for one in readers):
                return True
        elif not isinstance(consumer, ex.AttributeExpr) or consumer.name == "then":
            return True
    return False
