"""Stored text as quoted data for a model: it can neither end its quotation nor begin a line of its own."""

import re

_SPACE = re.compile(r"\s+")
_PLAIN = re.compile(r"[\w./@:+-]{1,128}")
# What could end the quotation or pose as another line of the briefing: control and format characters of all kinds.
_UNSEEN = re.compile("[\u0000-\u001f\u007f-\u009f\u00ad\u034f\u061c\u115f\u1160\u17b4\u17b5\u180b-\u180f\u200b-\u200f"
                     "\u2028-\u202e\u2060-\u206f\u2800\u3164\ufe00-\ufe0f\ufeff\uffa0\ufff9-\ufffb\U0001d173-\U0001d17a"
                     "\U000e0000-\U000e0fff]")  # fmt: skip
# A `<` that could open or close a tag. Comparisons (`a < b`) and type arguments (`List<int>`) stay as they are.
_TAG_START = (
    r"[<\uff1c\ufe64](?=\W{0,8}?/|\W*(?:system|assistant|human)|[!?|]|\s*[^\W\d_]+[-_:][\w:-]+(?:\s[^<>]{0,200})?>)"
    r"|(?<!\w)[<\uff1c\ufe64](?=[^\W\d]|\s+[^\W\d][\w:-]*\s*>)|[<\uff1c\ufe64](?=\s*/)"
)
# How far a cut moves back so as not to split a word.
_WORD_CHARS_MAX = 16


def flatten(text: str) -> str:
    """Text on one line, without invisible characters."""
    return _SPACE.sub(" ", _UNSEEN.sub(" ", text)).strip()


def quote(text: str, chars: int | None = None) -> str:
    """Text as one quoted line, with at most `chars` characters between the quotes where that is given."""
    escaped = flatten(text).replace("\\", "\\\\").replace('"', '\\"')
    if chars is not None and len(escaped) > chars:
        escaped = abridge(escaped, chars)[:-1].rstrip("\\") + "…"  # no escape is cut in half
    return f'"{escaped}"'


def label(name: str, chars: int | None = None) -> str:
    """A name that its author chose, such as a type: as it is where it is one plain word, else quoted."""
    fits = chars is None or len(name) <= chars
    return name if fits and _PLAIN.fullmatch(name) and not _UNSEEN.search(name) else quote(name, chars)


def abridge(text: str, chars: int) -> str:
    """The text, or its first words and `…`, in at most `chars` characters."""
    if len(text) <= chars:
        return text
    blank = text.rfind(" ", max(1, chars - _WORD_CHARS_MAX), chars)
    return text[: blank if blank > 0 else max(0, chars - 1)] + "…"


def escape_tags(text: str) -> str:
    """Text in which no tag can close or imitate the markup that a client puts around it."""
    if text.isascii() and "<" not in text:
        return text
    return re.sub(_TAG_START, "&lt;", text, flags=re.IGNORECASE)
