"""Word stems, computed by the tokenizer of the full-text index so that every comparison agrees with search."""

import functools
import threading
from typing import Any

import apsw

from cortex.memory.index.full_text import TOKENIZER

_CACHED_WORDS = 1 << 15

# A tokenizer belongs to a connection, which only one thread may use at a time.
_thread = threading.local()


def open_tokenizer(connection: apsw.Connection) -> apsw.FTS5Tokenizer:
    name, *arguments = TOKENIZER.split()
    return connection.fts5_tokenizer(name, arguments)


@functools.lru_cache(_CACHED_WORDS)
def stem_word(word: str) -> str:
    """Return a word's Porter stem, in lower case and without accents. The parts of "built-in" are joined."""
    return "".join(list_stems(word))


def list_stems(text: str) -> list[str]:
    if not hasattr(_thread, "tokenizer"):
        _thread.tokenizer = open_tokenizer(apsw.Connection(":memory:"))
    encoded = text.encode(errors="replace")
    stems: Any = _thread.tokenizer(
        encoded, apsw.FTS5_TOKENIZE_DOCUMENT, None, include_offsets=False, include_colocated=False
    )
    return list(stems)
