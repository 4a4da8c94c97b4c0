"""The merge of one file, from the bytes of its three versions to a `FileMerge`."""

import re
from collections import Counter
from collections.abc import Callable, Container, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import accumulate, islice, product

from msgspec.structs import replace

from cortex.code.merge.auto_resolved import find_auto_resolved, outline_conflicts
from cortex.code.merge.blocks import merge_blocks
from cortex.code.merge.conflicts import add_proposals, describe_conflicts, make_conflict
from cortex.code.merge.deadline import MERGE_SECONDS_MAX, check_deadline, limit_time
from cortex.code.merge.diff import find_edits, is_ambiguous, match_items, merge_lines, split_lines
from cortex.code.merge.gates.additions import find_competing_additions, find_double_increments
from cortex.code.merge.gates.contracts import find_broken_contracts
from cortex.code.merge.gates.integrity import check_syntax
from cortex.code.merge.gates.outline import Outline
from cortex.code.merge.gates.references import find_broken_references, find_calls
from cortex.code.merge.git_merge import GitMerge, merge_with_git
from cortex.code.merge.line_formats import find_line_format
from cortex.code.merge.lock_files import advise_on_lock_file
from cortex.code.merge.results import FileMerge, LineSpan, MergeMethod, MergeWarning, Side, TextFormat
from cortex.code.merge.tokens import measure_indentation
from cortex.code.merge.tree.kinds import LANGUAGES_WITHOUT_BINDINGS
from cortex.code.merge.tree.merger import SettlingMerger, TreeMerger
from cortex.code.merge.tree.nodes import MergeNode, parse_root
from cortex.code.merge.units import UnitFinder
from cortex.code.merge.variants import (
    MergeVariants,
    build_line_variants,
    build_placement_variants,
    build_rival_variants,
    build_variants,
    merge_cleanly,
)
from cortex.code.merge.versions import Three, Unmergeable
from cortex.code.syntax.decoding import detect_encoding, is_binary
from cortex.code.syntax.detection import detect_language
from cortex.errors import ParseError

# A larger file is merged by lines alone.
SYNTAX_BYTES_MAX = 1024 * 1024
# A larger file is not merged as text.
TEXT_BYTES_MAX = 16 * 1024 * 1024
# The extra time allowed after a timeout, to narrow the conflict down to the changed lines.
_NARROWING_SECONDS_MAX = 2.0
_AMBIGUOUS = "repeated lines make the position of an edit ambiguous"
_CONFLICT_MARKER = re.compile(rb"^<{3,} ", re.MULTILINE)

_WARNINGS_MAX = 20


def merge_file(
    base: bytes,
    ours: bytes,
    theirs: bytes,
    path: str,
    *,
    package_names: Container[str] = (),
    seconds_max: float = MERGE_SECONDS_MAX,
) -> FileMerge:
    """Merge three versions of a file. Any change that no rule can merge becomes a conflict in the result.

    If git merges the file cleanly, the result is git's bytes, or a conflict if a check objects to them.

    `path` determines the language, and whether this is a lock file. `base` is empty if both sides added the file.
    `seconds_max` is CPU time. `package_names` are names from other files that need no import, as within a Go package.
    """
    contents = Three(base, ours, theirs)

    def merge_texts(texts: Three[bytes], text_format: TextFormat) -> FileMerge:
        by_git, warnings = _ask_git(contents)
        results = [decode_result(result, text_format) for result in by_git.results] if by_git else None
        try:
            with limit_time(seconds_max):
                merge = replace(_merge_texts(texts, results, path, package_names), text_format=text_format)
                return _compare_with_git(replace(merge, warnings=merge.warnings + warnings), texts, by_git)
        except TimeoutError, ParseError:
            reason = f"the merge took more than {seconds_max:g} s"
        except RecursionError:
            reason = "the file is nested too deeply to be merged by syntax"
        return _refuse_changed_lines(texts, text_format, reason)

    return _merge_contents(contents, merge_texts)


def refuse_file(base: bytes, ours: bytes, theirs: bytes, reason: str) -> FileMerge:
    """Return conflicts of the kind `limit` for a file whose merge had to be killed. Nothing is parsed."""
    return _merge_contents(Three(base, ours, theirs), partial(_refuse_changed_lines, reason=reason))


def _merge_contents(contents: Three[bytes], merge_texts: Callable[[Three[bytes], TextFormat], FileMerge]) -> FileMerge:
    if (merged := contents.merge_trivially()) is not None:
        return FileMerge(parts=(merged.decode("latin-1"),), method="trivial")
    try:
        if max(contents.map(len)) > TEXT_BYTES_MAX:
            raise Unmergeable("binary", f"both sides changed a file of more than {TEXT_BYTES_MAX:,} bytes")
        texts, text_format = _decode_versions(contents)
    except Unmergeable as refusal:
        return _refuse_whole_file(contents.map(lambda content: content.decode("latin-1")), refusal)
    return merge_texts(texts, text_format)


def _ask_git(contents: Three[bytes]) -> tuple[GitMerge | None, tuple[MergeWarning, ...]]:
    try:
        return merge_with_git(contents), ()
    except OSError as error:
        return None, (MergeWarning(kind="unchecked", message=f"merged without git: {error}"),)


def _compare_with_git(merge: FileMerge, texts: Three[bytes], by_git: GitMerge | None) -> FileMerge:
    """Record the lines at which git would have stopped, and make sure that a result of git keeps its exact bytes."""
    if by_git is None:
        outline = outline_conflicts(texts)
    elif by_git.outline is None:
        outline = None
    else:
        outline = decode_result(by_git.outline, merge.text_format)
    if outline is not None:
        merge = replace(merge, auto_resolved=tuple(find_auto_resolved(merge, outline)))
    if by_git is None or not by_git.results or merge.conflicts:
        return merge
    content = by_git.results[0]
    if _is_misencoded(content, merge.text_format):
        refusal = Unmergeable("broken", "one side changed the file's encoding, and the other added text in the old one")
        return replace(_merge_by_lines(texts, refusal), text_format=merge.text_format)
    if merge.content == content:
        return merge
    return replace(merge, parts=(content.decode("latin-1"),), text_format=TextFormat())


def _merge_texts(
    texts: Three[bytes], git_results: list[bytes] | None, path: str, package_names: Container[str]
) -> FileMerge:
    """Check git's result if it has one, and merge by Cortex's rules otherwise. `git_results` is None without git."""
    by_git = git_results[0] if git_results else None
    if (merged := texts.merge_trivially()) is not None:  # One side changed only the encoding or line endings.
        return FileMerge(parts=(merged.decode(),), method="trivial")
    if git_results is None and is_ambiguous(texts):
        return _merge_by_lines(texts, Unmergeable("order", _AMBIGUOUS))
    if git_results and len(git_results) > 1:
        reason = f"{_AMBIGUOUS}: ours is the result of `git merge`, and theirs that of `git merge-file`"
        variants = build_rival_variants(git_results[0], git_results[1], Unmergeable("order", reason))
        if variants:
            return FileMerge(parts=describe_conflicts(variants, texts), method="lines")
    if advice := advise_on_lock_file(path):
        if by_git is not None:
            return _accept_lines(by_git)
        return _merge_by_lines(texts, None if merge_lines(texts) is not None else Unmergeable("both_changed", advice))
    language = next(filter(None, texts.map(lambda text: detect_language(path, text))), None)
    obstacle = _find_obstacle(texts)
    if by_git is None and not obstacle and (merge := _merge_line_format(texts, path)):
        return merge
    if language and not obstacle:
        return _merge_source(texts, by_git, path, language, package_names)
    message = f"merged by lines and not checked: {obstacle}"
    warnings = (MergeWarning(kind="unchecked", message=message),) if language else ()
    return replace(_merge_by_lines(texts) if by_git is None else _accept_lines(by_git), warnings=warnings)


def _accept_lines(text: bytes) -> FileMerge:
    return FileMerge(parts=(text.decode(),), method="lines")


def _merge_by_lines(texts: Three[bytes], refusal: Unmergeable | None = None) -> FileMerge:
    return FileMerge(parts=describe_conflicts(build_line_variants(texts, refusal), texts), method="lines")


def _merge_line_format(texts: Three[bytes], path: str) -> FileMerge | None:
    """Merge the entries of a format such as `requirements.txt`. Return None to leave the file to the other methods."""
    line_format = find_line_format(path)
    variants = merge_blocks(texts, line_format) if line_format else None
    if not variants:
        return None
    # A merge by lines would repeat the entries of a side that was merged before.
    was_merged = variants.are_equal() and variants.ours in texts[1:]
    if was_merged or merge_lines(texts) is None:
        return FileMerge(parts=describe_conflicts(MergeVariants(variants), texts), method="syntax")
    return None


def _find_obstacle(texts: Three[bytes]) -> str | None:
    """Return the reason why the file cannot be merged by syntax, or None."""
    if max(texts.map(len)) > SYNTAX_BYTES_MAX:
        return f"the file has more than {SYNTAX_BYTES_MAX:,} bytes"
    # After criss-cross merges, git's base contains both halves of an old conflict. If the sides chose different halves,
    # a syntax merge would see each side delete the other's half, and would lose both.
    base, *sides = texts.map(lambda text: len(_CONFLICT_MARKER.findall(text)))
    return "the base has conflict markers" if base > max(sides) else None


def _merge_source(
    texts: Three[bytes], by_git: bytes | None, path: str, language: str, package_names: Container[str]
) -> FileMerge:
    roots = texts.map(lambda text: parse_root(text, language))
    warnings = _find_interferences(roots)
    merger = TreeMerger(path)
    variants = None
    refusals = list(find_broken_references(roots, package_names))
    if not refusals:
        if by_git is None and (side := _find_merged_side(roots, path)) is not None:
            return FileMerge(parts=(side.decode(),), method="syntax", warnings=warnings)
        objection = None if by_git is None else _find_objection(roots, by_git)
        method: MergeMethod = "lines"
        merged = by_git
        try:
            # After an objection, Cortex's own merge serves only to describe the conflict precisely.
            if merged is None or objection:
                merged, method = merge_cleanly(roots, merger)
            refusals += _find_incompatible_changes(roots, merges_by_lines=method == "lines")
            if objection and not refusals:
                variants = build_placement_variants(roots, path, merged, objection)
                refusals.append(objection)
            if not refusals:
                return FileMerge(parts=(merged.decode(),), method=method, warnings=warnings)
        except Unmergeable as refusal:
            refusals.append(refusal)
    parts = describe_conflicts(variants or build_variants(roots, merger, refusals), texts, roots)
    return FileMerge(parts=add_proposals(parts, language), method="syntax", warnings=warnings)


def _find_objection(roots: Three[MergeNode], merged: bytes) -> Unmergeable | None:
    try:
        check_syntax(roots, merged)
    except Unmergeable as refusal:
        return refusal
    return None


def _find_incompatible_changes(roots: Three[MergeNode], *, merges_by_lines: bool) -> Iterator[Unmergeable]:
    """Yield changes that merge into valid code but are incompatible. A merge by syntax gets an extra check."""
    if roots.base.language in {"markdown", "html", "css", "sql"}:
        return
    outlines = roots.map(Outline)
    yield from find_broken_contracts(outlines)
    yield from find_double_increments(outlines)
    if not merges_by_lines:
        yield from find_competing_additions(outlines)


def _refuse_changed_lines(texts: Three[bytes], text_format: TextFormat, reason: str) -> FileMerge:
    refusal = Unmergeable("limit", reason)
    try:
        with limit_time(_NARROWING_SECONDS_MAX):
            merge = _merge_by_lines(texts, refusal)
    except TimeoutError:
        merge = _refuse_whole_file(texts.map(bytes.decode), refusal)
    return replace(merge, text_format=text_format)


def _refuse_whole_file(texts: Three[str], refusal: Unmergeable) -> FileMerge:
    spans = texts.map(lambda text: LineSpan(1, text.count("\n")))
    return FileMerge(parts=(make_conflict(1, refusal, texts, spans),), method="trivial")


# Detection of a side that was already merged in, so that merging it again changes nothing. A heuristic removes the
# other side's edits. The guess is confirmed if merging those edits again gives the same text.


def _find_merged_side(roots: Three[MergeNode], path: str) -> bytes | None:
    """Return a side's text if it already is the result of a clean merge with the other side. Otherwise return None."""
    base, ours, theirs = roots
    merged = [side.source for side, other in ((ours, theirs), (theirs, ours)) if _contains(base, side, other, path)]
    return merged[0] if len(merged) == 1 else None


def _contains(base: MergeNode, side: MergeNode, other: MergeNode, path: str) -> bool:
    before, after, edited = (set(_list_lines(root)) for root in (base, side, other))
    new_lines = edited - before
    has_most_new_lines = 2 * len(new_lines & after) > len(new_lines)
    versions = Three(base, side, other)
    if not has_most_new_lines or _keeps_deleted_lines(versions) or _changes_deleted_code(versions):
        return False
    for text in _guess_earlier_texts(base, side, other):
        earlier = parse_root(text, base.language)
        for roots in (Three(base, earlier, other), Three(base, other, earlier)):
            with suppress(Unmergeable):
                if merge_cleanly(roots, TreeMerger(path))[0] == side.source:
                    return True
    return False


def _list_lines(root: MergeNode) -> list[bytes]:
    return list(filter(None, (line.strip(b" \t,") for line in split_lines(root.source))))


def _keeps_deleted_lines(roots: Three[MergeNode]) -> bool:
    """Check whether ours still has a line that theirs deleted. Repeating the merge would treat it as newly added.

    A line that theirs also has elsewhere, such as `try {`, counts only at its old position.
    """
    lines = roots.map(_list_lines)
    base, ours, theirs = lines.map(Counter)
    surplus = {line for line in base - theirs if ours[line] > theirs[line]}
    if not surplus <= theirs.keys():
        return True
    in_ours, in_theirs = (dict(match_items(lines.base, side)) for side in (lines.ours, lines.theirs))
    return any(lines.base[row] in surplus for row in in_ours.keys() - in_theirs.keys())


def _changes_deleted_code(roots: Three[MergeNode]) -> bool:
    """Check whether ours changed code that theirs deleted. Repeating the merge would treat it as newly added."""
    base, ours, theirs = roots.map(lambda root: [line for line in split_lines(root.source) if line.strip()])
    deletions = {new.start for _, new in find_edits(base, theirs) if new.start == new.stop}
    if any(old.start in deletions for old, _ in find_edits(theirs, ours)):
        return True
    merger = SettlingMerger(TreeMerger(), "ours")
    with suppress(Unmergeable):
        merger.merge_roots(roots)
    return any(refusal.kind == "deleted_and_changed" and places.ours for refusal, places in merger.refusals)


def _guess_earlier_texts(base: MergeNode, side: MergeNode, other: MergeNode) -> Iterator[bytes]:
    yield _revert_lines(*(split_lines(root.source) for root in (base, side, other)))
    with suppress(Unmergeable):
        yield TreeMerger().merge_roots(Three(other, side, base))


def _revert_lines(base: list[bytes], side: list[bytes], other: list[bytes]) -> bytes:
    """Return `side` without the edits that turn `base` into `other`, even if they are adjacent to its own edits."""
    places = dict(match_items(other, side))
    slots = [[line] for line in side]
    for old, new in find_edits(base, other):
        added = [places[row] for row in range(new.start, new.stop) if row in places]
        for place in added:
            slots[place] = []
        if added or new.stop in places:
            slots[added[0] if added else places[new.stop]][:0] = base[old]
    return b"\n".join(line for slot in slots for line in slot)


def _decode_versions(contents: Three[bytes]) -> tuple[Three[bytes], TextFormat]:
    """Return each version as UTF-8 lines that end in LF, and the format for the result. Raises Unmergeable."""
    if any(contents.map(is_binary)):
        raise Unmergeable("binary", "both sides changed a binary file")
    texts, encoding = _decode(contents)
    has_mark = _merge_property(texts.map(lambda text: text.startswith("\ufeff")), default=False)
    texts = texts.map(lambda text: text.removeprefix("\ufeff"))
    texts, line_end = _normalize_line_ends(texts)
    omits_last = _merge_property(texts.map(lambda text: not text.endswith("\n") if text else None), default=False)
    texts = texts.map(lambda text: text and text.removesuffix("\n") + "\n")
    return texts.map(str.encode), TextFormat(
        encoding=encoding,
        byte_order_mark=has_mark and encoding.startswith("utf"),
        line_end=line_end,
        omits_last_line_end=omits_last,
    )


def decode_result(content: bytes, text_format: TextFormat) -> bytes:
    """Return git's merge of the versions in the form that `_decode_versions` gives them."""
    text = content.decode(text_format.encoding, "replace").removeprefix("\ufeff").replace(text_format.line_end, "\n")
    return (text and text.removesuffix("\n") + "\n").encode()


def _is_misencoded(content: bytes, text_format: TextFormat) -> bool:
    return content.decode(text_format.encoding, "replace").encode(text_format.encoding, "replace") != content


def _merge_property[T](values: Three[T | None], default: T) -> T:
    """Merge one format property. None means unknown, such as the line ending of a file with no line break."""
    changed = {value for value in (values.ours, values.theirs) if value is not None and value != values.base}
    if len(changed) == 1:
        return changed.pop()
    return default if values.base is None else values.base


def _normalize_line_ends(texts: Three[str]) -> tuple[Three[str], str]:
    if any(0 < text.count("\r\n") < text.count("\n") for text in texts):
        return texts, "\n"  # With mixed line ends each CR stays part of its line.
    line_ends = texts.map(lambda text: next((end for end in ("\r\n", "\n", "\r") if end in text), None))
    normalized = Three(*(text.replace(end or "\n", "\n") for text, end in zip(texts, line_ends, strict=True)))
    return normalized, _merge_property(line_ends, default="\n")


def _decode(contents: Three[bytes]) -> tuple[Three[str], str]:
    encodings = contents.map(_find_lossless_encoding)
    if "latin-1" in encodings:
        # Latin-1 and cp1252 are both guesses for non-Unicode text. A single byte can change the guess.
        encodings = encodings.map(lambda name: "latin-1" if name == "cp1252" else name)
    texts = Three(*(content.decode(name or "ascii") for content, name in zip(contents, encodings, strict=True)))
    encoding = _merge_property(encodings, default="utf-8")
    if encodings.base in {"utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"} and None in encodings:
        encoding = "utf-8"  # A side converted the file, and it happens to be ASCII.
    in_use = {name for name in encodings if name}
    if len(in_use) > 1 and not all(name.startswith("utf") for name in in_use) and not _is_converted(texts, encoding):
        raise Unmergeable("binary", f"the versions have different encodings: {', '.join(sorted(in_use))}")
    return texts, encoding


def _is_converted(texts: Three[str], encoding: str) -> bool:
    """Check whether a side converted the file to `encoding` without loss.

    A non-ASCII character that all versions share confirms that the encodings were detected correctly.
    """
    base, ours, theirs = texts.map(lambda text: set(text) - {"\ufeff"})
    needed = "".join(ours | theirs)
    return not "".join(base & ours & theirs).isascii() and needed.encode(encoding, "replace").decode(encoding) == needed


def _find_lossless_encoding(content: bytes) -> str | None:
    """Return an encoding that round-trips the content, or None for ASCII, which is compatible with any encoding."""
    if content.isascii() and b"\0" not in content:
        return None
    encoding = detect_encoding(content)
    if content.decode(encoding, "replace").encode(encoding, "replace") == content:
        return encoding
    if b"\0" in content:
        raise Unmergeable("binary", f"both sides changed a file that is not valid {encoding}")
    return "latin-1"


# Warnings about changes that merge but may be incompatible. Calls are matched by name, within a single file.


@dataclass(frozen=True)
class _SideChanges:
    """The lines that a side wrote, and the existing functions that it changed. Each function has its new tokens."""

    side: Side
    units: UnitFinder
    rows: set[int]
    functions: dict[str, list[bytes]]


def _find_interferences(roots: Three[MergeNode]) -> tuple[MergeWarning, ...]:
    if roots.base.language in LANGUAGES_WITHOUT_BINDINGS:
        return ()
    base = UnitFinder(roots.base)
    ours = _read_changes(base, roots.ours, "ours")
    theirs = _read_changes(base, roots.theirs, "theirs")
    warnings = [
        *islice(_warn_of_callees(ours, theirs), _WARNINGS_MAX),
        *islice(_warn_of_callees(theirs, ours), _WARNINGS_MAX),
    ]
    return tuple(warnings or islice(_warn_of_common_callers(base, ours, theirs), _WARNINGS_MAX))


def _warn_of_callees(changer: _SideChanges, user: _SideChanges) -> Iterator[MergeWarning]:
    for unit, tokens in changer.functions.items():
        if user.functions.get(unit) == tokens:
            continue
        calls = (call for call in find_calls(user.units.root, unit) if call.start_point[0] in user.rows)
        for caller in sorted({user.units.name_unit(call.start_byte) for call in calls} - {unit}):
            place = f"in `{caller}`" if caller else "at the top level"
            message = f"{changer.side} changed `{unit}`, which new or changed lines of {user.side} call {place}"
            yield MergeWarning(kind="changed_callee", message=message, side=changer.side, unit=unit, other_unit=caller)


def _warn_of_common_callers(base: UnitFinder, ours: _SideChanges, theirs: _SideChanges) -> Iterator[MergeWarning]:
    only_ours = ours.functions.keys() - theirs.functions
    only_theirs = theirs.functions.keys() - ours.functions
    if not (only_ours and only_theirs):
        return
    callers = {
        unit: {base.name_unit(call.start_byte) for call in find_calls(base.root, unit)} - {"", unit}
        for unit in only_ours | only_theirs
    }
    for unit, other in product(sorted(only_ours), sorted(only_theirs)):
        if common := callers[unit] & callers[other]:
            message = f"ours changed `{unit}` and theirs changed `{other}`, and `{min(common)}` calls both"
            yield MergeWarning(kind="common_caller", message=message, side="ours", unit=unit, other_unit=other)


def _read_changes(base: UnitFinder, root: MergeNode, side: Side) -> _SideChanges:
    units = UnitFinder(root)
    edits = list(find_edits(split_lines(base.root.source), split_lines(root.source)))
    before = _read_functions(base, [old for old, _ in edits])
    after = _read_functions(units, [new for _, new in edits])
    functions = {name: after.get(name, []) for name, tokens in before.items() if after.get(name) != tokens}
    return _SideChanges(side, units, {row for _, new in edits for row in range(new.start, new.stop)}, functions)


def _read_functions(units: UnitFinder, spans: list[slice]) -> dict[str, list[bytes]]:
    lines = split_lines(units.root.source)
    offsets = [0, *accumulate(len(line) + 1 for line in lines)]
    functions: dict[str, list[bytes]] = {}
    seen: set[MergeNode] = set()
    for span in spans:
        check_deadline()
        above = next((row for row in reversed(range(span.start)) if lines[row].strip()), 0)
        below = next((row for row in range(span.stop, len(lines)) if lines[row].strip()), len(lines) - 1)
        for row in range(above, below + 1):
            # Try both ends of the line, because `export const` may precede a function and a comment may follow it.
            for column in (measure_indentation(lines[row]), max(len(lines[row].rstrip(b" \r;,")) - 1, 0)):
                function = units.find_function(offsets[row] + column)
                if function and function not in seen:
                    seen.add(function)
                    functions.setdefault(units.name_unit(function.start), []).extend(_list_tokens(function))
    return functions


def _list_tokens(function: MergeNode) -> Iterator[bytes]:
    pending = [function]
    while pending:
        node = pending.pop()
        if not node.is_comment and not (node.kind == "expression_statement" and node.find_child("string")):
            pending += node.children
            yield node.kind.encode() if node.children else node.text
