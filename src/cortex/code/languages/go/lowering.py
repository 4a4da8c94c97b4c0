"""Lowering of Go's types, functions, statements and expressions."""

import re

from tree_sitter import Node

from cortex.code.form.expressions import OPAQUE
from cortex.code.form.lowering import Lowering, list_code_children
from cortex.code.form.scopes import ScopeFlag
from cortex.code.languages.comments import read_doc_comment
from cortex.code.languages.expression_lowering import ExpressionLowering, find_children
from cortex.code.languages.go.rules import EXTERNAL_TEST_KEY, PACKAGE_KEY
from cortex.code.units import Unit

_TYPE_KINDS = {"struct_type": "struct", "interface_type": "interface"}
_MAJOR_VERSION = re.compile(r"[/.]v\d+$")
_CONTAINER_TYPES = frozenset({"slice_type", "array_type", "implicit_length_array_type", "map_type"})


class GoLowering(ExpressionLowering):
    on_pointer_type = on_parenthesized_type = on_negated_type = on_type_elem = on_type_constraint = Lowering.lower_last
    branches = frozenset({"if_statement", "for_statement", "expression_case", "type_case", "communication_case"})

    on_identifier = Lowering.lower_name
    on_parenthesized_expression = on_literal_element = on_type_assertion_expression = Lowering.lower_last
    on_block = on_if_statement = on_expression_switch_statement = Lowering.lower_block
    on_expression_case = on_default_case = on_communication_case = Lowering.lower_block
    on_for_statement = Lowering.lower_loop
    on_interpreted_string_literal = on_raw_string_literal = ExpressionLowering.lower_string
    on_int_literal = ExpressionLowering.lower_number
    on_nil = on_true = on_false = ExpressionLowering.lower_null
    on_return_statement = ExpressionLowering.lower_return

    def __init__(self, source: bytes) -> None:
        super().__init__(source)
        self._package_names: set[str] = set()

    # Types. A declaration becomes a symbol, and a use becomes a value of that type.

    def on_type_identifier(self, node: Node) -> int:
        return self.builder.instance(self.lower_type_name(node))

    on_qualified_type = on_type_identifier

    def on_generic_type(self, node: Node) -> int:
        name = self.text(node.children[0])
        arguments = self.lower_each(node.children[-1])
        if name in ("iter.Seq", "iter.Seq2") and arguments:  # `range` iterates over these like a map
            return self.builder.collection("map", arguments[-1], arguments[0])
        return self.builder.instance(self.lower_type_name(node), arguments)

    def on_slice_type(self, node: Node) -> int:
        return self.builder.collection("slice", self.lower_last(node))

    on_array_type = on_implicit_length_array_type = on_channel_type = on_slice_type

    def on_map_type(self, node: Node) -> int:
        return self.builder.collection("map", self.lower_field(node, "value"), self.lower_field(node, "key"))

    def on_function_type(self, node: Node) -> int:
        self.lower_field(node, "parameters")
        return self.builder.function_type([], self.lower_field(node, "result"))

    def on_parameter_list(self, node: Node) -> int:
        results = [self.lower_field(declaration, "type") for _, declaration in self.list_parameters(node)]
        return results[0] if len(results) == 1 else self.builder.sequence("tuple", results)

    def on_struct_type(self, node: Node) -> int:
        fields = [
            (self.builder.constant("string", name), self.lower_field(declaration, "type"))
            for name, declaration in self.list_parameters(node.children[-1])
        ]
        return self.builder.mapping("struct", fields)

    def on_interface_type(self, node: Node) -> None:
        """Lower an anonymous interface, whose value may be of any type."""
        for member in list_code_children(node):
            self.lower_children(member)

    def on_type_parameter_list(self, node: Node) -> None:
        for name, declaration in self.list_parameters(node):
            self.builder.type_parameter(name, self.lower_field(declaration, "type"))

    def on_type_spec(self, node: Node) -> None:
        name = node.children[0]
        definition = node.children[-1]
        kind = _TYPE_KINDS.get(definition.type, "type")
        flags: list[ScopeFlag] = ["structural"] if kind == "interface" else []
        statement = find_declaration(node)
        body = None if kind == "type" else definition.child(1)
        with self.builder.type_definition(kind, self.text(name), statement, name, body, flags) as value:
            self.set_metadata(self.builder.unit, statement)
            self.lower_field(node, "type_parameters")
            if kind == "struct":
                self.lower_children(body)
            else:
                for member in list_code_children(definition) if kind == "interface" else [definition]:
                    if base := self.lower(member):
                        self.builder.add_base(base)
        self.builder.bind(self.text(name), value)

    def on_type_alias(self, node: Node) -> None:
        self.declare_unit("type", node.children[0], self.builder.type_of(self.lower_field(node, "type")), node)

    def on_field_declaration(self, node: Node) -> None:
        value = self.lower_field(node, "type")
        names = find_children(node, "field_identifier")
        for name in names:
            self.declare_unit("field", name, value, node)
        if not names:
            self.builder.add_base(value)
            self.builder.bind(self.field_text(node, "type").partition("[")[0].rpartition(".")[2], value)

    def lower_type_name(self, node: Node) -> int:
        """Lower a plain, qualified or generic name to the type itself, instead of an instance."""
        if node.type == "generic_type":
            node = node.children[0]
        if node.type not in ("type_identifier", "qualified_type"):
            return OPAQUE
        return self.lower_dotted_name(self.text(node), node, is_type=True)

    def list_parameters(self, node: Node | None) -> list[tuple[str, Node]]:
        """Return each name in a list such as `a, b int` with its declaration. An unnamed parameter is `_`."""
        return [
            (name, declaration)
            for declaration in list_code_children(node)
            for name in [self.text(one) for one in declaration.children_by_field_name("name") if one.is_named] or ["_"]
        ]

    def declare_unit(self, kind: str, name: Node, value: int, node: Node) -> None:
        statement = find_declaration(node)
        self.set_metadata(self.builder.variable(kind, self.text(name), value, statement, name), statement)

    def set_metadata(self, unit: Unit, node: Node) -> None:
        unit.docstring = read_doc_comment(self.source, node)
        unit.exported = unit.name[:1].isupper()

    # Functions, statements and expressions

    def on_package_clause(self, node: Node) -> None:
        name = self.text(node.children[-1])
        self.builder.mention(EXTERNAL_TEST_KEY if name.endswith("_test") else PACKAGE_KEY + name)
        self.builder.unit.docstring = read_doc_comment(self.source, node)

    def on_import_spec(self, node: Node) -> None:
        path = self.read_unquoted(node.child_by_field_name("path"))
        package = self.builder.import_module(path, node)
        usual_name = _MAJOR_VERSION.sub("", path).rpartition("/")[2].removeprefix("go-").removesuffix("-go")
        name = self.field_text(node, "name") or usual_name
        if name == ".":
            self.builder.import_all(package)
        else:
            self._package_names.add(name)
            self.builder.bind(name, package, "file")

    def on_function_declaration(self, node: Node) -> None:
        name = self.field_text(node, "name")
        kind = "function" if node.type == "function_declaration" else "method"
        self.builder.bind(name, self._lower_function(node, kind, name))

    on_method_elem = on_function_declaration

    def on_method_declaration(self, node: Node) -> None:
        receivers = self.list_parameters(node.child_by_field_name("receiver"))
        words = re.findall(r"\w+", self.field_text(receivers[0][1], "type")) if receivers else []
        type_name, *type_parameters = words or ["_"]
        with self.builder.extension(type_name, self.builder.type_name(type_name, node)):
            for name in type_parameters:
                self.builder.type_parameter(name)
            self.on_function_declaration(node)

    def on_func_literal(self, node: Node) -> int:
        return self._lower_function(node, "lambda", "")

    def on_var_spec(self, node: Node) -> None:
        self._declare_values(node, "variable", self.lower_field(node, "type"))

    def on_const_declaration(self, node: Node) -> None:
        declared = OPAQUE
        for specification in list_code_children(node):
            # A constant without a value repeats the one before it.
            if specification.child_by_field_name("value"):
                declared = self.lower_field(specification, "type")
            self._declare_values(specification, "constant", declared)

    def on_short_var_declaration(self, node: Node) -> None:
        targets = list_code_children(node.child_by_field_name("left"))
        for target, value in zip(targets, self._lower_values(targets, node.child_by_field_name("right")), strict=False):
            self._declare_local(self.text(target), value)

    on_receive_statement = on_short_var_declaration

    def on_assignment_statement(self, node: Node) -> None:
        builder = self.builder
        targets = list_code_children(node.child_by_field_name("left"))
        for target, value in zip(targets, self._lower_values(targets, node.child_by_field_name("right")), strict=False):
            if target.type == "selector_expression":
                builder.store(self.lower_field(target, "operand"), self.field_text(target, "field"), value, target)
            elif target.type == "index_expression":
                builder.store_item(self.lower_field(target, "operand"), self.lower_field(target, "index"), value)
            elif target.type != "identifier":
                self.lower(target)
            elif (name := self.text(target)) != "_":
                self._assign(name, target, value)

    def on_range_clause(self, node: Node) -> None:
        subject = self.lower_field(node, "right")
        values = (self.builder.element(subject), self.builder.subscript(subject))
        for target, value in zip(list_code_children(node.child_by_field_name("left")), values, strict=False):
            self._declare_local(self.text(target), value)

    def on_type_switch_statement(self, node: Node) -> None:
        self.lower_field(node, "initializer")
        subject = self.lower_field(node, "value")
        alias = self.field_text(node, "alias") or "_"
        for case in find_children(node, "type_case", "default_case"):
            types = case.children_by_field_name("type")
            with self.builder.block():
                self._declare_local(alias, self.lower(types[0]) if len(types) == 1 else subject)
                self.lower(case)

    def on_expression_list(self, node: Node) -> int:
        values = self.lower_each(node)
        return values[0] if len(values) == 1 else self.builder.sequence("tuple", values)

    def on_selector_expression(self, node: Node) -> int:
        field = node.children[-1]
        member = self.builder.attribute(self.lower_field(node, "operand"), self.text(field), field)
        is_package = self.field_text(node, "operand") in self._package_names
        return member if is_package else self.builder.mark_owner(member, "value")

    def on_index_expression(self, node: Node) -> int:
        return self.builder.subscript(self.lower_field(node, "operand"), self.lower_field(node, "index"))

    def on_slice_expression(self, node: Node) -> int:
        return self.builder.slice(self.lower_each(node)[0], None)

    def on_unary_expression(self, node: Node) -> int:
        value = self.lower_last(node)
        return self.builder.element(value) if node.children[0].type == "<-" else value

    def on_binary_expression(self, node: Node) -> int:
        """Lower a binary expression. Arithmetic keeps the named type of its operands."""
        if self.field_text(node, "operator") in ("&&", "||"):
            self.builder.count_branch()
        return self.builder.union(self.lower_each(node))

    def on_variadic_argument(self, node: Node) -> int:
        return self.builder.spread(self.lower_last(node))

    def on_call_expression(self, node: Node) -> int:
        function = node.children[0]
        callee = self.lower(function)
        types = self.lower_each(node.child_by_field_name("type_arguments"))
        arguments = self.lower_each(node.child_by_field_name("arguments"))
        if arguments and function.type == "identifier" and self.text(function) in ("new", "make"):
            return arguments[0]
        return self.builder.call(callee, arguments, node.children[-1], type_arguments=types)

    def on_type_conversion_expression(self, node: Node) -> int:
        """Lower a conversion, or a call such as `Generic[T](x)` or `table[key](x)` that the grammar parses as one."""
        target = node.children[0]
        operand = self.lower_field(node, "operand")
        if target.type != "generic_type":
            return self.lower(target)
        self.lower(target.children[-1])
        callee = self.lower_dotted_name(self.text(target.children[0]), node)
        return self.builder.call(self.builder.subscript(callee), [operand], node)

    def on_composite_literal(self, node: Node) -> int:
        type_node = node.children[0]
        return self._lower_literal(node.children[-1], type_node, self.lower(type_node))

    def _lower_literal(self, body: Node, type_node: Node | None, declared: int) -> int:
        builder = self.builder
        is_container = type_node is not None and type_node.type in _CONTAINER_TYPES
        item_type = type_node.children[-1] if type_node and is_container else None
        pairs = []
        for element in list_code_children(body):
            key = element.child_by_field_name("key")
            value = self._lower_item(element.child_by_field_name("value") or element, item_type, declared)
            if is_container or not self.text(key).isidentifier():
                pairs.append((self.lower(key), value))
            else:
                builder.store(declared, self.text(key), value, element)
        if type_node is not None and (named := self.lower_type_name(type_node)):
            builder.call(named, [], body, kind="operator")
        if not pairs:
            return declared
        if any(key for key, _ in pairs):
            return builder.declared(declared, builder.mapping("map", pairs))
        return builder.declared(declared, builder.sequence("slice", [value for _, value in pairs]))

    def _lower_item(self, element: Node, item_type: Node | None, container: int) -> int:
        for body in find_children(element, "literal_value"):
            if item_type is not None and item_type.type == "pointer_type":
                item_type = item_type.children[-1]
            return self._lower_literal(body, item_type, self.builder.subscript(container))
        return self.lower(element)

    def _lower_function(self, node: Node, kind: str, name: str) -> int:
        builder = self.builder
        body = node.child_by_field_name("body")
        result = node.child_by_field_name("result")
        with builder.function(kind, name, node, node.child_by_field_name("name"), body) as value:
            self.set_metadata(builder.unit, node)
            self.lower_field(node, "type_parameters")
            builder.declare_result(self.lower(result), self.text(result))
            for receiver, declaration in self.list_parameters(node.child_by_field_name("receiver")):
                builder.parameter(receiver, "receiver", type_text=self.field_text(declaration, "type"))
            for parameter, declaration in self.list_parameters(node.child_by_field_name("parameters")):
                builder.parameter(
                    parameter,
                    "rest" if declaration.type.startswith("variadic") else "positional",
                    declared=self.lower_field(declaration, "type"),
                    type_text=self.field_text(declaration, "type"),
                )
            if result is not None and result.type == "parameter_list":
                for variable, declaration in self.list_parameters(result):
                    self._declare_local(variable, self.lower_field(declaration, "type"))
            self.lower_children(body)
        return value

    def _lower_values(self, targets: list[Node], right: Node | None) -> list[int]:
        sources = [right] if right and right.type != "expression_list" else list_code_children(right)
        if _defines_function(targets, sources):
            return [self._lower_function(sources[0], "function", self.text(targets[0]))]
        values = [self.lower(source) for source in sources]
        if len(values) == 1 < len(targets) and sources[0].type in ("call_expression", "type_conversion_expression"):
            return [self.builder.element(values[0], position) for position in range(len(targets))]
        return values + [OPAQUE] * (len(targets) - len(values))

    def _declare_values(self, node: Node, kind: str, declared: int) -> None:
        targets = find_children(node, "identifier")
        right = node.child_by_field_name("value")
        for target, value in zip(targets, self._lower_values(targets, right), strict=False):
            name = self.text(target)
            if self.builder.scope_index or name == "_" or _defines_function(targets, list_code_children(right)):
                self._declare_local(name, self.builder.declared(declared, value))
            else:
                self.declare_unit(kind, target, self.builder.declared(declared, value), node)

    def _assign(self, name: str, target: Node, value: int) -> None:
        """Assign to a variable, keeping its declared type. The assigned value matters only for function types."""
        bindings = self.builder.scope.bindings.get(name, [])
        if bindings and bindings[0].visibility == bindings[-1].visibility == "scope":
            self.builder.bind(name, self.builder.declared(bindings[0].expression, value))
        else:
            self._declare_local(name, self.builder.declared(self.lower(target), value))

    def _declare_local(self, name: str, value: int) -> None:
        if name != "_":
            self.builder.bind(name, value, "block" if self.builder.block_index else "scope")


def find_declaration(node: Node) -> Node:
    """Return the `type`, `var` or `const` declaration around a spec, or the spec itself if it is in a group."""
    parent = node.parent
    return parent if parent is not None and parent.type.endswith("_declaration") and parent.child_count == 2 else node


def _defines_function(targets: list[Node], sources: list[Node]) -> bool:
    return [node.type for node in (*targets, *sources)] == ["identifier", "func_literal"]
