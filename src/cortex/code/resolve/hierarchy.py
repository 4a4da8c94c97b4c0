"""Edges between types, and between a method and those that it overrides."""

from collections.abc import Iterator

from cortex.code.form import keys
from cortex.code.form.expressions import OPTIONAL, AttributeExpr, DefinitionExpr, SequenceExpr
from cortex.code.resolve.edges import CodeEdge, EdgeKind
from cortex.code.resolve.evaluate import classes
from cortex.code.resolve.evaluate.bindings import get_assigned_expression
from cortex.code.resolve.evaluate.call_sites import Definition, is_constructor, list_declaring_classes
from cortex.code.resolve.evaluate.members import find_foreign_base
from cortex.code.resolve.evaluate.overloads import list_parameter_types
from cortex.code.resolve.evaluate.rust.impls import describe_block, list_block_functions
from cortex.code.resolve.evaluate.solver import Solver, reuse_results, structure_query
from cortex.code.resolve.evaluate.values import (
    AbstractValue,
    ClassValue,
    FunctionValue,
    InstanceValue,
    OutsideValue,
    SuperValue,
)


def find_base_edges(solver: Solver, cls: Definition) -> Iterator[CodeEdge]:
    if isinstance(cls, ClassValue):
        for base in classes.list_bases(solver, cls):
            yield from _link(solver, cls, base, "inherit")
        ancestors = [one for one in classes.list_ancestors(solver, cls) if isinstance(one, ClassValue)]
        for name in sorted({name for one in ancestors for name in _list_required_names(solver, one)}):
            for interface in _list_interfaces(solver, cls, name):
                yield from _link(solver, cls, interface, "inherit")


def find_subclass_edges(solver: Solver, cls: Definition) -> Iterator[CodeEdge]:
    if isinstance(cls, ClassValue):
        for subclass in (*classes.list_subclasses(solver, cls), *_list_implementations(solver, cls)):
            yield from _link(solver, subclass, cls, "inherit")


def find_override_edges(solver: Solver, method: Definition) -> Iterator[CodeEdge]:
    for overridden in list_overridden(solver, method):
        yield from _link(solver, method, overridden, "override")
    if trait := find_outside_trait(solver, method):
        yield from _link(solver, method, OutsideValue(f"{trait}.{solver.scope(method).name}"), "override")


def find_outside_trait(solver: Solver, method: Definition) -> str:
    """Find the name of the trait that a Rust function implements, if the tree does not define that trait."""
    scope = solver.scope(method)
    if "override" not in scope.flags or solver.rules(method.path).family != "rust":
        return ""
    block = describe_block(solver, method.path, scope.parent or 0)
    return "" if block.trait else block.trait_name


def find_overrider_edges(solver: Solver, method: Definition) -> Iterator[CodeEdge]:
    for overrider in list_overriders(solver, method):
        yield from _link(solver, overrider, method, "override")


def _link(solver: Solver, source: Definition, target: AbstractValue, kind: EdgeKind) -> Iterator[CodeEdge]:
    unit = solver.unit_id(source.path, source.scope)
    line = solver.form(unit.path).unit(unit.ordinal).line
    if isinstance(target, Definition):
        yield CodeEdge(unit, solver.unit_id(target.path, target.scope), line, "certain", kind)
    elif isinstance(target, OutsideValue):
        yield CodeEdge(unit, None, line, "outside", kind, target.name)
    else:
        yield CodeEdge(unit, None, line, "possible", kind, "?")


@structure_query
def list_overridden(solver: Solver, method: Definition) -> tuple[FunctionValue, ...]:
    """List the methods of bases and interfaces that a method overrides."""
    name = solver.scope(method).name
    if implemented := [one for one, other in _pair_detached(solver, method) if other == method]:
        return tuple(implemented)
    return tuple(
        other
        for cls in list_declaring_classes(solver, method)
        for base in (*classes.list_ancestors(solver, cls)[1:], *_list_interfaces(solver, cls, name))
        if isinstance(base, ClassValue)
        for other in _list_counterparts(solver, base, method)
    )


@structure_query
def list_overriders(solver: Solver, method: Definition) -> tuple[FunctionValue, ...]:
    """List the methods of subclasses and implementations that override a method."""
    return tuple(
        other
        for cls in list_declaring_classes(solver, method)
        for subtype in (
            *classes.list_subclasses_defining(solver, cls, solver.scope(method).name),
            *_list_implementations(solver, cls),
        )
        for other in _list_counterparts(solver, subtype, method)
    ) + tuple(other for one, other in _pair_detached(solver, method) if one == method)


def _pair_detached(solver: Solver, method: Definition) -> Iterator[tuple[FunctionValue, FunctionValue]]:
    """Pair the Rust trait methods of a name with their implementations for types that the tree does not define."""
    name = solver.scope(method).name
    for function in (
        list_block_functions(solver, name, method.path) if solver.rules(method.path).family == "rust" else ()
    ):
        path, binding = function.binding
        definition = get_assigned_expression(solver.form(path), binding)
        if (
            function.block.trait
            and function.block.kind not in ("trait", "class")
            and isinstance(definition, DefinitionExpr)
        ):
            for declared in _list_methods(solver, function.block.trait, name):
                yield declared, FunctionValue(path, definition.scope)


def may_dispatch(solver: Solver, called: FunctionValue, method: Definition) -> bool:
    """Check whether a call of the method `called` may run `method`, because the receiver may be of a subtype."""
    receiver = called.receiver
    if solver.scope(called).name != solver.scope(method).name or _is_bound_early(solver, called):
        return False
    if isinstance(receiver, InstanceValue) and receiver.origin != "constructed":
        receiver = receiver.type
    elif not isinstance(receiver, ClassValue) or "class_method" not in solver.scope(called).flags:
        return False
    return (
        _has_same_shape(solver, called, method)
        and not is_constructor(solver, method)
        and _is_reached_through(solver, method, receiver)
    )


def _is_bound_early(solver: Solver, called: FunctionValue) -> bool:
    return solver.rules(called.path).has_closed_classes and not {"static", "private"}.isdisjoint(
        solver.scope(called).flags
    )


def is_accidental_match(solver: Solver, called: FunctionValue, method: Definition) -> bool:
    """Check whether a class fits the receiver's interface only by having its one method, while others declare it."""
    if not isinstance(called.receiver, InstanceValue):
        return False
    interface = called.receiver.type
    if "structural" not in solver.scope(interface).flags or len(_list_method_names(solver, interface)) > 1:
        return False
    return bool(classes.list_subclasses(solver, interface)) and not any(
        classes.list_common_descendants(solver, cls, interface) for cls in list_declaring_classes(solver, method)
    )


def may_replace_member(solver: Solver, path: str, access: AttributeExpr, method: Definition) -> bool:
    """Check whether an access may reach `method` although it resolves to another member. Dynamic languages allow this.

    A subclass may replace a field with a property, or change which base `super` resolves to.
    """
    if solver.rules(path).static_types or not (declaring := list_declaring_classes(solver, method)):
        return False
    owners = solver.evaluate(path, access.owner)
    instances = [one for one in owners if isinstance(one, InstanceValue) and one.origin != "constructed"]
    return any(_is_reached_through(solver, method, one.type) for one in instances) or any(
        _may_follow(solver, one.type, declaring[0], access.name) for one in owners if isinstance(one, SuperValue)
    )


def _may_follow(solver: Solver, first: ClassValue, second: ClassValue, name: str) -> bool:
    own = set(classes.find_own_bindings(solver, second, name))
    for subclass in classes.list_common_descendants(solver, second, first):
        order = classes.list_ancestors(solver, subclass)
        if subclass != second and not own.isdisjoint(
            classes.find_class_bindings(solver, subclass, name, order.index(first) + 1)
        ):
            return True
    return False


def _is_reached_through(solver: Solver, method: Definition, declared: ClassValue) -> bool:
    return bool(_list_subtypes_with_method(solver, method, declared))


@structure_query
def _list_subtypes_with_method(solver: Solver, method: Definition, declared: ClassValue) -> tuple[ClassValue, ...]:
    """List the subtypes of `declared` that have a method, either as their own or from a mixin."""
    joining: list[ClassValue] = []
    for cls in list_declaring_classes(solver, method):
        if declared in classes.list_ancestors(solver, cls)[1:] or declared in _list_satisfied_interfaces(
            solver, method
        ):
            joining.append(cls)
        elif cls not in classes.list_ancestors(solver, declared):
            heirs = classes.list_common_descendants(solver, cls, declared)
            joining += [heir for heir in heirs if _has_inherited_member(solver, heir, cls, solver.scope(method).name)]
    return tuple(joining)


def _has_inherited_member(solver: Solver, subclass: ClassValue, base: ClassValue, name: str) -> bool:
    inherited = classes.find_class_bindings(solver, base, name, 0)
    return set(inherited) <= set(classes.find_class_bindings(solver, subclass, name, 0))


@structure_query
def _list_satisfied_interfaces(solver: Solver, method: Definition) -> tuple[ClassValue, ...]:
    """List the structural interfaces that a class satisfies by having this method."""
    name = solver.scope(method).name
    if not solver.files_mentioning(keys.REQUIREMENT + name, method.path):
        return ()
    interfaces = dict.fromkeys(
        interface
        for cls in list_declaring_classes(solver, method)
        for heir in (cls, *classes.list_descendants(solver, cls))
        if _has_inherited_member(solver, heir, cls, name)
        for base in _list_interfaces(solver, heir, name)
        for interface in (base, *classes.list_descendants(solver, base))
        if _may_hold(solver, interface, heir)
    )
    return tuple(interfaces)


def _may_hold(solver: Solver, holder: ClassValue, cls: ClassValue) -> bool:
    """Check whether a subtype of an interface that `cls` implements may forward the interface's methods to a `cls`."""
    if "structural" in solver.scope(holder).flags:
        return _is_implementation(solver, cls, holder)
    # A Go struct can embed an interface. Elsewhere, a class that implements an interface has its own methods.
    return solver.rules(holder.path).static_types


def _has_same_shape(solver: Solver, one: Definition, other: Definition) -> bool:
    first = solver.scope(one)
    second = solver.scope(other)
    if ("setter" in first.flags) != ("setter" in second.flags):
        return False
    rules = solver.rules(one.path)
    if rules.checks_argument_count and not rules.overloads:
        return _describe_signature(solver, one) == _describe_signature(solver, other)
    return not (rules.overloads and rules.inherits_overloads) or _has_same_types(
        solver, FunctionValue(one.path, one.scope), FunctionValue(other.path, other.scope)
    )


@reuse_results
def _has_same_types(solver: Solver, one: FunctionValue, other: FunctionValue) -> bool:
    return classes.has_same_parameters(list_parameter_types(solver, one), list_parameter_types(solver, other))


def _describe_signature(solver: Solver, method: Definition) -> tuple[int, int]:
    """Count a method's parameters and results."""
    scope = solver.scope(method)
    result = solver.form(method.path).expression(scope.declared_result)
    results = len(result.items) if isinstance(result, SequenceExpr) and result.items else 1
    return sum(one.kind != "receiver" for one in scope.parameters), results


def _list_counterparts(solver: Solver, cls: ClassValue, method: Definition) -> list[FunctionValue]:
    return [
        one for one in _list_methods(solver, cls, solver.scope(method).name) if _has_same_shape(solver, one, method)
    ]


def _list_methods(solver: Solver, cls: ClassValue, name: str) -> list[FunctionValue]:
    methods = []
    for part in classes.list_parts(solver, cls):
        form = solver.form(part.path)
        for index in form.list_by_key(keys.DEFINITION + name) if name in solver.scope(part).bindings else ():
            definition = form.expression(index)
            if (
                isinstance(definition, DefinitionExpr)
                and (scope := form.scope(definition.scope)).parent == part.scope
                and scope.kind == "function"
            ):
                methods.append(FunctionValue(part.path, definition.scope))
    return methods


@structure_query
def _list_method_names(solver: Solver, cls: ClassValue) -> tuple[str, ...]:
    names = {
        name
        for ancestor in classes.list_ancestors(solver, cls)
        if isinstance(ancestor, ClassValue)
        for part in classes.list_parts(solver, ancestor)
        for name in solver.scope(part).bindings
        if _list_methods(solver, ancestor, name)
    }
    return tuple(sorted(names))


@structure_query
def _list_required_names(solver: Solver, cls: ClassValue) -> tuple[str, ...]:
    """List the names of a class's own methods that some structural interface also declares."""
    return tuple(
        name
        for part in classes.list_parts(solver, cls)
        for name in solver.scope(part).bindings
        if solver.files_mentioning(keys.REQUIREMENT + name, cls.path) and _list_methods(solver, cls, name)
    )


def _list_classes_with(solver: Solver, key: str, path: str) -> list[ClassValue]:
    methods = [FunctionValue(one.path, one.scope) for one in classes.find_scopes_by_key(solver, key, path)]
    return sorted({cls for method in methods for cls in list_declaring_classes(solver, method)})


def _is_implementation(solver: Solver, cls: ClassValue, interface: ClassValue) -> bool:
    return "structural" not in solver.scope(cls).flags and all(
        classes.find_class_bindings(solver, cls, name, 0)
        for name in _list_needed_names(solver, interface, find_foreign_base(solver, cls) is None)
    )


@structure_query
def _list_needed_names(solver: Solver, interface: ClassValue, with_fields: bool) -> tuple[str, ...]:
    """List the members that a class needs to implement an interface. A library base may supply any field."""
    if not solver.rules(interface.path).is_type_checked(interface.path):
        return _list_method_names(solver, interface)
    scopes = [solver.scope(one) for one in classes.list_ancestors(solver, interface) if isinstance(one, ClassValue)]
    members = {
        name for scope in scopes for name, bindings in scope.bindings.items() if bindings[0].visibility == "scope"
    }
    names = members if with_fields else _list_method_names(solver, interface)
    return tuple(sorted(name for name in names if name.isidentifier() and OPTIONAL + name not in members))


def _list_interfaces(solver: Solver, cls: ClassValue, name: str) -> list[ClassValue]:
    return [
        one
        for one in _list_classes_with(solver, keys.REQUIREMENT + name, cls.path)
        if _is_implementation(solver, cls, one)
    ]


@structure_query
def _list_implementations(solver: Solver, interface: ClassValue) -> tuple[ClassValue, ...]:
    if "structural" not in solver.scope(interface).flags or not (names := _list_method_names(solver, interface)):
        return ()
    rarest = min(names, key=lambda name: len(solver.files_mentioning(keys.DEFINITION + name, interface.path)))
    defining = _list_classes_with(solver, keys.DEFINITION + rarest, interface.path)
    candidates = {one for cls in defining for one in (cls, *classes.list_descendants(solver, cls))}
    return tuple(cls for cls in sorted(candidates) if _is_implementation(solver, cls, interface))
