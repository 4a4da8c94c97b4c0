"""Lowering of C#."""

import re
from typing import ClassVar

from tree_sitter import Node

from cortex.code.form.expressions import OPAQUE
from cortex.code.form.lowering import list_code_children
from cortex.code.form.scopes import ParameterKind, ScopeFlag
from cortex.code.languages.expression_lowering import find_children
from cortex.code.languages.typed.conditionals import ConditionalLowering
from cortex.code.languages.typed.lowering import TypedLowering, lower_literal
from cortex.code.languages.typed.nodes import find_child, find_child_after, first_child, get_field, last_child
from cortex.code.units import Unit

_SUMMARY_TAG = re.compile(r"</?(?:summary|remarks|para)>")
INDEXER = "this[]"
_TYPE_KINDS = {"interface_declaration": "interface", "struct_declaration": "struct", "enum_declaration": "enum"}


class CSharpLowering(ConditionalLowering):
    """Lowering for C#. A property with code becomes one function for all accessors. Other properties become fields."""

    branches = frozenset(
        {"if_statement", "for_statement", "foreach_statement", "while_statement", "do_statement", "catch_clause"}
        | {"conditional_expression", "switch_section", "switch_expression_arm"}
    )
    qualified_names: ClassVar = {"qualified_name": ("qualifier", "name"), "alias_qualified_name": ("qualifier", "name")}
    generic_names = frozenset({"generic_name"})
    grammar = "csharp"
    uses = frozenset({"invocation_expression", "object_creation_expression", "member_access_expression", "argument"})
    operators: ClassVar = {symbol: f"operator{symbol}" for symbol in ("+", "-", "*", "/", "%", "==", "!=", "<", ">")}

    def __init__(self, source: bytes) -> None:
        super().__init__(source)
        self.builder.share_scope()
        self._before_question_mark = OPAQUE

    def read_modifiers(self, node: Node) -> list[str]:
        return [self.text(modifier) for modifier in find_children(node, "modifier")]

    def find_annotations(self, node: Node) -> list[Node]:
        return [one for group in find_children(node, "attribute_list") for one in find_children(group, "attribute")]

    def describe(self, unit: Unit, node: Node) -> None:
        super().describe(unit, node)
        unit.docstring = _SUMMARY_TAG.sub("", unit.docstring).strip()

    def split_member(self, node: Node) -> tuple[Node | None, Node | None]:
        if node.type in ("member_access_expression", "member_binding_expression"):
            return get_field(node, "expression"), get_field(node, "name")
        return None, None

    def on_attribute(self, node: Node) -> None:
        self.builder.name(self.read_simple_name(get_field(node, "name")) + "Attribute", node)
        self.lower_children(node)

    def on_using_directive(self, node: Node) -> None:
        target = last_child(node)
        alias = self.field_text(node, "name")
        name = self.text(target).removeprefix("global::")
        if not alias:
            add = self.builder.import_everywhere if find_child(node, "global") else self.builder.import_all
            add(self.builder.import_module(name, node))
        elif "<" in name:
            self.builder.bind(alias, self.builder.type_of(self.lower_type(target)), "file")
        else:
            self.builder.import_name(name, node, alias)

    def on_namespace_declaration(self, node: Node) -> None:
        body = get_field(node, "body")
        with self.builder.namespace(self.field_text(node, "name"), node, body or find_child(node, ";"), shared=True):
            for child in list_code_children(node)[1:]:
                self.lower(child)

    def on_class_declaration(self, node: Node) -> None:
        body = get_field(node, "body")
        with self.define_type(_TYPE_KINDS.get(node.type, "class"), node, get_field(node, "name"), body):
            self._declare_generics(node)
            bases = find_child(node, "base_list")
            for base in list_code_children(bases):
                if base.type != "argument_list":
                    self.builder.add_base(self.lower_type(get_field(base, "type") or base))
            if parameters := find_child(node, "parameter_list"):
                self._define_primary_constructor(parameters, bases)
            self.lower_children(body)
            self.lower_omitted_branches(node)

    def _define_primary_constructor(self, parameters: Node, bases: Node | None) -> None:
        owner = self.builder.unit
        with self.define_function("constructor", parameters, None, None, name=owner.name):
            self.builder.unit.exported = owner.exported
            self._declare_parameters(parameters)
            if arguments := find_child(bases, "argument_list") or find_child(first_child(bases), "argument_list"):
                self._call(self.builder.receiver("super"), arguments, arguments)
        for parameter in find_children(parameters, "parameter"):
            self.declare(parameter, get_field(parameter, "name"), self.lower_type_field(parameter))

    def on_enum_member_declaration(self, node: Node) -> None:
        self.lower_field(node, "value")
        self.declare(node, get_field(node, "name"), self.builder.own_instance(), kind="constant")

    def on_delegate_declaration(self, node: Node) -> None:
        generics = [self.field_text(one, "name") for one in list_code_children(find_child(node, "type_parameter_list"))]
        self.declare_alias(node, get_field(node, "name"), get_field(node, "parameters"), generics)

    def on_parameter_list(self, node: Node) -> int:
        parameters = [self.lower_type_field(one) for one in find_children(node, "parameter")]
        return self.builder.function_type(parameters, self.lower_type(get_field(node.parent, "type")))

    def on_method_declaration(self, node: Node) -> None:
        body = get_field(node, "body")
        parameters = get_field(node, "parameters")
        modifiers = self.read_modifiers(node)
        kind = "constructor" if node.type == "constructor_declaration" else self.function_kind
        flags: list[ScopeFlag] = ["declaration"] if body is None and "partial" in modifiers else []
        if (first := first_child(parameters)) and "this" in self.read_modifiers(first):
            flags.append("extension")
        with self.define_function(kind, node, get_field(node, "name"), body, flags, self._get_special_name(node)):
            self._declare_generics(node)
            self._declare_parameters(parameters)
            self.declare_result(get_field(node, "returns") or get_field(node, "type"))
            if initializer := find_child(node, "constructor_initializer"):
                callee = self.builder.receiver("super" if find_child(initializer, "base") else "class")
                self._call(callee, last_child(initializer), initializer)
            elif kind == "constructor" and "static" not in modifiers:
                self.builder.call_base_constructor(node)
            self.lower(body)
            self.lower_omitted_branches(node)

    def _get_special_name(self, node: Node) -> str:
        match node.type:
            case "operator_declaration":
                return "operator" + self.field_text(node, "operator")
            case "conversion_operator_declaration":
                return "operator " + self.field_text(node, "type")
            case "destructor_declaration":
                return "~" + self.field_text(node, "name")
        return INDEXER if node.type == "indexer_declaration" else ""

    def on_property_declaration(self, node: Node) -> None:
        accessors = get_field(node, "accessors")
        value = get_field(node, "value")
        name = get_field(node, "name")
        bodies = [body for accessor in list_code_children(accessors) if (body := get_field(accessor, "body"))]
        is_abstract = self.builder.unit.kind == "interface" or "abstract" in self.read_modifiers(node)
        if name and accessors and not bodies and not is_abstract:
            self._declare_initialized(node, name, self.lower_type_field(node), value)
            return
        flags: list[ScopeFlag] = ["property", "setter"] if name else []
        with self.define_function("property", node, name, accessors or value, flags, self._get_special_name(node)):
            self._declare_parameters(get_field(node, "parameters"))
            self.declare_result(get_field(node, "type"))
            if bodies:
                self.builder.bind("value", self.builder.scope.declared_result)
            for body in [*bodies, value]:
                self.lower(body)
            self.lower_omitted_branches(node)

    def on_lambda_expression(self, node: Node) -> int:
        parameters = get_field(node, "parameters")
        body = last_child(node)
        with self.builder.function("lambda", "", node, None, body) as function:
            if parameters and parameters.type == "implicit_parameter":
                self.declare_parameter(parameters, None)
            self._declare_parameters(parameters)
            self.lower_body(body)
        return function

    def _declare_generics(self, node: Node) -> None:
        parameters = list_code_children(find_child(node, "type_parameter_list"))
        bounds: dict[str, list[Node]] = {self.field_text(parameter, "name"): [] for parameter in parameters}
        for clause in find_children(node, "type_parameter_constraints_clause"):
            types = [get_field(constraint, "type") for constraint in list_code_children(clause)]
            bounds[self.text(first_child(clause))] = [bound for bound in types if bound]
        self.declare_type_parameters(bounds)

    def _declare_parameters(self, parameters: Node | None) -> None:
        for parameter in find_children(parameters, "parameter"):
            kind: ParameterKind = "receiver" if "this" in self.read_modifiers(parameter) else "positional"
            self.declare_parameter(
                get_field(parameter, "name"), get_field(parameter, "type"), kind, find_child_after(parameter, "=")
            )
        if rest := get_field(parameters, "type"):
            self.declare_parameter(get_field(parameters, "name"), rest, "rest", declared=self.lower_type_field(rest))

    def on_field_declaration(self, node: Node) -> None:
        declaration = find_child(node, "variable_declaration") or node
        declared = self.lower_type_field(declaration)
        for declarator in find_children(declaration, "variable_declarator"):
            name = get_field(declarator, "name")
            self._declare_initialized(node, name, declared, find_child_after(declarator, "="))
            if name and find_child(node, "using"):
                self.builder.call_operator(self.lower_name(name), "Dispose", [], name)

    def on_using_statement(self, node: Node) -> None:
        with self.builder.block():
            self.on_field_declaration(node)
            for child in list_code_children(node):
                if child.type != "variable_declaration":
                    self.builder.call_operator(self.lower(child), "Dispose", [], child)

    def _declare_initialized(self, node: Node, name: Node | None, declared: int, value: Node | None) -> None:
        kind = "constant" if "const" in self.read_modifiers(node) else ""
        self.declare(node, name, declared, self._lower_expecting(value, declared), kind)

    def _lower_expecting(self, node: Node | None, expected: int) -> int:
        """Lower a value that may be a target-typed `new()`, which takes the type `expected`."""
        if node is None or node.type != "implicit_object_creation_expression":
            return self.lower(node)
        return self._create(node, self.builder.class_of(expected))

    def on_return_statement(self, node: Node) -> int:
        self.builder.add_return(self._lower_expecting(last_child(node), self.builder.scope.declared_result))
        return OPAQUE

    def on_foreach_statement(self, node: Node) -> None:
        element = self.builder.element(self.lower_field(node, "right"))
        with self.builder.block(loop=True):
            self._declare_pattern(get_field(node, "left"), self.lower_type_field(node) or element)
            self.lower_field(node, "body")

    def on_assignment_expression(self, node: Node) -> int:
        target = get_field(node, "left")
        if target is None or target.type != "declaration_expression":
            return super().on_assignment_expression(node)
        self._declare_pattern(last_child(target), self.lower_field(node, "right"))
        return OPAQUE

    def _declare_pattern(self, node: Node | None, value: int) -> None:
        if node is not None and node.type == "identifier":
            self.declare_local(node, value)
        for position, part in enumerate(list_code_children(node)):
            self._declare_pattern(part, self.builder.element(value, position))

    def on_from_clause(self, node: Node) -> None:
        self.declare_local(get_field(node, "name"), self.builder.element(self.lower(last_child(node))))

    def on_declaration_pattern(self, node: Node) -> int:
        declared = self.lower_type_field(node)
        self.lower(find_child(node, "property_pattern_clause"))
        self.declare_local(get_field(node, "name"), declared)
        return declared

    def on_invocation_expression(self, node: Node) -> int:
        function = get_field(node, "function")
        arguments = get_field(node, "arguments")
        target, member = self.split_member(function) if function else (None, None)
        if member is None:
            if self.text(function) == "nameof":
                self.lower(arguments)
                return self.builder.constant("string")
            return self._call(self.lower(function), arguments, node, function)
        owner = self.lower(target) if target else self._before_question_mark
        value = self._call(self.lower_path(member, owner), arguments, member, member)
        output = find_child(last_child(arguments), "declaration_expression")
        if output and self.text(member) in ("TryGetValue", "TryRemove") and self.field_text(output, "type") == "var":
            self.declare_local(get_field(output, "name"), self.builder.subscript(owner))
        return value

    def _call(self, callee: int, arguments: Node | None, node: Node, name: Node | None = None) -> int:
        passed = [(self.field_text(one, "name"), self.lower(last_child(one))) for one in list_code_children(arguments)]
        return self.builder.call_with_names(callee, passed, node, self.lower_type_arguments(name))

    def on_object_creation_expression(self, node: Node) -> int:
        created = get_field(node, "type")
        if created is not None and created.type == "array_type":
            return self.lower_each(node)[0]
        return self._create(node, self.builder.mark_type(self.lower_path(created)))

    def _create(self, node: Node, created: int) -> int:
        value = self._call(created, find_child(node, "argument_list"), node, get_field(node, "type"))
        for item in list_code_children(find_child(node, "initializer_expression")):
            if item.type == "assignment_expression":
                self.builder.store(value, self.field_text(item, "left"), self.lower_field(item, "right"), item)
            else:
                self.lower(item)
        return value

    def on_conditional_access_expression(self, node: Node) -> int:
        self._before_question_mark = self.lower_field(node, "condition")
        return self.lower(last_child(node))

    def on_member_binding_expression(self, node: Node) -> int:
        return self.lower_path(get_field(node, "name"), self._before_question_mark)

    def on_element_access_expression(self, node: Node) -> int:
        owner = self.lower_field(node, "expression")
        return self.builder.read_item(owner, INDEXER, self.lower_each(get_field(node, "subscript")), node)

    def on_as_expression(self, node: Node) -> int:
        self.lower_field(node, "left")
        return self.lower_type(get_field(node, "right"))

    def on_array_type(self, node: Node) -> int:
        self.lower_field(node, "rank")
        return self.builder.array_of(self.lower_type_field(node))

    def on_implicit_array_creation_expression(self, node: Node) -> int:
        return self.builder.array_of(self.builder.join(self.lower_each(last_child(node))))

    on_file_scoped_namespace_declaration = on_namespace_declaration
    on_interface_declaration = on_struct_declaration = on_enum_declaration = on_class_declaration
    on_record_declaration = on_class_declaration
    on_constructor_declaration = on_destructor_declaration = on_local_function_statement = on_method_declaration
    on_operator_declaration = on_conversion_operator_declaration = on_method_declaration
    on_indexer_declaration = on_event_declaration = on_property_declaration
    on_anonymous_method_expression = on_lambda_expression
    on_event_field_declaration = on_local_declaration_statement = on_variable_declaration = on_field_declaration
    on_recursive_pattern = on_declaration_expression = on_catch_declaration = on_declaration_pattern
    on_arrow_expression_clause = on_return_statement
    on_array_creation_expression = on_object_creation_expression
    on_member_access_expression = TypedLowering.lower_member
    on_generic_name = on_qualified_name = on_alias_qualified_name = TypedLowering.lower_path
    on_nullable_type = on_ref_type = on_pointer_type = on_tuple_element = TypedLowering.lower_type_field
    on_predefined_type = TypedLowering.lower_builtin_type
    on_await_expression = on_postfix_unary_expression = on_prefix_unary_expression = TypedLowering.lower_last
    on_argument = TypedLowering.lower_last
    on_block = on_catch_clause = on_switch_expression_arm = on_query_expression = TypedLowering.lower_block
    on_cast_expression = TypedLowering.lower_cast
    on_conditional_expression = TypedLowering.lower_conditional
    on_this = TypedLowering.lower_this
    on_base = TypedLowering.lower_super
    on_interpolated_string_expression = on_verbatim_string_literal = lower_literal("string")
    on_real_literal = lower_literal("double")
