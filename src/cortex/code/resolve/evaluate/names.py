"""Lookup of names, attributes and imports."""

from collections.abc import Iterator, Sequence

from cortex.code.form import expressions as ex
from cortex.code.form import keys
from cortex.code.form.encoding import Form
from cortex.code.form.scopes import END_OF_FILE, FormScope, NameBinding
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.bindings import find_enclosing_blocks, find_reaching_bindings, get_assigned_expression
from cortex.code.resolve.evaluate.classes import find_class_bindings, list_ancestors
from cortex.code.resolve.evaluate.functions import evaluate_bindings, read_bindings
from cortex.code.resolve.evaluate.generics import find_receivers, instantiate
from cortex.code.resolve.evaluate.members import find_defined_member, find_foreign_base, find_members
from cortex.code.resolve.evaluate.modules import (
    find_module,
    find_module_member,
    find_namespace_member,
    find_unimported,
    is_hidden_from_wildcard,
    list_rebinding_modules,
)
from cortex.code.resolve.evaluate.rust.members import look_up_member
from cortex.code.resolve.evaluate.solver import Solver, value_query
from cortex.code.resolve.evaluate.static.extensions import find_by_arguments, find_extension_functions
from cortex.code.resolve.evaluate.static.namesakes import may_be_called, select_by_use
from cortex.code.resolve.evaluate.values import NOTHING, UNKNOWN, UNKNOWNS, Values, only, unite

_SPECIFIER_PARTS_MAX = 16

NamedExpression = ex.NameExpr | ex.AttributeExpr | ex.StoreExpr | ex.ImportExpr


def look_up(solver: Solver, path: str, index: int, expression: NamedExpression) -> Values:
    """Return the bindings that an expression refers to, or its values if the tree has no binding for it."""
    if isinstance(expression, ex.ImportExpr):
        return _look_up_import(solver, path, expression)
    if isinstance(expression, ex.NameExpr):
        bindings = _look_up_name(solver, path, index, expression)
        if bindings == UNKNOWN and expression.is_called and solver.rules(path).searches_argument_namespaces:
            bindings = find_by_arguments(solver, path, index, expression.name) or bindings
    elif solver.rules(path).family == "rust":
        bindings = look_up_member(solver, path, index)
        if len(bindings) == 1:
            return bindings
    else:
        owners = solver.evaluate(path, expression.owner)
        if isinstance(expression, ex.AttributeExpr) and expression.test and solver.rules(path).is_type_checked(path):
            return _find_narrowed_members(solver, path, owners, expression)
        bindings = find_members(solver, owners, expression.name, path)
        if solver.rules(path).overloads and (
            extensions := find_extension_functions(solver, owners, expression.name, path)
        ):
            members = frozenset(one for one in bindings if isinstance(one, v.BindingValue))
            added = NOTHING if members and not solver.rules(path).inherits_overloads else extensions - UNKNOWN
            bindings = members | added | (owners & v.UNKNOWNS) or UNKNOWN
    return select_by_use(solver, path, expression, bindings) if solver.rules(path).overloads else bindings


def _look_up_import(solver: Solver, path: str, statement: ex.ImportExpr) -> Values:
    module = find_module(solver, path, statement)
    full_name = keys.join_names(statement.specifier, statement.name)
    if module is not None:
        return _import_from(solver, path, module, statement.name)
    if statement.specifier in solver.rules(path).auto_import_modules:
        return _find_without_import(solver, path, statement.name) or UNKNOWN
    separator = solver.rules(path).member_separator
    if separator and 0 < statement.specifier.count(separator) <= _SPECIFIER_PARTS_MAX:
        outer, _, last = statement.specifier.rpartition(separator)
        inner = read_bindings(
            solver, _look_up_import(solver, path, ex.ImportExpr(last, statement.scope, statement.line, outer))
        )
        if not any(isinstance(one, v.OutsideValue) for one in inner):
            return find_members(solver, inner, statement.name, path)
    if not solver.rules(path).shared_namespaces:
        return UNKNOWN if solver.rules(path).may_be_inside(statement.specifier) else only(v.OutsideValue(full_name))
    bindings = only(v.NamespaceValue(""))
    for name in full_name.split("."):
        owners = [
            solver.evaluate(one.path, one.expression) if isinstance(one, v.BindingValue) else only(one)
            for one in bindings
        ]
        bindings = unite([find_defined_member(solver, owner, name, path) for owner in unite(owners)])
    return bindings or only(v.OutsideValue(full_name))


def _import_from(solver: Solver, path: str, module: v.ModuleValue, name: str) -> Values:
    rules = module.rules
    module_value = find_module_member(solver, module, rules.module_value) if rules.module_value else NOTHING
    if not name:
        return module_value or only(module)
    members = find_members(solver, evaluate_bindings(solver, module_value) or only(module), name, path)
    if module_value and name == rules.default_export and all(not isinstance(one, v.BindingValue) for one in members):
        return module_value
    return members


def _look_up_name(solver: Solver, path: str, index: int, use: ex.NameExpr) -> Values:
    form = solver.form(path)
    scope_index: int | None = use.scope
    position = END_OF_FILE if use.is_type else index
    block = use.block
    variables = NOTHING
    while scope_index is not None:
        scope = form.scope(scope_index)
        if scope.kind in ("class", "extension"):
            bindings = _find_in_type(solver, v.ScopeValue(path, scope_index), index, use)
        else:
            reaching = _find_bound(solver, path, scope, use.name, position, block) if use.name in scope.bindings else []
            reaching = reaching and _apply_call_order(form, scope_index, index, use, reaching)
            bindings = frozenset([v.BindingValue(path, binding) for binding in reaching])
            bindings = _add_rebound(solver, bindings, use.name, position) if bindings and scope.wildcards else bindings
        if bindings and use.is_type and scope.kind not in ("module", "namespace"):
            bindings = frozenset(one for one in bindings if _may_be_type(solver, one))
        if not bindings and (scope.wildcards or scope.namespace is not None):
            bindings = _find_shared(solver, path, scope, use.name, index if scope_index == use.scope else END_OF_FILE)
        if bindings and use.is_called and solver.rules(path).implicit_receiver and not may_be_called(solver, bindings):
            variables = variables or bindings
        elif bindings:
            return bindings
        if scope.kind == "function":
            # A function runs later, so it sees the final state of its enclosing scopes.
            position = END_OF_FILE
        scope_index = scope.parent
        block = scope.block
    bindings = variables or _find_global(solver, path, use.name)
    is_outside = use.is_type and bindings == UNKNOWN and solver.rules(path).is_outside_type(use.name)
    return only(v.OutsideValue(use.name)) if is_outside else bindings


def _add_rebound(solver: Solver, bindings: Values, name: str, position: int) -> Values:
    modules = list_rebinding_modules(solver, bindings, position)
    return bindings.union(
        *[find_module_member(solver, one, name) for one in modules if not is_hidden_from_wildcard(solver, one, name)]
    )


def _may_be_type(solver: Solver, candidate: v.AbstractValue) -> bool:
    if not isinstance(candidate, v.BindingValue):
        return True
    form = solver.form(candidate.path)
    value = get_assigned_expression(form, candidate.expression)
    if isinstance(value, ex.DefinitionExpr):
        return form.scope(value.scope).kind != "function"
    return isinstance(value, ex.TypeExpr | ex.TypeParameterExpr | ex.ImportExpr | ex.NameExpr | ex.AttributeExpr)


def _find_bound(solver: Solver, path: str, scope: FormScope, name: str, position: int, block: int) -> list[int]:
    form = solver.form(path)
    rules = solver.rules(path)
    bindings = scope.bindings[name]
    if len(bindings) == 1 and scope.namespace is None and not bindings[0].block and bindings[0].expression <= position:
        return [bindings[0].expression]
    if scope.namespace is not None:
        # The other bindings are found as namespace members, along with those from other files.
        bindings = [binding for binding in bindings if binding.visibility != "scope"]
    if rules.overloads and scope.kind != "function":
        reaching = [binding.expression for binding in bindings]
    else:
        reaching = find_reaching_bindings(form, bindings, position, block)
    if not reaching and rules.hoisting:
        later = find_reaching_bindings(form, bindings, END_OF_FILE, block)
        reaching = [
            one
            for one in later
            if scope.kind != "function" or isinstance(get_assigned_expression(form, one), ex.DefinitionExpr)
        ]
    return reaching


def _find_in_type(solver: Solver, part: v.ScopeValue, index: int, use: ex.NameExpr) -> Values:
    scope = solver.scope(part)
    path = part.path
    bindings = scope.bindings.get(use.name, ())
    if type_parameters := [binding for binding in bindings if binding.visibility == "file"]:
        return only(v.BindingValue(path, type_parameters[-1].expression))
    in_body = use.scope == part.scope
    if in_body and index <= max(scope.bases, default=0):
        return NOTHING
    if solver.rules(path).implicit_receiver:
        return _find_implicit_member(solver, part, use.name)
    reaching = find_reaching_bindings(solver.form(path), bindings, index, use.block) if in_body or use.is_type else []
    return frozenset(v.BindingValue(path, binding) for binding in reaching)


@value_query
def _find_implicit_member(solver: Solver, part: v.ScopeValue, name: str) -> Values:
    receivers = find_receivers(solver, part.path, part.scope)
    return _find_visible_members(solver, receivers, name, part.path)


def _find_visible_members(solver: Solver, owners: Values, name: str, path: str) -> Values:
    members = unite([find_defined_member(solver, owner, name, path) for owner in owners])
    if solver.rules(path).implicit_extensions:
        members |= find_extension_functions(solver, owners, name, path) - UNKNOWN
    return members


def _find_shared(solver: Solver, path: str, scope: FormScope, name: str, position: int) -> Values:
    namespace = scope.namespace
    while namespace is not None:
        if members := find_namespace_member(solver, namespace, name, path):
            return members
        namespace = (namespace.rpartition(".")[0] or None) if solver.rules(path).nested_namespaces else None
    for wildcard in reversed(scope.wildcards):
        owners = solver.evaluate(path, wildcard) if wildcard < position else NOTHING
        owners = frozenset(one for one in owners if not is_hidden_from_wildcard(solver, one, name))
        if members := _find_visible_members(solver, owners, name, path):
            return members
    return NOTHING


@value_query
def _find_global(solver: Solver, path: str, name: str) -> Values:
    rules = solver.rules(path)
    for implicit in rules.list_implicit_modules(path):
        if members := find_module_member(solver, v.ModuleValue(rules, implicit), name):
            return members
    if rules.shared_namespaces and (members := find_namespace_member(solver, "", name, path)):
        return members
    if members := _find_without_import(solver, path, name):
        return members
    if (module := rules.find_global_module(path, name)) is not None:
        return only(v.ModuleValue(rules, module))
    if name in rules.global_objects:
        declarations = evaluate_bindings(solver, find_unimported(solver, rules, path, rules.global_object_type))
        return instantiate(solver, path, declarations) | UNKNOWN
    outside_name = rules.global_name(name)
    return UNKNOWN if outside_name is None else only(v.OutsideValue(outside_name))


def _find_without_import(solver: Solver, path: str, name: str) -> Values:
    """Look up a name that other files provide through a global import or as a macro."""
    rules = solver.rules(path)
    for site in solver.find_sites(keys.GLOBAL_IMPORTS, path) if rules.shared_namespaces else ():
        if members := _find_visible_members(solver, solver.evaluate(*site), name, path):
            return members
    exports = {
        find_module_member(solver, v.ModuleValue(rules, module), exported)
        for module, exported in rules.list_auto_imports(path, name)
    } - {NOTHING}
    if exports:
        # If two files export the name, the framework's choice is not known.
        is_unique = len(exports) == 1 or len({evaluate_bindings(solver, one) for one in exports}) == 1
        return unite(list(exports)) if is_unique else UNKNOWN
    return find_unimported(solver, rules, path, name)


def _find_narrowed_members(solver: Solver, path: str, owners: Values, member: ex.AttributeExpr) -> Values:
    """Look up a member on the owners that pass its test. If none of them has it, a type was too vague to narrow."""
    narrowed = _narrow(solver, path, owners, member.test)
    members = find_members(solver, narrowed, member.name, path)
    if narrowed == UNKNOWN or members - UNKNOWNS:
        return members
    return find_members(solver, owners, member.name, path)


def _narrow(solver: Solver, path: str, values: Values, index: int) -> Values:
    test = solver.form(path).expression(index)
    assert isinstance(test, ex.TestExpr)
    if test.kind == "all":
        for part in test.operands:
            values = _narrow(solver, path, values, part)
        return values
    if test.kind == "any":
        return unite([_narrow(solver, path, values, part) for part in test.operands])
    return _apply_test(solver, path, values, test)


def _apply_test(solver: Solver, path: str, values: Values, test: ex.TestExpr) -> Values:
    instances = {one for one in values if isinstance(one, v.InstanceValue)}
    is_union = len({one.type for one in instances}) > 1
    if test.kind in ("tag", "member"):
        return values - {one for one in instances if is_union and _fails(solver, path, one.type, test)}
    types = solver.evaluate(path, test.operands[0])
    if test.kind == "guard":
        types = unite([_read_guarded_types(solver, one, test.name) for one in types])
    if not types or any(isinstance(one, v.UnknownValue | v.TypeVariableValue) for one in types):
        # The test may select some classes of a union, so none of them is certain.
        return UNKNOWN if is_union and types and types <= UNKNOWNS else values
    if test.holds:
        return unite([_intersect(solver, one, types) for one in values]) or types
    # A type with an object literal in it is usually an intersection, which a value of the class may still fail.
    if any(isinstance(one, v.LiteralValue) for one in types):
        return values
    return values - {one for one in instances if _is_subtype(solver, one, types)}


def _read_guarded_types(solver: Solver, guard: v.AbstractValue, name: str) -> Values:
    if not isinstance(guard, v.FunctionValue):
        return UNKNOWN if isinstance(guard, v.UnknownValue) and name != ex.GUARDED_RECEIVER else NOTHING
    return solver.evaluate_all(guard.path, [one.expression for one in solver.scope(guard).bindings.get(name, ())])


def _is_structural(solver: Solver, expected: v.AbstractValue) -> bool:
    """Check for an interface or object type, which does not say which class a value has."""
    if isinstance(expected, v.InstanceValue):
        return "structural" in solver.scope(expected.type).flags
    return isinstance(expected, v.LiteralValue)


def _is_subtype(solver: Solver, instance: v.InstanceValue, types: Values) -> bool:
    ancestors = list_ancestors(solver, instance.type)
    return any(isinstance(one, v.InstanceValue) and one.type in ancestors for one in types)


def _intersect(solver: Solver, value: v.AbstractValue, types: Values) -> Values:
    if isinstance(value, v.UnknownValue):
        return only(value) if any(_is_structural(solver, one) for one in types) else types
    if not isinstance(value, v.InstanceValue) or _is_subtype(solver, value, types):
        return only(value)
    subtypes = [one for one in types if isinstance(one, v.InstanceValue) and _is_subtype(solver, one, only(value))]
    return frozenset(subtypes or [value for one in types if _may_conform(solver, value.type, one)])


def _may_conform(solver: Solver, cls: v.ClassValue, expected: v.AbstractValue) -> bool:
    """Check whether a class may have a type that it does not name as a base."""
    if isinstance(expected, v.InstanceValue):
        scope = solver.scope(expected.type)
        required = [name for name in scope.bindings if name.isidentifier() and ex.OPTIONAL + name not in scope.bindings]
        return "structural" in scope.flags and all(find_class_bindings(solver, cls, name, 0) for name in required)
    if isinstance(expected, v.ConstantValue | v.CollectionValue):
        return isinstance(expected, v.CollectionValue) and find_foreign_base(solver, cls) is not None
    return True


def _fails(solver: Solver, path: str, cls: v.ClassValue, test: ex.TestExpr) -> bool:
    """Check whether a class certainly fails a test such as `"name" in value` or `value.name === "tag"`."""
    sites = find_class_bindings(solver, cls, test.name, 0)
    if test.kind == "member":
        if test.holds:
            return not sites and find_foreign_base(solver, cls) is None
        return bool(sites) and not find_class_bindings(solver, cls, ex.OPTIONAL + test.name, 0)
    own = _read_tag(solver, *sites[0]) if len(sites) == 1 else ""
    expected = solver.form(path).expression(test.operands[0])
    if not own or not isinstance(expected, ex.ConstantExpr) or not isinstance(expected.value, str):
        return False
    return own.startswith(".") == expected.value.startswith(".") and (own == expected.value) != test.holds


def _read_tag(solver: Solver, path: str, binding: int) -> str:
    """Read a field's string or number, or its enum member as `.Name`. Return "" if it may have other values."""
    form = solver.form(path)
    value = get_assigned_expression(form, binding)
    if isinstance(value, ex.DeclaredExpr):
        value = form.expression(value.declared)
    if isinstance(value, ex.InstanceExpr):
        value = form.expression(value.type)
    if isinstance(value, ex.AttributeExpr):
        return "." + value.name
    return str(value.value) if isinstance(value, ex.ConstantExpr) and value.value is not None else ""


def _apply_call_order(form: Form, owner: int, index: int, use: ex.NameExpr, reaching: list[int]) -> list[int]:
    """Adjust the assignments that reach a read, using the order of calls. The variable belongs to the scope `owner`.

    A function sees the variable's values at each point where `owner` calls it, not only the final value. A value is
    dropped once a function has certainly replaced it.
    """
    bindings = form.scope(owner).bindings[use.name]
    if len(bindings) == 1 or form.scope(owner).namespace is not None:
        return reaching
    if replaced_at := max(_list_replacements(form, bindings, index, use), default=0):
        from_functions = {binding.expression for binding in bindings if binding.writer}
        return [one for one in reaching if one in from_functions or (use.scope == owner and one > replaced_at)]
    if form.scope(use.scope).parent != owner:
        return reaching
    calls = _list_calls(form, use.scope, owner)
    return reaching + [
        one for position, block in calls for one in find_reaching_bindings(form, bindings, position, block)
    ]


def _list_replacements(form: Form, bindings: Sequence[NameBinding], index: int, use: ex.NameExpr) -> Iterator[int]:
    """Yield the positions before a read, in its scope, at which a function has certainly assigned the variable."""
    for binding in bindings:
        if not binding.always_runs:
            continue
        if binding.writer == use.scope:
            places = [(binding.expression, 0)]
        elif form.scope(binding.writer).parent == use.scope and not form.scope(binding.writer).yields:
            places = list(_list_calls(form, binding.writer, use.scope))
        else:
            continue
        blocks = {0, *find_enclosing_blocks(form, use.block)}
        yield from (position for position, block in places if position < index and block in blocks)


def _list_calls(form: Form, function: int, caller: int) -> Iterator[tuple[int, int]]:
    """Yield the position and block of each call that the scope `caller` makes to a function by its bare name."""
    for index in form.list_uses(form.scope(function).name):
        name = form.expression(index)
        if isinstance(name, ex.NameExpr) and name.scope == caller:
            for position in form.list_consumers(index):
                call = form.expression(position)
                if isinstance(call, ex.CallExpr) and call.callee == index:
                    yield position, name.block
