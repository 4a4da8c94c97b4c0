"""Decoding of source files to the UTF-8 with LF line endings that the parsers need."""

import codecs
import re

from cortex.documents.formats.decoding import guess_codec, read_byte_order_mark, take_sample

# Git checks the same number of bytes for a NUL.
_SNIFF_BYTES = 8_000
# An encoding declaration in one of the first two lines, as Python, Ruby, Emacs and Vim recognize it.
_CODING_COOKIE = re.compile(rb"(?:[^\n]*\n)??[ \t\f]*(?:#|//|/\*|--)[^\n]*?coding[:=][ \t]*([-\w.]+)")
_COOKIE_BYTES = 512
# These codecs are not accepted in a declaration, because some take quadratic time or move line breaks.
_NOT_CHARACTER_SETS = ("idna", "punycode", "unicode-escape", "raw-unicode-escape", "utf-7", "utf-16", "utf-32")


def detect_encoding(data: bytes) -> str:
    """Detect a file's codec, for merging. Decoding with it keeps a byte order mark as U+FEFF, so it round-trips."""
    if marked := _detect_unicode_form(data):
        return marked
    for encoding in (_read_cookie(data), "utf-8", "cp1252"):
        if encoding and _can_decode(data, encoding):
            return encoding
    return "latin-1"


def guess_encoding(data: bytes) -> str | None:
    """Guess the codec of a file that is not Unicode and declares none. Return None for any other file."""
    if data.isascii() or _detect_unicode_form(data) or _can_decode(data, "utf-8"):
        return None
    if (declared := _read_cookie(data)) and _can_decode(data, declared):
        return None
    return guess_codec(take_sample(data.splitlines()))


def is_binary(data: bytes) -> bool:
    """Check whether a file contains NUL bytes and is not UTF-16 or UTF-32."""
    return b"\0" in data[:_SNIFF_BYTES] and _detect_unicode_form(data) is None


def decode_source(data: bytes) -> str:
    """Decode a file, removing the byte order mark and converting line endings to LF. This never fails."""
    text = data.decode(guess_encoding(data) or detect_encoding(data), "replace").removeprefix("\ufeff")
    if "\r" not in text:
        return text
    # A lone CR ends a line only in a file without LF, so that line numbers agree with git's.
    return text.replace("\r\n", "\n") if "\n" in text else text.replace("\r", "\n")


def normalize_source(data: bytes) -> bytes:
    """Return `decode_source` as UTF-8. Line numbers match the original file, but byte offsets may not."""
    return decode_source(data).encode()


def _detect_unicode_form(data: bytes) -> str | None:
    if marked := read_byte_order_mark(data):
        return marked
    # UTF-16 source without a byte order mark starts with Latin characters, each paired with a NUL byte.
    if re.match(rb"(?:[\t-\xff]\0){8}", data):
        return "utf-16-le"
    return "utf-16-be" if re.match(rb"(?:\0[\t-\xff]){8}", data) else None


def _read_cookie(data: bytes) -> str | None:
    cookie = _CODING_COOKIE.match(data[:_COOKIE_BYTES])
    if cookie is None:
        return None
    try:
        name = codecs.lookup(cookie[1].decode()).name
    except LookupError:
        return None
    return None if name.startswith(_NOT_CHARACTER_SETS) else name


def _can_decode(data: bytes, encoding: str) -> bool:
    try:
        data.decode(encoding)
    except UnicodeError, LookupError:  # LookupError: a codec that does not produce text, such as zlib
        return False
    return True
