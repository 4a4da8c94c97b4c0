"""Lowering of Python's statements, functions and classes."""

import inspect
import re
from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple

from tree_sitter import Node

from cortex.code.form import expressions as ex
from cortex.code.form.builder import DOCSTRING_LENGTH_MAX, SIGNATURE_LENGTH_MAX
from cortex.code.form.expressions import OPAQUE, find_last_name
from cortex.code.form.lowering import Lowering, list_code_children
from cortex.code.form.scopes import ParameterKind, ScopeFlag
from cortex.code.languages.python.annotations import TYPE_CONSTRUCTORS, AnnotationLowering
from cortex.code.languages.python.expressions import PythonExpressions

_EXITS = frozenset({"return_statement", "raise_statement", "continue_statement", "break_statement"})
_SPACE = re.compile(r"[\s\\]")
_DECORATOR_FLAGS: dict[str, ScopeFlag] = {
    "staticmethod": "static",
    "classmethod": "class_method",
    "setter": "setter",
    "deleter": "setter",
    "overload": "declaration",
    "wraps": "transparent",
}
# Decorators that only mark a function and do not change it.
_MARKERS = frozenset({*_DECORATOR_FLAGS, "abstractmethod", "override", "final"})
_IMPLICIT_CLASS_METHODS = frozenset({"__new__", "__init_subclass__", "__class_getitem__"})
_STAR_KINDS: dict[str, ParameterKind] = {"list_splat_pattern": "rest", "dictionary_splat_pattern": "keyword_rest"}
_WORD = re.compile(r"\w+")


class _Decorator(NamedTuple):
    node: Node
    value: int
    name: str

    @property
    def flag(self) -> ScopeFlag | None:
        return "property" if self.name.endswith("property") else _DECORATOR_FLAGS.get(self.name)


class PythonLowering(PythonExpressions):
    """Lowering for all versions of Python 3, including stub files."""

    on_else_clause = on_except_clause = Lowering.lower_block
    on_assert_statement = PythonExpressions.on_if_clause
    on_future_import_statement = Lowering.skip
    branches = frozenset(
        {
            "if_statement",
            "elif_clause",
            "for_statement",
            "while_statement",
            "except_clause",
            "conditional_expression",
            "boolean_operator",
            "for_in_clause",
            "if_clause",
        }
    )

    def __init__(self, source: bytes) -> None:
        super().__init__(source)
        # The file's `TypeVar`s with their bounds.
        self.type_variables: dict[str, int] = {}
        self._types_only_until_byte = 0

    # Assignments, imports and control flow

    def on_assignment(self, node: Node) -> None:
        targets = [node.child_by_field_name("left")]
        right = node.child_by_field_name("right")
        while right is not None and right.type == "assignment":
            targets.append(right.child_by_field_name("left"))
            right = right.child_by_field_name("right")
        annotation = node.child_by_field_name("type")
        value = self.lower(right)
        if annotation is None and self.builder.scope.kind == "function":
            for target in targets:
                self.assign_target(target, value)
            return
        if (
            self.builder.scope.kind == "module"
            and right is not None
            and (alias := self._lower_alias(node, right, value))
        ):
            self._declare("type", targets[0], alias, node)
            return
        declared = self.lower_annotation(annotation)
        if self.builder.scope.bases and right is not None and self._is_enum_member(self.text(targets[0])):
            value = self.builder.receiver()
        for target in targets:
            self._declare(
                "field" if self.builder.scope.kind == "class" else "variable",
                target,
                self.builder.declared(declared, value),
                node,
            )
            if declared:
                self.declared_types[self.builder.scope_index, self.text(target)] = declared

    def _is_enum_member(self, name: str) -> bool:
        bases = [find_last_name(self.builder.expressions.__getitem__, base) for base in self.builder.scope.bases]
        return not name.startswith("_") and any(base.endswith(("Enum", "Flag")) for base in bases)

    def _lower_alias(self, assignment: Node, right: Node, value: int) -> int:
        """Return the type that a top-level assignment defines, or OPAQUE if it does not define one."""
        builder = self.builder
        head = find_last_name(builder.expressions.__getitem__, value)
        if self.field_text(assignment, "type").endswith("TypeAlias") or (
            right.type == "subscript" and head in TYPE_CONSTRUCTORS
        ):
            return builder.type_of(AnnotationLowering(builder, right).lower_text(self.text(right)))
        if head != "TypeVar":
            return OPAQUE
        arguments = list_code_children(right.child_by_field_name("arguments"))
        bounds = [one.child_by_field_name("value") for one in arguments if self.field_text(one, "name") == "bound"]
        self.type_variables[self.field_text(assignment, "left")] = self.lower_annotation(bounds[0] if bounds else None)
        return value

    def _declare(self, kind: str, target: Node | None, value: int, statement: Node) -> None:
        """Assign a target. Outside functions, the first assignment to a name creates a symbol."""
        scope = self.builder.scope
        if (
            scope.kind == "function"
            or target is None
            or target.type != "identifier"
            or self.text(target) in scope.bindings
        ):
            self.assign_target(target, value)
            return
        name = self.text(target)
        unit = self.builder.variable(
            "constant" if kind != "type" and name.isupper() else kind, name, value, statement, target
        )
        unit.exported, unit.return_type = is_public(name), self.field_text(statement, "type")

    def on_augmented_assignment(self, node: Node) -> None:
        left = node.child_by_field_name("left")
        current = self.lower(left)
        added = self.lower_field(node, "right")
        if isinstance(self.builder.expressions[added], ex.SequenceExpr):
            self.builder.store_item(current, OPAQUE, self.builder.element(added))
        elif left is not None and left.type == "identifier":
            # After `+=`, a counter is no longer its initial constant, and a list also contains the added items.
            is_constant = isinstance(self.builder.expressions[added], ex.ConstantExpr)
            with self.builder.block():
                self.assign_target(left, OPAQUE if is_constant else added)

    def on_type_alias_statement(self, node: Node) -> None:
        name = node.child_by_field_name("left")
        while name is not None and name.type in ("type", "generic_type"):
            name = name.named_child(0)
        if name is not None and name.type == "identifier":
            self._declare(
                "type", name, self.builder.type_of(self.lower_annotation(node.child_by_field_name("right"))), node
            )
        else:
            # The grammar also parses `type(x).y = 1` as a type alias.
            self.lower_children(node)

    def on_return_statement(self, node: Node) -> None:
        if node.named_child_count:
            self.builder.add_return(self.lower_last(node))

    def on_raise_statement(self, node: Node) -> None:
        for value in self.lower_each(node):
            if not isinstance(self.builder.expressions[value], ex.CallExpr):
                self.builder.call(value, (), node, kind="raise")

    def on_global_statement(self, node: Node) -> None:
        if self.builder.scope_index:
            self.outer_scopes.update(
                {(self.builder.scope_index, self.text(name)): 0 for name in list_code_children(node)}
            )

    def on_nonlocal_statement(self, node: Node) -> None:
        builder = self.builder
        for name in map(self.text, list_code_children(node)):
            outer = builder.scope.parent
            while outer and name not in builder.scopes[outer].bindings:
                outer = builder.scopes[outer].parent
            self.outer_scopes[builder.scope_index, name] = outer or builder.scope.parent or 0

    def on_if_statement(self, node: Node) -> None:
        condition = node.child_by_field_name("condition")
        body = node.child_by_field_name("consequence")
        if body is not None and self.text(condition).rpartition(".")[2] == "TYPE_CHECKING":
            self._types_only_until_byte = body.end_byte
        for child in node.named_children:
            if child != body:
                self.lower(child)
                continue
            with self.builder.block():
                self.narrow(condition)
                self.lower_children(body)
        if (
            condition is not None
            and condition.type == "not_operator"
            and any(one.type in _EXITS for one in list_code_children(body))
        ):
            self.narrow(condition.child_by_field_name("argument"))

    def on_elif_clause(self, node: Node) -> None:
        with self.builder.block():
            self.on_if_statement(node)

    def on_while_statement(self, node: Node) -> None:
        self.lower_loop(node)

    def on_for_statement(self, node: Node) -> None:
        element = self.lower_iteration(node)
        with self.builder.block(loop=True):
            self.assign_target(node.child_by_field_name("left"), element)
            self.lower_field(node, "body")
        self.lower_field(node, "alternative")

    def on_try_statement(self, node: Node) -> None:
        for child in node.named_children:
            if child.type == "block":
                self.lower_block(child)
            else:
                self.lower(child)

    def on_as_pattern(self, node: Node) -> int:
        """Lower `except Error as name`. The handlers for `with` and `case` bind their own names."""
        caught = self.lower(node.named_child(0))
        if node.parent is not None and node.parent.type == "conditional_expression":
            return caught
        several = self.builder.expressions[caught]
        classes = self.builder.union(several.items) if isinstance(several, ex.SequenceExpr) else caught
        self.assign_target(node.child_by_field_name("alias"), self.builder.instance(classes))
        return OPAQUE

    def on_with_item(self, node: Node) -> None:
        item = node.child_by_field_name("value") or node
        if item.type == "parenthesized_expression":
            item = next(iter(list_code_children(item)), item)
        context = self.lower(item.named_child(0) if item.type == "as_pattern" else item) if item != node else OPAQUE
        # The grammar reads `a if b else c as x` as `a if b else (c as x)`.
        while item.type == "conditional_expression":
            item = list_code_children(item)[-1]
        self.assign_target(item.child_by_field_name("alias"), self.builder.call(context, (), node, kind="enter"))

    def on_match_statement(self, node: Node) -> None:
        subjects = [self.lower(one) for one in node.children_by_field_name("subject")]
        subject = subjects[0] if len(subjects) == 1 else self.builder.sequence("tuple", subjects)
        for clause in list_code_children(node.child_by_field_name("body")):
            self.builder.count_branch()
            with self.builder.block():
                if (matched := self._lower_pattern(clause, subject)) != subject and subject:
                    self._narrow_subject(subject, matched)
                for child in clause.named_children:
                    if child.type != "case_pattern":
                        self.lower(child)

    def _narrow_subject(self, subject: int, matched: int) -> None:
        variable = self.builder.expressions[subject]
        if isinstance(variable, ex.NameExpr):
            self.builder.bind(variable.name, matched, "block")

    def _lower_pattern(self, pattern: Node, subject: int) -> int:
        """Bind a pattern's captures, and return the subject's value as narrowed by the match."""
        builder = self.builder
        children = list_code_children(pattern)
        match pattern.type, children:
            case ("dotted_name" | "splat_pattern", [name]):
                self.assign_target(name, subject if pattern.type == "dotted_name" else OPAQUE)
            case ("dotted_name", _):
                self.lower_annotation(pattern)
            case ("case_pattern" | "union_pattern", [_, *_]):
                return builder.union([self._lower_pattern(child, subject) for child in children])
            case ("as_pattern", [inner, name]):
                subject = self._lower_pattern(inner, subject)
                self.assign_target(name, subject)
            case ("class_pattern", [name, *fields]):
                return self._lower_class_pattern(name, fields)
            case ("case_clause" | "tuple_pattern" | "list_pattern", _):
                return self._lower_sequence_pattern(pattern, subject)
            case ("dict_pattern", _):
                self._lower_mapping_pattern(pattern, subject)
        return subject

    def _lower_mapping_pattern(self, pattern: Node, subject: int) -> None:
        for before, child in pairwise([pattern, *list_code_children(pattern)]):
            key = self.lower(before) if before.type == "string" else OPAQUE
            self._lower_pattern(child, self.builder.subscript(subject, key))

    def _lower_sequence_pattern(self, pattern: Node, subject: int) -> int:
        items = [child for child in pattern.named_children if child.type == "case_pattern"]
        if len(items) == 1 and not any(child.type in (",", "[") for child in pattern.children):
            return self._lower_pattern(items[0], subject)
        offset = 0
        for position, item in enumerate(items):
            if self.source.startswith(b"*", item.start_byte):
                offset = len(items)
            self._lower_pattern(item, self.builder.element(subject, position - offset))
        return subject

    def _lower_class_pattern(self, name: Node, fields: list[Node]) -> int:
        instance = self.lower_annotation(name)
        for field in (inner for outer in fields for inner in list_code_children(outer)):
            if field.type != "keyword_pattern":
                self._lower_pattern(field, OPAQUE)
                continue
            attribute = self.builder.attribute(instance, self.text(field.named_child(0)), field)
            for pattern in list_code_children(field)[1:]:
                self._lower_pattern(pattern, attribute)
        return instance

    def on_import_statement(self, node: Node) -> None:
        for item in node.children_by_field_name("name"):
            specifier, alias = self._read_import(item)
            module = self._import(specifier, item)
            package = specifier.partition(".")[0]
            self.assign_name(alias or package, module if alias or package == specifier else self._import(package, item))

    def on_import_from_statement(self, node: Node) -> None:
        specifier = _SPACE.sub("", self.field_text(node, "module_name"))
        items = node.children_by_field_name("name")
        for item in items:
            name, alias = self._read_import(item)
            self.assign_name(alias or name, self._import(specifier, item, name))
        if not items:
            self.builder.import_all(self._import(specifier, node))

    def _read_import(self, item: Node) -> tuple[str, str]:
        return self.text(item.child_by_field_name("name") or item), self.field_text(item, "alias")

    def _import(self, specifier: str, node: Node, name: str = "") -> int:
        return self.builder.import_module(
            specifier, node, name, types_only=node.start_byte < self._types_only_until_byte
        )

    # Functions and classes

    def on_module(self, node: Node) -> None:
        self.builder.unit.docstring = self._read_docstring(node)
        self.lower_children(node)

    def on_decorated_definition(self, node: Node) -> None:
        decorators = []
        for child in node.named_children:
            if child.type == "decorator":
                value = self.lower_last(child)
                decorators.append(_Decorator(child, value, find_last_name(self.builder.expressions.__getitem__, value)))
            elif child.type == "function_definition":
                self._lower_function(child, node, decorators)
            elif child.type == "class_definition":
                self._lower_class(child, node, decorators)
            else:
                self.lower(child)

    def on_function_definition(self, node: Node) -> None:
        self._lower_function(node, node, ())

    def on_class_definition(self, node: Node) -> None:
        self._lower_class(node, node, ())

    def on_lambda(self, node: Node) -> int:
        parameters = self._lower_defaults(node)
        body = node.child_by_field_name("body")
        with self.builder.function("lambda", "", node, None, body) as function:
            self._declare_parameters(parameters, has_receiver=False)
            self.builder.add_return(self.lower(body))
        return function

    def _lower_function(self, node: Node, statement: Node, decorators: Sequence[_Decorator]) -> None:
        builder = self.builder
        name_node = node.child_by_field_name("name")
        name = self.text(name_node)
        is_method = builder.scope.kind == "class"
        flags = [flag for decorator in decorators if (flag := decorator.flag)]
        if name in _IMPLICIT_CLASS_METHODS:
            flags.append("class_method")
        parameters = self._lower_defaults(node)
        colon = _find_colon(node)
        with builder.function("method" if is_method else "function", name, statement, name_node, colon, flags) as value:
            self._declare_type_parameters(node, builder.unit.signature)
            self._declare_parameters(parameters, has_receiver=is_method and "static" not in flags)
            if (result := node.child_by_field_name("return_type")) is not None:
                returns_receiver = (
                    is_method
                    and parameters
                    and self.field_text(parameters[0][0], "type") == self.text(result)
                    and "static" not in flags
                )
                builder.declare_result(
                    builder.receiver() if returns_receiver else self.lower_annotation(result), self.text(result)
                )
            self._lower_body(node, decorators)
        for decorator in reversed(decorators):
            if decorator.flag or decorator.name in _MARKERS:
                builder.call(decorator.value, [value], decorator.node, kind="operator")
            else:
                value = builder.call(decorator.value, [value], decorator.node, kind="decorate")
        self.assign_name(name, value)

    def _lower_class(self, node: Node, statement: Node, decorators: Sequence[_Decorator]) -> None:
        builder = self.builder
        name_node = node.child_by_field_name("name")
        bases = list_code_children(node.child_by_field_name("superclasses"))
        bases_text = self.field_text(node, "superclasses")
        flags: list[ScopeFlag] = ["structural"] if "Protocol" in _WORD.findall(bases_text) else []
        with builder.type_definition(
            "class", self.text(name_node), statement, name_node, _find_colon(node), flags
        ) as value:
            self._declare_type_parameters(node, bases_text.rpartition("Generic[")[2])
            for base in bases:
                if base.type == "keyword_argument":
                    self.lower_field(base, "value")
                else:
                    builder.add_base(self._lower_base(base))
            self._lower_body(node, decorators)
        for decorator in reversed(decorators):
            builder.call(decorator.value, [value], decorator.node, kind="operator")
        self.assign_name(self.text(name_node), value)

    def _lower_base(self, base: Node) -> int:
        if base.type != "subscript":
            return self.lower(base)
        generic = self.lower_field(base, "value")
        if find_last_name(self.builder.expressions.__getitem__, generic) in ("Generic", "Protocol"):
            return generic
        return self.builder.instance(
            generic, [self.lower_annotation(one) for one in base.children_by_field_name("subscript")]
        )

    def _lower_body(self, node: Node, decorators: Sequence[_Decorator]) -> None:
        unit = self.builder.unit
        body = node.child_by_field_name("body")
        unit.docstring, unit.exported = self._read_docstring(body), is_public(unit.name)
        if decorators:
            unit.decorators = tuple(
                " ".join(self.text(one.node.named_child(0)).split())[:SIGNATURE_LENGTH_MAX] for one in decorators
            )
        if node.has_error:
            for child in node.named_children:
                if child.is_error:
                    self.lower(child)
        self.lower_children(body)

    def _read_docstring(self, body: Node | None) -> str:
        for statement in body.named_children if body is not None else ():
            if statement.type == "comment":
                continue
            string = statement.named_child(0) if statement.type == "expression_statement" else None
            if string is not None and string.type == "string" and string.named_child_count == 3:
                return inspect.cleandoc(
                    self.text(string.named_child(1))[: 2 * DOCSTRING_LENGTH_MAX].replace("\r", "")
                ).strip()
            break
        return ""

    def _declare_type_parameters(self, node: Node, header: str) -> None:
        """Declare the type parameters in brackets, and any `TypeVar` in the header that no outer scope declares."""
        builder = self.builder
        for parameter in list_code_children(node.child_by_field_name("type_parameters")):
            name, _, bound = self.text(parameter).partition(":")
            builder.type_parameter(
                name.strip("* "), AnnotationLowering(builder, parameter).lower_text(bound) if bound else OPAQUE
            )
        parent = builder.scope.parent
        for name in dict.fromkeys(_WORD.findall(header)) if self.type_variables else ():
            if name in self.type_variables and not (parent and name in builder.scopes[parent].bindings):
                # Add a reference, so that the type variable is not reported as unused.
                builder.name(name, node)
                builder.type_parameter(name, self.type_variables[name])

    def _lower_defaults(self, function: Node) -> list[tuple[Node, int | None]]:
        parameters = list_code_children(function.child_by_field_name("parameters"))
        return [
            (one, self.lower_field(one, "value") if one.type.endswith("default_parameter") else None)
            for one in parameters
        ]

    def _declare_parameters(self, parameters: list[tuple[Node, int | None]], *, has_receiver: bool) -> None:
        builder = self.builder
        plain_kind: ParameterKind = "positional"
        for position, (node, default) in enumerate(parameters):
            if node.type == "identifier":
                builder.parameter(self.text(node), "receiver" if has_receiver and not position else plain_kind)
                continue
            pattern = (node.named_child(0) or node) if node.type.endswith("parameter") else node
            kind = _STAR_KINDS.get(pattern.type, "receiver" if has_receiver and not position else plain_kind)
            if kind == "rest" or node.type == "keyword_separator":
                plain_kind = "keyword"
            if pattern.type != "identifier" and pattern.type not in _STAR_KINDS:
                continue
            name = self.text(pattern).lstrip("* ")
            annotation = node.child_by_field_name("type")
            declared = OPAQUE if kind == "receiver" else self.lower_annotation(annotation)
            builder.parameter(
                name,
                kind,
                declared=declared,
                default=default,
                type_text=self.text(annotation),
                default_text=self.field_text(node, "value"),
            )


def is_public(name: str) -> bool:
    return not name.startswith("_") or (name.startswith("__") and name.endswith("__"))


def _find_colon(definition: Node) -> Node | None:
    """Find the colon that ends a definition's header. Comments may appear between it and the body."""
    return next((child for child in definition.children if child.type == ":"), None)
