"""The check for new code that relies on a key or a signature that the other side changed."""

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from tree_sitter import Node

from cortex.code.merge.gates.outline import NamePath, Outline
from cortex.code.merge.gates.references import find_calls, find_identifiers
from cortex.code.merge.results import Side
from cortex.code.merge.tokens import quote_code, strip_layout
from cortex.code.merge.tree import kinds
from cortex.code.merge.tree.kinds import parse_kinds
from cortex.code.merge.tree.names import read_name
from cortex.code.merge.tree.nodes import MergeNode
from cortex.code.merge.versions import Three, Unmergeable

_ENTRIES = (kinds.KEYED_ENTRIES - {"keyword_argument"}) | {"array_element_initializer"}
_CONSTRUCTORS = (b"__init__", b"constructor", b"__construct", b"initialize")
_SIDE_PAIRS: tuple[tuple[Side, Side], ...] = (("ours", "theirs"), ("theirs", "ours"))

_PARAMETER_LISTS = parse_kinds(
    "parameters formal_parameters parameter_list method_parameters function_value_parameters class_parameters"
)
_ARGUMENT_LISTS = parse_kinds("argument_list arguments value_arguments")
_NOT_PARAMETERS = parse_kinds("block_parameter attribute_item attribute_list hash_splat_nil block_argument")
_REST_PARAMETERS = parse_kinds("""
    list_splat_pattern splat_parameter forward_parameter rest_pattern spread_parameter variadic_parameter
    variadic_parameter_declaration variadic_declarator ... params
""")
_KEYWORD_REST_PARAMETERS = parse_kinds("dictionary_splat_pattern hash_splat_parameter forward_parameter")
_SPREADS = parse_kinds("""
    list_splat dictionary_splat splat_argument hash_splat_argument forward_argument spread_element spread_expression
    variadic_argument variadic_unpacking variadic_placeholder parameter_pack_expansion
""")
# The nodes between a function's name and its call, as in `a.b::<T>(…)`.
_CALLEE_DEPTH_MAX = 4
_RECEIVER = re.compile(rb"(&('\w+ )?)?(mut )?(self|cls|this)\b|[\w.<>]+ this$")
_READS_ALL_ARGUMENTS = re.compile(rb"\b(arguments\s*[\[.,)]|func_get_args?\()")
_WORD = re.compile(rb"[\w\x80-\xff]+")
_QUALIFIER = re.compile(rb"(\w+)(?:\.|::)$")
_QUALIFIER_BYTES_MAX = 100


def find_broken_contracts(outlines: Three[Outline]) -> Iterator[Unmergeable]:
    if outlines.base.root.language in kinds.LANGUAGES_WITHOUT_BINDINGS:
        return
    for changer, user in _SIDE_PAIRS:
        versions = outlines.base, outlines.get(changer), outlines.get(user)
        for key in _find_lost_keys(*versions):
            yield Unmergeable("reference", f"{changer} removed the key {quote_code(key)}, and {user} reads it", key)
        for name, change in _find_misfitting_calls(*versions):
            reason = f"{changer} {change} {quote_code(name)}, and {user} has a new call that needs the old form"
            yield Unmergeable("reference", reason, name)


def find_broken_calls(
    before: Outline, after: Outline, user: MergeNode, calls: Sequence[tuple[int, str]], merged_user: bytes
) -> Iterator[tuple[range, str]]:
    """Yield the lines of each call in another file that fits `before` but not `after`, with the breaking change.

    `calls` has the line and the callee's qualified name of each known call into the changed file.
    Calls that the merge rewrites, so that `merged_user` lacks them, are skipped.
    """
    merged_text = strip_layout(merged_user)
    for unit in sorted({unit for _, unit in calls}):
        old, new = (_read_signatures(_find_callable(outline, unit)) for outline in (before, after))
        if old == new:
            continue
        lines = {line for line, callee in calls if callee == unit}
        for name in _find_callee_names(user, unit):
            for call in _read_calls(user, [name], unit):
                first = call.node.start_point[0] + 1
                last = call.node.end_point[0] + 1
                is_known = not lines.isdisjoint({first, name.start_point[0] + 1})
                change = _describe_break(call, old, new) if is_known else None
                if change and strip_layout(call.node.text or b"") in merged_text:
                    yield range(name.start_point[0] + 1, last + 1), f"{change} `{unit}`"


def find_broken_reads(
    before: Outline, after: Outline, user: MergeNode, lines: Sequence[int]
) -> Iterator[tuple[int, str]]:
    """Yield the `lines` of another file that read a key which `before` has and `after` lacks, with that change."""
    texts = user.source.split(b"\n")
    lost = set(_list_keys(before.root)) - set(_list_keys(after.root)) - set(_list_keys(user))
    for key in sorted(lost):
        # Any object can have a property of this name. So match only `owner.key`, where `owner` is the parent key.
        owners = [path[-2] for path in before.declarations if len(path) > 1 and path[-1] == key]
        read = _compile_read(key, [rb"\b" + re.escape(owner) for owner in owners])
        if not read.search(after.root.source):
            readers = (line for line in lines if read.search(b"".join(texts[line - 1 : line])))
            yield from ((line, f"removed the key {quote_code(key)}") for line in readers)


def _find_callee_names(user: MergeNode, unit: str) -> Iterator[Node]:
    """Yield the names by which a file may call a symbol: its own, its type's for a constructor, and import aliases."""
    *owners, name = re.split(rb"\.|::", unit.encode())
    names = {name, *(owners[-1:] if name in _CONSTRUCTORS else ())}
    for each in tuple(names):
        names.update(re.findall(rb"\b%b(?: as |: )(\w+)" % re.escape(each), user.source))
    for each in sorted(names | ({b"new"} if user.language == "ruby" else set())):
        yield from find_identifiers(user, each)


def _find_callable(outline: Outline, unit: str) -> list[MergeNode]:
    """Return the declarations of a symbol. The index leaves namespaces out of some qualified names."""
    wanted = re.split(rb"\.|::", unit.encode())
    endings = [wanted, *([*wanted, name] for name in (*_CONSTRUCTORS, wanted[-1]))]
    declared = [(_split_path(path), nodes) for path, nodes in outline.declarations.items()]
    exact = [node for path, nodes in declared if path in endings for node in nodes]
    return exact or [
        node for path, nodes in declared if any(path[-len(one) :] == one for one in endings) for node in nodes
    ]


def _split_path(path: NamePath) -> list[bytes]:
    """Split a path into the names of the index: `impl Show for Box<T>` becomes `Box`, and `self.f` becomes `f`."""
    names = (re.sub(rb"^impl.* for |<.*", b"", name) for name in path)
    return [part for name in names for part in re.split(rb"\.|::", name) if part != b"self"]


def _compile_read(key: bytes, owners: Sequence[bytes]) -> re.Pattern[bytes]:
    """Compile a pattern for `["key"]`, `get("key")`, and `.key` after one of the patterns in `owners`."""
    word = re.escape(key)
    lookup = rb"(?:\[|\b(?:get|fetch|pop|dig|getValue)\()\s*(?:[\"'`]%b[\"'`]|:%b\b)" % (word, word)
    return re.compile(b"|".join([lookup, *(rb"%b\.%b\b(?!\()" % (owner, word) for owner in owners)]))


def _find_lost_keys(base: Outline, changer: Outline, user: Outline) -> Iterator[bytes]:
    before, remaining, after = (_list_keys(outline.root) for outline in (base, changer, user))
    for key in sorted(set(before) - set(remaining)):
        read = _compile_read(key, [b""] if base.root.language in kinds.SCRIPT_LANGUAGES else [])
        old, kept, new = (len(read.findall(outline.root.source)) for outline in (base, changer, user))
        if new > old and (not kept or kept < old) and after.count(key) <= before.count(key):
            yield key


def _list_keys(root: MergeNode) -> list[bytes]:
    keys = []
    pending = [root]
    while pending:
        node = pending.pop()
        pending += node.children
        if node.kind in _ENTRIES and (name := read_name(node)):
            keys.append(name)
    return keys


def _find_misfitting_calls(base: Outline, changer: Outline, user: Outline) -> Iterator[tuple[bytes, str]]:
    for path, nodes in changer.declarations.items():
        old_nodes = base.declarations.get(path, [])
        if not old_nodes or [node.text for node in nodes] == [node.text for node in old_nodes]:
            continue
        old = _read_signatures(old_nodes)
        new = _read_signatures(nodes)
        if old == new or _read_signatures(user.declarations.get(path, [])) != old:
            continue
        unit = b".".join(path).decode(errors="replace")
        *earlier, calls = (_read_calls(side.root, find_calls(side.root, unit), unit) for side in (base, changer, user))
        known = {strip_layout(call.node.text or b"") for side in earlier for call in side}
        added = (call for call in calls if strip_layout(call.node.text or b"") not in known)
        if change := next(filter(None, (_describe_break(call, old, new) for call in added)), None):
            is_constructor = len(path) > 1 and path[-1] in _CONSTRUCTORS
            yield path[-2] if is_constructor else path[-1].rpartition(b".")[2], change


# Whether the arguments of a call fit a function's parameters, by their number and names. Types are not compared.


class DeclaredParameter(NamedTuple):
    """A parameter that takes one argument, by position, by name, or in either way."""

    name: bytes
    is_required: bool
    by_position: bool = True
    by_name: bool = True


class FunctionSignature(NamedTuple):
    """A function's parameters. `has_receiver` is true if a call through its type passes the object first."""

    parameters: tuple[DeclaredParameter, ...]
    takes_rest: bool
    takes_any_name: bool
    has_receiver: bool


class CallArguments(NamedTuple):
    """The arguments of a call, whose text is `node`. With `is_spread`, it may pass any number of further ones."""

    node: Node
    positional: int
    names: frozenset[bytes]
    is_spread: bool
    is_through_type: bool
    language: str


def _read_signatures(declarations: Iterable[MergeNode]) -> set[FunctionSignature]:
    return {_read_signature(node, parameters) for node in declarations if (parameters := _find_parameters(node.raw))}


def _read_calls(root: MergeNode, names: Iterable[Node], unit: str) -> Iterator[CallArguments]:
    """Yield the calls in which one of `names` is the callee. `unit` is the callee's qualified name."""
    owners = {*re.findall(rb"\w+", re.sub(rb"<.*>", b"", unit.encode()))[-2:-1], b"Self"}
    for name in names:
        if (node := _find_call(name, root.language)) is None:
            continue
        arguments = list(_list_arguments(node))
        keywords = [_read_keyword(argument) for argument in arguments]
        is_spread = [any(one.type in _SPREADS for one in (each, *each.children[-1:])) for each in arguments]
        qualifier = _QUALIFIER.search(root.source[max(name.start_byte - _QUALIFIER_BYTES_MAX, 0) : name.start_byte])
        yield CallArguments(
            node=node,
            positional=sum(not (keyword or spread) for keyword, spread in zip(keywords, is_spread, strict=True)),
            names=frozenset(filter(None, keywords)),
            is_spread=any(is_spread),
            is_through_type=qualifier is not None and qualifier[1] in owners,
            language=root.language,
        )


def _describe_break(call: CallArguments, old: set[FunctionSignature], new: set[FunctionSignature]) -> str | None:
    """Return what happened to a function if a call fits one of its old signatures and none of its new ones.

    The phrase is followed by the function's name.
    """
    misfits = [_describe_misfit(call, signature) for signature in new]
    if misfits and all(misfits) and any(_describe_misfit(call, signature) is None for signature in old):
        return min(map(str, misfits))
    return None


def _describe_misfit(call: CallArguments, signature: FunctionSignature) -> str | None:
    count, names, parameters = call.positional, call.names, signature.parameters
    count = max(0, count - (call.is_through_type and signature.has_receiver))
    named = {one.name for one in parameters if one.by_name}
    if call.language == "ruby" and names and not (named or signature.takes_any_name):  # they are passed as one hash
        count = count + 1
        names = frozenset()
    if not signature.takes_any_name and (unknown := names - named):
        return f"removed or renamed the parameter {quote_code(min(unknown))} of"
    positional = [one for one in parameters if one.by_position]
    if count > len(positional) and not signature.takes_rest:
        return "removed a positional parameter from"
    filled = positional[:count]
    if any(one.by_name and one.name in names for one in filled):
        return "reordered the parameters of"
    required = [one for one in parameters if one.is_required]
    # PHP, Ruby and Kotlin allow required parameters after optional ones, so arguments are counted instead of paired.
    missing = [one for one in required if not (one.by_name and one.name in names)]
    is_short = len(missing) > count or not all(one.by_position for one in missing)
    return "added a required parameter to" if is_short and not call.is_spread else None


def _find_parameters(node: Node) -> Node | None:
    receiver = node.child_by_field_name("receiver")
    own = (child for child in node.children if child.type in _PARAMETER_LISTS and child != receiver)
    constructor = next((child for child in node.children if child.type == "primary_constructor"), None)
    inner = constructor or node.child_by_field_name("declarator") or node.child_by_field_name("value")
    return next(own, None) or (_find_parameters(inner) if inner else None)


def _read_signature(declaration: MergeNode, parameter_list: Node) -> FunctionSignature:
    language = declaration.language
    parameters = list[DeclaredParameter]()
    takes_rest = language in {"javascript", "php"} and _READS_ALL_ARGUMENTS.search(declaration.text) is not None
    has_receiver = declaration.raw.child_by_field_name("receiver") is not None
    takes_any_name = False
    is_named_only = False
    for place, nodes in enumerate(_split_parameters(parameter_list)):
        text = b" ".join(node.text or b"" for node in nodes)
        parts = [part for node in nodes for part in (node, *node.children)]
        types = {part.type for part in parts}
        if not place and (receiver := _RECEIVER.match(text)):
            has_receiver = receiver[4] != b"cls" and language not in {"typescript", "tsx", "java"}
        elif text == b"/":
            parameters = [one._replace(by_name=False) for one in parameters]
        elif types & (_REST_PARAMETERS | _KEYWORD_REST_PARAMETERS) or re.search(rb"\bvararg\s", text) or text == b"*":
            is_rest = not types & _KEYWORD_REST_PARAMETERS or "forward_parameter" in types
            takes_rest |= is_rest and (text != b"*" or language == "ruby")
            takes_any_name |= bool(types & _KEYWORD_REST_PARAMETERS) or language not in {"python", "ruby"}
            is_named_only = language == "python"
        elif text != b"void":
            parameters += _read_parameters(nodes, types, language, is_named_only=is_named_only)
    return FunctionSignature(tuple(parameters), takes_rest, takes_any_name, has_receiver)


def _split_parameters(parameter_list: Node) -> Iterator[list[Node]]:
    """Yield the nodes of each parameter. In Kotlin and C#, its modifiers and default value are its siblings."""
    nodes: list[Node] = []
    for child in parameter_list.children:
        if child.type in {",", ")"}:
            yield from [nodes] if nodes else []
            nodes = []
        elif not (child.is_extra or child.type == "(" or child.type in _NOT_PARAMETERS):
            nodes.append(child)
    yield from [nodes] if nodes else []


def _read_parameters(
    nodes: list[Node], types: set[str], language: str, *, is_named_only: bool
) -> list[DeclaredParameter]:
    node = next((one for one in nodes if "modifier" not in one.type), nodes[0])
    is_keyword = node.type == "keyword_parameter"
    is_optional = bool(types & {"=", "optional_parameter"} or (is_keyword and node.child_by_field_name("value")))
    first = next((child for child in node.children if child.type == "identifier"), node)
    words = (_WORD.search(name.text or b"") for name in node.children_by_field_name("name") or [first])  # `a, b int`
    by_position = not (is_named_only or is_keyword)
    by_name = is_keyword or language != "ruby"
    return [DeclaredParameter(word[0] if word else b"", not is_optional, by_position, by_name) for word in words]


def _find_call(name: Node, language: str) -> Node | None:
    """Return the call whose arguments follow a name, perhaps after type arguments."""
    node = name
    for _ in range(_CALLEE_DEPTH_MAX):
        parent = node.parent
        following = node.next_named_sibling
        if parent is None or parent.type in _ARGUMENT_LISTS:
            return None
        if following and following.type == "type_arguments":
            following = following.next_named_sibling
        if following and following.type in {*_ARGUMENT_LISTS, "annotated_lambda"}:
            return parent
        if language == "ruby" and parent.child_by_field_name("method") == name and parent.type == "call":
            return parent
        if following and following.type != "type_argument_list":
            return None
        node = parent
    return None


def _list_arguments(call: Node) -> Iterator[Node]:
    for child in call.named_children:
        if child.type in _ARGUMENT_LISTS:
            yield from (one for one in child.named_children if not (one.is_extra or one.type in _NOT_PARAMETERS))
    # Kotlin passes a trailing lambda as the last argument.
    nodes = (*call.named_children, call.next_named_sibling)
    yield from (node for node in nodes if node and node.type == "annotated_lambda")


def _read_keyword(argument: Node) -> bytes | None:
    is_named = argument.type in {"keyword_argument", "pair"} or (
        argument.type in {"argument", "value_argument"} and any(one.type in {":", "="} for one in argument.children)
    )
    word = _WORD.search(argument.text or b"") if is_named else None
    return word[0] if word else None
