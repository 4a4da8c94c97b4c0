"""Lowers PHP's expressions and statements."""

import re

from tree_sitter import Node

from cortex.code.form.expressions import OPAQUE
from cortex.code.form.lowering import Lowering, code_children
from cortex.code.languages.comments import read_doc_comment
from cortex.code.languages.doc_types import read_doc_types
from cortex.code.languages.expression_lowering import ExpressionLowering, find_children
from cortex.code.languages.library import split_names
from cortex.code.languages.php.declarations import PhpDeclarationLowering
from cortex.code.languages.php.rules import PhpRules

_STRINGS = ("string", "encapsed_string")
_INCLUDED_PATH = re.compile(r"""['"]/?([\w./-]+)['"][\s)]*$""")
# Functions that may be given the name of another function as a string.
_TAKE_NAMES = PhpRules.library_callers | split_names("""
    add_action add_filter add_shortcode register_shutdown_function set_error_handler set_exception_handler
    spl_autoload_register
""")


class PhpLowering(PhpDeclarationLowering):
    """Lowers a file of PHP."""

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

    def on_variable_name(self, node: Node) -> int:
        return self.builder.receiver() if self.text(node) == "$this" else self.lower_name(node)

    def on_member_access_expression(self, node: Node) -> int:
        owner, name = self._lower_property(node)
        return self.builder.attribute(owner, name, node.children[-1]) if name else OPAQUE

    on_nullsafe_member_access_expression = on_scoped_property_access_expression = on_member_access_expression

    def on_class_constant_access_expression(self, node: Node) -> int:
        owner, name = self.lower(node.children[0]), self.text(node.children[-1])
        return owner if name == "class" else self.builder.attribute(owner, name, node)

    def on_subscript_expression(self, node: Node) -> int:
        return self.builder.subscript(*self.lower_each(node)[:2])

    def on_variadic_unpacking(self, node: Node) -> int:
        return self.builder.spread(self.lower_last(node))

    def on_array_creation_expression(self, node: Node) -> int:
        elements = code_children(node)
        items = [self.lower_each(element) or [OPAQUE] for element in elements]
        if any(len(item) > 1 for item in items):
            return self.builder.mapping("array", [(item[0] if len(item) > 1 else OPAQUE, item[-1]) for item in items])
        array = self.builder.sequence("array", [item[0] for item in items])
        if [bool(find_children(element, *_STRINGS)) for element in elements] != [False, True]:
            return array
        # `[$object, 'name']` may be a callable.
        method = self.builder.attribute(items[0][0], self.string_value(elements[1]), node)
        return method if self.text(elements[0]).endswith(("$this", "::class")) else self.builder.union([array, method])

    def on_function_call_expression(self, node: Node) -> int:
        return self._call(self.lower_field(node, "function"), node.children[-1], self.field_text(node, "function"))

    def on_member_call_expression(self, node: Node) -> int:
        owner, name = self.lower(node.children[0]), node.child_by_field_name("name")
        if name is not None and name.type == "name":
            return self._call(self.builder.attribute(owner, self.text(name), name), node.children[-1])
        self.lower(name)
        return self._call(OPAQUE, node.children[-1])

    on_nullsafe_member_call_expression = on_scoped_call_expression = on_member_call_expression

    def on_object_creation_expression(self, node: Node) -> int:
        created = code_children(node)[0]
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
        old, new = self.lower_field(node, "left"), self.lower_field(node, "right")
        if self.field_text(node, "operator") == "??=":
            with self.builder.block():
                self._assign(node.children[0], new)
        return self.builder.union([old, new])

    def on_conditional_expression(self, node: Node) -> int:
        condition, body = self.lower_field(node, "condition"), node.child_by_field_name("body")
        value = self.lower_alternatives([body, node.child_by_field_name("alternative")])
        return value if body else self.builder.union([condition, value])

    def on_match_block(self, node: Node) -> int:
        return self.lower_alternatives(code_children(node))

    def on_if_statement(self, node: Node) -> None:
        self.lower_guarded(node, "body")
        self.lower_alternatives(node.children_by_field_name("alternative"))

    on_else_if_clause = on_if_statement

    def on_foreach_statement(self, node: Node) -> None:
        subject, target, *body = code_children(node)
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
        for child in code_children(node):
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
        values, keywords = [], []
        for argument in find_children(arguments, "argument"):
            given = argument.children[-1]
            if given.type in _STRINGS and function.lstrip("\\") in _TAKE_NAMES:
                value = self.builder.name(self.string_value(given), given)
            else:
                value = self.lower(given)
            if keyword := self.field_text(argument, "name"):
                keywords.append(("$" + keyword, value))
            else:
                values.append(value)
        return self.builder.call(callee, values, arguments, keywords)

    def _lower_property(self, node: Node) -> tuple[int, str]:
        """The owner and the name of a property. The name is empty where it is computed."""
        owner, name = self.lower(node.children[0]), node.child_by_field_name("name")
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
        position, key = 0, OPAQUE
        for part in pattern.children:
            position += part.type == ","
            if part.type in _STRINGS:
                key = self.lower(part)
            elif part.is_named:
                self._assign(part, self.builder.subscript(value, key or self.builder.constant("number", position)))
