"""The judge's strictest grade: whether two texts are identical statements. Only these may be folded or cast a vote.

Identical texts have the same words and symbols, in the same order and the same case. This module lists the few
differences that do not count, so any difference that nobody thought of keeps two texts apart. It is separate from
`judge` because hooks need only this grade, and must not load the word lists.
"""

import re

from cortex.base.sensitive.lazy_pattern import compile_lazily

# Labels that add nothing to the sentence after them.
_LABELS = frozenset(
    {"note", "important", "reminder", "remember", "fyi", "nb", "confirmed", "decision", "preference", "rule"}
)
# A shorter text after a label may be the value of a setting, as in "Rule: deny".
_SENTENCE_WORDS_MIN = 3
_IRREGULAR_NEGATIONS = {"ca": "cannot", "wo": "will not"}

_SPELLING = compile_lazily(
    r"""(?P<literal>(?P<ticks>`+).*?(?:(?P=ticks)|\Z)|"[^"]*"?|“[^”]*”?|(?<!\w)'.*?(?:'(?!\w)|\Z))"""
    r"|\b(?P<verb>do|does|did|is|are|was|were|has|have|must|should|ca|wo)n['’]t\b"
    r"|(?P<apostrophe>(?<=\w)’(?=\w))|(?<=\S)  +",
    re.DOTALL,
)


def are_identical(one: str, other: str) -> bool:
    return one == other or identify_statement(one) == identify_statement(other)


def identify_statement(text: str) -> str:
    """Return a key that two texts share only if they are identical statements.

    The key ignores a label such as "Note:", the capital that starts the text, the full stop that ends it, and line
    endings. Outside of quotes and code, it also ignores repeated spaces and the contraction of "not".
    """
    if not text.isascii():
        import unicodedata  # imported late: hooks call this, and most texts are ASCII

        text = unicodedata.normalize("NFC", text)
    text = text.replace("\r\n", "\n").strip()
    text = _lower_first_word(_drop_label(_drop_full_stop(text)))
    if "n't" in text or "’" in text or "  " in text:
        return _SPELLING().sub(_unify_spelling, text)
    return text


def count_fixed_signs(text: str) -> tuple[int, ...]:
    """Return counts that identical statements share. For long texts, they are much cheaper than the key."""
    return tuple(map(text.strip().count, "\n,-(*/"))


def list_fixed_parts(key: str) -> list[str]:
    """Return the parts of a key that each of its texts contains, in lower case and with single spaces."""
    return re.split(r"will not|cannot| not|'|[^ -~]", key.lower())


def _drop_full_stop(text: str) -> str:
    """Drop a final full stop, but not the dots of "git add ." or "./...". A "!" stays: `save!` is not `save`."""
    if len(text) > 1 and text[-1] in ".。" and (text[-2].isalnum() or text[-2] in "`)\"'”%"):
        return text[:-1]
    return text


def _drop_label(text: str) -> str:
    label, _, rest = text.partition(": ")
    if label[:1].isupper() and label.lower() in _LABELS and len(rest.split()) >= _SENTENCE_WORDS_MIN:
        return rest.lstrip()
    return text


def _lower_first_word(text: str) -> str:
    """Lower the capital that starts a sentence. Keep that of "X", "PATH", "UserId", "Docs/api" and "Limit = 5"."""
    word, _, rest = text.partition(" ")
    letters = word.removesuffix(",").replace("'", "").replace("’", "")
    is_plain = letters.isalpha() and letters.istitle() and len(letters) > 1
    following = rest.lstrip()[:1]
    if is_plain and (following.isalnum() or following == "`"):
        return f"{word.lower()} {rest}"
    return text


def _unify_spelling(match: re.Match[str]) -> str:
    if match["literal"]:
        return match[0]
    if verb := match["verb"]:
        return _IRREGULAR_NEGATIONS.get(verb, f"{verb} not")
    return "'" if match["apostrophe"] else " "
