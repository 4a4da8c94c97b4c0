"""Words such as "Note:" that open a text and add nothing to it."""

from cortex.base.sensitive.lazy_pattern import compile_lazily

_OPENER = compile_lazily(
    r"(?i)\W{0,4}(?:(?:note|important|reminder|remember|fyi|nb|confirmed|again|update|decision|preference|rule"
    r"|convention|correction)\b ?){1,3}(?:[:,]|[-–—] ) *"
)


def strip_opener(text: str) -> str:
    """A text without its opener."""
    found = _OPENER().match(text)
    return text[found.end() :] if found else text


def are_same_words(one: str, other: str) -> bool:
    """Whether two texts differ only in opener, case, spacing and the final stop."""
    first, second = (" ".join(strip_opener(text).casefold().split()).rstrip(".! ") for text in (one, other))
    return first == second
