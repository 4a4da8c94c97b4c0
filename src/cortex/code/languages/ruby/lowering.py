"""Lowering of Ruby. A block counts as part of the method that contains it."""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from typing import Literal

from msgspec import Struct
from msgspec.structs import replace
from tree_sitter import Node

from cortex.code.form.expressions import OPAQUE
from cortex.code.form.keys import join_names
from cortex.code.form.lowering import Lowering, list_code_children
from cortex.code.form.scopes import ParameterKind, ScopeFlag
from cortex.code.languages.comments import read_doc_comment
from cortex.code.languages.expression_lowering import LOGICAL_OPERATORS, ExpressionLowering, find_children
from cortex.code.languages.library import split_names
from cortex.code.languages.ruby.rules import KERNEL_METHODS

_ITERATORS = split_names("""
    each each_with_index each_with_object each_value reverse_each map flat_map filter_map collect select filter reject
    find detect any? all? none? count sum sort_by min_by max_by group_by
""")
_TEST_BLOCKS = split_names("describe context it specify test feature scenario shared_examples")
_VISIBILITIES = split_names("private protected public module_function private_class_method private_constant")
_CALLS_BY_NAME = split_names("send public_send __send__ try method")
_PARAMETER_KINDS: dict[str, ParameterKind] = {
    "splat_parameter": "rest",
    "hash_splat_parameter": "keyword_rest",
    "keyword_parameter": "keyword",
    "block_parameter": "keyword",
}


class RubyBody(Struct):
    """The state of a class or method body while it is lowered."""

    receiver: Literal["instance", "class"] = "instance"
    method: str = ""
    # The class's instance methods. A class method with the same name gets a distinct qualified name.
    instance_methods: frozenset[str] = frozenset()
    is_singleton: bool = False
    is_private: bool = False
    variables: set[str] = set()


class RubyLowering(ExpressionLowering):
    branches = split_names("""
        if elsif unless while until for when in_clause rescue conditional
        if_modifier unless_modifier while_modifier until_modifier rescue_modifier
    """)

    on_constant = Lowering.lower_name
    on_then = on_else = on_when = on_in = on_in_clause = on_block = on_block_body = Lowering.lower_last
    on_parenthesized_statements = on_superclass = on_argument_list = Lowering.lower_last
    on_while = on_until = on_while_modifier = on_until_modifier = Lowering.lower_loop
    on_string = on_regex = on_heredoc_beginning = ExpressionLowering.lower_string
    on_integer = ExpressionLowering.lower_number
    on_nil = on_true = on_false = ExpressionLowering.lower_null
    on_if = on_unless = on_elsif = on_conditional = ExpressionLowering.lower_conditional
    on_return = ExpressionLowering.lower_return

    def __init__(self, source: bytes) -> None:
        super().__init__(source)
        self.builder.share_scope()
        self.body = RubyBody()

    # Classes, modules, methods and assignments

    @contextmanager
    def use_body(self, body: RubyBody) -> Iterator[None]:
        outer = self.body
        self.body = body
        try:
            yield
        finally:
            self.body = outer

    def on_self(self, node: Node) -> int:
        return self.builder.receiver(self.body.receiver)

    def on_class(self, node: Node) -> None:
        name = node.child_by_field_name("name") or node
        self._lower_class(node, name, node.child_by_field_name("body"), self.lower_field(node, "superclass"))

    on_module = on_class

    def on_singleton_class(self, node: Node) -> None:
        with self.use_body(RubyBody("class", instance_methods=self.body.instance_methods, is_singleton=True)):
            self.lower_field(node, "body")

    def on_method(self, node: Node) -> None:
        self.define_method(self.field_text(node, "name"), node, node)

    on_singleton_method = on_method

    def on_alias(self, node: Node) -> None:
        self.alias_method(list_code_children(node))

    def on_assignment(self, node: Node) -> int:
        left = node.children[0]
        right = node.children[-1]
        if left.type != "constant":
            value = self.lower(right)
            self.assign(left, value)
            return value
        if self.text(right).startswith(("Struct.new", "Data.define", "Class.new")):
            base = self.lower_each(right.child_by_field_name("arguments")) if self.text(right)[0] == "C" else []
            self._lower_class(node, left, right.child_by_field_name("block"), base[0] if base else OPAQUE)
            return OPAQUE
        value = self.lower(right)
        unit = self.builder.variable("constant", self.text(left), value, node, left)
        unit.docstring = read_doc_comment(self.source, node)
        return value

    def on_operator_assignment(self, node: Node) -> int:
        left = node.children[0]
        if left.type == "identifier":
            self.body.variables.add(self.text(left))
        old = self.lower(left)
        new = self.lower_field(node, "right")
        if self.field_text(node, "operator") != "||=":
            self.assign(left, old)
            return old
        self.builder.count_branch()
        with self.builder.block():
            self.assign(left, new)
        return self.builder.union([old, new])

    def assign(self, target: Node, value: int) -> None:
        builder = self.builder
        name = self.text(target)
        if target.type == "identifier":
            self.body.variables.add(name)
            builder.bind(name, value, "file")
        elif target.type in ("instance_variable", "class_variable") and builder.find_enclosing_type():
            builder.store(self.on_self(target), name, value, target)
        elif target.type == "call":
            owner = self.lower_field(target, "receiver")
            setter = self.field_text(target, "method") + "="
            builder.call(builder.attribute(owner, setter, target), [value], target)
        elif target.type == "element_reference":
            owner, *indexes = self.lower_each(target)
            builder.store_item(owner, indexes[0] if indexes else OPAQUE, value)
            builder.call(builder.attribute(owner, "[]=", target), [*indexes, value], target, kind="operator")
        else:
            for position, part in enumerate(list_code_children(target)):
                self.assign(part, builder.element(value, position))

    def define_method(self, name: str, node: Node, definition: Node) -> None:
        """Lower the method `node`, whose parameters and body are those of `definition`."""
        builder = self.builder
        outer = self.body
        is_singleton = outer.is_singleton or node.type == "singleton_method"
        kind = "constructor" if name == "initialize" else "method" if builder.find_enclosing_type() else "function"
        flags: list[ScopeFlag] = ["class_method"] if is_singleton else []
        header = [child for child in node.children if child.type not in ("body_statement", "comment", "end", ";")]
        body = definition.child_by_field_name("body")
        with (
            builder.qualifier("self" if is_singleton and name in outer.instance_methods else ""),
            builder.function(
                kind, name, node, node.child_by_field_name("name"), header[-1].next_sibling or body, flags
            ) as value,
            self.use_body(RubyBody("class" if is_singleton else "instance", name)),
        ):
            builder.unit.docstring = read_doc_comment(self.source, node)
            builder.unit.exported = not outer.is_private
            self.lower_callable(definition)
        self.bind_merged(name, value)

    def lower_callable(self, definition: Node) -> None:
        for parameter in list_code_children(definition.child_by_field_name("parameters")):
            name = self.field_text(parameter, "name") or self.text(parameter)
            default = parameter.child_by_field_name("value")
            self.builder.parameter(
                name,
                _PARAMETER_KINDS.get(parameter.type, "positional"),
                default=self.lower(default) if default else None,
                default_text=self.text(default),
            )
            self.body.variables.add(name)
        self.builder.add_return(self.lower_field(definition, "body"))

    def alias_method(self, names: Sequence[Node]) -> None:
        if len(names) == 2:
            alias, original = map(self.read_symbol_name, names)
            self.builder.bind(alias, self.builder.attribute(self.builder.receiver(), original, names[1]))

    def read_symbol_name(self, node: Node | None) -> str:
        return self.read_unquoted(node).lstrip(":\"'")

    def _lower_class(self, node: Node, name_node: Node, body: Node | None, superclass: int) -> None:
        builder = self.builder
        outer, _, name = self.text(name_node).replace("::", ".").lstrip(".").rpartition(".")
        namespace = builder.scope.namespace
        methods = frozenset(self.field_text(method, "name") for method in find_children(body, "method"))
        with ExitStack() as stack:
            if outer:
                stack.enter_context(builder.extension(outer, self.lower_dotted_name(outer, node)))
                namespace = namespace if namespace == outer else join_names(namespace or "", outer)
                builder.share_scope(namespace)
            kind = "trait" if node.type == "module" else "class"
            header_end = (node.child_by_field_name("superclass") or name_node).next_sibling
            with builder.type_definition(kind, name, node, name_node, header_end, ["partial"]) as value:
                builder.unit.docstring = read_doc_comment(self.source, node)
                if namespace is not None:
                    builder.share_scope(join_names(namespace, name))
                if superclass:
                    builder.add_base(superclass)
                with self.use_body(RubyBody("class", instance_methods=methods)):
                    self.lower(body)
                # The module that was included last is searched first, and the superclass after all of them.
                builder.scope.bases.reverse()
            builder.bind(name, value)

    # Calls and other expressions

    def on_identifier(self, node: Node) -> int:
        name = self.text(node)
        if name in self.body.variables:
            return self.lower_name(node)
        if name in _VISIBILITIES:
            self.body.is_private = name == "private"
            return OPAQUE
        return self.builder.call(self._find_method(None, name, node), [], node)

    def on_instance_variable(self, node: Node) -> int:
        return self.builder.attribute(self.on_self(node), self.text(node), node)

    on_class_variable = on_instance_variable

    def on_scope_resolution(self, node: Node) -> int:
        scope = node.child_by_field_name("scope")
        owner = self.lower(scope) if scope else self.builder.shared_namespace()
        return self.builder.attribute(owner, self.field_text(node, "name"), node)

    def on_simple_symbol(self, node: Node) -> int:
        name = self.read_symbol_name(node)
        if self.body.receiver == "class" and not self.body.method:
            # In a class body, a symbol as in `before_save :round` may name a method that a framework calls.
            self.builder.call(OPAQUE, [self.builder.attribute(self.builder.receiver(), name, node)], node)
        return self.on_hash_key_symbol(node)

    def on_hash_key_symbol(self, node: Node) -> int:
        return self.builder.constant("Symbol", self.read_symbol_name(node))

    def on_super(self, node: Node) -> int:
        arguments = [self.builder.name(parameter.name, node) for parameter in self.builder.scope.parameters]
        return self.builder.call(self._find_method(None, "super", node), arguments, node)

    def on_array(self, node: Node) -> int:
        return self.builder.sequence("Array", self.lower_each(node))

    on_right_assignment_list = on_array

    def on_splat_argument(self, node: Node) -> int:
        return self.builder.spread(self.lower_last(node))

    def on_hash(self, node: Node) -> int:
        pairs = [
            (self.lower_field(pair, "key") or None, self._lower_pair_value(pair)) for pair in list_code_children(node)
        ]
        return self.builder.mapping("Hash", pairs)

    def on_element_reference(self, node: Node) -> int:
        owner, *indexes = self.lower_each(node)
        return self.builder.call(self.builder.attribute(owner, "[]", node), indexes, node, kind="operator")

    def on_binary(self, node: Node) -> int:
        operator = self.field_text(node, "operator")
        if operator in LOGICAL_OPERATORS:
            return self.lower_binary(node)
        left = self.lower_field(node, "left")
        right = self.lower_field(node, "right")
        if operator == "<<":
            self.builder.store_item(left, OPAQUE, right)
        return self.builder.call(self.builder.attribute(left, operator, node), [right], node, kind="operator")

    def on_body_statement(self, node: Node) -> int:
        values = [self.lower_null(node)]
        for child in node.named_children:
            value = self.lower(child)
            if child.type == "rescue":
                values.append(value)
            elif child.type != "ensure" and not child.is_extra:
                values[0] = value
        return self.builder.union(values)

    on_begin = on_body_statement

    def on_rescue(self, node: Node) -> int:
        classes = self.lower_each(node.child_by_field_name("exceptions")) or [OPAQUE]
        with self.builder.block():
            for variable in list_code_children(node.child_by_field_name("variable")):
                self.assign(variable, self.builder.instance(self.builder.union(classes)))
            return self.lower_field(node, "body")

    def on_if_modifier(self, node: Node) -> int:
        self.lower_field(node, "condition")
        return self.lower_alternatives([node.child_by_field_name("body")])

    on_unless_modifier = on_if_modifier

    def on_case(self, node: Node) -> int:
        self.lower_field(node, "value")
        return self.lower_alternatives(find_children(node, "when", "in_clause", "else"))

    on_case_match = on_case

    def on_for(self, node: Node) -> None:
        self.assign(node.named_children[0], self.builder.element(self.lower_field(node, "value")))
        self.lower_loop(node.child_by_field_name("body"))

    def on_lambda(self, node: Node) -> int:
        with (
            self.builder.function("lambda", "", node, None, node.child_by_field_name("body")) as value,
            self.use_body(replace(self.body, receiver="instance", variables=set(self.body.variables))),
        ):
            self.lower_callable(node)
        return value

    def on_call(self, node: Node) -> int:
        receiver = node.child_by_field_name("receiver")
        block = node.child_by_field_name("block")
        name = self.field_text(node, "method") or "call"
        arguments = list_code_children(node.child_by_field_name("arguments"))
        if receiver is None or (receiver.type == "constant" and self.text(receiver) == "RSpec"):
            if block is not None and name in ("lambda", "proc"):
                return self.on_lambda(block)
            if self._declare_block(node, name, arguments, block) if block else self._declare(node, name, arguments):
                return OPAQUE
        owner = None if receiver is None else self.lower(receiver)
        value = self._call_method(node, owner, name, arguments)
        if block is not None:
            result = self._lower_inline_block(block, owner or OPAQUE, name)
            if name in ("map", "collect", "filter_map"):
                return self.builder.collection("Array", result)
        return value

    def _call_method(self, node: Node, owner: int | None, name: str, arguments: list[Node]) -> int:
        builder = self.builder
        at = node.child_by_field_name("method") or node
        if name in _CALLS_BY_NAME and arguments and arguments[0].type == "simple_symbol":
            callee = self._find_method(owner, self.read_symbol_name(arguments[0]), at)
            arguments = arguments[1:]
            if name == "method":
                return callee
        elif name == "class" and owner is not None:
            return builder.attribute(owner, name, at)
        else:
            callee = self._find_method(owner, name, at)
        values, keywords = self._lower_arguments(arguments, owner or OPAQUE)
        if name in ("raise", "fail") and arguments and arguments[0].type in ("constant", "scope_resolution"):
            builder.call(values[0], values[1:], at, kind="operator")
        elif name == "call" and owner and node.children[0].type not in ("constant", "scope_resolution", "self"):
            builder.call(owner, values, at, keywords, kind="operator")
        return builder.call(callee, values, at, keywords)

    def _find_method(self, owner: int | None, name: str, node: Node) -> int:
        builder = self.builder
        if name == "super" and owner is None:
            return builder.attribute(builder.receiver("super"), self.body.method, node)
        if owner is None and (
            name in KERNEL_METHODS or not builder.find_enclosing_type() or self._is_lexically_visible(name)
        ):
            return builder.name(name, node)
        owner = self.on_self(node) if owner is None else owner
        return owner if name == "new" else builder.attribute(owner, name, node)

    def _is_lexically_visible(self, name: str) -> bool:
        """Check whether a name is a top-level function in this file, or may be a `let` of the enclosing test."""
        bindings = self.builder.scopes[0].bindings.get(name, ())
        return self.builder.unit.kind == "test" or any(binding.visibility == "scope" for binding in bindings)

    def _lower_arguments(self, arguments: list[Node], owner: int) -> tuple[list[int], list[tuple[str, int]]]:
        builder = self.builder
        values = []
        keywords = []
        for argument in arguments:
            if argument.type in ("pair", "hash_splat_argument"):
                self.lower_field(argument, "key")
                keywords.append((self.field_text(argument, "key").lstrip(":"), self._lower_pair_value(argument)))
            elif argument.type != "block_argument":
                values.append(self.lower(argument))
            elif symbols := find_children(argument, "simple_symbol"):
                builder.call(
                    self._find_method(builder.element(owner), self.read_symbol_name(symbols[0]), argument), [], argument
                )
            else:
                keywords.append(("block", self.lower_last(argument)))
        return values, keywords

    def _lower_pair_value(self, pair: Node) -> int:
        if pair.type != "pair":
            return self.lower_last(pair)
        value = pair.child_by_field_name("value")
        return self.lower(value) if value else self.on_identifier(pair.children[0])

    def _lower_inline_block(self, block: Node, owner: int, method: str) -> int:
        builder = self.builder
        item = builder.subscript(owner) if method in _ITERATORS else owner if method in ("tap", "then") else OPAQUE
        parameters = list_code_children(block.child_by_field_name("parameters"))
        # With two parameters, `each` yields the key and value of a hash.
        item_position = int(len(parameters) == 2 and not method.startswith("each_with"))
        with builder.block(loop=True), self.use_body(replace(self.body, variables=set(self.body.variables))):
            for position, parameter in enumerate(parameters):
                for variable in find_children(parameter, "identifier") or [parameter]:
                    self.body.variables.add(self.text(variable))
                    builder.bind(self.text(variable), item if position == item_position else OPAQUE, "block")
            return self.lower_field(block, "body")

    def _declare(self, node: Node, name: str, arguments: list[Node]) -> bool:
        """Lower a declaring call such as `require` or `attr_reader`. Return False for any other call."""
        builder = self.builder
        if name in ("require", "require_relative", "autoload") and arguments and arguments[-1].type == "string":
            self.lower(arguments[-1])
            builder.import_module(
                ("./" if name == "require_relative" else "") + self.read_unquoted(arguments[-1]), node
            )
            return True
        return builder.scope.kind == "class" and self._declare_members(node, name, arguments)

    def _declare_members(self, node: Node, name: str, arguments: list[Node]) -> bool:
        if name in ("include", "prepend", "extend"):
            for argument in reversed(arguments):
                self.builder.add_base(self.lower(argument))
        elif name in ("attr_reader", "attr_writer", "attr_accessor"):
            self._declare_attributes(node, arguments, is_writable=name != "attr_reader")
        elif name == "alias_method":
            self.alias_method(arguments)
        elif name in _VISIBILITIES:
            with self.use_body(replace(self.body, is_private=name.startswith("private"))):
                self.lower_alternatives(argument for argument in arguments if argument.type != "simple_symbol")
        else:
            return False
        return True

    def _declare_attributes(self, node: Node, symbols: list[Node], *, is_writable: bool) -> None:
        builder = self.builder
        for symbol in symbols:
            name = self.read_symbol_name(symbol)
            value = builder.attribute(builder.receiver(), "@" + name, symbol)
            builder.variable("field", name, builder.function_type([], value), node, symbol)
            if is_writable:
                builder.store(builder.receiver(), "@" + name, OPAQUE, symbol)

    def _declare_block(self, node: Node, name: str, arguments: list[Node], block: Node) -> bool:
        """Lower a call whose block defines a test, a method or a `let`. Return False for any other call."""
        first = arguments[0] if arguments else None
        if name in _TEST_BLOCKS and not self.body.method:
            self._lower_test(node, name, first, block)
        elif name == "define_method" and first is not None and first.type == "simple_symbol":
            self.define_method(self.read_symbol_name(first), node, block)
        elif name in ("let", "let!", "subject") and self.builder.unit.kind == "test":
            value = self._lower_inline_block(block, OPAQUE, name)
            self.builder.bind(self.read_symbol_name(first) or name, self.builder.function_type([], value))
        else:
            return False
        return True

    def _lower_test(self, node: Node, name: str, title: Node | None, block: Node) -> None:
        builder = self.builder
        with (
            builder.function("test", self.name_test(name, title), node, title, block),
            self.use_body(replace(self.body, receiver="instance", variables=set(self.body.variables))),
        ):
            if title is not None and title.type in ("constant", "scope_resolution"):
                described = self.lower(title)
                builder.bind("described_class", described)
                self.body.variables.add("described_class")
                builder.bind("subject", builder.function_type([], builder.instance(described)))
            self.lower_field(block, "body")
