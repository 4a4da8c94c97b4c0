"""Approximate, linear-time highlighting of comments, strings, keywords and changes in source code."""

import re
from collections.abc import Iterator
from itertools import takewhile

from cortex.code.syntax.detection import detect_language

# The pieces of one line, each with its CSS class or "".
type ColouredLine = list[tuple[str, str]]

# Longer text is not highlighted, because the markup would make the page many megabytes.
_COLOURED_CHARS_MAX = 200_000

_KEYWORDS = """False None True and as assert async await break case catch class const continue def defer do elif else
enum except export extends false finally fn for from fun func function if impl implements import in interface is lambda
let mut namespace new nil not null or override package pass private protected pub public raise return static struct
switch throw trait true try use using var void while with yield"""
_HASH_COMMENT = r"#[^\n]*"
_SLASH_COMMENT = r"//[^\n]*|/\*.*?(?:\*/|\Z)"
# Every string pattern also matches without its closing quote, so that no text is scanned twice.
_DOUBLE_QUOTED = r'""".*?(?:"""|\Z)|"(?:\\.|[^"\\\n])*+"?'
_SINGLE_QUOTED = r"'''.*?(?:'''|\Z)|'(?:\\.|[^'\\\n])*+'?|`[^`]*+`?"
_CHARACTER = r"'\\?.'"


def _compile_tokens(comment: str, string: str) -> re.Pattern[str]:
    keyword = rf"(?<![\w.])(?:{'|'.join(_KEYWORDS.split())})\b"
    return re.compile(f"(?P<comment>{comment})|(?P<string>{_DOUBLE_QUOTED}|{string})|(?P<keyword>{keyword})", re.DOTALL)


_TOKENS = {
    **dict.fromkeys(("python", "ruby"), _compile_tokens(_HASH_COMMENT, _SINGLE_QUOTED)),
    **dict.fromkeys(("javascript", "typescript", "tsx", "go", "php"), _compile_tokens(_SLASH_COMMENT, _SINGLE_QUOTED)),
    **dict.fromkeys(("c", "cpp", "csharp", "java", "kotlin", "rust"), _compile_tokens(_SLASH_COMMENT, _CHARACTER)),
}


def colour_source(text: str, path: str) -> list[ColouredLine]:
    lines: list[ColouredLine] = [[]]
    for kind, piece in _split_tokens(text.replace("\r\n", "\n").removesuffix("\n"), detect_language(path) or ""):
        head, *rest = piece.split("\n")
        lines[-1].append((kind, head))
        lines += [[(kind, part)] for part in rest]
    return lines


def split_change(base: str, text: str) -> tuple[str, str, str]:
    """Split `text` into three parts, of which the middle one contains every word that differs from `base`."""
    old, new = (re.findall(r"\w+|\W", one) for one in (base, text))
    start = _count_common_start(old, new)
    end = len(new) - _count_common_start(old[start:][::-1], new[start:][::-1])
    return "".join(new[:start]), "".join(new[start:end]), "".join(new[end:])


def _count_common_start(one: list[str], other: list[str]) -> int:
    return sum(takewhile(bool, (a == b for a, b in zip(one, other, strict=False))))


def _split_tokens(text: str, language: str) -> Iterator[tuple[str, str]]:
    end = 0
    if language in _TOKENS and len(text) <= _COLOURED_CHARS_MAX:
        for token in _TOKENS[language].finditer(text):
            yield "", text[end : token.start()]
            yield token.lastgroup or "", token[0]
            end = token.end()
    yield "", text[end:]
