"""Parsing with tree-sitter, bounded in size and processor time. A grammar is loaded when it is first needed."""

import importlib
import time
from functools import cache

from tree_sitter import Language, Parser, Tree

from cortex.errors import ParseError

PARSE_BYTES_MAX = 8 * 1024 * 1024
PARSE_SECONDS_MAX = 5.0
_CHUNK_BYTES = 4_096

# The module and function of each grammar that is not at `tree_sitter_<language>.language`.
_GRAMMARS = {
    "typescript": ("tree_sitter_typescript", "language_typescript"),
    "tsx": ("tree_sitter_typescript", "language_tsx"),
    "csharp": ("tree_sitter_c_sharp", "language"),
    "php": ("tree_sitter_php", "language_php"),
    "shell": ("tree_sitter_bash", "language"),
}


@cache
def load_grammar(language: str) -> Language:
    module, function = _GRAMMARS.get(language, (f"tree_sitter_{language}", "language"))
    return Language(getattr(importlib.import_module(module), function)())


def parse_source(source: bytes, language: str, seconds_max: float = PARSE_SECONDS_MAX) -> Tree:
    """Parse UTF-8. Syntax errors become nodes of the tree; only exceeding a limit raises `ParseError`.

    The limit is on processor time, so that a busy machine parses the same files as an idle one. It cannot interrupt
    a grammar's own scanner: parse files of unknown origin in a process that can be killed.

    Slicing `source` by a node's offsets is faster than `node.text`.
    """
    if len(source) > PARSE_BYTES_MAX:
        raise ParseError(f"the file is too large to parse: {len(source):,} bytes, and the limit is {PARSE_BYTES_MAX:,}")
    parser = Parser(load_grammar(language))
    # Reading the processor time is a system call, so check it only after that much wall time has passed.
    earliest = time.monotonic() + seconds_max
    deadline = time.thread_time() + seconds_max
    try:
        # tree-sitter reports progress only when it reads through a callback.
        return parser.parse(
            lambda offset, _point: source[offset : offset + _CHUNK_BYTES],
            progress_callback=lambda _offset, _has_error: time.monotonic() > earliest and time.thread_time() > deadline,
        )
    except ValueError as error:
        raise ParseError(f"parsing the file as {language} took more than {seconds_max:g} s") from error


def count_broken_bytes(tree: Tree) -> int:
    """Count the bytes that the parser skipped or found missing, to compare two parses of a file."""
    count = 0
    pending = [tree.root_node]
    while pending:
        node = pending.pop()
        broken = [child for child in node.children if child.has_error]
        if node.is_error:
            count += node.end_byte - node.start_byte
        count += node.has_error and not broken
        pending += broken
    return count
