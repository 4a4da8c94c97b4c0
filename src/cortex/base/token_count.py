"""An upper estimate of token counts that needs no vocabulary, so that token budgets hold for any model.

Model tokenizers differ and need a download. Here, one token is a run of up to four ASCII letters, a run of up to two
digits, any other visible character, or a newline. A single space is free. The estimate is meant to be too high.
"""

import re

_PIECE = re.compile(r"[A-Za-z]{1,4}|[0-9]{1,2}| {2,4}|[^A-Za-z0-9 ]")
# Reduces each ASCII letter to `a`, and each digit to `0`.
_KINDS = bytes.maketrans(b"ABCDEFGHIJKLMNOPQRSTUVWXYZbcdefghijklmnopqrstuvwxyz123456789", b"a" * 51 + b"0" * 9)
_LONG_PIECES = (b"aaaa", b"aaa", b"aa", b"00", b"    ", b"   ", b"  ")


def count(text: str) -> int:
    """Count the matches of `_PIECE`. Shrinking each to one byte is several times faster than finding them."""
    kinds = text.encode("ascii", "replace").translate(_KINDS)
    for piece in _LONG_PIECES:
        kinds = kinds.replace(piece, b".")
    return len(kinds) - kinds.count(b" ")


def cut(text: str, max_tokens: int) -> str:
    for number, match in enumerate(_PIECE.finditer(text)):
        if number == max_tokens:
            return text[: match.start()]
    return text
