"""Lowering of Rust's expressions, patterns, types, items and paths."""

import re
from typing import ClassVar

from tree_sitter import Node

from cortex.code.form.expressions import AWAITED, DEFAULT_TYPE, FAILURE, OPAQUE, OWNER_OR_TARGET, TARGET, ConstantExpr
from cortex.code.form.lowering import list_code_children
from cortex.code.form.scopes import FormScope, ScopeFlag
from cortex.code.languages.expression_lowering import find_children
from cortex.code.languages.typed import rust_library
from cortex.code.languages.typed.lowering import TypedLowering, extend_unit, lower_literal
from cortex.code.languages.typed.nodes import find_child, first_child, get_field, last_child
from cortex.code.languages.typed.reparsing import FragmentParser
from cortex.code.languages.typed.rust_builder import RustBuilder
from cortex.code.languages.typed.rust_rules import MOVES_CODE
from cortex.code.units import Unit

# The type of each standard variant, the number of its type arguments, and the position of the variant's value.
_WRAPPING_VARIANTS = {"Some": ("Option", 1, 0), "Ok": ("Result", 2, 0), "Err": ("Result", 2, 1)}
_DEFAULT_CALL = "Default::default()"
_RANGE_TYPES = {
    "x..=x": "RangeInclusive",
    "x..": "RangeFrom",
    "..x": "RangeTo",
    "..=x": "RangeToInclusive",
    "..": "RangeFull",
}
_ARITHMETIC = frozenset({"+", "-", "*", "/"})
# The arguments of these macros look like code but are not executed in place.
_QUOTING_MACROS = frozenset({"quote", "quote_spanned", "parse_quote", "stringify", "cfg"})
# The function that each of these derive macros generates.
_DERIVED = {"Default": "default", "Clone": "clone", "Parser": "parse"}
_TYPE_KINDS = {"enum_item": "enum", "trait_item": "trait"}
_PATH_ROOTS = frozenset({"crate", "$crate", "self", "super"})
_MODULE_PATH = re.compile(r"(?:\$?crate|self|super|std|core|alloc)(?:::[a-z_]\w*)*|::\w+")
_PATH_ATTRIBUTE = re.compile(r"\bpath *=")
_PARENTHESIS = re.compile(rb"\$?\(|([;}\]]\s*\)[*+?])|\)")
# The rule of a macro like `try!`, up to the arm that returns the value.
_UNWRAPPING_RULE = re.compile(
    r"\(\s*(\$\w+)\s*:\s*expr[\s$(,)?]*=>[\s{(]*match\s+\1\s*\{\s*[\w:$]*(?:Ok|Some)\((\w+)\)\s*=>\s*\2\s*,"
)
_CONSTANT_NAME = re.compile(r"[A-Z][A-Z0-9]*_[A-Z0-9_]+")
# Attributes such as `#[serde(default = "port")]` name functions in strings.
_FUNCTION_IN_STRING = re.compile(r'\b(?:default|\w*with|\w+_if) *= *"(\w+)"')


class RustLowering(TypedLowering):
    """Lowering for Rust. The module part of a path becomes an import, and a macro's name includes its `!`."""

    branches = frozenset({"if_expression", "for_expression", "while_expression", "loop_expression"})
    qualified_names: ClassVar = {"scoped_identifier": ("path", "name"), "scoped_type_identifier": ("path", "name")}
    generic_names = frozenset({"generic_type", "generic_function", "generic_type_with_turbofish"})
    operators: ClassVar = {"+": "add", "-": "sub", "*": "mul", "/": "div"}
    comment_gaps = frozenset({"attribute_item"})
    exporting_modifiers = frozenset({"pub"})

    def __init__(self, source: bytes) -> None:
        super().__init__(source)
        self.builder: RustBuilder = RustBuilder(source)
        # The imports and modules inside functions, by scope and name. A variable of the same name does not hide them.
        self._local_modules: dict[tuple[int, str], int] = {}
        self._constants = {name.decode() for name in re.findall(rb"const +([A-Z]\w*) *:", source)}
        self._macros: dict[str, FormScope] = {}
        self._ancestor_globs: set[int] = set()
        # The latest glob import under `#[cfg]` in each scope.
        self._conditional_globs: dict[int, int] = {}
        self._fragments = FragmentParser(_unwrap_repetitions(source), "rust")
        # The inline and imported modules that this file can refer to by name.
        self._named_modules = {name.decode() for name in re.findall(rb"\bmod +(\w+) *\{", source)}

    # Expressions, patterns and types. A reference is treated as the value that it points to.

    def split_member(self, node: Node) -> tuple[Node | None, Node | None]:
        return (get_field(node, "value"), get_field(node, "field")) if node.type == "field_expression" else (None, None)

    def on_field_expression(self, node: Node) -> int:
        owner = self.lower_field(node, "value")
        name = get_field(node, "field")
        return self.builder.field(owner, self.text(name), name or node)

    def on_call_expression(self, node: Node) -> int:
        function = get_field(node, "function")
        arguments = get_field(node, "arguments")
        if function and function.type == "identifier" and (wrapper := _WRAPPING_VARIANTS.get(self.text(function))):
            name, count, position = wrapper
            value = self.builder.join(self.lower_each(arguments))
            return self.builder.sequence(name, [value if one == position else OPAQUE for one in range(count)])
        types = self.lower_type_arguments(function)
        if function and function.type == "generic_function":
            function = first_child(function)
        callee = self.lower(function)
        if function and function.type == "parenthesized_expression":
            # `(self.handler)()` calls a field, not a method.
            return self.builder.call(callee, self.lower_each(arguments), node)
        passed = self.lower_each(arguments)
        if arguments and (arguments.has_error or find_child(arguments, "attribute_item")):
            # With `#[cfg]` or a macro's `$($item),*`, the number of arguments is unknown.
            passed = [self.builder.spread(self.builder.sequence("tuple", passed))]
        return self.builder.invoke(callee, passed, self.find_last_part(function) or node, types)

    def _is_default_call(self, node: Node | None) -> bool:
        return (
            node is not None
            and node.end_byte - node.start_byte == len(_DEFAULT_CALL)
            and self.text(node) == _DEFAULT_CALL
        )

    def _call_default(self, instance: int, node: Node) -> int:
        """Lower `Default::default()` where the expected type is known."""
        return self.builder.invoke(self.builder.path_member(self.builder.type_of(instance), "default", node), [], node)

    def on_binary_expression(self, node: Node) -> int:
        operator = self.field_text(node, "operator")
        if operator not in _ARITHMETIC:
            return super().on_binary_expression(node)
        left = self.lower_field(node, "left")
        right = self.lower_field(node, "right")
        if isinstance(self.builder.expressions[left], ConstantExpr):
            return right
        return self.builder.declared(self.builder.call_operator(left, self.operators[operator], [right], node), left)

    def on_unary_expression(self, node: Node) -> int:
        """Lower `**value`. References are not tracked, so only for `self` is it known that this goes past them."""
        operand = last_child(node)
        value = self.lower_last(node)
        if operand is None or not self.source.startswith(b"**", node.start_byte):
            return value
        owner = self.builder.scopes[self.builder.find_enclosing_type() or 0]
        is_pointer = "reference" in owner.flags or owner.name in rust_library.POINTERS
        is_own = self.text(last_child(operand)) == "self" and not is_pointer
        return self.builder.element(value, TARGET if is_own else OWNER_OR_TARGET)

    def on_range_expression(self, node: Node) -> int:
        shape = "".join("x" if one.is_named else one.type for one in node.children if not one.is_extra)
        limits = self.lower_each(node) or [self.builder.constant("int")]
        return self.builder.sequence(_RANGE_TYPES.get(shape, "Range"), limits[-1:])

    def on_await_expression(self, node: Node) -> int:
        return self.builder.element(self.lower_last(node), AWAITED)

    def on_string_literal(self, node: Node) -> int:
        is_bytes = self.source.startswith(b"b", node.start_byte)
        return self.builder.array_of(self.builder.constant("u8")) if is_bytes else self.builder.constant("string")

    def on_char_literal(self, node: Node) -> int:
        return self.builder.constant("u8" if self.source.startswith(b"b", node.start_byte) else "char")

    def on_macro_invocation(self, node: Node) -> int:
        name = self.read_simple_name(get_field(node, "macro"))
        qualifier = get_field(get_field(node, "macro"), "path")
        macro = (
            self.builder.path_member(self._lower_qualifier(qualifier), name + "!", node)
            if qualifier
            else self.builder.name(name + "!", node)
        )
        value = OPAQUE if name in _QUOTING_MACROS else self.lower_tokens(find_child(node, "token_tree"))
        # A macro's tokens are not arguments, because it may never evaluate them. Only their type is passed.
        result = self.builder.invoke(macro, [], node, [value] if value else [])
        if name in self._macros and self.builder.scope.kind in ("module", "namespace"):
            self.builder.copy_definitions(self._macros[name])
        if name == "include":
            self.builder.mention(MOVES_CODE)
        if name == "vec":
            is_array = self.source.endswith(b"]", 0, node.end_byte)
            return self.builder.sequence("Vec", [self.builder.element(value) if value and is_array else OPAQUE])
        return self.builder.constant(rust_library.MACRO_RESULTS[name]) if name in rust_library.MACRO_RESULTS else result

    def lower_tokens(self, tokens: Node | None) -> int:
        """Lower a macro's tokens as code. With their brackets, most parse as a tuple, an array or a block."""
        fragment = (
            self._fragments.parse(tokens)
            if tokens and find_child(tokens, "identifier", "token_tree", "token_repetition")
            else None
        )
        # Items in a macro belong to the scope around it, so no block is opened for its braces.
        while fragment and fragment.type in ("source_file", "expression_statement", "block"):
            parts = [part for part in list_code_children(fragment) if part.type != "empty_statement"]
            if len(parts) != 1:
                return self.lower_last(fragment)
            fragment = parts[0]
        return self.lower(fragment)

    def on_closure_expression(self, node: Node) -> int:
        body = get_field(node, "body")
        with self.builder.function("lambda", "", node, None, body) as function:
            for parameter in _list_patterns(get_field(node, "parameters")):
                self.declare_pattern_parameter(parameter)
            self.declare_result(get_field(node, "return_type"))
            self.lower_body(body)
            if not self.builder.scope.returns and body and self.text(last_child(body)).endswith(";"):
                self.builder.add_return(self.builder.constant("unit"))
        return function

    def declare_pattern_parameter(self, node: Node) -> None:
        is_typed = node.type == "parameter"
        pattern = get_field(node, "pattern") if is_typed else node
        value = self.declare_parameter(pattern, get_field(node, "type") if is_typed else None)
        if pattern and pattern.type != "identifier":
            self._declare_pattern(pattern, value)

    def on_let_declaration(self, node: Node) -> None:
        declared = self.lower_type_field(node)
        written = get_field(node, "value")
        is_default = declared and self._is_default_call(written)
        value = self._call_default(declared, written or node) if is_default else self.lower(written)
        self.lower_field(node, "alternative")
        value = self.builder.declared(declared, value)
        pattern = get_field(node, "pattern")
        before = node.prev_sibling
        if pattern and before and before.type == "attribute_item" and self.text(pattern) in self.builder.scope.bindings:
            # Under `#[cfg]`, this is an alternative to the earlier declaration.
            value = self.builder.join([self.lower_name(pattern), value])
        self._declare_pattern(pattern, value)

    def assign_variable(self, name_node: Node, value: int) -> None:
        if variable := self.builder.find_variable(self.text(name_node)):
            # A variable of an inner block may have used the name since, with another type.
            self._variable_types[variable[0], self.text(name_node)] = variable[1]
            super().assign_variable(name_node, value)
        else:
            self.lower_name(name_node)

    def _is_conditional(self, node: Node) -> bool:
        return any(self.text(one).startswith("#[cfg(") for one in self._find_attribute_items(node))

    def _declare_pattern(self, node: Node | None, value: int) -> None:
        if node is None:
            return
        match node.type:
            case "identifier" | "shorthand_field_identifier" if not self.text(node)[:1].isupper():
                self.declare_local(node, value)
            case "tuple_pattern":
                for position, part in enumerate(_list_patterns(node)):
                    # After `..`, the positions are unknown.
                    value = OPAQUE if part.type == "remaining_field_pattern" else value
                    self._declare_pattern(part, self.builder.element(value, position))
            case "tuple_struct_pattern" | "struct_pattern":
                self._declare_fields(node, value)
            case (
                "ref_pattern"
                | "mut_pattern"
                | "reference_pattern"
                | "or_pattern"
                | "captured_pattern"
                | "slice_pattern"
            ):
                for part in list_code_children(node):
                    is_element = node.type == "slice_pattern" and not self.text(part).endswith("..")
                    self._declare_pattern(part, self.builder.element(value) if is_element else value)
            case _:
                self.lower(node)

    def _declare_fields(self, pattern: Node, value: int) -> None:
        """Declare the variables of a struct pattern. Enum variant fields are bound under names like `Circle.radius`."""
        path = get_field(pattern, "type")
        parts = _list_patterns(pattern)[1:]
        if self.text(path) in _WRAPPING_VARIANTS and parts:
            self._declare_pattern(parts[0], self.builder.element(value, FAILURE if self.text(path) == "Err" else None))
            return
        named = self.lower_path(path)
        qualifier = get_field(path, "path")
        names_enum = self.read_simple_name(qualifier)[:1].isupper()
        # The type arguments are left open, as in `Poll<_>`.
        owner = self.builder.instance(self.lower_path(qualifier) if names_enum else named, [OPAQUE])
        variant = self.read_simple_name(path)
        has_gap = False
        for position, part in enumerate(parts):
            name = get_field(part, "name") if part.type == "field_pattern" else None
            key = self.text(name) or str(position)
            field = OPAQUE
            has_gap |= part.type == "remaining_field_pattern"
            if not has_gap:
                # A bare name refers to a struct or an imported enum variant. Only the value has the type arguments.
                declared = self.builder.field(owner, f"{variant}.{key}" if names_enum else key, part)
                field = self.builder.declared(declared, self.builder.field_type(value, f"{variant}.{key}", part))
            self._declare_pattern(get_field(part, "pattern") or name or part, field)

    def on_if_expression(self, node: Node) -> int:
        with self.builder.block():
            self.lower_field(node, "condition")
            value = self.lower_field(node, "consequence")
        return self.builder.join([value, self.lower_field(node, "alternative")])

    def on_match_expression(self, node: Node) -> int:
        subject = self.lower_field(node, "value")
        values = list[int]()
        for arm in find_children(get_field(node, "body"), "match_arm"):
            if values:
                self.builder.count_branch()
            with self.builder.block():
                pattern = get_field(arm, "pattern")
                self._declare_pattern(next(iter(_list_patterns(pattern)), None), subject)
                self.lower(get_field(pattern, "condition"))
                values.append(self.lower_field(arm, "value"))
        return self.builder.join(values)

    def on_for_expression(self, node: Node) -> None:
        element = self.builder.element(self.lower_field(node, "value"))
        with self.builder.block(loop=True):
            self._declare_pattern(get_field(node, "pattern"), element)
            self.lower_field(node, "body")

    def on_struct_expression(self, node: Node) -> int:
        value = self.builder.invoke(self.lower_path(get_field(node, "name")), [], node)
        for field in list_code_children(get_field(node, "body")):
            written = last_child(field)
            is_base = field.type == "base_field_initializer"
            name = "" if is_base else self.text(get_field(field, "field") or written)
            if self._is_default_call(written):
                stored = self._call_default(value if is_base else self.builder.field_type(value, name, field), field)
            else:
                stored = self.lower(written)
            if not is_base:
                self.builder.store(value, name, stored, field)
        return value

    def on_try_expression(self, node: Node) -> int:
        return self.builder.element(self.lower_last(node))

    def on_index_expression(self, node: Node) -> int:
        owner, *keys = self.lower_each(node)
        item = self.builder.subscript(owner, self.builder.join(keys))
        return self.builder.declared(self.builder.call_operator(owner, "index", keys, node), item)

    def on_array_expression(self, node: Node) -> int:
        return self.builder.array_of(self.builder.join(self.lower_each(node)[:1]))

    def on_expression_statement(self, node: Node) -> int:
        value = self.lower_last(node)
        return OPAQUE if find_child(node, ";") else value

    def on_tuple_type(self, node: Node) -> int:
        return self.on_tuple_expression(node) if find_child(node, ",") else self.lower_last(node)

    def on_bounded_type(self, node: Node) -> int:
        return self.builder.join(self.lower_each(node))

    def on_function_type(self, node: Node) -> int:
        return self.builder.function_type(
            self.lower_each(get_field(node, "parameters")), self.lower_field(node, "return_type")
        )

    def on_scoped_identifier(self, node: Node) -> int:
        qualifier = get_field(node, "path")
        return (
            self.lower_path(get_field(node, "name"), self._lower_qualifier(qualifier))
            if qualifier
            else self.lower_path(node)
        )

    on_let_condition = on_let_declaration
    on_array_type = on_array_expression
    on_trait_bounds = on_bounded_type
    on_generic_function = on_scoped_identifier
    on_raw_string_literal = on_string_literal
    on_unit_expression = on_unit_type = on_never_type = lower_literal("unit")
    on_self = TypedLowering.lower_name
    on_block = TypedLowering.lower_value_block
    on_while_expression = on_loop_expression = TypedLowering.lower_loop
    on_reference_expression = on_else_clause = TypedLowering.lower_last
    on_unsafe_block = on_async_block = on_dynamic_type = on_abstract_type = TypedLowering.lower_last
    on_generic_type = on_scoped_type_identifier = TypedLowering.lower_named_type
    on_reference_type = on_pointer_type = on_type_binding = on_higher_ranked_trait_bound = (
        TypedLowering.lower_type_field
    )
    on_primitive_type = TypedLowering.lower_builtin_type
    on_type_cast_expression = TypedLowering.lower_cast
    on_lifetime = on_label = on_attribute_item = on_inner_attribute_item = TypedLowering.skip

    # Items and paths

    def read_modifiers(self, node: Node) -> list[str]:
        return [self.text(find_child(node, "visibility_modifier"))]

    def find_annotations(self, node: Node) -> list[Node]:
        return [attribute for item in self._find_attribute_items(node) for attribute in list_code_children(item)]

    def _find_attribute_items(self, node: Node) -> list[Node]:
        items = []
        previous = node.prev_sibling
        while previous is not None and (previous.type == "attribute_item" or previous.type.endswith("comment")):
            if previous.type == "attribute_item":
                items.append(previous)
            previous = previous.prev_sibling
        return items[::-1]

    def is_exported(self, node: Node, unit: Unit) -> bool:
        return super().is_exported(node, unit) or node.type == "enum_variant" or "macro_export" in unit.decorators

    def describe(self, unit: Unit, node: Node) -> None:
        super().describe(unit, node)
        if unit.decorators:
            extend_unit(unit, self._find_attribute_items(node)[0])

    def on_attribute(self, node: Node) -> None:
        self.lower_field(node, "arguments")
        for name in _FUNCTION_IN_STRING.findall(self.text(node)):
            self.builder.name(name, node)

    def lower_path(self, node: Node | None, owner: int | None = None) -> int:
        if node is not None and owner is None:
            text = self.text(node)
            if node.type == "bracketed_type":
                inner = first_child(node)
                return self.builder.type_of(self.lower_type(get_field(inner, "type") or inner))
            if text == "Self" or _MODULE_PATH.fullmatch(text):
                return self._lower_segments(text.split("::"), node)
            if qualifier := get_field(node, "path"):
                return self.lower_path(get_field(node, "name"), self._lower_qualifier(qualifier))
        member = super().lower_path(node, owner)
        return member if owner is None else self.builder.mark_owner(member, "path")

    def _lower_qualifier(self, node: Node) -> int:
        """Lower the part of a path before its last `::`, which is never a variable or a function."""
        if node.type == "generic_type":
            return self.builder.type_of(self.lower_type(node))
        name = self.text(node)
        if node.type == "metavariable" and self.on_metavariable(node):
            return self.builder.receiver("class")
        if node.type == "identifier" and name[:1].islower():
            return self._name_module(name, node)
        return self.builder.mark_type(self.lower_path(node))

    def _name_module(self, name: str, node: Node) -> int:
        index = self.builder.scope_index
        while self.builder.scopes[index].kind not in ("module", "namespace"):
            if name in self.builder.scopes[index].bindings:
                return self._local_modules.get((index, name)) or self._name_hidden_module(name, node, index)
            index = self.builder.scopes[index].parent or 0
        return self.builder.type_name(name, node)

    def _name_hidden_module(self, name: str, node: Node, index: int) -> int:
        while index := self.builder.scopes[index].parent or 0:
            if self.builder.scopes[index].kind == "function" and (index, name) in self._local_modules:
                return self._local_modules[index, name]
        return self.builder.outer_name(name, node)

    def _bind_import(self, name: str, value: int) -> None:
        self._local_modules[self.builder.scope_index, name] = value
        self.builder.bind(name, value)

    def on_identifier(self, node: Node) -> int:
        return self.builder.receiver("class") if self.text(node) == "Self" else self.lower_name(node)

    def on_metavariable(self, node: Node) -> int:
        """Lower `$name` as `Self` inside `impl $name`. Any other argument of a macro is unknown."""
        owner = self.builder.scopes[self.builder.find_enclosing_type() or 0]
        return owner.extends if owner.name == self.text(node) else OPAQUE

    def _is_constant_argument(self, node: Node) -> bool:
        """Check for the `SIZE` in `Buffer<u8, SIZE>`, which the grammar cannot tell from a type."""
        name = self.text(node)
        is_constant = name.isupper() and (name in self._constants or _CONSTANT_NAME.fullmatch(name) is not None)
        return is_constant and node.parent is not None and node.parent.type == "type_arguments"

    def on_type_identifier(self, node: Node) -> int:
        if self.text(node) == "_":
            return OPAQUE
        if self._is_constant_argument(node):
            self.lower_name(node)
            return self.builder.constant("usize")
        if self.text(node) != "Self":
            return self.lower_named_type(node)
        return self.builder.scopes[self.builder.find_enclosing_type() or 0].extends or self.builder.receiver()

    def _lower_segments(self, segments: list[str], node: Node) -> int:
        """Lower a path. If it starts with `::`, its first segment is empty."""
        head = segments[0]
        modules = self._list_enclosing_modules()
        if not head and len(segments) > 1:
            head, *rest = segments[1:]
            is_hidden = head in self._named_modules
            return self._import([f"::{head}", *rest], node) if is_hidden else self._lower_segments([head, *rest], node)
        if head in ("self", "super") and modules:
            levels = min(segments.count("super"), len(modules))
            segments = ["self", *segments[levels or 1 :]]
            if levels == len(modules):
                return self._import(segments, node)
            value = modules[levels].start
        elif head == "Self":
            value = self.builder.receiver("class")
        elif head[:1].isupper() or head in self._named_modules:
            value = self.builder.name(head, node) if head[:1].isupper() else self._name_module(head, node)
        else:
            return self._import([head.removeprefix("$"), *segments[1:]], node)
        for segment in segments[1:]:
            value = self.builder.path_member(value, segment, node)
        return value

    def _import(self, segments: list[str], node: Node) -> int:
        if len(segments) == 1 or segments[-1] in _PATH_ROOTS:
            return self.builder.import_module("::".join(segments), node)
        return self.builder.import_module("::".join(segments[:-1]), node, segments[-1])

    def _list_enclosing_modules(self) -> list[FormScope]:
        """List the open inline modules, innermost first."""
        modules = []
        scope = self.builder.scope
        while scope.parent is not None:
            if scope.kind == "namespace":
                modules.append(scope)
            scope = self.builder.scopes[scope.parent]
        return modules

    def on_use_declaration(self, node: Node) -> None:
        builder = self.builder
        count = len(self.builder.scope.wildcards)
        self._use(get_field(node, "argument") or node, [])
        if len(builder.scope.wildcards) > count and self._is_conditional(node):
            # The conditions choose among these imports, so none hides another.
            options = [self._conditional_globs.get(builder.scope_index, OPAQUE), builder.scope.wildcards[-1]]
            builder.scope.wildcards[-1] = self._conditional_globs[builder.scope_index] = builder.join(options)
        # The last import is searched first. Only an ancestor's private names are visible, so its match is always right.
        builder.scope.wildcards.sort(key=self._ancestor_globs.__contains__)

    def _use(self, node: Node, prefix: list[str]) -> None:
        path = {"use_list": None, "use_wildcard": first_child(node)}.get(node.type, node)
        if node.type in ("scoped_use_list", "use_as_clause"):
            path = get_field(node, "path")
        segments = [*prefix, *_split_path(self.text(path))]
        if len(segments) > 1 and segments[-1] == "self":
            segments.pop()
        if node.type.endswith("use_list"):
            for item in list_code_children(get_field(node, "list") or node):
                self._use(item, segments)
        elif segments and node.type == "use_wildcard":
            self._import_glob(segments, node)
        elif segments:
            name = self.field_text(node, "alias") or segments[-1]
            self._bind_import(name, self._lower_segments(segments, node))
            if len(segments) > 1 and name not in segments[:-1]:
                self._named_modules.add(name)

    def _import_glob(self, segments: list[str], node: Node) -> None:
        module = self._lower_segments(segments, node)
        self.builder.import_all(module)
        if _PATH_ROOTS.issuperset(segments):
            self._ancestor_globs.add(module)

    def on_extern_crate_declaration(self, node: Node) -> None:
        name = self.field_text(node, "name")
        self.builder.bind(self.field_text(node, "alias") or name, self.builder.import_module(name, node))

    def on_mod_item(self, node: Node) -> None:
        name = self.field_text(node, "name")
        body = get_field(node, "body")
        if body is None:
            specifier = "::".join(["self", *(scope.name for scope in reversed(self._list_enclosing_modules())), name])
            for attribute in self.find_annotations(node):
                if self.text(first_child(attribute)) == "path":
                    specifier = self.field_text(attribute, "value").strip('"')
                if _PATH_ATTRIBUTE.search(self.text(attribute)):
                    self.builder.mention(MOVES_CODE)
            module = self.builder.import_module(specifier, node, types_only=True)
        else:
            with self.builder.namespace(name, node, body, shared=False) as module:
                self.describe(self.builder.unit, node)
                self.lower_children(body)
        self._bind_import(name, module)

    def on_struct_item(self, node: Node) -> None:
        body = get_field(node, "body")
        with self.define_type(_TYPE_KINDS.get(node.type, "struct"), node, get_field(node, "name"), body):
            if node.type == "trait_item":
                self.builder.scope.flags = ("trait",)
            self.builder.scope.flags += tuple(self._list_visibility_flags(node))
            self.declare_type_parameters(self._read_generics(node))
            for position, parameter in enumerate(find_children(get_field(node, "type_parameters"), "type_parameter")):
                if default := get_field(parameter, "default_type"):
                    self.builder.bind(f"{DEFAULT_TYPE}{position}", self.lower_type(default), "file")
            for base in filter(None, self.lower_each(get_field(node, "bounds"))):
                self.builder.add_base(base)
            derived = " ".join(self.builder.unit.decorators)
            for trait, function in _DERIVED.items():
                if trait in derived:
                    self.builder.bind(function, self.builder.generated_function(self.builder.own_instance()))
            self.lower(body)
            if "Deref" in derived:
                members = [
                    one[-1] for name, one in self.builder.scope.bindings.items() if name not in _DERIVED.values()
                ]
                self.builder.forward_members(
                    self.builder.join([one.expression for one in members if one.visibility == "scope"])
                )

    def on_ordered_field_declaration_list(self, node: Node, prefix: str = "") -> None:
        position = -1
        start = node.start_byte
        for field in node.children_by_field_name("type"):
            # A field under `#[cfg(not(...))]` usually replaces the one before it.
            position += position < 0 or b"#[cfg(not(" not in self.source[start : field.start_byte]
            self.builder.bind(f"{prefix}{position}", self.lower_type(field))
            start = field.end_byte

    def on_enum_variant(self, node: Node) -> None:
        body = get_field(node, "body")
        prefix = self.field_text(node, "name") + "."
        value = self.builder.own_instance()
        if body is not None:
            value = self.builder.variant_constructor(
                list(map(self.lower_type, body.children_by_field_name("type"))), value
            )
            self.on_ordered_field_declaration_list(body, prefix)
            for field in find_children(body, "field_declaration"):
                self.builder.bind(prefix + self.field_text(field, "name"), self.lower_type_field(field))
        self.declare(node, get_field(node, "name"), value, kind="constant")

    def on_const_item(self, node: Node) -> None:
        kind = "constant" if node.type == "const_item" else ""
        self.declare(node, get_field(node, "name"), self.lower_type_field(node), self.lower_field(node, "value"), kind)

    def on_type_item(self, node: Node) -> None:
        aliased = get_field(node, "type")
        self.declare_alias(node, get_field(node, "name"), aliased, self._read_generics(node))
        if self.field_text(node, "name") == "Target" and self.builder.scope.kind == "extension":
            self.builder.forward_members(self.lower_type(aliased))

    def on_associated_type(self, node: Node) -> None:
        variable = self.builder.associated_type(self.lower_field(node, "bounds"))
        self.declare(node, get_field(node, "name"), OPAQUE, self.builder.type_of(variable), "type")

    def on_impl_item(self, node: Node) -> None:
        target = get_field(node, "type")
        trait = get_field(node, "trait")
        is_reference = target is not None and target.type == "reference_type"
        while target is not None and target.type in ("reference_type", "dynamic_type"):
            target = get_field(target, "type") or get_field(target, "trait")
        with self.builder.extension(self.read_simple_name(target), OPAQUE):
            self.declare_type_parameters(self._read_generics(node))
            self.builder.scope.flags = ("reference",) if is_reference else ()
            self.builder.scope.extends = self._lower_impl_target(target)
            if trait is not None:
                self.builder.add_base(self.lower_type(trait))
            self.lower_field(node, "body")

    def _lower_impl_target(self, target: Node | None) -> int:
        if target is not None and target.type == "metavariable":
            # The scope keeps apart the macros of a file that use the same variable name.
            return self.builder.sequence(f"{self.text(target)}@{self.builder.scope.parent}", [OPAQUE])
        if self.read_simple_name(target) in rust_library.POINTERS:
            inner = last_child(get_field(target, "type_arguments"))
            self.builder.extend_also(self.read_simple_name(get_field(inner, "trait") or inner))
        return self.lower_type(target)

    def _list_visibility_flags(self, node: Node) -> list[ScopeFlag]:
        modifier = self.read_modifiers(node)[0]
        return [] if modifier == "pub" else ["internal"] if modifier else ["private"]

    def on_function_item(self, node: Node) -> None:
        owner = self.builder.scope
        body = get_field(node, "body")
        parameters = find_children(get_field(node, "parameters"), "parameter", "self_parameter")
        receiver = find_child(parameters[0], "self") if parameters else None
        implements_trait = owner.kind == "extension" and bool(owner.bases)
        # A trait can be implemented for an external type, so its methods must be findable by name alone.
        flags: list[ScopeFlag] = ["static"] if receiver is None else ["extension"] if implements_trait else []
        if owner.kind != "class":
            flags += ["override"] if implements_trait else self._list_visibility_flags(node)
        with self.define_function(self.function_kind, node, get_field(node, "name"), body, flags):
            self.builder.unit.exported |= implements_trait
            if implements_trait or owner.kind == "class" or (owner.kind == "extension" and self.builder.is_in_macro()):
                self.builder.list_by_name()
            self.declare_type_parameters(self._read_generics(node))
            if receiver is not None:
                self.declare_parameter(receiver, None, "receiver", declared=owner.extends)
            for parameter in parameters[receiver is not None :]:
                self.declare_pattern_parameter(parameter)
            if (listed := get_field(node, "parameters")) and (
                listed.has_error or len(list_code_children(listed)) != len(parameters)
            ):
                self.builder.accept_any_arguments()
            self.declare_result(get_field(node, "return_type"))
            if body is not None:
                self.lower_return(body)
        if owner.kind == "function" and self._is_conditional(node):
            self.builder.keep_alternatives(self.field_text(node, "name"))

    def on_macro_definition(self, node: Node) -> None:
        name = get_field(node, "name")
        with self.builder.function(
            "macro", self.text(name), node, name, find_child(node, "{", "("), ["macro"]
        ) as macro:
            self.describe(self.builder.unit, node)
            values = [self.lower_tokens(get_field(rule, "right")) for rule in find_children(node, "macro_rule")]
            if len(values) == 1:
                self.builder.add_return(values[0])
                self.builder.scope.flags += ("unwrapping",) if _UNWRAPPING_RULE.search(self.text(node)) else ()
            self._macros[self.text(name)] = self.builder.scope
        self.builder.bind(self.text(name) + "!", macro)

    def _read_generics(self, node: Node) -> dict[str, list[Node]]:
        bounds: dict[str, list[Node]] = {}
        for group in find_children(node, "type_parameters", "where_clause"):
            for parameter in find_children(group, "type_parameter", "where_predicate"):
                name = self.text(first_child(parameter))
                if name.isidentifier() and name != "Self":
                    bounds.setdefault(name, []).extend(list_code_children(get_field(parameter, "bounds")))
        return bounds

    on_enum_item = on_union_item = on_trait_item = on_struct_item
    on_static_item = on_field_declaration = on_const_item
    on_function_signature_item = on_function_item


def _unwrap_repetitions(source: bytes) -> bytes:
    """Blank the `$( ... )*` around a macro's items, statements and attributes, so that they parse as code."""
    if b"$(" not in source:
        return source
    text = bytearray(source)
    opened = list[re.Match[bytes]]()
    for mark in _PARENTHESIS.finditer(source):
        if mark[0].endswith(b"("):
            opened.append(mark)
        elif opened and (start := opened.pop())[0] == b"$(" and mark[1]:
            text[start.start() : start.end()] = text[mark.end() - 2 : mark.end()] = b"  "
    return bytes(text)


def _split_path(text: str) -> list[str]:
    segments = text.replace("::", " ").split()
    return ["", *segments] if segments and text.startswith("::") else segments


def _list_patterns(node: Node | None) -> list[Node]:
    """List the named children and each `_`, which is not a named node but occupies a position."""
    children = node.children if node else []
    return [child for child in children if (child.is_named and not child.is_extra) or child.type == "_"]
