"""Detection of declarations that contradict other code in their scope, so that a file parses but cannot compile."""

import re
from collections import Counter
from collections.abc import Iterator

from cortex.code.merge.gates.references import is_binding
from cortex.code.merge.tree.kinds import SCRIPT_LANGUAGES, parse_kinds
from cortex.code.merge.tree.names import is_prototype, read_name, unwrap_declaration
from cortex.code.merge.tree.nodes import MergeNode

_ASSIGNMENTS = ("assignment_expression", "augmented_assignment_expression", "update_expression")
_PATTERNS = ("array_pattern", "object_pattern", "pair_pattern", "rest_pattern")
# Pairs of modifiers that cannot be combined in Java, Kotlin and C#.
_EXCLUSIVE_MODIFIERS = (
    *((b"abstract", word) for word in (b"final", b"default", b"native", b"synchronized", b"data", b"inline")),
    *((b"final", word) for word in (b"volatile", b"open", b"sealed", b"default")),
    *((b"static", word) for word in (b"default", b"virtual", b"override", b"const")),
    *((b"readonly", word) for word in (b"const", b"volatile")),
    (b"open", b"data"),
)
# The node kinds of fields and methods in TypeScript, C# and C++.
_FIELDS = parse_kinds("""
    property_signature public_field_definition field_declaration property_declaration event_field_declaration
""")
_METHODS = parse_kinds("method_signature method_definition method_declaration function_definition")


def list_assigned_constants(scope: MergeNode) -> Iterator[bytes]:
    """Yield this scope's JavaScript constants that are reassigned. Skip names redeclared in an inner scope."""
    declarations = map(unwrap_declaration, scope.children) if scope.language in SCRIPT_LANGUAGES else ()
    constants = {read_name(node) for node in declarations if node.read_field("kind") == b"const"}
    assigned = []
    declared = Counter[bytes]()
    pending = [scope] if constants else []
    while pending:
        node = pending.pop()
        pending += node.children
        if node.children or node.parent is None or node.text not in constants:
            continue
        if _is_assigned(node):
            assigned.append(node.text)
        elif is_binding(node.raw):
            declared[node.text] += 1
    return (name for name in assigned if declared[name] == 1)


def _is_assigned(node: MergeNode) -> bool:
    while node.parent and node.parent.kind in _PATTERNS and node.field != "key":
        node = node.parent
    return node.parent is not None and node.parent.kind in _ASSIGNMENTS and node.field != "right"


def list_exclusive_modifiers(node: MergeNode) -> Iterator[tuple[bytes, bytes]]:
    words = {child.text for child in node.children if node.kind == "modifiers" or child.kind == "modifier"}
    return (pair for pair in _EXCLUSIVE_MODIFIERS if words.issuperset(pair))


def list_fields_named_like_methods(body: MergeNode) -> list[bytes]:
    """Return the names used for both a field and a method, in languages in which the two share a namespace."""
    fields = set[bytes]()
    methods = set[bytes]()
    for member in body.children if body.language in {"typescript", "tsx", "csharp", "cpp"} else ():
        if member.kind in _FIELDS | _METHODS and (name := read_name(member)):
            is_method = member.kind in _METHODS or is_prototype(member)
            (methods if is_method else fields).add(name)
    return sorted(fields & methods)


def list_twice_implemented(module: MergeNode) -> Iterator[bytes]:
    """Yield the Rust traits that a type in this module both derives and implements."""
    derived = set[tuple[bytes, bytes]]()
    implemented = []
    traits = []
    for item in module.children if module.language == "rust" else ():
        if item.text.startswith(b"#[derive("):
            traits += re.findall(rb"(\w+)\s*[,)]", item.text)
        elif item.kind == "impl_item":
            implemented.append((item.read_field("type"), item.read_field("trait").rpartition(b"::")[2]))
        elif item.is_code and item.kind != "attribute_item":
            derived.update((item.read_field("name"), trait) for trait in traits)
            traits = []
    return (trait for name, trait in implemented if (name, trait) in derived)
