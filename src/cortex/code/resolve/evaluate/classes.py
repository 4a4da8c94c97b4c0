"""The class hierarchy: the parts of a class, its bases and subclasses, and where it defines a member."""

from collections.abc import Iterator

from cortex.code.form import expressions as ex
from cortex.code.form import keys
from cortex.code.resolve.evaluate.bindings import find_final_bindings, get_assigned_expression, get_definition_flags
from cortex.code.resolve.evaluate.modules import list_aliases
from cortex.code.resolve.evaluate.solver import Site, Solver, structure_query
from cortex.code.resolve.evaluate.values import (
    ANYTHING,
    CONTAINERS,
    AbstractValue,
    AliasValue,
    ClassValue,
    ConstantValue,
    InstanceValue,
    OutsideValue,
    ScopeValue,
    TypeVariableValue,
    Values,
)

ANCESTORS_MAX = 100
FEW_DESCENDANTS_MAX = 30


def list_types(values: Values) -> list[AbstractValue]:
    """Convert types and instances to a sorted list of classes, external types and unknowns."""
    types: set[AbstractValue] = set()
    for value in values:
        for one in value.instances if isinstance(value, AliasValue) else [value]:
            if isinstance(one, InstanceValue):
                types.add(one.type)
            elif isinstance(one, CONTAINERS):
                types.add(OutsideValue(one.type))
            elif isinstance(one, OutsideValue):
                types.add(OutsideValue(one.name))
            else:
                types.add(one if isinstance(one, ClassValue) else ANYTHING)
    return sorted(types, key=repr) if len(types) > 1 else list(types)


def find_scopes_by_key(solver: Solver, key: str, asking_path: str) -> Iterator[ScopeValue]:
    return _find_scopes(solver, solver.find_sites(key, asking_path))


def _find_extensions(solver: Solver, name: str, type_path: str) -> Iterator[ScopeValue]:
    key = keys.EXTENSION + name
    rules = solver.rules(type_path)
    files = [path for path in solver.files_mentioning(key, type_path) if rules.may_extend(path, type_path)]
    return _find_scopes(solver, solver.find_sites_in(files, key))


def _find_scopes(solver: Solver, sites: Iterator[Site]) -> Iterator[ScopeValue]:
    for path, index in sites:
        definition = get_assigned_expression(solver.form(path), index)
        if isinstance(definition, ex.DefinitionExpr):
            yield ScopeValue(path, definition.scope)


def _list_partial_definitions(solver: Solver, part: ScopeValue) -> list[ScopeValue]:
    scope = solver.scope(part)
    if "partial" not in scope.flags:
        return [part]
    parts = find_scopes_by_key(solver, keys.DEFINITION + scope.name, part.path)
    return [one for one in parts if _describe_part(solver, one) == _describe_part(solver, part)] or [part]


def _describe_part(solver: Solver, part: ScopeValue) -> tuple[str, int, bool]:
    scope = solver.scope(part)
    return solver.form(part.path).unit(scope.unit).qualified_name, scope.type_parameters, "partial" in scope.flags


@structure_query
def find_owners(solver: Solver, path: str, scope_index: int) -> tuple[ClassValue, ...]:
    """Find the classes that a scope is a part of. A partial class is represented by its first part."""
    scope = solver.form(path).scope(scope_index)
    if scope.kind == "class":
        first = _list_partial_definitions(solver, ScopeValue(path, scope_index))[0]
        return (ClassValue(first.path, first.scope),)
    return tuple(one for one in list_types(solver.evaluate(path, scope.extends)) if isinstance(one, ClassValue))


@structure_query
def list_parts(solver: Solver, cls: ClassValue) -> tuple[ScopeValue, ...]:
    """List the scopes that define a class's members: its bodies and its extensions."""
    rules = solver.rules(cls.path)
    name = solver.scope(cls).name
    names = list_aliases(solver, cls.path, name) if rules.extends_aliases else (name,) * rules.has_extensions
    extensions = [one for alias in names for one in _find_extensions(solver, alias, cls.path)]
    return (
        *_list_partial_definitions(solver, ScopeValue(cls.path, cls.scope)),
        *[one for one in extensions if cls in find_owners(solver, one.path, one.scope)],
    )


@structure_query
def list_bases(solver: Solver, cls: ClassValue) -> tuple[AbstractValue, ...]:
    """List a class's direct bases: classes, external types, and an unknown value for unresolved ones."""
    bases = [
        base
        for part in list_parts(solver, cls)
        for expression in solver.scope(part).bases
        for base in list_types(solver.evaluate(part.path, expression))
    ]
    return tuple(dict.fromkeys(base for base in bases if base != cls))


@structure_query
def list_ancestors(solver: Solver, cls: ClassValue) -> tuple[AbstractValue, ...]:
    """List a class and all its bases in method resolution order. If C3 linearization fails, the first base wins."""
    vague = solver.rules(cls.path).vague_types
    bases = [base for base in list_bases(solver, cls) if not (isinstance(base, OutsideValue) and base.name in vague)]
    lines = [list(list_ancestors(solver, base)) if isinstance(base, ClassValue) else [base] for base in bases]
    order: list[AbstractValue] = [cls]
    if len(lines) == 1:
        order += [one for one in lines[0] if one != cls]
    elif solver.rules(cls.path).nearest_base_wins:
        inherited = {one for line in lines for one in line}
        for ancestor in order:
            if isinstance(ancestor, ClassValue):
                order.extend([one for one in list_bases(solver, ancestor) if one in inherited and one not in order])
    else:
        lines.append(bases)
        while lines := [rest for line in lines if (rest := [one for one in line if one != order[-1]])]:
            tails = {one for line in lines for one in line[1:]}
            order.append(next((line[0] for line in lines if line[0] not in tails), lines[0][0]))
    return tuple(order) if len(order) <= ANCESTORS_MAX else (*order[:ANCESTORS_MAX], ANYTHING)


@structure_query
def list_subclasses(solver: Solver, cls: ClassValue) -> tuple[ClassValue, ...]:
    candidates = {
        owner
        for name in list_aliases(solver, cls.path, solver.scope(cls).name)
        for part in find_scopes_by_key(solver, keys.BASE + name, cls.path)
        for owner in find_owners(solver, part.path, part.scope)
    }
    return tuple(one for one in sorted(candidates) if cls in list_bases(solver, one))


@structure_query
def list_descendants(solver: Solver, cls: ClassValue) -> tuple[ClassValue, ...]:
    return tuple(_walk_family(solver, cls))[1:]


def _walk_family(solver: Solver, cls: ClassValue) -> Iterator[ClassValue]:
    family = [cls]
    seen = {cls}
    for member in family:
        yield member
        fresh = [one for one in list_subclasses(solver, member) if one not in seen]
        seen.update(fresh)
        family.extend(fresh)


@structure_query
def list_common_descendants(solver: Solver, first: ClassValue, second: ClassValue) -> tuple[ClassValue, ...]:
    """List the classes that are, or derive from, both classes. Only the smaller hierarchy is read completely."""
    family = _list_small_family(solver, first) or _list_small_family(solver, second)
    if not family:
        pairs = zip(_walk_family(solver, first), _walk_family(solver, second), strict=False)
        family = tuple(dict.fromkeys(one for pair in pairs for one in pair))
    return tuple(one for one in family if {first, second} <= set(list_ancestors(solver, one)))


def list_few_descendants(solver: Solver, cls: ClassValue) -> tuple[ClassValue, ...] | None:
    """List the subclasses at any depth, or return None if there are more than `FEW_DESCENDANTS_MAX`."""
    family = _list_small_family(solver, cls)
    return family[1:] if family else None


@structure_query
def _list_small_family(solver: Solver, cls: ClassValue) -> tuple[ClassValue, ...]:
    family = [cls]
    for member in family:
        files = solver.files_mentioning(keys.BASE + solver.scope(member).name, member.path)
        if len(family) + len(files) > FEW_DESCENDANTS_MAX:
            return ()
        family.extend([one for one in list_subclasses(solver, member) if one not in family])
    return tuple(family)


def list_subclasses_defining(solver: Solver, cls: ClassValue, name: str) -> tuple[ClassValue, ...]:
    """List the subclasses that may define a method. A large hierarchy is searched by the method's name."""
    if (few := list_few_descendants(solver, cls)) is not None:
        return few
    methods = find_scopes_by_key(solver, keys.DEFINITION + name, cls.path)
    owners = {owner for one in methods for owner in find_owners(solver, one.path, solver.scope(one).parent or 0)}
    return tuple(one for one in sorted(owners) if cls in list_ancestors(solver, one)[1:])


def find_own_bindings(solver: Solver, cls: ClassValue, name: str) -> list[Site]:
    """Find where a class itself binds a name, or where its methods assign it on the receiver."""
    sites: list[Site] = []
    overloads = solver.rules(cls.path).overloads
    for part in list_parts(solver, cls):
        form = solver.form(part.path)
        scope = solver.scope(part)
        if name in scope.bindings:
            sites += [(part.path, index) for index in find_final_bindings(form, scope, name, overloads=overloads)]
        if name in scope.stores and not solver.rules(cls.path).static_types:
            sites += [(part.path, index) for index in scope.stores[name]]
    if len(sites) < 2:
        return sites
    return [site for site in sites if "declaration" not in get_definition_flags(solver.form(site[0]), site[1])] or sites


@structure_query
def find_class_bindings(solver: Solver, cls: ClassValue, name: str, skip: int) -> tuple[Site, ...]:
    """Find a name's bindings in the first ancestor that has any, after skipping `skip` ancestors.

    Later ancestors add their overloads. If earlier ones only assign the name, later ones also add its declaration.
    """
    bindings: list[Site] = []
    rules = solver.rules(cls.path)
    for ancestor in list_ancestors(solver, cls)[skip:]:
        sites = find_own_bindings(solver, ancestor, name) if isinstance(ancestor, ClassValue) else []
        if rules.overloads and rules.inherits_overloads and name not in rules.constructors:
            hidden = [_describe_overload(solver, site) for site in bindings] if sites else []
            bindings += [
                site
                for site in sites
                if not any(_is_hiding_overload(one, _describe_overload(solver, site)) for one in hidden)
            ]
            continue
        declared = [site for site in sites if isinstance(solver.form(site[0]).expression(site[1]), ex.AssignExpr)]
        bindings += declared if bindings else sites
        if declared:
            break
    return tuple(bindings)


def _is_hiding_overload(own: list[Values] | None, inherited: list[Values] | None) -> bool:
    if own is None or inherited is None:
        return own == inherited
    return has_same_parameters(own, inherited)


def has_same_parameters(first: list[Values], second: list[Values]) -> bool:
    """Check whether two methods have the same parameter types. A type parameter matches any type."""
    return len(first) == len(second) and all(
        _erase(one) == _erase(other) or any(isinstance(value, TypeVariableValue) for value in one | other)
        for one, other in zip(first, second, strict=True)
    )


def _erase(declared: Values) -> list[AbstractValue | str]:
    """Strip type arguments and packages from types. Case is ignored, because Kotlin's `Int` is Java's `int`."""
    types = list_types(frozenset(OutsideValue(one.type) if isinstance(one, ConstantValue) else one for one in declared))
    return [keys.get_last_word(one.name).lower() if isinstance(one, OutsideValue) else one for one in types]


def _describe_overload(solver: Solver, binding: Site) -> list[Values] | None:
    path, index = binding
    value = get_assigned_expression(solver.form(path), index)
    if not isinstance(value, ex.DefinitionExpr):
        return None
    return [solver.evaluate(path, parameter.declared) for parameter in solver.form(path).scope(value.scope).parameters]
