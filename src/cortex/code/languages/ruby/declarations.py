"""Lowers Ruby's classes, modules, methods and assignments."""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from typing import Literal

from msgspec import Struct
from tree_sitter import Node

from cortex.code.form.expressions import OPAQUE
from cortex.code.form.keys import join_names
from cortex.code.form.lowering import code_children
from cortex.code.form.scopes import ParameterKind, ScopeFlag
from cortex.code.languages.comments import read_doc_comment
from cortex.code.languages.expression_lowering import ExpressionLowering, find_children

_PARAMETER_KINDS: dict[str, ParameterKind] = {
    "splat_parameter": "rest",
    "hash_splat_parameter": "keyword_rest",
    "keyword_parameter": "keyword",
    "block_parameter": "keyword",
}


class RubyBody(Struct):
    """The state of a class or method body while it is lowered."""

    receiver: Literal["instance", "class"] = "instance"
    method: str = ""
    # The instance methods of a class, from which class methods of the same name must be told apart.
    instance_methods: frozenset[str] = frozenset()
    is_singleton: bool = False
    is_private: bool = False
    variables: set[str] = set()


class RubyDeclarationLowering(ExpressionLowering):
    """The handlers for declarations."""

    def __init__(self, source: bytes) -> None:
        super().__init__(source)
        self.builder.share_scope()
        self.body = RubyBody()

    @contextmanager
    def using_body(self, body: RubyBody) -> Iterator[None]:
        outer, self.body = self.body, body
        try:
            yield
        finally:
            self.body = outer

    def on_self(self, node: Node) -> int:
        return self.builder.receiver(self.body.receiver)

    def on_class(self, node: Node) -> None:
        name = node.child_by_field_name("name") or node
        self._lower_class(node, name, node.child_by_field_name("body"), self.lower_field(node, "superclass"))

    on_module = on_class

    def on_singleton_class(self, node: Node) -> None:
        with self.using_body(RubyBody("class", instance_methods=self.body.instance_methods, is_singleton=True)):
            self.lower_field(node, "body")

    def on_method(self, node: Node) -> None:
        self.define_method(self.field_text(node, "name"), node, node)

    on_singleton_method = on_method

    def on_alias(self, node: Node) -> None:
        self.alias_method(code_children(node))

    def on_assignment(self, node: Node) -> int:
        left, right = node.children[0], node.children[-1]
        if left.type != "constant":
            value = self.lower(right)
            self.assign(left, value)
            return value
        if self.text(right).startswith(("Struct.new", "Data.define", "Class.new")):
            base = self.lower_each(right.child_by_field_name("arguments")) if self.text(right)[0] == "C" else []
            self._lower_class(node, left, right.child_by_field_name("block"), base[0] if base else OPAQUE)
            return OPAQUE
        value = self.lower(right)
        unit = self.builder.variable("constant", self.text(left), value, node, left)
        unit.docstring = read_doc_comment(self.source, node)
        return value

    def on_operator_assignment(self, node: Node) -> int:
        left = node.children[0]
        if left.type == "identifier":
            self.body.variables.add(self.text(left))
        old, new = self.lower(left), self.lower_field(node, "right")
        if self.field_text(node, "operator") != "||=":
            self.assign(left, old)
            return old
        self.builder.count_branch()
        with self.builder.block():
            self.assign(left, new)
        return self.builder.union([old, new])

    def assign(self, target: Node, value: int) -> None:
        builder, name = self.builder, self.text(target)
        if target.type == "identifier":
            self.body.variables.add(name)
            builder.bind(name, value, "file")
        elif target.type in ("instance_variable", "class_variable") and builder.enclosing_type():
            builder.store(self.on_self(target), name, value, target)
        elif target.type == "call":
            owner, setter = self.lower_field(target, "receiver"), self.field_text(target, "method") + "="
            builder.call(builder.attribute(owner, setter, target), [value], target)
        elif target.type == "element_reference":
            owner, *indexes = self.lower_each(target)
            builder.store_item(owner, indexes[0] if indexes else OPAQUE, value)
            builder.call(builder.attribute(owner, "[]=", target), [*indexes, value], target, kind="operator")
        else:
            for position, part in enumerate(code_children(target)):
                self.assign(part, builder.element(value, position))

    def define_method(self, name: str, node: Node, definition: Node) -> None:
        """Lower the method `node`, whose parameters and body are those of `definition`."""
        builder, outer = self.builder, self.body
        is_singleton = outer.is_singleton or node.type == "singleton_method"
        kind = "constructor" if name == "initialize" else "method" if builder.enclosing_type() else "function"
        flags: list[ScopeFlag] = ["class_method"] if is_singleton else []
        header = [child for child in node.children if child.type not in ("body_statement", "comment", "end", ";")]
        body = definition.child_by_field_name("body")
        with (
            builder.qualifier("self" if is_singleton and name in outer.instance_methods else ""),
            builder.function(
                kind, name, node, node.child_by_field_name("name"), header[-1].next_sibling or body, flags
            ) as value,
            self.using_body(RubyBody("class" if is_singleton else "instance", name)),
        ):
            builder.unit.docstring = read_doc_comment(self.source, node)
            builder.unit.exported = not outer.is_private
            self.lower_callable(definition)
        self.bind_merged(name, value)

    def lower_callable(self, definition: Node) -> None:
        """Lower the parameters and the body of the open function."""
        for parameter in code_children(definition.child_by_field_name("parameters")):
            name = self.field_text(parameter, "name") or self.text(parameter)
            default = parameter.child_by_field_name("value")
            self.builder.parameter(
                name,
                _PARAMETER_KINDS.get(parameter.type, "positional"),
                default=self.lower(default) if default else None,
                default_text=self.text(default),
            )
            self.body.variables.add(name)
        self.builder.add_return(self.lower_field(definition, "body"))

    def alias_method(self, names: Sequence[Node]) -> None:
        if len(names) == 2:
            alias, original = map(self.symbol_name, names)
            self.builder.bind(alias, self.builder.attribute(self.builder.receiver(), original, names[1]))

    def symbol_name(self, node: Node | None) -> str:
        return self.string_value(node).lstrip(":\"'")

    def _lower_class(self, node: Node, name_node: Node, body: Node | None, superclass: int) -> None:
        builder = self.builder
        outer, _, name = self.text(name_node).replace("::", ".").lstrip(".").rpartition(".")
        namespace = builder.scope.namespace
        methods = frozenset(self.field_text(method, "name") for method in find_children(body, "method"))
        with ExitStack() as stack:
            if outer:
                stack.enter_context(builder.extension(outer, self.lower_dotted_name(outer, node)))
                namespace = namespace if namespace == outer else join_names(namespace or "", outer)
                builder.share_scope(namespace)
            kind = "trait" if node.type == "module" else "class"
            header_end = (node.child_by_field_name("superclass") or name_node).next_sibling
            with builder.type_definition(kind, name, node, name_node, header_end, ["partial"]) as value:
                builder.unit.docstring = read_doc_comment(self.source, node)
                if namespace is not None:
                    builder.share_scope(join_names(namespace, name))
                if superclass:
                    builder.add_base(superclass)
                with self.using_body(RubyBody("class", instance_methods=methods)):
                    self.lower(body)
                # The module that was included last is searched first, and the superclass after all of them.
                builder.scope.bases.reverse()
            builder.bind(name, value)
