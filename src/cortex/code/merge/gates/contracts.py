"""The check for new code that relies on a key or a signature that the other side changed."""

import re
from collections.abc import Iterator, Sequence

from tree_sitter import Node

from cortex.code.merge.gates.outline import NamePath, Outline
from cortex.code.merge.gates.references import find_calls, find_identifiers
from cortex.code.merge.gates.signatures import describe_break, read_calls, read_signatures
from cortex.code.merge.results import Side
from cortex.code.merge.tokens import quote_code, strip_layout
from cortex.code.merge.tree import kinds
from cortex.code.merge.tree.names import read_name
from cortex.code.merge.tree.nodes import MergeNode
from cortex.code.merge.versions import Three, Unmergeable

_ENTRIES = (kinds.KEYED_ENTRIES - {"keyword_argument"}) | {"array_element_initializer"}
_CONSTRUCTORS = (b"__init__", b"constructor", b"__construct", b"initialize")
_SIDE_PAIRS: tuple[tuple[Side, Side], ...] = (("ours", "theirs"), ("theirs", "ours"))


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
        old, new = (read_signatures(_find_callable(outline, unit)) for outline in (before, after))
        if old == new:
            continue
        lines = {line for line, callee in calls if callee == unit}
        for name in _find_callee_names(user, unit):
            for call in read_calls(user, [name], unit):
                first = call.node.start_point[0] + 1
                last = call.node.end_point[0] + 1
                is_known = not lines.isdisjoint({first, name.start_point[0] + 1})
                change = describe_break(call, old, new) if is_known else None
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
        old = read_signatures(old_nodes)
        new = read_signatures(nodes)
        if old == new or read_signatures(user.declarations.get(path, [])) != old:
            continue
        unit = b".".join(path).decode(errors="replace")
        *earlier, calls = (read_calls(side.root, find_calls(side.root, unit), unit) for side in (base, changer, user))
        known = {strip_layout(call.node.text or b"") for side in earlier for call in side}
        added = (call for call in calls if strip_layout(call.node.text or b"") not in known)
        if change := next(filter(None, (describe_break(call, old, new) for call in added)), None):
            is_constructor = len(path) > 1 and path[-1] in _CONSTRUCTORS
            yield path[-2] if is_constructor else path[-1].rpartition(b".")[2], change
