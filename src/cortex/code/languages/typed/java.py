"""Lowering of Java."""

from typing import ClassVar

from tree_sitter import Node

from cortex.code.form.expressions import OPAQUE, AttributeExpr, CallExpr, NameExpr
from cortex.code.form.lowering import list_code_children
from cortex.code.form.scopes import ScopeFlag
from cortex.code.languages.expression_lowering import find_children
from cortex.code.languages.typed.libraries import PROMOTED
from cortex.code.languages.typed.lowering import TypedLowering
from cortex.code.languages.typed.nodes import find_child, first_child, get_field, last_child

_TYPE_KINDS = {
    "interface_declaration": "interface",
    "annotation_type_declaration": "interface",
    "enum_declaration": "enum",
}


class JavaLowering(TypedLowering):
    """Lowering for Java. A file's top-level names belong to its package, regardless of its folder."""

    branches = frozenset(
        {"if_statement", "for_statement", "enhanced_for_statement", "while_statement", "do_statement"}
        | {"catch_clause", "ternary_expression"}
    )
    qualified_names: ClassVar = {"scoped_identifier": ("scope", "name")}
    generic_names = frozenset({"generic_type"})

    def __init__(self, source: bytes) -> None:
        super().__init__(source)
        self.builder.share_scope()
        # The modifiers of a declaration are needed several times in a row, so the last ones are kept.
        self._modified_node: Node | None = None
        self._modifiers: list[str] = []

    def read_modifiers(self, node: Node) -> list[str]:
        if node is not self._modified_node:
            modifiers = find_child(node, "modifiers")
            self._modifiers = [self.text(child) for child in modifiers.children] if modifiers else []
            self._modified_node = node
        return self._modifiers

    def find_annotations(self, node: Node) -> list[Node]:
        return find_children(find_child(node, "modifiers"), "annotation", "marker_annotation")

    def split_member(self, node: Node) -> tuple[Node | None, Node | None]:
        return get_field(node, "object"), get_field(node, "field")

    def lower_path(self, node: Node | None, owner: int | None = None) -> int:
        if node is not None and node.type == "scoped_type_identifier":
            node, owner = last_child(node), self.lower_path(first_child(node))
        return super().lower_path(node, owner)

    def on_package_declaration(self, node: Node) -> None:
        self.builder.share_scope(self.text(last_child(node)))

    def on_import_declaration(self, node: Node) -> None:
        name = self.text(first_child(node))
        if find_child(node, "asterisk"):
            self.builder.import_all(self.builder.import_module(name, node))
        elif not name.endswith("Kt"):
            self.builder.import_name(name, node)

    def on_class_declaration(self, node: Node) -> None:
        body = get_field(node, "body")
        with self.define_type(_TYPE_KINDS.get(node.type, "class"), node, get_field(node, "name"), body):
            self.lower_field(node, "type_parameters")
            for clause in find_children(node, "superclass", "super_interfaces", "extends_interfaces"):
                for base in self.lower_each(find_child(clause, "type_list") or clause):
                    self.builder.add_base(base)
            for component in find_children(get_field(node, "parameters"), "formal_parameter"):
                declared = self.lower_type_field(component)
                self.declare(component, get_field(component, "name"), declared)
                self.builder.bind(self.field_text(component, "name"), self.builder.generated_function(declared))
            if node.type == "enum_declaration":
                self.builder.add_enum_functions()
            self.lower_children(body)

    def on_type_parameters(self, node: Node) -> None:
        for parameter in list_code_children(node):
            name = self.text(find_child(parameter, "type_identifier"))
            self.declare_type_parameters({name: list_code_children(find_child(parameter, "type_bound"))})

    def on_enum_constant(self, node: Node) -> None:
        name = get_field(node, "name")
        self.builder.invoke(self.builder.receiver("class"), self.lower_each(get_field(node, "arguments")), name or node)
        self.declare_enum_constant(node, name, get_field(node, "body"))

    def on_method_declaration(self, node: Node) -> None:
        body = get_field(node, "body")
        kind = "constructor" if node.type.endswith("constructor_declaration") else "method"
        is_compact = node.type == "compact_constructor_declaration"
        with self.define_function(kind, node, get_field(node, "name"), body, self._read_flags(node)):
            self.lower_field(node, "type_parameters")
            self.lower(get_field(node.parent.parent if is_compact and node.parent else node, "parameters"))
            self.declare_result(get_field(node, "type"))
            self.lower(find_child(node, "throws"))
            if kind == "constructor" and not find_child(body, "explicit_constructor_invocation"):
                self.builder.call_base_constructor(body or node)
            self.lower_children(body)

    def _read_flags(self, method: Node) -> list[ScopeFlag]:
        modifiers = self.read_modifiers(method)
        if "private" in modifiers:
            return ["private"]
        if self.builder.unit.kind == "interface":
            return [] if get_field(method, "body") else ["abstract"]
        return ["internal"] if self.exporting_modifiers.isdisjoint(modifiers) else []

    def on_formal_parameter(self, node: Node) -> None:
        if self.builder.scope.kind == "function":
            declared = self._add_dimensions(node, self.lower_type_field(node))
            self.declare_parameter(get_field(node, "name"), get_field(node, "type"), declared=declared)

    def on_spread_parameter(self, node: Node) -> None:
        element = next((child for child in list_code_children(node) if child.type != "modifiers"), None)
        self.declare_parameter(get_field(last_child(node), "name"), element, "rest")

    def on_lambda_expression(self, node: Node) -> int:
        parameters = get_field(node, "parameters")
        body = get_field(node, "body")
        with self.builder.function("lambda", "", node, None, body) as function:
            if parameters is None or parameters.type == "formal_parameters":
                self.lower(parameters)
            else:
                for name in list_code_children(parameters) or [parameters]:
                    self.declare_parameter(name, None)
            self.lower_body(body)
        return function

    def on_field_declaration(self, node: Node) -> None:
        declared = self.lower_type_field(node)
        kind = "constant" if {"static", "final"} <= set(self.read_modifiers(node)) else ""
        for declarator in node.children_by_field_name("declarator"):
            value = self.lower_field(declarator, "value")
            self.declare(node, get_field(declarator, "name"), self._add_dimensions(declarator, declared), value, kind)
            self._declare_lombok_getter(node, self.field_text(declarator, "name"), declared)

    def _declare_lombok_getter(self, node: Node, name: str, declared: int) -> None:
        if node.type != "field_declaration":
            return
        annotations = {*self.builder.unit.decorators, *(word.lstrip("@") for word in self.read_modifiers(node))}
        if not annotations.isdisjoint({"Getter", "Data", "Value"}):
            self.builder.bind(make_accessor_name("get", name), self.builder.generated_function(declared))

    def on_resource(self, node: Node) -> None:
        value = self.builder.declared(self.lower_type_field(node), self.lower(last_child(node)))
        self.declare_local(get_field(node, "name"), value)
        self.builder.call_operator(value, "close", [], node)

    def on_enhanced_for_statement(self, node: Node) -> None:
        element = self.builder.element(self.lower_field(node, "value"))
        with self.builder.block(loop=True):
            self.declare_local(get_field(node, "name"), self.lower_type_field(node) or element)
            self.lower_field(node, "body")

    def on_catch_formal_parameter(self, node: Node) -> None:
        self.declare_local(get_field(node, "name"), self.builder.join(self.lower_each(find_child(node, "catch_type"))))

    def on_instanceof_expression(self, node: Node) -> int:
        self.lower_field(node, "left")
        self.lower_field(node, "pattern")
        self.declare_local(get_field(node, "name"), self.lower_field(node, "right"))
        return self.builder.constant("bool")

    def on_type_pattern(self, node: Node) -> None:
        self.declare_local(last_child(node), self.lower(first_child(node)))

    def on_switch_label(self, node: Node) -> None:
        if self.lower_each(node):
            self.builder.count_branch()

    def on_field_access(self, node: Node) -> int:
        if self.field_text(node, "field") == "this":
            return self.builder.instance(self.lower_field(node, "object"))
        return self.lower_member(node)

    def on_method_invocation(self, node: Node) -> int:
        target = get_field(node, "object")
        name = get_field(node, "name")
        callee = self.lower_path(name, self.lower(target) if target else None)
        types = self.lower_each(get_field(node, "type_arguments"))
        return self.builder.invoke(callee, self.lower_each(get_field(node, "arguments")), name or node, types)

    def on_method_reference(self, node: Node) -> int:
        owner = self.lower(first_child(node))
        return owner if find_child(node, "new") else self.builder.mark_called(self.lower_path(last_child(node), owner))

    def on_explicit_constructor_invocation(self, node: Node) -> None:
        callee = self.builder.receiver("class" if self.field_text(node, "constructor") == "this" else "super")
        self.builder.invoke(callee, self.lower_each(get_field(node, "arguments")), node)

    def on_object_creation_expression(self, node: Node) -> int:
        type_node = get_field(node, "type")
        outer = None if node.children[0].type == "new" else self.lower(node.children[0])
        created = self.builder.mark_type(self.lower_path(type_node, outer))
        types = self.lower_type_arguments(type_node)
        value = self.builder.invoke(created, self.lower_each(get_field(node, "arguments")), node, types)
        if body := find_child(node, "class_body"):
            name = self.read_simple_name(type_node).rpartition(".")[2]
            return self.define_anonymous_class(name, [self.builder.instance(created, types)], body)
        return value

    def on_binary_expression(self, node: Node) -> int:
        value = super().on_binary_expression(node)
        if isinstance(self.builder.expressions[value], NameExpr | AttributeExpr | CallExpr):
            return self.builder.attribute(value, PROMOTED, node)
        return value

    def on_array_access(self, node: Node) -> int:
        return self.builder.subscript(self.lower_field(node, "array"), self.lower_field(node, "index"))

    def on_array_creation_expression(self, node: Node) -> int:
        return self.builder.array_of(self.lower_each(node)[0])

    def on_class_literal(self, node: Node) -> int:
        return self.builder.instance(self.builder.name("Class", node), self.lower_each(node))

    def on_type_identifier(self, node: Node) -> int:
        return OPAQUE if self.text(node) == "var" else self.lower_named_type(node)

    def on_array_type(self, node: Node) -> int:
        return self._add_dimensions(node, self.lower_field(node, "element"))

    def on_decimal_integer_literal(self, node: Node) -> int:
        return self.builder.constant("long" if self.text(node).endswith(("l", "L")) else "int")

    def on_decimal_floating_point_literal(self, node: Node) -> int:
        return self.builder.constant("float" if self.text(node).endswith(("f", "F")) else "double")

    def _add_dimensions(self, node: Node, element: int) -> int:
        for _ in range(self.field_text(node, "dimensions").count("[")):
            element = self.builder.array_of(element)
        return element

    on_interface_declaration = on_enum_declaration = on_record_declaration = on_class_declaration
    on_annotation_type_declaration = on_class_declaration
    on_constructor_declaration = on_compact_constructor_declaration = on_method_declaration
    on_annotation_type_element_declaration = on_method_declaration
    on_local_variable_declaration = on_constant_declaration = on_field_declaration
    on_record_pattern_component = on_type_pattern
    on_hex_integer_literal = on_decimal_integer_literal
    on_generic_type = on_scoped_type_identifier = TypedLowering.lower_named_type
    on_integral_type = on_floating_point_type = on_boolean_type = on_void_type = TypedLowering.lower_builtin_type
    on_wildcard = on_annotated_type = on_unary_expression = on_update_expression = TypedLowering.lower_last
    on_block = on_catch_clause = on_switch_rule = on_try_with_resources_statement = TypedLowering.lower_block
    on_cast_expression = TypedLowering.lower_cast
    on_ternary_expression = TypedLowering.lower_conditional
    on_this = TypedLowering.lower_this
    on_super = TypedLowering.lower_super
    on_module_declaration = TypedLowering.skip


def make_accessor_name(verb: str, name: str) -> str:
    return verb + name[:1].upper() + name[1:]
