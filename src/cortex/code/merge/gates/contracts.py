"""The check for new code that relies on a key or a signature that the other side changed."""

import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from tree_sitter import Node

from cortex.code.merge.gates.outline import Outline
from cortex.code.merge.gates.references import find_calls
from cortex.code.merge.results import Side
from cortex.code.merge.tokens import quote_code, strip_layout
from cortex.code.merge.tree import kinds
from cortex.code.merge.tree.names import read_name
from cortex.code.merge.tree.nodes import MergeNode
from cortex.code.merge.versions import Three, Unmergeable

_ENTRIES = (kinds.KEYED_ENTRIES - {"keyword_argument"}) | {"array_element_initializer"}
_PARAMETER_LISTS = kinds.parse_kinds(
    "parameters formal_parameters parameter_list method_parameters function_value_parameters"
)
_ARGUMENT_LISTS = kinds.parse_kinds("argument_list arguments value_arguments")
_OPTIONAL = re.compile(rb"=(?!>)|\.\.\.|^\*|^/$|^\w+\?|^(params|vararg) |^void$")
_RECEIVER = re.compile(rb"(&('\w+ )?)?(mut )?(self|cls|this)\b")
_SPREAD = re.compile(rb"^\*|^\.\.\.|\.\.\.$")
_KEYWORD = re.compile(rb"(\w+)\s*(?:=(?![=>])|:(?!:))")
_CONSTRUCTORS = (b"__init__", b"constructor", b"__construct")
_SIDE_PAIRS: tuple[tuple[Side, Side], ...] = (("ours", "theirs"), ("theirs", "ours"))


class _Signature(NamedTuple):
    """The number of required parameters, and the names of those that can only be passed by name."""

    required: int
    keywords: frozenset[bytes]


def find_broken_contracts(outlines: Three[Outline]) -> Iterator[Unmergeable]:
    if outlines.base.root.language in kinds.LANGUAGES_WITHOUT_BINDINGS:
        return
    for changer, user in _SIDE_PAIRS:
        versions = outlines.base, outlines.get(changer), outlines.get(user)
        for key in _find_lost_keys(*versions):
            yield Unmergeable("reference", f"{changer} removed the key {quote_code(key)}, and {user} reads it", key)
        for name in _find_short_calls(*versions):
            reason = f"{changer} added a required parameter to {quote_code(name)}, and {user} has a new call without it"
            yield Unmergeable("reference", reason, name)


def find_broken_uses(
    before: Outline, after: Outline, user: MergeNode, lines: Sequence[int], calls: Sequence[tuple[int, str]]
) -> Iterator[tuple[int, str]]:
    """Yield the `lines` of another file that work with `before` but not `after`, each with the breaking change.

    `calls` pairs each line that is known to call a symbol of the changed file with that symbol's qualified name.
    """
    for line, unit in calls:
        old, new = (_read_signatures(_find_callable(outline, unit)) for outline in (before, after))
        arguments = (each for each in _list_calls(user, unit) if each.start_point[0] + 1 == line)
        if (
            old
            and new
            and any(_matches_signature(each, old) and not _matches_signature(each, new) for each in arguments)
        ):
            yield line, f"added a required parameter to `{unit}`"
    texts = user.source.split(b"\n")
    lost = set(_list_keys(before.root)) - set(_list_keys(after.root)) - set(_list_keys(user))
    for key in sorted(lost):
        # Any object can have a property of this name. So match only `owner.key`, where `owner` is the parent key.
        owners = [path[-2] for path in before.declarations if len(path) > 1 and path[-1] == key]
        read = _compile_read(key, [rb"\b" + re.escape(owner) for owner in owners])
        if not read.search(after.root.source):
            readers = (line for line in lines if read.search(b"".join(texts[line - 1 : line])))
            yield from ((line, f"removed the key {quote_code(key)}") for line in readers)


def _find_callable(outline: Outline, unit: str) -> list[MergeNode]:
    wanted = re.split(rb"\.|::", unit.encode())
    endings = [wanted, *([*wanted, name] for name in (*_CONSTRUCTORS, wanted[-1]))]
    matches = (nodes for path, nodes in outline.declarations.items() if b".".join(path).split(b".") in endings)
    return [node for nodes in matches for node in nodes]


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
    keys, pending = [], [root]
    while pending:
        node = pending.pop()
        pending += node.children
        if node.kind in _ENTRIES and (name := read_name(node)):
            keys.append(name)
    return keys


def _find_short_calls(base: Outline, changer: Outline, user: Outline) -> Iterator[bytes]:
    for path, nodes in changer.declarations.items():
        old_nodes = base.declarations.get(path, [])
        if not old_nodes or [node.text for node in nodes] == [node.text for node in old_nodes]:
            continue
        old, new = _read_signatures(old_nodes), _read_signatures(nodes)
        if not old or not new or _read_signatures(user.declarations.get(path, [])) != old:
            continue
        unit = b".".join(path).decode(errors="replace")
        known = {strip_layout(call.text or b"") for side in (base, changer) for call in _list_calls(side.root, unit)}
        for call in _list_calls(user.root, unit):
            if (
                strip_layout(call.text or b"") not in known
                and _matches_signature(call, old)
                and not _matches_signature(call, new)
            ):
                is_constructor = len(path) > 1 and path[-1] in _CONSTRUCTORS
                yield path[-2] if is_constructor else path[-1].rpartition(b".")[2]
                break


def _list_calls(root: MergeNode, unit: str) -> Iterator[Node]:
    for name in find_calls(root, unit):
        node = root.raw.descendant_for_byte_range(name.end_byte, name.end_byte + 1)
        if node and node.parent and node.parent.type in _ARGUMENT_LISTS:
            yield node.parent


def _read_signatures(nodes: list[MergeNode]) -> set[_Signature]:
    return {_read_signature(parameters) for node in nodes if (parameters := _find_parameters(node))}


def _find_parameters(node: MergeNode) -> MergeNode | None:
    own = (child for child in node.children if child.kind in _PARAMETER_LISTS and child.field != "receiver")
    inner = node.find_field("declarator", "value")
    return next(own, None) or (_find_parameters(inner) if inner else None)


def _read_signature(parameters: MergeNode) -> _Signature:
    required, keywords, is_named_only = 0, set(), False
    for place, node in enumerate(children := parameters.children):
        if not node.is_code or _RECEIVER.match(node.text) or (place and children[place - 1].text == b"="):
            continue
        has_default = any(each.text == b"=" for each in children[place + 1 : place + 2])  # a sibling node in Kotlin
        is_named_only = is_named_only or (node.language == "python" and node.text.startswith(b"*"))
        is_keyword = node.kind == "keyword_parameter"
        if not (has_default or _OPTIONAL.search(node.text) or (is_keyword and node.find_field("value"))):
            required += max(1, sum(child.field == "name" for child in node.children))  # Go's `a, b int`
            if is_named_only or is_keyword:
                keywords.add(node.text.partition(b":")[0])
    return _Signature(required, frozenset(keywords))


def _matches_signature(call: Node, signatures: set[_Signature]) -> bool:
    arguments = [child.text or b"" for child in call.named_children if not child.is_extra]
    named = {match[1] for text in arguments if (match := _KEYWORD.match(text))}
    return any(map(_SPREAD.search, arguments)) or any(
        len(arguments) >= signature.required and signature.keywords <= named for signature in signatures
    )
