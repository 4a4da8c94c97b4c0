"""Lowering of C, and of the parts of C++ that work the same way."""

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import ClassVar, NamedTuple

from msgspec.structs import replace
from tree_sitter import Node

from cortex.code.form.expressions import OPAQUE
from cortex.code.form.lowering import ERROR_LINES_MAX, list_code_children
from cortex.code.form.scopes import ScopeFlag, Visibility
from cortex.code.languages.expression_lowering import find_children
from cortex.code.languages.typed.conditionals import ConditionalLowering
from cortex.code.languages.typed.lowering import TypedLowering, extend_unit, lower_literal
from cortex.code.languages.typed.nodes import find_child, first_child, get_field, last_child
from cortex.code.languages.typed.reparsing import FragmentParser
from cortex.code.units import ParsedFile, Unit

_MACRO_CALL = re.compile(rb"_*[A-Z][A-Z0-9_]*\s*\(.*\)", re.DOTALL)
_FACTORIES = ("make_unique", "make_shared")
_TYPE_KINDS = {"class_specifier": "class", "enum_specifier": "enum"}

_LAYERS = ("function_declarator", "pointer_declarator", "reference_declarator", "array_declarator")


class CLowering(ConditionalLowering):
    """Lowering for C. Global names are shared by all files, and a macro with parameters is treated as a function."""

    branches = frozenset(
        {"if_statement", "for_statement", "for_range_loop", "while_statement", "do_statement"}
        | {"catch_clause", "conditional_expression"}
    )
    qualified_names: ClassVar = {"qualified_identifier": ("scope", "name")}
    generic_names = frozenset({"template_type", "template_function", "template_method"})
    grammar = "c"
    uses = frozenset({"call_expression", "new_expression"})
    # Whether the language has constructors and overloaded operators.
    has_classes: ClassVar[bool] = False
    comment_gaps = frozenset({"template", "template_parameter_list", "typedef"})

    def __init__(self, source: bytes) -> None:
        super().__init__(source)
        self.builder.share_scope()
        self._fragments = FragmentParser(source, self.grammar)
        self._template: Node | None = None
        self._template_parameters: list[str] = []
        self._in_unnamed_namespace = False
        self._field_types: dict[tuple[int | None, str], Node | None] = {}
        self._private_scopes: set[int] = set()

    def run(self, root: Node) -> ParsedFile:
        parsed = super().run(root)
        if not root.has_error:
            return parsed
        lines = {*_find_real_errors(root, self.source), *self._skipped_lines}
        return replace(parsed, error_lines=sorted(lines)[:ERROR_LINES_MAX])

    # Expressions and types. A pointer is treated as the value that it points to.

    def split_member(self, node: Node) -> tuple[Node | None, Node | None]:
        return get_field(node, "argument"), get_field(node, "field")

    def apply_layers(self, base: int, layers: Sequence[Node]) -> int:
        """Apply a declarator's layers (pointers, arrays, parameter lists) to the type `base`."""
        for layer in layers:
            if layer.type.endswith("function_declarator"):
                base = self.builder.function_type(self.lower_each(get_field(layer, "parameters")), base)
            elif base == self.builder.constant("char") and not layer.type.endswith("reference_declarator"):
                base = self.builder.constant("char*")
            elif base == self.builder.constant("void"):
                base = OPAQUE
            elif layer.type == "array_declarator" and self.builder.has_type_arguments(base):
                # Other arrays are treated as their element. For an array of containers, a subscript would then go one
                # level too deep.
                base = self.builder.array_of(base)
            self.lower_field(layer, "size")
        return base

    def on_type_descriptor(self, node: Node) -> int:
        return self.apply_layers(self.lower_type_field(node), _read_declarator(get_field(node, "declarator")).layers)

    def declare_parameters(self, function: Node | None) -> None:
        parameters = get_field(function, "parameters")
        for parameter in list_code_children(parameters):
            if self.text(parameter) in ("void", "..."):
                continue
            declarator = get_field(parameter, "declarator")
            default = get_field(parameter, "default_value")
            name = parameter if parameter.type == "identifier" else _read_declarator(declarator).name
            before, _, after = self.text(parameter).partition("=")[0].rpartition(self.text(name) or "=")
            self.declare_parameter(
                name,
                None,
                "rest" if parameter.type.startswith("variadic") else "positional",
                default,
                self.on_type_descriptor(parameter),
                (before + after).strip(),
            )
        if rest := find_child(parameters, "...", "variadic_parameter"):
            self.declare_parameter(rest, None, "rest")

    def on_lambda_expression(self, node: Node) -> int:
        for capture in find_children(get_field(node, "captures"), "lambda_capture_initializer"):
            self.declare_local(get_field(capture, "left"), self.lower_field(capture, "right"))
        with self.builder.function("lambda", "", node, None, get_field(node, "body")) as function:
            self.declare_parameters(get_field(node, "declarator"))
            self.lower_field(node, "body")
        return function

    def on_call_expression(self, node: Node) -> int:
        function = get_field(node, "function")
        if (
            function
            and function.type == "parenthesized_expression"
            and (pointer := find_child(function, "pointer_expression"))
        ):
            function = get_field(pointer, "argument")
        name = self.read_simple_name(function)
        types = self.lower_type_arguments(function)
        arguments = self.lower_each(get_field(node, "arguments"))
        if types and name.endswith("_cast"):
            return types[0]
        if types and name in _FACTORIES:
            return self.builder.collection("pointer", self.construct(types[0], arguments, node))
        return self.builder.invoke(self.lower(function), arguments, self.find_last_part(function) or node, types)

    def construct(self, instance: int, arguments: Sequence[int], node: Node) -> int:
        if not self.has_classes or not instance:
            return instance
        self.builder.invoke(self.builder.class_of(instance), arguments, node, kind="operator")
        return instance

    def on_new_expression(self, node: Node) -> int:
        self.lower_field(node, "placement")
        self.lower_field(node, "declarator")
        return self.construct(self.lower_type_field(node), self.lower_each(get_field(node, "arguments")), node)

    def on_compound_literal_expression(self, node: Node) -> int:
        declared = self.lower_type_field(node)
        type_node = get_field(node, "type")
        items = self.initialize(get_field(node, "value"), declared, get_field(type_node, "type") or type_node)
        return self.construct(declared, items, node)

    def initialize(self, braces: Node | None, owner: int, type_node: Node | None) -> list[int]:
        """Store the items of an initializer list in the fields of `owner`, and return them.

        The struct may be declared in another file, so items without a designator are stored by their position.
        """
        items = []
        type_name = self.read_simple_name(get_field(type_node, "name") or type_node)
        for position, item in enumerate(list_code_children(braces)):
            field = last_child(find_child(item, "field_designator"))
            value = last_child(item) if item.type == "initializer_pair" else item
            if value is not None and value.type == "initializer_list":
                self.initialize(value, self.lower_path(field, owner) if field else owner, None if field else type_node)
                items.append(OPAQUE)
                continue
            items.append(self.lower(value))
            if field or (
                type_name and item.type in ("identifier", "pointer_expression") and not self.text(item).isupper()
            ):
                self.builder.store(
                    owner, self.text(field) or make_position_field_name(type_name, position), items[-1], item
                )
        return items

    def on_field_expression(self, node: Node) -> int:
        owner = self.lower_field(node, "argument")
        name = get_field(node, "field")
        if name is not None and name.type == "qualified_identifier":
            return self.lower_path(name)
        if name is not None and name.type == "dependent_name":
            name = last_child(name)
        return self.lower_path(name, self._dereference(owner, node) if find_child(node, "->") else owner)

    def on_pointer_expression(self, node: Node) -> int:
        value = self.lower_field(node, "argument")
        return self._dereference(value, node) if find_child(node, "*") else value

    def _dereference(self, pointer: int, node: Node) -> int:
        return self.builder.attribute(pointer, "->", node) if self.has_classes else pointer

    def on_subscript_expression(self, node: Node) -> int:
        owner, *keys = self.lower_each(node)
        if not self.has_classes:
            return owner
        return self.builder.declared(self.builder.read_item(owner, "operator[]", keys, node), owner)

    def on_for_range_loop(self, node: Node) -> None:
        element = self.builder.element(self.lower_field(node, "right"))
        with self.builder.block(loop=True):
            self.declare_bindings(
                _read_declarator(get_field(node, "declarator")).name, self.lower_type_field(node) or element
            )
            self.lower_field(node, "body")

    def declare_bindings(self, name: Node | None, value: int) -> None:
        parts = list_code_children(name)
        for position, part in enumerate(parts):
            self.declare_local(part, self.builder.element(value, position))
        if not parts:
            self.declare_local(name, value)

    def on_catch_clause(self, node: Node) -> None:
        with self.builder.block():
            for parameter in list_code_children(get_field(node, "parameters")):
                self.declare_local(_read_declarator(get_field(parameter, "declarator")).name, self.lower(parameter))
            self.lower_field(node, "body")

    def on_case_statement(self, node: Node) -> None:
        if get_field(node, "value"):
            self.builder.count_branch()
        self.lower_block(node)

    def on_number_literal(self, node: Node) -> int:
        return self.builder.constant("double" if "." in self.text(node) else "int")

    def on_sized_type_specifier(self, node: Node) -> int:
        return self.builder.constant("long" if "long" in self.text(node) else "int")

    on_parameter_declaration = on_type_descriptor
    on_qualified_identifier = on_template_function = TypedLowering.lower_path
    on_template_type = TypedLowering.lower_named_type
    on_primitive_type = TypedLowering.lower_builtin_type
    on_compound_statement = on_if_statement = on_else_clause = TypedLowering.lower_block
    on_update_expression = on_comma_expression = on_subscript_argument_list = TypedLowering.lower_last
    on_cast_expression = TypedLowering.lower_cast
    on_conditional_expression = TypedLowering.lower_conditional
    on_this = TypedLowering.lower_this
    on_string_literal = on_concatenated_string = lower_literal("char*")
    on_sizeof_expression = lower_literal("int")

    # Declarations

    def read_modifiers(self, node: Node) -> list[str]:
        function = _read_declarator(get_field(node, "declarator")).function
        words = find_children(node, "storage_class_specifier") + find_children(function, "virtual_specifier")
        return [self.text(word) for word in words]

    def find_annotations(self, node: Node) -> list[Node]:
        return find_children(node, "attribute_declaration", "attribute_specifier")

    def get_visibility(self, node: Node) -> Visibility:
        if node.type.startswith("preproc_"):
            return "file"
        is_global = self.builder.scope.namespace is not None
        return (
            "file" if is_global and (self._in_unnamed_namespace or "static" in self.read_modifiers(node)) else "scope"
        )

    def is_exported(self, node: Node, unit: Unit) -> bool:
        if self.builder.units[unit.parent or 0].kind in ("class", "struct"):
            return unit.parent not in self._private_scopes
        return not self._in_unnamed_namespace and "static" not in self.read_modifiers(node)

    def describe(self, unit: Unit, node: Node) -> None:
        super().describe(unit, node)
        if self._template is not None and self._template.end_byte - node.end_byte in (0, 1):
            extend_unit(unit, self._template)

    def on_preproc_include(self, node: Node) -> None:
        self.builder.import_module(self.field_text(node, "path").strip('"'), node)

    def on_preproc_def(self, node: Node) -> None:
        if body := get_field(node, "value"):
            with self.builder.top_level():
                self.declare(node, get_field(node, "name"), OPAQUE, self._lower_macro_body(body), "constant")

    def on_preproc_function_def(self, node: Node) -> None:
        body = get_field(node, "value")
        with self.builder.top_level(), self.define_function("macro", node, get_field(node, "name"), body):
            self.declare_parameters(node)
            self.builder.add_return(self._lower_macro_body(body) if body else OPAQUE)

    def _lower_macro_body(self, body: Node) -> int:
        if self.text(body)[:1].isdigit():
            return self.builder.constant("int")
        fragment = self._fragments.parse(body)
        with self.builder.block():
            match list_code_children(first_child(fragment)):
                case [statement] if statement.type == "expression_statement":
                    return self.lower_last(statement)
            return self.lower(fragment)

    def on_struct_specifier(self, node: Node) -> int:
        tag = get_field(node, "name")
        body = get_field(node, "body")
        parent = node.parent
        if body is None:
            return self.lower_type(tag)
        declared = _read_declarator(get_field(parent, "declarator")).name
        alias = declared if parent and parent.type == "type_definition" else None
        if tag is None and (declared is None or (alias is None and node.type == "enum_specifier")):
            return self.lower(body)
        name = self.read_simple_name(tag or alias) or f"<{self.text(declared)}>"
        kind = _TYPE_KINDS.get(node.type, "struct")
        with (
            self.enter_qualifiers(tag),
            self.define_type(kind, parent if parent and alias else node, tag or alias, body, name) as definition,
        ):
            self._declare_template_parameters()
            self._declare_class_header(node)
            is_scoped = kind != "enum" or find_child(node, "class", "struct")
            if is_scoped:
                self.lower(body)
            if kind == "struct":
                self._link_positions(body, sorted({name, self.text(alias) or name}))
        if not is_scoped:
            self.lower(body)
        return self.builder.instance(definition)

    def _declare_class_header(self, node: Node) -> None:
        if node.type == "class_specifier":
            self._private_scopes.add(self.builder.scope.unit)
        for field in find_children(get_field(node, "body"), "field_declaration"):
            for name in find_children(field, "field_identifier"):
                self._field_types[self.builder.scope_index, self.text(name)] = find_child(
                    field, "type_identifier", "qualified_identifier", "template_type"
                )
        for base in list_code_children(find_child(node, "base_class_clause")):
            if base.type != "access_specifier":
                self.builder.add_base(self.lower_type(base))

    def _link_positions(self, body: Node, type_names: list[str]) -> None:
        """Connect each possible function pointer field to the values that initializer lists store at its position."""
        fields = [
            (field, _read_declarator(declarator))
            for field in find_children(body, "field_declaration")
            for declarator in field.children_by_field_name("declarator")
        ]
        for position, (field, declarator) in enumerate(pair for pair in fields if not pair[1].function):
            if find_child(field, "type_identifier") or any(
                one.type == "function_declarator" for one in declarator.layers
            ):
                for type_name in type_names:
                    self.builder.bind(
                        make_position_field_name(type_name, position), self.builder.function_type((), OPAQUE)
                    )
                    stored = self.builder.attribute(
                        self.builder.own_instance(), make_position_field_name(type_name, position), field
                    )
                    self.builder.store(self.builder.receiver(), self.text(declarator.name), stored, field)

    def on_macro_type_specifier(self, node: Node) -> None:
        """Lower a call that the grammar parsed as a type because an argument looks like a declaration."""
        self.builder.invoke(self.lower_field(node, "name"), [self.lower_type_field(node)], node)

    def on_enumerator(self, node: Node) -> None:
        self.lower_field(node, "value")
        value = self.builder.own_instance() if self.builder.unit.kind == "enum" else OPAQUE
        self.declare(node, get_field(node, "name"), value, kind="constant")

    def on_type_definition(self, node: Node) -> None:
        base = self.lower_type_field(node)
        type_node = get_field(node, "type")
        declarators = [_read_declarator(child) for child in node.children_by_field_name("declarator")]
        tag = get_field(type_node, "name") if type_node and type_node.type.endswith("_specifier") else None
        names_the_body = tag is None and get_field(type_node, "body") is not None
        for declarator in declarators[names_the_body:]:
            if self.text(declarator.name) != self.text(tag):
                self.declare(
                    node,
                    declarator.name,
                    OPAQUE,
                    self.builder.type_of(self.apply_layers(base, declarator.layers)),
                    "type",
                )

    def on_function_definition(self, node: Node) -> None:
        declarator = _read_declarator(get_field(node, "declarator"))
        body = get_field(node, "body") or find_child(node, "try_statement")
        if declarator.function is None or declarator.name is None or self.builder.unit.kind == "macro":
            self.lower_children(body)
        elif not find_child(node, "delete_method_clause"):
            self._define(node, declarator, body)

    def _define(self, node: Node, declarator: Declarator, body: Node | None) -> None:
        name_node = self.find_last_part(declarator.name)
        type_node = get_field(node, "type")
        name = self.read_simple_name(name_node)
        if name.startswith("operator"):
            name = name.partition("(")[0] if get_field(name_node, "declarator") else name.replace(" ", "")
        is_prototype = node.type != "function_definition" and not get_field(node, "default_value")
        flags: list[ScopeFlag] = ["declaration"] if is_prototype else []
        with self.enter_qualifiers(declarator.name):
            is_constructor = type_node is None and name == self.builder.scope.name.rpartition(".")[2]
            with self.define_function(
                "constructor" if is_constructor else self.function_kind, node, name_node, body, flags, name
            ):
                self._declare_template_parameters()
                self.declare_parameters(declarator.function)
                type_node = last_child(find_child(declarator.function, "trailing_return_type")) or type_node
                qualifiers = "".join(self.text(word) + " " for word in find_children(node, "type_qualifier"))
                pointers = "".join(self.text(find_child(layer, "*", "&", "&&")) for layer in declarator.layers)
                self.builder.declare_result(
                    self.apply_layers(self.lower_type(type_node), declarator.layers[:-1]),
                    qualifiers + self.text(type_node) + pointers,
                )
                unit = self.builder.unit
                if type_node is not None and type_node.end_point[0] + 1 < unit.name_line:
                    unit.signature = f"{unit.return_type} {unit.signature}"
                if is_prototype:
                    unit.kind = "declaration"
                self.lower(find_child(node, "field_initializer_list"))
                self.lower_children(body)
                self.lower_omitted_branches(node)

    @contextmanager
    def enter_qualifiers(self, name: Node | None) -> Iterator[None]:
        """Open the class `Cart` for the definition of `Cart::total`."""
        qualifiers = _split_qualifiers(name)[0]
        owners = list[int]()
        for qualifier in qualifiers:
            owners.append(self.lower_path(qualifier, owners[-1] if owners else None))
        if not owners:
            yield
            return
        with self.builder.extension(".".join(map(self.read_simple_name, qualifiers)), owners[-1]):
            for owner in owners:
                self.builder.import_all(owner)
            if qualifiers[-1].type == "template_type":
                self._declare_template_parameters()
            yield

    def _declare_template_parameters(self) -> None:
        self.declare_type_parameters({name: [] for name in self._template_parameters})
        self._template_parameters = []

    def on_declaration(self, node: Node) -> None:
        declarators = [_read_declarator(child) for child in node.children_by_field_name("declarator")]
        is_local = self.builder.scope.kind == "function" or self.builder.block_index
        if declarators and declarators[0].function and not is_local:
            self._define(node, declarators[0], None)
            return
        base = self.lower_type_field(node)
        for declarator in declarators:
            if declarator.function is None:
                self._declare_variable(node, declarator, base)
            elif self.has_classes:
                # The grammar cannot tell `Lock lock(mutex);` from a prototype.
                parameters = list_code_children(get_field(declarator.function, "parameters"))
                self.declare_local(
                    declarator.name, self._create_variable(node, base, list(map(self._lower_as_argument, parameters)))
                )

    def _create_variable(self, node: Node, declared: int, arguments: list[int]) -> int:
        if self.has_classes and self.builder.scope.kind == "function":
            self.builder.call_operator(declared, "~" + self.read_simple_name(get_field(node, "type")), [], node)
        return self.construct(declared, arguments, node)

    def _lower_as_argument(self, parameter: Node) -> int:
        value = self.lower_path(get_field(parameter, "type"))
        declarator = get_field(parameter, "declarator")
        if inner := get_field(declarator, "parameters"):
            return self.builder.invoke(value, list(map(self._lower_as_argument, list_code_children(inner))), parameter)
        return OPAQUE if declarator else value

    def _declare_variable(self, node: Node, declarator: Declarator, base: int) -> None:
        declared = self.apply_layers(base, declarator.layers)
        type_node = get_field(node, "type")
        source = declarator.value or get_field(node, "value") or get_field(node, "default_value")
        is_extern = "extern" in self.read_modifiers(node)
        if source is not None and source.type not in ("initializer_list", "argument_list"):
            value = self.lower(source)
        else:
            items = (
                self.lower_each(source)
                if source and source.type == "argument_list"
                else self.initialize(source, declared, type_node)
            )
            value = self.builder.join(list(dict.fromkeys(items))) if declarator.layers or not declared else OPAQUE
            if not (declarator.layers or is_extern or find_child(node, "primitive_type")) and (
                source or node.type == "declaration"
            ):
                self._create_variable(node, declared, items)
        if self.has_classes and node.type == "field_declaration" and not declarator.layers:
            # A field of class type is constructed implicitly, by an unknown constructor.
            self.builder.mark_escaped(self.builder.class_of(declared), node)
        if declarator.name and declarator.name.type == "structured_binding_declarator":
            self.declare_bindings(declarator.name, value)
        else:
            with self.enter_qualifiers(declarator.name):
                self.declare(
                    node,
                    self.find_last_part(declarator.name),
                    declared,
                    value,
                    "declaration" if is_extern and not source else "",
                )

    on_union_specifier = on_enum_specifier = on_class_specifier = on_struct_specifier
    on_field_declaration = on_declaration


def make_position_field_name(type_name: str, position: int) -> str:
    return f"{type_name}#{position}"


def _find_real_errors(root: Node, source: bytes) -> Iterator[int]:
    """Yield the lines with syntax errors. A macro call needs no semicolon, because the macro may supply it."""
    pending = [root]
    while pending:
        node = pending.pop()
        broken = [child for child in node.children if child.has_error]
        pending += broken
        before = node.prev_sibling if node.is_missing and node.type == ";" else None
        if not broken and not (before and _MACRO_CALL.fullmatch(source, *before.byte_range)):
            yield node.start_point[0] + 1


class Declarator(NamedTuple):
    """A parsed declarator. `layers` are listed outermost first, the order in which they apply to the base type."""

    name: Node | None
    layers: list[Node]
    value: Node | None

    @property
    def function(self) -> Node | None:
        """The layer with the parameters, if the name is a function and not a pointer to one."""
        return self.layers[-1] if self.layers and self.layers[-1].type.endswith("function_declarator") else None


def _read_declarator(node: Node | None) -> Declarator:
    layers = []
    value = get_field(node, "value")
    while node is not None and node.type.endswith("_declarator") and node.type != "structured_binding_declarator":
        if node.type.endswith(_LAYERS):
            layers.append(node)
        if node.type.endswith(("parenthesized_declarator", "reference_declarator", "variadic_declarator")):
            node = last_child(node)
        else:
            node = first_child(node) if node.type == "attributed_declarator" else get_field(node, "declarator")
    # The parameters of `operator bool()` are part of its name's node.
    if conversion := get_field(_split_qualifiers(node)[1], "declarator"):
        layers += _read_declarator(conversion).layers
    return Declarator(node, layers, value)


def _split_qualifiers(name: Node | None) -> tuple[list[Node], Node | None]:
    """Split `a::b::c` into the qualifiers `[a, b]` and the name `c`."""
    qualifiers = []
    while name is not None and name.type == "qualified_identifier":
        if qualifier := get_field(name, "scope"):
            qualifiers.append(qualifier)
        name = get_field(name, "name")
    return qualifiers, name
