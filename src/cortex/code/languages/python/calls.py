"""Lowers Python's calls, with what the methods of containers and a few built-in functions do."""

from tree_sitter import Node

from cortex.code.form import expressions as ex
from cortex.code.form.expressions import OPAQUE
from cortex.code.form.lowering import code_children
from cortex.code.languages.python.expressions import PythonExpressions

_MUTATORS = frozenset({"append", "appendleft", "add", "insert", "extend", "update", "setdefault"})
_SPECIAL_CALLS = _MUTATORS | {"cast", "super", "dict", "list", "set", "getattr", "setattr"}


class PythonCalls(PythonExpressions):
    """Adds calls to the expressions."""

    def on_call(self, node: Node) -> int:
        callee = self.lower(node.child_by_field_name("function"))
        argument_list = node.child_by_field_name("arguments") or node
        arguments, keywords = self._lower_arguments(argument_list)
        call = self.builder.call(callee, arguments, argument_list, keywords)
        function = self.builder.expressions[callee]
        if getattr(function, "name", "") not in _SPECIAL_CALLS:
            return call
        if isinstance(function, ex.AttributeExpr) and function.name in _MUTATORS:
            self._lower_mutation(function, arguments, keywords)
        elif isinstance(function, ex.NameExpr | ex.AttributeExpr) and function.name == "cast" and len(arguments) == 2:
            return self.builder.declared(self.lower_annotation(code_children(argument_list)[0]), call)
        elif isinstance(function, ex.NameExpr) and not keywords:
            return self._lower_builtin(function.name, arguments, node) or call
        return call

    def _lower_arguments(self, node: Node) -> tuple[list[int], list[tuple[str, int]]]:
        if node.type == "generator_expression":
            return [self.lower(node)], []
        arguments, keywords = [], []
        for child in node.named_children:
            child_type = child.type
            if child_type == "identifier":
                arguments.append(self.lower_name(child))
            elif child_type == "keyword_argument":
                keywords.append((self.field_text(child, "name"), self.lower_field(child, "value")))
            elif child_type == "dictionary_splat":
                keywords.append(("", self.lower_last(child)))
            elif child_type not in ("comment", "line_continuation"):
                arguments.append(self.lower_item(child, child_type))
        return arguments, keywords

    def _lower_builtin(self, name: str, arguments: list[int], node: Node) -> int:
        """The value of a built-in function that amounts to syntax; OPAQUE for any other."""
        builder = self.builder
        if name == "super" and not arguments:
            return builder.receiver("super")
        if name in ("dict", "list", "set") and not arguments and name not in builder.scopes[0].bindings:
            return builder.mapping(name, ()) if name == "dict" else builder.sequence(name, ())
        if name in ("getattr", "setattr") and len(arguments) >= 2:
            key = builder.expressions[arguments[1]]
            if isinstance(key, ex.ConstantExpr) and isinstance(key.value, str) and key.value.isidentifier():
                if name == "getattr":
                    return builder.union([builder.attribute(arguments[0], key.value, node), *arguments[2:]])
                builder.store(arguments[0], key.value, arguments[-1], node)
        return OPAQUE

    def _lower_mutation(self, method: ex.AttributeExpr, arguments: list[int], keywords: list[tuple[str, int]]) -> None:
        builder = self.builder
        items: list[tuple[int | None, int]] = []
        if method.name == "update":
            items += [(builder.constant("str", name), value) for name, value in keywords if name]
            for argument in arguments:
                literal = builder.expressions[argument]
                items += literal.pairs if isinstance(literal, ex.MappingExpr) else [(None, argument)]
        elif arguments:
            items.append((OPAQUE, builder.element(arguments[-1]) if method.name == "extend" else arguments[-1]))
        for key, value in items:
            builder.store_item(method.owner, key or OPAQUE, builder.subscript(value) if key is None else value)
