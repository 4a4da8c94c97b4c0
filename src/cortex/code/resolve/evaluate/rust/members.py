"""Lookup of Rust's fields, methods and paths.

A lookup returns certain members as `BindingValue`, and members that it can neither confirm nor exclude as `GuessValue`.
"""

from collections.abc import Iterable

from cortex.code.form import expressions as ex
from cortex.code.form import keys
from cortex.code.languages.typed import rust_library as library
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.arguments import match_arguments
from cortex.code.resolve.evaluate.bindings import get_assigned_expression, get_definition_flags
from cortex.code.resolve.evaluate.classes import find_own_bindings, find_scopes_by_key, list_ancestors
from cortex.code.resolve.evaluate.members import find_members
from cortex.code.resolve.evaluate.rust import impls
from cortex.code.resolve.evaluate.rust import types as t
from cortex.code.resolve.evaluate.rust.generics import (
    dereference,
    find_associated_type,
    find_elements,
    is_trait,
    list_bounds,
    list_contents,
)
from cortex.code.resolve.evaluate.rust.library import has_own_method, is_common_method, is_standard
from cortex.code.resolve.evaluate.solver import Site, Solver, structure_query, value_query
from cortex.code.resolve.evaluate.values import NOTHING, TYPE_DEPTH_MAX, UNKNOWN, Values, only, unite

# The traits whose implementation is selected by the type of the argument, which is not converted.
_SELECTED_BY_ARGUMENT = frozenset({"from", "try_from", "index", "add", "sub", "mul", "div"})
_COMPARISONS = frozenset({"eq", "ne", "partial_cmp", "lt", "le", "gt", "ge"})


class GuessValue(v.UnknownValue, frozen=True, kw_only=True):
    """A member that an access may reach."""

    binding: v.BindingValue
    is_dispatch: bool


def look_up_member(solver: Solver, path: str, index: int) -> Values:
    """Look up a member for the general resolver, to which every guess is an unknown."""
    return frozenset(v.ANYTHING if isinstance(one, GuessValue) else one for one in find_candidates(solver, path, index))


def find_call(solver: Solver, path: str, callee: int) -> ex.CallExpr | None:
    form = solver.form(path)
    calls = map(form.expression, form.list_consumers(callee))
    return next((one for one in calls if isinstance(one, ex.CallExpr) and one.callee == callee), None)


def find_parameter_types(solver: Solver, path: str, call: ex.CallExpr, argument: int) -> Values:
    """Find the declared type of the parameter that takes an argument. It is unknown unless the callee is the tree's."""
    types = []
    for callee in solver.evaluate(path, call.callee):
        if (
            isinstance(callee, v.FunctionValue)
            and (position := dict(match_arguments(solver, call, callee))[argument]) is not None
        ):
            types.append(solver.evaluate(callee.path, solver.scope(callee).parameters[position].declared))
        elif isinstance(callee, v.SignatureValue):
            types.append(unite(callee.parameters[call.arguments.index(argument) :][:1]) or UNKNOWN)
        else:
            types.append(UNKNOWN)
    return unite(types)


def find_owner_types(solver: Solver, path: str, access: ex.AttributeExpr) -> Values:
    """Evaluate the part of a path before its last `::`. A type is represented by its instances."""
    form = solver.form(path)
    qualifier = form.expression(access.owner)
    if isinstance(qualifier, ex.ReceiverExpr) and form.scope(qualifier.scope).extends:
        return solver.evaluate(path, form.scope(qualifier.scope).extends)
    types: set[v.AbstractValue] = set()
    for one in name_generated_type(solver, path, access.owner):
        if isinstance(one, v.ClassValue):
            types.add(v.InstanceValue(one, "receiver" if isinstance(qualifier, ex.ReceiverExpr) else "declared"))
        else:
            types |= one.instances if isinstance(one, v.AliasValue) else {one}
    return frozenset(types)


def name_generated_type(solver: Solver, path: str, index: int) -> Values:
    """Evaluate the name of a type. If the tree defines no type of that name, a macro or a glob import provides it."""
    values = solver.evaluate(path, index)
    if len(values) != 1:
        return values
    (value,) = values
    if value == v.ANYTHING and isinstance(named := solver.form(path).expression(index), ex.NameExpr | ex.AttributeExpr):
        is_missing = named.name[:1].isupper() and not solver.files_mentioning(keys.DEFINITION + named.name, path)
        return only(impls.make_generated(named.name)) if is_missing else values
    return values


@value_query
def find_candidates(solver: Solver, path: str, index: int) -> Values:
    access = solver.form(path).expression(index)
    assert isinstance(access, ex.AttributeExpr | ex.StoreExpr)
    lookup = _Lookup(solver, path, access.name)
    if isinstance(access, ex.AttributeExpr) and access.owner_kind != "value":
        found = [lookup.find_in_path(one, index, access) for one in find_owner_types(solver, path, access)]
    elif isinstance(access, ex.AttributeExpr) and access.is_called:
        found = [lookup.find_method(one, 0) for one in solver.evaluate(path, access.owner)]
    else:
        found = [lookup.find_field(one, 0) for one in solver.evaluate(path, access.owner)]
    # In `dyn Shape + Send`, only one of the traits has the member.
    candidates = (found[0] if len(found) == 1 else unite(list(filter(_has_binding, found)) or found)) or UNKNOWN
    if delegations := [one for one in candidates if _is_delegation(solver, path, index, one)]:
        candidates = candidates.difference(delegations) | _guess(delegations)
    if access.name in _SELECTED_BY_ARGUMENT and (call := find_call(solver, path, index)) and len(call.arguments) == 1:
        kept = frozenset(one for one in candidates if _may_accept(solver, path, call, one))
        return kept or only(v.OutsideValue(access.name))
    if access.name in _COMPARISONS and (call := find_call(solver, path, index)) and call.arguments:
        # With a single implementation, the argument may be converted. A standard type has implementations of its own.
        kept = frozenset(
            one for one in candidates if not _extends_outside_type(solver, one) or _may_accept(solver, path, call, one)
        )
        return kept or only(v.OutsideValue(access.name))
    return candidates


def _extends_outside_type(solver: Solver, candidate: v.AbstractValue) -> bool:
    binding = candidate.binding if isinstance(candidate, GuessValue) else candidate
    return (
        isinstance(binding, v.BindingValue)
        and "override" in get_definition_flags(solver.form(binding.path), binding.expression)
        and impls.describe_declaring_block(solver, (binding.path, binding.expression)).kind == "named"
    )


def _has_binding(candidates: Values) -> bool:
    return any(isinstance(one, v.BindingValue) for one in candidates)


def _is_delegation(solver: Solver, path: str, index: int, candidate: v.AbstractValue) -> bool:
    """Check for `fn abs(self) { f32::abs(self) }`. It looks recursive, but the type's own method wins if it has one."""
    if not isinstance(candidate, v.BindingValue) or candidate.path != path or candidate.expression < index:
        return False
    form = solver.form(path)
    definition = get_assigned_expression(form, candidate.expression)
    if not isinstance(definition, ex.DefinitionExpr):
        return False
    scope = form.scope(definition.scope)
    is_inside = scope.start < index < scope.end and "override" in scope.flags
    return is_inside and impls.describe_block(solver, path, scope.parent or 0).kind == "named"


def _may_accept(solver: Solver, path: str, call: ex.CallExpr, candidate: v.AbstractValue) -> bool:
    binding = candidate.binding if isinstance(candidate, GuessValue) else candidate
    if not isinstance(binding, v.BindingValue):
        return True
    form = solver.form(binding.path)
    definition = get_assigned_expression(form, binding.expression)
    scope = form.scope(definition.scope) if isinstance(definition, ex.DefinitionExpr) else None
    if scope is None or "override" not in scope.flags or not scope.parameters:
        return True
    block = impls.describe_block(solver, binding.path, scope.parent or 0)
    if block.trait is not None:
        return True
    declared = solver.evaluate(binding.path, scope.parameters[-1].declared)
    passed = solver.evaluate(path, call.arguments[-1])
    if call.kind == "operator" and block.kind != "class":
        # The standard library implements the operator too, so only an operand of the tree's type selects this one.
        return any(isinstance(one, v.InstanceValue) for one in passed) and t.may_be_same(declared, passed)
    if all(isinstance(one, v.ConstantValue) and t.get_name(one) == "str" for one in passed):
        return t.may_be_same(declared, passed)
    # Pointers are not tracked, so `String` here may be `Cow<str>` there.
    return t.may_be_same(declared, passed.union(*map(t.dereference_builtin, passed))) or not any(
        isinstance(one, v.InstanceValue) for one in declared | passed
    )


def _guess(bindings: Iterable[v.AbstractValue], *, is_dispatch: bool = False) -> Values:
    """Turn certain members into guesses. External members are dropped."""
    return frozenset(
        GuessValue(from_parameter=False, binding=one, is_dispatch=is_dispatch)
        if isinstance(one, v.BindingValue)
        else one
        for one in bindings
        if isinstance(one, v.BindingValue | v.UnknownValue)
    )


def _bind(functions: Iterable[impls.BlockFunction], receiver: v.AbstractValue | None) -> Values:
    return frozenset(v.BindingValue(*one.binding, receiver) for one in functions)


@structure_query
def _list_own_bindings(solver: Solver, cls: v.ClassValue, name: str, methods_only: bool) -> tuple[Site, ...]:
    """List the bindings in a type or else in its traits, without fields. A field may be named like a method."""
    for ancestor in list_ancestors(solver, cls):
        sites = find_own_bindings(solver, ancestor, name) if isinstance(ancestor, v.ClassValue) else []
        if sites := [site for site in sites if _is_associated(solver, site, name, methods_only=methods_only)]:
            return tuple(sites)
    return ()


def _is_associated(solver: Solver, site: Site, name: str, *, methods_only: bool) -> bool:
    form = solver.form(site[0])
    value = get_assigned_expression(form, site[1])
    if isinstance(value, ex.DefinitionExpr):
        return not methods_only or "static" not in form.scope(value.scope).flags
    is_derived = isinstance(value, ex.SignatureExpr) and value.generated
    return is_derived and name == "clone" if methods_only else is_derived or not name[:1].islower()


class _Lookup:
    """The lookup of one name from one file."""

    def __init__(self, solver: Solver, path: str, name: str) -> None:
        self.solver = solver
        self.path = path
        self.name = name

    def find_field(self, owner: v.AbstractValue, depth: int) -> Values:
        if owner in v.UNKNOWNS or depth > TYPE_DEPTH_MAX:
            return only(owner) if owner in v.UNKNOWNS else UNKNOWN
        if isinstance(owner, v.InstanceValue):
            scope = self.solver.scope(owner.type)
            bindings = scope.bindings.get(self.name) or scope.bindings.get(self.name.removeprefix(scope.name + "."))
            if bindings and not is_trait(self.solver, owner.type):
                return frozenset(v.BindingValue(owner.type.path, one.expression, owner) for one in bindings)
            return unite([self.find_field(one, depth + 1) for one in dereference(self.solver, owner)]) or UNKNOWN
        if t.get_path(owner) == "tuple" and self.name.isdecimal():
            return unite(t.get_arguments(owner)[int(self.name[:3]) :][:1]) or UNKNOWN
        contents = list_contents(self.solver, only(owner))
        instances = [one for one in contents if isinstance(one, v.InstanceValue)]
        return _guess(unite([self.find_field(one, depth + 1) for one in instances]) - UNKNOWN) | t.make_untracked(
            contents
        )

    def find_method(self, owner: v.AbstractValue, depth: int) -> Values:
        if owner in v.UNKNOWNS or depth > TYPE_DEPTH_MAX:
            return only(owner) if owner in v.UNKNOWNS else UNKNOWN
        match owner:
            case v.InstanceValue() if not is_trait(self.solver, owner.type):
                return self._find_in_class(owner, depth)
            case v.InstanceValue():
                return self._find_in_bounds(owner, only(owner), depth)
            case v.TypeVariableValue():
                return self._find_in_bounds(owner, list_bounds(self.solver, owner), depth)
            case t.UntrackedValue():
                inner = _guess(unite([self.find_method(one, depth + 1) for one in owner.contents]))
                return inner | _guess(self._find_added(owner)) | self._name_outside(owner)
            case v.ClassValue():
                return self.find_method(v.InstanceValue(owner, "constructed"), depth)
        return self._find_in_outside_type(owner, depth)

    def _list_own(self, cls: v.ClassValue, *, methods_only: bool) -> tuple[Site, ...]:
        return _list_own_bindings(self.solver, cls, self.name, methods_only)

    def _list_functions(self, *, methods_only: bool) -> list[impls.BlockFunction]:
        functions = impls.list_block_functions(self.solver, self.name, self.path)
        return [one for one in functions if one.takes_self or not methods_only]

    def _name_outside(self, owner: v.AbstractValue, *, is_method: bool = True) -> Values:
        prefix = self.solver.scope(owner.type).name if isinstance(owner, v.InstanceValue) else t.get_path(owner)
        return only(
            t.LibraryMember(keys.join_names(prefix.removeprefix("::"), self.name), owner=owner, is_method=is_method)
        )

    def _find_in_class(self, owner: v.InstanceValue, depth: int) -> Values:
        solver = self.solver
        if sites := self._list_own(owner.type, methods_only=True):
            return self._select_applicable(sites, owner, owner)
        if "Iterator" in impls.list_trait_names(solver, only(owner)):
            iterator = v.TupleValue("Iter", (find_elements(solver, only(owner)),))
            if has_own_method(iterator, self.name):
                return self._name_outside(iterator)
        added = self._find_added(owner)
        if inherited := unite([self.find_method(one, depth + 1) for one in dereference(solver, owner)]):
            return inherited | _guess(added)
        if _has_binding(added):
            return added
        return added | self._name_outside(owner) | self._guess_generated_target()

    def _guess_generated_target(self) -> Values:
        """Return an unknown if a macro of the tree implements `Deref`, because the target can then be any type."""
        functions = impls.list_block_functions(self.solver, "deref", self.path)
        has_target = any(one.block.kind == "macro" for one in functions)
        return UNKNOWN if has_target and not is_common_method(self.name) else NOTHING

    def _select_applicable(self, sites: tuple[Site, ...], owner: v.InstanceValue, receiver: v.AbstractValue) -> Values:
        """Choose among the blocks of one type, such as `impl Grid<u8>`, `impl Grid<char>` and `impl Debug for Grid`."""
        solver = self.solver
        if len(sites) < 2:
            return frozenset(v.BindingValue(*site, receiver) for site in sites)
        blocks = {v.BindingValue(*site, receiver): impls.describe_declaring_block(solver, site) for site in sites}
        blocks = {one: block for one, block in blocks.items() if t.may_be_same(block.target, only(owner))} or blocks
        inherent = frozenset(one for one, block in blocks.items() if block.kind == "trait" or not block.trait_name)
        if not inherent:
            is_ambiguous = len({(block.trait_name, block.is_reference) for block in blocks.values()}) > 1
            return _guess(blocks) if is_ambiguous and self.name not in _SELECTED_BY_ARGUMENT else frozenset(blocks)
        # An inherent function wins, unless it is private, its bounds are not met, or the other needs no borrow.
        is_doubtful = bool(owner.arguments) or any(
            one.path != self.path and "private" in get_definition_flags(solver.form(one.path), one.expression)
            for one in inherent
        )
        return inherent | _guess(one for one in blocks.keys() - inherent if is_doubtful or blocks[one].is_reference)

    def _find_in_bounds(self, owner: v.AbstractValue, bounds: Values, depth: int, *, is_method: bool = True) -> Values:
        """Find a function of a type that is only known by its traits. Each implementation may be the one that runs."""
        solver = self.solver
        functions = self._list_functions(methods_only=is_method)
        traits = [one for one in bounds if isinstance(one, v.InstanceValue)]
        declared = frozenset(
            v.BindingValue(*site, one if is_method else one.type)
            for one in traits
            for site in self._list_own(one.type, methods_only=is_method)
        )
        names = impls.list_trait_names(solver, bounds)
        matching = [one for one in functions if one.block.trait_name in names and one.block.kind != "trait"]
        implementing = [one for one in matching if impls.may_satisfy(solver, one.block, bounds)]
        guesses = _guess(_bind(implementing, owner if is_method else None), is_dispatch=True)
        if declared and is_method and not depth:
            # The general resolver finds the implementations in the tree's types.
            return declared | _guess(
                _bind([one for one in implementing if one.block.kind != "class"], owner), is_dispatch=True
            )
        if declared:
            return declared | guesses
        described = [one for one in bounds if has_own_method(one, self.name)] if is_method else []
        outside = only(t.LibraryMember(self.name, owner=min(described, key=repr, default=owner), is_method=is_method))
        if matching or described:
            return guesses | outside
        # The bound may be in a `where` clause elsewhere, or be a supertrait in another crate.
        others = [one for one in functions if one.block.trait_name]
        return _guess(_bind(others, owner if is_method else None)) | outside

    def _find_added(self, owner: v.AbstractValue, *, is_method: bool = True) -> Values:
        """Find the functions that a type gets from blanket implementations, macros, and traits of the tree."""
        solver = self.solver
        receiver = owner if is_method else None
        functions = [
            one
            for one in self._list_functions(methods_only=is_method)
            if impls.may_apply(solver, one.block, owner) and impls.is_in_scope(solver, one.block, self.path)
        ]
        named = [one for one in functions if one.block.kind == "named"]
        exact = named if t.get_path(owner) else [one for one in functions if one.block.kind == "blanket"]
        is_doubtful = has_own_method(owner, self.name) or (exact is not named and is_common_method(self.name))
        if len(exact) == 1 and not is_doubtful and not isinstance(owner, v.UnknownValue):
            return _bind(exact, receiver)
        if has_own_method(owner, self.name) or (exact and exact is named):
            return _guess(_bind(named, receiver))
        return _guess(_bind(functions, receiver))

    def _find_in_outside_type(self, owner: v.AbstractValue, depth: int, *, is_method: bool = True) -> Values:
        receiver = owner if is_method else None
        if impls.is_generated(owner):
            if own := self._find_in_generated_type(owner, receiver):
                return own
            if t.get_path(owner).startswith("$"):
                return UNKNOWN
        added = (
            self._find_in_blocks(owner, is_method=is_method)
            if self._list_functions(methods_only=is_method)
            else NOTHING
        )
        if _has_binding(added):
            return added
        if is_method and impls.is_generated(owner):
            added |= self._guess_generated_target()
        if is_method and "." in t.get_path(owner) and not is_standard(t.get_path(owner)) and not t.get_family(owner):
            # A wrapper of another crate may implement `Deref`.
            added |= _guess(unite([self.find_method(one, depth + 1) for one in unite(t.get_arguments(owner))]))
        return added | self._name_outside(owner, is_method=is_method)

    def _find_in_blocks(self, owner: v.AbstractValue, *, is_method: bool) -> Values:
        solver = self.solver
        receiver = owner if is_method else None
        if not is_method and t.get_name(owner) in library.POINTERS:
            own = [
                one for one in self._list_functions(methods_only=False) if one.block.written_name == t.get_name(owner)
            ]
            return _guess(_bind(own, None))
        added = self._find_added(owner, is_method=is_method)
        for target in t.dereference_builtin(owner) if is_method and not _has_binding(added) else ():
            added |= self._find_added(target)
        if _has_binding(added):
            return frozenset(one for one in added if isinstance(one, v.BindingValue))
        # The name may be that of a trait, as in `dyn Display` or `Default::default()`.
        names = impls.list_trait_names(solver, only(owner))
        functions = [one for one in self._list_functions(methods_only=is_method) if one.block.trait_name in names]
        functions = [
            one for one in functions if not one.block.trait and impls.may_satisfy(solver, one.block, only(owner))
        ]
        return added | _guess(_bind(functions, receiver), is_dispatch=True)

    def _find_in_generated_type(self, owner: v.AbstractValue, receiver: v.AbstractValue | None) -> Values:
        name = t.get_name(owner).partition("@")[0]
        return frozenset(
            v.BindingValue(part.path, binding.expression, receiver)
            for part in find_scopes_by_key(self.solver, keys.EXTENSION + name, self.path)
            if part.path == self.path or not name.startswith("$")
            for binding in self.solver.scope(part).bindings.get(self.name, ())
            if owner in impls.describe_block(self.solver, part.path, part.scope).target
        )

    def find_in_path(self, owner: v.AbstractValue, index: int, access: ex.AttributeExpr) -> Values:
        solver = self.solver
        is_type = self.name[:1].isupper()
        if isinstance(owner, v.ModuleValue | v.ScopeValue) or owner in v.UNKNOWNS:
            return find_members(solver, only(owner), self.name, self.path)
        if own := self._find_own_type(access):
            return own
        if not is_type:
            return self._find_function(owner, index)
        if isinstance(owner, v.TypeVariableValue | v.UnknownValue):
            return only(v.AliasValue(find_associated_type(solver, owner, self.name) or UNKNOWN))
        if isinstance(owner, v.InstanceValue):
            return self._find_in_tree_type(owner)
        return UNKNOWN if impls.is_generated(owner) else self._name_outside_item(owner)

    def _name_outside_item(self, owner: v.AbstractValue) -> Values:
        return only(v.OutsideValue(f"{t.get_path(owner)}.{self.name}"))

    def _find_function(self, owner: v.AbstractValue, index: int) -> Values:
        name = t.get_name(owner)
        if isinstance(owner, t.UntrackedValue):
            inner = _guess(unite([self._find_function(one, index) for one in owner.contents]))
            return inner | _guess(self._find_added(owner, is_method=False)) | self._name_outside(owner, is_method=False)
        if isinstance(owner, v.TypeVariableValue):
            return self._find_in_bounds(owner, list_bounds(self.solver, owner), 0, is_method=False)
        if (name, self.name) == ("Default", "default") and (expected := self._find_expected(index)):
            return unite([self._find_function(one, index) for one in expected])
        if selected := self._select_by_first_argument(owner, index):
            return selected
        if isinstance(owner, v.InstanceValue):
            return self._find_in_tree_type(owner)
        is_module = name[:1].islower() and name not in library.PRELUDE and not isinstance(owner, v.TupleValue)
        return self._name_outside_item(owner) if is_module else self._find_in_outside_type(owner, 0, is_method=False)

    def _find_expected(self, callee: int) -> Values:
        """Find the type that a call must return, if its result is returned or passed to a function of the tree."""
        solver = self.solver
        form = self.solver.form(self.path)
        for index in form.list_consumers(callee):
            for consumer in map(form.expression, form.list_consumers(index)):
                expected = NOTHING
                if isinstance(consumer, ex.ReturnExpr):
                    expected = solver.evaluate(self.path, form.scope(consumer.scope).declared_result)
                elif isinstance(consumer, ex.CallExpr) and index in consumer.arguments:
                    expected = find_parameter_types(solver, self.path, consumer, index)
                if all(isinstance(one, v.InstanceValue) or t.get_name(one) not in ("", "Default") for one in expected):
                    return expected
        return NOTHING

    def _find_own_type(self, access: ex.AttributeExpr) -> Values:
        """Find `Self::Error` in its own `impl` block, because other blocks of the type may use the same name."""
        form = self.solver.form(self.path)
        qualifier = form.expression(access.owner)
        if not isinstance(qualifier, ex.ReceiverExpr) or not self.name[:1].isupper():
            return NOTHING
        bindings = [one.expression for one in form.scope(qualifier.scope).bindings.get(self.name, ())]
        return frozenset(v.BindingValue(self.path, one) for one in bindings if not access.is_called)

    def _find_in_tree_type(self, owner: v.InstanceValue) -> Values:
        if is_trait(self.solver, owner.type) and not self.name[:1].isupper():
            return self._find_in_bounds(owner, only(owner), 0, is_method=False)
        if sites := self._list_own(owner.type, methods_only=False):
            return self._select_applicable(sites, owner, owner.type)
        if self.name[:1].isupper():
            return UNKNOWN
        added = self._find_added(owner, is_method=False)
        return added if _has_binding(added) else added | self._name_outside(owner, is_method=False)

    def _select_by_first_argument(self, owner: v.AbstractValue, index: int) -> Values:
        """Resolve `Display::fmt(&value, f)` to the implementation for the value's type, if that is known."""
        solver = self.solver
        if isinstance(owner, v.InstanceValue) and (owner.origin == "receiver" or not is_trait(solver, owner.type)):
            return NOTHING
        name = solver.scope(owner.type).name if isinstance(owner, v.InstanceValue) else t.get_name(owner)
        functions = [one for one in self._list_functions(methods_only=True) if one.block.trait_name == name]
        call = find_call(solver, self.path, index) if functions else None
        passed = solver.evaluate(self.path, call.arguments[0]) if call and call.arguments else UNKNOWN
        if any(
            one in v.UNKNOWNS or isinstance(one, v.TypeVariableValue) or self._is_dynamic(one, name) for one in passed
        ):
            return NOTHING
        fitting = [one for one in functions if one.block.kind != "trait" and t.may_be_same(one.block.target, passed)]
        exact = [one for one in fitting if one.block.kind in ("class", "named")]
        if len(exact) == 1 and not any(isinstance(one, v.UnknownValue) for one in passed):
            return _bind(exact, None)
        declared = _bind([one for one in functions if one.block.kind == "trait"], None)
        return _guess(_bind(fitting, None)) | (
            declared or only(t.LibraryMember(self.name, owner=owner, is_method=False))
        )

    def _is_dynamic(self, value: v.AbstractValue, trait_name: str) -> bool:
        if isinstance(value, t.UntrackedValue):
            return any(self._is_dynamic(one, trait_name) for one in value.contents)
        if isinstance(value, v.InstanceValue):
            return is_trait(self.solver, value.type)
        return trait_name in impls.list_trait_names(self.solver, only(value))
