"""Checks for a corrupt result: new syntax errors, lost, moved or doubled code, and changed nesting."""

import json
import re
import tomllib
import warnings
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from itertools import accumulate

from cortex.code.merge.deadline import check_deadline
from cortex.code.merge.diff import find_edits, match_items, split_lines
from cortex.code.merge.gates.clashes import check_clashes
from cortex.code.merge.gates.references import map_imported_names
from cortex.code.merge.tokens import compile_word, count_tokens, measure_indentation, quote_code, strip_layout
from cortex.code.merge.tree.elements import split_list
from cortex.code.merge.tree.entries.reading import read_title
from cortex.code.merge.tree.kinds import COMMENTS, DATA_LANGUAGES, IMPORTS, KEYED_ENTRIES, MATCHED_EXACTLY, TAGS
from cortex.code.merge.tree.list_rules import ListRule, find_list_rule
from cortex.code.merge.tree.names import read_name, read_overload
from cortex.code.merge.tree.nodes import MergeNode, parse_root
from cortex.code.merge.units import UnitFinder
from cortex.code.merge.versions import Three, Unmergeable

# The merge adds and drops these when it joins lists.
_PUNCTUATION = frozenset(bytes([character]) for character in b",;\"'`()[]{}")

_LOCAL_DECLARATIONS = ("lexical_declaration", "local_variable_declaration", "function_declaration", "keyword_argument")
_IMPORT_NAMES = (b"from ", b"import ")
_UNNAMED_SCOPES = (
    "inline_table",
    "table_array_element",
    "object_type",
    "document",
    "struct_pattern",
    "hash",
    "array_creation_expression",
    *TAGS,
)

# The names of a definition's enclosing scopes, then its own name. A number identifies an unnamed scope.
_Path = tuple[bytes | int, ...]

_RUN_LINES = 4
_RUN_BYTES_MIN = 100

_KEYS = ("block_mapping_pair", "table", "table_array_element", "pair")
_SECTIONS = (b"public", b"protected", b"private", b"module_function")
_DOCUMENT_START = re.compile(rb"^---.*$", re.MULTILINE)

_HeadingPath = tuple[bytes, ...]


def check_syntax(roots: Three[MergeNode], text: bytes) -> None:
    """Raise Unmergeable if the merged text has syntax errors, duplicates or losses that neither side has."""
    merged = parse_root(text, roots.base.language)
    # The SQL grammar supports too little of each dialect for its errors to be meaningful.
    if merged.language != "sql" and _count_errors(merged) > max(_count_errors(roots.ours), _count_errors(roots.theirs)):
        raise Unmergeable("broken", "the merged file would have a syntax error that neither side has")
    if _has_empty_block(merged) and not any(map(_has_empty_block, roots)):
        raise Unmergeable("broken", "together the sides delete every statement of a block")
    _check_comments(roots, merged)
    _check_lost_names(roots, merged)
    _check_duplicates(roots, merged)
    check_clashes(roots, merged)
    _check_nesting(roots, merged)
    _check_runs(roots, merged)
    _check_moves(roots.map(lambda root: root.source), text)
    _check_validity(roots, merged)


def check_indentation(roots: Three[MergeNode], text: bytes) -> None:
    """Raise Unmergeable if a line of Python or YAML has an indentation that it has in no version."""
    if roots.base.language not in {"python", "yaml"}:
        return
    indented = {line.rstrip() for root in roots for line in split_lines(root.source)}
    known = {line.lstrip() for line in indented if line and not line.lstrip().startswith(b"#")}
    for line in split_lines(text):
        if line.strip() in known and line.rstrip() not in indented:
            raise Unmergeable("broken", f"merging would change the indentation of {quote_code(line)}")


def check_tokens(texts: Three[bytes], merged: Counter[bytes]) -> None:
    """Raise Unmergeable unless each token's count reflects both sides' changes. The changes may overlap."""
    base = count_tokens(texts.base)
    ours_added, ours_removed = _count_changes(texts.base, texts.ours)
    theirs_added, theirs_removed = _count_changes(texts.base, texts.theirs)
    for token in sorted({*base, *merged, *ours_added, *theirs_added} - _PUNCTUATION):
        added = (ours_added[token], theirs_added[token])
        removed = (ours_removed[token], theirs_removed[token])
        if not max(added) - sum(removed) <= merged[token] - base[token] <= sum(added) - max(removed):
            raise Unmergeable("broken", f"merging would lose or repeat {quote_code(token)}")


def _count_changes(base: bytes, side: bytes) -> tuple[Counter[bytes], Counter[bytes]]:
    """Count the tokens that a side added and removed, ignoring those that only moved within one edit."""
    old_lines = split_lines(base)
    new_lines = split_lines(side)
    added = Counter[bytes]()
    removed = Counter[bytes]()
    for old_span, new_span in find_edits(old_lines, new_lines):
        old = count_tokens(b"\n".join(old_lines[old_span]))
        new = count_tokens(b"\n".join(new_lines[new_span]))
        added.update(new - old)
        removed.update(old - new)
    return added, removed


def _check_comments(roots: Three[MergeNode], merged: MergeNode) -> None:
    """Raise Unmergeable if code was joined onto a comment line. Token counts cannot detect that."""
    known = {line for root in roots for line in split_lines(root.source)}
    end = -1
    for line in split_lines(merged.source):
        end += len(line) + 1
        node = merged.raw.descendant_for_byte_range(end - 1, end) if line and line not in known else None
        if node and "comment" in node.type:
            check_deadline()
            comment = merged.source[max(node.start_byte, end - len(line)) : end].strip()
            if not any(comment in root.source for root in roots):
                raise Unmergeable("broken", f"merging would put code into the comment {quote_code(comment)}")


def _check_lost_names(roots: Three[MergeNode], merged: MergeNode) -> None:
    """Raise Unmergeable if the base defines a top-level name twice and each side removed a different definition."""
    ours, theirs, result = map(_list_top_level_names, (roots.ours, roots.theirs, merged))
    for name in sorted((ours & theirs) - result):
        raise Unmergeable("reference", f"each side removed a different definition of {quote_code(name)}", name)


def _list_top_level_names(root: MergeNode) -> set[bytes]:
    declared = (read_name(child) for child in root.children if child.kind not in IMPORTS)
    return {*filter(None, declared), *map_imported_names(root)}


def _has_empty_block(root: MergeNode) -> bool:
    """Check for a Python block without statements, which the grammar accepts but Python rejects."""
    pending = [root.raw] if root.language == "python" else []
    while pending:
        node = pending.pop()
        children = [child for child in node.named_children if not child.is_extra]
        if node.type == "block" and not children:
            return True
        pending += [child for child in children if child.type.endswith(("block", "statement", "definition", "clause"))]
    return False


def _count_errors(root: MergeNode) -> int:
    count = 0
    pending = [root.raw]
    while pending:
        node = pending.pop()
        count += node.is_error or node.is_missing
        if node.has_error:
            pending += node.children
    return count


def _compile_python(text: str) -> None:
    """Compile without executing. This finds more errors than parsing, such as a repeated parameter or stray `await`."""
    with warnings.catch_warnings(action="ignore"):
        compile(text, "<merged>", "exec", dont_inherit=True)


_PARSERS: dict[str, Callable[[str], object]] = {"python": _compile_python, "json": json.loads, "toml": tomllib.loads}


def _check_validity(roots: Three[MergeNode], merged: MergeNode) -> None:
    """Raise Unmergeable if a real parser accepts both sides but not the result. The grammars are too lenient."""
    if (error := _find_error(merged)) and not (_find_error(roots.ours) or _find_error(roots.theirs)):
        raise Unmergeable("broken", f"the merged file would be invalid: {error}")


def _find_error(root: MergeNode) -> Exception | None:
    try:
        if parse := _PARSERS.get(root.language):
            parse(root.source.decode())
    except (SyntaxError, ValueError, RecursionError, MemoryError) as error:  # Deep nesting raises the last two.
        return error
    return None


def _check_duplicates(roots: Three[MergeNode], merged: MergeNode) -> None:
    _check_names(roots, merged)
    _check_imported_names(roots, merged)


def _check_names(roots: Three[MergeNode], merged: MergeNode) -> None:
    surplus = _count_repeats(merged, [roots.ours.source, roots.theirs.source])
    if surplus:
        known = _count_repeats(roots.ours, [merged.source]) | _count_repeats(roots.theirs, [merged.source])
        # A file that imports from one module in several statements may get more of them.
        surplus -= known + Counter({path: surplus[path] for path in known if path[-1].startswith(_IMPORT_NAMES)})
    for path in surplus:
        name = path[-1].partition(b"(")[0]
        last_word = (re.findall(rb"\w+", name) or [name])[-1]
        raise Unmergeable("duplicate", f"the merged file would have {quote_code(name)} twice", last_word)


def _count_repeats(root: MergeNode, others: list[bytes]) -> Counter[tuple[bytes, ...]]:
    """Count the redefinitions of each qualified name. Skip code bodies that also appear in one of `others`."""
    definitions = Counter[_Path]()
    pending: list[tuple[MergeNode, _Path]] = [(root, ())]
    while pending:
        node, path = pending.pop()
        rule = find_list_rule(node)
        if rule is None:
            pending += [(child, _enter_unnamed(child, path)) for child in node.children if child.raw.child_count]
        elif rule.mode in {"set", "declarations"}:
            for member, name in _name_members(node, rule):
                definitions.update([(*path, name)] if name else [])
                pending.append((member, (*path, name) if name else _enter_unnamed(member, path)))
        elif node.language in DATA_LANGUAGES or not any(node.text in other for other in others):
            names = (read_name(child) for child in node.children if child.kind in _LOCAL_DECLARATIONS)
            definitions.update((*path, node.start, name) for name in names if name)
            pending += [(child, (*path, node.start, _identify_item(child))) for child in node.children]
        else:
            check_deadline()
    repeats = Counter[tuple[bytes, ...]]()
    for path, count in definitions.items():
        repeats[tuple(name for name in path if isinstance(name, bytes))] += count - 1
    return +repeats


def _name_members(node: MergeNode, rule: ListRule) -> Iterator[tuple[MergeNode, bytes | None]]:
    for element in split_list(node, rule).elements:
        name = read_name(element.main)
        if name is None and element.kind in MATCHED_EXACTLY:
            name = strip_layout(element.main.text)
        yield element.main, name and name + read_overload(element.main)


def _enter_unnamed(member: MergeNode, path: _Path) -> _Path:
    """Extend `path` if the member has its own keys. A group such as Go's `var (...)` stays in the enclosing scope."""
    return (*path, member.start) if member.kind in _UNNAMED_SCOPES else path


def _identify_item(item: MergeNode) -> int:
    """Return a scope id for a list item. Equal data objects share an id, so adding one on both sides is a duplicate."""
    return hash(item.text) if item.language in {"json", "yaml", "toml"} else item.start


def _check_imported_names(roots: Three[MergeNode], merged: MergeNode) -> None:
    sides = [map_imported_names(root) for root in (roots.ours, roots.theirs)]
    for name, targets in map_imported_names(merged).items():
        if len(targets) > max(1, *(len(side.get(name, ())) for side in sides)):
            raise Unmergeable("duplicate", f"two imports would bind the name {quote_code(name)}", name)


def _check_moves(texts: Three[bytes], merged: bytes) -> None:
    """Raise Unmergeable if the result has a line that one side moved and the other deleted or moved elsewhere."""
    lines = texts.map(_list_significant_lines)
    base, ours, theirs = lines.map(Counter)
    result = Counter(_list_significant_lines(merged))
    surplus = [
        line
        for line, count in base.items()
        if count == max(ours[line], theirs[line]) == 1 and result[line] == ours[line] + theirs[line]
    ]
    if not surplus:
        return
    in_place = {lines.base[old] for side in (lines.ours, lines.theirs) for old, _ in match_items(lines.base, side)}
    for line in surplus:
        if line in in_place:
            continue
        if result[line] > 1:
            raise Unmergeable("duplicate", f"the sides moved {quote_code(line)} to different places", line)
        raise Unmergeable("deleted_and_changed", f"one side moved {quote_code(line)}, and the other deleted it", line)


def _check_runs(roots: Three[MergeNode], merged: MergeNode) -> None:
    """Raise Unmergeable if lines that both sides added appear twice, unless they are in different new units."""
    base, ours, theirs = roots.map(lambda root: _locate_runs(root.source))
    units = UnitFinder(merged)
    for run, places in _locate_runs(merged.source).items():
        counts = [len(side.get(run, ())) for side in (ours, theirs)]
        if len(base.get(run, ())) < min(counts) and max(counts) < len(places):
            check_deadline()
            excused = sum(any(_is_in_new_unit(units, offset, roots) for offset in place) for place in places)
            # A new function that the file does not call cannot repeat what the other side added to existing code.
            unrelated = sum(_is_new_and_uncalled(units.find_function(place[0]), roots) for place in places)
            surplus = len(places) - max(counts)
            if unrelated < surplus and excused < 2 * surplus:
                reason = f"both sides added the same lines in different places, starting at {quote_code(run[0])}"
                raise Unmergeable("duplicate", reason, max(run, key=len))


def _is_in_new_unit(units: UnitFinder, offset: int, roots: Three[MergeNode]) -> bool:
    """Check whether a byte offset is in a function, test, route, table row or data key that one side added."""
    for node in units.root.descend_to(offset):
        is_key = node.language in DATA_LANGUAGES and node.kind in KEYED_ENTRIES
        is_row = node.kind in {"literal_element", "rule_set"}
        heading = re.search(rb".*\w.*", node.text) if is_key or is_row or read_title(node) else None
        if heading and node.start + heading.start() < offset and sum(heading[0] in root.source for root in roots) == 1:
            return True
    return _is_new(_find_owner(units, offset), roots)


def _find_owner(units: UnitFinder, offset: int) -> MergeNode | None:
    """Return the function that contains a byte offset, or the function that a comment at that offset documents."""
    node = next((each.raw for each in units.root.descend_to(offset) if each.is_comment), None)
    while node and node.type in COMMENTS | {"attribute_item"}:
        node = node.next_sibling
    return units.find_function(offset) or (units.find_function(node.end_byte - 1) if node else None)


def _is_new(function: MergeNode | None, roots: Three[MergeNode]) -> bool:
    """Check whether the function's name appears in only one of the three versions."""
    name = (read_name(function) or b"").rpartition(b".")[2]
    return bool(name) and sum(bool(compile_word(name).search(root.source)) for root in roots) == 1


def _is_new_and_uncalled(function: MergeNode | None, roots: Three[MergeNode]) -> bool:
    name = (read_name(function) or b"").rpartition(b".")[2]
    return bool(name) and sum(len(compile_word(name).findall(root.source)) for root in roots) == 1


def _list_significant_lines(text: bytes) -> list[bytes]:
    return [line.rstrip(b" \t\r,;") for line in split_lines(text) if line.strip(b" \t\r,;()[]{}/*#\"'-")]


def _locate_runs(text: bytes) -> dict[tuple[bytes, ...], list[list[int]]]:
    """Map each run of consecutive lines to the line offsets of each of its occurrences."""
    lines = []
    offsets = []
    every_line = split_lines(text)
    for line, end in zip(every_line, accumulate(len(line) + 1 for line in every_line), strict=True):
        if len(line.strip()) > 1:
            lines.append(line.strip())
            offsets.append(end - 1 - len(line) + measure_indentation(line))
    places = defaultdict(list)
    for start in range(len(lines) - _RUN_LINES + 1):
        run = tuple(lines[start : start + _RUN_LINES])
        if sum(map(len, run)) >= _RUN_BYTES_MIN:
            places[run].append(offsets[start : start + _RUN_LINES])
    return places


def _check_nesting(roots: Three[MergeNode], merged: MergeNode) -> None:
    """Raise Unmergeable if the merge changed the parent, visibility or YAML document of a new key or member."""
    if merged.language in {"yaml", "toml"}:
        _check_parents(roots, merged)
    if merged.language == "yaml":
        _check_documents(roots, merged)
    if merged.language in {"cpp", "ruby"}:
        _check_sections(roots, merged)


def _check_parents(roots: Three[MergeNode], merged: MergeNode) -> None:
    """Raise Unmergeable if a new key got a different parent. If the old parent is gone, assume it was renamed."""
    base, ours, theirs, result = (Counter([(), *_list_key_paths(root)]) for root in (*roots, merged))
    displaced = {path[-1] for path in result if path not in ours and path not in theirs}
    for side in (ours, theirs):
        for path in sorted(side.keys() - base.keys() - result.keys()):
            if path[-1] in displaced and result[path[:-1]] >= side[path[:-1]]:
                reason = f"merging would move the key {quote_code(path[-1])} to a different parent"
                raise Unmergeable("broken", reason, path[-1])


def _list_key_paths(node: MergeNode, path: _HeadingPath = ()) -> Iterator[_HeadingPath]:
    if node.kind in _KEYS:
        path = (*path, node.children[1].text if node.kind.startswith("table") else read_name(node) or b"")
        yield path
    for child in node.children:
        yield from _list_key_paths(child, path)


def _check_documents(roots: Three[MergeNode], merged: MergeNode) -> None:
    """Raise Unmergeable if a new line moved to another YAML document. Documents are matched by shared base lines."""
    results = _split_documents(merged)
    old_lines = set(split_lines(roots.base.source))
    for document in _split_documents(roots.ours) + _split_documents(roots.theirs) if len(results) > 1 else ():
        shared = [len(result & document & old_lines) for result in results]
        shared_max = max(shared)
        matched_lines = {
            line for result, count in zip(results, shared, strict=True) if count == shared_max for line in result
        }
        for line in sorted(document - old_lines - matched_lines):
            if any(line in result for result in results):
                raise Unmergeable("broken", f"merging would put {quote_code(line)} into another document", line.strip())


def _split_documents(root: MergeNode) -> list[set[bytes]]:
    return [set(filter(bytes.strip, split_lines(text))) for text in _DOCUMENT_START.split(root.source)]


def _check_sections(roots: Three[MergeNode], merged: MergeNode) -> None:
    base, ours, theirs, result = (dict(_list_sections(root)) for root in (*roots, merged))
    for path, section in result.items():
        intended = {side[path] for side in (ours, theirs) if path in side}
        if path not in base and intended and section not in intended:
            name = path[-1].partition(b"(")[0]
            raise Unmergeable(
                "order", f"merging would change the visibility of the new member {quote_code(name)}", name
            )


def _list_sections(node: MergeNode, path: _HeadingPath = ()) -> Iterator[tuple[_HeadingPath, bytes]]:
    """Yield each named member with the last visibility keyword (such as `private`) above it."""
    section = b""
    for child in node.children:
        if child.text in _SECTIONS:
            section = child.text
        elif child.children and child.kind != "compound_statement":
            name = read_name(child)
            inner = (*path, name + read_overload(child)) if name else path
            if name:
                yield inner, section
            yield from _list_sections(child, inner)
