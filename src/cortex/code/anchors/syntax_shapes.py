"""Shapes: syntax trees normalized to ignore comments and formatting.

Meaningful layout, such as Python's indentation and newlines that end statements, is already part of the tree's
structure. Nodes without a rule here are compared token by token. An unknown construct may therefore be wrongly reported
as changed, but never as unchanged.
"""

import re
import textwrap
from collections.abc import Callable, Iterator
from itertools import pairwise

from tree_sitter import Node

from cortex.code.syntax.parsing import parse_source

# A token, or a node's type followed by its parts.
type Shape = str | list[Shape]

_SCRIPTS = frozenset({"javascript", "typescript", "tsx"})
_OPTIONAL_SEMICOLONS = _SCRIPTS | {"python", "go", "kotlin", "ruby", "shell", "css"}
_OPTIONAL_PARENTHESES = _SCRIPTS | {"python", "go", "rust", "java", "csharp", "php"}
# In a string with one of these patterns, the kind of quotes changes the meaning.
_QUOTED_SPECIALS = {"ruby": r"#[{@$]", "php": r"\$", "shell": r"[$`]", "yaml": r"\n", "toml": r"\n"}

_FOR_HEADERS = frozenset({"for_statement", "for_clause", "c_style_for_statement"})
_STATEMENT_LISTS = frozenset({"program", "statement_block", "switch_case", "switch_default", "block", "statement_list"})
# Nodes whose brackets and separators can be dropped, because the tree already shows the structure.
_BARE_LISTS = frozenset({"import_from_statement", "with_clause", "object_type", "interface_body", "match_arm"})
_PYTHON_TUPLES = frozenset({"tuple", "expression_list", "tuple_pattern", "pattern_list"})
# A comma after a single element makes a tuple.
_MAYBE_TUPLES = frozenset({"subscript", "tuple_type", "tuple_pattern", "token_tree", "type_parameter"})
# Lists in which a trailing comma matters: Ruby's `a, = b` unpacks, and C#'s `int[,]` has two dimensions.
_COUNTED_COMMAS = {
    "ruby": ("left_assignment_list", "block_parameters"),
    "csharp": ("array_rank_specifier", "type_argument_list"),
}
# Nodes in which spaces matter, although the grammar does not treat them as strings.
_VERBATIM = frozenset(
    {("shell", "expansion"), ("typescript", "template_literal_type"), ("tsx", "template_literal_type")}
)
_NUMBERS = frozenset({"number", "integer", "float", "int_literal", "float_literal", "imaginary_literal"})
_INTERPOLATIONS = frozenset({"interpolation", "template_substitution"})
_JUMPS = frozenset({"return_expression", "break_expression", "continue_expression"})
_TEXT = re.compile(
    r"(?<!concatenated_)(?<!chained_)(?<!translated_)string(_literal|_expression|_value)?$|char(acter)?_literal$"
    r"|^(heredoc|nowdoc)(_body)?$|^regex$|quote_scalar$|^(quoted_attribute_value|subshell|delimited_symbol)$"
)
_DIRECTIVE = re.compile(r"#!|//go:|//export |# *frozen_string_literal:")
_ESCAPE = re.compile(r"\\(x[0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8}|.)", re.DOTALL)
_PREFORMATTED = re.compile(rb"<(?:pre|textarea)\b", re.IGNORECASE)
_DECIMAL = re.compile(r"([-+]?)(\d*)\.(\d*?)0*(e.*|[a-z%]*)")
_LISTING_ATTRIBUTE = re.compile(r"""(class|style)\s*=\s*["']([^"']*)["']""")
_LINE_BREAK = re.compile(r"[ \t]*\n\s*")


def read_shape(source: bytes, language: str, root: Node, span: tuple[int, int], name_start: int = -1) -> Shape:
    """Return the shape of a byte range, without the token at `name_start`. May raise RecursionError."""
    node = root if span == (0, len(source)) else root.descendant_for_byte_range(*span)
    return _ShapeReader(source, language, span, name_start).read(node or root) or ""


class _ShapeReader:
    def __init__(self, source: bytes, language: str, span: tuple[int, int], name_start: int) -> None:
        self._source = source
        self._language = language
        self._name_start = name_start
        self._start, self._end = span

    def read(self, node: Node, parent: str = "") -> Shape | None:
        """Return a node's shape, or None if the node is ignored."""
        kind = node.type
        if node.is_named and kind.endswith(("comment", "preproc_region", "preproc_endregion")):
            return text.rstrip() if _DIRECTIVE.match(text := self._read_text(node)) else None
        if node.is_named and _TEXT.search(kind) and (kind, self._language) != ("subshell", "shell"):
            return self._read_string(node, parent)
        if (special := self._read_special(node, parent)) is not None:
            return special or None
        if not node.child_count:
            return self._read_token(node)
        parts = self._drop_separators(node, list(self._read_parts(node)))
        if self._language == "python" and kind in _PYTHON_TUPLES:
            elements = [part for part in parts if part not in ("(", ")", ",")]
            has_comma = parent != "with_item" and any(child.type == "," for child in node.children)
            return ["tuple", *elements] if has_comma or len(elements) != 1 else elements[0]
        parts = self._drop_brackets(node, parent, parts)
        if rearrange := _REARRANGERS.get(kind):
            parts = rearrange(parts)
        return [kind, *parts] if len(parts) > 1 else next(iter(parts), None)

    def _read_text(self, node: Node) -> str:
        return self._cut(node.start_byte, node.end_byte)

    def _cut(self, start: int, end: int) -> str:
        return self._source[max(start, self._start) : min(end, self._end)].decode(errors="replace")

    def _read_parts(self, node: Node) -> Iterator[Shape]:
        """Yield the shapes of the children. Also yield the text between them, for which some grammars have no node."""
        position = node.start_byte
        kind = node.type
        for child in node.children:
            if gap := self._read_gap(position, child.start_byte):
                yield gap
            position = child.end_byte
            if position > self._start and child.start_byte < self._end and (part := self.read(child, kind)):
                yield part
        if gap := self._read_gap(position, node.end_byte):
            yield gap

    def _read_gap(self, start: int, end: int) -> str:
        return self._cut(start, end).replace("\\\n", "").strip() if start < end else ""

    def _read_token(self, node: Node) -> str | None:
        kind = node.type
        text = self._read_text(node).strip()
        if node.start_byte == self._name_start:
            return "<name>"
        if kind == "line_continuation":
            return None
        if kind in _NUMBERS and node.is_named and self._language not in ("json", "shell"):
            return _normalize_number(text, keeps_point=self._language not in _SCRIPTS)
        return _LINE_BREAK.sub(_fold_line_break, text) if kind == "string_scalar" else text

    def _drop_separators(self, node: Node, parts: list[Shape]) -> list[Shape]:
        kind = node.type
        language = self._language
        if language in _OPTIONAL_SEMICOLONS and kind not in _FOR_HEADERS:
            parts = [part for part in parts if part != ";"]
        elif kind == "expression_statement" and node.children[0].type in _JUMPS:
            parts = parts[:1]
        if language == "shell" or "," not in parts or kind in _COUNTED_COMMAS.get(language, ()):
            return parts
        if kind in _BARE_LISTS:
            return [part for part in parts if part != ","]
        if kind in _MAYBE_TUPLES and parts.count(",") == 1 and self._may_be_tuple(node, parts):
            return parts
        last = len(parts) - 1 - (parts[-1] in (")", "]", "}", ">", "|"))
        return parts[:last] + parts[last + 1 :] if parts[last] == "," else parts

    def _may_be_tuple(self, node: Node, parts: list[Shape]) -> bool:
        if self._language == "python":
            return node.type == "subscript"
        return self._language == "rust" and parts[0] == "("

    def _drop_brackets(self, node: Node, parent: str, parts: list[Shape]) -> list[Shape]:
        kind = node.type
        language = self._language
        if kind in ("parenthesized_expression", "parenthesized_type") and language in _OPTIONAL_PARENTHESES:
            # `(a?.b).c` throws where `a?.b.c` does not.
            ends_chain = parent.startswith(("member_", "call_", "subscript_", "conditional_access"))
            is_needed = ends_chain and "?." in self._read_text(node) and "await" not in self._read_text(node)
            return parts[1:-1] if len(parts) == 3 and not is_needed else parts
        if language == "python" and kind in _BARE_LISTS:
            return [part for part in parts if part not in ("(", ")")]
        if language == "rust" and kind == "block" and parent in ("match_arm", "closure_expression"):
            return parts[1:-1] if len(parts) == 3 else parts
        is_result = language == "go" and kind == "parameter_list" and _is_result(node)
        if is_result or (kind, parent) in (
            ("formal_parameters", "arrow_function"),
            ("parenthesized_list_splat", parent),
        ):
            return parts[1:-1] if len(parts) == 3 else parts
        if parts == ["(", ")"] and parent in ("class_definition", "new_expression"):
            return []
        if kind == "union_type" and parts[:1] == ["|"]:
            return parts[1:]
        return [">" if part == "/>" else part for part in parts] if language == "html" else parts

    def _read_special(self, node: Node, parent: str) -> Shape | None:
        """Return the shape of a node that has a special rule, "" to drop the node, or None if no rule applies."""
        kind = node.type
        language = self._language
        if language == "python":
            return "" if kind == "expression_statement" and self._is_docstring(node) else None
        if language == "html":
            return self._read_html(node, parent)
        if language == "css" and kind in ("integer_value", "float_value", "color_value"):
            return _normalize_number(self._read_text(node), keeps_point=False)
        if language == "css" and kind == "plain_value":
            return re.sub(r",\s+", ",", self._read_text(node))
        if kind == "block_scalar":
            header, _, text = self._read_text(node).partition("\n")
            return [kind, header.partition("#")[0].strip(), textwrap.dedent(text).rstrip("\n")]
        if kind == "empty_statement":
            return "" if parent in _STATEMENT_LISTS and language != "rust" else kind
        if kind == "jsx_text" or (language, kind) in _VERBATIM:
            return ["text", self._read_text(node)]
        return None

    def _is_docstring(self, node: Node) -> bool:
        """Check whether a statement is a lone string without interpolation, which has no effect."""
        string = node.children[0]
        is_alone = node.child_count == 1 and string.type == "string"
        return is_alone and all(child.type != "interpolation" for child in string.children)

    def _read_html(self, node: Node, parent: str) -> Shape | None:
        kind = node.type
        if kind == "element" and _PREFORMATTED.match(self._source, node.start_byte):
            return [kind, self._read_text(node)]
        if kind == "self_closing_tag":
            return ["start_tag", *(">" if part == "/>" else part for part in self._read_parts(node))]
        if kind in ("text", "doctype"):
            text = " ".join(self._read_text(node).split())
            return text.lower() if kind == "doctype" else text
        if kind == "attribute" and (listed := _LISTING_ATTRIBUTE.fullmatch(self._read_text(node))):
            return [listed[1], *re.findall(r"[^\s:;,]+|[:,]", listed[2])]
        if kind == "attribute_value":
            return ["string", "", self._read_text(node)]
        if kind == "raw_text":
            source = self._read_text(node).encode()
            language = "css" if parent == "style_element" else "javascript"
            return read_shape(source, language, parse_source(source, language).root_node, (0, len(source)))
        return None

    def _read_string(self, node: Node, parent: str) -> Shape:
        """Return `["string", prefix, text]` if the quote style does not matter, or else the literal as written."""
        language = self._language
        text = self._read_text(node)
        if language == "python" and node.child_count > 1:
            opening = node.children[0]
            closing = node.children[-1]
            prefix = "".join(sorted(self._read_text(opening).lower().strip("'\"u")))
            pieces = self._read_pieces(node, opening.end_byte, closing.start_byte, is_raw="r" in prefix)
            return ["string", prefix, *pieces]
        if node.type == "template_string":
            return ["template", *self._read_pieces(node, node.start_byte, node.end_byte, is_raw=True)]
        if text.startswith('"""') and language in ("java", "csharp"):  # the compiler removes the common indentation
            return ["block", textwrap.dedent(text.partition("\n")[2] or text)]
        return self._read_quoted(node, parent, text)

    def _read_quoted(self, node: Node, parent: str, text: str) -> Shape:
        language = self._language
        if len(text) < 2 or text[0] not in "'\"" or text[-1] != text[0]:
            return ["literal", text]
        inner = text[1:-1]
        if language in _SCRIPTS or language in ("css", "html"):
            following = node.next_sibling
            is_key = following is not None and following.type in (":", "type_annotation", "?")
            if is_key and parent in ("pair", "pair_pattern", "property_signature") and inner.isidentifier():
                return inner
            return ["string", "", _normalize_escapes(inner)]
        if language == "yaml":
            inner = _LINE_BREAK.sub(_fold_line_break, inner)
        if language in _QUOTED_SPECIALS and not re.search(rf"""[\\'"]|{_QUOTED_SPECIALS[language]}""", inner):
            return ["string", "", inner]
        return ["literal", text]

    def _read_pieces(self, node: Node, start: int, end: int, *, is_raw: bool) -> Iterator[Shape]:
        """Yield literal text and interpolated code alternately, starting and ending with text."""
        normalize = str if is_raw else _normalize_escapes
        for child in node.children:
            if child.type in _INTERPOLATIONS:
                yield normalize(self._cut(start, child.start_byte))
                # Python prints `{x = }` exactly as written, and spaces in a format specifier are significant.
                is_literal = any(part.type in ("=", "format_specifier") for part in child.children)
                yield ["literal", self._read_text(child)] if is_literal else self.read(child) or ""
                start = child.end_byte
        yield normalize(self._cut(start, end))


def _is_result(node: Node) -> bool:
    return node.parent is not None and node.parent.child_by_field_name("result") == node


def _normalize_escapes(text: str) -> str:
    def normalize(escape: re.Match[str]) -> str:
        if escape[1] in "'\"":
            return escape[1]
        return escape[0][:2] + escape[0][2:].lower()

    return _ESCAPE.sub(normalize, text)


def _normalize_number(text: str, *, keeps_point: bool) -> str:
    """Normalize a number, so that `.50` becomes `0.5`. Unless `keeps_point` is set, `1.0` also becomes `1`."""
    text = text.lower()
    if not text.startswith(("0x", "#")):
        text = text.replace("e+", "e")
    if not (decimal := _DECIMAL.fullmatch(text)):
        return text
    sign, integer, fraction, suffix = decimal.groups()
    return f"{sign}{integer or 0}{'.' * bool(fraction or keeps_point)}{fraction}{suffix}"


def _fold_line_break(match: re.Match[str]) -> str:
    return "\n" * (match[0].count("\n") - 1) or " "


def _join_strings(parts: list[Shape]) -> list[Shape]:
    joined: list[Shape] = []
    for part in parts:
        last = joined[-1] if joined else ""
        if isinstance(last, list) and isinstance(part, list) and last[:2] == part[:2] and part[0] == "string":
            joined[-1] = [*last[:-1], f"{last[-1]}{part[2]}", *part[3:]]
        else:
            joined.append(part)
    return joined


def _join_jsx_text(parts: list[Shape]) -> list[Shape]:
    """Normalize text between tags as JSX renders it: drop line breaks next to tags, and read `{" "}` as a space."""
    joined: list[Shape] = []
    for part in parts:
        if part == ["jsx_expression", "{", ["string", "", " "], "}"]:
            text = " "
        elif isinstance(part, list) and part[0] == "text":
            text = re.sub(r"\A\s*\n\s*|\s*\n\s*\Z", "", str(part[1]))
        else:
            joined += [] if part == ["jsx_expression", "{", "}"] else [part]
            continue
        if isinstance(last := joined[-1], list) and last[0] == "text":
            text = f"{joined.pop()[1]}{text}"
        joined += [["text", re.sub(r"[ \t\n]+", " ", text)]] if text else []
    return joined


def _sort_names(parts: list[Shape]) -> list[Shape]:
    return sorted((part for part in parts if part != ","), key=repr)


def _sort_uses(parts: list[Shape]) -> list[Shape]:
    """Sort Rust's `use` declarations and move them to the end. Those that follow an attribute stay in place."""
    uses = [
        one for before, one in pairwise(["-", *parts]) if one[0] == "use_declaration" and before[0] != "attribute_item"
    ]
    return [*(part for part in parts if part not in uses), *sorted(uses, key=repr)]


_REARRANGERS: dict[str, Callable[[list[Shape]], list[Shape]]] = {
    "concatenated_string": _join_strings,
    "jsx_element": _join_jsx_text,
    "import_spec_list": _sort_names,
    "use_list": _sort_names,
    "source_file": _sort_uses,
}
