"""Members of an otherwise unordered list whose position is part of their meaning."""

import re

from cortex.code.merge.tree.entries.model import warns_of_order
from cortex.code.merge.tree.kinds import ENUM_BODIES, IMPORTS, KEYED_ENTRIES, parse_kinds
from cortex.code.merge.tree.names import read_name
from cortex.code.merge.tree.nodes import MergeNode
from cortex.code.merge.tree.records import is_named_tuple_field

_ENUM_MEMBERS = parse_kinds(
    "enum_variant enumerator enum_member_declaration enum_constant enum_entry property_identifier"
)
_DATA_MEMBERS = KEYED_ENTRIES | IMPORTS | parse_kinds("field_declaration shorthand_property_identifier import_spec")
# The head of an enum whose members are stored as numbers, compared, or tried one after the other.
_ORDERED_ENUM = re.compile(
    rb"#\[repr\([^)]*\b[ui](\d+|size)\b|#\[derive\([^)]*Ord\b|#\[serde\([^)]*untagged"
    rb"|\benum (class |struct )?\w+\s*:\s*[\w:]*(byte|short|int|long|char|unsigned)|\bInt(Enum|Flag)\)"
)
_ORDINAL_USE = re.compile(rb"\bordinal\b|\bself as [ui](\d+|size)\b")
_FIXED_LAYOUT = re.compile(rb"#\[repr\((C|packed)|__attribute__.*packed|LayoutKind\.Sequential")
_COMMAND_LINE = re.compile(rb"#\[derive\([^)]*\b(Parser|Args)\b")
_NAMED_OPTION = re.compile(rb"#\[(arg|clap|command)\([^\]]*\b(short|long|flatten|subcommand)\b")
# Stricter than `warns_of_order`, since the description of a record often mentions an order or a priority.
_ORDER_MATTERS = re.compile(
    rb"(?i)\border(ing)?( of [\w ]+?)?( here)? (matters|is (important|significant))|(first|last) (match|one) wins"
    rb"|(do not|don't|never) (reorder|sort)"
)
_PARAGRAPH_BYTES_MAX = 2000
_HEAD_PREFIXES = (b"#", b"//", b"/*", b'"""')


def has_fixed_position(member: MergeNode) -> bool:
    body = member.parent
    if body is None:
        return False
    if _is_numbered_by_position(member, body):
        head = _read_head(body)
        scope = body.source if body.language == "rust" else body.text
        is_ordered = _ORDERED_ENUM.search(head) or _ORDINAL_USE.search(scope)
        return bool(is_ordered) or warns_of_order(head.decode(errors="replace"))
    if member.kind not in _DATA_MEMBERS:
        return is_named_tuple_field(member)
    head = _read_head(body)
    if member.kind == "field_declaration" and (_FIXED_LAYOUT.search(head) or _is_positional_argument(member, head)):
        return True
    return bool(_ORDER_MATTERS.search(head + _read_paragraph_above(member))) or _is_export_condition(member)


def read_attributes(node: MergeNode) -> bytes:
    """Return the comments and Rust attributes directly above a node."""
    start = node.start
    above = node.raw.prev_sibling
    while above and (above.type == "attribute_item" or "comment" in above.type):
        start = above.start_byte
        above = above.prev_sibling
    return node.source[start : node.start]


def _is_numbered_by_position(member: MergeNode, body: MergeNode) -> bool:
    if member.language == "python":
        return member.kind == "expression_statement" and member.text.endswith((b" auto()", b".auto()"))
    return body.kind in ENUM_BODIES and member.kind in _ENUM_MEMBERS and member.find_field("value") is None


def _read_head(body: MergeNode) -> bytes:
    """Return the declaration that a list belongs to, with its comments and attributes but without its members."""
    if body.parent is None:
        return b""
    owner = body.parent.parent if body.parent.kind == "block_node" and body.parent.parent else body.parent
    parts = [owner.source[owner.start : body.start], owner.source[body.end : owner.end]]
    first = next((child for child in body.children if child.raw.is_named), None)
    if first and first.text.startswith(_HEAD_PREFIXES):
        parts.append(first.text)
    # The comment above `export const a = {` is a sibling of the outermost node that starts on that line.
    line_start = owner.start - len(owner.line_prefix)
    statements = [owner, *(each for each in owner.list_ancestors() if each.start >= line_start)]
    return b"\n".join([*map(read_attributes, statements), *parts])


def _read_paragraph_above(member: MergeNode) -> bytes:
    """Return the comments between the last blank line and a member."""
    start = max(member.start - _PARAGRAPH_BYTES_MAX, member.parent.start if member.parent else 0)
    lines = member.source[start : member.start].rpartition(b"\n\n")[2].splitlines()
    return b"".join(b"\n" + line for line in lines if line.lstrip().startswith(_HEAD_PREFIXES))


def _is_positional_argument(field: MergeNode, head: bytes) -> bool:
    """Check whether a field is an argument without a flag in a command line that clap derives."""
    return bool(_COMMAND_LINE.search(head)) and not _NAMED_OPTION.search(read_attributes(field))


def _is_export_condition(member: MergeNode) -> bool:
    """Check whether a key is a condition such as `types` in a package's `exports`. The first that matches is used."""
    if member.language != "json" or (read_name(member) or b"").strip(b'"').startswith((b".", b"#")):
        return False
    keys = [read_name(each) or b"" for each in member.list_ancestors() if each.kind == "pair"]
    return bool(keys) and keys[-1].strip(b'"') == b"exports"
