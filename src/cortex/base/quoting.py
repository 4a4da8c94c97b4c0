"""Quoting of stored text for a model, so that the text can neither close its quotes nor start a new line."""

import re

from cortex.base.sensitive.lazy_pattern import compile_lazily

_SPACE = re.compile(r"\s+")
_PLAIN = re.compile(r"[\w./@:+-]{1,128}")
# Control and format characters, which could end the quotation or imitate another line of the briefing.
_HIDDEN = compile_lazily(
    "[\u0000-\u001f\u007f-\u009f\u00ad\u034f\u061c\u115f\u1160\u17b4\u17b5\u180b-\u180f\u200b-\u200f"
    "\u2028-\u202e\u2060-\u206f\u2800\u3164\ufe00-\ufe0f\ufeff\uffa0\ufff9-\ufffb\U0001d173-\U0001d17a"
    "\U000e0000-\U000e0fff]"
)
# A `<` that could open or close a tag. Comparisons (`a < b`) and type arguments (`List<int>`) stay as they are.
_TAG_START = (
    r"[<\uff1c\ufe64](?=\W{0,8}?/|\W*(?:system|assistant|human)|[!?|]|\s*[^\W\d_]+[-_:][\w:-]+(?:\s[^<>]{0,200})?>)"
    r"|(?<!\w)[<\uff1c\ufe64](?=[^\W\d]|\s+[^\W\d][\w:-]*\s*>)|[<\uff1c\ufe64](?=\s*/)"
)
# Truncation may drop up to this many extra characters to avoid splitting a word.
_WORD_CHARS_MAX = 16


def flatten(text: str) -> str:
    return _SPACE.sub(" ", _HIDDEN().sub(" ", text)).strip()


def quote(text: str, chars: int | None = None) -> str:
    escaped = flatten(text).replace("\\", "\\\\").replace('"', '\\"')
    if chars is not None and len(escaped) > chars:
        escaped = abridge(escaped, chars)[:-1].rstrip("\\") + "…"  # Do not cut an escape sequence in half.
    return f'"{escaped}"'


def format_label(name: str, chars: int | None = None) -> str:
    """Format a user-chosen name, such as a fact type: unchanged if it is one plain word, otherwise quoted."""
    fits = chars is None or len(name) <= chars
    is_plain = fits and _PLAIN.fullmatch(name) and (name.isascii() or not _HIDDEN().search(name))
    return name if is_plain else quote(name, chars)


def abridge(text: str, chars: int) -> str:
    """Shorten the text to at most `chars` characters, ending with `…` if it was cut."""
    if len(text) <= chars:
        return text
    blank = text.rfind(" ", max(1, chars - _WORD_CHARS_MAX), chars)
    return text[: blank if blank > 0 else max(0, chars - 1)] + "…"


def escape_tags(text: str) -> str:
    """Escape tags in the text, so that it cannot close or imitate the markup that a client puts around it."""
    if not any(bracket in text for bracket in "<\uff1c\ufe64"):
        return text
    return re.sub(_TAG_START, "&lt;", text, flags=re.IGNORECASE)
