"""Reading of a transcript's JSON objects in bounded memory, however long the file, a line or a string is."""

import sys
from collections.abc import Iterable, Iterator
from enum import Enum
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO, TypeAlias

import msgspec

from cortex.base.surrogates import replace_lone_surrogates
from cortex.base.system.files import BOM
from cortex.importers.chats.turns import get_object
from cortex.importers.records.json_records import JsonStream
from cortex.importers.transcripts.messages import list_objects

if sys.version_info >= (3, 14):
    from compression import zstd
else:
    from backports import zstd

# A string that fills a whole chunk, such as an image, is replaced by OMITTED.
_CHUNK_BYTES = 256 << 10
OMITTED = "\ufffc"
# The size of a transcript's record without its long strings. Decoding can take 25 times as much memory.
TRANSCRIPT_RECORD_BYTES_MAX = 2 << 20

READ_ERRORS = (OSError, EOFError, ValueError, RecursionError, zstd.ZstdError)

Line: TypeAlias = dict[str, Any]
_File: TypeAlias = BinaryIO | zstd.ZstdFile
_DECODER = msgspec.json.Decoder(Line)


class LineFault(Enum):
    DAMAGED = "has lines that are not valid JSON"
    TOO_LARGE = "has messages that are too large to read"


def read_lines(path: Path) -> Iterator[Line | LineFault]:
    """Yield the records of a transcript. Raises one of READ_ERRORS."""
    with zstd.ZstdFile(path) if path.suffix == ".zst" else path.open("rb", buffering=_CHUNK_BYTES) as file:
        for line in _read_document(file) if path.suffix == ".json" else _read_json_lines(file):
            yield line
            if isinstance(line, dict) and "$set" in line:
                yield from map(dict, list_objects(get_object(line, "$set").get("messages")))


def _read_document(file: _File) -> Iterator[Line | LineFault]:
    """Read the single document of an older Gemini CLI. Its own fields come after its messages."""
    chunks = filter(None, _omit_long_strings(iter(partial(file.read, _CHUNK_BYTES), b"")))
    stream = JsonStream(lambda _: next(chunks, b"").decode(errors="replace"), TRANSCRIPT_RECORD_BYTES_MAX)
    if stream.peek():
        for record in stream.read_object(("messages",)):
            yield record.value if isinstance(record.value, dict) else LineFault.DAMAGED


def _read_json_lines(file: _File) -> Iterator[Line | LineFault]:
    while start := file.readline(_CHUNK_BYTES):
        data = start if start.endswith(b"\n") else _finish_line(start, file)
        if len(data) > TRANSCRIPT_RECORD_BYTES_MAX:
            yield LineFault.TOO_LARGE
        elif lines := _decode(data):
            yield from lines
        elif data.strip() and (data.endswith(b"\n") or not data.startswith(b"{")):
            yield LineFault.DAMAGED  # but the client may still be writing the last line


def _finish_line(start: bytes, file: _File) -> bytes:
    def read_chunks() -> Iterator[bytes]:
        chunk = start
        yield chunk
        while not chunk.endswith(b"\n") and (chunk := file.readline(_CHUNK_BYTES)):
            yield chunk

    data = b""
    for chunk in _omit_long_strings(read_chunks()):
        if len(data) <= TRANSCRIPT_RECORD_BYTES_MAX:
            data += chunk
    return data


def _decode(data: bytes) -> list[Line]:
    """Return the objects of a line. There are two if a client appended to a file without a final newline."""
    try:
        try:
            return _DECODER.decode_lines(data)
        except (msgspec.DecodeError, UnicodeDecodeError):
            return _DECODER.decode_lines(replace_lone_surrogates(data.removeprefix(BOM).decode(errors="replace")))
    except (msgspec.DecodeError, RecursionError):
        return []


def _omit_long_strings(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield JSON text in pieces that do not end inside a string."""
    unclosed = b""
    is_omitted = False
    is_escaped = False
    chunk = b""
    for chunk in chunks:
        # Without the escapes, every quotation mark opens or closes a string.
        masked = b"_" + chunk[1:] if is_escaped else chunk
        masked = masked.replace(b"\\\\", b"__").replace(b'\\"', b"__")
        is_escaped = masked.endswith(b"\\")
        quotes = masked.count(b'"')
        if unclosed and not quotes:
            unclosed = b'"' + OMITTED.encode()
            is_omitted = True
            continue
        start = masked.index(b'"') if is_omitted else 0
        end = masked.rindex(b'"') if (quotes + bool(unclosed)) % 2 else len(chunk)
        yield unclosed + chunk[start:end]
        unclosed = chunk[end:]
        is_omitted = False
    if unclosed and chunk.endswith(b"\n"):
        yield b'"\n'
