"""Quoting of stored text for a model, so that the text can neither close its quotes nor start a new line."""

import re
from itertools import pairwise

from cortex.base import fences
from cortex.base.sensitive.lazy_pattern import compile_lazily

_PLAIN = re.compile(r"[\w./@:+-]{1,128}")
# Control and format characters, which could end the quotation or imitate another line of the briefing.
_HIDDEN = compile_lazily(
    "[\u0000-\u001f\u007f-\u009f\u00ad\u034f\u061c\u115f\u1160\u17b4\u17b5\u180b-\u180f\u200b-\u200f"
    "\u2028-\u202e\u2060-\u206f\u2800\u3164\ufe00-\ufe0f\ufeff\uffa0\ufff9-\ufffb\U0001d173-\U0001d17a"
    "\U000e0000-\U000e0fff]"
)
# Colours and cursor movements, titles and hyperlinks, and the choice of a character set.
_TERMINAL_ESCAPE = compile_lazily(r"\x1b(?:\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b\n]*(?:\x07|\x1b\\)|[ -/]*[0-~])")
# Persian and Indic words and some emoji are written with these.
_JOINERS = "\u200c\u200d"
# A `<` that could open or close a tag. Comparisons (`a < b`), type arguments (`List<int>`) and `<<EOF` stay.
_TAG_START = (
    r"[<\uff1c\ufe64](?=\W{0,8}?/|\W*(?:system|assistant|human)|[!?|]|\s*[^\W\d_]+[-_:][\w:-]+(?:\s[^<>]{0,200})?>)"
    r"|(?<!\w)[<\uff1c\ufe64](?!(?<=<<)(?-i:[A-Z]+)\s)(?=[^\W\d]|\s+[^\W\d][\w:-]*\s*>)"
    r"|[<\uff1c\ufe64](?=\s*/)"
)
# Truncation may drop up to this many extra characters to avoid splitting a word.
_WORD_CHARS_MAX = 16


def flatten(text: str) -> str:
    return " ".join(blank_hidden(text).split())


def format_caveats(caveats: list[str]) -> str:
    """Format the labels that follow a quoted fact's id, such as ` (disputed)`."""
    return "".join(f" ({flatten(caveat)})" for caveat in caveats)


def strip_terminal_escapes(text: str) -> str:
    return _TERMINAL_ESCAPE().sub("", text)


def blank_hidden(text: str) -> str:
    """Replace each invisible character with a space, except line breaks, tabs and the joiners that spelling needs."""
    # Compiling the pattern would slow a hook down, and most texts have nothing that it could match.
    if text.replace("\n", "").isprintable() and (text.isascii() or all(map(_is_visible, set(text)))):
        return text
    return _HIDDEN().sub(_replace_hidden, text)


def _is_visible(printable: str) -> bool:
    """Check whether a printable character is in the Latin ranges, or those of punctuation, arrows and symbols."""
    return printable < "\u0300" or "\u2010" <= printable < "\u2800"


def _replace_hidden(match: re.Match[str]) -> str:
    if match[0] in "\n\t":
        return match[0]
    if match[0] not in _JOINERS:
        return " "
    around = match.string[max(0, match.start() - 1) : match.start()] + match.string[match.end() : match.end() + 1]
    return match[0] if around.isprintable() and not around.isascii() else " "


def quote_lines(text: str) -> str:
    r"""Quote a fact's text on one line, with `\n` for each line break. Code keeps all its white space."""
    if "\n" not in text and "\r" not in text:
        return quote(text)
    lines = []
    for line, is_code in fences.mark_code(blank_hidden(text.replace("\r\n", "\n").replace("\r", "\n")).split("\n")):
        if is_code or (line.startswith((" ", "\t")) and not line.isspace()):
            lines.append(line.rstrip())
        elif words := line.split():
            lines.append(" ".join(words))
    escaped = _escape("\n".join(lines)).replace("\n", "\\n").replace("\t", "\\t")
    return f'"{escaped}"'


def _escape(text: str) -> str:
    return text.replace("\\", "\\\\").replace('"', '\\"')


def read_quoted(text: str) -> str:
    """Return the content of the quotation with which the text begins."""
    # A quotation has no control characters, so they can stand in for the escaped ones.
    content = text[1:].replace("\\\\", "\0").replace('\\"', "\1").partition('"')[0]
    return content.replace("\\n", "\n").replace("\\t", "\t").replace("\1", '"').replace("\0", "\\")


def quote(text: str, chars: int | None = None) -> str:
    """Quote a name, a reason or another text whose line breaks do not matter."""
    escaped = _escape(flatten(text))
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
    # A model reads an escaped line break as white space, and may overlook a joiner. The copy has the same length.
    spaced = text.replace("\\n", "  ").replace("\\t", "  ").replace("\u200c", " ").replace("\u200d", " ")
    starts = [match.start() for match in re.finditer(_TAG_START, spaced, flags=re.IGNORECASE)]
    return "&lt;".join(text[start + 1 : end] for start, end in pairwise([-1, *starts, len(text)]))
