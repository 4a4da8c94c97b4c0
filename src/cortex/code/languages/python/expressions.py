"""Lowering of Python's expressions and assignment targets."""

import re

from tree_sitter import Node

from cortex.code.form import expressions as ex
from cortex.code.form.builder import CONSTANT_LENGTH_MAX
from cortex.code.form.expressions import OPAQUE
from cortex.code.form.lowering import Lowering, list_code_children
from cortex.code.form.scopes import Visibility
from cortex.code.languages.python.annotations import AnnotationLowering

_UNPACKING = frozenset({"pattern_list", "tuple_pattern", "list_pattern", "tuple", "list"})
_STARRED = frozenset({"list_splat_pattern", "list_splat"})
_DIGITS_MAX = 9
_NARROWING_BYTES_MAX = 1000
_OPERATIONS = frozenset(
    {"binary_operator", "comparison_operator", "unary_operator", "not_operator", "parenthesized_expression"}
)
_SCALARS = frozenset({"integer", "float", "none", "true", "false"})
# A long literal that contains only numbers is not lowered item by item.
_NUMBER_TABLE = re.compile(rb"[-\d\s,.()\[\]]{16,}")
_MUTATORS = frozenset({"append", "appendleft", "add", "insert", "extend", "update", "setdefault"})
_SPECIAL_CALLS = _MUTATORS | {"cast", "super", "dict", "list", "set", "getattr", "setattr"}


class PythonExpressions(Lowering):
    """The base of `PythonLowering`, which adds statements, definitions and lambdas."""

    on_parenthesized_expression = on_await = on_type = on_list_splat = Lowering.lower_last
    on_identifier = Lowering.lower_name
    on_comment = Lowering.skip

    def __init__(self, source: bytes) -> None:
        super().__init__(source)
        # Keyed by scope and name: the scope that `global` or `nonlocal` refers to, then each variable's annotated type.
        self.outer_scopes: dict[tuple[int, str], int] = {}
        self.declared_types: dict[tuple[int, str], int] = {}
        # The names that imports and definitions bind, in any scope.
        self.defined_names: set[str] = set()
        self._integers: dict[bytes, int] = {}
        self._operand_lines: dict[str, int] = {}

    def lower_annotation(self, node: Node | None) -> int:
        if node is None:
            return OPAQUE
        text = self.text(node)
        if "(" in text[1:]:
            self.lower(node)
        return AnnotationLowering(self.builder, node).lower_text(text)

    def on_none(self, node: Node) -> int:
        return self.builder.constant("null")

    def on_true(self, node: Node) -> int:
        return self.builder.constant("bool", 1)

    def on_false(self, node: Node) -> int:
        return self.builder.constant("bool", 0)

    def on_float(self, node: Node) -> int:
        return self.builder.constant("float")

    def on_integer(self, node: Node) -> int:
        text = self.source[node.start_byte : node.end_byte]
        if text not in self._integers:
            self._integers[text] = self.builder.constant("int", self._read_integer(node))
        return self._integers[text]

    def lower_operands(self, node: Node) -> int:
        """Lower the calls and references in arithmetic and comparisons, whose own values are not tracked.

        Some files consist largely of these, so numbers, local variables and names repeated on a line are skipped.
        """
        scope = self.builder.scope
        variables = scope.bindings if scope.kind == "function" else {}
        pending = node.named_children[::-1]
        while pending:
            operand = pending.pop()
            operand_type = operand.type
            if operand_type in _OPERATIONS:
                pending += operand.named_children[::-1]
            elif operand_type == "identifier":
                name = self.source[operand.start_byte : operand.end_byte].decode("utf-8", "replace")
                if (name not in variables or name in self.defined_names) and self._operand_lines.get(name) != (
                    line := operand.start_point[0]
                ):
                    self._operand_lines[name] = line
                    self.builder.name(name, operand)
            elif operand_type not in _SCALARS:
                self.lower(operand)
        return OPAQUE

    on_comparison_operator = on_not_operator = lower_operands

    def on_unary_operator(self, node: Node) -> int:
        return self.lower_operands(node) if self._read_integer(node) is None else self.on_integer(node)

    def _read_integer(self, node: Node) -> int | None:
        text = self.source[node.start_byte : min(node.end_byte, node.start_byte + _DIGITS_MAX + 1)]
        return int(text) if len(text) <= _DIGITS_MAX and text.removeprefix(b"-").isdigit() else None

    def on_string(self, node: Node) -> int:
        text = self.source[node.start_byte : node.end_byte]
        quoted = text.lstrip(b"rbfutRBFUT")
        prefix = text[: len(text) - len(quoted)].lower()
        if prefix.strip(b"ru"):
            self.lower_children(node)
            return self.builder.constant("bytes" if b"b" in prefix else "str")
        is_short = len(quoted) <= CONSTANT_LENGTH_MAX
        return self.builder.constant("str", quoted.strip(quoted[:1]).decode(errors="replace") if is_short else None)

    def on_concatenated_string(self, node: Node) -> int:
        self.lower_children(node)
        return self.builder.constant("str")

    def on_attribute(self, node: Node) -> int:
        owner = node.child_by_field_name("object")
        name = node.child_by_field_name("attribute")
        return self.builder.attribute(self.lower(owner), self.text(name), name or node)

    def lower_item(self, node: Node, node_type: str) -> int:
        if node_type == "identifier":
            return self.lower_name(node)
        if node_type == "integer":
            return self.on_integer(node)
        # The grammar parses `[*a.b()]` as `[(*a).b()]`, so look for the star in the source text.
        value = self.lower(node)
        return self.builder.spread(value) if self.source.startswith(b"*", node.start_byte) else value

    def on_subscript(self, node: Node) -> int:
        owner = self.lower(node.child_by_field_name("value"))
        keys = node.children_by_field_name("subscript")
        values = [self.lower(key) for key in keys]
        if len(keys) == 1 and keys[0].type == "slice":
            return self.builder.slice(owner, *self._read_bounds(keys[0]))
        return self.builder.subscript(owner, values[0] if len(values) == 1 else OPAQUE)

    def _read_bounds(self, node: Node) -> tuple[int | None, int | None]:
        bounds: list[int | None] = [0]
        for child in node.children:
            if child.type == ":":
                bounds.append(None)
            elif len(bounds) > 2 or (number := self._read_integer(child)) is None:
                return None, None
            else:
                bounds[-1] = number
        return bounds[0], bounds[1] if len(bounds) > 1 else None

    def on_list(self, node: Node) -> int:
        type_name = "tuple" if node.type == "expression_list" else node.type
        if _NUMBER_TABLE.fullmatch(self.source, node.start_byte, node.end_byte):
            return self.builder.sequence(type_name, [self.builder.spread(OPAQUE)])
        return self.builder.sequence(
            type_name, [self.lower_item(child, child.type) for child in list_code_children(node)]
        )

    on_tuple = on_set = on_expression_list = on_list

    def on_dictionary(self, node: Node) -> int:
        pairs = [
            (self.lower_field(child, "key"), self.lower_field(child, "value"))
            if child.type == "pair"
            else (None, self.lower_last(child))
            for child in list_code_children(node)
        ]
        return self.builder.mapping("dict", pairs)

    def on_list_comprehension(self, node: Node) -> int:
        builder = self.builder
        body = node.child_by_field_name("body")
        with builder.block():
            for clause in node.named_children:
                if clause != body:
                    self.lower(clause)
            if body is not None and body.type == "pair":
                return builder.mapping("dict", [(self.lower_field(body, "key"), self.lower_field(body, "value"))])
            type_name = "set" if node.type == "set_comprehension" else "list"
            return builder.sequence(type_name, [builder.spread(builder.collection(type_name, self.lower(body)))])

    on_set_comprehension = on_dictionary_comprehension = on_generator_expression = on_list_comprehension

    def on_for_in_clause(self, node: Node) -> None:
        self.assign_target(node.child_by_field_name("left"), self.lower_iteration(node), "block")

    def on_if_clause(self, node: Node) -> None:
        self.lower_children(node)
        for condition in node.named_children:
            self.narrow(condition)

    def lower_iteration(self, loop: Node) -> int:
        iterable = self.lower_field(loop, "right")
        self.builder.call(iterable, (), loop, kind="iterate")
        return self.builder.element(iterable)

    def on_conditional_expression(self, node: Node) -> int:
        children = list_code_children(node)
        if len(children) != 3:
            return self.lower_last(node)
        first, condition, second = children
        # The grammar reads `x := a if b else c` as `(x := a) if b else c`.
        target = first.child_by_field_name("name") if first.type == "named_expression" else None
        self.lower(condition)
        with self.builder.block():
            self.narrow(condition)
            chosen = self.lower_field(first, "value") if target else self.lower(first)
        value = self.builder.union([chosen, self.lower(second)])
        self.assign_target(target, value)
        return value

    def on_boolean_operator(self, node: Node) -> int:
        left = self.lower_field(node, "left")
        with self.builder.block():
            if self.field_text(node, "operator") == "and":
                self.narrow(node.child_by_field_name("left"))
            return self.builder.union([left, self.lower_field(node, "right")])

    def on_binary_operator(self, node: Node) -> int:
        left, operator, *_, right = node.children
        if operator.type == "|":
            return self.builder.union([self.lower(left), self.lower(right)])
        if operator.type == "+" and (left.type in _UNPACKING or right.type in _UNPACKING):
            return self.builder.sequence("list", [self.builder.spread(self.lower(one)) for one in (left, right)])
        return self.lower_operands(node)

    def narrow(self, condition: Node | None) -> None:
        """Narrow a local variable to the class in an `isinstance` check, for the rest of the open block."""
        if condition is None or condition.end_byte - condition.start_byte > _NARROWING_BYTES_MAX:
            return
        while (
            condition is not None
            and condition.type == "boolean_operator"
            and self.field_text(condition, "operator") == "and"
        ):
            self.narrow(condition.child_by_field_name("right"))
            condition = condition.child_by_field_name("left")
        if condition is not None and self.source.startswith(b"isinstance(", condition.start_byte):
            arguments = list_code_children(condition.child_by_field_name("arguments"))
            if len(arguments) == 2:
                self.narrow_variable(self.text(arguments[0]), arguments[1])

    def narrow_variable(self, name: str, classes: Node) -> None:
        """Narrow a variable's type. Skip built-in types, which would discard what is known about a list's items."""
        scope = self.builder.scope
        if (
            scope.kind == "function"
            and name in scope.bindings
            and name.isidentifier()
            and not self.text(classes).islower()
        ):
            self.builder.bind(name, AnnotationLowering(self.builder, classes).lower_text(self.text(classes)), "block")

    def on_named_expression(self, node: Node) -> int:
        value = self.lower_field(node, "value")
        self.assign_target(node.child_by_field_name("name"), value)
        return value

    def on_yield(self, node: Node) -> None:
        value = self.lower_last(node)
        delegates = any(child.type == "from" for child in node.children)
        self.builder.add_yield(self.builder.element(value) if delegates else value)

    def assign_target(self, target: Node | None, value: int, visibility: Visibility = "scope") -> None:
        if target is None:
            return
        target_type = target.type
        if target_type == "identifier":
            self.assign_name(self.text(target), value, visibility)
        elif target_type == "attribute":
            self.builder.store(self.lower_field(target, "object"), self.field_text(target, "attribute"), value, target)
        elif target_type == "subscript":
            owner = self.lower_field(target, "value")
            keys = [self.lower(key) for key in target.children_by_field_name("subscript")]
            self.builder.store_item(owner, keys[0] if len(keys) == 1 else OPAQUE, value)
        elif target_type in _UNPACKING:
            self._unpack(list_code_children(target), value, visibility)
        else:
            for inner in list_code_children(target)[:1]:
                self.assign_target(inner, value, visibility)

    def _unpack(self, targets: list[Node], value: int, visibility: Visibility) -> None:
        offset = 0
        for position, target in enumerate(targets):
            if target.type in _STARRED:
                offset = len(targets)
                part = self.builder.slice(value, position, position + 1 - offset or None)
            else:
                part = self.builder.element(value, position - offset)
            self.assign_target(target, part, visibility)

    def assign_name(self, name: str, value: int, visibility: Visibility = "scope") -> None:
        """Assign a variable, respecting its annotation and any `global` or `nonlocal` declaration."""
        variable = (self.builder.scope_index, name)
        if type(self.builder.expressions[value]) in (ex.ImportExpr, ex.DefinitionExpr):
            self.defined_names.add(name)
        if variable in self.outer_scopes:
            self.builder.bind_in(self.outer_scopes[variable], name, value)
        elif variable in self.declared_types:
            self.builder.bind(name, self.builder.declared(self.declared_types[variable], value), visibility)
        else:
            self.builder.bind(name, value, visibility)

    # Calls, including the effects of container methods and a few built-in functions

    def on_call(self, node: Node) -> int:
        callee = self.lower(node.child_by_field_name("function"))
        argument_list = node.child_by_field_name("arguments") or node
        arguments, keywords = self._lower_arguments(argument_list)
        call = self.builder.call(callee, arguments, argument_list, keywords)
        function = self.builder.expressions[callee]
        if getattr(function, "name", "") not in _SPECIAL_CALLS:
            return call
        if isinstance(function, ex.AttributeExpr) and function.name in _MUTATORS:
            self._lower_mutation(function, arguments, keywords)
        elif isinstance(function, ex.NameExpr | ex.AttributeExpr) and function.name == "cast" and len(arguments) == 2:
            return self.builder.declared(self.lower_annotation(list_code_children(argument_list)[0]), call)
        elif isinstance(function, ex.NameExpr) and not keywords:
            return self._lower_builtin(function.name, arguments, node) or call
        return call

    def _lower_arguments(self, node: Node) -> tuple[list[int], list[tuple[str, int]]]:
        if node.type == "generator_expression":
            return [self.lower(node)], []
        arguments = []
        keywords = []
        for child in node.named_children:
            child_type = child.type
            if child_type == "identifier":
                arguments.append(self.lower_name(child))
            elif child_type == "keyword_argument":
                keywords.append((self.field_text(child, "name"), self.lower_field(child, "value")))
            elif child_type == "dictionary_splat":
                keywords.append(("", self.lower_last(child)))
            elif child_type not in ("comment", "line_continuation"):
                arguments.append(self.lower_item(child, child_type))
        return arguments, keywords

    def _lower_builtin(self, name: str, arguments: list[int], node: Node) -> int:
        """Lower a built-in function that is modeled directly, such as `super` or `getattr`. Return OPAQUE otherwise."""
        builder = self.builder
        if name == "super" and not arguments:
            return builder.receiver("super")
        if name in ("dict", "list", "set") and not arguments and name not in builder.scopes[0].bindings:
            return builder.mapping(name, ()) if name == "dict" else builder.sequence(name, ())
        if name in ("getattr", "setattr") and len(arguments) >= 2:
            key = builder.expressions[arguments[1]]
            if isinstance(key, ex.ConstantExpr) and isinstance(key.value, str) and key.value.isidentifier():
                if name == "getattr":
                    return builder.union([builder.attribute(arguments[0], key.value, node), *arguments[2:]])
                builder.store(arguments[0], key.value, arguments[-1], node)
        return OPAQUE

    def _lower_mutation(self, method: ex.AttributeExpr, arguments: list[int], keywords: list[tuple[str, int]]) -> None:
        builder = self.builder
        items: list[tuple[int | None, int]] = []
        if method.name == "update":
            items += [(builder.constant("str", name), value) for name, value in keywords if name]
            for argument in arguments:
                literal = builder.expressions[argument]
                items += literal.pairs if isinstance(literal, ex.MappingExpr) else [(None, argument)]
        elif arguments:
            items.append((OPAQUE, builder.element(arguments[-1]) if method.name == "extend" else arguments[-1]))
        for key, value in items:
            builder.store_item(method.owner, key or OPAQUE, builder.subscript(value) if key is None else value)
