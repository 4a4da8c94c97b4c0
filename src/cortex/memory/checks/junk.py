"""Detection of junk that models store: greetings, fragments and temporary work status. English only."""

import re
from collections.abc import Collection, Sequence

_POLITE = frozenset(
    """
    hi hello hey thanks thank you ok okay yes no sure great done cool nice fine please welcome good morning afternoon
    evening night bye perfect alright got it right yep yeah nope lgtm sounds looks works very much so all and how are is
    that the
    """.split()  # noqa: SIM905  # easier to read than a list of quoted words
)
POLITE_WORDS_MAX = 8

_BEGUN = re.compile(
    r"(?:ok(?:ay)?|now|next|first|so|then|great|alright)?[,.!]? *"
    r"(?:let me|let's|i(?:['’]ll| will|['’]m going to| am going to|['’]m now| am now|['’]m currently| am currently))\b",
    re.IGNORECASE,
)
_PASSING = re.compile(
    r"\b(?:right now|at the moment|just now|as we speak"
    r"|(?:currently|still) (?:running|working on|editing|debugging|looking|waiting|trying|failing|blocked|in progress)"
    r"|(?:tests?|build|ci|pipeline) (?:is|are) (?:now |still |currently )?"
    r"(?:running|failing|passing|green|red|broken))\b",
    re.IGNORECASE,
)
# Every match of _PASSING contains one of these substrings. Searching for them is ten times faster.
_PASSING_CUES = re.compile(r" now| moment| speak|currently |still |running|failing|passing|green| red|broken")


def explain_junk(text: str, tokens: Sequence[str], words: Collection[str], *, named: bool) -> str | None:
    """Return why a text is useless to a later reader, or None if it is not junk.

    `tokens` are its words in order. Only the first POLITE_WORDS_MAX + 1 are needed. `words` are its content words.
    `named` means that the fact has a key or thread. That provides context, so the text may be short.
    """
    if not named and len(tokens) <= POLITE_WORDS_MAX and _POLITE.issuperset(tokens):
        return "it is only a greeting or acknowledgement"
    if _BEGUN.match(text) or (_PASSING_CUES.search(text.lower()) and _PASSING.search(text)):
        return "it describes a temporary state"
    if named:
        return None
    if len(words) < 2:
        return "it is one word" if len(tokens) == 1 else "it says too little on its own"
    return "it is incomplete" if text.endswith((":", ",", "...", "…")) else None
