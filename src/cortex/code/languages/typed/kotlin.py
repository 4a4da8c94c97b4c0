"""Lowering of Kotlin's expressions, types and declarations."""

from typing import ClassVar

from tree_sitter import Node

from cortex.code.form.expressions import OPAQUE, TRAILING_ARGUMENT
from cortex.code.form.lowering import list_code_children
from cortex.code.form.scopes import ScopeFlag, Visibility
from cortex.code.languages.expression_lowering import find_children
from cortex.code.languages.typed.java import make_accessor_name
from cortex.code.languages.typed.lowering import TypedLowering, extend_unit, lower_literal
from cortex.code.languages.typed.nodes import find_child, find_child_after, first_child, get_field, last_child
from cortex.code.units import Unit

TYPES = ("user_type", "nullable_type", "function_type", "parenthesized_type", "non_nullable_type")
_LITERALS = {"true": "bool", "false": "bool", "null": "null"}
# Kotlin's scope functions, which pass their subject to a lambda as `this` or as its parameter.
_SUBJECT_AS_THIS = frozenset({"apply", "run", "with", "lazy"})
_SCOPE_FUNCTIONS = _SUBJECT_AS_THIS | {"let", "also", "use", "takeIf", "takeUnless"}
_RETURNS_SUBJECT = frozenset({"apply", "also", "takeIf", "takeUnless"})


class KotlinLowering(TypedLowering):
    """Lowering for Kotlin. An extension takes its receiver as the parameter `this`."""

    branches = frozenset({"if_expression", "for_statement", "while_statement", "do_while_statement", "catch_block"})
    operators: ClassVar = {"+": "plus", "-": "minus", "*": "times", "/": "div", "%": "rem"}
    comment_gaps = frozenset({"annotated_expression"})

    def __init__(self, source: bytes) -> None:
        super().__init__(source)
        self.builder.share_scope()

    # Expressions and types

    def split_member(self, node: Node) -> tuple[Node | None, Node | None]:
        return (first_child(node), last_child(node)) if node.type == "navigation_expression" else (None, None)

    def on_identifier(self, node: Node) -> int:
        literal = _LITERALS.get(self.text(node))
        return self.builder.constant(literal) if literal else self.lower_name(node)

    def on_this_expression(self, node: Node) -> int:
        label = self.text(first_child(node))
        scope = self.builder.scope
        while scope.parent is not None:
            if label in ("", scope.name):
                if "this" in scope.bindings:
                    return scope.bindings["this"][0].expression
                if scope.kind == "class":
                    return self.builder.instance(scope.start) if label else self.builder.receiver()
            scope = self.builder.scopes[scope.parent]
        return OPAQUE

    def on_navigation_expression(self, node: Node) -> int:
        """Lower `a.b`, which may also call the Java getter `getB`."""
        owner = self.lower(first_child(node))
        name = last_child(node) or node
        member = self.lower_path(name, owner)
        if find_child(node, "::"):
            return self.builder.mark_called(member)
        return self.builder.declared(
            self.builder.call_operator(owner, make_accessor_name("get", self.text(name)), [], name), member
        )

    def store_member(self, owner: int, name: Node, value: int) -> None:
        super().store_member(owner, name, value)
        self.builder.call_operator(owner, make_accessor_name("set", self.text(name)), [value], name)

    def on_assignment(self, node: Node) -> None:
        if find_child(node, "="):
            self.on_assignment_expression(node)
        else:
            self.lower_children(node)

    def on_call_expression(self, node: Node) -> int:
        trailing = find_child(find_child(node, "annotated_lambda"), "lambda_literal")
        function = first_child(node)
        if trailing and function and function.type == "call_expression" and not find_child(node, "value_arguments"):
            node = function
            function = first_child(function)
        # The grammar reads `!done()` as a call of `!done`.
        while function and function.type == "unary_expression":
            function = get_field(function, "argument")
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
        """Lower the arguments in a node's parentheses to (name, value) pairs. Positional ones have no name."""
        return [
            (self.text(first_child(argument)) if find_child(argument, "=") else "", self.lower(last_child(argument)))
            for argument in list_code_children(find_child(node, "value_arguments"))
        ]

    def _lower_scope_function(self, node: Node, function: Node, block: Node) -> int:
        target, member = self.split_member(function)
        name = self.text(member or function)
        arguments = self.lower_arguments(node)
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
            parameters = list_code_children(find_child(node, "lambda_parameters"))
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
        if node is not None and node.type == "variable_declaration":
            self.declare_local(find_child(node, "identifier"), self.lower(find_child(node, *TYPES)) or value)
            return
        for position, part in enumerate(list_code_children(node)):
            component = self.builder.call_operator(value, f"component{position + 1}", [], part)
            self.declare_pattern(part, self.builder.declared(component, self.builder.element(value, position)))

    def on_callable_reference(self, node: Node) -> int:
        owner = find_child(node, *TYPES)
        return self.lower_path(find_child(node, "identifier"), self.lower(owner) if owner else None)

    def on_infix_expression(self, node: Node) -> int:
        match list_code_children(node):
            case [left, name, right] if self.text(name) == "to":
                return self.builder.sequence("tuple", [self.lower(left), self.lower(right)])
            case [left, name, right]:
                return self.builder.invoke(self.lower_path(name, self.lower(left)), [self.lower(right)], name)
        return self.lower_last(node)

    def on_index_expression(self, node: Node) -> int:
        owner, *keys = self.lower_each(node)
        return self.builder.read_item(owner, "get", keys, node)

    def on_for_statement(self, node: Node | None) -> None:
        element = self.builder.element(self.lower(find_child_after(node, "in")))
        with self.builder.block(loop=True):
            self.declare_pattern(find_child(node, "variable_declaration", "multi_variable_declaration"), element)
            self.lower(find_child_after(node, ")"))

    def on_if_expression(self, node: Node) -> int:
        condition = get_field(node, "condition")
        otherwise = find_child_after(node, "else")
        with self.builder.block():
            values = [self.lower(child) for child in list_code_children(node) if child != otherwise]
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
        variable = find_child(header, "variable_declaration")
        subject = last_child(header)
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
        """Apply a smart cast for the rest of the open block."""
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

    # Declarations

    def read_modifiers(self, node: Node) -> list[str]:
        return [self.text(modifier) for modifier in list_code_children(find_child(node, "modifiers"))]

    def find_annotations(self, node: Node) -> list[Node]:
        annotations = []
        stray = _find_stray_annotations(node)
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

    def get_visibility(self, node: Node) -> Visibility:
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
            self.builder.import_name(name, node, self.text(find_child_after(node, "as")))

    def on_type_alias(self, node: Node) -> None:
        self.declare_alias(node, get_field(node, "type"), last_child(node), self._read_generics(node))

    def on_class_declaration(self, node: Node) -> None:
        body = find_child(node, "class_body", "enum_class_body")
        modifiers = self.read_modifiers(node)
        kind = "interface" if find_child(node, "interface") else "enum" if "enum" in modifiers else "class"
        name = self.field_text(node, "name") or "Companion"
        with self.define_type(kind, node, get_field(node, "name"), body, name) as definition:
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
        parameters = list_code_children(find_child(constructor, "class_parameters"))
        with self.define_function("constructor", constructor, None, None, name=self.builder.scope.name):
            values = [
                self.declare_parameter(
                    find_child(parameter, "identifier"),
                    find_child(parameter, *TYPES),
                    "rest" if "vararg" in self.read_modifiers(parameter) else "positional",
                    find_child_after(parameter, "="),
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
            self.builder.bind(
                make_accessor_name("get", self.text(name)), self.builder.generated_function(declared or value)
            )

    def _lower_bases(self, node: Node) -> list[int]:
        return [self.lower(find_child(clause, *TYPES)) for clause in _list_base_clauses(node)]

    def _initialize_bases(self, node: Node, bases: list[int]) -> None:
        for clause, base in zip(_list_base_clauses(node), bases, strict=True):
            if clause.type == "constructor_invocation":
                self.builder.call_with_names(self.builder.class_of(base), self.lower_arguments(clause), clause)
            self.lower(find_child_after(clause, "by"))

    def on_object_literal(self, node: Node) -> int:
        base = self.text(find_child(node, "delegation_specifiers"))
        name = base.replace("<", "(").replace(",", "(").partition("(")[0].rpartition(".")[2]
        bases = self._lower_bases(node)
        body = find_child(node, "class_body")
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
        name = get_field(node, "name")
        body = find_child(node, "function_body")
        receiver = _find_receiver_type(node, name)
        flags: list[ScopeFlag] = ["extension"] if receiver else []
        if "expect" in self.read_modifiers(node):
            flags.append("declaration")
        with self.define_function(self.function_kind, node, name, body, flags):
            self._declare_receiver(node, receiver)
            self._declare_parameters(node)
            self.declare_result(find_child_after(node, ":"))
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
        value = self.lower(find_child_after(node, "=") or find_child(node, "property_delegate"))
        if variable is None:
            self.declare_pattern(find_child(node, "multi_variable_declaration"), value)
            return
        name = find_child(variable, "identifier")
        type_node = find_child(variable, *TYPES)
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
            for parameter in list_code_children(group):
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
        """Declare a function's parameters. The grammar makes modifiers and defaults siblings of each parameter."""
        parts = list_code_children(find_child(node, "function_value_parameters"))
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
    specifiers = list_code_children(find_child(node, "delegation_specifiers"))
    return [find_child(one, "constructor_invocation", "explicit_delegation") or one for one in specifiers]


def _find_stray_annotations(node: Node) -> Node | None:
    """Find annotations such as `@Name("text")` that the grammar parsed as an expression before a declaration."""
    previous = node.prev_sibling
    return previous if previous and previous.type == "annotated_expression" else None
