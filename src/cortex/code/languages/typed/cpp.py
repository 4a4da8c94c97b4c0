"""Lowering of the declarations that C++ adds to C."""

from typing import ClassVar

from tree_sitter import Node

from cortex.code.form.lowering import list_code_children
from cortex.code.languages.typed.c import CLowering
from cortex.code.languages.typed.lowering import extend_unit
from cortex.code.languages.typed.nodes import find_child, first_child, get_field, last_child

_TEST_MACROS = frozenset({"TEST", "TEST_F", "TEST_P", "TYPED_TEST", "TYPED_TEST_P"})


class CppLowering(CLowering):
    """Lowering for C++, adding namespaces, templates, constructors and operators. All `.h` files use it."""

    grammar = "cpp"
    has_classes = True
    operators: ClassVar = {symbol: f"operator{symbol}" for symbol in ("+", "-", "*", "/", "==", "!=", "<", "<<", ">>")}

    def call_binary_operator(self, name: str, left: int, right: int, node: Node) -> None:
        super().call_binary_operator(name, left, right, node)
        if left and right and right != self.builder.constant("int"):
            self.builder.invoke(self.builder.name(name, node), [left, right], node, kind="operator")

    def on_namespace_definition(self, node: Node) -> None:
        name = self.field_text(node, "name").replace("::", ".")
        body = get_field(node, "body")
        if name and not find_child(node, "inline"):
            with self.builder.namespace(name, node, body, shared=True):
                self.lower(body)
            return
        before = self._in_unnamed_namespace
        self._in_unnamed_namespace = before or not name
        self.lower(body)
        self._in_unnamed_namespace = before

    def on_namespace_alias_definition(self, node: Node) -> None:
        target = self.builder.shared_namespace(self.text(last_child(node)).replace("::", ".").lstrip("."))
        self.builder.bind(self.field_text(node, "name"), target)

    def on_using_declaration(self, node: Node) -> None:
        target = last_child(node)
        if find_child(node, "namespace", "enum"):
            self.builder.import_all(self.lower_path(target))
        elif self.builder.scope.kind != "class":
            self.builder.bind(self.read_simple_name(target), self.lower_path(target), "file")

    def on_alias_declaration(self, node: Node) -> None:
        self.declare_alias(node, get_field(node, "name"), get_field(node, "type"), self._template_parameters)

    def on_template_declaration(self, node: Node) -> None:
        for parameter in list_code_children(get_field(node, "parameters")):
            name = get_field(parameter, "declarator") or find_child(parameter, "type_identifier")
            self._template_parameters.append(self.text(name))
        self._template = node
        self.lower(last_child(node))
        self._template_parameters = []

    def on_access_specifier(self, node: Node) -> None:
        if self.text(node) == "private":
            self._private_scopes.add(self.builder.scope.unit)
        else:
            self._private_scopes.discard(self.builder.scope.unit)

    def on_compound_statement(self, node: Node | None) -> None:
        """Lower a block, or a test: the grammar parses `TEST_CASE("title") { }` as a call and a block."""
        call = first_child(node.prev_named_sibling) if node and self.builder.scope.kind != "function" else None
        if (
            node is None
            or call is None
            or (macro := self.field_text(call, "function")) not in ("TEST_CASE", "SCENARIO")
        ):
            self.lower_block(node)
            return
        with self.builder.function(
            "test", self.name_test(macro, first_child(get_field(call, "arguments"))), node, None, node
        ):
            extend_unit(self.builder.unit, call)
            self.lower_children(node)

    def on_friend_declaration(self, node: Node) -> None:
        self.lower(find_child(node, "function_definition"))

    def on_field_initializer(self, node: Node) -> None:
        name = first_child(node)
        arguments = self.lower_each(last_child(node))
        # The name is either a base class or a field. A field's type is known only if this file declares it.
        if name is not None and self.read_simple_name(name)[:1].isupper():
            self.construct(self.lower_named_type(name), arguments, node)
        elif field_type := self._field_types.get((self.builder.find_enclosing_type(), self.text(name))):
            self.construct(self.lower_type(field_type), arguments, node)
        if len(arguments) == 1:
            self.builder.store(self.builder.receiver(), self.text(name), arguments[0], node)

    def on_function_definition(self, node: Node) -> None:
        header = get_field(node, "declarator")
        body = get_field(node, "body")
        match list_code_children(get_field(header, "parameters")):
            case [suite, name] if self.text(get_field(header, "declarator")) in _TEST_MACROS:
                with (
                    self.builder.extension(self.text(suite), self.lower_name(suite)),
                    self.builder.function("test", self.text(name), node, name, body),
                ):
                    self.describe(self.builder.unit, node)
                    self.lower_children(body)
            case _:
                super().on_function_definition(node)
