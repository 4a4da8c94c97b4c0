"""Encoding of a framework's identifiers as project names, tags and fact keys.

Cortex normalizes names and ignores their case, but `Ana` and `ana` may be different users. An encoded name therefore
has only lower-case ASCII: `A` becomes `^a`, and other characters, including `/` and `*`, are percent-encoded.
"""

import hashlib
import re
from collections.abc import Iterable
from urllib.parse import unquote

from cortex.base import limits
from cortex.errors import Invalid

_DIGEST_CHARS = 32
# The start of a shortened project name that comes before its digest.
PROJECT_CHARS_KEPT = limits.NAME_CHARS_MAX - _DIGEST_CHARS - 1
_EMPTY = "%"
# A project name cannot begin with a dash.
_ESCAPED = re.compile(r"[^a-z0-9._@-]|\A-")
_CAPITAL = re.compile(r"\^([a-z])")


def encode_path(labels: Iterable[str]) -> str:
    """Join labels with `/`. Different labels never give the same text, even if its case is ignored."""
    return "/".join(map(_encode_label, labels))


def decode_path(path: str) -> tuple[str, ...]:
    return tuple(map(_decode_label, path.split("/"))) if path else ()


def make_sort_key(path: str) -> list[str]:
    """Return a key that sorts paths by their decoded labels."""
    if ("%" in path or "^" in path) and is_path(path):
        return list(decode_path(path.lower()))
    return path.lower().split("/")


def is_path(text: str) -> bool:
    """Check whether `decode_path` can read a text."""
    if "%" in text:
        try:
            decode_path(text)
        except UnicodeError:
            return False
    return text.isascii() and text.isprintable()


def make_project_name(labels: Iterable[str]) -> str:
    return shorten_path(encode_path(labels), limits.NAME_CHARS_MAX)


def respell_path(text: str) -> str:
    """Return the project name or tag for a path that is spelled as in the application. An encoded one stays."""
    is_shortened = len(text) == limits.NAME_CHARS_MAX and text[PROJECT_CHARS_KEPT] == "~"
    if is_shortened or (is_path(text) and encode_path(decode_path(text)) == text):
        return text
    return make_project_name(text.split("/"))


def make_fact_key(labels: Iterable[str]) -> str:
    return shorten_path(encode_path(labels), limits.KEY_CHARS_MAX)


def check_identifier(name: str, identifier: object) -> str:
    """Refuse a missing identifier, which would make everyone who lacks one share a memory."""
    if not isinstance(identifier, str) or not identifier:
        raise Invalid(f"invalid {name} {identifier!r}", "pass a string that is not empty")
    return identifier


def _encode_label(label: str) -> str:
    return _ESCAPED.sub(_escape_character, label) or _EMPTY


def _escape_character(match: re.Match[str]) -> str:
    if "A" <= match[0] <= "Z":
        return f"^{match[0].lower()}"
    return "".join(f"%{byte:02x}" for byte in match[0].encode(errors="surrogatepass"))


def _decode_label(text: str) -> str:
    if text.isalnum():
        return text
    return "" if text == _EMPTY else unquote(_CAPITAL.sub(lambda match: match[1].upper(), text), errors="surrogatepass")


def shorten_path(path: str, chars_max: int) -> str:
    """Replace the end of a long path with a digest. No encoded path contains `~`, so this cannot equal one."""
    if len(path) <= chars_max:
        return path
    return f"{path[: chars_max - _DIGEST_CHARS - 1]}~{hashlib.sha256(path.encode()).hexdigest()[:_DIGEST_CHARS]}"
