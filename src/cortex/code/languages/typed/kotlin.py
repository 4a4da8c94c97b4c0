"""Lowers the declarations of Kotlin."""

from tree_sitter import Node

from cortex.code.form.expressions import OPAQUE
from cortex.code.form.lowering import code_children
from cortex.code.form.scopes import ScopeFlag, Visibility
from cortex.code.languages.expression_lowering import find_children
from cortex.code.languages.typed.java import name_accessor
from cortex.code.languages.typed.kotlin_expressions import TYPES, KotlinExpressionLowering
from cortex.code.languages.typed.lowering import extend_unit
from cortex.code.languages.typed.nodes import child_after, field_of, find_child, first_child, last_child
from cortex.code.units import Unit


class KotlinLowering(KotlinExpressionLowering):
    """An extension takes its receiver as the parameter `this`."""

    comment_gaps = frozenset({"annotated_expression"})

    def __init__(self, source: bytes) -> None:
        super().__init__(source)
        self.builder.share_scope()

    def read_modifiers(self, node: Node) -> list[str]:
        return [self.text(modifier) for modifier in code_children(find_child(node, "modifiers"))]

    def find_annotations(self, node: Node) -> list[Node]:
        annotations, stray = [], _find_stray_annotations(node)
        while stray and (inner := find_child(stray, "annotated_expression")):
            annotations += find_children(stray, "annotation")
            stray = inner
        return [*annotations, *filter(None, [stray]), *find_children(find_child(node, "modifiers"), "annotation")]

    def describe(self, unit: Unit, node: Node) -> None:
        super().describe(unit, node)
        if stray := _find_stray_annotations(node):
            extend_unit(unit, stray)

    def is_exported(self, node: Node, unit: Unit) -> bool:
        return {"private", "internal"}.isdisjoint(self.read_modifiers(node))

    def visibility_of(self, node: Node) -> Visibility:
        return "file" if self.builder.scope.kind == "module" and "private" in self.read_modifiers(node) else "scope"

    def on_package_header(self, node: Node) -> None:
        self.builder.share_scope(self.text(first_child(node)))

    def on_file_annotation(self, node: Node) -> None:
        annotation = first_child(node)
        if self.text(first_child(annotation)) == "JvmName":
            package = self.text(first_child(find_child(node.parent, "package_header")))
            self.builder.bind(self.text(last_child(annotation)).strip('(")'), self.builder.shared_namespace(package))

    def on_import(self, node: Node) -> None:
        name = self.text(first_child(node))
        if find_child(node, "*"):
            self.builder.import_all(self.builder.import_module(name, node))
        else:
            self.builder.import_name(name, node, self.text(child_after(node, "as")))

    def on_type_alias(self, node: Node) -> None:
        self.declare_alias(node, field_of(node, "type"), last_child(node), self._read_generics(node))

    def on_class_declaration(self, node: Node) -> None:
        body, modifiers = find_child(node, "class_body", "enum_class_body"), self.read_modifiers(node)
        kind = "interface" if find_child(node, "interface") else "enum" if "enum" in modifiers else "class"
        name = self.field_text(node, "name") or "Companion"
        with self.define_type(kind, node, field_of(node, "name"), body, name) as definition:
            self.declare_type_parameters(self._read_generics(node))
            bases = self._lower_bases(node)
            for base in bases:
                self.builder.add_base(base)
            if constructor := find_child(node, "primary_constructor"):
                self._define_primary_constructor(node, constructor, bases)
            else:
                self._initialize_bases(node, bases)
            if kind == "enum":
                self.builder.add_enum_functions()
                self.builder.bind("entries", self.builder.array_of(self.builder.own_instance()))
            if node.type == "object_declaration":
                self.builder.bind("INSTANCE", self.builder.own_instance())
            self.lower_children(body)
        if node.type == "companion_object":
            self.builder.forward_members(self.builder.instance(definition))

    def _define_primary_constructor(self, node: Node, constructor: Node, bases: list[int]) -> None:
        parameters = code_children(find_child(constructor, "class_parameters"))
        with self.define_function("constructor", constructor, None, None, name=self.builder.scope.name):
            values = [
                self.declare_parameter(
                    find_child(parameter, "identifier"),
                    find_child(parameter, *TYPES),
                    "rest" if "vararg" in self.read_modifiers(parameter) else "positional",
                    child_after(parameter, "="),
                )
                for parameter in parameters
            ]
            self._initialize_bases(node, bases)
        for parameter, value in zip(parameters, values, strict=True):
            name = find_child(parameter, "identifier")
            if find_child(parameter, "val", "var"):
                self._declare_property(parameter, name, value, OPAQUE)
            else:
                self.builder.bind(self.text(name), value)
        if "data" in self.read_modifiers(node):
            self.builder.bind("copy", self.builder.generated_function(self.builder.receiver()))
            for position, value in enumerate(values, 1):
                self.builder.bind(f"component{position}", self.builder.generated_function(value))

    def _declare_property(self, node: Node, name: Node | None, declared: int, value: int) -> None:
        self.declare(node, name, declared, value, "constant" if "const" in self.read_modifiers(node) else "")
        if self.builder.scope.kind == "class" and not self.builder.block_index:
            self.builder.bind(name_accessor("get", self.text(name)), self.builder.generated_function(declared or value))

    def _lower_bases(self, node: Node) -> list[int]:
        return [self.lower(find_child(clause, *TYPES)) for clause in _list_base_clauses(node)]

    def _initialize_bases(self, node: Node, bases: list[int]) -> None:
        for clause, base in zip(_list_base_clauses(node), bases, strict=True):
            if clause.type == "constructor_invocation":
                self.builder.call_with_names(self.builder.class_of(base), self.lower_arguments(clause), clause)
            self.lower(child_after(clause, "by"))

    def on_object_literal(self, node: Node) -> int:
        base = self.text(find_child(node, "delegation_specifiers"))
        name = base.replace("<", "(").replace(",", "(").partition("(")[0].rpartition(".")[2]
        bases, body = self._lower_bases(node), find_child(node, "class_body")
        self._initialize_bases(node, bases)
        return self.define_anonymous_class(name or "object", bases, body) if body else OPAQUE

    def on_enum_entry(self, node: Node) -> None:
        self.builder.call_with_names(self.builder.receiver("class"), self.lower_arguments(node), node)
        self.declare_enum_constant(node, find_child(node, "identifier"), find_child(node, "class_body"))

    def on_secondary_constructor(self, node: Node) -> None:
        body = find_child(node, "block")
        with self.define_function("constructor", node, None, body, name=self.builder.scope.name):
            self._declare_parameters(node)
            if delegation := find_child(node, "constructor_delegation_call"):
                callee = self.builder.receiver("super" if find_child(delegation, "super") else "class")
                self.builder.call_with_names(callee, self.lower_arguments(delegation), delegation)
            self.lower(body)

    def on_function_declaration(self, node: Node) -> None:
        name, body = field_of(node, "name"), find_child(node, "function_body")
        receiver = _find_receiver_type(node, name)
        flags: list[ScopeFlag] = ["extension"] if receiver else []
        if "expect" in self.read_modifiers(node):
            flags.append("declaration")
        with self.define_function(self.function_kind, node, name, body, flags):
            self._declare_receiver(node, receiver)
            self._declare_parameters(node)
            self.declare_result(child_after(node, ":"))
            self.lower(body)

    def on_anonymous_function(self, node: Node) -> int:
        body = find_child(node, "function_body")
        with self.builder.function("lambda", "", node, None, body) as function:
            self._declare_parameters(node)
            self.lower(body)
        return function

    def on_function_body(self, node: Node) -> None:
        if find_child(node, "="):
            self.lower_body(last_child(node))
        else:
            self.lower_children(last_child(node))

    def on_property_declaration(self, node: Node) -> None:
        variable = find_child(node, "variable_declaration")
        value = self.lower(child_after(node, "=") or find_child(node, "property_delegate"))
        if variable is None:
            self.declare_pattern(find_child(node, "multi_variable_declaration"), value)
            return
        name, type_node = find_child(variable, "identifier"), find_child(variable, *TYPES)
        accessors = [one for one in find_children(node, "getter", "setter") if find_child(one, "function_body")]
        if not accessors:
            self._declare_property(node, name, self.lower(type_node), value)
            return
        receiver = _find_receiver_type(node, variable)
        flags: list[ScopeFlag] = ["property", "extension"] if receiver else ["property", "setter"]
        with self.define_function("property", node, name, accessors[0], flags):
            self._declare_receiver(node, receiver)
            self.declare_result(type_node)
            if stored := self.builder.scope.declared_result or value:
                self.builder.bind("field", stored)
                self.builder.add_return(stored)
            for accessor in accessors:
                self.declare_local(find_child(accessor, "identifier"), stored)
                self.lower(find_child(accessor, "function_body"))

    def on_property_delegate(self, node: Node) -> int:
        delegate = self.lower_last(node)
        if self.text(first_child(last_child(node))) == "lazy":
            return delegate
        self.builder.call_operator(delegate, "provideDelegate", [OPAQUE, OPAQUE], node)
        return self.builder.call_operator(delegate, "getValue", [OPAQUE, OPAQUE], node)

    def _read_generics(self, node: Node) -> dict[str, list[Node]]:
        bounds: dict[str, list[Node]] = {}
        for group in find_children(node, "type_parameters", "type_constraints"):
            for parameter in code_children(group):
                name = self.text(find_child(parameter, "identifier"))
                bounds.setdefault(name, []).extend(find_children(parameter, *TYPES))
        return bounds

    def _declare_receiver(self, node: Node, receiver: Node | None) -> None:
        self.declare_type_parameters(self._read_generics(node))
        if receiver is not None:
            declared = self.lower(receiver)
            self.builder.import_all(
                self.builder.parameter("this", "receiver", declared=declared, type_text=self.text(receiver))
            )

    def _declare_parameters(self, node: Node) -> None:
        """The modifiers and the default of a parameter are its siblings."""
        parts = code_children(find_child(node, "function_value_parameters"))
        for before, part, after in zip([None, *parts], parts, [*parts[1:], None], strict=False):
            if part.type == "parameter":
                is_rest = before is not None and before.type == "parameter_modifiers" and "vararg" in self.text(before)
                default = after if after and not after.type.startswith("parameter") else None
                self.declare_parameter(
                    first_child(part), last_child(part), "rest" if is_rest else "positional", default
                )

    on_object_declaration = on_companion_object = on_class_declaration


def _find_receiver_type(node: Node, name: Node | None) -> Node | None:
    first_type = find_child(node, *TYPES)
    return first_type if first_type and name and first_type.start_byte < name.start_byte else None


def _list_base_clauses(node: Node) -> list[Node]:
    specifiers = code_children(find_child(node, "delegation_specifiers"))
    return [find_child(one, "constructor_invocation", "explicit_delegation") or one for one in specifiers]


def _find_stray_annotations(node: Node) -> Node | None:
    """Outside of classes the grammar may read `@Name("text")` before a declaration as an expression."""
    previous = node.prev_sibling
    return previous if previous and previous.type == "annotated_expression" else None
