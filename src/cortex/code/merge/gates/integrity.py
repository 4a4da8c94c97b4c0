"""Checks for a corrupt result: new syntax errors, lost or extra tokens, and changed indentation."""

import json
import tomllib
import warnings
from collections import Counter
from collections.abc import Callable

from cortex.code.merge.deadline import check_deadline
from cortex.code.merge.diff import find_edits, split_lines
from cortex.code.merge.gates.clashes import check_clashes
from cortex.code.merge.gates.duplicates import check_duplicates
from cortex.code.merge.gates.imports import map_imported_names
from cortex.code.merge.gates.lines import check_moves, check_runs
from cortex.code.merge.gates.nesting import check_nesting
from cortex.code.merge.tokens import count_tokens, quote_code
from cortex.code.merge.tree.kinds import IMPORTS
from cortex.code.merge.tree.names import read_name
from cortex.code.merge.tree.nodes import MergeNode, parse_root
from cortex.code.merge.versions import Three, Unmergeable

# The merge adds and drops these when it joins lists.
_PUNCTUATION = frozenset(bytes([character]) for character in b",;\"'`()[]{}")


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
    check_duplicates(roots, merged)
    check_clashes(roots, merged)
    check_nesting(roots, merged)
    check_runs(roots, merged)
    check_moves(roots.map(lambda root: root.source), text)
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
