"""An upper estimate of token counts that needs no vocabulary, so that token budgets hold for any model.

Model tokenizers differ and need a download. Here, one token is a run of up to four ASCII letters, a run of up to two
digits, any other visible character, or a newline. A single space is free. The estimate is meant to be too high.
"""

import re

_PIECE = re.compile(r"[A-Za-z]{1,4}|[0-9]{1,2}| {2,4}|[^A-Za-z0-9 ]")


def count(text: str) -> int:
    return len(_PIECE.findall(text))


def cut(text: str, max_tokens: int) -> str:
    for number, match in enumerate(_PIECE.finditer(text)):
        if number == max_tokens:
            return text[: match.start()]
    return text
