"""Tables of the nodes that are lists in each language, and of whether their order matters."""

from collections.abc import Callable
from typing import Literal, NamedTuple

from cortex.code.merge.tree.kinds import parse_kinds
from cortex.code.merge.tree.names import read_name
from cortex.code.merge.tree.nodes import MergeNode


class ListRule(NamedTuple):
    """The merge mode and separator of a list.

    In `set` and `modifiers` mode, order never matters. In `declarations` mode, only declarations may be reordered. In
    `keywords` mode, only keyword arguments may.
    """

    mode: Literal["set", "modifiers", "declarations", "keywords", "ordered"]
    separator: bytes = b""


_MEMBERS = ListRule("set")
_COMMA_SET = ListRule("set", b",")
_ALTERNATIVES = ListRule("set", b"|")
_MODIFIERS = ListRule("modifiers")
_DECLARATIONS = ListRule("declarations")
_ARGUMENTS = ListRule("keywords", b",")
_STATEMENTS = ListRule("ordered")
_COMMA_LIST = ListRule("ordered", b",")

_OWNERS_OF_DECLARATIONS = parse_kinds(
    "class_definition class singleton_class module internal_module namespace_definition"
)
_TOML_SETS = {
    b"project": b"keywords classifiers dependencies authors maintainers optional-dependencies dynamic".split(),
    b"build-system": [b"requires"],
}
_TOML_TABLES_OF_SETS = (b"project.optional-dependencies", b"dependency-groups")


def _choose_for_body(node: MergeNode) -> ListRule:
    owner = node.parent or node
    has_members = owner.kind in _OWNERS_OF_DECLARATIONS
    return _DECLARATIONS if has_members or owner.read_field("condition").endswith(b"TYPE_CHECKING") else _STATEMENTS


def _choose_for_conditional(node: MergeNode) -> ListRule | None:
    is_guard = node.parent and node.parent.parent is None and node.find_child("#ifndef")
    return _DECLARATIONS if is_guard and not node.find_field("alternative") else None


def _choose_for_literal(node: MergeNode) -> ListRule:
    """Treat an object or initializer as a set only if each entry has a key."""
    entries = (child for child in node.children if child.is_code)
    has_keys = all(entry.kind != "identifier" and read_name(entry) is not None for entry in entries)
    return _COMMA_SET if has_keys else _COMMA_LIST


def _choose_for_python_list(node: MergeNode) -> ListRule:
    is_exports = node.parent and node.parent.kind == "assignment" and node.parent.read_field("left") == b"__all__"
    return _COMMA_SET if is_exports else _COMMA_LIST


def _choose_for_ruby_arguments(node: MergeNode) -> ListRule:
    """Treat arguments as ordered if they include `**options`, since later keys override earlier ones."""
    return _COMMA_LIST if node.find_child("hash_splat_argument") else _ARGUMENTS


def _choose_for_kotlin_supertypes(node: MergeNode) -> ListRule | None:
    """Skip `class A : B by b { }`, because the grammar parses its class body as part of the last supertype."""
    return None if node.text.endswith(b"}") else _COMMA_SET


def _choose_for_token_tree(node: MergeNode) -> ListRule | None:
    is_derive = node.parent and node.parent.kind == "attribute" and node.parent.children[0].text == b"derive"
    return _COMMA_SET if is_derive else None


def _choose_for_toml_array(node: MergeNode) -> ListRule:
    key = b""
    for ancestor in node.list_ancestors():
        if ancestor.kind == "pair":
            key = ancestor.children[0].text
        elif ancestor.kind == "table":
            table = ancestor.children[1].text
            if table in _TOML_TABLES_OF_SETS or key in _TOML_SETS.get(table, ()):
                return _COMMA_SET
    return _COMMA_LIST


# Maps a rule to the node kinds that it applies to. A key may also be a function that chooses a rule for a node.
_Table = dict[ListRule | Callable[[MergeNode], ListRule | None], str]

_SCRIPT: _Table = {
    _DECLARATIONS: "program",
    _MEMBERS: "class_body object_type interface_body jsx_opening_element jsx_self_closing_element",
    _COMMA_SET: "object_pattern named_imports export_clause enum_body implements_clause extends_type_clause",
    _ALTERNATIVES: "union_type",
    _choose_for_literal: "object",
    _choose_for_body: "statement_block",
    _STATEMENTS: "switch_body",
    _COMMA_LIST: "arguments formal_parameters array",
}
_C: _Table = {
    _DECLARATIONS: "translation_unit field_declaration_list declaration_list",
    _choose_for_conditional: "preproc_ifdef",
    _COMMA_SET: "enumerator_list",
    _choose_for_literal: "initializer_list",
    _STATEMENTS: "compound_statement concatenated_string",
    _COMMA_LIST: "argument_list parameter_list",
}
_TABLES: dict[str, _Table] = {
    "javascript": _SCRIPT,
    "typescript": _SCRIPT,
    "tsx": _SCRIPT,
    "c": _C,
    "cpp": _C,
    "python": {
        _DECLARATIONS: "module",
        _choose_for_body: "block",
        _COMMA_SET: "import_from_statement future_import_statement set",
        _ARGUMENTS: "argument_list",
        _choose_for_literal: "dictionary",
        _choose_for_python_list: "list tuple",
        _COMMA_LIST: "parameters",
    },
    "java": {
        _DECLARATIONS: "program",
        _MEMBERS: "class_body interface_body enum_body_declarations annotation_type_body module_body",
        _MODIFIERS: "modifiers",
        _COMMA_SET: "enum_body type_list throws annotation_argument_list",
        _ALTERNATIVES: "catch_type",
        _STATEMENTS: "block constructor_body switch_block",
        _COMMA_LIST: "element_value_array_initializer argument_list formal_parameters array_initializer "
        "type_arguments type_parameters",
    },
    # `const` groups are omitted on purpose: with iota, a constant's position determines its value.
    "go": {
        _DECLARATIONS: "source_file",
        _MEMBERS: "import_spec_list field_declaration_list interface_type var_spec_list type_declaration",
        _choose_for_literal: "literal_value",
        _STATEMENTS: "block statement_list",
        _COMMA_LIST: "argument_list parameter_list",
    },
    "rust": {
        _DECLARATIONS: "source_file declaration_list",
        _COMMA_SET: "use_list field_declaration_list enum_variant_list field_initializer_list where_clause "
        "struct_pattern",
        ListRule("set", b"+"): "trait_bounds",
        _choose_for_token_tree: "token_tree",
        _STATEMENTS: "block match_block",
        _COMMA_LIST: "arguments parameters array_expression",
    },
    "csharp": {
        _DECLARATIONS: "compilation_unit declaration_list",
        _COMMA_SET: "enum_member_declaration_list base_list",
        _STATEMENTS: "block",
        _ARGUMENTS: "argument_list",
        _COMMA_LIST: "parameter_list",
    },
    "php": {
        _DECLARATIONS: "program",
        _MEMBERS: "declaration_list enum_declaration_list",
        _COMMA_SET: "class_interface_clause namespace_use_group",
        _choose_for_literal: "array_creation_expression",
        _choose_for_body: "compound_statement",
        _ARGUMENTS: "arguments",
        _COMMA_LIST: "formal_parameters",
    },
    "kotlin": {
        _DECLARATIONS: "source_file",
        _MEMBERS: "class_body",
        _MODIFIERS: "modifiers",
        _COMMA_SET: "enum_class_body",
        _choose_for_kotlin_supertypes: "delegation_specifiers",
        _STATEMENTS: "block",
        _ARGUMENTS: "value_arguments",
        _COMMA_LIST: "function_value_parameters",
    },
    "ruby": {
        _DECLARATIONS: "program",
        _choose_for_body: "body_statement",
        _choose_for_literal: "hash",
        _choose_for_ruby_arguments: "argument_list",
        _COMMA_LIST: "method_parameters array",
    },
    "json": {_COMMA_SET: "object", _COMMA_LIST: "array"},
    "yaml": {
        _MEMBERS: "block_mapping",
        _COMMA_SET: "flow_mapping",
        _STATEMENTS: "block_sequence",
        _COMMA_LIST: "flow_sequence",
    },
    "toml": {
        _MEMBERS: "document table table_array_element",
        _COMMA_SET: "inline_table",
        _choose_for_toml_array: "array",
    },
    "html": {_MEMBERS: "start_tag self_closing_tag", _STATEMENTS: "document element"},
    "css": {_STATEMENTS: "stylesheet block"},
    "shell": {_STATEMENTS: "program compound_statement do_group"},
}
_RULES = {
    (language, kind): rule
    for language, table in _TABLES.items()
    for rule, kinds in table.items()
    for kind in kinds.split()
}


def find_list_rule(node: MergeNode) -> ListRule | None:
    rule = _RULES.get((node.language, node.kind))
    return rule(node) if callable(rule) else rule
