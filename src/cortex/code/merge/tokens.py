"""Comparing pieces of source by their tokens, in any language."""

import re
from collections import Counter

_TOKEN = re.compile(rb"\w+|[^\w\s]")
# An escaped quote opens no string: looking for the end of each would take quadratic time.
_TOKEN_OR_STRING = re.compile(
    rb""""(?:\\.|[^"\\]|(?!))*+"|'(?:\\.|[^'\\]|(?!))*+'|`(?:\\.|[^`\\]|(?!))*+`|\\["'`]|[\w\x80-\xff]+|\S""", re.DOTALL
)
_QUOTE_CHARACTERS_MAX = 60


def count_tokens(text: bytes) -> Counter[bytes]:
    return Counter(_TOKEN.findall(text))


def strip_layout(text: bytes) -> bytes:
    """A form that is equal for texts that differ only in white space outside quotes."""
    return b" ".join(_TOKEN_OR_STRING.findall(text))


def measure_overlap(first: Counter[bytes], second: Counter[bytes]) -> float:
    """The share of tokens in common, from 0 to 1."""
    return 2 * (first & second).total() / (first.total() + second.total()) if first and second else 0


def measure_similarity(first: bytes, second: bytes) -> float:
    return measure_overlap(count_tokens(first), count_tokens(second))


def measure_indentation(line: bytes) -> int:
    return len(line) - len(line.lstrip())


def compile_word(word: bytes) -> re.Pattern[bytes]:
    """A pattern for `word` where it is not part of a longer one."""
    return re.compile(rb"(?<!\w)" + re.escape(word) + rb"(?!\w)")


def quote_code(text: bytes) -> str:
    """The start of a piece of source, for a message."""
    return "`" + text.strip().partition(b"\n")[0].decode(errors="replace")[:_QUOTE_CHARACTERS_MAX] + "`"
