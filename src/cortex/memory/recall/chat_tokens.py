"""A close estimate of o200k's token counts, for a user's recall. Other budgets use the cautious `base/token_count.py`.

It needs no vocabulary. A text is divided as that tokenizer divides it, and most pieces are then one token.
"""

import math
import re

from cortex.memory.index.full_text import STOP_WORDS

_PIECE = re.compile(
    r"[A-Z]?[a-z]+(?:'[a-z]{1,2}\b)?|[A-Z]{1,3}"  # a word, or a part of an identifier
    r"|[0-9]{1,3}| (?=[0-9])| {2,32}"
    r"|\\[nt](?![a-z])"  # an escaped line break or tab
    r"|[!-/:-@\[-`{-~]{1,3}"  # punctuation
)
_WORD_ENDING = re.compile(r"[A-Za-z]{4}([A-Za-z]+)")
# The tokens for each letter after a word's fourth. The vocabulary has most English words, but only parts of others.
_ENGLISH_LETTER = 0.065
_OTHER_LETTER = 0.38
# Each word such as "the" shows that the text around it is English, which saves this many tokens.
_STOP_WORD_SAVING = 3.5
# The tokens for a character of the common alphabets up to Thai, of CJK and typography, and for any other one.
_SCRIPTS = (
    (re.compile("[\u0080-\u02ff\u0370-\u06ff\u0900-\u0aff\u0b80-\u0d7f\u0e00-\u0e7f]"), 0.6),
    (re.compile("[\u1e00-\u1eff\u2010-\u2027\u3000-\u30ff\u4e00-\u9fff\uac00-\ud7af\uff00-\uff5e]"), 1.1),
)
_RARE_CHARACTER = 2.5


def estimate(text: str) -> int:
    letters = sum(map(len, _WORD_ENDING.findall(text)))
    stop_words = sum(map(STOP_WORDS.__contains__, text.lower().split()))
    for_letters = max(_ENGLISH_LETTER * letters, _OTHER_LETTER * letters - _STOP_WORD_SAVING * stop_words)
    return math.ceil(len(_PIECE.findall(text)) + for_letters + _estimate_other_scripts(text))


def _estimate_other_scripts(text: str) -> float:
    remaining = len(text) - len(text.encode("ascii", "ignore"))
    if not remaining:
        return 0
    tokens = 0.0
    for script, per_character in _SCRIPTS:
        characters = len(script.findall(text))
        tokens += per_character * characters
        remaining -= characters
    return tokens + _RARE_CHARACTER * remaining
