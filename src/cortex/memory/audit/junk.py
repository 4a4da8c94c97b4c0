"""Detection of junk that models store: greetings, fragments and a model's remarks on its work. English only."""

import re
from itertools import islice

from cortex.memory.search import near_duplicates

TEMPORARY = "it describes a temporary state"

_POLITE = frozenset(
    """
    hi hello hey thanks thank you ok okay yes no sure great done cool nice fine please welcome good morning afternoon
    evening night bye perfect alright got it right yep yeah nope lgtm sounds looks works very much so all and how are is
    that the
    """.split()  # noqa: SIM905  # easier to read than a list of quoted words
)
_POLITE_WORDS_MAX = 8
# These match only from the start of a text. In the middle, the same words are usually the condition of a rule.
_PASSING = re.compile(
    r"(?:ok(?:ay)?|now|next)[,.!]? (?:let me|i['’]ll)\b"
    r"|(?:the )?(?:tests?|build|ci) (?:is|are) (?:now |still |currently )?(?:failing|red|broken)\W*\Z",
    re.IGNORECASE,
)
# The dots must follow a word: "go test ./..." is complete.
_CUT_OFF = re.compile(r"(?:[:,]|\w(?:\.\.\.|…))\Z")


def explain_junk(text: str, *, named: bool) -> str | None:
    """Return why a text is useless to a later reader, or None if it is not junk.

    `named` means that the fact has a key or thread. That provides context, so the text may be short.
    """
    if named:
        return None
    words = list(islice(near_duplicates.iter_tokens(text), _POLITE_WORDS_MAX + 1))
    if len(words) <= _POLITE_WORDS_MAX and _POLITE.issuperset(words):
        return "it is only a greeting or acknowledgement"
    if _PASSING.match(text):
        return TEMPORARY
    # A sentence in a script without spaces is one token, but has many character pairs.
    if len(words) == 1 and len(near_duplicates.extract_words(text)) == 1:
        return "it is one word"
    return "it is incomplete" if _CUT_OFF.search(text[-4:]) else None
