"""Inference and substitution of Rust's type parameters and associated types."""

from collections.abc import Callable

from cortex.code.form import expressions as ex
from cortex.code.languages.typed import rust_library as library
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.classes import find_class_bindings, list_ancestors, list_parts
from cortex.code.resolve.evaluate.functions import find_own_result
from cortex.code.resolve.evaluate.rust import types as t
from cortex.code.resolve.evaluate.solver import Site, Solver, value_query
from cortex.code.resolve.evaluate.values import NOTHING, TYPE_DEPTH_MAX, UNKNOWN, Values, only, unite

# The families of library types whose first argument is the type of their elements.
_SEQUENCES = frozenset({"Option", "Result", "List", "Set", "Iter", "Range"})


class Substitution:
    """The types that are known for the type parameters of one member or call. `own` is the type of `Self`."""

    def __init__(self, solver: Solver, own: Values = NOTHING) -> None:
        self.solver = solver
        self.own = own
        self.types: dict[tuple[str, int, int], Values] = {}
        self.find_default: Callable[[v.TypeVariableValue], Values] = lambda _: UNKNOWN

    def add(self, key: tuple[str, int, int], actual: Values) -> None:
        self.types[key] = t.merge(self.types.get(key, NOTHING) | actual)

    def add_owner(self, path: str, scope_index: int) -> None:
        """Infer the type parameters of the type or `impl` block that declares a member."""
        scope = self.solver.form(path).scope(scope_index)
        if scope.type_parameters and scope.extends:
            self.unify(self.solver.evaluate(path, scope.extends), self.own)
        for one in self.own if scope.type_parameters and not scope.extends else ():
            if isinstance(one, v.InstanceValue) and one.type == v.ClassValue(path, scope_index):
                for position, argument in enumerate(one.arguments):
                    self.add((path, scope_index, position), argument)

    def unify(self, declared: Values, actual: Values, depth: int = 0) -> None:
        for one in declared if depth < TYPE_DEPTH_MAX and actual else ():
            if isinstance(one, v.TypeVariableValue):
                self.add((one.path, one.scope, one.position), actual)
                if one.bound:
                    self.unify(self.solver.evaluate(one.path, one.bound), actual, depth + 1)
            elif isinstance(one, v.SignatureValue):
                self.unify(one.result, find_returned(self.solver, actual), depth + 1)
            elif t.get_family(one) == "Iter":
                self.unify(t.get_arguments(one)[0], find_elements(self.solver, actual), depth + 1)
            elif t.get_arguments(one):
                for inner, argument in [pair for other in actual for pair in _pair_arguments(one, other)]:
                    self.unify(inner, argument, depth + 1)

    def apply(self, values: Values, depth: int = 0) -> Values:
        if depth > TYPE_DEPTH_MAX:
            return UNKNOWN
        if len(values) == 1:
            return self._apply(next(iter(values)), depth + 1)
        return unite([self._apply(one, depth + 1) for one in values])

    def _apply(self, value: v.AbstractValue, depth: int) -> Values:
        match value:
            case v.TypeVariableValue(position=position) if position > ex.ASSOCIATED_TYPE:
                return self._find_associated(value)
            case v.TypeVariableValue():
                return self.types.get((value.path, value.scope, value.position)) or self.find_default(value)
            case v.InstanceValue(origin="receiver"):
                return self.own or UNKNOWN
            case v.TupleValue() if value.type.startswith("$"):
                return self.own or UNKNOWN
        return self._apply_inside(value, depth)

    def _apply_inside(self, value: v.AbstractValue, depth: int) -> Values:
        match value:
            case v.InstanceValue() if value.arguments:
                arguments = tuple(self.apply(one, depth) for one in value.arguments)
                return only(v.InstanceValue(value.type, value.origin, arguments))
            case v.TupleValue():
                items = tuple(self.apply(one, depth) for one in value.items)
                project = _PROJECTIONS.get(value.type)
                return project(self.solver, *items) if project else t.make_generic(value.type, *items)
            case v.SignatureValue():
                parameters = tuple(self.apply(one, depth) for one in value.parameters)
                return only(v.SignatureValue(parameters, self.apply(value.result, depth), NOTHING, value.generated))
            case v.AliasValue():
                return only(v.AliasValue(self.apply(value.instances, depth)))
            case t.UntrackedValue() if value.contents:
                return t.make_untracked(list_contents(self.solver, self.apply(value.contents, depth)))
        return only(value)

    def _find_associated(self, variable: v.TypeVariableValue) -> Values:
        name = self.solver.form(variable.path).unit(variable.position - ex.ASSOCIATED_TYPE).name
        found = [find_associated_type(self.solver, one, name) for one in self.own]
        return t.merge(unite(found)) or UNKNOWN


def _pair_arguments(declared: v.AbstractValue, actual: v.AbstractValue) -> list[tuple[Values, Values]]:
    wanted = t.get_arguments(declared)
    if isinstance(actual, v.UnknownValue):
        return [(one, only(actual)) for one in wanted]
    if isinstance(declared, v.InstanceValue):
        is_same = isinstance(actual, v.InstanceValue) and actual.type == declared.type
    else:
        is_same = (t.get_family(declared) or t.get_name(declared)) == (t.get_family(actual) or t.get_name(actual))
    return list(zip(wanted, t.get_arguments(actual), strict=False)) if is_same else []


def is_trait(solver: Solver, cls: v.ClassValue) -> bool:
    return "trait" in solver.scope(cls).flags


def list_bounds(solver: Solver, variable: v.TypeVariableValue) -> Values:
    return solver.evaluate(variable.path, variable.bound) - v.UNKNOWNS if variable.bound else NOTHING


def read_member_type(solver: Solver, binding: Site, owner: v.AbstractValue) -> Values:
    """Evaluate a field, constant or associated type for one instance of the type that declares it."""
    assignment = solver.form(binding[0]).expression(binding[1])
    assert isinstance(assignment, ex.AssignExpr)
    substitution = Substitution(solver, only(owner))
    substitution.add_owner(binding[0], assignment.scope)
    return substitution.apply(solver.evaluate(binding[0], assignment.value))


@value_query
def find_associated_type(solver: Solver, owner: v.AbstractValue, name: str) -> Values:
    """Find a type such as `Self::Item`. The result is empty if a concrete type does not declare it."""
    if isinstance(owner, v.TypeVariableValue):
        bounds = list_bounds(solver, owner)
        found = unite([find_associated_type(solver, one, name) for one in bounds])
        placeholder = v.TypeVariableValue(owner.path, owner.scope, ex.ASSOCIATED_TYPE, ex.OPAQUE)
        return found or t.make_untracked(list_contents(solver, bounds) | {placeholder})
    if not isinstance(owner, v.InstanceValue):
        return find_elements(solver, only(owner)) if name == "Item" and t.get_family(owner) else NOTHING
    found = NOTHING
    for site in find_class_bindings(solver, owner.type, name, 0):
        declared = solver.evaluate(*site)
        aliases = declared if is_trait(solver, owner.type) else read_member_type(solver, site, owner)
        found |= unite([one.instances if isinstance(one, v.AliasValue) else UNKNOWN for one in aliases])
    if found and len(owner.arguments) > solver.scope(owner.type).type_parameters:
        # In `dyn Source<Item = Token>`, the extra arguments are the associated types, in any order.
        return t.make_untracked(list_contents(solver, found.union(*owner.arguments)))
    return found


def list_contents(solver: Solver, values: Values) -> Values:
    """List the tree's types that another crate can obtain from these values, or an unknown if it may be any."""
    return unite([_list_contents(solver, one) for one in values]) if values else UNKNOWN


@value_query
def _list_contents(solver: Solver, value: v.AbstractValue) -> Values:
    contents: set[v.AbstractValue] = set()
    pending = [value]
    for one in pending:
        if len(pending) > 2 * v.VALUES_MAX:
            return UNKNOWN
        if isinstance(one, t.UntrackedValue):
            contents |= one.contents
        elif isinstance(one, v.InstanceValue | v.TypeVariableValue | v.UnknownValue | v.SignatureValue):
            contents.add(v.ANYTHING if one == v.PARAMETER else one)
        for inner in _list_inner_types(solver, one):
            pending += [other for other in inner or UNKNOWN if other not in pending]
    return frozenset(contents)


def _list_inner_types(solver: Solver, value: v.AbstractValue) -> list[Values]:
    match value:
        case v.InstanceValue():
            return [*value.arguments, *_list_exposed_types(solver, value)]
        case v.TypeVariableValue():
            return [only(one) for one in list_bounds(solver, value)]
        case v.SignatureValue():
            return [*value.parameters, value.result]
        case v.FunctionValue():
            declared = [one.declared for one in solver.scope(value).parameters if one.declared]
            return [find_returned(solver, only(value)), *[solver.evaluate(value.path, one) for one in declared]]
        case v.ClassValue():
            return [only(v.InstanceValue(value, "declared"))]
        case v.AliasValue():
            return [value.instances]
        case t.LibraryMember():
            return [only(value.owner)]
    return list(t.get_arguments(value))


def _list_exposed_types(solver: Solver, instance: v.InstanceValue) -> list[Values]:
    """List the types that an instance exposes through the traits of other crates."""
    cls = instance.type
    if is_trait(solver, cls):
        traits = [one for one in list_ancestors(solver, cls) if isinstance(one, v.ClassValue)]
        bases = unite([solver.evaluate_all(one.path, solver.scope(one).bases) for one in traits])
        return [argument for base in bases for argument in t.get_arguments(base)]
    parts = [solver.scope(part).bindings for part in list_parts(solver, cls)]
    names = [name for name in library.ASSOCIATED_TYPES if any(name in bindings for bindings in parts)]
    return [found for name in names if (found := find_associated_type(solver, instance, name))]


def find_returned(solver: Solver, functions: Values) -> Values:
    """Find the result of a function that is passed as a value. It is empty for a function of another crate."""
    return t.merge(unite([_find_returned(solver, one) for one in functions]))


def _find_returned(solver: Solver, function: v.AbstractValue) -> Values:
    match function:
        case v.FunctionValue():
            result = t.merge(find_own_result(solver, function.path, function.scope))
            is_closure = solver.scope(function).name.startswith("<")
            return result if is_closure else Substitution(solver).apply(result)
        case v.SignatureValue():
            return function.result
        case v.ClassValue():
            return only(v.InstanceValue(function, "constructed"))
        case v.TypeVariableValue():
            signatures = [one for one in list_bounds(solver, function) if isinstance(one, v.SignatureValue)]
            return unite([one.result for one in signatures]) or UNKNOWN
    return NOTHING if isinstance(function, v.OutsideValue) else UNKNOWN


def find_elements(solver: Solver, values: Values) -> Values:
    """Find the type that iteration yields, which for `Option` and `Result` is the successful value."""
    return t.merge(unite([_find_elements(solver, one) for one in values]))


def _find_elements(solver: Solver, value: v.AbstractValue) -> Values:
    family = t.get_family(value)
    arguments = t.get_arguments(value)
    if family in _SEQUENCES:
        return arguments[0]
    if family == "Map":
        return t.make_generic("tuple", *arguments[:2])
    if isinstance(value, v.UnknownValue):
        return only(value)
    is_known = isinstance(value, v.InstanceValue | v.TypeVariableValue)
    items = find_associated_type(solver, value, "Item") if is_known else NOTHING
    return items or t.make_untracked(list_contents(solver, only(value)))


def dereference(solver: Solver, value: v.AbstractValue) -> Values:
    """Find the target of a type's `Deref`. The result is empty if it has none."""
    if not isinstance(value, v.InstanceValue):
        return t.dereference_builtin(value)
    return unite(
        [read_member_type(solver, site, value) for site in find_class_bindings(solver, value.type, ex.FORWARD, 0)]
    )


def select_index_result(element: Values, key: Values) -> Values:
    """Return a slice if the key is a range, and otherwise the element."""
    return t.make_generic("array", element) if any(t.get_name(one).startswith("Range") for one in key) else element


# The types in library signatures that are computed from their arguments.
_PROJECTIONS: dict[str, Callable[..., Values]] = {
    "<Item>": find_elements,
    "<Target>": lambda solver, values: unite([dereference(solver, one) or only(one) for one in values]),
    "<Index>": lambda _, element, key: select_index_result(element, key),
}
