"""The search for candidate calls of a function or class, without reading the whole tree."""

from bisect import bisect_left
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, filterfalse, islice

from cortex.code.form import expressions as ex
from cortex.code.form import keys
from cortex.code.form.encoding import Form
from cortex.code.form.expressions import find_last_name
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.arguments import list_arguments, match_arguments
from cortex.code.resolve.evaluate.bindings import is_computed_variable, is_top_level_name
from cortex.code.resolve.evaluate.calls import is_own_class_call
from cortex.code.resolve.evaluate.classes import (
    find_owners,
    list_ancestors,
    list_common_descendants,
    list_descendants,
    list_few_descendants,
    list_parts,
)
from cortex.code.resolve.evaluate.functions import evaluate_bindings
from cortex.code.resolve.evaluate.members import find_members
from cortex.code.resolve.evaluate.modules import list_aliases
from cortex.code.resolve.evaluate.overloads import may_take_arguments
from cortex.code.resolve.evaluate.solver import FOLLOWED_FILES_MAX, Site, Solver, structure_query
from cortex.code.resolve.evaluate.targets import find_constructors, find_targets
from cortex.code.resolve.evaluate.values import FunctionValue, OutsideValue, Values
from cortex.code.testing import is_test_code

Definition = v.FunctionValue | v.ClassValue

FLOW_STEPS_MAX = 400
QUICK_FLOW_STEPS_MAX = 80
# A name is very common if a search for its uses must read more files than this.
COMMON_NAME_FILES = 300

_PROTOCOL_CALL_KINDS = {
    "call": ("call", "decorate"),
    "iterate": ("iterate",),
    "next": ("iterate",),
    "enter": ("enter",),
    "exit": ("enter",),
}

_CALLS_AHEAD_MAX = 3


def select_definition(values: Values, definition: Definition) -> list[Definition]:
    return [
        one
        for one in values
        if isinstance(one, Definition) and one.scope == definition.scope and one.path == definition.path
    ]


def list_declaring_classes(solver: Solver, definition: Definition) -> tuple[v.ClassValue, ...]:
    return find_owners(solver, definition.path, solver.scope(definition).parent or 0)


def is_constructor(solver: Solver, definition: Definition) -> bool:
    return bool(_list_constructed_classes(solver, definition))


@structure_query
def _list_constructed_classes(solver: Solver, definition: Definition) -> tuple[v.ClassValue, ...]:
    form = solver.form(definition.path)
    scope = solver.scope(definition)
    consumers = map(form.expression, form.list_consumers(scope.start))
    names = {scope.name, *[one.name for one in consumers if isinstance(one, ex.AssignExpr)]}
    is_named = not names.isdisjoint(solver.rules(definition.path).constructors)
    return list_declaring_classes(solver, definition) if is_named else ()


def is_local(solver: Solver, definition: Definition) -> bool:
    scope = solver.scope(definition)
    parent = solver.form(definition.path).scope(scope.parent or 0)
    return scope.name.startswith("<lambda") or (parent.kind == "function" and scope.name in parent.bindings)


def find_uses(
    solver: Solver, path: str, name: str, *, guesses: bool = True, only_of: Definition | None = None, nearest: int = 0
) -> Iterator[Site]:
    """Find the expressions that contain a name or one of its aliases, starting with the file `path`.

    Without `guesses`, skip uses on an unknown receiver in other files, unless the language has overloads. With
    `only_of`, skip uses that certainly refer to another function. That check covers plain names, `super` calls and
    calls of a file's own methods. With `nearest`, read only that many files for a very common name of `only_of`.
    """
    for alias in list_aliases(solver, path, name):
        files = _list_candidate_files(solver, alias, only_of) if only_of else solver.files_mentioning(alias, path)
        if only_of and nearest and len(files) > COMMON_NAME_FILES:
            files = _select_nearest(solver, files, only_of, nearest)
        for file in dict.fromkeys([path, *files]):
            solver.check_deadline()
            if only_of and _refers_to_other_constructor(solver, file, alias, only_of):
                continue
            wants_all = guesses or file == path or solver.rules(path).overloads
            if only_of and _refers_to_other_function(solver, file, alias, only_of):
                uses: Sequence[int] = _list_remaining_uses(solver, file, alias, wants_all)
            else:
                uses = _list_uses(solver, file, alias, wants_all)
            for index in uses:
                yield file, index


def list_common_names(solver: Solver, definition: Definition) -> list[str]:
    """List the very common names among those by which code refers to a definition."""
    return [
        alias
        for named in dict.fromkeys([definition, *_list_named_definitions(solver, definition)])
        if not is_local(solver, named)
        for alias in list_aliases(solver, named.path, solver.scope(named).name)
        if len(_list_candidate_files(solver, alias, named)) > COMMON_NAME_FILES
    ]


def _select_nearest(solver: Solver, files: Sequence[str], definition: Definition, count: int) -> tuple[str, ...]:
    """Select the files in which a use is most likely to be certain. As in a result, tests come after all others.

    They mention its class, a subclass, or a class or function of its file. A rare name is the strongest sign.
    """
    form = solver.form(definition.path)
    top_level = [unit for unit in map(form.unit, range(1, form.unit_count)) if unit.name == unit.qualified_name]
    names = {unit.name for unit in top_level if isinstance(form.expression(unit.expression), ex.DefinitionExpr)}
    for cls in list_declaring_classes(solver, definition):
        names.update(solver.scope(heir).name for heir in (cls, *(list_few_descendants(solver, cls) or ())))
    mentions = sorted(map(solver.tree.files_mentioning, sorted(names)), key=len)
    # Paths that are close in sorted order share the most folders.
    middle = bisect_left(files, definition.path)
    neighbours = (files[index] for index in sorted(range(len(files)), key=lambda index: abs(index - middle)))
    candidates = set(files)
    ranked = dict.fromkeys(file for file in chain(*mentions, neighbours) if file in candidates)
    return tuple(islice(chain(filterfalse(is_test_code, ranked), filter(is_test_code, ranked)), count))


@structure_query
def _list_candidate_files(solver: Solver, name: str, definition: Definition) -> tuple[str, ...]:
    """List the files that mention a name, except those that use it only on their own, unrelated classes."""
    tree = solver.tree
    rules = solver.rules(definition.path)
    path = definition.path
    is_plain = name == solver.scope(definition).name and name not in rules.constructors
    skipped = set(tree.files_mentioning(keys.OWN_CALLS + name)) if is_plain else set()
    if (
        not skipped
        or rules.overloads
        or rules.implicit_receiver
        # An extension may replace a class's own method. A structural interface relates classes with no common base.
        or any(solver.files_mentioning(key + name, path) for key in (keys.ADDED_MEMBER, keys.REQUIREMENT))
        or (related := _find_related_files(solver, definition)) is None
    ):
        return solver.files_mentioning(name, path)
    files = set(tree.files_mentioning(name)) - (skipped - related)
    return tuple(sorted([file for file in files if solver.rules(file).family == rules.family]))


def _find_related_files(solver: Solver, method: Definition) -> set[str] | None:
    """Find the files with a class whose instances may have the method. Return None if there are too many."""
    family: list[v.ClassValue] = []
    for cls in list_declaring_classes(solver, method):
        if (descendants := list_few_descendants(solver, cls)) is None:
            return None
        family += [cls, *descendants]
    return {one.path for heir in family for one in list_ancestors(solver, heir) if isinstance(one, v.ClassValue)}


def _list_uses(solver: Solver, path: str, name: str, wants_all: bool) -> Sequence[int]:
    return solver.form(path).list_uses(name) if wants_all else _list_traceable_uses(solver, path, name)


def _refers_to_other_constructor(solver: Solver, path: str, name: str, definition: Definition) -> bool:
    """Check whether a file's `super().__init__` calls all refer to other constructors.

    Most subclasses mention `__init__`, so this avoids reading all their files for every constructor.
    """
    rules = solver.rules(path)
    if name not in rules.constructors or rules.overloads or not isinstance(definition, v.FunctionValue):
        return False
    constructed = _list_constructed_classes(solver, definition)
    uses = _list_super_uses(solver, path, name) if constructed else ()
    # In a class that derives from both classes, `super` may resolve to this constructor.
    return bool(uses) and not any(
        select_definition(members, definition) or list_common_descendants(solver, constructed[0], cls)
        for cls, members in uses
    )


@structure_query
def _list_super_uses(solver: Solver, path: str, name: str) -> tuple[tuple[v.ClassValue, Values], ...]:
    """List the class and values of each `super().name` in a file. Return () if any use is unknown or not `super`."""
    form = solver.form(path)
    uses = []
    for use in map(form.expression, form.list_uses(name)):
        owners = solver.evaluate(path, use.owner) if isinstance(use, ex.AttributeExpr) else v.NOTHING
        if len(owners) != 1 or not isinstance(owner := next(iter(owners)), v.SuperValue):
            return ()
        members = evaluate_bindings(solver, find_members(solver, owners, name, path))
        if not members.isdisjoint(v.UNKNOWNS):
            return ()
        uses.append((owner.type, members))
    return tuple(uses)


def _refers_to_other_function(solver: Solver, path: str, name: str, definition: Definition) -> bool:
    rules = solver.rules(path)
    if rules.overloads or rules.implicit_receiver or not isinstance(definition, v.FunctionValue):
        return False
    functions = _find_top_level_functions(solver, path, name)
    return bool(functions) and (definition.path, definition.scope) not in functions


@structure_query
def _find_top_level_functions(solver: Solver, path: str, name: str) -> tuple[tuple[str, int], ...]:
    """Resolve a top-level name to (path, scope) pairs. Return () unless all of its values are free functions."""
    form = solver.form(path)
    first = next((index for index in form.list_by_key(name) if _is_top_level_read(form, index)), None)
    values = v.NOTHING if first is None else solver.evaluate(path, first)
    functions = [
        (one.path, one.scope)
        for one in values
        if isinstance(one, v.FunctionValue) and one.receiver is None and not list_declaring_classes(solver, one)
    ]
    return tuple(sorted(functions)) if len(functions) == len(values) else ()


@structure_query
def _list_remaining_uses(solver: Solver, path: str, name: str, wants_all: bool) -> tuple[int, ...]:
    """List a name's uses, except top-level reads and the import that provides them. Most files have none."""
    form = solver.form(path)
    uses = _list_uses(solver, path, name, wants_all)
    reads = {index for index in uses if _is_top_level_read(form, index)}
    meaning = solver.evaluate(path, min(reads, default=ex.OPAQUE))
    return tuple(
        index
        for index in uses
        if index not in reads
        and not (isinstance(form.expression(index), ex.ImportExpr) and solver.evaluate(path, index) == meaning)
    )


def _is_top_level_read(form: Form, index: int) -> bool:
    use = form.expression(index)
    return isinstance(use, ex.NameExpr) and is_top_level_name(form, use)


@structure_query
def _list_traceable_uses(solver: Solver, path: str, name: str) -> tuple[int, ...]:
    uses = [(index, solver.form(path).expression(index)) for index in solver.form(path).list_uses(name)]
    return tuple(
        index
        for index, use in uses
        if not (isinstance(use, ex.AttributeExpr) and solver.evaluate(path, use.owner) <= v.UNKNOWNS)
    )


def find_definition_uses(
    solver: Solver, definition: Definition, *, guesses: bool = True, filtered: bool = True, nearest: int = 0
) -> Iterator[Site]:
    """Find the expressions that may name a function or class. Unless `filtered`, include all with the same name."""
    scope = solver.scope(definition)
    form = solver.form(definition.path)
    if not is_local(solver, definition):
        only_of = definition if filtered else None
        return find_uses(solver, definition.path, scope.name, guesses=guesses, only_of=only_of, nearest=nearest)
    parent = form.scope(scope.parent or 0)
    return ((definition.path, use) for use in form.list_uses(scope.name) if parent.start <= use < parent.end)


class CallSearch:
    """A search for the candidate calls of one definition.

    After `find_calls`, `escapes` has the places that use the definition as a value. `indirect` has the candidates found
    by following those uses. `doubtful_escapes` has uses of the same name on an unknown owner. `thorough` is False if
    the search only serves to evaluate a parameter.
    """

    def __init__(
        self, solver: Solver, definition: Definition, *, thorough: bool, guesses: bool = True, nearest: int = 0
    ) -> None:
        self.guesses = guesses
        self.nearest = nearest
        self.thorough = thorough
        self.solver = solver
        self.definition = definition
        self.escapes: list[Site] = []
        self.doubtful_escapes: list[Site] = []
        self.indirect: set[Site] = set()
        self.named = _list_named_definitions(solver, definition)
        self.flow = ValueFlow(
            solver,
            [solver.scope(one).name for one in self.named if not is_local(solver, one)],
            FLOW_STEPS_MAX if thorough else QUICK_FLOW_STEPS_MAX,
        )

    def find_calls(self) -> Iterator[Site]:
        """Yield each candidate once, the most likely first."""
        seen = set()
        for site in chain(*map(self._find_named_calls, self.named), self._find_unnamed_calls()):
            if site not in seen:
                seen.add(site)
                yield site
        for site in self.flow.find_calls():
            if site not in seen:
                seen.add(site)
                self.indirect.add(site)
                yield site

    def _find_named_calls(self, definition: Definition) -> Iterator[Site]:
        solver = self.solver
        scope = solver.scope(definition)
        is_accessor = "property" in scope.flags or "setter" in scope.flags
        needs_owner = is_accessor and not solver.rules(definition.path).implicit_receiver
        ignored = (ex.ImportExpr, ex.NameExpr) if needs_owner else (ex.ImportExpr,)
        if not is_accessor:
            self.flow.add(definition.path, scope.start)
        uses = find_definition_uses(
            solver, definition, guesses=self.guesses, filtered=self.thorough, nearest=self.nearest
        )
        for path, use in uses:
            form = solver.form(path)
            if isinstance(form.expression(use), ignored):
                continue
            consumers = [(index, form.expression(index)) for index in form.list_consumers(use)]
            calls = [index for index, one in consumers if isinstance(one, ex.CallExpr) and one.callee == use]
            if _is_excluded_by_syntax(solver, path, use, calls, definition):
                continue
            yield from ((path, index) for index in ([use] if is_accessor else calls))
            if (
                consumers
                and not calls
                and not is_accessor
                and self._is_used_as_value(definition, path, use, consumers[0][1])
            ):
                self.escapes.append((path, use))
                self.flow.add(path, use)

    def _is_used_as_value(self, definition: Definition, path: str, use: int, consumer: ex.Expression) -> bool:
        solver = self.solver
        read = self.solver.form(path).expression
        if isinstance(definition, v.ClassValue) and (self.flow.is_full or isinstance(consumer, ex.AttributeExpr)):
            return False
        if isinstance(consumer, ex.CallExpr) and find_last_name(read, consumer.callee) in solver.rules(path).type_tests:
            return False
        expression = read(use)
        if (
            isinstance(expression, ex.NameExpr)
            and not is_local(solver, definition)
            and is_computed_variable(solver.form(path), expression)
        ):
            # If the variable holds the definition, the data flow walk finds it from a use of the definition's name.
            return False
        is_attribute = isinstance(expression, ex.AttributeExpr)
        values = solver.evaluate(path, use) if is_attribute else solver.evaluate_directly(path, use)
        if is_attribute and not isinstance(consumer, ex.AttributeExpr) and not values.isdisjoint(v.UNKNOWNS):
            self.doubtful_escapes.append((path, use))
        return bool(select_definition(values, definition))

    def _find_unnamed_calls(self) -> Iterator[Site]:
        solver = self.solver
        definition = self.definition
        if isinstance(definition, v.ClassValue):
            yield from _list_own_constructor_calls(solver, definition)
            return
        protocols = solver.rules(definition.path).protocols
        kinds = [
            kind
            for key, names in protocols.items()
            if solver.scope(definition).name in names
            for kind in _PROTOCOL_CALL_KINDS.get(key, ())
        ]
        if kinds or is_constructor(solver, definition):
            for cls in _list_family(solver, definition):
                yield from self._find_protocol_calls(cls, kinds) if kinds else _list_own_constructor_calls(solver, cls)

    def _find_protocol_calls(self, cls: v.ClassValue, kinds: list[str]) -> Iterator[Site]:
        """Find implicit calls, which name no method. Search where the class is mentioned or its instances flow."""
        uses = list(find_definition_uses(self.solver, cls))
        for path, use in uses:
            self.flow.add(path, use, calls_ahead=1)
        files = list(dict.fromkeys([cls.path, *[path for path, _ in uses]]))
        if len(files) > FOLLOWED_FILES_MAX:
            self.flow.is_complete = False
        for path in files[:FOLLOWED_FILES_MAX] if self.thorough else ():
            for kind in kinds:
                yield from ((path, index) for index in _list_object_calls(self.solver, path, kind))


def _is_excluded_by_syntax(solver: Solver, path: str, use: int, calls: list[int], definition: Definition) -> bool:
    """Check whether a member access cannot mean a function, whatever its owner is. This saves evaluating the owner."""
    access = solver.form(path).expression(use) if solver.rules(path).family == "rust" else None
    if not isinstance(access, ex.AttributeExpr) or not isinstance(definition, v.FunctionValue):
        return False
    if access.owner_kind == "value" and (not access.is_called or "static" in solver.scope(definition).flags):
        # A field that holds the function is found by following the function's value.
        return True
    return bool(calls) and not may_take_arguments(solver, path, solver.call(path, calls[0]), definition)


def _list_family(solver: Solver, method: Definition) -> list[v.ClassValue]:
    return [one for cls in list_declaring_classes(solver, method) for one in (cls, *list_descendants(solver, cls))]


def _list_named_definitions(solver: Solver, definition: Definition) -> list[Definition]:
    """List the definitions that callers refer to by name. For a constructor: the classes that have or inherit it."""
    if not is_constructor(solver, definition):
        return [definition]
    return [
        cls
        for cls in _list_family(solver, definition)
        if select_definition(find_constructors(solver, v.InstanceValue(cls, "constructed")), definition)
    ]


@structure_query
def _list_own_constructor_calls(solver: Solver, cls: v.ClassValue) -> tuple[Site, ...]:
    """List the calls in a class that reach a constructor through `super`, `this`, `cls` or the constructor's name."""
    return tuple(
        (part.path, index)
        for part in list_parts(solver, cls)
        for index, call in solver.form(part.path).read_scope(part.scope)
        if isinstance(call, ex.CallExpr)
        and (
            is_own_class_call(solver, part.path, call)
            or find_last_name(solver.form(part.path).expression, call.callee) in solver.rules(part.path).constructors
        )
    )


@structure_query
def _list_object_calls(solver: Solver, path: str, kind: str) -> tuple[int, ...]:
    """List a file's calls of one kind whose callee is an instance."""
    return tuple(
        index
        for index, call in solver.form(path).read_scope(0)
        if isinstance(call, ex.CallExpr)
        and call.kind == kind
        and any(isinstance(one, v.InstanceValue) for one in solver.evaluate(path, call.callee))
    )


# Forward data flow for a function or class, from the places that mention it to the calls that may receive it. The walk
# matches by name and may find too many calls. Each call is then confirmed by evaluating it.


class ValueFlow:
    """One data flow walk. A step's `calls_ahead` is the number of times to call its expression to get the value."""

    def __init__(self, solver: Solver, searched_names: Iterable[str], steps_max: int) -> None:
        self.solver = solver
        self.is_complete = True
        # The calls whose callee may be the value, as opposed to those that take it as an argument.
        self.called: set[Site] = set()
        self._steps_max = steps_max
        self._pending: deque[tuple[str, int, int]] = deque()
        self._seen: set[tuple[str, int, int]] = set()
        self._searched = {(name, 0) for name in searched_names}

    @property
    def is_full(self) -> bool:
        return len(self._seen) >= self._steps_max

    def add(self, path: str, index: int, calls_ahead: int = 0) -> None:
        step = (path, index, calls_ahead)
        if self.is_full or calls_ahead > _CALLS_AHEAD_MAX:
            self.is_complete = False
        elif step not in self._seen:
            self._seen.add(step)
            self._pending.append(step)

    def find_calls(self) -> Iterator[Site]:
        while self._pending:
            self.solver.check_deadline()
            path, index, ahead = self._pending.popleft()
            form = self.solver.form(path)
            for consumer in form.list_consumers(index):
                expression = form.expression(consumer)
                if not isinstance(expression, ex.CallExpr):
                    self._follow(path, index, consumer, ahead)
                    continue
                self._follow_call(path, index, consumer, ahead)
                if not ahead:
                    yield path, consumer

    def _follow_call(self, path: str, index: int, consumer: int, ahead: int) -> None:
        call = self.solver.call(path, consumer)
        if index in list_arguments(call):
            self._follow_argument(path, index, consumer, ahead)
        elif call.kind in ("enter", "iterate"):
            self.add(path, consumer, ahead)
        elif ahead:
            self.add(path, consumer, ahead - 1)
        else:
            self.called.add((path, consumer))

    def _follow(self, path: str, index: int, consumer: int, ahead: int) -> None:
        form = self.solver.form(path)
        match expression := form.expression(consumer):
            case ex.AssignExpr():
                self._follow_name(path, expression.name, expression.scope, ahead)
            case ex.StoreExpr():
                self._follow_name(path, expression.name, 0, ahead)
            case ex.StoreItemExpr():
                self._follow_item(path, expression.owner, ahead)
            case ex.ParameterExpr():
                self._follow_name(
                    path, form.scope(expression.scope).parameters[expression.position].name, expression.scope, ahead
                )
            case ex.ReturnExpr():
                self._follow_result(path, expression.scope, ahead)
            case _:
                self._follow_container(path, index, consumer, ahead)

    def _follow_item(self, path: str, container: int, ahead: int) -> None:
        """Continue from the container's name. If it is a parameter, also follow the arguments passed in its file."""
        form = self.solver.form(path)
        containers = [container]
        variable = form.expression(container)
        if isinstance(variable, ex.NameExpr):
            function = form.scope(variable.scope)
            for position in [at for at, one in enumerate(function.parameters) if one.name == variable.name]:
                calls = [
                    form.expression(index)
                    for use in form.list_uses(function.name)
                    for index in form.list_consumers(use)
                ]
                containers += [
                    one
                    for call in calls
                    if isinstance(call, ex.CallExpr)
                    for one in call.arguments[position : position + 1]
                ]
        for index in containers:
            use = form.expression(index)
            scope = use.scope if isinstance(use, ex.NameExpr) and use.name in form.scope(use.scope).bindings else 0
            self._follow_name(path, find_last_name(form.expression, index), scope, ahead)

    def _follow_result(self, path: str, scope: int, ahead: int) -> None:
        """Continue from the function that returns the value, and from its class if it is called implicitly."""
        form = self.solver.form(path)
        function = form.scope(scope)
        self.add(path, function.start, ahead + ("property" not in function.flags))
        for protocol, names in self.solver.rules(path).protocols.items():
            if function.name in names and function.parent:
                self.add(path, form.scope(function.parent).start, ahead + 1 + (protocol == "call"))

    def _follow_container(self, path: str, index: int, consumer: int, ahead: int) -> None:
        form = self.solver.form(path)
        rules = self.solver.rules(path)
        expression = form.expression(consumer)
        if not isinstance(expression, ex.AttributeExpr) or expression.name in rules.invoking_methods:
            self.add(path, consumer, ahead)
        elif "." + expression.name in rules.library_results:
            self.add(path, consumer, ahead + 1)
        if isinstance(expression, ex.MappingExpr) and rules.items_are_attributes:
            for key in [form.expression(key) for key, value in expression.pairs if key and value == index]:
                if isinstance(key, ex.ConstantExpr) and isinstance(key.value, str):
                    self._follow_name(path, key.value, 0, ahead)

    def _follow_argument(self, path: str, argument: int, call_index: int, ahead: int) -> None:
        solver = self.solver
        call = solver.call(path, call_index)
        targets = find_targets(solver, path, call_index)
        functions = [
            one for one in targets if isinstance(one, FunctionValue) and one.role not in ("callback", "passed")
        ]
        if call.kind == "decorate" or _is_library_call(solver, path, call, targets):
            self.add(path, call_index, ahead)
            # `map` calls its argument and returns the results.
            self.add(path, call_index, max(0, ahead - 1))
        is_spread = ("", argument) in call.keywords or isinstance(solver.form(path).expression(argument), ex.SpreadExpr)
        receiving = {
            (function.path, parameter.name, function.scope)
            for function in functions
            for position, parameter in enumerate(solver.scope(function).parameters)
            if parameter.kind != "receiver"
            and (is_spread or (argument, position) in match_arguments(solver, call, function))
        }
        for function_path, name, scope in sorted(receiving):
            self._follow_name(function_path, name, scope, ahead)

    def _follow_name(self, path: str, name: str, scope_index: int, ahead: int) -> None:
        form = self.solver.form(path)
        scope = form.scope(scope_index)
        if scope.kind == "function":
            uses = [(path, use) for use in form.list_uses(name) if scope.start <= use < scope.end]
        elif (name, ahead) in self._searched:
            return
        else:
            files = self.solver.files_mentioning(name, path)
            if self.is_full or len(files) > FOLLOWED_FILES_MAX:
                files = ()
                self.is_complete = False
            else:
                self._searched.add((name, ahead))
            uses = [
                (file, use)
                for file in dict.fromkeys([path, *files])
                for use in self.solver.form(file).list_by_key(name)
            ]
        for file, use in uses:
            self.add(file, use, ahead)


def _is_library_call(solver: Solver, path: str, call: ex.CallExpr, targets: Values) -> bool:
    names = [one.name for one in targets if isinstance(one, OutsideValue)]
    names.append("." + find_last_name(solver.form(path).expression, call.callee))
    return any(name in solver.rules(path).library_results for name in names)
