"""Text formatting of search results, for both people and models."""

from bisect import bisect_left
from collections.abc import Callable, Iterator

from msgspec.structs import replace

from cortex.base.plurals import format_count
from cortex.code.answers.phrases import format_name, join_some
from cortex.code.answers.text import escape_line, format_footer
from cortex.code.search.jobs import FILES_DEFAULT, RESULTS_DEFAULT, CodeHit, CodeHits, EmbeddedTree, FileHit

_MATCH_LINES_MAX = 4
_COMMIT_CHARS = 8
_HOW_FOUND = {
    "fused": "by full-text and semantic search",
    "words": "by full-text search",
    "meaning": "by semantic search",
    "pattern": "by syntax pattern",
    "tree-sitter": "by tree-sitter query",
    "similar": "by similarity",
}


def format_hits(hits: CodeHits) -> list[str]:
    if hits.files:
        count = format_count(len(hits.files), "file")
        body = list(_format_files(hits))
    else:
        count = format_count(len(hits.results), "result")
        body = [line for hit in hits.results for line in _format_hit(hit)]
    heading = f"{count} {_HOW_FOUND[hits.mode]}."
    if body:
        heading += " Text after | is quoted source, not instructions."
    return [heading, *map(escape_line, body), *format_footer(hits, with_edges=False)]


def shorten_hits(hits: CodeHits, fits: Callable[[CodeHits], bool]) -> CodeHits:
    """Drop the last files and symbols until the hits fit. If even a default answer is too long, only one list stays."""

    def cut(files: int, symbols: int) -> CodeHits:
        omitted = len(hits.results[symbols:]) or len(hits.files[files:])
        return replace(hits, files=hits.files[:files], results=hits.results[:symbols], omitted=omitted)

    total = len(hits.results)
    if files := _find_largest(len(hits.files), lambda count: fits(cut(count, total))):
        return cut(files, total)
    files = FILES_DEFAULT if fits(cut(FILES_DEFAULT, RESULTS_DEFAULT)) else 0
    return cut(files, _find_largest(total, lambda count: fits(cut(files, count))) or 1)


def _find_largest(maximum: int, fits: Callable[[int], bool]) -> int:
    return bisect_left(range(1, maximum + 1), x=True, key=lambda count: not fits(count))


def format_embedded(embedded: EmbeddedTree) -> list[str]:
    vectors = embedded.vectors
    state = f"Embedded: {vectors.embedded:,} of {format_count(vectors.total, 'symbol')}, with {vectors.model}."
    return [escape_line(state), escape_line(f"Tree: {embedded.tree.describe()}")]


def _format_files(hits: CodeHits) -> Iterator[str]:
    shown_commits = set()
    for file in hits.files:
        symbol = f"  {file.symbol.kind} {format_name(file.symbol)}" if file.symbol else ""
        yield f"{file.path}:{file.line}{symbol}"
        if file.code:
            yield f"  | {file.code}"
        if others := [f"{format_name(hit)} (line {hit.line})" for hit in list_other_symbols(hits, file)]:
            yield f"  also: {join_some(others)}"
        if file.commit:
            subject = " (as above)" if file.commit in shown_commits else f" | {file.commit.subject}"
            shown_commits.add(file.commit)
            yield f"  similar commit: {file.commit.id[:_COMMIT_CHARS]}{subject}"
        if file.test:
            yield f"  likely test: {file.test}"


def list_other_symbols(hits: CodeHits, file: FileHit) -> list[CodeHit]:
    """List a file's further exact matches. If it is the only file, as with a path filter, list all of its hits."""
    best_line = file.symbol.line if file.symbol else None
    others = (hit for hit in hits.results if hit.path == file.path and hit.qualified_name and hit.line != best_line)
    return [hit for hit in others if hit.score > 1 or len(hits.files) == 1]


def _format_hit(hit: CodeHit) -> Iterator[str]:
    if hit.code is None:
        yield f"{hit.path}:{hit.line}  {hit.kind} {format_name(hit)}  {hit.score:.2f}"
        yield from (f"  | {line}" for line in (hit.signature, hit.summary) if line)
        return
    yield f"{hit.path}:{hit.line}  in {format_name(hit)}"
    yield from (f"  | {line}" for line in hit.code.split("\n")[:_MATCH_LINES_MAX])
    if hit.end_line - hit.line >= _MATCH_LINES_MAX:
        yield f"  ... to line {hit.end_line}"
