"""Openers such as "Note:", which start a text without adding to its meaning."""

from cortex.base.sensitive.lazy_pattern import compile_lazily

_OPENER = compile_lazily(
    r"(?i)\W{0,4}(?:(?:note|important|reminder|remember|fyi|nb|confirmed|again|update|decision|preference|rule"
    r"|convention|correction)\b ?){1,3}(?:[:,]|[-–—] ) *"
)


def strip_opener(text: str) -> str:
    match = _OPENER().match(text)
    return text[match.end() :] if match else text


def are_same_words(one: str, other: str) -> bool:
    """Check whether two texts differ only in opener, case, spacing and final punctuation."""
    first, second = (" ".join(strip_opener(text).casefold().split()).rstrip(".! ") for text in (one, other))
    return first == second
