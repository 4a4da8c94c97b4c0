"""Declarations that other code in their scope contradicts, so that the file parses and does not compile."""

import re
from collections import Counter
from collections.abc import Iterator

from cortex.merge.gates.references import is_binding
from cortex.merge.tree.kinds import SCRIPT_LANGUAGES
from cortex.merge.tree.names import read_name, unwrap_declaration
from cortex.merge.tree.nodes import MergeNode

_ASSIGNMENTS = ("assignment_expression", "augmented_assignment_expression", "update_expression")


def list_assigned_constants(scope: MergeNode) -> Iterator[bytes]:
    """The target of each assignment to a JavaScript `const` of this scope, unless the name is declared again inside."""
    declarations = map(unwrap_declaration, scope.children) if scope.language in SCRIPT_LANGUAGES else ()
    constants = {read_name(node) for node in declarations if node.read_field("kind") == b"const"}
    assigned, declared, pending = [], Counter[bytes](), [scope] if constants else []
    while pending:
        node = pending.pop()
        pending += node.children
        if node.children or node.parent is None or node.text not in constants:
            continue
        if node.parent.kind in _ASSIGNMENTS and node.field != "right":
            assigned.append(node.text)
        elif is_binding(node.raw):
            declared[node.text] += 1
    return (name for name in assigned if declared[name] == 1)


def list_twice_implemented(module: MergeNode) -> Iterator[bytes]:
    """The Rust traits that a type of this module derives and also implements."""
    derived, implemented, traits = set[tuple[bytes, bytes]](), [], []
    for item in module.children if module.language == "rust" else ():
        if item.text.startswith(b"#[derive("):
            traits += re.findall(rb"(\w+)\s*[,)]", item.text)
        elif item.kind == "impl_item":
            implemented.append((item.read_field("type"), item.read_field("trait").rpartition(b"::")[2]))
        elif item.is_code and item.kind != "attribute_item":
            derived.update((item.read_field("name"), trait) for trait in traits)
            traits = []
    return (trait for name, trait in implemented if (name, trait) in derived)
