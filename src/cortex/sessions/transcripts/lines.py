"""Reading of a transcript's JSON objects in bounded memory, however long the file, a line or a string is."""

import os
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import IO, cast

import msgspec

from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.base.surrogates import replace_lone_surrogates
from cortex.base.system.files import BOM
from cortex.documents.formats.json_fields import Line

# In a line that is too long to read whole, a string that fills a chunk, such as an image, is replaced by OMITTED.
CHUNK_BYTES = 256 << 10
OMITTED = "\ufffc"
# The size of such a line without its long strings. Decoding can take 25 times as much memory.
TRANSCRIPT_RECORD_BYTES_MAX = 2 << 20

READ_ERRORS = (OSError, ValueError, RecursionError)

_DECODER = msgspec.json.Decoder(Line)
# The start of a prompt in any client's format. The results of tools are also in the user's name.
_PROMPT = compile_lazily(
    r'"(?:type|role)": ?"(?:user|user[._]message|UserMessage|queued_command)"'
    r'(?!(?:(?!"parentUuid").){0,2000}"(?:tool_result|tool_use_id|functionResponse)")'
)


class LineRecord(msgspec.Struct):
    """An object of a transcript, or else the text of a damaged line. Neither is set for a line that is too large."""

    offset: int
    number: int
    line: Line | None = None
    damaged_text: str = ""
    may_be_prompt: bool = False


def read_records(path: Path, whole_line_bytes: int = CHUNK_BYTES) -> Iterator[LineRecord]:
    """Yield the records of a transcript. Raises one of READ_ERRORS."""
    if path.suffix == ".zst":
        yield from _read_compressed(path, whole_line_bytes)
        return
    with path.open("rb", buffering=CHUNK_BYTES) as file:
        yield from _read_document(file) if path.suffix == ".json" else _read_json_lines(file, whole_line_bytes)


def read_lines(path: Path, whole_line_bytes: int = CHUNK_BYTES) -> Iterator[Line]:
    """Yield the objects that can be read. Raises one of READ_ERRORS."""
    return (record.line for record in read_records(path, whole_line_bytes) if record.line is not None)


def search_lines(path: Path, marks: tuple[bytes, ...]) -> Iterator[Line]:
    """Yield the first line, and those that contain one of `marks`. The others are not decoded. Raises OSError."""
    with path.open("rb", buffering=CHUNK_BYTES) as file:
        for number, data in enumerate(iter(partial(file.readline, TRANSCRIPT_RECORD_BYTES_MAX), b"")):
            if number == 0 or any(mark in data for mark in marks):
                yield from _decode(data)


def read_window(path: Path, start: int, size: int, *, backwards: bool = False) -> Iterator[Line]:
    """Yield the complete lines within `size` bytes. A negative `start` counts from the end. Raises OSError."""
    with path.open("rb") as file:
        file.seek(max(0, file.seek(0, os.SEEK_END) + start) if start < 0 else start)
        window = file.read(size).split(b"\n")
    for data in reversed(window) if backwards else window:
        if data.startswith((b"{", BOM)):
            yield from _decode(data)


def _read_compressed(path: Path, whole_line_bytes: int) -> Iterator[LineRecord]:
    # Few transcripts are compressed.
    from compression import zstd

    try:
        with zstd.open(path, "rb") as file:
            yield from _read_json_lines(cast("IO[bytes]", file), whole_line_bytes)
    except (EOFError, zstd.ZstdError) as error:
        raise ValueError(str(error)) from None


def _read_document(file: IO[bytes]) -> Iterator[LineRecord]:
    """Read the single document of an older Gemini CLI. Its own fields come after its messages."""
    from cortex.documents.formats.records.json_records import JsonStream  # too slow to import for a hook

    chunks = filter(None, _omit_long_strings(iter(partial(file.read, CHUNK_BYTES), b"")))
    stream = JsonStream(lambda _: next(chunks, b"").decode(errors="replace"), TRANSCRIPT_RECORD_BYTES_MAX)
    if stream.peek():
        for record in stream.read_object(("messages",)):
            if isinstance(record.value, dict):
                yield LineRecord(file.tell(), stream.line, record.value)
            else:
                yield LineRecord(file.tell(), stream.line, damaged_text=repr(record.value))


def _read_json_lines(file: IO[bytes], whole_line_bytes: int) -> Iterator[LineRecord]:
    offset = number = 0
    while data := file.readline(whole_line_bytes):
        number += 1
        is_long = len(data) == whole_line_bytes and not data.endswith(b"\n")
        if is_long:
            data = _finish_line(data, file)
        if is_long and len(data) > TRANSCRIPT_RECORD_BYTES_MAX:
            yield LineRecord(offset, number, may_be_prompt=_may_be_prompt(data))
        elif lines := _decode(data):
            for line in lines:
                yield LineRecord(offset, number, line)
        elif data.strip() and (data.endswith(b"\n") or not data.startswith(b"{")):
            # The client may still be writing the last line, which is then not damaged.
            text = data[:CHUNK_BYTES].decode(errors="replace")
            yield LineRecord(offset, number, damaged_text=text, may_be_prompt=_may_be_prompt(data))
        offset = file.tell() if is_long else offset + len(data)


def _may_be_prompt(data: bytes) -> bool:
    """Judge a line that cannot be decoded. After a power failure, null bytes may stand for whole lines."""
    return b"\0" in data or _PROMPT().search(data.decode(errors="replace")) is not None


def _finish_line(start: bytes, file: IO[bytes]) -> bytes:
    def read_chunks() -> Iterator[bytes]:
        chunk = start
        yield chunk
        while not chunk.endswith(b"\n") and (chunk := file.readline(CHUNK_BYTES)):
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
        except msgspec.DecodeError, UnicodeDecodeError:
            return _DECODER.decode_lines(replace_lone_surrogates(data.removeprefix(BOM).decode(errors="replace")))
    except msgspec.DecodeError, RecursionError:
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
