"""Lookup of `owner.name`. The result may contain bindings, which `functions.read_bindings` evaluates."""

import re

from cortex.code.form import expressions as ex
from cortex.code.form import keys
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.bindings import get_assigned_expression, get_definition_flags
from cortex.code.resolve.evaluate.classes import (
    find_class_bindings,
    find_owners,
    find_scopes_by_key,
    list_ancestors,
    list_few_descendants,
    list_types,
)
from cortex.code.resolve.evaluate.foreign import may_hold_own_type
from cortex.code.resolve.evaluate.generics import specialise
from cortex.code.resolve.evaluate.modules import find_module_member, find_namespace_member
from cortex.code.resolve.evaluate.solver import Site, Solver, structure_query, value_query
from cortex.code.resolve.evaluate.values import NOTHING, UNKNOWN, Values, only, unite

_NAME_SEPARATOR = re.compile(r"[.:/\\]")

_Object = v.ClassValue | v.InstanceValue | v.SuperValue


def find_members(solver: Solver, owners: Values, name: str, path: str) -> Values:
    if owners <= v.UNKNOWNS:
        return owners
    return unite([_find_member(solver, one, name, path) for owner in owners for one in _expand_type(solver, owner)])


def find_defined_member(solver: Solver, owner: v.AbstractValue, name: str, path: str) -> Values:
    match owner:
        case v.ModuleValue() | v.ScopeValue():
            return find_module_member(solver, owner, name)
        case v.NamespaceValue():
            return find_namespace_member(solver, owner.name, name, path)
        case v.ClassValue() | v.InstanceValue() | v.SuperValue():
            sites = find_class_bindings(solver, _get_class(owner), name, int(isinstance(owner, v.SuperValue)))
            return frozenset([v.BindingValue(*site, owner) for site in sites]) or _find_forwarded(solver, owner, name)
        case v.TypeVariableValue():
            bounds = [one for one in solver.evaluate(owner.path, owner.bound) if isinstance(one, v.InstanceValue)]
            return unite([find_defined_member(solver, one, name, path) for one in bounds])
    return NOTHING


def _find_forwarded(solver: Solver, owner: _Object, name: str) -> Values:
    cls = _get_class(owner)
    forwards = find_class_bindings(solver, cls, ex.FORWARD, 0) if solver.rules(cls.path).overloads else ()
    return frozenset(
        v.BindingValue(*site, target)
        for forward in forwards
        for target in specialise(solver, solver.evaluate(*forward), owner, {})
        if isinstance(target, v.InstanceValue)
        for site in find_class_bindings(solver, target.type, name, 0)
    )


def _expand_type(solver: Solver, owner: v.AbstractValue) -> Values | list[v.AbstractValue]:
    if isinstance(owner, v.TypeVariableValue):
        return solver.evaluate(owner.path, owner.bound)
    return list_types(owner.instances) if isinstance(owner, v.AliasValue) else [owner]


def _get_class(owner: _Object) -> v.ClassValue:
    return owner if isinstance(owner, v.ClassValue) else owner.type


def _find_member(solver: Solver, owner: v.AbstractValue, name: str, path: str) -> Values:
    match owner:
        case v.InstanceValue() | v.ClassValue() | v.SuperValue():
            return _find_object_member(solver, owner, name, path)
        case v.UnknownValue():
            return only(owner)
        case v.FunctionValue() | v.SignatureValue() if name in solver.rules(path).invoking_methods:
            return only(owner)
        case v.OutsideValue():
            return _find_outside_member(solver, owner, owner.name, name, path)
        case v.ConstantValue() | v.LiteralValue() | v.CollectionValue() | v.TupleValue():
            return _find_builtin_member(solver, owner, name, path)
        case v.NamespaceValue():
            return find_defined_member(solver, owner, name, path) or only(
                v.OutsideValue(keys.join_names(owner.name, name))
            )
        case v.FunctionValue():
            return frozenset(v.BindingValue(*site) for site in _find_stores(solver, owner, name, path)) or UNKNOWN
    return find_defined_member(solver, owner, name, path) or _name_missing_member(owner, name)


def _name_missing_member(owner: v.AbstractValue, name: str) -> Values:
    """Treat a missing member as external if the module is only a folder. An external package may have the same name."""
    if isinstance(owner, v.ModuleValue) and not owner.rules.module_files(owner.module):
        return only(v.OutsideValue(owner.module.replace("/", ".").lstrip(".") + name))
    return UNKNOWN


def _find_builtin_member(
    solver: Solver, owner: v.ConstantValue | v.LiteralValue | v.CollectionValue | v.TupleValue, name: str, path: str
) -> Values:
    rules = solver.rules(path)
    if owner == v.NULL:
        return NOTHING
    is_undescribed = rules.library_types and keys.get_last_word(owner.type) not in rules.library_types
    may_wrap = is_undescribed and not rules.tracks_outside_types
    if may_wrap and isinstance(owner, v.CollectionValue) and owner.elements <= v.UNKNOWNS:
        # An external generic type that no library table describes may return or wrap one of its type arguments.
        return UNKNOWN
    if (
        rules.items_are_attributes
        and isinstance(owner, v.LiteralValue)
        and isinstance(solver.form(owner.path).expression(owner.expression), ex.MappingExpr)
    ):
        return _find_property(solver, owner, name, path) or UNKNOWN
    return _find_outside_member(solver, owner, rules.literal_type_name(owner.type), name, path)


@value_query
def _find_property(solver: Solver, literal: v.LiteralValue, name: str, path: str) -> Values:
    """Find a member of an object literal. Computed keys are ignored, because they would match every member."""
    form = solver.form(literal.path)
    mapping = form.expression(literal.expression)
    assert isinstance(mapping, ex.MappingExpr)
    stored = frozenset(v.BindingValue(*site) for site in _find_stores(solver, literal, name, path))
    inherited = NOTHING
    for key, value in reversed(mapping.pairs):
        if key is None and not stored:
            inherited |= find_members(solver, solver.evaluate(literal.path, value), name, path)
        elif key and isinstance(constant := form.expression(key), ex.ConstantExpr) and constant.value == name:
            return stored | inherited | solver.evaluate(literal.path, value)
    return stored | inherited


def _find_outside_member(solver: Solver, owner: v.AbstractValue, type_name: str, name: str, path: str) -> Values:
    """Find a member of an external type, preferring extensions defined in the tree."""
    if solver.rules(path).static_types:
        extensions = [
            v.BindingValue(part.path, binding.expression, owner)
            for part in find_scopes_by_key(solver, keys.EXTENSION + _NAME_SEPARATOR.split(type_name)[-1], path)
            for binding in solver.scope(part).bindings.get(name, ())
            if not find_owners(solver, part.path, part.scope)
        ]
        if extensions:
            return frozenset(extensions)
    parts = type_name.split(".")
    rules = solver.rules(path)
    holds_own_type = rules.tracks_outside_types and may_hold_own_type(only(owner))
    # Limit the length, because a loop such as `node = node.parent` would create ever longer names.
    if len(parts) >= rules.outside_name_parts_max or name in parts[2:]:
        return only(v.FOREIGN) if rules.tracks_outside_types and not holds_own_type else UNKNOWN
    return only(v.OutsideValue(f"{type_name}.{name}", holds_own_type))


def _find_object_member(solver: Solver, owner: _Object, name: str, path: str) -> Values:
    cls = _get_class(owner)
    sites = find_class_bindings(solver, cls, name, int(isinstance(owner, v.SuperValue)))
    is_open = not solver.rules(path).static_types and not isinstance(owner, v.SuperValue)
    if is_open and all(_is_null_assignment(solver, site) for site in sites):
        sites += _find_stores(solver, cls, name, path) or _find_in_subclasses(
            solver, owner, name, is_declared=bool(sites)
        )
    if sites:
        return frozenset([v.BindingValue(*site, owner) for site in _choose_by_receiver(solver, owner, sites)])
    if forwarded := _find_forwarded(solver, owner, name):
        return forwarded
    if name in solver.rules(path).own_class_names:
        return only(cls)
    base = find_foreign_base(solver, cls)
    return _find_outside_member(solver, owner, base.name, name, path) if isinstance(base, v.OutsideValue) else UNKNOWN


def _choose_by_receiver(solver: Solver, owner: _Object, sites: tuple[Site, ...]) -> tuple[Site, ...]:
    """Choose between a class method and an instance method with the same name, as in Ruby and JavaScript."""
    if len(sites) < 2 or isinstance(owner, v.SuperValue) or solver.rules(sites[0][0]).overloads:
        return sites
    of_class = tuple(site for site in sites if "class_method" in get_definition_flags(solver.form(site[0]), site[1]))
    of_instance = tuple(site for site in sites if site not in of_class)
    return (of_class if isinstance(owner, v.ClassValue) else of_instance) or sites


def find_foreign_base(solver: Solver, cls: v.ClassValue) -> v.AbstractValue | None:
    return next((one for one in list_ancestors(solver, cls) if not isinstance(one, v.ClassValue)), None)


def _is_null_assignment(solver: Solver, binding: Site) -> bool:
    value = get_assigned_expression(solver.form(binding[0]), binding[1])
    return isinstance(value, ex.ConstantExpr) and value.type == "null"


def _find_stores(
    solver: Solver, owner: v.ClassValue | v.LiteralValue | v.FunctionValue, name: str, asking_path: str
) -> tuple[Site, ...]:
    """Find assignments to `owner.name` from outside the owner, in the owner's file or in `asking_path`."""
    sites = []
    for path in sorted({owner.path, asking_path}):
        for index in solver.form(path).list_by_key(keys.STORE + name):
            store = solver.form(path).expression(index)
            assert isinstance(store, ex.StoreExpr)
            if owner in [
                one.type if isinstance(one, v.InstanceValue) else one for one in solver.evaluate(path, store.owner)
            ]:
                sites.append((path, index))
    return tuple(sites)


def _find_in_subclasses(solver: Solver, owner: _Object, name: str, *, is_declared: bool) -> tuple[Site, ...]:
    """Find a member that a base class uses but only its subclasses define."""
    if not isinstance(owner, v.InstanceValue) or owner.origin != "receiver":
        return ()
    if not is_declared and find_foreign_base(solver, owner.type) is not None:
        return ()
    return _list_subclass_bindings(solver, owner.type, name)


@structure_query
def _list_subclass_bindings(solver: Solver, cls: v.ClassValue, name: str) -> tuple[Site, ...]:
    descendants = list_few_descendants(solver, cls) or ()
    return tuple(sorted({site for one in descendants for site in find_class_bindings(solver, one, name, 0)}))
