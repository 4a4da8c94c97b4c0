"""Lowers a Python file: its functions and classes here, the rest in the modules beside this one."""

import inspect
import re
from collections.abc import Sequence
from typing import NamedTuple

from tree_sitter import Node

from cortex.code.form.access_paths import last_name
from cortex.code.form.builder import DOCSTRING_LENGTH_MAX, SIGNATURE_LENGTH_MAX
from cortex.code.form.expressions import OPAQUE
from cortex.code.form.lowering import code_children
from cortex.code.form.scopes import ParameterKind, ScopeFlag
from cortex.code.languages.python.annotations import AnnotationLowering
from cortex.code.languages.python.statements import PythonStatements, is_public

_DECORATOR_FLAGS: dict[str, ScopeFlag] = {
    "staticmethod": "static",
    "classmethod": "class_method",
    "setter": "setter",
    "deleter": "setter",
    "overload": "declaration",
    "wraps": "transparent",
}
# Decorators that mark a function and leave it as it is.
_MARKERS = frozenset({*_DECORATOR_FLAGS, "abstractmethod", "override", "final"})
_IMPLICIT_CLASS_METHODS = frozenset({"__new__", "__init_subclass__", "__class_getitem__"})
_STAR_KINDS: dict[str, ParameterKind] = {"list_splat_pattern": "rest", "dictionary_splat_pattern": "keyword_rest"}
_WORD = re.compile(r"\w+")


class _Decorator(NamedTuple):
    node: Node
    value: int
    name: str

    @property
    def flag(self) -> ScopeFlag | None:
        return "property" if self.name.endswith("property") else _DECORATOR_FLAGS.get(self.name)


class PythonLowering(PythonStatements):
    """Any version of Python 3, and stubs."""

    branches = frozenset(
        {
            "if_statement",
            "elif_clause",
            "for_statement",
            "while_statement",
            "except_clause",
            "conditional_expression",
            "boolean_operator",
            "for_in_clause",
            "if_clause",
        }
    )

    def on_module(self, node: Node) -> None:
        self.builder.unit.docstring = self._read_docstring(node)
        self.lower_children(node)

    def on_decorated_definition(self, node: Node) -> None:
        decorators = []
        for child in node.named_children:
            if child.type == "decorator":
                value = self.lower_last(child)
                decorators.append(_Decorator(child, value, last_name(self.builder.expressions.__getitem__, value)))
            elif child.type == "function_definition":
                self._lower_function(child, node, decorators)
            elif child.type == "class_definition":
                self._lower_class(child, node, decorators)
            else:
                self.lower(child)

    def on_function_definition(self, node: Node) -> None:
        self._lower_function(node, node, ())

    def on_class_definition(self, node: Node) -> None:
        self._lower_class(node, node, ())

    def on_lambda(self, node: Node) -> int:
        parameters, body = self._lower_defaults(node), node.child_by_field_name("body")
        with self.builder.function("lambda", "", node, None, body) as function:
            self._declare_parameters(parameters, has_receiver=False)
            self.builder.add_return(self.lower(body))
        return function

    def _lower_function(self, node: Node, whole: Node, decorators: Sequence[_Decorator]) -> None:
        builder, name_node = self.builder, node.child_by_field_name("name")
        name, is_method = self.text(name_node), builder.scope.kind == "class"
        flags = [flag for decorator in decorators if (flag := decorator.flag)]
        if name in _IMPLICIT_CLASS_METHODS:
            flags.append("class_method")
        parameters, colon = self._lower_defaults(node), _find_colon(node)
        with builder.function("method" if is_method else "function", name, whole, name_node, colon, flags) as value:
            self._declare_type_parameters(node, builder.unit.signature)
            self._declare_parameters(parameters, has_receiver=is_method and "static" not in flags)
            if (result := node.child_by_field_name("return_type")) is not None:
                returns_receiver = (
                    is_method
                    and parameters
                    and self.field_text(parameters[0][0], "type") == self.text(result)
                    and "static" not in flags
                )
                builder.declare_result(
                    builder.receiver() if returns_receiver else self.lower_annotation(result), self.text(result)
                )
            self._lower_body(node, decorators)
        for decorator in reversed(decorators):
            if decorator.flag or decorator.name in _MARKERS:
                builder.call(decorator.value, [value], decorator.node, kind="operator")
            else:
                value = builder.call(decorator.value, [value], decorator.node, kind="decorate")
        self.assign_name(name, value)

    def _lower_class(self, node: Node, whole: Node, decorators: Sequence[_Decorator]) -> None:
        builder, name_node = self.builder, node.child_by_field_name("name")
        bases, bases_text = (
            code_children(node.child_by_field_name("superclasses")),
            self.field_text(node, "superclasses"),
        )
        flags: list[ScopeFlag] = ["structural"] if "Protocol" in _WORD.findall(bases_text) else []
        with builder.type_definition(
            "class", self.text(name_node), whole, name_node, _find_colon(node), flags
        ) as value:
            self._declare_type_parameters(node, bases_text.rpartition("Generic[")[2])
            for base in bases:
                if base.type == "keyword_argument":
                    self.lower_field(base, "value")
                else:
                    builder.add_base(self._lower_base(base))
            self._lower_body(node, decorators)
        for decorator in reversed(decorators):
            builder.call(decorator.value, [value], decorator.node, kind="operator")
        self.assign_name(self.text(name_node), value)

    def _lower_base(self, base: Node) -> int:
        if base.type != "subscript":
            return self.lower(base)
        generic = self.lower_field(base, "value")
        if last_name(self.builder.expressions.__getitem__, generic) in ("Generic", "Protocol"):
            return generic
        return self.builder.instance(
            generic, [self.lower_annotation(one) for one in base.children_by_field_name("subscript")]
        )

    def _lower_body(self, node: Node, decorators: Sequence[_Decorator]) -> None:
        unit, body = self.builder.unit, node.child_by_field_name("body")
        unit.docstring, unit.exported = self._read_docstring(body), is_public(unit.name)
        if decorators:
            unit.decorators = tuple(
                " ".join(self.text(one.node.named_child(0)).split())[:SIGNATURE_LENGTH_MAX] for one in decorators
            )
        if node.has_error:
            for child in node.named_children:
                if child.is_error:
                    self.lower(child)
        self.lower_children(body)

    def _read_docstring(self, body: Node | None) -> str:
        for statement in body.named_children if body is not None else ():
            if statement.type == "comment":
                continue
            string = statement.named_child(0) if statement.type == "expression_statement" else None
            if string is not None and string.type == "string" and string.named_child_count == 3:
                return inspect.cleandoc(
                    self.text(string.named_child(1))[: 2 * DOCSTRING_LENGTH_MAX].replace("\r", "")
                ).strip()
            break
        return ""

    def _declare_type_parameters(self, node: Node, header: str) -> None:
        """Declare those in brackets, and the file's type variables in the header that no outer scope has declared."""
        builder = self.builder
        for parameter in code_children(node.child_by_field_name("type_parameters")):
            name, _, bound = self.text(parameter).partition(":")
            builder.type_parameter(
                name.strip("* "), AnnotationLowering(builder, parameter).lower_text(bound) if bound else OPAQUE
            )
        parent = builder.scope.parent
        for name in dict.fromkeys(_WORD.findall(header)) if self.type_variables else ():
            if name in self.type_variables and not (parent and name in builder.scopes[parent].bindings):
                # The read keeps the type variable from looking unused.
                builder.name(name, node)
                builder.type_parameter(name, self.type_variables[name])

    def _lower_defaults(self, function: Node) -> list[tuple[Node, int | None]]:
        """The parameters with their defaults, which run in the scope around the function."""
        parameters = code_children(function.child_by_field_name("parameters"))
        return [
            (one, self.lower_field(one, "value") if one.type.endswith("default_parameter") else None)
            for one in parameters
        ]

    def _declare_parameters(self, parameters: list[tuple[Node, int | None]], *, has_receiver: bool) -> None:
        builder = self.builder
        plain_kind: ParameterKind = "positional"
        for position, (node, default) in enumerate(parameters):
            if node.type == "identifier":
                builder.parameter(self.text(node), "receiver" if has_receiver and not position else plain_kind)
                continue
            pattern = (node.named_child(0) or node) if node.type.endswith("parameter") else node
            kind = _STAR_KINDS.get(pattern.type, "receiver" if has_receiver and not position else plain_kind)
            if kind == "rest" or node.type == "keyword_separator":
                plain_kind = "keyword"
            if pattern.type != "identifier" and pattern.type not in _STAR_KINDS:
                continue
            name, annotation = self.text(pattern).lstrip("* "), node.child_by_field_name("type")
            declared = OPAQUE if kind == "receiver" else self.lower_annotation(annotation)
            builder.parameter(
                name,
                kind,
                declared=declared,
                default=default,
                type_text=self.text(annotation),
                default_text=self.field_text(node, "value"),
            )


def _find_colon(definition: Node) -> Node | None:
    """The end of a definition's header. Comments may stand between it and the body."""
    return next((child for child in definition.children if child.type == ":"), None)
