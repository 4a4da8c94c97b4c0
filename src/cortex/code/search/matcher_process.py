"""The process that matches a pattern or query against files. It is killable, as matching can take exponential time."""

import re
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import cache, partial

import msgspec
from msgspec import Struct
from tree_sitter import Node, Query, QueryCursor, QueryError

from cortex.base.system.child_main import limit_memory, limit_time, open_response_pipe, read_frame, write_frame
from cortex.code.search.pattern import Captures, CodePattern, SyntaxMatch
from cortex.code.syntax.detection import COMPONENT_LANGUAGES
from cortex.code.syntax.parsing import load_grammar, parse_source

FILE_SECONDS_MAX = 10.0
MEMORY_BYTES_MAX = 256 << 20


class MatchOrder(Struct, frozen=True):
    """A file to search."""

    mode: str
    query: str
    language: str
    source: bytes


class FileMatches(Struct, frozen=True):
    """The matches in a file, or why the query is not valid in its language."""

    matches: list[SyntaxMatch] = []
    error: str | None = None


def serve() -> None:
    responses = open_response_pipe()
    limit_memory(MEMORY_BYTES_MAX)
    while request := read_frame(sys.stdin.buffer):
        limit_time(FILE_SECONDS_MAX)
        write_frame(responses, msgspec.msgpack.encode(match_file(msgspec.msgpack.decode(request, type=MatchOrder))))


def match_file(order: MatchOrder) -> FileMatches:
    try:
        if order.language in COMPONENT_LANGUAGES:
            return FileMatches(_match_component(order))
        find_matches = _compile_query(order.mode, order.query, order.language)
        return FileMatches(find_matches(parse_source(order.source, order.language).root_node, order.source))
    except (QueryError, re.error) as error:
        return FileMatches(error=str(error))


def _match_component(order: MatchOrder) -> list[SyntaxMatch]:
    """Match the scripts of a component and the code in its template. The query must be valid for TypeScript."""
    # Imported here to keep start-up fast for repositories without components.
    from cortex.code.languages.components.parsing import TEMPLATE_GRAMMAR, ComponentSource

    _compile_query(order.mode, order.query, TEMPLATE_GRAMMAR)
    matches = []
    for code, root, grammar in ComponentSource(order.source, order.language).list_trees():
        with suppress(QueryError):  # the query names nodes that this script's grammar does not have
            inside = _compile_query(order.mode, order.query, grammar)(root, order.source)
            matches += [match for match in inside if code.start <= match.start and match.end <= code.end]
    return sorted(matches, key=lambda match: (match.start, match.end))


@cache
def _compile_query(mode: str, text: str, language: str) -> Callable[[Node, bytes], list[SyntaxMatch]]:
    if mode == "pattern":
        return CodePattern(text).find_matches
    query = Query(load_grammar(language), text)
    if not query.capture_count:
        query = Query(load_grammar(language), f"[{text}\n] @match")
    return partial(_run_query, query)


def _run_query(query: Query, root: Node, _source: bytes) -> list[SyntaxMatch]:
    """Run a tree-sitter query. Each match spans from its first captured node to its last."""
    matches = {}
    for _, captured in QueryCursor(query).matches(root, _refuse_predicate):
        captures: Captures = {name: (nodes[0].start_byte, nodes[-1].end_byte) for name, nodes in captured.items()}
        if spans := tuple(sorted(captures.values())):
            matches[spans] = SyntaxMatch(spans[0][0], max(end for _, end in spans), captures)
    return [matches[spans] for spans in sorted(matches)]


def _refuse_predicate(predicate: str, *_arguments: object, **_named: object) -> bool:
    """Reject an unknown predicate, which tree-sitter would otherwise treat as true."""
    raise QueryError(f"Unknown predicate #{predicate}")


if __name__ == "__main__":
    serve()
