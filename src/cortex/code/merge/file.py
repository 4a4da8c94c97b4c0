"""The merge of one file, from the bytes of its three versions to a `FileMerge`."""

import re
from collections.abc import Callable, Container, Iterator
from functools import partial

from msgspec.structs import replace

from cortex.code.merge.auto_resolved import find_auto_resolved, outline_conflicts
from cortex.code.merge.blocks import merge_blocks
from cortex.code.merge.clean import merge_cleanly
from cortex.code.merge.conflicts import add_proposals, describe_conflicts, make_conflict
from cortex.code.merge.deadline import MERGE_SECONDS_MAX, limit_time
from cortex.code.merge.diff import is_ambiguous, merge_lines
from cortex.code.merge.gates.additions import find_competing_additions, find_double_increments
from cortex.code.merge.gates.contracts import find_broken_contracts
from cortex.code.merge.gates.integrity import check_syntax
from cortex.code.merge.gates.outline import Outline
from cortex.code.merge.gates.references import find_broken_references
from cortex.code.merge.git_merge import GitMerge, merge_with_git
from cortex.code.merge.interference import find_interferences
from cortex.code.merge.line_formats import find_line_format
from cortex.code.merge.lock_files import advise_on_lock_file
from cortex.code.merge.repeated import find_merged_side
from cortex.code.merge.results import FileMerge, LineSpan, MergeMethod, MergeWarning, TextFormat
from cortex.code.merge.text_formats import decode_result, decode_versions, is_misencoded
from cortex.code.merge.tree.merger import TreeMerger
from cortex.code.merge.tree.nodes import MergeNode, parse_root
from cortex.code.merge.variants import (
    MergeVariants,
    build_line_variants,
    build_placement_variants,
    build_rival_variants,
    build_variants,
)
from cortex.code.merge.versions import Three, Unmergeable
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
        texts, text_format = decode_versions(contents)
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
    if is_misencoded(content, merge.text_format):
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
    warnings = find_interferences(roots)
    merger = TreeMerger(path)
    variants = None
    refusals = list(find_broken_references(roots, package_names))
    if not refusals:
        if by_git is None and (side := find_merged_side(roots, path)) is not None:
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
