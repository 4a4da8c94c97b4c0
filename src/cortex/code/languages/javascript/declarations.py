"""Lowers the functions, classes, interfaces and variables of JavaScript and TypeScript to units."""

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from tree_sitter import Node

from cortex.code.form.expressions import OPAQUE
from cortex.code.form.lowering import code_children
from cortex.code.form.scopes import ScopeFlag
from cortex.code.languages.comments import read_doc_comment
from cortex.code.languages.doc_types import read_doc_types
from cortex.code.languages.expression_lowering import find_children
from cortex.code.languages.javascript.bindings import DEFAULT_EXPORT, JavaScriptBindingLowering
from cortex.code.units import TYPE_KINDS, Unit

FUNCTIONS = frozenset({"arrow_function", "function_expression", "generator_function"})
# Library functions whose result stands for the function that they are given.
WRAPPERS = frozenset({"memo", "forwardRef", "useCallback", "observer", "debounce", "throttle", "memoize"})
_CASTS = frozenset({"parenthesized_expression", "as_expression", "satisfies_expression"})
_SIGNATURES = frozenset({"function_signature", "method_signature"})
_STATEMENTS = frozenset(
    {"export_statement", "ambient_declaration", "expression_statement", "lexical_declaration", "variable_declaration"}
)
_METHOD_FLAGS: dict[str, ScopeFlag] = {"static": "class_method", "get": "property", "set": "setter"}
_PROTOTYPE_OWNER = re.compile(rb"(?<![\w$.])([\w$]++)\.prototype\b")
_ASSIGNS_TO_THIS = re.compile(rb"\bthis\.\w+ ?=[^=]")


class JavaScriptDeclarationLowering(JavaScriptBindingLowering):
    """The handlers for declarations."""

    def __init__(self, source: bytes) -> None:
        super().__init__(source)
        # What `this` is: "instance", "class", the name of a hidden variable, or "" where it is unknown.
        self.this = ""
        owners = _PROTOTYPE_OWNER.findall(source) if b".prototype" in source else ()
        self.constructor_functions = {name.decode() for name in owners}

    @contextmanager
    def using_this(self, this: str) -> Iterator[None]:
        outer, self.this = self.this, this
        try:
            yield
        finally:
            self.this = outer

    def on_this(self, node: Node) -> int:
        if self.this in ("instance", "class"):
            return self.builder.receiver("class" if self.this == "class" else "instance")
        return self.builder.name(self.this, node) if self.this else OPAQUE

    def on_arrow_function(self, node: Node) -> int:
        name = self.field_text(node, "name")
        return self.lower_function(node, "function" if name else "lambda", name, node)

    on_function_expression = on_generator_function = on_arrow_function

    def on_function_declaration(self, node: Node) -> int:
        if self._is_overload(node):
            self.on_function_type(node)
            return OPAQUE
        name = self.field_text(node, "name")
        value = self._lower_function_or_constructor(node, name, node, None)
        self.bind_merged(name, value)
        return value

    on_generator_function_declaration = on_function_signature = on_function_declaration

    def on_method_definition(self, node: Node) -> None:
        if self._is_overload(node):
            self.on_function_type(node)
            return
        name = self.string_value(node.child_by_field_name("name"))
        flags = self.read_flags(node)
        kind = "constructor" if name == "constructor" else "property" if {"property", "setter"} & {*flags} else "method"
        this = "class" if "class_method" in flags else "instance"
        self.bind_merged(name, self.lower_function(node, kind, name, node, this=this, flags=flags))

    on_method_signature = on_abstract_method_signature = on_method_definition

    def on_field_definition(self, node: Node) -> None:
        with self.using_this("class" if find_children(node, "static") else "instance"):
            self._declare(node, node.child_by_field_name("name") or node.child_by_field_name("property"), "field")

    on_public_field_definition = on_property_signature = on_enum_assignment = on_field_definition

    def on_class_static_block(self, node: Node) -> None:
        with self.using_this("class"):
            self.lower_children(node)

    def on_class(self, node: Node) -> int:
        return self._lower_type(node, "class", self.field_text(node, "name") or "<class>", node)

    def on_class_declaration(self, node: Node) -> int:
        kind = node.type.removeprefix("abstract_").partition("_")[0]
        name = self.field_text(node, "name")
        value = self._lower_type(node, kind, name, node)
        self.bind_merged(name, value)
        return value

    on_abstract_class_declaration = on_interface_declaration = on_enum_declaration = on_class_declaration

    def on_type_alias_declaration(self, node: Node) -> None:
        name, value = node.child_by_field_name("name"), node.child_by_field_name("value")
        if value is not None and value.type == "object_type" and not find_children(value, "index_signature"):
            self.on_class_declaration(node)
            return
        for parameter in code_children(node.child_by_field_name("type_parameters")):
            self.lower_field(parameter, "constraint")
            self.lower_field(parameter, "value")
        aliased, statement = self.builder.type_of(self.lower(value)), find_statement(node)
        with self.merging(self.text(name)):
            self._describe(self.builder.variable("type", self.text(name), aliased, statement, name), statement)

    def on_internal_module(self, node: Node) -> None:
        name, body = self.string_value(node.child_by_field_name("name")), node.child_by_field_name("body")
        with self.builder.namespace(name, find_statement(node), body, shared=False) as value:
            self.lower_children(body)
        outermost, *inner = name.split(".")
        for member in reversed(inner):
            value = self.builder.mapping("Object", [(self.builder.constant("string", member), value)])
        self.bind_merged(outermost, value)

    on_module = on_internal_module

    def on_lexical_declaration(self, node: Node) -> None:
        for declarator in code_children(node):
            if declarator.type == "variable_declarator":
                self._declare(declarator, declarator.child_by_field_name("name"), node.children[0].type)
            else:
                self.lower(declarator)

    on_variable_declaration = on_lexical_declaration

    def on_decorator(self, node: Node) -> None:
        self.builder.call(self.lower_last(node), [OPAQUE], node)

    def lower_named(
        self, node: Node | None, name: str, declaration: Node, name_node: Node | None = None, this: str = ""
    ) -> int:
        definition = self.find_definition(node)
        if node is None or node.type == "assignment_expression":
            return self.lower(node)
        if definition is None:
            qualifies = name != DEFAULT_EXPORT and (node.type == "object" or self.builder.scope.kind != "function")
            with self.builder.qualifier(name if qualifies else ""):
                return self.lower(node)
        if name == DEFAULT_EXPORT:
            name = self.field_text(definition, "name") or name
        self._lower_around(node, definition)
        if definition.type == "class":
            return self._lower_type(definition, "class", name, declaration, name_node)
        if this:
            return self.lower_function(definition, "method", name, declaration, name_node, this=this)
        return self._lower_function_or_constructor(definition, name, declaration, name_node)

    def find_definition(self, node: Node | None) -> Node | None:
        """The function or class that an expression is, apart from casts and wrappers such as `memo`."""
        while node is not None and node.type not in FUNCTIONS and node.type != "class":
            if node.type == "call_expression" and self.field_text(node, "function").removeprefix("React.") in WRAPPERS:
                node = node.child_by_field_name("arguments")
            elif node.type not in _CASTS:
                return None
            node = next(iter(code_children(node)), None)
        return node

    def read_flags(self, method: Node) -> list[ScopeFlag]:
        return [_METHOD_FLAGS[keyword.type] for keyword in find_children(method, *_METHOD_FLAGS)]

    def lower_function(
        self,
        node: Node,
        kind: str,
        name: str,
        declaration: Node,
        name_node: Node | None = None,
        *,
        this: str = "",
        flags: Sequence[ScopeFlag] = (),
        passed: Sequence[int] = (),
    ) -> int:
        """Lower a function to a unit that spans `declaration`. `passed` is what a library gives its parameters."""
        builder, body, own_name = self.builder, node.child_by_field_name("body"), node.child_by_field_name("name")
        statement = find_statement(declaration) if name else node
        decorators = self._lower_decorators(declaration) if kind in ("method", "property") else ()
        with (
            builder.function(kind, name, statement, name_node or own_name, body, flags) as value,
            self.using_this(self.this if node.type == "arrow_function" else this),
        ):
            if kind not in ("lambda", "test"):
                self._describe(builder.unit, statement, decorators)
            if own_name and node.type in FUNCTIONS:
                builder.bind(self.text(own_name), value)
            self._lower_signature(node, passed)
            if body is None or body.type == "statement_block":
                self.lower_children(body)
            else:
                builder.add_return(self.lower(body))
        return value

    def _lower_signature(self, node: Node, passed: Sequence[int]) -> None:
        doc_types = read_doc_types(self.builder.unit.docstring)
        self.lower_field(node, "type_parameters")
        single = node.child_by_field_name("parameter")
        values = iter(passed)
        for parameter in [single] if single else code_children(node.child_by_field_name("parameters")):
            self._lower_parameter(parameter, doc_types, next(values, OPAQUE))
        self.builder.declare_result(*self.lower_annotation(node, "return_type", doc_types.get("", "")))

    def _lower_parameter(self, node: Node, doc_types: dict[str, str], passed: int) -> None:
        builder = self.builder
        pattern = node.child_by_field_name("pattern") or node.child_by_field_name("left") or node
        default = node.child_by_field_name("value") or node.child_by_field_name("right")
        name = " ".join(self.text(pattern).removeprefix("...").split())
        declared, type_text = self.lower_annotation(node, "type", doc_types.get(name, ""))
        if pattern.type == "this":
            self.this = name
            builder.bind(name, declared)
            return
        for decorator in find_children(node, "decorator"):
            self.lower(decorator)
        is_rest = pattern.type == "rest_pattern"
        value = builder.parameter(
            name,
            "rest" if is_rest else "positional",
            declared=builder.element(declared) if is_rest and declared else declared or passed,
            default=self.lower(default) if default else None,
            type_text=type_text,
            default_text=self.text(default),
        )
        if pattern.type in ("object_pattern", "array_pattern"):
            self.bind_pattern(pattern, value)
        elif find_children(node, "accessibility_modifier", "readonly", "override_modifier"):
            builder.store(builder.receiver(), name, builder.name(name, node), node)

    def _lower_function_or_constructor(self, node: Node, name: str, declaration: Node, name_node: Node | None) -> int:
        """A function that has a prototype, or is capitalised and fills `this`, is a class and its constructor."""
        fills_this = name[:1].isupper() and _ASSIGNS_TO_THIS.search(self.source, node.start_byte, node.end_byte)
        if node.type == "arrow_function" or not (fills_this or name in self.constructor_functions):
            return self.lower_function(node, "function", name, declaration, name_node)
        self.constructor_functions.add(name)
        statement, body = find_statement(declaration), node.child_by_field_name("body")
        name_node = name_node or node.child_by_field_name("name")
        with self.builder.type_definition("class", name, statement, name_node, body) as value:
            self._describe(self.builder.unit, statement)
            constructor = self.lower_function(node, "constructor", "constructor", statement, name_node, this="instance")
            self.builder.bind("constructor", constructor)
        return value

    def _lower_type(self, node: Node, kind: str, name: str, declaration: Node, name_node: Node | None = None) -> int:
        statement = find_statement(declaration)
        body = node.child_by_field_name("body") or node.child_by_field_name("value")
        decorators = self._lower_decorators(node) or self._lower_decorators(statement)
        flags: list[ScopeFlag] = ["structural"] if kind in ("interface", "type") else []
        name_node = name_node or node.child_by_field_name("name")
        with self.builder.type_definition(kind, name, statement, name_node, body, flags) as value:
            self._describe(self.builder.unit, statement, decorators)
            self.lower_field(node, "type_parameters")
            for heritage in find_children(node, "class_heritage", "extends_type_clause"):
                self._add_bases(heritage)
            for member in code_children(body):
                if member.type == "property_identifier":
                    self._declare(member, member, "field")
                elif member.type != "decorator":
                    self.lower(member)
        return value

    def _add_bases(self, clause: Node) -> None:
        for base in code_children(clause):
            if base.type == "implements_clause":
                self._add_bases(base)
            elif base.type == "extends_clause":
                value = self.lower_field(base, "value")
                arguments = self.lower_each(base.child_by_field_name("type_arguments"))
                self.builder.add_base(self.builder.instance(value, arguments) if arguments else value)
            else:
                self.builder.add_base(self.lower(base))

    def _declare(self, node: Node, target: Node | None, keyword: str) -> None:
        """Lower a `field`, or a variable that is declared with `const`, `let` or `var`."""
        builder, initial, is_field = self.builder, node.child_by_field_name("value"), keyword == "field"
        name = "" if target is None or target.type.endswith("pattern") else self.string_value(target)
        value = self._lower_initial_value(node, name, target, this=self.this if is_field else "")
        if self.find_definition(initial) and is_field:
            builder.bind(name, value)
            return
        is_local = builder.scope.kind == "function" or builder.block_index
        is_import = initial is not None and self.source.startswith(b"require(", initial.start_byte)
        if is_local or is_import or not name or self.find_definition(initial):
            self.bind_pattern(target, value, "scope" if keyword == "var" else "block")
            return
        kind = {"field": "field", "const": "constant"}.get(keyword, "variable")
        statement, decorators = find_statement(node), self._lower_decorators(node)
        with self.merging(name):
            self._describe(builder.variable(kind, name, value, statement, target), statement, decorators)
        if initial is not None and self.source.startswith((b"exports =", b"module.exports"), initial.start_byte):
            self.mark_exported(target)

    def _lower_initial_value(self, node: Node, name: str, target: Node | None, this: str) -> int:
        initial = node.child_by_field_name("value")
        declared = self.lower_field(node, "type")
        if initial is None:
            return declared if node.child_by_field_name("type") else self.lower_null(node)
        value = self.lower_named(initial, name, node, target, this)
        typed = self.builder.declared(declared, value)
        # A function or a filled object says more than its declared type, which only types the function's parameters.
        is_explicit = self.find_definition(initial) or (initial.type == "object" and initial.named_child_count)
        return value if is_explicit else typed

    def _lower_around(self, node: Node, definition: Node) -> None:
        """Lower the casts and wrappers of a definition, without the definition."""
        if node != definition:
            for child in node.named_children:
                if child.start_byte <= definition.start_byte < child.end_byte:
                    self._lower_around(child, definition)
                elif node.type == "call_expression" and child.start_byte == node.start_byte:
                    self.builder.call(self.lower(child), [OPAQUE], node)
                else:
                    self.lower(child)

    def _lower_decorators(self, node: Node) -> list[Node]:
        decorators = find_children(node, "decorator")
        # TypeScript's grammar puts the decorators of a method before it, not inside it.
        previous = node.prev_named_sibling if node.type == "method_definition" else None
        while previous is not None and previous.type in ("decorator", "comment"):
            decorators[:0] = [previous] if previous.type == "decorator" else []
            previous = previous.prev_named_sibling
        for decorator in decorators:
            self.lower(decorator)
        return decorators

    def _describe(self, unit: Unit, statement: Node, decorators: Sequence[Node] = ()) -> None:
        unit.docstring = read_doc_comment(self.source, statement, frozenset({"decorator"}))
        unit.decorators = tuple(self.text(decorator).removeprefix("@") for decorator in decorators)
        modifiers = map(self.text, find_children(statement, "accessibility_modifier"))
        is_local = self.builder.units[unit.parent or 0].kind not in ("module", "namespace", *TYPE_KINDS)
        unit.exported = not (is_local or unit.name.startswith("#") or "private" in modifiers)
        if decorators and decorators[0].start_byte < unit.start_byte:
            unit.start_byte, unit.line = decorators[0].start_byte, decorators[0].start_point[0] + 1

    def _is_overload(self, node: Node) -> bool:
        """Whether this is a signature that another declaration of the same name follows."""
        following = find_statement(node).next_named_sibling if node.type in _SIGNATURES else None
        while following is not None and following.type in ("comment", "decorator"):
            following = following.next_named_sibling
        while following is not None and following.type in _STATEMENTS:
            following = following.named_children[-1]
        is_function = following is not None and following.type.startswith(("function", "method", "generator"))
        return is_function and self.field_text(following or node, "name") == self.field_text(node, "name")


def find_statement(node: Node) -> Node:
    """A declaration together with the keywords before it, such as `export const`."""
    while (parent := node.parent) is not None and parent.type in _STATEMENTS:
        if parent.type != "export_statement" and parent.named_child_count > 1:
            break
        node = parent
    return node
