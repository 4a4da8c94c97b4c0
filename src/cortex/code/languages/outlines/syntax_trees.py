"""The outlines of shell, CSS, HTML, JSON, YAML and TOML from syntax trees, and of Markdown and SQL from a scan."""

import html
import re
from collections.abc import Collection, Iterator

from tree_sitter import Node

from cortex.base import fences
from cortex.code.languages.comments import read_doc_comment, strip_markers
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

_SUMMARY_BYTES_MAX = 500
_BLOCK = re.compile(
    rb"""
      \A---\n (?s:.*?) ^---$                                                 # front matter
    | %b
    | ^<!-- (?s:.*?) (?: --> | \Z )
    | ^[ ]{0,3} (?P<hashes>\#{1,6}) [ \t]++ (?P<title>.*)
    | ^(?P<underlined>[^-*+>|<\s].*+) \n (?P<underline>=++|--++) [ \t]*+$
    """
    % fences.BLOCK.encode(),
    re.MULTILINE | re.VERBOSE,
)
_FIRST_PARAGRAPH = re.compile(rb"\s*+((?:[^\s#`~<|].*\n?)*)")

_NAME = rb"""(?: [\w$\x80-\xff]+ | "[^"\n]+" | `[^`\n]+` | \[[^\]\n]+\] )"""
_TOKEN = re.compile(
    rb"""
      (?P<comment> (?:--.*\n?)++ | /\* (?s:.*?) (?:\*/\n?|\Z) )
    | ' (?: \\'(?=\w) | \\\\ | [^'] )*+ '? | "[^"\n]*"
    | \b (?:AS|DO) \s*+ (?P<quote>\$\w*\$) (?s:.*?) (?:(?P=quote)|\Z)
    | \b CREATE \s++ (?:[^\s;(]++\s++){0,6}?
      (?P<kind> TABLE|VIEW|INDEX|TRIGGER|FUNCTION|PROCEDURE|TYPE|SEQUENCE|SCHEMA|DOMAIN|POLICY ) \s++
      (?:CONCURRENTLY\s+)?+ (?:IF\s+NOT\s+EXISTS\s+)?+ (?!ON\b) (?:%b\.)* (?P<name>%b)
    | \b END \s+ (?:IF|LOOP|WHILE|REPEAT) \b
    | \b (?P<open> BEGIN(?!\s+TRAN) | CASE ) \b
    | \b (?P<close> END(?:\s+CASE)? ) \b
    | (?P<stop> ; | ^GO$ | ^DELIMITER\b )
    """
    % (_NAME, _NAME),
    re.IGNORECASE | re.MULTILINE | re.VERBOSE,
)
_ROUTINES = frozenset({"function", "procedure", "trigger"})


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


def read_markdown(source: bytes) -> list[OutlineEntry]:
    """Return a section for each heading. A section ends at the next heading of the same or a higher level."""
    sections: list[OutlineEntry] = []
    open_sections: list[tuple[int, int]] = []
    for block in _BLOCK.finditer(source):
        title = block["title"] or block["underlined"]
        if not title:
            continue
        level = len(block["hashes"]) if block["hashes"] else 1 + block["underline"].startswith(b"-")
        while open_sections and open_sections[-1][0] >= level:
            _, index = open_sections.pop()
            sections[index] = sections[index]._replace(end=block.start())
        name = re.sub(r" #+$", "", title.decode().strip())
        paragraph = _FIRST_PARAGRAPH.match(source, block.end(), block.end() + _SUMMARY_BYTES_MAX)
        summary = paragraph[1].decode(errors="ignore").strip() if paragraph else ""
        open_sections.append((level, len(sections)))
        sections.append(OutlineEntry("section", name, block.start(), len(source), f"{'#' * level} {name}", summary))
    return sections


# The objects that a SQL file creates, found by scanning its tokens. The SQL grammar is not used, because it loses all
# statements after unknown syntax such as a SQLite trigger.


def read_sql(source: bytes) -> Iterator[OutlineEntry]:
    position = 0
    comment = None
    while token := _TOKEN.search(source, position):
        position = token.end()
        if token["name"]:
            kind = token["kind"].decode().lower()
            position = _find_end(source, position, has_body=kind in _ROUTINES)
            name = token["name"].decode().strip('"`[]')
            above = comment[0].decode().strip() if comment and comment.end() == token.start() else ""
            signature = source[token.start() : position].partition(b"\n")[0].decode().rstrip("(; ")
            yield OutlineEntry(kind, name, token.start(), position, signature, strip_markers(above).strip())
        comment = token if token["comment"] else None


def _find_end(source: bytes, start: int, *, has_body: bool) -> int:
    depth = 0
    for token in _TOKEN.finditer(source, start):
        if has_body:
            depth += bool(token["open"]) - bool(token["close"])
        if depth <= 0 and (token["stop"] or token["name"]):
            return token.end() if token[0] == b";" else token.start()
    return len(source)
