"""The estimate of token counts."""

import random

from cortex.base import token_count


def test_count_agrees_with_cut():
    choices = random.Random(1).choices
    for length in list(range(40)) * 20:
        text = "".join(choices("aZb   09.\né😀\ud800", k=length)) + "!"
        tokens = token_count.count(text)
        assert token_count.cut(text, tokens) == text
        assert token_count.cut(text, tokens - 1) == text[:-1]
