"""Lowering of PHP. Variables and properties keep the `$` in their names."""

import re
from contextlib import ExitStack

from tree_sitter import Node

from cortex.code.form.expressions import OPAQUE
from cortex.code.form.keys import join_names
from cortex.code.form.lowering import Lowering, list_code_children
from cortex.code.form.scopes import ScopeFlag
from cortex.code.languages.comments import lower_doc_type, read_doc_comment, read_doc_types
from cortex.code.languages.expression_lowering import ExpressionLowering, find_children
from cortex.code.languages.library import split_names
from cortex.code.languages.php.rules import PhpRules
from cortex.code.units import Unit

_VAGUE_TYPES = split_names("mixed object callable array iterable string")
_TYPES_WITHOUT_MEMBERS = split_names("int integer float bool boolean true false null void never resource")
_STRINGS = ("string", "encapsed_string")
_INCLUDED_PATH = re.compile(r"""['"]/?([\w./-]+)['"][\s)]*$""")
# Functions that accept the name of another function as a string.
_TAKE_NAMES = PhpRules.library_callers | split_names("""
    add_action add_filter add_shortcode register_shutdown_function set_error_handler set_exception_handler
    spl_autoload_register
""")


class PhpLowering(ExpressionLowering):
    on_optional_type = Lowering.lower_last
    branches = split_names("""
        if_statement else_if_clause for_statement foreach_statement while_statement do_statement case_statement
        catch_clause conditional_expression match_conditional_expression
    """)

    on_parenthesized_expression = on_clone_expression = on_error_suppression_expression = Lowering.lower_last
    on_match_expression = on_match_conditional_expression = on_match_default_expression = Lowering.lower_last
    on_compound_statement = on_colon_block = on_else_clause = Lowering.lower_block
    on_case_statement = on_default_statement = Lowering.lower_block
    on_for_statement = on_while_statement = on_do_statement = Lowering.lower_loop
    on_string = on_encapsed_string = ExpressionLowering.lower_string
    on_integer = ExpressionLowering.lower_number
    on_null = on_boolean = ExpressionLowering.lower_null
    on_binary_expression = ExpressionLowering.lower_binary
    on_return_statement = ExpressionLowering.lower_return

    def __init__(self, source: bytes) -> None:
        super().__init__(source)
        self._namespace = ""
        self._imported: set[str] = set()

    # Namespaces, types, classes and functions

    def on_program(self, node: Node) -> None:
        """Lower a file. Its namespace becomes a symbol only if the file has several."""
        has_several = len(find_children(node, "namespace_definition")) > 1
        self.builder.share_scope()
        with ExitStack() as stack:
            for child in node.named_children:
                if child.type != "namespace_definition":
                    self.lower(child)
                    continue
                stack.close()
                self._namespace, body = _to_dotted(self.field_text(child, "name")), child.child_by_field_name("body")
                if has_several and self._namespace:
                    stack.enter_context(self.builder.namespace(self._namespace, child, body, shared=True))
                else:
                    self.builder.share_scope(self._namespace)
                self.lower_children(body)

    def on_namespace_use_declaration(self, node: Node) -> None:
        prefix = _to_dotted("".join(map(self.text, find_children(node, "namespace_name"))))
        for clause in find_children(node.child_by_field_name("body") or node, "namespace_use_clause"):
            full_name = join_names(prefix, _to_dotted(self.text(clause.named_child(0))))
            namespace, _, name = full_name.rpartition(".")
            alias = self.field_text(clause, "alias") or name
            self._imported.add(alias)
            self.builder.bind(alias, self.builder.import_module(namespace, clause, name))

    def on_name(self, node: Node) -> int:
        return self._lower_name(self.text(node), node)

    on_qualified_name = on_relative_name = on_relative_scope = on_name

    def on_named_type(self, node: Node) -> int:
        return self._lower_type(self.text(node), node)

    on_primitive_type = on_named_type

    def on_union_type(self, node: Node) -> int:
        return self.builder.union(self.lower_each(node))

    on_intersection_type = on_type_list = on_disjunctive_normal_form_type = on_union_type

    def on_class_declaration(self, node: Node) -> None:
        name = self.field_text(node, "name")
        self.builder.bind(name, self._lower_class(node, node.type.partition("_")[0], name))

    on_interface_declaration = on_trait_declaration = on_enum_declaration = on_class_declaration

    def on_anonymous_class(self, node: Node) -> int:
        return self._lower_class(node, "class", "<class>")

    def on_use_declaration(self, node: Node) -> None:
        for trait in find_children(node, "name", "qualified_name"):
            self.builder.add_base(self.lower(trait))
        for clause in find_children(node.children[-1], "use_as_clause"):
            trait_name, _, method = self.text(clause.children[0]).rpartition("::")
            if clause.children[-1].type == "name":
                owner = self._lower_name(trait_name or "parent", clause)
                self.builder.bind(self.text(clause.children[-1]), self.builder.attribute(owner, method, clause))

    def on_property_declaration(self, node: Node) -> None:
        doc_type = read_doc_types(read_doc_comment(self.source, node)).get("", "")
        declared = self._lower_declared(node, "type", doc_type)
        for element in find_children(node, "property_element"):
            value = self.builder.declared(declared, self.lower_field(element, "default_value"))
            self._declare_unit("field", element.children[0], value or self.lower_null(node), node)
        self.lower_alternatives(find_children(node, "property_hook_list"))

    def on_const_declaration(self, node: Node) -> None:
        for element in find_children(node, "const_element"):
            self._declare_unit("constant", element.children[0], self.lower(element.children[-1]), node)

    def on_enum_case(self, node: Node) -> None:
        self._declare_unit("constant", node.child_by_field_name("name") or node, self.builder.receiver(), node)

    def on_function_definition(self, node: Node) -> None:
        name = self.field_text(node, "name")
        kind = "function" if node.type == "function_definition" else "method"
        self.builder.bind(name, self._lower_function(node, "constructor" if name == "__construct" else kind, name))

    on_method_declaration = on_function_definition

    def on_anonymous_function(self, node: Node) -> int:
        return self._lower_function(node, "lambda", "")

    on_arrow_function = on_anonymous_function

    def lower_documented_type(self, text: str, node: Node) -> int:
        return lower_doc_type(self.builder, text, lambda name: self._lower_type(name, node))

    def _lower_class(self, node: Node, kind: str, name: str) -> int:
        builder = self.builder
        body = node.child_by_field_name("body")
        clauses = find_children(node, "base_clause", "class_interface_clause")
        bases = [base for clause in clauses for base in self.lower_each(clause)]
        with builder.type_definition(kind, name, node, node.child_by_field_name("name"), body) as value:
            self._set_metadata(builder.unit, node)
            if kind == "enum":
                builder.bind("from", builder.function_type([], builder.receiver()))
                builder.bind("tryFrom", builder.function_type([], builder.receiver()))
            self.lower_children(body)
            # Add bases after the body, because trait methods take precedence over inherited ones.
            for base in bases:
                builder.add_base(base)
        return value

    def _lower_function(self, node: Node, kind: str, name: str) -> int:
        builder = self.builder
        body = node.child_by_field_name("body")
        flags: list[ScopeFlag] = ["class_method"] if name and find_children(node, "static_modifier") else []
        with builder.function(kind, name, node, node.child_by_field_name("name"), body, flags) as value:
            self._set_metadata(builder.unit, node)
            doc_types = read_doc_types(builder.unit.docstring)
            for parameter in list_code_children(node.child_by_field_name("parameters")):
                self._lower_parameter(parameter, doc_types)
            declared = self._lower_declared(node, "return_type", doc_types.get("", ""))
            builder.declare_result(declared, self.field_text(node, "return_type"))
            if node.type == "arrow_function":
                builder.add_return(self.lower(body))
            else:
                self.lower_children(body)
        return value

    def _lower_parameter(self, node: Node, doc_types: dict[str, str]) -> None:
        builder = self.builder
        name = self.field_text(node, "name")
        default = node.child_by_field_name("default_value")
        builder.parameter(
            name,
            "rest" if node.type == "variadic_parameter" else "positional",
            declared=self._lower_declared(node, "type", doc_types.get(name, "")),
            default=self.lower(default) if default else None,
            type_text=self.field_text(node, "type"),
            default_text=self.text(default),
        )
        if node.type == "property_promotion_parameter":
            builder.store(builder.receiver(), name, builder.name(name, node), node)

    def _lower_declared(self, node: Node, field: str, doc_type: str) -> int:
        return self.lower_field(node, field) or self.lower_documented_type(doc_type, node)

    def _lower_type(self, name: str, node: Node) -> int:
        if name in ("self", "static", "$this"):
            return self.builder.receiver()
        if name in _TYPES_WITHOUT_MEMBERS:
            return self.lower_null(node)
        # In a doc comment, `T` and `TValue` are type parameters by convention.
        is_template = node.type != "named_type" and name[:1] == "T" and not name[1:2].islower()
        return OPAQUE if is_template or name in _VAGUE_TYPES else self.builder.instance(self._lower_name(name, node))

    def _lower_name(self, name: str, node: Node) -> int:
        if name in ("self", "static", "parent"):
            return self.builder.receiver("super" if name == "parent" else "class")
        first, separator, _ = name.partition("\\")
        if not separator or first in self._imported:
            return self.lower_dotted_name(_to_dotted(name), node)
        relative = _to_dotted(name.removeprefix("namespace\\"))
        namespace, _, last = join_names(self._namespace if first else "", relative).rpartition(".")
        return self.builder.attribute(self.builder.shared_namespace(namespace), last, node)

    def _declare_unit(self, kind: str, name: Node, value: int, node: Node) -> None:
        self._set_metadata(self.builder.variable(kind, self.text(name), value, node, name), node)

    def _set_metadata(self, unit: Unit, node: Node) -> None:
        attributes = node.child_by_field_name("attributes")
        self.lower(attributes)
        unit.decorators = tuple(
            self.text(one) for group in list_code_children(attributes) for one in list_code_children(group)
        )
        unit.docstring = read_doc_comment(self.source, node)
        unit.exported = "private" not in map(self.text, find_children(node, "visibility_modifier"))

    # Expressions and statements

    def on_variable_name(self, node: Node) -> int:
        return self.builder.receiver() if self.text(node) == "$this" else self.lower_name(node)

    def on_member_access_expression(self, node: Node) -> int:
        owner, name = self._lower_property(node)
        return self.builder.attribute(owner, name, node.children[-1]) if name else OPAQUE

    on_nullsafe_member_access_expression = on_scoped_property_access_expression = on_member_access_expression

    def on_class_constant_access_expression(self, node: Node) -> int:
        owner = self.lower(node.children[0])
        name = self.text(node.children[-1])
        return owner if name == "class" else self.builder.attribute(owner, name, node)

    def on_subscript_expression(self, node: Node) -> int:
        return self.builder.subscript(*self.lower_each(node)[:2])

    def on_variadic_unpacking(self, node: Node) -> int:
        return self.builder.spread(self.lower_last(node))

    def on_array_creation_expression(self, node: Node) -> int:
        elements = list_code_children(node)
        items = [self.lower_each(element) or [OPAQUE] for element in elements]
        if any(len(item) > 1 for item in items):
            return self.builder.mapping("array", [(item[0] if len(item) > 1 else OPAQUE, item[-1]) for item in items])
        array = self.builder.sequence("array", [item[0] for item in items])
        if [bool(find_children(element, *_STRINGS)) for element in elements] != [False, True]:
            return array
        # `[$object, 'name']` may be a callable.
        method = self.builder.attribute(items[0][0], self.read_unquoted(elements[1]), node)
        return method if self.text(elements[0]).endswith(("$this", "::class")) else self.builder.union([array, method])

    def on_function_call_expression(self, node: Node) -> int:
        return self._call(self.lower_field(node, "function"), node.children[-1], self.field_text(node, "function"))

    def on_member_call_expression(self, node: Node) -> int:
        owner = self.lower(node.children[0])
        name = node.child_by_field_name("name")
        if name is not None and name.type == "name":
            return self._call(self.builder.attribute(owner, self.text(name), name), node.children[-1])
        self.lower(name)
        return self._call(OPAQUE, node.children[-1])

    on_nullsafe_member_call_expression = on_scoped_call_expression = on_member_call_expression

    def on_object_creation_expression(self, node: Node) -> int:
        created = list_code_children(node)[0]
        arguments = find_children(created if created.type == "anonymous_class" else node, "arguments")
        cls = self.lower(created)
        return self._call(cls, arguments[0]) if arguments else self.builder.call(cls, [], node)

    on_attribute = on_object_creation_expression

    def on_assignment_expression(self, node: Node) -> int:
        value = self.lower_field(node, "right")
        if doc_type := read_doc_types(read_doc_comment(self.source, node)).get(""):
            value = self.builder.declared(self.lower_documented_type(doc_type, node), value)
        self._assign(node.children[0], value)
        return value

    on_reference_assignment_expression = on_assignment_expression

    def on_augmented_assignment_expression(self, node: Node) -> int:
        old = self.lower_field(node, "left")
        new = self.lower_field(node, "right")
        if self.field_text(node, "operator") == "??=":
            with self.builder.block():
                self._assign(node.children[0], new)
        return self.builder.union([old, new])

    def on_conditional_expression(self, node: Node) -> int:
        condition = self.lower_field(node, "condition")
        body = node.child_by_field_name("body")
        value = self.lower_alternatives([body, node.child_by_field_name("alternative")])
        return value if body else self.builder.union([condition, value])

    def on_match_block(self, node: Node) -> int:
        return self.lower_alternatives(list_code_children(node))

    def on_if_statement(self, node: Node) -> None:
        self.lower_field(node, "condition")
        self.lower_guarded(node, "body")
        self.lower_alternatives(node.children_by_field_name("alternative"))

    on_else_if_clause = on_if_statement

    def on_foreach_statement(self, node: Node) -> None:
        subject, target, *body = list_code_children(node)
        value = self.lower(subject)
        with self.builder.block(loop=True):
            self._assign(target.children[-1] if target.type == "pair" else target, self.builder.subscript(value))
            self.lower_alternatives(body)

    def on_catch_clause(self, node: Node) -> None:
        with self.builder.block():
            caught = self.lower_field(node, "type")
            for variable in find_children(node, "variable_name"):
                self._assign(variable, caught)
            self.lower_field(node, "body")

    def on_yield_expression(self, node: Node) -> None:
        for child in list_code_children(node):
            is_item = child.type == "array_element_initializer"
            self.builder.add_yield(self.lower_last(child) if is_item else self.builder.subscript(self.lower(child)))

    def on_require_expression(self, node: Node) -> None:
        self.lower_children(node)
        if path := _INCLUDED_PATH.search(self.text(node)):
            self.builder.import_module("./" + path[1], node)

    on_require_once_expression = on_include_expression = on_include_once_expression = on_require_expression

    def _call(self, callee: int, arguments: Node, function: str = "") -> int:
        if find_children(arguments, "variadic_placeholder"):
            return callee
        values = []
        keywords = []
        for argument in find_children(arguments, "argument"):
            expression = argument.children[-1]
            if expression.type in _STRINGS and function.lstrip("\\") in _TAKE_NAMES:
                value = self.builder.name(self.read_unquoted(expression), expression)
            else:
                value = self.lower(expression)
            if keyword := self.field_text(argument, "name"):
                keywords.append(("$" + keyword, value))
            else:
                values.append(value)
        return self.builder.call(callee, values, arguments, keywords)

    def _lower_property(self, node: Node) -> tuple[int, str]:
        """Return the owner and name of a property. The name is empty if it is computed."""
        owner = self.lower(node.children[0])
        name = node.child_by_field_name("name")
        if name is not None and (name.type == "name" or node.type.startswith("scoped")):
            return owner, "$" + self.text(name).lstrip("$")
        self.lower(name)
        return owner, ""

    def _assign(self, target: Node, value: int) -> None:
        builder = self.builder
        if target.type == "variable_name":
            builder.bind(self.text(target), value, "file")
        elif target.type == "by_ref":
            self._assign(target.children[-1], value)
        elif target.type.endswith("access_expression"):
            builder.store(*self._lower_property(target), value, target)
        elif target.type == "subscript_expression":
            owner, *index = self.lower_each(target)
            builder.store_item(owner, index[0] if index else OPAQUE, value)
        elif target.type == "list_literal":
            self._destructure(target, value)

    def _destructure(self, pattern: Node, value: int) -> None:
        position = 0
        key = OPAQUE
        for part in pattern.children:
            position += part.type == ","
            if part.type in _STRINGS:
                key = self.lower(part)
            elif part.is_named:
                self._assign(part, self.builder.subscript(value, key or self.builder.constant("number", position)))


def _to_dotted(name: str) -> str:
    return name.strip("\\").replace("\\", ".")
