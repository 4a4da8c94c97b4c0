"""The outlines that are read from syntax trees: shell, CSS, HTML, JSON, YAML and TOML."""

import html
import re
from collections.abc import Collection, Iterator

from tree_sitter import Node

from cortex.code.languages.comments import read_doc_comment
from cortex.code.languages.outlines.outline import OutlineEntry
from cortex.code.syntax.parsing import parse_source

KEY_DEPTH_MAX = 3
_HEADING_BYTES_MAX = 1_000
_SHELL_BRANCHES = frozenset(
    {"if_statement", "elif_clause", "for_statement", "c_style_for_statement", "while_statement", "case_item", "list"}
)
_CSS_RULES = frozenset({"rule_set", "media_statement", "supports_statement", "keyframes_statement", "at_rule"})
_TABLES = frozenset({"table", "table_array_element"})
_KEYED = _TABLES | {"pair", "block_mapping_pair", "flow_pair"}
_LISTS = frozenset({"array", "block_sequence", "flow_sequence"})


def read_shell(source: bytes) -> Iterator[OutlineEntry]:
    for statement in parse_source(source, "shell").root_node.named_children:
        for node in statement.named_children if statement.type == "declaration_command" else [statement]:
            if node.type == "variable_assignment":
                yield OutlineEntry("variable", _read_text(source, node.children[0]), *node.byte_range)
        for node in _walk(statement, {"command"}):
            if node.type == "function_definition":
                name = _read_text(source, node.child_by_field_name("name"))
                inside = _walk(node.children[-1], {"function_definition"})
                complexity = 1 + sum(inner.type in _SHELL_BRANCHES for inner in inside)
                docstring = read_doc_comment(source, node)
                yield OutlineEntry("function", name, *node.byte_range, f"{name}()", docstring, complexity)


def read_css(source: bytes) -> Iterator[OutlineEntry]:
    for node in _walk(parse_source(source, "css").root_node, {"declaration", "selectors"}):
        if node.type in _CSS_RULES:
            name = source[node.start_byte : node.children[-1].start_byte].decode(errors="replace").strip()
            yield OutlineEntry("rule", name, *node.byte_range, docstring=read_doc_comment(source, node))


def read_html(source: bytes) -> Iterator[OutlineEntry]:
    """Yield the elements that have an id, plus the title, headings, scripts and styles."""
    for node in _walk(parse_source(source, "html").root_node, {"start_tag", "end_tag", "self_closing_tag"}):
        if node.type in ("element", "script_element", "style_element"):
            yield OutlineEntry(
                "element", _name_element(source, node), *node.byte_range, _read_text(source, node.child(0))
            )


def read_keys(language: str, source: bytes) -> Iterator[OutlineEntry]:
    """Yield the keys of a JSON, YAML or TOML file. List items are skipped, because they have no names."""
    return _read_keys_below(source, parse_source(source, language).root_node, KEY_DEPTH_MAX)


def _read_keys_below(source: bytes, parent: Node, depth: int) -> Iterator[OutlineEntry]:
    for child in parent.named_children:
        for node in _walk(child, _KEYED | _LISTS):
            if node.type in _KEYED and node.named_child_count:
                name = re.sub("[\"']", "", _read_text(source, node.named_child(0)))
                # Leave the value out of the signature, because it may be a password.
                yield OutlineEntry("section" if node.type in _TABLES else "key", name, *node.byte_range)
                if depth > 1:
                    yield from _read_keys_below(source, node, depth - 1)


def _name_element(source: bytes, element: Node) -> str:
    parts = element.children[0].named_children
    for attribute in parts[1:]:
        key, _, value = _read_text(source, attribute).partition("=")
        if key.strip().lower() == "id":
            return value.strip("\"' ")
    tag = _read_text(source, parts[0]).lower() if parts else ""
    if re.fullmatch("title|h[1-6]", tag):
        return html.unescape(re.sub("<[^<>]*>", "", _read_text(source, element)[:_HEADING_BYTES_MAX])).strip()
    return tag if tag in ("script", "style") else ""


def _walk(root: Node, leaves: Collection[str]) -> Iterator[Node]:
    pending = [root]
    while pending:
        node = pending.pop()
        yield node
        if node.type not in leaves:
            pending += reversed(node.named_children)


def _read_text(source: bytes, node: Node | None) -> str:
    return "" if node is None else source[node.start_byte : node.end_byte].decode(errors="replace")
