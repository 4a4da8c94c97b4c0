"""Comparing pieces of source by their tokens, in any language."""

import re
from collections import Counter

_TOKEN = re.compile(rb"\w+|[^\w\s]")
# Match escaped quotes separately. Treating each as the start of a string would take quadratic time.
_TOKEN_OR_STRING = re.compile(
    rb""""(?:\\.|[^"\\])*+"|'(?:\\.|[^'\\])*+'|`(?:\\.|[^`\\])*+`|\\["'`]|[\w\x80-\xff]+|\S""", re.DOTALL
)
_QUOTE_CHARACTERS_MAX = 60


def count_tokens(text: bytes) -> Counter[bytes]:
    return Counter(_TOKEN.findall(text))


def strip_layout(text: bytes) -> bytes:
    """Normalise text, so that differences in white space outside quotes disappear."""
    return b" ".join(_TOKEN_OR_STRING.findall(text))


def measure_overlap(first: Counter[bytes], second: Counter[bytes]) -> float:
    return 2 * (first & second).total() / (first.total() + second.total()) if first and second else 0


def measure_similarity(first: bytes, second: bytes) -> float:
    return measure_overlap(count_tokens(first), count_tokens(second))


def measure_indentation(line: bytes) -> int:
    return len(line) - len(line.lstrip())


def compile_word(word: bytes) -> re.Pattern[bytes]:
    return re.compile(rb"(?<!\w)" + re.escape(word) + rb"(?!\w)")


def quote_code(text: bytes) -> str:
    return "`" + text.strip().partition(b"\n")[0].decode(errors="replace")[:_QUOTE_CHARACTERS_MAX] + "`"
