"""Forward data flow for a function or class, from the places that mention it to the calls that may receive it.

The walk matches by name and may find too many calls. Each call is then confirmed by evaluating it.
"""

from collections import deque
from collections.abc import Iterable, Iterator

from cortex.code.form import expressions as ex
from cortex.code.form.access_paths import find_last_name
from cortex.code.resolve.evaluate.arguments import list_arguments, match_arguments
from cortex.code.resolve.evaluate.solver import FOLLOWED_FILES_MAX, Site, Solver
from cortex.code.resolve.evaluate.targets import find_targets
from cortex.code.resolve.evaluate.values import FunctionValue, OutsideValue, Values

_CALLS_AHEAD_MAX = 3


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
