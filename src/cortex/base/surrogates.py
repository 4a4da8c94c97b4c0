"""Repair of JSON in which a character is cut in half, as happens when JavaScript truncates text inside an emoji."""

import re
from typing import AnyStr

from cortex.base.sensitive.lazy_pattern import compile_lazily

# The first two alternatives skip an escaped backslash and a complete pair. The group matches a lone surrogate.
_ESCAPE = compile_lazily(r"(?i)\\\\|\\ud[89ab][0-9a-f]{2}\\ud[c-f][0-9a-f]{2}|(\\ud[89a-f][0-9a-f]{2})")


def replace_lone_surrogates[AnyStr: (bytes, str)](document: AnyStr) -> AnyStr:
    """Replace each escaped lone surrogate in JSON text with U+FFFD. The length of the text does not change."""
    if isinstance(document, bytes):
        if b"\\ud" not in document and b"\\uD" not in document:
            return document
        return replace_lone_surrogates(document.decode("latin-1")).encode("latin-1")
    if "\\ud" not in document and "\\uD" not in document:
        return document
    return _ESCAPE().sub(_replace_escape, document)


def _replace_escape(escape: re.Match[str]) -> str:
    return "\\ufffd" if escape[1] else escape[0]
