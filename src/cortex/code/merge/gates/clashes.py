"""Checks for declarations that exclude each other, such as cases with the same label or equal enum values."""

import re
from collections import Counter
from collections.abc import Callable, Iterator
from typing import NamedTuple

from cortex.code.merge.gates.references import is_binding, map_imported_names
from cortex.code.merge.tokens import quote_code
from cortex.code.merge.tree.kinds import FUNCTIONS, KEYED_ENTRIES, SCRIPT_LANGUAGES, parse_kinds
from cortex.code.merge.tree.names import is_prototype, read_name, read_overload, unwrap_declaration
from cortex.code.merge.tree.nodes import MergeNode
from cortex.code.merge.tree.positions import read_attributes
from cortex.code.merge.tree.records import list_enum_values, list_misplaced_fields
from cortex.code.merge.versions import Three, Unmergeable

_CASES = parse_kinds("switch_case expression_case case_statement match_arm when")
_PARAMETER_LISTS = parse_kinds("formal_parameters parameter_list method_parameters")
_CLAIMS: dict[str, tuple[str, Callable[[MergeNode], bytes | None]]] = {
    **dict.fromkeys(KEYED_ENTRIES | {"array_element_initializer", "argument", "value_argument"}, ("key", read_name)),
    **dict.fromkeys(_CASES, ("case", lambda node: node.read_field("pattern", "value"))),
    "export_specifier": ("export", lambda node: node.read_field("alias", "name")),
    **dict.fromkeys(("annotation", "marker_annotation"), ("annotation", read_name)),
    "requires_module_directive": ("required module", lambda node: node.read_field("module")),
    "exports_module_directive": ("exported package", lambda node: node.read_field("package")),
    "opens_module_directive": ("opened package", lambda node: node.read_field("package")),
    "provides_module_directive": ("provided service", lambda node: node.read_field("provided")),
    # In TypeScript the decorators of different methods are siblings.
    "decorator": ("decorator", lambda node: node.text if node.language == "python" else None),
}
_SCRIPT_DEFINITIONS = parse_kinds("""
    function_declaration class_declaration lexical_declaration type_alias_declaration enum_declaration
""")
# Among definitions of these kinds, a name may appear only once in a scope.
_DEFINITIONS = {
    **dict.fromkeys(SCRIPT_LANGUAGES, _SCRIPT_DEFINITIONS),
    "rust": parse_kinds("function_item struct_item enum_item trait_item type_item const_item static_item"),
    "java": parse_kinds("class_declaration interface_declaration enum_declaration record_declaration"),
    "python": parse_kinds("function_definition class_definition"),
    "go": parse_kinds("const_spec short_var_declaration var_declaration"),
    "c": parse_kinds("function_definition"),
    "csharp": parse_kinds("local_declaration_statement"),
    "kotlin": parse_kinds("property_declaration"),
    "shell": parse_kinds("function_definition"),
}
# Names that must be unique in the whole document.
_DOCUMENT_CLAIMS = {
    "html": ("id", re.compile(rb"\sid=[\"']([\w-]+)[\"']")),
    "yaml": ("anchor", re.compile(rb"[:-] +&([\w.-]+)")),
}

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

_STRING = re.compile(rb'"(?:[^"\\]|\\.)*"')
_SHORT_FLAG = re.compile(rb"#\[(?:arg|clap)\((?:[^\]]*,)?\s*short\s*(?:=\s*'(.)'\s*)?[,)]")


class _Clash(NamedTuple):
    """`description` completes "the merged file would have". `subject` is a word from the offending lines."""

    description: str
    subject: bytes


def check_clashes(roots: Three[MergeNode], merged: MergeNode) -> None:
    """Raise Unmergeable for a clash that appears only when the two sides are combined."""
    for clash in dict.fromkeys(clash for node in _list_combined_nodes(roots, merged) for clash in _list_clashes(node)):
        base, ours, theirs, result = (_count_clash(root, clash) for root in (*roots, merged))
        if result > max(ours, theirs, ours + theirs - base):
            raise Unmergeable("duplicate", f"the merged file would have {clash.description}", clash.subject)


def _list_combined_nodes(roots: Three[MergeNode], merged: MergeNode) -> Iterator[MergeNode]:
    level = [merged]
    sides = [roots.ours, roots.theirs]
    while level:
        common = {node.text for node in level} & {node.text for node in sides}
        combined = [node for node in level if node.text not in common]
        yield from combined
        level = [child for node in combined for child in node.children]
        sides = [child for node in sides if node.text not in common for child in node.children]


def _count_clash(root: MergeNode, clash: _Clash) -> int:
    count = 0
    pending = [root]
    while pending:
        node = pending.pop()
        count += sum(other == clash for other in _list_clashes(node))
        pending += [child for child in node.children if clash.subject.lower() in child.text.lower()]
    return count


def _list_clashes(node: MergeNode) -> Iterator[_Clash]:
    claims = Counter(claim for child in node.children for claim in _list_claims(unwrap_declaration(child), node))
    if node.parent is None:
        claims.update(("name", name) for name in map_imported_names(node))
    if node.kind == "document" and node.language in _DOCUMENT_CLAIMS:
        what, pattern = _DOCUMENT_CLAIMS[node.language]
        claims.update((what, name) for name in pattern.findall(node.text))
    for (what, text), count in claims.items():
        if count > 1 and text not in {b"", b"_"}:
            yield from [_Clash(f"the {what} {quote_code(text)} twice", text.partition(b"(")[0] or text)] * (count - 1)
    owners: dict[bytes | int, bytes] = {}
    for name, value in list_enum_values(node):
        if owners.setdefault(value, name) != name:
            yield _Clash(f"{quote_code(name)} with the value of another enum member", name)
    for name in list_misplaced_fields(node):
        yield _Clash(f"the field {quote_code(name)} after a field that must follow it", name)
    yield from _list_contradictions(node)


def _list_contradictions(node: MergeNode) -> Iterator[_Clash]:
    for name in _list_assigned_constants(node):
        yield _Clash(f"an assignment to the constant {quote_code(name)}", name)
    for trait in _list_twice_implemented(node):
        yield _Clash(f"{quote_code(trait)} both derived and implemented", trait)
    if node.kind == "delegation_specifiers":
        classes = [_name_supertype(child) for child in node.children if child.find_child("constructor_invocation")]
        yield from (_Clash(f"{quote_code(name)} as a second base class", name) for name in classes[1:])
    for first, second in _list_exclusive_modifiers(node):
        yield _Clash(f"{quote_code(first)} together with {quote_code(second)}", second)
    for name in _list_fields_named_like_methods(node):
        yield _Clash(f"{quote_code(name)} as a field and as a method", name)


def _list_claims(node: MergeNode, parent: MergeNode) -> Iterator[tuple[str, bytes]]:
    """Yield the (label, text) pairs of a node that must be unique among its siblings."""
    if node.language == "rust":
        yield from _list_derived_claims(node)
    if _is_definition(node, parent):
        yield from (("name", name) for name in _list_defined_names(node))
    elif node.kind in _CLAIMS:
        what, read = _CLAIMS[node.kind]
        yield what, read(node) or b""
    elif label := node.find_child("switch_label"):
        yield "label", label.text
    elif parent.kind in {"type_list", "delegation_specifiers"} and node.is_code:
        yield "supertype", _name_supertype(node)
    elif parent.kind in _PARAMETER_LISTS:
        yield "parameter", read_name(node.find_field("pattern", "left") or node) or b""
    else:
        yield from _list_claims_by_language(node)


def _list_claims_by_language(node: MergeNode) -> Iterator[tuple[str, bytes]]:
    if node.language == "css" and node.kind == "declaration":
        yield "property", node.children[0].text
    elif node.kind == "export_statement" and (clause := node.find_child("export_clause")):
        yield from (("export", specifier.read_field("alias", "name")) for specifier in clause.children)
    elif node.language == "php" and node.kind in FUNCTIONS:
        yield "function", node.read_field("name").lower()
    elif node.language in {"c", "cpp"}:
        yield from (("enum member", name) for name in _list_unscoped_enumerators(node))
    elif node.language == "java" and (overload := read_overload(node)):
        yield "signature", node.read_field("name") + _erase_type_arguments(overload)


def _name_supertype(node: MergeNode) -> bytes:
    """Return a supertype's name without its arguments, since Java and Kotlin allow each supertype only once."""
    return re.split(rb"[<(]|\sby\s", node.text)[0]


def _list_unscoped_enumerators(declaration: MergeNode) -> Iterator[bytes]:
    """Yield the members of a plain C enum, which are names in the enclosing scope."""
    enum = declaration.find_child("enum_specifier") or declaration
    body = enum.find_child("enumerator_list")
    if body and not (enum.find_child("class") or enum.find_child("struct")):
        yield from filter(None, map(read_name, body.children))


def _is_definition(node: MergeNode, parent: MergeNode) -> bool:
    if node.language in {"c", "cpp"} and node.kind == "declaration":
        return parent.kind == "compound_statement"  # Outside a function a declaration may be repeated.
    if node.language == "python" and node.kind == "expression_statement":
        return parent.kind == "module"
    return node.kind in _DEFINITIONS.get(node.language, ())


def _list_defined_names(node: MergeNode) -> list[bytes]:
    if node.kind == "short_var_declaration":
        return [node.read_field("left")]
    if (assignment := node.find_child("assignment")) and (targets := assignment.find_child("pattern_list")):
        return [target.text for target in targets.children if target.kind == "identifier"]
    if name := read_name(node) or read_name(node.find_child("variable_declaration")):
        declarator = node.find_child("variable_declarator")
        pattern = declarator and declarator.find_field("name")
        if pattern and pattern.children:
            return [read_name(part.find_field("value", "left") or part) or b"" for part in pattern.children]
        return [name]
    return [read_name(child) or b"" for child in node.children if child.kind == "variable_declarator"]


def _erase_type_arguments(types: bytes) -> bytes:
    erased = re.sub(rb" ?<[^<>]*>", b"", types)
    return types if erased == types else _erase_type_arguments(erased)


def _list_assigned_constants(scope: MergeNode) -> Iterator[bytes]:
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


def _list_exclusive_modifiers(node: MergeNode) -> Iterator[tuple[bytes, bytes]]:
    words = {child.text for child in node.children if node.kind == "modifiers" or child.kind == "modifier"}
    return (pair for pair in _EXCLUSIVE_MODIFIERS if words.issuperset(pair))


def _list_fields_named_like_methods(body: MergeNode) -> list[bytes]:
    """Return the names used for both a field and a method, in languages in which the two share a namespace."""
    fields = set[bytes]()
    methods = set[bytes]()
    for member in body.children if body.language in {"typescript", "tsx", "csharp", "cpp"} else ():
        if member.kind in _FIELDS | _METHODS and (name := read_name(member)):
            is_method = member.kind in _METHODS or is_prototype(member)
            (methods if is_method else fields).add(name)
    return sorted(fields & methods)


def _list_twice_implemented(module: MergeNode) -> Iterator[bytes]:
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


def _list_derived_claims(item: MergeNode) -> Iterator[tuple[str, bytes]]:
    """Yield the conversions of an enum or a `From` implementation, and the short flag of a clap option."""
    if item.kind == "field_declaration":
        if flag := _SHORT_FLAG.search(_STRING.sub(b"", read_attributes(item))):
            yield "short flag", flag[1] or item.read_field("name")[:1]
    elif item.kind == "impl_item":
        if source := re.fullmatch(rb"From<(.*)>", item.read_field("trait")):
            yield _claim_conversion(source[1], item.read_field("type"))
    elif item.kind == "enum_item" and b"#[from]" in item.text and (body := item.find_field("body")):
        yield from (_claim_conversion(source, item.read_field("name")) for source in _list_converted_types(body))


def _list_converted_types(variants: MergeNode) -> Iterator[bytes]:
    for fields in filter(None, (variant.find_field("body") for variant in variants.children)):
        for field in fields.children:
            if field.is_code and read_attributes(field).rstrip().endswith(b"#[from]"):
                yield field.read_field("type") if field.kind == "field_declaration" else field.text


def _claim_conversion(source: bytes, target: bytes) -> tuple[str, bytes]:
    return f"conversion to `{target.decode(errors='replace')}` from", source
