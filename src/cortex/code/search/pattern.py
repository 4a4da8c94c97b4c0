"""Code patterns with placeholders ("holes"), matched against syntax trees.

A fragment with placeholders is rarely valid code, so the pattern is never parsed. A node matches if its tokens equal
the pattern's text, with `$X` matching one node and `$$$` a sequence of siblings.
"""

import re
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

from tree_sitter import Node

from cortex.errors import Invalid

_HOLE = re.compile(rb"\$(?:\$\$)?(?P<name>[A-Z][A-Z\d_]*|_)\b|\$\$\$")
_WORD = re.compile(rb"[\w\x80-\xff]+")
_OPERATOR = re.compile(rb"(?<= )(?:[-+*/%<>=!:]=?=?|&&|\|\||=>)(?= )")
_WORD_PAIR = re.compile(rb"[\w\x80-\xff]{2}")
_STRING = re.compile(rb""""(?:\\.|[^"\\])*"|(?<![&<])'(?:\\.|[^'\\])*'""")
_STRING_OR_SPACE = re.compile(rb"(%s)|\s+" % _STRING.pattern)
_STARTS_WITH_KEYWORD = re.compile(rb"\w+ ")
_SAME_QUOTES = bytes.maketrans(b"'", b'"')
_CLOSING_BRACKETS = {")", "]", "}"}
_STRING_CONTENTS = ("_content", "_fragment")
# The nodes that a pattern may omit, by node type or by field name in the parent.
_OPTIONAL_TYPES = {
    *(";", "async", "->", "modifier", "modifiers", "visibility_modifier", "function_modifiers", "throws"),
    *("type_annotation", "type_parameters", "else", "else_clause", "elif_clause", "finally_clause"),
    *("annotation", "marker_annotation", "attribute_list"),
}
_OPTIONAL_FIELDS = ("return_type", "result", "alternative", "cause")
_BODY_FIELDS = ("body", "consequence")
# Nodes that can look like other code, such as a prototype that looks like a call.
_NEVER_MATCHED = ("function_declarator", *_STRING_CONTENTS)
_STATEMENT_LISTS = re.compile(r"block|body|statements|statement_list|compound_statement|module|program|_file|_unit")

type Captures = dict[str, tuple[int, int]]


class SyntaxMatch(NamedTuple):
    """The byte range of a match, and of each named placeholder or capture."""

    start: int
    end: int
    captures: Captures


class _Cursor(NamedTuple):
    """A position in the tree. The next node is `siblings[place]`, and `outer` continues after the last sibling."""

    siblings: Sequence[Node]
    place: int = 0
    outer: _Cursor | None = None

    def advance(self, count: int = 1) -> _Cursor | None:
        is_inside = self.place + count < len(self.siblings)
        return _Cursor(self.siblings, self.place + count, self.outer) if is_inside else self.outer


class _State(NamedTuple):
    offset: int
    cursor: _Cursor | None
    captures: Captures


class CodePattern:
    """A validated pattern. Every match contains all of its `words`, which include operators."""

    def __init__(self, pattern: str) -> None:
        text = pattern.strip().removesuffix(";").rstrip().encode()
        _check_pattern(text)
        self._text = text.translate(_SAME_QUOTES)
        self.words: list[bytes] = _WORD.findall(_HOLE.sub(b" ", text)) + _OPERATOR.findall(text)
        self._prefix = first[0] if (first := _WORD.fullmatch(re.split(rb"[(.]", text)[0])) else b""
        self._has_statements = b"\n" in text or b";" in text
        self._may_omit_body = _STARTS_WITH_KEYWORD.match(text) is not None

    def find_matches(self, root: Node, source: bytes) -> list[SyntaxMatch]:
        """Find the matches in a file, in order. A statement and the expression in it count as one match."""
        source = source.translate(_SAME_QUOTES)
        matches = {}
        parents = [root]
        while parents:
            parent = parents.pop()
            children = parent.children
            is_list = self._has_statements and _STATEMENT_LISTS.search(parent.type) is not None
            for place, node in enumerate(children):
                has_words = all(source.find(word, node.start_byte, node.end_byte) >= 0 for word in self.words)
                if has_words and node.child_count:
                    parents.append(node)
                if not (has_words or is_list) or not self._may_start_at(node, source):
                    continue
                if match := self._match_nodes(_Cursor(children, place) if is_list else _Cursor([node]), source):
                    matches[match.start, len(source[match.start : match.end].rstrip(b"; \n"))] = match
        return [matches[key] for key in sorted(matches)]

    def _may_start_at(self, node: Node, source: bytes) -> bool:
        if not node.is_named or node.is_extra or not source.startswith(self._prefix, node.start_byte):
            return False
        # In a statement list without brackets, `return $X` could match the next statement as its value.
        is_bare_list = _STATEMENT_LISTS.search(node.type) and node.child_count and node.children[0].is_named
        return not is_bare_list and not node.type.endswith(_NEVER_MATCHED)

    def _match_nodes(self, first: _Cursor, source: bytes) -> SyntaxMatch | None:
        """Match one or more complete nodes from `first`, trying the ways to fill the placeholders depth-first."""
        alternatives: list[Iterator[_State]] = [iter([_State(0, first, {})])]
        while alternatives:
            state = next(alternatives[-1], None)
            if state is None:
                alternatives.pop()
            elif state.offset == len(self._text) and (state.cursor is None or state.cursor.siblings is first.siblings):
                last = first.siblings[state.cursor.place - 1 if state.cursor else -1]
                return SyntaxMatch(first.siblings[first.place].start_byte, last.end_byte, state.captures)
            else:
                alternatives.append(self._list_steps(state, source))
        return None

    def _list_steps(self, state: _State, source: bytes) -> Iterator[_State]:
        offset = self._skip_spaces(state.offset)
        cursor = state.cursor
        hole = _HOLE.match(self._text, offset)
        if hole:
            yield from self._fill_hole(hole, state, source)
        if cursor is None:
            return
        node = cursor.siblings[cursor.place]
        if offset < len(self._text) and not _is_token(node, source):
            # `$$$` is tried only at the outermost level, unless a statement list is wrapped in its own node.
            if not hole or not _is_run(hole) or state.offset == 0 or _STATEMENT_LISTS.search(node.type):
                yield state._replace(cursor=_Cursor(node.children, 0, cursor.advance()))
        elif not hole and (end := self._match_token(node, state.offset, source)) is not None:
            yield _State(end, cursor.advance(), state.captures)
        if self._is_optional(cursor, is_at_end=offset == len(self._text)):
            yield state._replace(cursor=cursor.advance())
        if self._is_spare_separator(offset, node):
            yield state._replace(offset=offset + 1)

    def _fill_hole(self, hole: re.Match[bytes], state: _State, source: bytes) -> Iterator[_State]:
        name = (hole["name"] or b"_").decode()
        for start, end, cursor in _list_fillings(state.cursor, is_run=_is_run(hole)):
            earlier = state.captures.get(name)
            if earlier and _drop_spaces(source[slice(*earlier)]) != _drop_spaces(source[start:end]):
                continue
            captures = state.captures if earlier or name == "_" else {**state.captures, name: (start, end)}
            yield _State(hole.end(), cursor, captures)
            if start == end and self._text.startswith(b",", following := self._skip_spaces(hole.end())):
                yield _State(following + 1, cursor, captures)

    def _match_token(self, node: Node, offset: int, source: bytes) -> int | None:
        """Return the offset after the token if the pattern continues with it. Spaces matter only inside strings."""
        token = source[node.start_byte : node.end_byte]
        is_string = node.type.endswith(_STRING_CONTENTS)
        if not is_string:
            token = token.strip()
            offset = self._skip_spaces(offset)
        end = offset + len(token)
        is_cut = self._text[end : end + 1].isspace() if is_string else _WORD_PAIR.match(self._text, end - 1)
        return end if self._text.startswith(token, offset) and not (token and is_cut) else None

    def _is_optional(self, cursor: _Cursor, *, is_at_end: bool) -> bool:
        node = cursor.siblings[cursor.place]
        if node.is_extra or node.type in _OPTIONAL_TYPES or node.type.isspace():
            return True
        if node.type == ",":
            return cursor.place == len(cursor.siblings) - 2 and cursor.siblings[-1].type in _CLOSING_BRACKETS
        if cursor.place == 0 or (parent := node.parent) is None:
            return False
        field = parent.field_name_for_child(cursor.place)
        is_body = field in _BODY_FIELDS or node.type in (":", "block", "from")
        return field in _OPTIONAL_FIELDS or (is_body and is_at_end and self._may_omit_body)

    def _is_spare_separator(self, offset: int, node: Node) -> bool:
        """Check whether the pattern has a semicolon or trailing comma here that the code may omit."""
        separator = self._text[offset : offset + 1]
        return (separator == b";" and node.type != ";") or (separator == b"," and node.type in _CLOSING_BRACKETS)

    def _skip_spaces(self, offset: int) -> int:
        while self._text[offset : offset + 1].isspace():
            offset += 1
        return offset


def _list_fillings(cursor: _Cursor | None, *, is_run: bool) -> Iterator[tuple[int, int, _Cursor | None]]:
    """Yield the byte ranges that a placeholder can match, shortest first, each with the cursor after it."""
    if is_run:
        yield 0, 0, cursor
    if cursor is None or (first := cursor.siblings[cursor.place]).is_extra:
        return
    # Macro arguments are bare tokens, so `$$$` may start with a bare token, but only after a separator.
    follows_separator = cursor.place > 0 and cursor.siblings[cursor.place - 1].type in ("(", "[", "{", ",")
    if not first.is_named and not (is_run and follows_separator):
        return
    for count in range(1, len(cursor.siblings) - cursor.place + 1 if is_run else 2):
        last = cursor.siblings[cursor.place + count - 1]
        if last.type in _CLOSING_BRACKETS:
            return
        yield first.start_byte, last.end_byte, cursor.advance(count)


def _is_run(hole: re.Match[bytes]) -> bool:
    return hole[0].startswith(b"$$$")


def _is_token(node: Node, source: bytes) -> bool:
    """Check whether a node is compared as one token: a leaf, or a literal with text that no child covers."""
    if node.child_count == 0:
        return True
    if not node.type.endswith((*_STRING_CONTENTS, "_literal", "_value", "comment")):
        return False
    spans = [(0, node.start_byte), *(child.byte_range for child in node.children), (node.end_byte, 0)]
    return any(source[before[1] : after[0]].strip() for before, after in pairwise(spans))


def _drop_spaces(code: bytes) -> bytes:
    return _STRING_OR_SPACE.sub(rb"\1", code)


def _check_pattern(text: bytes) -> None:
    if not _HOLE.sub(b"", text).strip(b" \t\n,;"):
        raise Invalid("the pattern contains only placeholders", "add code around them, as in `open($PATH, $$$)`")
    if any(hole.start() and _WORD.match(text, hole.start() - 1) for hole in _HOLE.finditer(text)):
        raise Invalid("a placeholder cannot be part of a name", "use a tree-sitter query with #match? for that")
    if re.search(rb"\$\$\$[a-z]", text):
        raise Invalid("placeholder names must be uppercase", "write them like `$$$ARGS`")
    code = _STRING.sub(b"", text)
    for opening, closing in (b"()", b"[]", b"{}"):
        if code.count(opening) != code.count(closing):
            raise Invalid(
                f"the pattern has unbalanced {chr(opening)}{chr(closing)}", "use `$$$` for the code that you omit"
            )
