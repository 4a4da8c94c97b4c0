"""Responses with files: a multipart body that starts with the JSON result, or one plain file for generic clients."""

import asyncio
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, BinaryIO
from urllib.parse import quote

import msgspec
from starlette.types import Send

from cortex.base import limits
from cortex.base.system.files import BOM
from cortex.errors import Corrupt
from cortex.server.multipart import ANSWER, STREAM, MultipartWriter
from cortex.server.rest import responses

_JSON = "application/json"
_LINES = "application/jsonl"
_CSV = "text/csv; charset=utf-8"
_BYTES = "application/octet-stream"


class FileResponse:
    """The response to one request that may produce files. `accept` is the request's Accept header."""

    def __init__(self, stream_path: Path, accept: str) -> None:
        self._stream_path = stream_path
        self._parts = "multipart/" in accept
        # Streamed output can be returned only if the client accepts more than JSON.
        self.streams = self._parts or "*/*" in accept
        self._stream: BinaryIO | None = None
        self._stream_kind = _LINES

    def emit(self, data: bytes) -> None:
        """Spool an operation's streamed output to disk until its result is known."""
        if self._stream is None:
            self._stream = self._stream_path.open("xb")
            self._stream_kind = _CSV if data.startswith(BOM) else _LINES  # JSON never has a byte order mark
        self._stream.write(data)

    def close(self) -> None:
        if self._stream is not None:
            self._stream.close()

    async def send(self, answer: Any, outputs: Mapping[str, Path], send: Send) -> None:
        """Send the result and any output files. `outputs` maps fields to their output paths."""
        await asyncio.to_thread(self.close)
        files = [file for name, path in outputs.items() for file in _list_output_files(name, path)]
        if self._stream is not None:
            files.append((STREAM, self._stream_path))
        if not files:
            encoded = msgspec.json.encode(answer)
            await _start_response(send, _JSON, [(b"content-length", str(len(encoded)).encode())])
            await send({"type": "http.response.body", "body": encoded})
        elif self._parts or len(files) > 1:
            await _send_parts(answer, files, send)
        elif error := answer.get("restore_error"):  # a plain file would look like a good backup
            raise Corrupt(error, "to get the file anyway, run `cortex backup`, or send `Accept: multipart/mixed`")
        else:
            await _send_single_file(*files[0], self._stream_kind, send)


def _list_output_files(name: str, path: Path) -> Iterator[tuple[str, Path]]:
    if path.is_dir():
        yield from ((f"{name}/{file.name}", file) for file in sorted(path.iterdir()))
    elif path.is_file():
        yield name, path


async def _send_parts(answer: Any, files: list[tuple[str, Path]], send: Send) -> None:
    writer = MultipartWriter("mixed")
    await _start_response(send, writer.content_type, [])
    head = writer.build_part_header(ANSWER, kind=_JSON) + msgspec.json.encode(answer)
    await send({"type": "http.response.body", "body": head, "more_body": True})
    for name, path in files:
        await send({"type": "http.response.body", "body": writer.build_part_header(name, path.name), "more_body": True})
        await _send_file(path, send)
    await send({"type": "http.response.body", "body": writer.tail})


async def _send_single_file(name: str, path: Path, stream_kind: str, send: Send) -> None:
    size = (await asyncio.to_thread(path.stat)).st_size
    about = [(b"content-length", str(size).encode())]
    if name != STREAM:
        about.append((b"content-disposition", f"attachment; filename*=UTF-8''{quote(path.name, safe='')}".encode()))
    await _start_response(send, stream_kind if name == STREAM else _BYTES, about)
    await _send_file(path, send)
    await send({"type": "http.response.body", "body": b""})


async def _start_response(send: Send, kind: str, about: list[tuple[bytes, bytes]]) -> None:
    headers = [(b"content-type", kind.encode()), *about, *responses.NO_STORE]
    await send({"type": "http.response.start", "status": 200, "headers": headers})


async def _send_file(path: Path, send: Send) -> None:
    with path.open("rb") as file:
        while block := await asyncio.to_thread(file.read, limits.HTTP_BLOCK_BYTES):
            await send({"type": "http.response.body", "body": block, "more_body": True})
