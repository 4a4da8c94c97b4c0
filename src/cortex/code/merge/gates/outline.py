"""The declarations of a file with their literals and decorators. The bodies of functions are left out."""

import re
from collections import defaultdict
from typing import NamedTuple

from cortex.code.merge.tree import kinds
from cortex.code.merge.tree.names import read_name
from cortex.code.merge.tree.nodes import MergeNode

NamePath = tuple[bytes, ...]

_LITERAL = re.compile(
    r"string(?!_array)|char(acter)?_literal|rune_literal|integer|int_literal|number|float|symbol$|preproc_arg"
    r"|quote_scalar"
)
_SHIFT = re.compile(rb"\(?\s*1[uUlL]*\s*<<\s*(\d\d?)\s*\)?")
_DECORATORS = kinds.parse_kinds("decorator annotation marker_annotation attribute_item")
_FUNCTIONS = kinds.FUNCTIONS | kinds.FUNCTION_VALUES | {"lambda", "func_literal", "lambda_expression"}
_BODIES = kinds.parse_kinds("function_body block compound_statement formal_parameters parameters parameter_list")
_NOT_DECLARATIONS = kinds.parse_kinds("keyword_argument method_invocation argument value_argument generic_type")
_TYPES = kinds.parse_kinds("type literal_type array_type")


class Occurrence(NamedTuple):
    """A literal or decorator, and the qualified name of the declaration that has it."""

    owner: NamePath
    node: MergeNode


class Outline:
    """The outline of one version of a file. `declarations` maps qualified names to their nodes, outermost first."""

    def __init__(self, root: MergeNode) -> None:
        self.root = root
        self.declarations: defaultdict[NamePath, list[MergeNode]] = defaultdict(list)
        self.literals: list[Occurrence] = []
        self.decorators: list[Occurrence] = []
        self._visit(root, ())

    def find_scope(self, path: NamePath) -> NamePath:
        """Return the longest prefix of a qualified name that is declared in this version."""
        while path and path not in self.declarations:
            path = path[:-1]
        return path

    def _visit(self, parent: MergeNode, path: NamePath) -> None:
        for place, node in enumerate(parent.children):
            is_body = parent.kind in _FUNCTIONS and (node.field == "body" or node.kind in _BODIES)
            if (
                not (node.is_code or _is_decorator(node))
                or is_body
                or node.kind in kinds.IMPORTS | _TYPES
                or node.field == "key"
            ):
                continue
            if _is_decorator(node):
                # In Rust and TypeScript a decorator is a sibling of its declaration, and so is a comment.
                is_sibling = node.kind == "attribute_item" or node.is_comment or parent.kind == "class_body"
                following = (each for each in parent.children[place:] if each.is_code and not _is_decorator(each))
                name = read_name(next(following, None)) if is_sibling else None
                self.decorators.append(Occurrence((*path, name) if name else path, node))
            elif _is_literal(node):
                if parent.kind != "expression_statement":  # a docstring
                    self.literals.append(Occurrence(path, node))
            elif node.children:
                name = None if node.kind in _NOT_DECLARATIONS else read_name(node)
                inner = (*path, name) if name and path[-1:] != (name,) else path
                if name:
                    self.declarations[inner].append(node)
                self._visit(node, inner)


def read_literal(node: MergeNode) -> bytes:
    text = node.text.strip()
    if shift := _SHIFT.fullmatch(text):
        return str(1 << int(shift[1])).encode()
    try:
        return str(int(re.sub(rb"[uUlL]+$", b"", text), 0)).encode()
    except ValueError:
        return re.sub(rb"^[a-zA-Z@]{0,2}[\"'`]+|[\"'`]+$", b"", text)


def _is_literal(node: MergeNode) -> bool:
    if node.kind in {"binary_expression", "binary_operator", "binary"}:
        return _SHIFT.fullmatch(node.text) is not None
    return _LITERAL.search(node.kind) is not None and not node.kind.endswith("_type")


def _is_decorator(node: MergeNode) -> bool:
    if node.is_comment:
        return node.language == "php" and b"@Route(" in node.text
    return node.kind in _DECORATORS or (node.kind == "attribute" and node.language in {"csharp", "php"})
