"""The expressions that only Rust needs."""

from collections.abc import Sequence

from tree_sitter import Node

from cortex.code.form import expressions as ex
from cortex.code.form import keys
from cortex.code.form.expressions import OPAQUE
from cortex.code.form.scopes import FormParameter, FormScope
from cortex.code.languages.typed.builder import TypedBuilder


class RustBuilder(TypedBuilder):
    """A `TypedBuilder` in which a library container is a `sequence` of its type arguments."""

    def array_of(self, element: int) -> int:
        return self.sequence("array", [element])

    def field(self, owner: int, name: str, node: Node) -> int:
        return self.mark_owner(self.attribute(owner, name, node), "value")

    def path_member(self, owner: int, name: str, node: Node) -> int:
        return self.mark_owner(self.attribute(owner, name, node), "path")

    def field_type(self, owner: int, name: str, node: Node) -> int:
        """Add the declared type of a field. Unlike `field`, this is not a reference to it."""
        return self._add(ex.AttributeExpr(name, self.scope_index, node.start_point[0] + 1, owner, owner_kind="value"))

    def call_operator(self, owner: int, name: str, arguments: Sequence[int], node: Node) -> int:
        if isinstance(self.expressions[owner], ex.OpaqueExpr | ex.ConstantExpr):
            return OPAQUE
        return self.invoke(self.field(owner, name, node), arguments, node, kind="operator")

    def variant_constructor(self, fields: Sequence[int], result: int) -> int:
        return self._add(ex.SignatureExpr(tuple(fields), result, generated=True))

    def accept_any_arguments(self) -> None:
        """Let the open function take any number of arguments, because `#[cfg]` or a macro decides its parameters."""
        for parameter in self.scope.parameters:
            parameter.default = None if parameter.kind == "receiver" else OPAQUE
        self.scope.parameters.append(FormParameter("", "rest", OPAQUE, None))

    def associated_type(self, bound: int) -> int:
        """Add a type that each implementation of the open trait chooses. The next symbol must be its declaration."""
        return self._add(ex.TypeParameterExpr(self.scope_index, ex.ASSOCIATED_TYPE + len(self.units), bound))

    def outer_name(self, name: str, node: Node) -> int:
        """Add a module's name, skipping the variables of the open functions."""
        place = (self.scope_index, self.block_index)
        outer = self.scope_index
        while self.scopes[outer].kind not in ("module", "namespace"):
            outer = self.scopes[outer].parent or 0
        self.move_to(outer, 0)
        index = self.type_name(name, node)
        self.move_to(*place)
        return index

    def import_all(self, owner: int) -> None:
        super().import_all(owner)
        self._lists[keys.WILDCARDS].append(owner)

    def list_by_name(self) -> None:
        """Make the open function findable by its name alone, because its block may apply to any type."""
        if "extension" not in self.scope.flags:
            self._lists[keys.RECEIVER + self.scope.name].append(self.scope.start)

    def extend_also(self, type_name: str) -> None:
        """Make the open extension findable under a second type, such as `Shape` for `Box<Shape>`."""
        self._lists[keys.EXTENSION + type_name].append(self.scope.start)

    def find_variable(self, name: str) -> tuple[int, int] | None:
        """Find the scope and first value of the variable that a name refers to here."""
        index = self.scope_index
        block = self.block_index
        while self.scopes[index].kind == "function":
            blocks = {block}
            while block:
                blocks.add(block := self._blocks[block].parent)
            for binding in reversed(self.scopes[index].bindings.get(name, ())):
                declaration = self.expressions[binding.expression]
                if isinstance(declaration, ex.ParameterExpr):
                    return index, binding.expression
                if isinstance(declaration, ex.AssignExpr) and binding.visibility == "block" and binding.block in blocks:
                    return index, declaration.value
            index, block = self.scopes[index].parent or 0, self.scopes[index].block
        return None

    def copy_definitions(self, source: FormScope) -> None:
        """Bind the types and functions that a macro's body defines under fixed names."""
        for name, bindings in source.bindings.items():
            for assignment in [self.expressions[one.expression] for one in bindings if name.isidentifier()]:
                if isinstance(assignment, ex.AssignExpr) and isinstance(
                    self.expressions[assignment.value], ex.DefinitionExpr
                ):
                    self.bind(name, assignment.value)

    def keep_alternatives(self, name: str) -> None:
        """Keep the earlier definitions of a name visible, because `#[cfg]` chooses one of them."""
        earlier = [self.expressions[one.expression] for one in self.scope.bindings.get(name, [])[:-1]]
        for value in dict.fromkeys(one.value for one in earlier if isinstance(one, ex.AssignExpr)):
            with self.block():
                self.bind(name, value)

    def is_in_macro(self) -> bool:
        scope = self.scope
        while "macro" not in scope.flags and scope.parent is not None:
            scope = self.scopes[scope.parent]
        return "macro" in scope.flags
