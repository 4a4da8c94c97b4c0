"""The conditions that are known to hold at a method call, lowered to tests of its receiver's type."""

import re
from typing import NamedTuple

from tree_sitter import Node

from cortex.code.form import expressions as ex
from cortex.code.form.builder import FormBuilder
from cortex.code.form.expressions import OPAQUE
from cortex.code.form.lowering import list_code_children

_DEPTH_MAX = 12
_CONDITIONS_MAX = 40
_EXITS = frozenset({"return_statement", "throw_statement", "continue_statement", "break_statement"})
_LOOP = re.compile(rb"\b(?:(?:for|while)(?: await)? ?\(|do ?\{)")
_COMPARISONS = {"===": True, "==": True, "!==": False, "!=": False}
_PRIMITIVES = frozenset({"string", "number", "boolean", "symbol", "bigint"})


class _Condition(NamedTuple):
    """A condition and the bytes in which it is known. `position` is the index of the first expression after it.

    With `cases`, the node is the subject of a `switch`, and the condition is that it equals one of them.
    """

    node: Node
    text: bytes
    holds: bool
    start: int
    end: int
    position: int
    cases: tuple[Node, ...]


class Conditions:
    """The conditions of one file. They are read only when a method is called on something that they mention."""

    def __init__(self, builder: FormBuilder) -> None:
        self._builder = builder
        self._known: list[_Condition] = []
        # The position of the last assignment to each variable or member.
        self._assigned: dict[str, int] = {}
        # The value of each call, and the class in each `instanceof`, by the id of its node.
        self.values: dict[int, int] = {}

    def note_assignment(self, name: str) -> None:
        self._assigned[name] = len(self._builder.expressions)

    def add(self, node: Node | None, start: int, end: int, *, holds: bool, cases: tuple[Node, ...] = ()) -> None:
        if node is None:
            return
        known = self._known
        while known and known[-1].end <= node.start_byte:
            known.pop()
        known.append(_Condition(node, self._read(node), holds, start, end, len(self._builder.expressions), cases))

    def add_branches(self, node: Node) -> None:
        """Add the condition of an `if` or `?:` for its two branches."""
        condition = node.child_by_field_name("condition")
        first = node.child_by_field_name("consequence")
        if first is not None:
            if first.end_byte < node.end_byte:
                self.add(condition, first.end_byte, node.end_byte, holds=False)
            self.add(condition, first.start_byte, first.end_byte, holds=True)

    def add_exit(self, statement: Node) -> None:
        """Add the condition of an `if` for the rest of its block, if one of its branches always leaves that block."""
        for field, holds in (("consequence", False), ("alternative", True)):
            if _always_exits(statement.child_by_field_name(field)):
                self.add_following(statement.child_by_field_name("condition"), statement, holds=holds)

    def add_following(self, condition: Node | None, statement: Node, *, holds: bool) -> None:
        if (block := statement.parent) is not None:
            self.add(condition, statement.end_byte, block.end_byte, holds=holds)

    def add_cases(self, switch: Node) -> None:
        """Add the labels that lead to each case, including those that fall through to it."""
        labels: list[Node | None] = []
        entries = []
        for case in list_code_children(switch.child_by_field_name("body")):
            labels.append(case.child_by_field_name("value"))
            body = case.children_by_field_name("body")
            if body and None not in labels:
                entries.append((case, tuple(filter(None, labels))))
            if body and _always_exits(body[-1]):
                labels = []
        for case, cases in reversed(entries):
            self.add(switch.child_by_field_name("value"), case.start_byte, case.end_byte, holds=True, cases=cases)

    def lower_test(self, receiver: Node) -> int:
        """Lower what the known conditions say about a receiver. Return OPAQUE if they say nothing."""
        if not self._known or receiver.type not in ("identifier", "member_expression"):
            return OPAQUE
        subject = self._read(receiver)
        at = receiver.start_byte
        known = [one for one in self._known if one.start <= at < one.end and subject in one.text][-_CONDITIONS_MAX:]
        if not known:
            return OPAQUE
        name = subject.decode(errors="replace")
        assigned = max(self._assigned.get(name, 0), self._assigned.get(name.partition(".")[0], 0))
        valid = [one for one in known if one.position > assigned and not self._may_change_in_loop(one, subject, at)]
        return self._join("all", [self._lower_condition(one, subject) for one in valid])

    def _may_change_in_loop(self, condition: _Condition, subject: bytes, at: int) -> bool:
        """Check for an assignment after a position that may run before it, in a loop that follows the condition."""
        source = self._builder.source
        root = subject.partition(b".")[0]
        is_assigned = any(source.find(name + b" = ", at, condition.end) >= 0 for name in {subject, root})
        return is_assigned and _LOOP.search(source, condition.start, at) is not None

    def _read(self, node: Node | None) -> bytes:
        return b"" if node is None else self._builder.source[node.start_byte : node.end_byte]

    def _join(self, kind: ex.TestKind, tests: list[int]) -> int:
        known = tuple(filter(None, tests))
        if not known or (kind == "any" and OPAQUE in tests):
            return OPAQUE
        return known[0] if len(known) == 1 else self._builder.test(kind, known)

    def _lower_condition(self, condition: _Condition, subject: bytes) -> int:
        if not condition.cases:
            return self._lower(condition.node, subject, condition.holds, 0)
        tests = [self._lower_comparison(_unwrap(condition.node), one, subject, equals=True) for one in condition.cases]
        return self._join("any", tests)

    def _lower(self, node: Node, subject: bytes, holds: bool, depth: int) -> int:
        node = _unwrap(node)
        if depth > _DEPTH_MAX or subject not in self._read(node):
            return OPAQUE
        if node.type == "call_expression":
            return self._lower_guard(node, subject, holds)
        if node.type == "unary_expression" and node.children[0].type == "!":
            return self._lower(node.children[-1], subject, not holds, depth + 1)
        return self._lower_binary(node, subject, holds, depth) if node.type == "binary_expression" else OPAQUE

    def _lower_binary(self, node: Node, subject: bytes, holds: bool, depth: int) -> int:
        left = node.children[0]
        right = node.children[-1]
        operator = self._read(node.child_by_field_name("operator")).decode(errors="replace")
        if operator in ("&&", "||"):
            tests = [self._lower(one, subject, holds, depth + 1) for one in (left, right)]
            return self._join("all" if (operator == "&&") == holds else "any", tests)
        if operator in _COMPARISONS:
            equals = _COMPARISONS[operator] == holds
            return self._lower_comparison(left, right, subject, equals) or self._lower_comparison(
                right, left, subject, equals
            )
        if operator == "instanceof" and self._read(left) == subject and node.id in self.values:
            return self._builder.test("type", (self._builder.instance(self.values[node.id]),), holds=holds)
        if operator == "in" and left.type == "string" and self._read(right) == subject:
            return self._builder.test("member", (), self._read_tag(left), holds=holds)
        return OPAQUE

    def _lower_guard(self, node: Node, subject: bytes, holds: bool) -> int:
        builder = self._builder
        function = node.children[0]
        passed = [self._read(one) for one in list_code_children(node.children[-1])]
        if self._read(function) == b"Array.isArray" and passed == [subject]:
            return builder.test("type", (builder.collection("Array", OPAQUE),), holds=holds)
        call = builder.expressions[self.values.get(node.id, OPAQUE)]
        if not isinstance(call, ex.CallExpr):
            return OPAQUE
        if subject in passed:
            return builder.test("guard", (call.callee,), f"{ex.GUARDED}{passed.index(subject)}", holds=holds)
        if self._read(function.child_by_field_name("object")) == subject:
            return builder.test("guard", (call.callee,), ex.GUARDED_RECEIVER, holds=holds)
        return OPAQUE

    def _lower_comparison(self, tested: Node, other: Node, subject: bytes, equals: bool) -> int:
        builder = self._builder
        tag = self._read_tag(other)
        if tested.type == "member_expression" and tag and self._read(tested.children[0]) == subject:
            name = self._read(tested.children[-1]).decode(errors="replace")
            return builder.test("tag", (builder.constant("string", tag),), name, holds=equals)
        if tag in _PRIMITIVES and self._read(tested) == b"typeof " + subject:
            return builder.test("type", (builder.constant(tag),), holds=equals)
        return OPAQUE

    def _read_tag(self, node: Node) -> str:
        """Read a string, a number, or an enum member as `.Name`. Return "" for any other expression."""
        if node.type == "member_expression" and self._read(node)[:1].isupper():
            return "." + self._read(node.children[-1]).decode(errors="replace")
        return self._read(node).decode(errors="replace").strip("\"'") if node.type in ("string", "number") else ""


def _unwrap(node: Node) -> Node:
    while node.type == "parenthesized_expression" and node.named_child_count == 1:
        node = node.named_children[0]
    return node


def _always_exits(node: Node | None) -> bool:
    while node is not None and node.type in ("statement_block", "else_clause"):
        node = node.named_child(node.named_child_count - 1) if node.named_child_count else None
        while node is not None and node.is_extra:
            node = node.prev_named_sibling
    return node is not None and node.type in _EXITS
