"""Lowers the expressions and types of Kotlin."""

from typing import ClassVar

from tree_sitter import Node

from cortex.code.form.expressions import OPAQUE, TRAILING_ARGUMENT
from cortex.code.form.lowering import code_children
from cortex.code.languages.expression_lowering import find_children
from cortex.code.languages.typed.java import name_accessor
from cortex.code.languages.typed.lowering import TypedLowering, lower_literal
from cortex.code.languages.typed.nodes import child_after, field_of, find_child, first_child, last_child

TYPES = ("user_type", "nullable_type", "function_type", "parenthesized_type", "non_nullable_type")
_LITERALS = {"true": "bool", "false": "bool", "null": "null"}
# The library's scope functions, which hand their subject to a lambda as `this` or as its parameter.
_SUBJECT_AS_THIS = frozenset({"apply", "run", "with", "lazy"})
_SCOPE_FUNCTIONS = _SUBJECT_AS_THIS | {"let", "also", "use", "takeIf", "takeUnless"}
_RETURNS_SUBJECT = frozenset({"apply", "also", "takeIf", "takeUnless"})


class KotlinExpressionLowering(TypedLowering):
    """The part of `KotlinLowering` that declares no named unit."""

    branches = frozenset({"if_expression", "for_statement", "while_statement", "do_while_statement", "catch_block"})
    operators: ClassVar = {"+": "plus", "-": "minus", "*": "times", "/": "div", "%": "rem"}

    def split_member(self, node: Node) -> tuple[Node | None, Node | None]:
        return (first_child(node), last_child(node)) if node.type == "navigation_expression" else (None, None)

    def on_identifier(self, node: Node) -> int:
        literal = _LITERALS.get(self.text(node))
        return self.builder.constant(literal) if literal else self.lower_name(node)

    def on_this_expression(self, node: Node) -> int:
        label, scope = self.text(first_child(node)), self.builder.scope
        while scope.parent is not None:
            if label in ("", scope.name):
                if "this" in scope.bindings:
                    return scope.bindings["this"][0].expression
                if scope.kind == "class":
                    return self.builder.instance(scope.start) if label else self.builder.receiver()
            scope = self.builder.scopes[scope.parent]
        return OPAQUE

    def on_navigation_expression(self, node: Node) -> int:
        """Kotlin reads a getter of Java like a property."""
        owner, name = self.lower(first_child(node)), last_child(node) or node
        member = self.lower_path(name, owner)
        if find_child(node, "::"):
            return self.builder.mark_called(member)
        return self.builder.declared(
            self.builder.call_operator(owner, name_accessor("get", self.text(name)), [], name), member
        )

    def store_member(self, owner: int, name: Node, value: int) -> None:
        super().store_member(owner, name, value)
        self.builder.call_operator(owner, name_accessor("set", self.text(name)), [value], name)

    def on_assignment(self, node: Node) -> None:
        if find_child(node, "="):
            self.on_assignment_expression(node)
        else:
            self.lower_children(node)

    def on_call_expression(self, node: Node) -> int:
        trailing = find_child(find_child(node, "annotated_lambda"), "lambda_literal")
        function = first_child(node)
        if trailing and function and function.type == "call_expression" and not find_child(node, "value_arguments"):
            node, function = function, first_child(function)
        # The grammar reads `!done()` as a call of `!done`.
        while function and function.type == "unary_expression":
            function = field_of(function, "argument")
        name = self.find_last_part(function)
        if trailing and function and self.text(name) in _SCOPE_FUNCTIONS:
            return self._lower_scope_function(node, function, trailing)
        callee = self.lower_member(function) if function and function != name else self.lower(function)
        arguments = self.lower_arguments(node)
        if trailing:
            arguments.append((TRAILING_ARGUMENT, self.lower(trailing)))
        return self.builder.call_with_names(
            callee, arguments, name or node, self.lower_each(find_child(node, "type_arguments"))
        )

    def lower_arguments(self, node: Node) -> list[tuple[str, int]]:
        """The arguments in a node's parentheses, each with its name if it has one."""
        return [
            (self.text(first_child(argument)) if find_child(argument, "=") else "", self.lower(last_child(argument)))
            for argument in code_children(find_child(node, "value_arguments"))
        ]

    def _lower_scope_function(self, node: Node, function: Node, block: Node) -> int:
        target, member = self.split_member(function)
        name, arguments = self.text(member or function), self.lower_arguments(node)
        subject = self.lower(target) if target else self.on_this_expression(function)
        # The project may have a method of the same name.
        self.builder.call_operator(subject, name, [*(value for _, value in arguments), OPAQUE], node)
        if name == "with" and arguments:
            subject = arguments[0][1]
        with self.builder.function("lambda", "", block) as callee:
            if name in _SUBJECT_AS_THIS:
                self.builder.bind("this", subject)
                self.builder.import_all(subject)
            elif parameters := find_child(block, "lambda_parameters"):
                self.declare_pattern(first_child(parameters), subject)
            else:
                self.builder.bind("it", subject)
            self.lower_return(block)
        result = self.builder.invoke(callee, [], node)
        return subject if name in _RETURNS_SUBJECT else result

    def on_lambda_literal(self, node: Node) -> int:
        with self.builder.function("lambda", "", node) as function:
            self.builder.import_all(self.builder.lambda_receiver())
            parameters = code_children(find_child(node, "lambda_parameters"))
            for parameter in parameters:
                if parameter.type == "variable_declaration":
                    self.declare_parameter(first_child(parameter), find_child(parameter, *TYPES))
                else:
                    self.declare_pattern(parameter, self.declare_parameter(parameter, None))
            if not parameters:
                self.builder.parameter("it", default=OPAQUE)
            self.lower_return(node)
        return function

    def declare_pattern(self, node: Node | None, value: int) -> None:
        """Declare a local variable, or several that take a value apart."""
        if node is not None and node.type == "variable_declaration":
            self.declare_local(find_child(node, "identifier"), self.lower(find_child(node, *TYPES)) or value)
            return
        for position, part in enumerate(code_children(node)):
            component = self.builder.call_operator(value, f"component{position + 1}", [], part)
            self.declare_pattern(part, self.builder.declared(component, self.builder.element(value, position)))

    def on_callable_reference(self, node: Node) -> int:
        owner = find_child(node, *TYPES)
        return self.lower_path(find_child(node, "identifier"), self.lower(owner) if owner else None)

    def on_infix_expression(self, node: Node) -> int:
        match code_children(node):
            case [left, name, right] if self.text(name) == "to":
                return self.builder.sequence("tuple", [self.lower(left), self.lower(right)])
            case [left, name, right]:
                return self.builder.invoke(self.lower_path(name, self.lower(left)), [self.lower(right)], name)
        return self.lower_last(node)

    def on_index_expression(self, node: Node) -> int:
        owner, *keys = self.lower_each(node)
        return self.builder.read_item(owner, "get", keys, node)

    def on_for_statement(self, node: Node | None) -> None:
        element = self.builder.element(self.lower(child_after(node, "in")))
        with self.builder.block(loop=True):
            self.declare_pattern(find_child(node, "variable_declaration", "multi_variable_declaration"), element)
            self.lower(child_after(node, ")"))

    def on_if_expression(self, node: Node) -> int:
        condition, otherwise = field_of(node, "condition"), child_after(node, "else")
        with self.builder.block():
            values = [self.lower(child) for child in code_children(node) if child != otherwise]
        if condition and find_child(condition, "!is"):
            self._narrow(first_child(condition), self.lower(last_child(condition)))
        return self.builder.join([*values[1:], self.lower(otherwise)])

    def on_is_expression(self, node: Node) -> int:
        tested = self.lower_last(node)
        if find_child(node, "is") and self.builder.block_index:
            self._narrow(first_child(node), tested)
        return self.builder.constant("bool")

    def on_when_expression(self, node: Node) -> int:
        header = find_child(node, "when_subject")
        variable, subject = find_child(header, "variable_declaration"), last_child(header)
        self.declare_pattern(variable, self.lower(subject))
        values = []
        for entry in find_children(node, "when_entry"):
            conditions = entry.children_by_field_name("condition")
            if conditions:
                self.builder.count_branch()
            with self.builder.block():
                if len(conditions) == 1 and conditions[0].type == "type_test" and find_child(conditions[0], "is"):
                    self._narrow(first_child(variable) or subject, self.lower_last(conditions[0]))
                values.append(self.lower_last(entry))
        return self.builder.join(values)

    def _narrow(self, subject: Node | None, tested: int) -> None:
        """A smart cast, for the rest of the open block."""
        if subject is not None and subject.type == "identifier":
            self.declare_local(subject, tested)

    def on_try_expression(self, node: Node) -> int:
        return self.builder.join(self.lower_each(node))

    def on_catch_block(self, node: Node) -> None:
        with self.builder.block():
            self.declare_local(find_child(node, "identifier"), self.lower(find_child(node, *TYPES)))
            self.lower(find_child(node, "block"))

    def on_user_type(self, node: Node) -> int:
        owner = None
        for part in find_children(node, "identifier"):
            owner = self.builder.mark_type(self.lower_path(part, owner))
        return self.builder.instance(owner or OPAQUE, self.lower_each(find_child(node, "type_arguments")))

    def on_function_type(self, node: Node) -> int:
        receiver = self.lower(find_child(node, *TYPES)) if find_child(node, ".") else OPAQUE
        parameters = self.lower_each(find_child(node, "function_type_parameters"))
        return self.builder.receiver_function_type(receiver, parameters, self.lower(last_child(node)))

    def on_parameter(self, node: Node) -> int:
        return self.lower(last_child(node))

    on_nullable_type = on_parenthesized_type = on_type_projection = TypedLowering.lower_last
    on_unary_expression = on_as_expression = on_annotated_expression = on_labeled_expression = TypedLowering.lower_last
    on_block = TypedLowering.lower_value_block
    on_super_expression = TypedLowering.lower_super
    on_lambda_parameters = TypedLowering.skip
    on_number_literal = lower_literal("int")
    on_multiline_string_literal = lower_literal("string")
