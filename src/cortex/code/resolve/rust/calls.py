"""The results of Rust's calls, and the parameters of the closures that they take."""

from cortex.code.form import expressions as ex
from cortex.code.languages.typed import rust_library as library
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.arguments import match_arguments
from cortex.code.resolve.evaluate.functions import evaluate_bindings
from cortex.code.resolve.evaluate.overloads import choose_overloads
from cortex.code.resolve.evaluate.rust import impls
from cortex.code.resolve.evaluate.rust import types as t
from cortex.code.resolve.evaluate.rust.generics import (
    Substitution,
    find_elements,
    find_returned,
    list_bounds,
    list_contents,
)
from cortex.code.resolve.evaluate.rust.library import find_signature, is_standard, make_key, start_substitution
from cortex.code.resolve.evaluate.rust.members import GuessValue, find_candidates, find_owner_types
from cortex.code.resolve.evaluate.solver import Solver
from cortex.code.resolve.evaluate.values import NOTHING, TYPE_DEPTH_MAX, UNKNOWN, Values, only, unite

# With more guesses for a call than this, its result is unknown.
_GUESSED_RESULTS_MAX = 8
_CLOSURE_CALLS_MAX = 4
_UNIT = only(v.ConstantValue("unit"))


def fill_holes(solver: Solver, declared: Values, actual: Values, depth: int = 0) -> Values:
    """Complete a declared type, such as `Vec<_>`, from its value. The value may be an iterator that is collected."""
    if declared <= v.UNKNOWNS:
        return actual or declared
    if len(declared) != 1 or len(actual) != 1 or depth > TYPE_DEPTH_MAX or not t.has_holes(declared):
        return declared
    (wanted,) = declared
    (value,) = actual
    family = t.get_family(wanted)
    inner = t.get_arguments(value)
    if t.get_family(value) == "Iter" and family != "Iter":
        inner = _collect(solver, wanted, inner[0])
    elif isinstance(value, t.UntrackedValue):
        inner = (actual,) * len(t.get_arguments(wanted))
    elif not t.may_be_same(declared, actual):
        return declared
    holes = t.get_arguments(wanted)
    filled = (*[fill_holes(solver, *pair, depth + 1) for pair in zip(holes, inner, strict=False)], *holes[len(inner) :])
    if isinstance(wanted, v.InstanceValue):
        return only(v.InstanceValue(wanted.type, wanted.origin, filled))
    return t.make_generic(t.get_path(wanted), *filled)


def _collect(solver: Solver, container: v.AbstractValue, items: Values) -> tuple[Values, ...]:
    """Find the type arguments of a container that is collected from these items."""
    match t.get_family(container):
        case "List" | "Set":
            return (items,)
        case "Option" | "Result":
            return (t.make_generic("Iter", find_elements(solver, items)),)
        case "Map":
            return read_position(solver, items, 0), read_position(solver, items, 1)
    return ()


def read_position(solver: Solver, tuples: Values, position: int) -> Values:
    """Read an item of a tuple, or the error of a `Result`."""
    items = [
        unite(t.get_arguments(one)[position : position + 1])
        if t.get_name(one) in ("tuple", "Result") and t.get_arguments(one)
        else t.make_untracked(list_contents(solver, only(one)))
        for one in tuples
    ]
    return t.merge(unite(items)) or UNKNOWN


class Call:
    """One call, from which type parameters are inferred. The closure `pending` and later closures are ignored."""

    def __init__(self, solver: Solver, path: str, call: ex.CallExpr, pending: int | None = None) -> None:
        self.solver = solver
        self.path = path
        self.call = call
        read = solver.form(path).expression
        self.access = read(call.callee)
        self.ignored = {
            one
            for one in call.arguments
            if pending is not None and one >= pending and isinstance(read(one), ex.DefinitionExpr)
        }

    def list_callees(self) -> Values:
        return choose_overloads(self.solver, self.path, self.call, self.solver.evaluate(self.path, self.call.callee))

    def list_guesses(self) -> list[GuessValue] | None:
        """List the guesses for an unresolved callee, or return None if it may be anything."""
        if not isinstance(self.access, ex.AttributeExpr) or not self.access.is_called:
            return None
        candidates = find_candidates(self.solver, self.path, self.call.callee)
        return [one for one in candidates if isinstance(one, GuessValue)] if candidates.isdisjoint(v.UNKNOWNS) else None

    def find_result(self, index: int) -> Values:
        callees = self.list_callees()
        known = [one for one in callees if not isinstance(one, v.UnknownValue)]
        if self.call.kind == "operator":
            known = [one for one in known if isinstance(one, v.FunctionValue)]
        result = t.merge(unite([self._call(one, index) for one in known]))
        if len(known) == len(callees) or any(not isinstance(one, v.UnknownValue) for one in result):
            return result or UNKNOWN
        guesses = self.list_guesses()
        if guesses is None or len(guesses) > _GUESSED_RESULTS_MAX or self.call.kind == "operator":
            return UNKNOWN | (callees & v.UNKNOWNS)
        functions = evaluate_bindings(self.solver, frozenset(one.binding for one in guesses))
        return t.make_untracked(
            list_contents(self.solver, result.union(*[self._call(one, index) for one in functions]))
        )

    def _call(self, callee: v.AbstractValue, index: int) -> Values:
        solver = self.solver
        match callee:
            case v.FunctionValue() if "macro" in solver.scope(callee).flags:
                return self._expand_macro(callee)
            case v.FunctionValue() if not solver.scope(callee).name.startswith("<"):
                declared = solver.scope(callee).declared_result
                return self.infer(callee).apply(solver.evaluate(callee.path, declared)) if declared else _UNIT
            case v.OutsideValue():
                return self._call_library(callee, index)
            case v.AliasValue():
                return callee.instances
            case v.ClassValue():
                return self._construct(callee)
        return find_returned(solver, only(callee))

    def _expand_macro(self, macro: v.FunctionValue) -> Values:
        solver = self.solver
        scope = self.solver.scope(macro)
        if "unwrapping" in scope.flags:
            return find_elements(solver, solver.evaluate_all(self.path, self.call.type_arguments)) or UNKNOWN
        return solver.evaluate_all(macro.path, scope.returns) or UNKNOWN

    def _construct(self, cls: v.ClassValue) -> Values:
        solver = self.solver
        scope = self.solver.scope(cls)
        if isinstance(self.access, ex.ReceiverExpr) and (
            own := solver.form(self.path).scope(self.access.scope).extends
        ):
            return solver.evaluate(self.path, own)
        substitution = Substitution(solver)
        for position, argument in enumerate(self.call.arguments if scope.type_parameters else ()):
            fields = [one.expression for one in scope.bindings.get(str(position), ())]
            substitution.unify(solver.evaluate_all(cls.path, fields), solver.evaluate(self.path, argument))
        arguments = [
            substitution.types.get((cls.path, cls.scope, one), UNKNOWN) for one in range(scope.type_parameters)
        ]
        return only(v.InstanceValue(cls, "constructed", tuple(arguments)))

    def infer(self, function: v.FunctionValue) -> Substitution:
        solver = self.solver
        scope = self.solver.scope(function)
        own = NOTHING
        if isinstance(self.access, ex.AttributeExpr) and self.access.owner_kind != "value":
            own = find_owner_types(solver, self.path, self.access)
            own = UNKNOWN if any(self._names_trait(one) for one in own) else own
        elif function.receiver is not None:
            written = (
                solver.evaluate(self.path, self.access.owner) if isinstance(self.access, ex.AttributeExpr) else own
            )
            own = frozenset(one for one in written if isinstance(one, v.TypeVariableValue)) or only(function.receiver)
        substitution = Substitution(solver, own)
        substitution.add_owner(function.path, scope.parent or 0)
        if isinstance(function.receiver, v.InstanceValue) and function.receiver not in own:
            for position, types in enumerate(function.receiver.arguments):
                substitution.add((function.receiver.type.path, function.receiver.type.scope, position), types)
        for position, argument in enumerate(self.call.type_arguments):
            substitution.add((function.path, function.scope, position), solver.evaluate(self.path, argument))
        is_generic = scope.type_parameters or solver.form(function.path).scope(scope.parent or 0).type_parameters
        if is_generic:
            pairs = [
                (solver.evaluate(function.path, scope.parameters[position].declared), argument)
                for argument, position in match_arguments(solver, self.call, function)
                if position is not None
            ]
            self._infer_lazily(substitution, pairs)
        return substitution

    def _names_trait(self, owner: v.AbstractValue) -> bool:
        return (
            isinstance(owner, v.InstanceValue)
            and owner.origin != "receiver"
            and "trait" in self.solver.scope(owner.type).flags
        )

    def _infer_lazily(self, substitution: Substitution, pairs: list[tuple[Values, int]]) -> None:
        """Infer from the arguments only once a type parameter is missing, because evaluating them is expensive."""

        def find_default(variable: v.TypeVariableValue) -> Values:
            substitution.find_default = otherwise
            self._unify(substitution, pairs)
            return substitution.apply(only(variable))

        otherwise = substitution.find_default
        substitution.find_default = find_default

    def _unify(self, substitution: Substitution, pairs: list[tuple[Values, int]]) -> None:
        for declared, argument in pairs:
            if argument not in self.ignored:
                substitution.unify(declared, self.solver.evaluate(self.path, argument))

    def infer_from_library(self, callee: v.OutsideValue, signature: v.SignatureValue) -> Substitution:
        substitution = start_substitution(self.solver, callee)
        substitution.add(make_key("X"), self.solver.evaluate_all(self.path, self.call.type_arguments[:1]))

        def find_default(variable: v.TypeVariableValue) -> Values:
            is_hole = (variable.path, variable.scope, variable.position) in substitution.types
            return NOTHING if is_hole else self.make_untracked(callee)

        substitution.find_default = find_default
        self._infer_lazily(substitution, list(zip(signature.parameters, self.call.arguments, strict=False)))
        return substitution

    def make_untracked(self, callee: v.OutsideValue) -> Values:
        operands = [one for one in (*self.call.arguments, *self.call.type_arguments) if one not in self.ignored]
        passed = [self.solver.evaluate(self.path, one) for one in operands]
        if _is_method(callee) or callee.name.endswith(".from"):
            # The callee's signature decides the type of a `None` or an empty vector.
            passed = [one for one in passed if not all(map(t.is_empty_container, one))]
        contents = [list_contents(self.solver, one) for one in passed]
        return t.make_untracked(list_contents(self.solver, only(callee)).union(*contents))

    def _call_library(self, callee: v.OutsideValue, index: int) -> Values:
        if signature := find_signature(callee):
            result = self.infer_from_library(callee, signature).apply(signature.result) or UNKNOWN
        else:
            result = self._call_unlisted(callee, index)
        if self.call.type_arguments and t.get_name(callee) == "collect":
            return fill_holes(self.solver, self.solver.evaluate(self.path, self.call.type_arguments[0]), result)
        return result

    def _call_unlisted(self, callee: v.OutsideValue, index: int) -> Values:
        name = t.get_name(callee)
        if name.endswith("!") or (callee.name == name and not isinstance(callee, t.LibraryMember)):
            # A macro can produce any type of the tree, and so can a function that a macro generated.
            return UNKNOWN
        if not _is_method(callee) and self._is_unpacked(index):
            # In `let (sender, receiver) = channel()`, a use of one variable decides the type of the other.
            return UNKNOWN
        if isinstance(callee, t.LibraryMember):
            if isinstance(callee.owner, v.InstanceValue) and not self._has_outside_trait(callee.owner):
                # A derive macro generated the function.
                return only(callee.owner) if name in ("from", "default") else UNKNOWN
            if impls.is_generated(callee.owner) and name not in library.EMPTY_CONSTRUCTORS:
                return UNKNOWN
            if not callee.is_method and name in library.EMPTY_CONSTRUCTORS and (made := self._create(callee, index)):
                return made
        return self.make_untracked(callee)

    def _has_outside_trait(self, owner: v.InstanceValue) -> bool:
        names = impls.list_trait_names(self.solver, only(owner))
        is_method = isinstance(self.access, ex.AttributeExpr) and self.access.owner_kind == "value"
        return is_method and not names.isdisjoint(("Iterator", "Read", "Write", "BufRead", "Stream"))

    def _create(self, callee: t.LibraryMember, index: int) -> Values:
        """Find the result of a constructor such as `Vec::new()` or `Mutex::new(value)`."""
        solver = self.solver
        owner = callee.owner
        if isinstance(owner, v.TypeVariableValue) or impls.is_generated(owner):
            return only(owner) if not self.call.arguments else NOTHING
        if t.get_arguments(owner) or not t.get_path(owner):
            return only(owner) if t.get_family(owner) else NOTHING
        family, _, variables = library.FAMILIES.get(t.get_name(owner), "").partition("[")
        if family == "Lock":
            return t.make_generic(t.get_path(owner), solver.evaluate_all(self.path, self.call.arguments))
        if count := sum(map(str.isupper, variables)):
            return t.make_generic(t.get_path(owner), *[NOTHING] * count)
        is_empty = not self.call.arguments or not callee.name.endswith(".new")
        if not is_empty or is_standard(callee.name) or self._is_chained(index):
            return NOTHING
        return t.make_generic(t.get_path(owner), NOTHING)

    def _is_unpacked(self, index: int) -> bool:
        form = self.solver.form(self.path)
        consumers = map(form.expression, form.list_consumers(index))
        return any(
            isinstance(one, ex.ElementExpr) and one.position is not None and one.position >= 0 for one in consumers
        )

    def _is_chained(self, index: int) -> bool:
        form = self.solver.form(self.path)
        return any(isinstance(form.expression(one), ex.AttributeExpr) for one in form.list_consumers(index))

    def find_expected_types(self, closure: int) -> Values:
        """Find the declared types of the parameter that takes a closure."""
        solver = self.solver
        expected = []
        callees = self.list_callees()
        for callee in callees:
            if isinstance(callee, v.FunctionValue):
                position = dict(match_arguments(solver, self.call, callee))[closure]
                declared = ex.OPAQUE if position is None else solver.scope(callee).parameters[position].declared
                signatures = _list_signatures(solver, solver.evaluate(callee.path, declared))
                expected.append(self.infer(callee).apply(signatures))
            elif isinstance(callee, v.OutsideValue):
                expected.append(self._find_library_parameter(callee, closure, is_certain=len(callees) == 1))
        return unite(expected)

    def _find_library_parameter(self, callee: v.OutsideValue, closure: int, *, is_certain: bool) -> Values:
        position = self.call.arguments.index(closure)
        signature = find_signature(callee)
        if signature and position < len(signature.parameters):
            declared = _list_signatures(self.solver, signature.parameters[position])
            return self.infer_from_library(callee, signature).apply(declared)
        # In `Box::new(|event| ...)`, the place that takes the result decides the closure's type.
        is_generated = isinstance(callee, t.LibraryMember) and isinstance(callee.owner, v.InstanceValue)
        return self.make_untracked(callee) if _is_method(callee) and is_certain and not is_generated else NOTHING


def _is_method(callee: v.OutsideValue) -> bool:
    return isinstance(callee, t.LibraryMember) and callee.is_method


def _list_signatures(solver: Solver, declared: Values) -> Values:
    """List the function types among these types and their bounds, without their results."""
    bounds = [list_bounds(solver, one) for one in declared if isinstance(one, v.TypeVariableValue)]
    return frozenset(
        v.SignatureValue(one.parameters, NOTHING)
        for one in declared.union(*bounds)
        if isinstance(one, v.SignatureValue)
    )


def infer_closure_parameter(solver: Solver, path: str, parameter: ex.ParameterExpr) -> Values:
    form = solver.form(path)
    position = parameter.position
    closure = form.scope(parameter.scope).start
    types = []
    for consumer in map(form.expression, form.list_consumers(closure)):
        expected = NOTHING
        if isinstance(consumer, ex.CallExpr) and closure in consumer.arguments:
            expected = Call(solver, path, consumer, closure).find_expected_types(closure)
        elif isinstance(consumer, ex.DeclaredExpr):
            expected = solver.evaluate(path, consumer.declared)
        elif isinstance(consumer, ex.ReturnExpr):
            expected = solver.evaluate(path, form.scope(consumer.scope).declared_result)
        elif isinstance(consumer, ex.AssignExpr):
            types.append(_read_first_argument(solver, path, consumer, closure, position))
        types += [
            unite(one.parameters[position : position + 1]) for one in expected if isinstance(one, v.SignatureValue)
        ]
        types.append(frozenset(one for one in expected if isinstance(one, t.UntrackedValue)))
    return t.merge(unite(types)) or UNKNOWN


def _read_first_argument(solver: Solver, path: str, variable: ex.AssignExpr, closure: int, position: int) -> Values:
    """Infer a parameter of `let f = |x| ...` from a call of `f`. A closure is not generic, so one call is enough."""
    form = solver.form(path)
    scope = form.scope(variable.scope)
    later = [one.expression for one in scope.bindings[variable.name] if one.expression > closure]
    end = min(later[1:], default=scope.end)
    for use in sorted(one for one in form.list_uses(variable.name) if later[0] < one < end)[:_CLOSURE_CALLS_MAX]:
        for call in map(form.expression, form.list_consumers(use)):
            if isinstance(call, ex.CallExpr) and call.callee == use and isinstance(form.expression(use), ex.NameExpr):
                return solver.evaluate_all(path, call.arguments[position : position + 1])
    return NOTHING
