"""Detection of a text file's encoding from its byte order mark, the user's choice, or its content."""

import codecs
import re
from pathlib import Path
from typing import NamedTuple

from cortex.errors import Invalid
from cortex.importers import legacy_encodings
from cortex.importers.items import sanitize_label

UTF8 = "utf-8"
# The error handler for all decoding. An invalid byte becomes a lone surrogate, which `check_item` reports.
MARK_BAD_BYTES = "cortex-mark-bad-bytes"

_CHUNK_BYTES = 1 << 20
_SAMPLE_BYTES = 8 << 10
# The best encoding must beat the runner-up by this many bits.
_MARGIN_MIN = 3.0
# If the best encoding wins by fewer bits than this, the report also mentions the runner-up.
_MARGIN_SURE = 12.0
# UTF-32 comes first, because its byte order mark begins with that of UTF-16.
_MARKS = {
    codecs.BOM_UTF8: UTF8,
    codecs.BOM_UTF32_LE: "utf-32-le",
    codecs.BOM_UTF32_BE: "utf-32-be",
    codecs.BOM_UTF16_LE: "utf-16-le",
    codecs.BOM_UTF16_BE: "utf-16-be",
}
_ALIASES = {"ansi": "cp1252", "sjis": "cp932", "utf-8-bom": UTF8, "utf-8-sig": UTF8, **legacy_encodings.SUPERSETS}
_BAD_BYTE = re.compile("[\udc00-\udcff]")
_COMMENT = re.compile(rb"<!--.*?-->", re.DOTALL)
_CHARSET = re.compile(
    rb"""<(?:meta\s[^<>]*?charset|\?xml\s[^<>]*?encoding)\s*=\s*["']?([\w.:-]{1,40})""", re.IGNORECASE
)
_EMACS_CODING = re.compile(rb"[#.][^\n]{0,80}-\*-[^\n]{0,80}\bcoding: *([\w-]{1,40})")
# Browsers read these encodings as their supersets, and pages rely on that.
_BROWSER_CODECS = {
    "iso8859-1": "cp1252", "ascii": "cp1252", "iso8859-9": "cp1254", "gb2312": "gb18030", "shift_jis": "cp932",
    "euc_kr": "cp949",
}  # fmt: skip
_DAMAGED = "some bytes are not UTF-8, and no other encoding fits the whole file; if you know it, pass --encoding"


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


def find_unicode_codec(head: bytes) -> str | None:
    """Return the codec indicated by a byte order mark, or UTF-16 if NUL bytes alternate with text."""
    if marked := next((codec for mark, codec in _MARKS.items() if head.startswith(mark)), None):
        return marked
    head = head[:_SAMPLE_BYTES]
    even = head[::2].count(0)
    odd = head[1::2].count(0)
    if len(head) % 2 or max(even, odd) < max(2, len(head) // 50, 4 * min(even, odd)):
        return None
    codec = "utf-16-le" if odd > even else "utf-16-be"
    return codec if "".join(head.decode(codec, "ignore").replace("\u200d", "").split()).isprintable() else None


def find_encoding(path: Path, encoding: str | None = None) -> FoundEncoding:
    """Determine a file's encoding. Raises Invalid, listing the candidates, if several fit equally well."""
    with path.open("rb") as file:
        head = file.read(_SAMPLE_BYTES)
    if codec := find_unicode_codec(head):
        return FoundEncoding(codec)
    if encoding is not None:
        codec = look_up_codec(encoding)
        return FoundEncoding(f"{codec}-le" if codec in {"utf-16", "utf-32"} else codec)
    if declared := _find_declared_encoding(path, head):
        return declared
    if head.isascii() and b"\x1b$B" in head:
        return FoundEncoding("iso2022_jp", "read as iso-2022-jp")
    return FoundEncoding(UTF8) if _is_valid(path, UTF8) or _is_cut_utf8(path) else _guess_encoding(path)


def _find_declared_encoding(path: Path, head: bytes) -> FoundEncoding | None:
    """Return the encoding that an HTML page or an Emacs file declares, if the file is valid in it."""
    is_page = path.suffix.lower() in {".html", ".htm", ".xhtml"} or head.lstrip().startswith(b"<")
    declared = _CHARSET.search(_COMMENT.sub(b"", head)) if is_page else _EMACS_CODING.match(head)
    if declared is None:
        return None
    label = re.sub(r"-(?:unix|dos|mac)$", "", declared[1].decode().lower())
    try:
        codec = look_up_codec(label.removeprefix("x-"))
    except Invalid:
        return None
    codec = _BROWSER_CODECS.get(codec, codec)
    if codec.startswith(("utf", "iso2022")):
        return None  # these are recognized by their bytes
    # An editor that saves a file as UTF-8 leaves the declaration as it was.
    if _is_valid(path, UTF8):
        is_plain = _is_valid(path, "ascii")
        return FoundEncoding(UTF8, None if is_plain else f"read as utf-8, although it declares {label}")
    return FoundEncoding(codec) if _is_valid(path, codec) else None


def _is_valid(path: Path, codec: str) -> bool:
    decoder = codecs.getincrementaldecoder(codec)()
    try:
        with path.open("rb") as file:
            while chunk := file.read(_CHUNK_BYTES):
                decoder.decode(chunk)
        decoder.decode(b"", final=True)
    except UnicodeDecodeError:
        return False
    return True


def _is_cut_utf8(path: Path) -> bool:
    """Check whether a file has other characters than ASCII, and is valid UTF-8 except that it ends inside one."""
    decoder = codecs.getincrementaldecoder(UTF8)()
    is_ascii = True
    try:
        with path.open("rb") as file:
            while chunk := file.read(_CHUNK_BYTES):
                is_ascii &= decoder.decode(chunk).isascii()
    except UnicodeDecodeError:
        return False
    return not is_ascii


def _guess_encoding(path: Path) -> FoundEncoding:
    words = _sample_words(path)
    sample = b" ".join(words)
    as_utf8 = sample.decode(UTF8, MARK_BAD_BYTES)
    bad = len(_BAD_BYTE.findall(as_utf8))
    good = sum(not char.isascii() for char in as_utf8) - bad
    fits = [] if good > 2 * bad else legacy_encodings.rank_encodings(sample)
    # Non-ASCII Latin text is never valid UTF-8 by chance. A valid UTF-8 word thus means mixed encodings.
    mixed = any(not _BAD_BYTE.search(word.decode(UTF8, MARK_BAD_BYTES)) for word in words)
    if not fits or (mixed and fits[0].name == "windows-1252"):
        return FoundEncoding(UTF8, _DAMAGED)
    best = fits[0]
    if rivals := [fit for fit in fits[1:3] if fit.cost - best.cost < _MARGIN_MIN]:
        readings = [_describe(best, rivals[0].words), *(_describe(fit, best.words) for fit in rivals)]
        raise Invalid(
            f"{str(path)!r} is not UTF-8, and could be {' or '.join(readings)}",
            f"specify the right one, as in --encoding {best.name}",
        )
    if len(fits) > 1 and fits[1].cost - best.cost < _MARGIN_SURE:
        reading = f"{_describe(best, fits[1].words)}, not as {_describe(fits[1], best.words)}"
    else:
        reading = _describe(best, "")
    return FoundEncoding(look_up_codec(best.name), f"read as {reading}; if that is wrong, pass --encoding")


def _sample_words(path: Path) -> list[bytes]:
    words: list[bytes] = []
    size = 0
    with path.open("rb") as file:
        while chunk := file.read(_CHUNK_BYTES) + file.readline(_CHUNK_BYTES):
            for word in () if chunk.isascii() else chunk.split():
                if not word.isascii():
                    words.append(word[: 4 * _SAMPLE_BYTES])
                    size += len(word)
                    if size > _SAMPLE_BYTES:
                        return words
    return words


def _describe(fit: legacy_encodings.EncodingFit, other_reading: str) -> str:
    word = next((word for word in fit.words.split() if word not in other_reading), fit.words)
    return f"{fit.name} ({sanitize_label(word)[:16]!r})"
