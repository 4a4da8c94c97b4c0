"""Lowering of the expressions and statements of JavaScript and TypeScript."""

import re

from tree_sitter import Node

from cortex.code.form import keys
from cortex.code.form.expressions import OPAQUE, CallExpr, MappingExpr
from cortex.code.form.lowering import Lowering, list_code_children
from cortex.code.languages.expression_lowering import LOGICAL_OPERATORS, ExpressionLowering, find_children
from cortex.code.languages.javascript.declarations import (
    DEFAULT_EXPORT,
    FUNCTIONS,
    MAPPING_TYPES,
    MODULE_EXPORTS,
    SEQUENCE_TYPES,
    JavaScriptDeclarationLowering,
)
from cortex.code.languages.javascript.rules import CALLBACK_METHODS

_CALLEE_BYTES_MAX = 60
_TEST_FUNCTION = re.compile(
    r"(?:Deno\.|t\.)?([fx]?(?:test|it|describe|suite|context|bench))"
    r"(?:\.(?:only|skip|todo|concurrent|serial|describe|failing))*(?:$|\.(?:each|for|skipIf|runIf)\b)"
)
_DOTTED_NAME = re.compile(r"[\w$.]+")
_EXPORTS = ("exports", "module.exports")
_PROTOTYPE = ".prototype"
_REACT_HOOKS = frozenset({"createContext", "useContext", "useMemo", "useRef", "useState"})
_BROWSER_OBJECTS = frozenset(
    {"console", "document", "history", "localStorage", "location", "navigator", "sessionStorage"}
)
_MODULE_LOADERS = ("import.meta.glob", "require.context", "jest.requireActual", "vi.importActual")
_ASSERTIONS = ("assert", "invariant", "ensure")
_SETS_BASE = ("inherits", "util.inherits", "Object.setPrototypeOf")


class JavaScriptLowering(JavaScriptDeclarationLowering):
    """Lowering for JavaScript and TypeScript, with or without JSX."""

    branches = frozenset(
        {"if_statement", "for_statement", "for_in_statement", "while_statement", "do_statement", "switch_case",
         "catch_clause", "ternary_expression"}
    )  # fmt: skip

    on_shorthand_property_identifier = Lowering.lower_name
    on_parenthesized_expression = on_await_expression = on_non_null_expression = Lowering.lower_last
    on_sequence_expression = on_jsx_expression = on_computed_property_name = Lowering.lower_last
    on_statement_block = on_switch_case = on_switch_default = on_else_clause = Lowering.lower_block
    on_for_statement = on_while_statement = on_do_statement = Lowering.lower_loop
    on_jsx_closing_element = Lowering.skip
    on_string = on_template_string = ExpressionLowering.lower_string
    on_number = ExpressionLowering.lower_number
    on_null = on_undefined = on_true = on_false = ExpressionLowering.lower_null
    on_return_statement = ExpressionLowering.lower_return

    def on_identifier(self, node: Node) -> int:
        name = self.text(node)
        return self.builder.name(MODULE_EXPORTS if name == "exports" else name, node)

    def on_binary_expression(self, node: Node) -> int:
        left = node.children[0]
        right = node.children[-1]
        operator = self.field_text(node, "operator")
        if operator == "instanceof":
            value = self.lower(left)
            cls = self.conditions.values[node.id] = self.lower(right)
            self.widen_tested(left, value, cls)
            return self.builder.constant("primitive")
        if operator not in ("&&", "||"):
            return self.lower_binary(node)
        value = self.lower(left)
        self.builder.count_branch()
        self.conditions.add(left, right.start_byte, right.end_byte, holds=operator == "&&")
        other = self.lower_alternatives([right])
        return other if operator == "&&" else self.builder.union([value, other])

    def on_ternary_expression(self, node: Node) -> int:
        self.lower_field(node, "condition")
        self.conditions.add_branches(node)
        return self.lower_alternatives(map(node.child_by_field_name, ("consequence", "alternative")))

    def on_regex(self, node: Node) -> int:
        return self.builder.constant("RegExp")

    def on_super(self, node: Node) -> int:
        return self.builder.receiver("super")

    def on_member_expression(self, node: Node) -> int:
        member = node.child_by_field_name("property") or node
        name = self.text(member)
        if name == "exports" and self.text(node) in _EXPORTS:
            return self.builder.name(MODULE_EXPORTS, node)
        if name in _BROWSER_OBJECTS and self.field_text(node, "object") == "window":
            return self.builder.constant(name)
        owner = self.lower_field(node, "object")
        return self.builder.instance(owner) if name == "prototype" else self.builder.attribute(owner, name, member)

    def on_subscript_expression(self, node: Node) -> int:
        owner = self.lower_field(node, "object")
        index = node.child_by_field_name("index")
        if index is not None and index.type == "string":
            return self.builder.attribute(owner, self.read_unquoted(index), index)
        return self.builder.subscript(owner, self.lower(index))

    def on_array(self, node: Node) -> int:
        return self.builder.sequence("Array", self.lower_each(node))

    def on_spread_element(self, node: Node) -> int:
        return self.builder.spread(self.lower_last(node))

    def on_object(self, node: Node) -> int:
        this = _make_this_name(node)
        unit_count = len(self.builder.units)
        pairs: list[tuple[int | None, int]] = []
        for member in list_code_children(node):
            if member.type == "spread_element":
                pairs.append((None, self.lower_last(member)))
            else:
                key, value = self._lower_member(member, this)
                is_computed = key.type == "computed_property_name"
                pairs.append((self.lower(key) if is_computed else self._lower_key(key), value))
        value = self.builder.mapping("Object", pairs)
        if len(self.builder.units) > unit_count:
            self.builder.bind(this, value, "file")
        return value

    def on_assignment_expression(self, node: Node) -> int:
        left = node.children[0]
        right = node.children[-1]
        target = self.text(left)
        if not _DOTTED_NAME.fullmatch(target):
            value = self.lower(right)
            self.bind_pattern(left, value, None)
        elif target in _EXPORTS:
            value = self.lower_named(right, DEFAULT_EXPORT, node)
            self.export(MODULE_EXPORTS, value, right)
        elif target.endswith(_PROTOTYPE):
            value = self._extend_prototype(target, right)
        elif "." in target:
            value = self._assign_member(node, left, right)
        else:
            value = self.lower_named(right, target, node, left)
            self.builder.assign(target, value)
        self.conditions.note_assignment(target)
        return value

    def on_augmented_assignment_expression(self, node: Node) -> int:
        old = self.lower_field(node, "left")
        new = self.lower_field(node, "right")
        if self.field_text(node, "operator")[:-1] not in LOGICAL_OPERATORS:
            return old
        self.builder.count_branch()
        value = self.builder.union([old, new])
        self.bind_pattern(node.child_by_field_name("left"), value, None)
        return value

    def on_call_expression(self, node: Node) -> int:
        function = node.children[0]
        listed = node.children[-1]
        # The grammar reads `!f<T>()` as `(!f)<T>()`, and `a + f<T>()` as `(a + f)<T>()`.
        while function.type in ("unary_expression", "binary_expression"):
            self.lower_field(function, "left")
            function = function.children[-1]
        arguments = list_code_children(listed) if listed.type == "arguments" else [listed]
        start = function.start_byte
        callee = self.source[start : min(function.end_byte, start + _CALLEE_BYTES_MAX)].decode(errors="replace")
        if callee.startswith(_MODULE_LOADERS) or (
            callee in ("require", "import") and arguments and arguments[0].type != "string"
        ):
            self.builder.mention(keys.COMPUTED_IMPORTS)
        if arguments and (special := self._lower_special_call(node, callee, arguments)) is not None:
            return special
        types = self.lower_each(node.child_by_field_name("type_arguments"))
        if function.type == "member_expression" and callee not in _EXPORTS:
            value = self._call_method(function, arguments, types)
        else:
            called = self.lower(function)
            value = self.builder.call(called, [self.lower(one) for one in arguments], node, type_arguments=types)
        self.conditions.values[node.id] = value
        if arguments and callee.startswith(_ASSERTIONS):
            self._add_assertion(node, arguments[0])
        if callee == "Object.assign" and isinstance(call := self.builder.expressions[value], CallExpr):
            # The result also has the members of the objects that are copied into it.
            copied = [one for one in call.arguments[1:] if isinstance(self.builder.expressions[one], MappingExpr)]
            return self.builder.union([value, *copied])
        hook = callee.removeprefix("React.")
        return self._add_hook_type(hook, value, types, node) if hook in _REACT_HOOKS else value

    def _add_assertion(self, call: Node, first: Node) -> None:
        """Add the condition of `assert(isCart(item))` or `assertCart(item)` for the rest of the block."""
        statement = call.parent
        if statement is not None and statement.type == "expression_statement" and call.children[0].type == "identifier":
            is_subject = first.type in ("identifier", "member_expression")
            self.conditions.add_following(call if is_subject else first, statement, holds=True)

    def _add_hook_type(self, hook: str, value: int, types: list[int], node: Node) -> int:
        """Add the type that a React function returns. A context is treated as its value."""
        builder = self.builder
        call = self.builder.expressions[value]
        first = call.arguments[0] if isinstance(call, CallExpr) and call.arguments else OPAQUE
        if hook == "useContext":
            return builder.declared(first, value)
        if hook == "useMemo":
            return builder.declared(types[0] if types else builder.call(first, [], node, kind="result"), value)
        if not types:
            return value
        if hook == "useRef":
            return builder.mapping("Object", [(builder.constant("string", "current"), types[0])])
        return builder.sequence("Array", [types[0], OPAQUE]) if hook == "useState" else types[0]

    def on_new_expression(self, node: Node) -> int:
        builder = self.builder
        name = self.field_text(node, "constructor")
        constructor = self.lower_field(node, "constructor")
        types = self.lower_each(node.child_by_field_name("type_arguments"))
        value = builder.call(constructor, self.lower_each(node.child_by_field_name("arguments")), node)
        if types:
            return self.apply_type(name, types, node)
        if name in MAPPING_TYPES | SEQUENCE_TYPES and not list_code_children(node.child_by_field_name("arguments")):
            return builder.sequence(name, [])
        return value

    def on_jsx_opening_element(self, node: Node) -> None:
        """Lower a component as a call that takes its attributes as one object. Lowercase tags are not components."""
        pairs: list[tuple[int | None, int]] = []
        for attribute in node.children_by_field_name("attribute"):
            if attribute.type == "jsx_attribute":
                pairs.append((self._lower_key(attribute.children[0]), self.lower_last(attribute)))
                if self.source.startswith(b"on", attribute.start_byte):
                    framework = self.builder.attribute(self.builder.constant("JSX"), "handler", attribute)
                    self.builder.call(framework, [pairs[-1][1]], attribute)
            else:
                pairs += [(None, self.lower_last(spread)) for spread in list_code_children(attribute)]
        name = self.field_text(node, "name")
        if name[:1].isupper() or "." in name:
            self.builder.call(self.lower_field(node, "name"), [self.builder.mapping("Object", pairs)], node)

    on_jsx_self_closing_element = on_jsx_opening_element

    def on_if_statement(self, node: Node) -> None:
        self.lower_field(node, "condition")
        self.conditions.add_branches(node)
        self.lower_guarded(node, "consequence")
        self.lower_field(node, "alternative")
        self.conditions.add_exit(node)

    def on_switch_statement(self, node: Node) -> None:
        self.lower_field(node, "value")
        self.conditions.add_cases(node)
        self.lower_field(node, "body")

    def on_for_in_statement(self, node: Node) -> None:
        builder = self.builder
        left = node.child_by_field_name("left")
        subject = self.lower_field(node, "right")
        value = builder.element(subject) if find_children(node, "of") else builder.constant("string")
        if left is not None and left.type == "array_pattern":
            # A loop over a Map yields key-value pairs.
            value = builder.union([value, builder.sequence("Array", [value, builder.subscript(subject)])])
        with builder.block(loop=True):
            self.bind_pattern(left, value, "block")
            self.lower_field(node, "body")

    def on_catch_clause(self, node: Node) -> None:
        with self.builder.block():
            self.bind_pattern(node.child_by_field_name("parameter"), OPAQUE, "block")
            self.lower_field(node, "body")

    def on_yield_expression(self, node: Node) -> None:
        value = self.lower_last(node)
        self.builder.add_yield(self.builder.element(value) if find_children(node, "*") else value)

    def _lower_key(self, key: Node) -> int:
        if key.type == "number":
            return self.lower_number(key)
        return self.builder.constant("string", self.read_unquoted(key))

    def _lower_member(self, member: Node, this: str) -> tuple[Node, int]:
        key = member.child_by_field_name("key") or member.child_by_field_name("name") or member
        name = self.read_unquoted(key)
        if member.type == "pair":
            return key, self.lower_named(member.child_by_field_name("value"), name, member, key, this)
        if member.type == "method_definition":
            return key, self.lower_function(member, "method", name, member, this=this, flags=self.read_flags(member))
        return key, self.lower(member)

    def _assign_member(self, node: Node, left: Node, right: Node) -> int:
        builder = self.builder
        member = left.children[-1]
        owner_name, _, name = self.text(left).rpartition(".")
        class_name = owner_name.removesuffix(_PROTOTYPE)
        if name != "constructor" and (class_name != owner_name or class_name in self.constructor_functions):
            this = "class" if class_name == owner_name else "instance"
            chained = self.lower(right) if right.type == "assignment_expression" else None
            with builder.extension(class_name, self.lower_dotted_name(class_name, left)):
                value = self.lower_named(right, name, node, member, this) if chained is None else chained
                builder.bind(name, value)
            return value
        if owner_name in _EXPORTS:
            self.mark_exported(member)
            self.mark_exported(right)
        owner = self.lower_field(left, "object")
        if self.find_definition(right):
            builder.bind(_make_this_name(node), owner, "file")
        qualifies = owner_name not in (*_EXPORTS, "this") and right.type != "assignment_expression"
        with builder.qualifier(owner_name if qualifies else ""):
            value = self.lower_named(right, name, node, member, _make_this_name(node))
        builder.store(owner, name, value, member)
        return value

    def _extend_prototype(self, prototype: str, source: Node) -> int:
        """Add an object literal's members to a constructor function's class. Any other value becomes a base class."""
        name = prototype.removesuffix(_PROTOTYPE)
        if source.type == "call_expression" and self.field_text(source, "function") == "Object.create":
            source = next(iter(list_code_children(source.children[-1])), source)
        extended = self.lower_dotted_name(name, source)
        with self.builder.extension(name, extended):
            if source.type != "object":
                self.builder.add_base(self.lower(source))
            else:
                for member in list_code_children(source):
                    key, value = self._lower_member(member, "instance")
                    if self.read_unquoted(key) != "constructor":
                        self.builder.bind(self.read_unquoted(key), value)
        return self.builder.instance(extended)

    def _lower_special_call(self, node: Node, callee: str, arguments: list[Node]) -> int | None:
        """Lower a call that imports, derives an object, extends a prototype or declares a test. Else return None."""
        first = arguments[0]
        if callee in ("require", "import") and first.type == "string":
            self.is_module = True
            return self.builder.import_module(self.read_unquoted(first), node)
        if callee == "Object.create" or (callee == "Object.assign" and first.type == "object"):
            return self.builder.mapping("Object", [(None, self.lower(argument)) for argument in arguments])
        if callee in (*_SETS_BASE, "Object.assign") and len(arguments) == 2:
            target = self.text(first)
            if _DOTTED_NAME.fullmatch(target) and (target.endswith(_PROTOTYPE) or callee.endswith("inherits")):
                return self._extend_prototype(target, arguments[1])
        test = _TEST_FUNCTION.match(callee)
        if test is None or not any(argument.type in FUNCTIONS for argument in arguments[1:]):
            return None
        name = self.name_test(test[1], first)
        function = self.lower(node.children[0])
        values = [
            self.lower_function(argument, "test", name, node, first)
            if argument.type in FUNCTIONS
            else self.lower(argument)
            for argument in arguments
        ]
        return self.builder.call(function, values, node)

    def _call_method(self, function: Node, arguments: list[Node], types: list[int]) -> int:
        builder = self.builder
        member = function.children[-1]
        owner = self.lower_field(function, "object")
        name = self.text(member)
        test = self.conditions.lower_test(function.children[0])
        if name == "reduce" and len(arguments) == 2:
            initial = self.lower(arguments[1])
            # The first total is not always of the later ones' type, such as `null`.
            total = builder.declared(types[0] if types else OPAQUE, initial if arguments[1].type != "null" else OPAQUE)
            values = [self._lower_argument(arguments[0], owner, name, total), initial]
        else:
            values = [self._lower_argument(argument, owner, name) for argument in arguments]
        if name in ("call", "apply") and arguments:
            passed = values[1:] if name == "call" else [builder.spread(value) for value in values[1:]]
            if arguments[0].type in ("this", "null", "undefined"):
                return builder.call(owner, passed, member)
            # The owner may instead be an object with a method of that name.
            builder.call(owner, passed, member, kind="operator")
        elif values and name in ("push", "unshift", "add", "set"):
            builder.store_item(owner, values[0] if name == "set" else OPAQUE, values[-1])
        method = builder.mark_tested(builder.attribute(owner, name, member), test)
        return builder.call(method, values, member, type_arguments=types)

    def _lower_argument(self, node: Node, owner: int, method: str, total: int = OPAQUE) -> int:
        if node.type not in FUNCTIONS or node.child_by_field_name("name") or method not in CALLBACK_METHODS:
            return self.lower(node)
        item = owner if method == "then" else self.builder.subscript(owner)
        passed = {"reduce": [total, item, OPAQUE, owner], "sort": [item, item]}.get(method, [item, OPAQUE, owner])
        return self.lower_function(node, "lambda", "", node, passed=passed)


def _make_this_name(node: Node) -> str:
    """Name the hidden variable that holds `this` for the functions in an object literal or assignment."""
    return f"{keys.PRIVATE}this{node.start_byte}"
