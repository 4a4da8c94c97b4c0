"""Naming declarations, imports and keys, so that they can be recognised in another version of the file."""

import re
from collections.abc import Callable

from cortex.code.merge.tokens import strip_layout
from cortex.code.merge.tree import kinds
from cortex.code.merge.tree.nodes import MergeNode

_IDENTIFIERS = kinds.parse_kinds("""
    identifier field_identifier type_identifier variable_name property_identifier simple_identifier
    shorthand_property_identifier shorthand_property_identifier_pattern shorthand_field_identifier
""")
_VARIABLE_DECLARATIONS = kinds.parse_kinds("""
    lexical_declaration variable_declaration var_declaration const_declaration type_declaration declaration
    field_declaration public_field_definition property_declaration property_element event_field_declaration
""")
_DECLARATORS = kinds.parse_kinds("""
    variable_declarator var_spec const_spec type_spec type_alias variable_declaration property_element const_element
""")
_NAMED_BY_FIRST_CHILD = kinds.parse_kinds("variable_declaration property_element const_element")
_NAMED_BY_IDENTIFIER = ("enum_entry", "shorthand_field_initializer")
_NAMED_BY_TEXT = ("qualified_identifier", "template_function", "destructor_name", "operator_name")


def read_name(node: MergeNode | None) -> bytes | None:
    if node is None or node.is_comment:
        return None
    if node.kind == "string":
        return _name_requirement(node)
    reader = _READERS.get(node.kind, _name_by_field) if node.children else _name_by_field
    name = reader(node)
    return None if name == b"_" and node.language in {"go", "rust"} else name


def unwrap_declaration(node: MergeNode) -> MergeNode:
    is_wrapper = node.kind in {"decorated_definition", "export_statement"}
    return (node.find_field("definition", "declaration") if is_wrapper else None) or node


def is_keyword_argument(node: MergeNode) -> bool:
    return node.kind in {"keyword_argument", "pair", "argument", "value_argument"} and read_name(node) is not None


def is_prototype(node: MergeNode) -> bool:
    inner = node.find_child("function_declarator") or node.find_field("declarator")
    return inner is not None and (inner.kind == "function_declarator" or is_prototype(inner))


def read_scalar(entry: MergeNode) -> bytes | None:
    """Return the value of a key or Python assignment if it is a scalar, such as a number or a string."""
    if entry.kind not in kinds.KEYED_ENTRIES and entry.kind != "assignment" and not is_keyword_argument(entry):
        return None
    value = next(child for child in reversed(entry.children) if not child.is_comment)
    return None if value.kind == "block_node" or re.search(rb"[\n(\[{]", value.text) else value.text


def read_overload(node: MergeNode) -> bytes:
    """Return the parameter types that distinguish overloads, in the languages that have them."""
    if node.kind == "template_declaration":
        return read_overload(node.children[-1]) + strip_layout(node.read_field("parameters"))
    if node.language in kinds.SCRIPT_LANGUAGES and node.kind == "function_declaration":
        return b""  # Overloaded signatures share one implementation.
    is_constructor = node.kind == "declaration" and not node.find_field("type")
    if node.language not in kinds.LANGUAGES_WITH_OVERLOADS or not (node.kind in kinds.OVERLOADABLE or is_constructor):
        return b""
    if node.language == "java" and node.kind == "field_declaration":
        return b""  # A method may have the name of a field.
    if (declarator := node.find_field("declarator")) and declarator.find_child("parenthesized_declarator"):
        return b""  # A pointer to a function is a field.
    return b"(" + _read_parameter_types(node) + b")"


def _read_parameter_types(node: MergeNode) -> bytes:
    if parameters := node.find_field("parameters") or node.find_child("function_value_parameters"):
        types = [strip_layout(_read_type(child)) for child in parameters.children if child.is_code]
        return b",".join(types + [child.text for child in node.children if child.kind == "type_qualifier"])
    declarator = node.find_field("declarator") or node.find_child("function_declarator")
    return _read_parameter_types(declarator) if declarator else b""


def _read_type(parameter: MergeNode) -> bytes:
    if parameter.language == "kotlin":  # Kotlin's grammar has no fields here, and default values are siblings.
        return parameter.text.partition(b":")[2]
    pointers = re.sub(rb"[^*&]", b"", parameter.read_field("declarator")) if parameter.language == "cpp" else b""
    return parameter.read_field("type") + pointers or parameter.text


def _name_by_field(node: MergeNode) -> bytes | None:
    if name := node.find_field("name"):
        return None if name.kind in {"object_pattern", "array_pattern"} else strip_layout(name.text)
    if inner := node.find_field("declarator", "declaration"):
        return read_name(inner) or (None if inner.children else inner.text)
    if node.kind in _IDENTIFIERS:
        return node.text
    return node.children[0].text if node.kind in _NAMED_BY_FIRST_CHILD and node.children else None


def _name_variable(node: MergeNode) -> bytes | None:
    if name := node.read_field("name"):
        return name
    declarators = [child for child in node.children if child.kind in _DECLARATORS or child.field == "declarator"]
    if len(declarators) == 1:
        return read_name(declarators[0]) or strip_layout(declarators[0].text)
    return None if declarators else _name_by_field(node)


def _name_import(node: MergeNode) -> bytes | None:
    """Name an import of several names by its source module, so that the lists of names are merged."""
    if (source := node.read_field("source")) and (clause := node.find_child("import_clause")):
        namespace = b" *" if clause.find_child("namespace_import") else b""
        return b"import " + source + namespace + (b" type" if node.find_child("type") else b"")
    if node.kind == "import_from_statement" and not node.find_child("wildcard_import"):
        return b"from " + node.read_field("module_name")
    if node.find_child("scoped_use_list") or node.find_child("namespace_use_group"):
        return strip_layout(node.text.partition(b"{")[0])
    if node.kind == "using_directive":
        return node.read_field("name") or None  # Only an alias has a name.
    if node.kind == "import_spec":
        return strip_layout(node.text)
    return b"import (" if node.find_child("import_spec_list") else None


def _name_function(node: MergeNode) -> bytes | None:
    """Return a function's name, including the receiver of a Kotlin extension or a Ruby class method."""
    name = node.find_field("name")
    dot = node.find_child(".")
    if name and dot:
        return node.children[node.children.index(dot) - 1].text + b"." + name.text
    return _name_by_field(node)


def _name_requirement(string: MergeNode) -> bytes | None:
    """Name a dependency in pyproject.toml by its package and its environment marker."""
    pair = string.parent and string.parent.parent
    if string.language != "toml" or not pair or pair.children[0].text in {b"keywords", b"classifiers", b"dynamic"}:
        return None
    requirement = re.fullmatch(rb".([\w.-]+(?:\[.*?\])?)[^;]*(;.*)?.", string.text)
    return b"".join(requirement.groups(b"")).lower() if requirement else None


def _name_attribute(node: MergeNode) -> bytes:
    name = node.children[0].text
    return name.lower() if node.language == "html" else name


def _name_export(node: MergeNode) -> bytes | None:
    return b"default" if node.find_child("default") else read_name(node.find_field("declaration"))


def _name_implementation(node: MergeNode) -> bytes:
    return b"impl " + strip_layout(node.read_field("trait") + b" for " + node.read_field("type"))


def _name_method(node: MergeNode) -> bytes | None:
    if node.language != "go":
        return _name_by_field(node)
    receiver_type = re.sub(rb"^\(\s*\w+\s+", b"", node.read_field("receiver")).strip(b"(*) ")
    return strip_layout(receiver_type) + b"." + node.read_field("name")


def _name_assignment(statement: MergeNode) -> bytes | None:
    expressions = [child for child in statement.children if child.raw.is_named]
    if len(expressions) != 1:
        return None
    kind = expressions[0].kind
    target = expressions[0].read_field("left")
    if kind == "assignment_expression" and statement.language in kinds.SCRIPT_LANGUAGES:
        return target
    return target if kind == "assignment" and re.fullmatch(rb"[\w\x80-\xff]+", target) else None


def _name_entry(node: MergeNode) -> bytes:
    key = node.read_field("key", "name", "designator", "field") or node.children[0].text
    if node.language == "ruby":  # `:a => 1` and `a: 1` have the same key.
        key = key.removeprefix(b":")
    return _normalize_toml_key(key) if node.language == "toml" else key.strip(b"\"'")


def _normalize_toml_key(key: bytes) -> bytes:
    return strip_layout(key).translate(None, b"\"'")


_READERS: dict[str, Callable[[MergeNode], bytes | None]] = {
    **dict.fromkeys(_VARIABLE_DECLARATIONS, _name_variable),
    **dict.fromkeys(kinds.IMPORTS, _name_import),
    **dict.fromkeys(kinds.KEYED_ENTRIES, _name_entry),
    **dict.fromkeys(("attribute", "jsx_attribute"), _name_attribute),
    **dict.fromkeys(("function_declaration", "singleton_method"), _name_function),
    **dict.fromkeys(("reference_declarator", "template_declaration"), lambda node: read_name(node.children[-1])),
    "array_element_initializer": lambda node: _name_entry(node) if node.find_child("=>") else None,
    "assignment": lambda node: node.children[0].text if node.children[0].kind == "constant" else None,
    **dict.fromkeys(_NAMED_BY_TEXT, lambda node: node.text),
    **dict.fromkeys(_NAMED_BY_IDENTIFIER, lambda node: read_name(node.find_child("identifier"))),
    "conversion_operator_declaration": lambda node: b"operator " + node.read_field("type"),
    "decorated_definition": lambda node: read_name(node.find_field("definition")),
    "export_statement": _name_export,
    "expression_statement": _name_assignment,
    "field_definition": lambda node: node.read_field("property"),
    "impl_item": _name_implementation,
    "index_signature": lambda node: b"[" + node.read_field("index_type") + b"]",
    "indexer_declaration": lambda _node: b"this",
    "method_declaration": _name_method,
    "operator_cast": lambda node: b"operator " + node.read_field("type"),
    "operator_declaration": lambda node: b"operator " + node.read_field("operator"),
    "parenthesized_declarator": lambda node: read_name(node.children[1]),
    "secondary_constructor": lambda _node: b"constructor",
    "table": lambda node: b"[" + _normalize_toml_key(node.children[1].text) + b"]",
    "type_alias": lambda node: node.read_field("name", "type"),
    "value_argument": lambda node: node.children[0].text if node.find_child("=") else None,
}
