"""Conditional compilation in C, C++ and C#, where the code of every `#if` branch counts.

Branches that hold whole statements or members are parsed one after another. Branches that hold fragments, such as two
signatures for one body, cannot follow each other. The syntax tree then has the first, and the calls in the others are
taken from further parses.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import ClassVar

from tree_sitter import Node

from cortex.code.form.lowering import find_error_lines
from cortex.code.languages.typed.lowering import TypedLowering
from cortex.code.languages.workarounds import blank_text
from cortex.code.syntax.parsing import parse_source
from cortex.code.units import ParsedFile

# Calls are read from this many branches of one `#if` that holds fragments.
FRAGMENT_BRANCHES_MAX = 6
_CONTEXT_BYTES = 2_000
# An error this close to a conditional may be caused by it.
_ERROR_DISTANCE_BYTES = 40

_DIRECTIVE = re.compile(rb"^[ \t]*#[ \t]*(if|el|endif)(\w*(?:\\\r?\n|/(?!\*)|[^/\n])*)", re.MULTILINE)
_STRING = rb""""(?:\\.|[^"\n])*"|'\\?.'"""
_NOT_CODE = re.compile(rb"(%s)|^[ \t]*#(?:\\\r?\n|.)*|//.*|/\*(?s:.*?)(?:\*/|\Z)" % _STRING, re.MULTILINE)
_CONTINUATION = re.compile(rb"(?:else|catch|finally)\b|=>|;")
_MACRO_LINE = re.compile(rb"(?:\A|\n)\s*[A-Z_][A-Z0-9_]+(?:\(.*\))?\Z")


@dataclass
class _Conditional:
    """The byte ranges of the branches of one `#if`. Disabled branches, such as `#if 0`, are kept apart."""

    condition: bytes
    start: int
    end: int = 0
    branches: list[tuple[int, int]] = field(default_factory=list)
    disabled: list[tuple[int, int]] = field(default_factory=list)


def flatten_conditionals(source: bytes, choice: int | None = None, errors: Sequence[tuple[int, int]] = ()) -> bytes:
    """Blank out `#if` lines, disabled branches, and later branches whose braces would repeat those of the first.

    With `choice`, keep only the branch with that index of each conditional that holds fragments or has `errors`.
    """
    conditionals = _list_conditionals(source)
    if not conditionals:
        return source
    text = bytearray(_DIRECTIVE.sub(lambda directive: blank_text(directive[0]), source))
    for conditional in conditionals:
        omitted = list(conditional.disabled)
        branches = conditional.branches
        if choice is not None and len(branches) > 1 and _needs_choice(conditional, text, errors):
            omitted += [branch for branch in branches if branch != branches[min(choice, len(branches) - 1)]]
        else:
            omitted += [span for span in branches[1:] if text.count(b"{", *span) != text.count(b"}", *span)]
        for start, end in omitted:
            text[start:end] = blank_text(bytes(text[start:end]))
    return bytes(text)


def is_balanced(code: bytes) -> bool:
    return code.count(b"{") == code.count(b"}") and code.count(b"(") == code.count(b")")


def _list_conditionals(source: bytes) -> list[_Conditional]:
    """List the conditionals, inner ones first. `#if A` directly followed by `#if !A` counts as one."""
    closed: list[_Conditional] = []
    opened: list[tuple[_Conditional, int, bool]] = []
    for directive in _DIRECTIVE.finditer(source):
        condition = directive[2].partition(b"//")[0].removeprefix(b"if").strip()
        if directive[1] == b"if":
            is_adjacent = closed and not source[closed[-1].end : directive.start()].strip()
            is_opposite = is_adjacent and closed[-1].condition in (b"!" + condition, condition.removeprefix(b"!"))
            is_opposite = is_opposite and closed[-1].condition != condition
            conditional = closed.pop() if is_opposite else _Conditional(condition, directive.start())
        elif opened:
            conditional, start, is_disabled = opened.pop()
            (conditional.disabled if is_disabled else conditional.branches).append((start, directive.start()))
        else:
            conditional = _Conditional(condition, directive.start())
        conditional.end = directive.end()
        if directive[1] == b"endif":
            closed.append(conditional)
        else:
            opened.append((conditional, directive.end(), condition in (b"0", b"false")))
    return closed + [conditional for conditional, _, _ in opened]


def _needs_choice(conditional: _Conditional, text: bytearray, errors: Sequence[tuple[int, int]]) -> bool:
    first = conditional.start - _ERROR_DISTANCE_BYTES
    last = conditional.end + _ERROR_DISTANCE_BYTES
    if any(first <= start and end <= last for start, end in errors):
        return True
    branches = [code for start, end in conditional.branches if (code := _strip_comments(text[start:end]))]
    if len(branches) <= 1:
        return False
    before = _strip_comments(text[max(0, conditional.start - _CONTEXT_BYTES) : conditional.start])
    return not all(_is_complete(code, before) for code in branches)


def _is_complete(code: bytes, before: bytes) -> bool:
    """Check whether a branch holds whole statements, members, attributes or list items."""
    if not is_balanced(code) or _CONTINUATION.match(code):
        return False
    if code.endswith(b",") or (code.startswith(b"[") and code.endswith(b"]")):
        return True
    follows_statement = before[-1:] in b";{}]:/" or _MACRO_LINE.search(before) is not None
    return follows_statement and (code.endswith((b";", b"}")) or _MACRO_LINE.search(code) is not None)


def _strip_comments(text: bytearray) -> bytes:
    return _NOT_CODE.sub(lambda token: b'""' if token[1] else b"", bytes(text)).strip()


class ConditionalLowering(TypedLowering):
    """A lowering that also records the calls in the `#if` branches that its syntax tree omits."""

    grammar: ClassVar[str]
    # The node types to lower in an omitted branch.
    uses: ClassVar[frozenset[str]]

    def __init__(self, source: bytes) -> None:
        super().__init__(source)
        # Each use, after the byte range of the member that contains it.
        self._omitted: list[tuple[int, int, Node]] = []

    def run(self, root: Node) -> ParsedFile:
        if b"#el" in self.source or b"# el" in self.source or b"#if !" in self.source:
            self._read_omitted_branches(root)
        return super().run(root)

    def lower_omitted_branches(self, owner: Node) -> None:
        """Lower the omitted uses that belong to a definition. Call this at the end of its scope."""
        if self._omitted and owner.type != "local_function_statement":
            waiting = self._omitted
            self._omitted = []
            for start, end, node in waiting:
                if start < owner.end_byte and owner.start_byte < end:
                    self.lower(node)
                else:
                    self._omitted.append((start, end, node))

    def on_compilation_unit(self, node: Node) -> None:
        self.lower_children(node)
        while self._omitted:
            self.lower(self._omitted.pop()[2])

    on_translation_unit = on_compilation_unit

    def _read_omitted_branches(self, root: Node) -> None:
        omitted: dict[int, list[tuple[int, int]]] = {}
        for conditional in _list_conditionals(self.source):
            for choice, (start, end) in enumerate(conditional.branches[1:FRAGMENT_BRANCHES_MAX], 1):
                if _is_omitted(root, start, end) and _strip_comments(bytearray(self.source[start:end])).strip(b";"):
                    omitted.setdefault(choice, []).append((start, end))
        for choice, ranges in omitted.items():
            text = flatten_conditionals(self.source, choice, errors=ranges)
            other = parse_source(text, self.grammar).root_node
            for start, end in ranges:
                self._omitted += [(*_find_member(use).byte_range, use) for use in self._find_uses(other, start, end)]
                # Macros look like errors in C, and this parse has no workarounds for them.
                if self.grammar == "csharp":
                    first, last = (text.count(b"\n", 0, offset) + 1 for offset in (start, end))
                    self._skipped_lines += [line for line in find_error_lines(other) if first <= line <= last]

    def _find_uses(self, root: Node, start: int, end: int) -> Iterator[Node]:
        pending = [root]
        while pending:
            node = pending.pop()
            if node.type in self.uses and (start <= node.start_byte or node.end_byte <= end):
                yield node
            else:
                pending += [
                    one for one in reversed(node.named_children) if one.start_byte < end and start < one.end_byte
                ]


def _is_omitted(root: Node, start: int, end: int) -> bool:
    """Check whether the syntax tree has no token in a byte range."""
    node = root.descendant_for_byte_range(start, end) or root
    while (child := node.first_child_for_byte(start)) is not None:
        node = child
    return node.start_byte >= end or node.end_byte <= start


def _find_member(node: Node) -> Node:
    while node.parent and node.parent.parent and not node.parent.type.endswith("declaration_list"):
        node = node.parent
    return node
