"""The encoding of a text file: from its byte order mark, the user's choice, or chardet's guess.

chardet is imported late, because it is slow to load and UTF-8 does not need it.
"""

import codecs
import re
from collections.abc import Iterable
from functools import lru_cache, partial
from pathlib import Path
from typing import NamedTuple

from cortex.errors import Invalid

UTF8 = "utf-8"
# The error handler for all decoding. An invalid byte becomes a lone surrogate, which `check_item` reports.
MARK_BAD_BYTES = "cortex-mark-bad-bytes"
# The encodings that can be guessed. chardet knows many rarer ones, which would win by chance on a short note.
_LATIN_CODECS = ("cp1252", "cp1250", "cp1254", "cp1257", "iso8859-2", "iso8859-15", "mac-roman", "cp850")
_EAST_ASIAN_CODECS = ("cp932", "euc_jp", "gb18030", "cp950", "cp949")
_OTHER_ALPHABET_CODECS = ("cp1251", "cp1253", "cp1255", "cp1256", "cp866", "cp874", "koi8-r")
LEGACY_CODECS = _LATIN_CODECS + _EAST_ASIAN_CODECS + _OTHER_ALPHABET_CODECS

_CHUNK_BYTES = 1 << 20
_SAMPLE_BYTES = 8 << 10
# This is added to chardet's confidence in Windows-1252. Without it, an English note with one `’` is read as Mac Roman.
_WINDOWS_1252_BONUS = 0.02
# UTF-32 comes first, because its byte order mark begins with that of UTF-16.
_MARKS = {
    codecs.BOM_UTF8: UTF8,
    codecs.BOM_UTF32_LE: "utf-32-le",
    codecs.BOM_UTF32_BE: "utf-32-be",
    codecs.BOM_UTF16_LE: "utf-16-le",
    codecs.BOM_UTF16_BE: "utf-16-be",
}
_WIDE_CODECS = frozenset(_MARKS.values()) - {UTF8}
# Windows programs write supersets of the Asian encodings, but label them with the base encoding's name.
_ALIASES = {
    "ansi": "cp1252", "utf-8-bom": UTF8, "utf-8-sig": UTF8,
    "sjis": "cp932", "shift-jis": "cp932", "gbk": "gb18030", "big5": "cp950", "euc-kr": "cp949",
}  # fmt: skip
# chardet reports these two families by a rare member, which has other punctuation.
_USUAL_CODECS = {"big5hkscs": "cp950", "euc_jis_2004": "euc_jp"}
_NON_ASCII_PASSAGE = re.compile(rb"[ -~]{0,40}(?:[\x80-\xff][ -~]{0,40})+")
# A two-byte character that is repeated, as in a line drawn with `━`. It would outweigh the words around it.
_RUN = re.compile(rb"([\x80-\xff][@-~\x80-\xff])\1{2,}+")


class FoundEncoding(NamedTuple):
    """The name of a Python codec, with a note for the user if it was guessed."""

    codec: str
    remark: str | None = None


def _mark_bad_bytes(error: UnicodeError) -> tuple[str, int]:
    # Python's `surrogateescape` fails on bytes below 128, which occur in broken UTF-16.
    assert isinstance(error, UnicodeDecodeError)
    return "".join(chr(0xDC00 + byte) for byte in error.object[error.start : error.end]), error.end


codecs.register_error(MARK_BAD_BYTES, _mark_bad_bytes)


def look_up_codec(name: str) -> str:
    """Return the codec for an encoding that the user specified. Raises Invalid if it is unknown."""
    try:
        codec = codecs.lookup(_ALIASES.get(name.lower().replace("_", "-"), name)).name
        b"text".decode(codec, MARK_BAD_BYTES)
    except LookupError, ValueError:
        raise Invalid(
            f"unknown encoding {name[:40]!r}", "use a value such as utf-8, utf-16, windows-1252, shift-jis or gbk"
        ) from None
    return codec


def read_byte_order_mark(head: bytes) -> str | None:
    return next((codec for mark, codec in _MARKS.items() if head.startswith(mark)), None)


def find_unicode_codec(head: bytes) -> str | None:
    """Return the codec of a byte order mark, or that of UTF-16 or UTF-32 text without one."""
    marked = read_byte_order_mark(head)
    if marked or head[:_SAMPLE_BYTES].count(0) < 2:  # UTF-8 with one stray NUL could pass as UTF-16
        return marked
    import chardet

    codec = chardet.detect(head, max_bytes=_SAMPLE_BYTES, compat_names=False)["encoding"]
    return codec if codec in _WIDE_CODECS else None


def find_encoding(path: Path, encoding: str | None = None) -> FoundEncoding:
    """Determine a file's encoding. `encoding` is the user's choice, which overrides a guess."""
    with path.open("rb") as file:
        head = file.read(_SAMPLE_BYTES)
    if codec := read_byte_order_mark(head):
        return FoundEncoding(codec)
    chosen = None if encoding is None else look_up_codec(encoding)
    # One choice applies to a whole folder, and UTF-16 is never readable in an 8-bit encoding.
    if chosen not in _WIDE_CODECS and (codec := find_unicode_codec(head)):
        return FoundEncoding(codec, f"read as {codec}")
    if chosen is not None:
        return FoundEncoding(f"{chosen}-le" if chosen in {"utf-16", "utf-32"} else chosen)
    if head.isascii() and b"\x1b$B" in head:  # this encoding has only 7 bits, so it would pass as UTF-8
        return FoundEncoding("iso2022_jp", "read as iso-2022-jp")
    if _is_utf8(path):
        return FoundEncoding(UTF8)
    with path.open("rb") as file:
        sample = take_sample(iter(partial(file.readline, _CHUNK_BYTES), b""))
    codec = guess_codec(sample)
    if codec == UTF8:
        return FoundEncoding(UTF8, "some bytes are not UTF-8; if the file has another encoding, pass --encoding")
    codec = _find_page_charset(head) or codec
    name = codec.replace("cp125", "windows-125")
    example = next((word for word in sample.decode(codec, "replace").split() if not word.isascii()), "")
    return FoundEncoding(codec, f"read as {name} ({example[:16]!r}); if that is wrong, pass --encoding")


def take_sample(lines: Iterable[bytes]) -> bytes:
    """Collect the first passages that are not ASCII. chardet misses a foreign sentence in a page of English or code."""
    sample = b"\n"
    for line in lines:
        if not line.isascii():
            sample += b"\n".join(_NON_ASCII_PASSAGE.findall(line)) + b"\n"
        if len(sample) > _SAMPLE_BYTES:
            break
    return sample[: 2 * _SAMPLE_BYTES]


@lru_cache(maxsize=64)
def guess_codec(sample: bytes) -> str:
    """Guess the codec of a text that is not valid UTF-8. The result is UTF-8 if that is only damaged."""
    if _is_mostly_utf8(sample):  # chardet rules UTF-8 out at the first bad byte, and would garble all the rest
        return UTF8
    import chardet

    text = _RUN.sub(rb"\1", sample)
    # A word in another alphabet has adjacent bytes above ASCII. chardet would read the Italian `è` as the Russian `и`.
    candidates = LEGACY_CODECS if re.search(rb"[\x80-\xff]{2}", text) else _LATIN_CODECS + _EAST_ASIAN_CODECS
    guesses = chardet.detect_all(
        text, ignore_threshold=True, max_bytes=_SAMPLE_BYTES, compat_names=False, include_encodings=candidates
    )
    best = max(guesses, key=lambda guess: guess["confidence"] + _WINDOWS_1252_BONUS * (guess["encoding"] == "cp1252"))
    codec = best["encoding"] or UTF8
    return _USUAL_CODECS.get(codec, codec)


def _find_page_charset(head: bytes) -> str | None:
    """Return the legacy encoding that an HTML or XML file declares."""
    if not head.lstrip().startswith(b"<"):
        return None
    import chardet

    page = chardet.detect(head, compat_names=False, prefer_superset=True)
    codec = page["encoding"] or UTF8
    if page["mime_type"] not in {"text/html", "text/xml"} or codec.startswith("utf"):
        return None
    return _USUAL_CODECS.get(codec, codec)


def _is_utf8(path: Path) -> bool:
    """Check whether a file is UTF-8, even if it is cut off inside its last character."""
    try:
        with path.open(encoding=UTF8, newline="") as file:
            while file.read(_CHUNK_BYTES):
                pass
    except UnicodeDecodeError as error:
        # One last byte from 0xE0 on is more likely a letter of Windows-1252, such as `é`. But 0xE2 begins `’` and `—`.
        rest = error.object[error.start :]
        return error.reason == "unexpected end of data" and (len(rest) > 1 or rest[0] < 0xE0 or rest[0] == 0xE2)
    return True


def _is_mostly_utf8(sample: bytes) -> bool:
    """Check whether more of the non-ASCII words or characters are valid UTF-8 than other encodings yield by chance."""
    text = sample.decode(UTF8, "replace")
    # Chinese in GBK often passes as UTF-8, but then has combining accents.
    is_valid = [not re.search("[\ufffd\u0300-\u036f]", word) for word in re.split(r"[ \n]", text) if not word.isascii()]
    non_ascii = sum(not char.isascii() for char in text)
    return 3 * sum(is_valid) >= len(is_valid) or non_ascii > 3 * text.count("\ufffd")
