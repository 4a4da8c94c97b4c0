"""The imports at the top level of a file, and the names that they bind."""

import re
from collections.abc import Callable, Iterator

from cortex.code.merge.tokens import strip_layout
from cortex.code.merge.tree.kinds import IMPORTS, SCRIPT_LANGUAGES
from cortex.code.merge.tree.nodes import MergeNode

# Pairs of an imported name and its target.
_Bindings = Iterator[tuple[bytes, bytes]]


def list_imports(node: MergeNode) -> Iterator[MergeNode]:
    for child in node.children:
        if child.language == "go" and child.kind in {"import_declaration", "import_spec_list"}:
            yield from list_imports(child)
        elif child.kind in IMPORTS:
            yield child


def map_imported_names(root: MergeNode) -> dict[bytes, set[bytes]]:
    targets: dict[bytes, set[bytes]] = {}
    if read_bindings := _READERS.get(root.language):
        for node in list_imports(root):
            for name, target in read_bindings(node):
                targets.setdefault(name, set()).add(target)
    return {name: bound for name, bound in targets.items() if name not in {b"_", b".", b"*", b"self"}}


def _read_python(node: MergeNode) -> _Bindings:
    module = node.read_field("module_name")
    for child in node.children:
        if child.field == "name":
            yield child.read_field("alias") or child.text, module + b" " + (child.read_field("name") or child.text)


def _read_script(node: MergeNode) -> _Bindings:
    source = node.read_field("source")
    pending = [child for child in node.children if child.kind == "import_clause"]
    while pending:
        part = pending.pop()
        if part.kind == "import_specifier":
            yield part.read_field("alias", "name"), source + part.read_field("name")
        elif part.kind == "identifier":
            yield part.text, source + b"default"
        else:
            pending += part.children


def _read_go(node: MergeNode) -> _Bindings:
    path = node.read_field("path").strip(b'"')
    yield node.read_field("name") or re.sub(rb"/v([2-9]|\d\d)$", b"", path).rpartition(b"/")[2], path


def _read_path(node: MergeNode) -> _Bindings:
    yield re.split(rb"[.:\\\s]", node.text.rstrip(b"; "))[-1], strip_layout(node.text)


def _read_php(node: MergeNode) -> _Bindings:
    for child in node.children:
        if child.kind == "namespace_use_clause":
            yield from _read_path(child)
        elif child.kind == "namespace_use_group":
            prefix = strip_layout(node.text.partition(b"{")[0])
            yield from ((name, prefix + target) for name, target in _read_php(child))


def _read_rust(node: MergeNode, prefix: bytes = b"") -> _Bindings:
    if inner := node.find_field("argument", "list"):
        yield from _read_rust(inner, prefix + node.read_field("path") + b" ")
    elif node.kind == "use_list":
        yield from (binding for child in node.children if child.is_code for binding in _read_rust(child, prefix))
    else:
        yield from ((name, prefix + target) for name, target in _read_path(node))


_READERS: dict[str, Callable[[MergeNode], _Bindings]] = {
    **dict.fromkeys(SCRIPT_LANGUAGES, _read_script),
    "python": _read_python,
    "go": _read_go,
    "java": _read_path,
    "kotlin": _read_path,
    "php": _read_php,
    "rust": _read_rust,
}
