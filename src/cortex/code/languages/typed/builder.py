"""The expressions that only the statically typed languages need."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from tree_sitter import Node

from cortex.code.form import expressions as ex
from cortex.code.form import keys
from cortex.code.form.builder import FormBuilder
from cortex.code.form.expressions import OPAQUE


class TypedBuilder(FormBuilder):
    """A `FormBuilder` with the extra expressions for statically typed languages."""

    def invoke(
        self,
        callee: int,
        arguments: Sequence[int],
        node: Node,
        type_arguments: Sequence[int] = (),
        keywords: Sequence[tuple[str, int]] = (),
        kind: ex.CallKind = "call",
    ) -> int:
        return self.call(self.mark_called(callee), arguments, node, keywords, kind, type_arguments)

    def call_with_names(
        self, callee: int, passed: Sequence[tuple[str, int]], node: Node, type_arguments: Sequence[int] = ()
    ) -> int:
        """Add a call from (name, value) arguments. Positional arguments have an empty name."""
        positional = [value for name, value in passed if not name]
        return self.invoke(callee, positional, node, type_arguments, [pair for pair in passed if pair[0]])

    def call_operator(self, owner: int, name: str, arguments: Sequence[int], node: Node) -> int:
        """Add an implicit call, which creates an edge only if the type of `owner` has the method."""
        if isinstance(self.expressions[owner], ex.OpaqueExpr | ex.ConstantExpr):
            return OPAQUE
        return self.invoke(self.attribute(owner, name, node), arguments, node, kind="operator")

    def call_base_constructor(self, node: Node) -> None:
        """Add the implicit base constructor call at the start of a constructor."""
        owner = self.find_enclosing_type()
        if owner is not None and self.scopes[owner].bases:
            self.call(self.receiver("super"), [], node, kind="operator")

    def mark_escaped(self, value: int, node: Node) -> None:
        """Mark a value as passed to unanalyzed code. A function or class then counts as possibly called from here."""
        self.call(OPAQUE, [value], node, kind="operator")

    def mark_called(self, index: int) -> int:
        """Mark a name as referring to a function, because a variable may have the same name."""
        if isinstance(name := self.expressions[index], ex.NameExpr | ex.AttributeExpr):
            name.is_called = True
        return index

    def mark_type(self, index: int) -> int:
        """Mark a name as referring to a type, because a variable or function may have the same name."""
        if isinstance(name := self.expressions[index], ex.NameExpr):
            name.is_type = True
        return index

    def read_item(self, owner: int, method: str, arguments: Sequence[int], node: Node) -> int:
        """Add `owner[...]`, which calls `method` if the owner's class is in the tree."""
        return self.declared(self.call_operator(owner, method, arguments, node), self.subscript(owner))

    def class_of(self, instance: int) -> int:
        """Return an instance's class. Prefer a name expression, because the search for callers works by name."""
        expression = self.expressions[instance]
        return expression.type if isinstance(expression, ex.InstanceExpr) else self.type_of(instance)

    def has_type_arguments(self, instance: int) -> bool:
        expression = self.expressions[instance]
        return isinstance(expression, ex.InstanceExpr) and bool(expression.arguments)

    @contextmanager
    def top_level(self) -> Iterator[None]:
        """Switch to the file's top-level scope temporarily, as needed for preprocessor definitions."""
        place = self.scope_index, self.block_index
        self.move_to(0, 0)
        try:
            yield
        finally:
            self.move_to(*place)

    def own_instance(self) -> int:
        return self.instance(self.scope.start)

    def array_of(self, element: int) -> int:
        return self.collection("array", element)

    def join(self, values: Sequence[int]) -> int:
        known = [value for value in values if value]
        return self.union(known) if known else OPAQUE

    def generated_function(self, result: int) -> int:
        """Add a compiler-generated function. Calling it returns `result` and creates no edge."""
        return self._add(ex.SignatureExpr((), result, generated=True))

    def add_enum_functions(self) -> None:
        self.bind("values", self.generated_function(self.array_of(self.own_instance())))
        self.bind("valueOf", self.generated_function(self.own_instance()))

    def receiver_function_type(self, receiver: int, parameters: Sequence[int], result: int) -> int:
        """Add a function type whose lambdas have `receiver` as `this`."""
        return self._add(ex.SignatureExpr(tuple(parameters), result, receiver))

    def lambda_receiver(self) -> int:
        """Add the `this` that the open lambda receives from the function that it is passed to."""
        return self._add(ex.ParameterExpr(self.scope_index, ex.LAMBDA_RECEIVER))

    def forward_members(self, target: int) -> None:
        """Look up members that the open type lacks in `target`, such as a companion object or a `Deref` target."""
        self.bind(ex.FORWARD, target)

    def import_name(self, dotted_name: str, node: Node, alias: str = "") -> None:
        owner, _, name = dotted_name.rpartition(".")
        self.bind(alias or name, self.import_module(owner, node, name), "file")

    def import_everywhere(self, owner: int) -> None:
        """Apply `import_all` to every file."""
        self._lists[keys.GLOBAL_IMPORTS].append(owner)
