"""The check for a definition or import that one side removed while the other side added uses of it."""

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Container, Iterator
from typing import Literal

from tree_sitter import Node

from cortex.code.merge.deadline import check_deadline
from cortex.code.merge.results import Side
from cortex.code.merge.tokens import compile_word, quote_code, strip_layout
from cortex.code.merge.tree.kinds import IMPORTS, LANGUAGES_WITHOUT_BINDINGS, SCRIPT_LANGUAGES, parse_kinds
from cortex.code.merge.tree.names import read_name
from cortex.code.merge.tree.nodes import MergeNode
from cortex.code.merge.units import UnitFinder
from cortex.code.merge.versions import Three, Unmergeable

_IDENTIFIER = re.compile(rb"[A-Za-z_\x80-\xff][\w\x80-\xff]*")
_YAML_ANCHOR = re.compile(rb"(?<=[&*])[\w.-]+")
_IMPORT_KIND = re.compile(r"import|use_declaration|using_directive|include")
_TEXT_KIND = re.compile(r"comment|string|content|scalar")
_BINDING_FIELDS = ("name", "left", "alias", "pattern", "declarator", "parameter")
_BINDING_DEPTH_MAX = 4
_SELF = frozenset({"self", "this", "cls", "Self", "static"})
_QUALIFIER = re.compile(rb"(?<![\w.>])(\w+)(?:\??\.|->|::)$")
_QUALIFIER_BYTES_MAX = 100
_RECEIVER = re.compile(rb"\(\s*(\w+)")
_PACKAGE = re.compile(rb"^(?:package|namespace) ([\w.\\]+);?$", re.MULTILINE)
_EXPORTS = re.compile(rb"^__all__\b[^=\n]*= *[\[(][^\])]*", re.MULTILINE)

_MEMBER_ACCESSES = parse_kinds(
    "attribute member_expression member_access_expression field_expression selector_expression"
)
# In these nodes, the `name` or `left` field reads a name instead of binding it.
_USES = _MEMBER_ACCESSES | parse_kinds("""
    keyword_argument call call_expression method_invocation pair keyed_element field_initializer
    type generic_type scoped_identifier qualified_identifier scoped_type_identifier
    binary binary_expression binary_operator boolean_operator member_call_expression scoped_call_expression
    jsx_opening_element jsx_closing_element jsx_self_closing_element
""")
_BINDERS = parse_kinds("""
    parameters formal_parameters parameter_list typed_parameter default_parameter lambda_parameters
    method_parameters as_pattern_target object_pattern array_pattern namespace_use_clause anchor
""")
# An identifier in one of these nodes is a binding only if the node is one, so the search continues upwards.
_PATTERNS = parse_kinds("""
    pattern_list tuple_pattern dotted_name aliased_import expression_list pointer_declarator array_declarator
    init_declarator required_parameter
""")
_QUALIFIED_NAMES = parse_kinds("scoped_identifier scoped_type_identifier qualified_name field_access")
_IMPORT_PATHS = parse_kinds("scoped_identifier qualified_identifier qualified_name use_list scoped_use_list")
_SIDE_PAIRS: tuple[tuple[Side, Side], ...] = (("ours", "theirs"), ("theirs", "ours"))
_CONSTRUCTORS = ("__init__", "__new__", "__post_init__", "constructor", "initialize", "__construct")
_ARGUMENTS = re.compile(rb"\s*\(")
# Maps Python's special methods to the operator token that calls them and the node kinds that contain it.
_OPERATORS = {
    f"__{method}__": (token.encode(), kinds)
    for kinds, tokens in {
        ("comparison_operator", "not in"): "contains:in eq:== ne:!= lt:< le:<= gt:> ge:>=",
        ("binary_operator",): "add:+ sub:- mul:* truediv:/ floordiv:// mod:% pow:** matmul:@ and:& or:| xor:^",
        ("augmented_assignment",): "iadd:+= isub:-= imul:*= ior:|=",
        ("subscript",): "getitem:[ setitem:[ delitem:[",
        ("for_statement", "for_in_clause"): "iter:for",
        ("with_statement",): "enter:with exit:with aenter:with aexit:with",
        ("call",): "len:len str:str repr:repr hash:hash bool:bool next:next",
    }.items()
    for method, token in (pair.split(":") for pair in tokens.split())
}

# Pairs of an imported name and its target.
_Bindings = Iterator[tuple[bytes, bytes]]


def find_broken_references(roots: Three[MergeNode], package_names: Container[str] = ()) -> Iterator[Unmergeable]:
    if roots.base.language in LANGUAGES_WITHOUT_BINDINGS - {"yaml"}:
        return
    pattern = _YAML_ANCHOR if roots.base.language == "yaml" else _IDENTIFIER
    counts = roots.map(lambda root: Counter(pattern.findall(root.source)))
    rules = (_is_left_unbound, _is_member_left_undefined)
    for remover, user in _SIDE_PAIRS:
        fewer = counts.get(remover)
        more = counts.get(user)
        for name, count in counts.base.items():
            if (
                fewer[name] < count < more[name]
                and any(rule(name, roots.base, roots.get(remover), roots.get(user)) for rule in rules)
                and name.decode() not in package_names
            ):
                reason = f"{remover} removed the definition or import of {quote_code(name)}, and {user} has new uses"
                yield Unmergeable("reference", reason, name)


def find_identifiers(root: MergeNode, name: bytes) -> Iterator[Node]:
    """Yield each occurrence of a name outside strings and comments."""
    for match in compile_word(name).finditer(root.source):
        check_deadline()
        node = root.raw.descendant_for_byte_range(*match.span())
        if node and node.byte_range == match.span() and node.is_named and not _TEXT_KIND.search(node.type):
            yield node


def is_binding(node: Node) -> bool:
    if _is_imported(node):
        return True
    for _ in range(_BINDING_DEPTH_MAX):
        parent = node.parent
        if parent is None or parent.type in _USES:
            return False
        if _IMPORT_KIND.search(parent.type) or parent.type in _BINDERS:
            return parent.child_by_field_name("value") != node
        if any(node in parent.children_by_field_name(field) for field in _BINDING_FIELDS):
            return True
        if parent.type not in _PATTERNS:
            return False
        node = parent
    return False


def _is_imported(node: Node) -> bool:
    """Check whether an identifier is the last part of an imported path, as in `import a.B` and `use a::{B, C}`."""
    parent = node.parent
    if parent is None or (parent.type != "use_list" and parent.end_byte != node.end_byte):
        return False
    while parent.type in _IMPORT_PATHS and parent.parent:
        if parent.parent.type == "scoped_identifier" and parent.parent.end_byte != node.end_byte:
            return False
        parent = parent.parent
    return parent.type in {"import_declaration", "import", "use_declaration", "namespace_use_clause"}


def _is_left_unbound(name: bytes, base: MergeNode, remover: MergeNode, user: MergeNode) -> bool:
    if "binding" in _list_roles(remover, name):
        return _is_local_left_unbound(name, base, remover, user)
    before = Counter(_list_roles(base, name))
    if not before["binding"] or _count_wildcards(remover) > _count_wildcards(base):
        return False
    if _is_imported_from_own_package(name, base, remover):
        return False
    after = Counter(_list_roles(user, name))
    return after["use"] > before["use"] and after["binding"] <= before["binding"]


def _is_imported_from_own_package(name: bytes, base: MergeNode, remover: MergeNode) -> bool:
    """Check whether the removed import was redundant, as it can be in Java, Kotlin and PHP."""
    package = _PACKAGE.search(remover.source)
    if package is None:
        return False
    targets = map_imported_names(base).get(name, ())
    path = [*_IDENTIFIER.findall(package[1]), name]
    return any(_IDENTIFIER.findall(target) in (path, [b"import", *path]) for target in targets)


def _is_local_left_unbound(name: bytes, base: MergeNode, remover: MergeNode, user: MergeNode) -> bool:
    """Check whether `remover` dropped a function's parameter or variable, and `user` added uses of it there."""
    before, remaining, after = (_count_roles_by_function(root, name) for root in (base, remover, user))
    return not remaining[""]["binding"] and any(
        function
        and not remaining[function]
        and 0 < after[function]["binding"] <= roles["binding"]
        and after[function]["use"] > roles["use"]
        and _has_function(remover, function)
        for function, roles in before.items()
    )


def _count_roles_by_function(root: MergeNode, name: bytes) -> defaultdict[str, Counter[str]]:
    """Count a name's bindings and uses by function. Function names and code outside functions use the empty key."""
    units = UnitFinder(root)
    roles = defaultdict[str, Counter[str]](Counter)
    for node in find_identifiers(root, name):
        # The name of a keyword argument or of a called method is not a variable.
        is_label = node.parent and node.parent.type in _USES and node.parent.child_by_field_name("name") == node
        if not is_label and not _is_member(node, root.source):
            function = units.find_function(node.start_byte)
            scope = units.name_unit(node.start_byte) if function and read_name(function) != name else ""
            roles[scope]["binding" if is_binding(node) else "use"] += 1
    return roles


def _has_function(root: MergeNode, function: str) -> bool:
    units = UnitFinder(root)
    name = re.split(r"[.:]", function)[-1].encode()
    return any(units.name_unit(node.start_byte) == function for node in find_identifiers(root, name))


def _count_wildcards(root: MergeNode) -> int:
    return sum(node.text.rstrip(b"; ").endswith((b".*", b"::*")) for node in list_imports(root))


def _list_roles(root: MergeNode, name: bytes) -> Iterator[Literal["binding", "use"]]:
    if root.language == "go":  # Go binds a package to the last part of its import path.
        endings = (b'"' + name + b'"', b"/" + name + b'"')
        if any(node.text.endswith(endings) for node in list_imports(root)):
            yield "binding"
    for exports in _EXPORTS.findall(root.source) if root.language == "python" else ():
        if compile_word(name).search(exports):
            yield "use"
    for node in find_identifiers(root, name):
        if is_binding(node):
            yield "binding"
        elif not _is_member(node, root.source):
            yield "use"


def _is_member(node: Node, source: bytes) -> bool:
    parent = node.parent
    if parent is None or parent.start_byte == node.start_byte:
        return False
    is_own = source.startswith((b"Self::", b"self::", b"this."), parent.start_byte)
    return parent.type in _MEMBER_ACCESSES or (parent.type in _QUALIFIED_NAMES and not is_own)


def _is_member_left_undefined(name: bytes, base: MergeNode, remover: MergeNode, user: MergeNode) -> bool:
    """Check whether one side removed a type's member and all its uses, while the other side added uses."""
    before, remaining, after = Three(base, remover, user).map(lambda root: _count_member_roles(root, name))
    return not remaining and any(
        role == "definition" and after[owner, role] <= count and after[owner, "use"] > before[owner, "use"]
        for (owner, role), count in before.items()
    )


def _count_member_roles(root: MergeNode, name: bytes) -> Counter[tuple[str, str]]:
    units = UnitFinder(root)
    roles = Counter[tuple[str, str]]()
    for node in find_identifiers(root, name):
        function = units.find_function(node.start_byte)
        *owners, unit = units.name_unit(node.start_byte).split(".")
        owner = owners[-1].partition("<")[0] if owners else ""
        match = _QUALIFIER.search(root.source[max(node.start_byte - _QUALIFIER_BYTES_MAX, 0) : node.start_byte])
        if match is None:
            if owner and ((unit == name.decode() and is_binding(node)) or _is_parameter_property(node)):
                roles[owner, "definition"] += 1
        elif match[1].decode() in _SELF or match[1] == _read_receiver(function):
            roles[owner, "definition" if _creates_attribute(node, root.language) else "use"] += 1
        elif match[1][:1].isupper():
            roles[match[1].decode(), "use"] += 1
    return roles


def _is_parameter_property(node: Node) -> bool:
    """Check whether a parameter also declares a property, as in TypeScript's `constructor(private a: A)`."""
    parameter = node.parent
    if parameter is None or parameter.child_by_field_name("pattern") != node:
        return False
    return any(child.type in {"accessibility_modifier", "readonly"} for child in parameter.children)


def _read_receiver(function: MergeNode | None) -> bytes | None:
    match = _RECEIVER.match(function.read_field("receiver")) if function else None
    return match[1] if match else None


def _creates_attribute(node: Node, language: str) -> bool:
    access = node.parent
    statement = access.parent if access and language in {"python", "javascript"} else None
    return bool(statement and statement.type.startswith("assignment") and statement.children[0] == access)


def find_calls(root: MergeNode, unit: str) -> Iterator[Node]:
    *owners, name = re.split(r"\.|::", unit)
    if name in _OPERATORS:
        yield from _find_operators(root, *_OPERATORS[name])
        return
    for node in find_identifiers(root, (owners[-1] if owners and name in _CONSTRUCTORS else name).encode()):
        before = root.source[max(node.start_byte - 5, 0) : node.start_byte]
        has_arguments = _ARGUMENTS.match(root.source, node.end_byte) or root.language == "ruby"
        if before.endswith((b"self.", b"this.")) or (has_arguments and (before.endswith(b".") or not is_binding(node))):
            yield node


def _find_operators(root: MergeNode, token: bytes, parent_kinds: tuple[str, ...]) -> Iterator[Node]:
    for match in re.finditer(re.escape(token), root.source):
        check_deadline()
        node = root.raw.descendant_for_byte_range(*match.span())
        if node and node.byte_range == match.span() and node.parent and node.parent.type in parent_kinds:
            yield node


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
