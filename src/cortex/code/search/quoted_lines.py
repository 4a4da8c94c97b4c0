"""Quoting the line of a hit without revealing a password that happens to be on it."""

import posixpath
import re
from collections.abc import Mapping

from cortex.base.quoting import abridge, flatten
from cortex.base.sensitive import credentials
from cortex.base.sensitive.match import redact
from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.text_matches import is_quotable_template, is_translation
from cortex.code.answers.unindexed import is_unindexed_code
from cortex.code.search.text_files import STYLE_ENDINGS

_CODE_CHARS_MAX = 120
_CONTEXT_CHARS = 40
_SCANNED_CHARS_MAX = 2_000
_PROSE_ENDINGS = (".md", ".mdx", ".rst", ".adoc")
_PRIVATE_NAME = re.compile(r"(?i)secret|credential|passwords")
# These languages are often used to write or generate configuration.
_CONFIGURATION_ENDING = re.compile(r"\.(nix|ps1|tf)$|(?<!\.html)\.(erb|jinja2?|mako|vm|ftl|eex)$")
_SETTINGS_PATH = re.compile(r"(?i)(?<![a-z])(config\w*|settings|conf|env\w*)[./]")
_STRING_START = re.compile("""["'`]""")
_WORD = re.compile(r"[^\W_]+")
_LEFT_OUT = re.compile(r"[\W_]*\0[\W_]*")


def quote_line(inquiry: Inquiry, path: str, number: int, query: str, stems: Mapping[str, float]) -> str:
    """Quote the part of a line around its most valuable stem. Of configuration, quote only the query's own words."""
    line = "".join(inquiry.read_text(path).split("\n", number)[number - 1 : number])
    start = max(0, _find_stem(line, stems) - _SCANNED_CHARS_MAX // 2)
    line = hide_credentials(line[start : start + _SCANNED_CHARS_MAX])
    is_code = inquiry.has_edges(path) or (is_unindexed_code(path) and not is_quotable_template(path))
    is_text = is_quotable_template(path) or is_translation(path) or path.endswith(STYLE_ENDINGS + _PROSE_ENDINGS)
    if not (is_code or is_text) or _PRIVATE_NAME.search(posixpath.basename(path)) or _CONFIGURATION_ENDING.search(path):
        line = _keep_query_words(line, query)
    elif is_code and _SETTINGS_PATH.search(path) and (string := _STRING_START.search(line)):
        line = line[: string.start()] + _keep_query_words(line[string.start() :], query)
    offset = _find_stem(line, stems)
    if len(line) > _CODE_CHARS_MAX and offset > _CODE_CHARS_MAX - _CONTEXT_CHARS:
        line = f"…{line[offset - _CONTEXT_CHARS :]}"
    return abridge(line, _CODE_CHARS_MAX) if _WORD.search(line) else ""


def hide_credentials(line: str) -> str:
    line = flatten(line)
    return redact(line, credentials.find(line))


def _find_stem(line: str, stems: Mapping[str, float]) -> int:
    lowered = line.lower()
    return lowered.find(max((stem for stem in stems if stem in lowered), key=stems.__getitem__, default=""))


def _keep_query_words(text: str, query: str) -> str:
    known = set(_WORD.findall(query.lower()))
    marked = _WORD.sub(lambda word: word[0] if word[0].lower() in known else "\0", text)
    return _LEFT_OUT.sub(" … ", marked).strip()
