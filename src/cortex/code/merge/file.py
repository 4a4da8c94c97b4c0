"""The merge of one file, from the bytes of its three versions to a `FileMerge`."""

import re
from collections.abc import Callable, Container, Iterator

from msgspec.structs import replace

from cortex.code.merge.blocks import merge_blocks
from cortex.code.merge.clean import merge_cleanly
from cortex.code.merge.conflicts import add_proposals, describe_conflicts, make_conflict
from cortex.code.merge.deadline import MERGE_SECONDS_MAX, limit_time
from cortex.code.merge.diff import merge_lines
from cortex.code.merge.gates.additions import find_competing_additions, find_double_increments
from cortex.code.merge.gates.contracts import find_broken_contracts
from cortex.code.merge.gates.outline import Outline
from cortex.code.merge.gates.references import find_broken_references
from cortex.code.merge.interference import find_interferences
from cortex.code.merge.line_formats import find_line_format
from cortex.code.merge.lock_files import advise_on_lock_file
from cortex.code.merge.repeated import find_merged_side
from cortex.code.merge.results import FileMerge, LineSpan, MergeWarning
from cortex.code.merge.text_formats import decode_versions
from cortex.code.merge.tree.merger import TreeMerger
from cortex.code.merge.tree.nodes import MergeNode, parse_root
from cortex.code.merge.variants import MergeVariants, build_line_variants, build_variants
from cortex.code.merge.versions import Three, Unmergeable
from cortex.code.syntax.detection import detect_language
from cortex.errors import ParseError

# A larger file is merged by lines alone.
SYNTAX_BYTES_MAX = 1024 * 1024
# A larger file is not merged as text.
TEXT_BYTES_MAX = 16 * 1024 * 1024
# The extra time allowed after a timeout, to narrow the conflict down to the changed lines.
_NARROWING_SECONDS_MAX = 2.0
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

    `path` determines the language, and whether this is a lock file. `base` is empty if both sides added the file.
    `seconds_max` is CPU time. `package_names` are names from other files that need no import, as within a Go package.
    """
    return _merge_contents(
        Three(base, ours, theirs), lambda texts: _merge_in_time(texts, path, package_names, seconds_max)
    )


def refuse_file(base: bytes, ours: bytes, theirs: bytes, reason: str) -> FileMerge:
    """Return conflicts of the kind `limit` for a file whose merge had to be killed. Nothing is parsed."""
    return _merge_contents(Three(base, ours, theirs), lambda texts: _refuse_changed_lines(texts, reason))


def _merge_contents(contents: Three[bytes], merge_texts: Callable[[Three[bytes]], FileMerge]) -> FileMerge:
    if (merged := contents.merge_trivially()) is not None:
        return FileMerge(parts=(merged.decode("latin-1"),), method="trivial")
    try:
        if max(contents.map(len)) > TEXT_BYTES_MAX:
            raise Unmergeable("binary", f"both sides changed a file of more than {TEXT_BYTES_MAX:,} bytes")
        texts, text_format = decode_versions(contents)
    except Unmergeable as refusal:
        return _refuse_whole_file(contents.map(lambda content: content.decode("latin-1")), refusal)
    return replace(merge_texts(texts), text_format=text_format)


def _merge_in_time(texts: Three[bytes], path: str, package_names: Container[str], seconds_max: float) -> FileMerge:
    try:
        with limit_time(seconds_max):
            return _merge_texts(texts, path, package_names)
    except (TimeoutError, ParseError):
        return _refuse_changed_lines(texts, f"the merge took more than {seconds_max:g} s")
    except RecursionError:
        return _refuse_changed_lines(texts, "the file is nested too deeply to be merged by syntax")


def _merge_texts(texts: Three[bytes], path: str, package_names: Container[str]) -> FileMerge:
    if (merged := texts.merge_trivially()) is not None:  # One side changed only the encoding or line endings.
        return FileMerge(parts=(merged.decode(),), method="trivial")
    if advice := advise_on_lock_file(path):
        refusal = None if merge_lines(texts) is not None else Unmergeable("both_changed", advice)
        return FileMerge(parts=describe_conflicts(build_line_variants(texts, refusal), texts), method="lines")
    language = next(filter(None, texts.map(lambda text: detect_language(path, text))), None)
    obstacle = _find_obstacle(texts)
    line_format = None if obstacle else find_line_format(path)
    variants = merge_blocks(texts, line_format) if line_format else None
    # A merge by lines would repeat the entries of a side that was merged before.
    if variants and (merge_lines(texts) is None or (variants.are_equal() and variants.ours in texts[1:])):
        return FileMerge(parts=describe_conflicts(MergeVariants(variants), texts), method="syntax")
    if language and not obstacle:
        return _merge_source(texts, language, package_names)
    message = f"merged by lines and not checked: {obstacle}"
    warnings = (MergeWarning(kind="unchecked", message=message),) if language else ()
    return FileMerge(parts=describe_conflicts(build_line_variants(texts), texts), method="lines", warnings=warnings)


def _find_obstacle(texts: Three[bytes]) -> str | None:
    """Return the reason why the file cannot be merged by syntax, or None."""
    if max(texts.map(len)) > SYNTAX_BYTES_MAX:
        return f"the file has more than {SYNTAX_BYTES_MAX:,} bytes"
    # After criss-cross merges, git's base contains both halves of an old conflict. If the sides chose different halves,
    # a syntax merge would see each side delete the other's half, and would lose both.
    base, *sides = texts.map(lambda text: len(_CONFLICT_MARKER.findall(text)))
    return "the base has conflict markers" if base > max(sides) else None


def _merge_source(texts: Three[bytes], language: str, package_names: Container[str]) -> FileMerge:
    roots = texts.map(lambda text: parse_root(text, language))
    warnings = find_interferences(roots)
    merger = TreeMerger()
    refusals = list(find_broken_references(roots, package_names))
    if not refusals:
        if (side := find_merged_side(roots)) is not None:
            return FileMerge(parts=(side.decode(),), method="syntax", warnings=warnings)
        try:
            merged, method = merge_cleanly(roots, merger)
            if not (refusals := list(_find_incompatible_changes(roots, merges_by_lines=method == "lines"))):
                return FileMerge(parts=(merged.decode(),), method=method, warnings=warnings)
        except Unmergeable as refusal:
            refusals.append(refusal)
    parts = describe_conflicts(build_variants(roots, merger, refusals), texts, roots)
    return FileMerge(parts=add_proposals(parts, language), method="syntax", warnings=warnings)


def _find_incompatible_changes(roots: Three[MergeNode], *, merges_by_lines: bool) -> Iterator[Unmergeable]:
    """Yield changes that merge into valid code but are incompatible. A merge by syntax gets an extra check."""
    if roots.base.language in {"markdown", "html", "css", "sql"}:
        return
    outlines = roots.map(Outline)
    yield from find_broken_contracts(outlines)
    yield from find_double_increments(outlines)
    if not merges_by_lines:
        yield from find_competing_additions(outlines)


def _refuse_changed_lines(texts: Three[bytes], reason: str) -> FileMerge:
    refusal = Unmergeable("limit", reason)
    try:
        with limit_time(_NARROWING_SECONDS_MAX):
            return FileMerge(parts=describe_conflicts(build_line_variants(texts, refusal), texts), method="lines")
    except TimeoutError:
        return _refuse_whole_file(texts.map(bytes.decode), refusal)


def _refuse_whole_file(texts: Three[str], refusal: Unmergeable) -> FileMerge:
    spans = texts.map(lambda text: LineSpan(1, text.count("\n")))
    return FileMerge(parts=(make_conflict(1, refusal, texts, spans),), method="trivial")
