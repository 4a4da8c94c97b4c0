"""Reading a syntax node as an entry, with the reader that fits its kind and its place."""

import re
from collections.abc import Callable
from functools import lru_cache
from itertools import islice, takewhile

from cortex.code.merge.tree.entries.cases import CASES, read_case, read_dispatch
from cortex.code.merge.tree.entries.expressions import normalize, parse_call, read_value
from cortex.code.merge.tree.entries.items import read_item, read_markup
from cortex.code.merge.tree.entries.model import ListEntry, combine_entries, warns_of_order
from cortex.code.merge.tree.entries.statements import read_statement
from cortex.code.merge.tree.entries.styles import read_style
from cortex.code.merge.tree.kinds import FUNCTIONS, IMPORTS, parse_kinds
from cortex.code.merge.tree.names import read_name, unwrap_declaration
from cortex.code.merge.tree.nodes import MergeNode
from cortex.code.merge.tree.records import is_in_rails_enum

_STATEMENT_LISTS = parse_kinds("""
    module program source_file translation_unit compilation_unit block statement_block statement_list compound_statement
    constructor_body body_statement lambda_literal preproc_ifdef
""")
_ARRAYS = parse_kinds("""
    list tuple array literal_value array_expression array_creation_expression array_initializer initializer_list
    element_value_array_initializer initializer_expression collection_expression block_sequence flow_sequence
    string_array symbol_array token_tree
""")
_ARGUMENT_LISTS = parse_kinds("argument_list arguments value_arguments")
# Calls whose arguments are the items of a collection.
_COLLECTION = re.compile(
    rb"(\w*(?:[lL]ist|[sS]et|[mM]ap|[aA]rray)Of|(?:List|Set|Stream)\.of|Arrays\.asList|Map\.ofEntries)\b"
)
_UNORDERED_COLLECTION = re.compile(rb"Set\.of|\w*[sS]etOf|new \w*(Dictionary|HashSet)")
_INJECTED = re.compile(rb"@(Injectable|Controller|Component|Resolver)\(")
_COMMENT = re.compile(rb"(?:^\s*|\s)(?:#|//|/?\*)(.*)")
_COMMENT_BYTES_MAX = 1000
_CACHED_TITLES_MAX = 256
_NAME_FIELDS = ("name", "left", "key", "pattern", "declarator")
_REPEATED_ANNOTATION = re.compile(r"[@\[](?:click\.option|InlineData|TestCase|DataRow)\(")
_CONSTANT = re.compile(r"(?:#\s*define\s+(\w+)(?:\([^)]*\))?|(\w+)[^=\n]*=)\s*(.*)", re.DOTALL)


def read_entry(node: MergeNode, start: int | None = None) -> ListEntry | None:
    """Return the entry that a node is, or None if the effect of its position is unknown.

    `start` is where the entry begins if it consists of several tokens of a macro, the last of which is `node`.
    """
    parent = node.parent
    text = node.source[node.start if start is None else start : node.end].decode(errors="replace")
    if parent is None or _has_order_warning(node, parent):
        return None
    if node.is_comment:
        return ListEntry("")
    if node.kind in CASES:
        return read_case(node)
    if node.language == "css":
        return read_style(text)
    reader = _READERS_BY_KIND.get(node.kind) or _READERS_BY_PARENT.get(parent.kind)
    return reader(text, node, parent) if reader else None


def _has_order_warning(node: MergeNode, parent: MergeNode) -> bool:
    """Check the comments above and beside a node, and those at the start of its list."""
    for offset in {node.start, parent.start} - {0}:
        line_start = node.source.rfind(b"\n", 0, offset) + 1
        line_end = node.source.find(b"\n", offset)
        above = node.source[max(0, line_start - _COMMENT_BYTES_MAX) : line_start].splitlines()
        lines = [*takewhile(_COMMENT.match, reversed(above)), node.source[line_start:line_end]]
        if any(warns_of_order(each.decode(errors="replace")) for line in lines for each in _COMMENT.findall(line)):
            return True
    return False


def _read_code(text: str, node: MergeNode, parent: MergeNode) -> ListEntry | None:
    if node.kind in FUNCTIONS and (name := read_name(node)) and not text.startswith("TEST"):
        return ListEntry(f"function {name.decode()}", writes=frozenset({(name.decode(),)}))
    if node.kind == "block" and node.language == "go":
        return _read_route_group(node)
    if node.kind == "if_statement":
        return read_dispatch(node, parent)
    if node.language == "shell":
        is_plain = node.kind in {"variable_assignment", "declaration_command"} and not re.search(r"\$\(|`", text)
        return read_statement(text.replace("$", " "), "shell") if is_plain else None
    if node.kind in IMPORTS:
        names = re.findall(r"(\w+)\s*(?:[,)]|$)", text) if node.language == "python" else []
        return ListEntry("", writes=frozenset((name,) for name in names)) if names else None
    if any(each.source.startswith(b"test.describe.serial", each.start) for each in node.list_ancestors()):
        return None
    entry = read_statement(text, node.language)
    return entry and _add_property_reads(entry, node.source)


def _read_route_group(block: MergeNode) -> ListEntry | None:
    """Read braces that only group the routes of one new router."""
    inner = [read_entry(each) for statements in block.children for each in statements.children if each.is_code]
    known = [entry for entry in inner if entry and entry.receiver]
    receivers = {entry.receiver for entry in known}
    if len(known) != len(inner) or len(receivers) != 1:
        return None
    return combine_entries("", known)._replace(receiver=receivers.pop(), needs_own_receiver=True)


def _add_property_reads(entry: ListEntry, source: bytes) -> ListEntry:
    """Let an entry read the whole object if it reads a property, which may be computed from any attribute."""
    members = (path for path in entry.reads if len(path) > 1 and path[0] in {"self", "this"})
    owners = {path[:1] for path in members if any(f"{word} {path[1]}(".encode() in source for word in ("def", "get"))}
    return entry._replace(reads=entry.reads | owners)


def _read_child_element(text: str, _node: MergeNode, parent: MergeNode) -> ListEntry | None:
    return None if parent.text.startswith(b"<ol") else read_markup(text)


def _read_alternative(text: str, _node: MergeNode, parent: MergeNode) -> ListEntry | None:
    owner = parent.parent if parent.kind == "type_parameter" and parent.parent else parent
    return ListEntry(normalize(text)) if re.match(rb"(\w+\.)?(Literal|Union)\[", owner.text) else None


def _read_argument(text: str, node: MergeNode, arguments: MergeNode) -> ListEntry | None:
    call = arguments.parent or arguments
    if call.read_field("method") == b"permit":
        return ListEntry(normalize(text))
    return _read_array_item(text, node, arguments) if _COLLECTION.match(call.text) else None


def read_title(node: MergeNode) -> bytes | None:
    """Return what identifies a statement that is a test or a route, whatever its body is."""
    is_statement = node.parent is not None and node.parent.kind in _STATEMENT_LISTS
    return _read_title(node.text, node.language) if is_statement else None


@lru_cache(maxsize=_CACHED_TITLES_MAX)  # A merge with conflicts matches the same lists many times.
def _read_title(text: bytes, language: str) -> bytes | None:
    entry = read_statement(text.decode(errors="replace"), language)
    return entry.name.encode() if entry and entry.name.startswith(("test ", "route ")) else None


def read_declaration(node: MergeNode) -> ListEntry:
    """Return the entry for a declaration that is known to be free to move."""
    text = node.text.decode(errors="replace")
    name = (read_name(node) or b"").decode(errors="replace")
    if unwrap_declaration(node) is node and (entry := read_entry(node)) and not entry.needs_own_receiver:
        return entry
    value = text.partition("=")[2] if re.match(r"[^({\n]*=", text) else ""
    entry = read_value("", value, node.language)
    return entry._replace(writes=entry.writes | ({(name,)} if name else set()))


def _read_constant(text: str, node: MergeNode, parent: MergeNode) -> ListEntry | None:
    """Read a macro or a Go constant. With `iota` or an omitted value, a constant depends on its position."""
    constant = _CONSTANT.fullmatch(text.strip())
    siblings = parent.children if node.kind == "const_spec" else []
    if any(b"iota" in each.text or b"=" not in each.text for each in siblings if each.kind == "const_spec"):
        return None
    if constant is None or not constant[3]:  # A macro without a value configures the headers below it.
        return None
    name = constant[1] or constant[2]
    value = re.split(r"\s*/[/*]", constant[3])[0]
    entry = read_value(f"constant {name}", value, node.language)
    return ListEntry(
        entry.name, frozenset({f"value {normalize(value)}"}), frozenset({(name,)}), entry.reads | entry.writes
    )


def _read_annotation(text: str, node: MergeNode, _parent: MergeNode) -> ListEntry | None:
    language = node.language
    if not _REPEATED_ANNOTATION.match(text):
        return None
    return read_statement(text[1:], language) if text[0] == "@" else read_item(text[1:-1], ["cases"], language)


def _read_parameter(text: str, node: MergeNode, parameters: MergeNode) -> ListEntry | None:
    """Read a parameter that no caller passes by position: one that is keyword-only, or that a framework injects."""
    name = re.search(r"(\w+)\??\s*(?:[:=]|$)", text)
    if node.language == "python":
        is_free = any(each.text.startswith(b"*") for each in parameters.children if each.start < node.start)
    else:
        owners = islice(parameters.list_ancestors(), 4)
        is_free = bool(node.find_child("accessibility_modifier")) and any(_INJECTED.match(each.text) for each in owners)
    return ListEntry(f"parameter {name[1]}") if name and is_free and not text.startswith("*") else None


def _read_array_item(text: str, node: MergeNode, array: MergeNode) -> ListEntry | None:
    if array.kind == "initializer_expression" and node.kind == "assignment_expression" and text[0] != "[":
        return read_statement(text, node.language)
    if is_in_rails_enum(array):  # The position of an item is the number that is stored.
        return None
    owners = list(array.list_ancestors())
    # The items of an inner array are the fields of a row, and their position matters.
    nearest = next((each for each in owners if each.kind in _ARRAYS or _read_label(each)), None)
    if nearest and nearest.kind in _ARRAYS:
        return None
    names = list(filter(None, map(_read_label, owners)))
    if array.parent and _UNORDERED_COLLECTION.match(array.parent.text):
        names = ["known"]
    elif node.language == "go" and _is_go_test_table(array, names):
        names = ["tests"]
    return read_item(text, names, node.language)


def _is_go_test_table(array: MergeNode, names: list[str]) -> bool:
    has_own_type = array.parent is not None and array.parent.text.startswith(b"[]struct")
    return has_own_type and any(name.startswith(("Test", "Benchmark")) for name in names)


def _read_label(node: MergeNode) -> str:
    if node.kind in _ARGUMENT_LISTS and node.parent:
        call = parse_call(node.parent.text.decode(errors="replace").removeprefix("new "))
        if call is None or call.name in {"freeze", "tuple"} or _COLLECTION.match(node.parent.text):
            return ""
        return "known" if call.name in {"Set", "set", "frozenset"} else call.name
    if node.kind == "macro_invocation":
        return node.read_field("macro").decode().rpartition(":")[2].removeprefix("vec")
    if node.kind in {"method_invocation", "call"}:
        return ""
    if node.kind in {"pair", "table", "array_element_initializer", "property_declaration", "property_element"}:
        name = read_name(node) or b""
    else:
        name = node.read_field(*_NAME_FIELDS)
    return re.sub(r"\[\w*\]$", "", name.decode(errors="replace"))


_Reader = Callable[[str, MergeNode, MergeNode], ListEntry | None]
_READERS_BY_KIND: dict[str, _Reader] = {
    **dict.fromkeys(("preproc_def", "preproc_function_def", "const_spec"), _read_constant),
    **dict.fromkeys(("decorator", "attribute_list"), _read_annotation),
}
_READERS_BY_PARENT: dict[str, _Reader] = {
    **dict.fromkeys(_STATEMENT_LISTS, _read_code),
    **dict.fromkeys(_ARRAYS, _read_array_item),
    **dict.fromkeys(_ARGUMENT_LISTS, _read_argument),
    **dict.fromkeys(("jsx_element", "element"), _read_child_element),
    **dict.fromkeys(("parameters", "formal_parameters"), _read_parameter),
    **dict.fromkeys(("subscript", "type_parameter"), _read_alternative),
}
