"""Requests that upload or download files. Paths in a request refer to the client's disk, never the server's.

Input files are uploaded into a private temporary folder. Output files are created there and returned with the response.
Private keys are never uploaded, so clients must sign locally.
"""

import asyncio
import contextlib
import io
import os
import shutil
import stat
import sys
import tempfile
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, BinaryIO
from urllib.parse import quote

import msgspec
from msgspec import structs
from starlette.types import Receive, Scope, Send

from cortex.app import App
from cortex.base import limits
from cortex.base.system.file_lock import hold_lock, try_lock
from cortex.base.system.files import BOM
from cortex.dispatch.invoke import permit
from cortex.errors import Corrupt, CortexError, Invalid, RateLimited, TooLarge, Unavailable
from cortex.ops import file_fields
from cortex.ops.context import Caller, Context
from cortex.ops.operation import Operation, Request
from cortex.server.multipart import ANSWER, BLAME, REQUEST, STREAM, BodyPart, MultipartReader, MultipartWriter, Sink
from cortex.server.problems import CorruptUpload
from cortex.server.rest import bodies, responses
from cortex.server.rest.routes import HttpRoute

HTTP_CARRYING_MAX = 32

_JSON = "application/json"
_LINES = "application/jsonl"
_CSV = "text/csv; charset=utf-8"
_BYTES = "application/octet-stream"

# An unlocked folder is removed only after this long, because a new folder is briefly unlocked.
LEFT_FOLDER_SECONDS = 60

_PREFIX = "cortex-files-"

# The limits for a request with files.
HTTP_FILES_BYTES_MAX = limits.IMPORT_FILE_BYTES_MAX
HTTP_PARTS_MAX = limits.IMPORT_FILES_MAX + 16

_NAME_BYTES_MAX = 200


class FileRequestHandler:
    """The handler for operations that read or create files."""

    def __init__(self, app: App) -> None:
        self._app = app
        # The number of requests in progress per API key. Calls as the database's owner are counted per agent.
        self._under_way: Counter[str] = Counter()
        self._swept = False

    async def answer(
        self,
        context: Context,
        route: HttpRoute,
        path_fields: dict[str, str],
        headers: Mapping[str, str],
        scope: Scope,
        receive: Receive,
        send: Send,
    ) -> None:
        permit(context.caller.grant, route.operation)  # check before accepting uploads
        async with self._create_folder(context.caller) as folder:
            uploads = Uploads(route.operation, folder)
            body = await uploads.receive_body(headers, receive)
            request = uploads.substitute_paths(route.read(path_fields, scope["query_string"], body))
            returned = FileResponse(folder / "stream", headers.get("accept", "*/*"))
            emit = returned.emit if returned.streams else None
            context = replace(context, emit=emit, called=uploads.called, blame=uploads.blame.getvalue())
            try:
                answer = await self._app.call(request, context=context)
            except CortexError as error:
                message = uploads.restore_client_paths(error.message)
                hint = uploads.restore_client_paths(error.hint)
                if isinstance(error, Corrupt) and message != error.message:
                    raise CorruptUpload(message, hint) from None
                error.message = message
                error.hint = hint
                raise
            finally:
                returned.close()
            await returned.send(uploads.restore_client_paths(msgspec.to_builtins(answer)), uploads.made, send)

    @contextmanager
    def _reserve_slot(self, caller: Caller) -> Iterator[None]:
        """Reserve a slot. Raises Unavailable if none is free, and RateLimited if the caller has used its share."""
        caller_id = caller.grant.key or caller.actor
        in_use = self._under_way[caller_id]
        free = HTTP_CARRYING_MAX - self._under_way.total()
        if free <= 0:
            raise Unavailable("too many file transfers are in progress", "try again", retry_after_ms=1_000)
        if in_use >= free:
            # A caller may not hold more slots than remain free, so even several greedy callers leave some for others.
            raise RateLimited(
                f"this caller already has {in_use} file transfers in progress",
                "wait for one to end",
                retry_after_ms=1_000,
            )
        self._under_way[caller_id] += 1
        try:
            yield
        finally:
            self._under_way[caller_id] -= 1
            self._under_way += Counter()  # drops zero counts

    @asynccontextmanager
    async def _create_folder(self, caller: Caller) -> AsyncIterator[Path]:
        """Yield a private temporary folder, which is removed even if the request is cancelled."""
        private = create_private_folder()
        with self._reserve_slot(caller):
            if not self._swept:
                self._swept = True
                await asyncio.to_thread(_remove_leftovers)
            folder = await asyncio.to_thread(private.__enter__)
            try:
                yield folder
            finally:
                await asyncio.shield(asyncio.to_thread(private.__exit__, None, None, None))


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


@contextmanager
def create_private_folder() -> Iterator[Path]:
    """Yield a folder that only this user can access, locked while in use and removed afterwards."""
    try:
        folder = Path(tempfile.mkdtemp(prefix=_PREFIX))
    except OSError as error:
        raise Unavailable(f"the server cannot store temporary files ({error.strerror})", "check its TMPDIR") from None
    try:
        if sys.platform == "win32":
            yield folder
        else:
            with _open_folder(folder) as handle, hold_lock(handle, folder):
                yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def _remove_leftovers() -> None:
    """Remove the folders left behind by this user's killed processes."""
    if sys.platform == "win32":  # a folder cannot be locked there, so a leftover looks like one in use
        return
    for folder in Path(tempfile.gettempdir()).glob(f"{_PREFIX}*"):
        # A new folder may not be locked yet. Other folders may have vanished or belong to another user.
        with suppress(OSError):
            status = folder.lstat()
            old = time.time() - status.st_mtime > LEFT_FOLDER_SECONDS
            if old and stat.S_ISDIR(status.st_mode) and status.st_uid == os.getuid():
                with _open_folder(folder) as handle, try_lock(handle) as is_abandoned:
                    if is_abandoned:
                        shutil.rmtree(folder, ignore_errors=True)


@contextmanager
def _open_folder(folder: Path) -> Iterator[int]:
    if sys.platform == "win32":
        raise OSError("Windows cannot open a folder")
    handle = os.open(folder, os.O_RDONLY | os.O_NOFOLLOW)
    try:
        yield handle
    finally:
        os.close(handle)


class Uploads:
    """A request's uploaded files, and the paths for its output files."""

    def __init__(self, operation: Operation, folder: Path) -> None:
        self._folder = folder
        self._uses = {field.name: field.use for field in file_fields.file_fields(operation.request)}
        self._in_memory = 0
        self._request = _Text(self._count_buffered_bytes)
        self.blame = _Text(self._count_buffered_bytes)
        self._texts: dict[str, _Text] = {}
        # For each field, the server path and client name of each file, in arrival order.
        self._received: dict[str, list[tuple[Path, str]]] = {}
        self._absent: dict[Path, _Text] = {}
        self._open: BinaryIO | None = None
        self._count = self._places = 0
        # For each server path, the file's name in stored records (`called`) and in messages (`_shown`).
        self.called: dict[str, str] = {}
        self._shown: dict[str, str] = {}
        # For each field, the path at which the operation creates its output.
        self.made: dict[str, Path] = {}

    async def receive_body(self, headers: Mapping[str, str], receive: Receive) -> bytes:
        """Receive the body and store its files. Return the request as JSON."""
        content_type = headers.get("content-type", "")
        if not content_type.lower().startswith("multipart/"):
            return await bodies.read(headers, receive)
        reader = MultipartReader(content_type, self._begin)
        with _translate_disk_errors():
            try:
                async for part in _stream_body(receive):
                    await asyncio.to_thread(reader.write, part)
            finally:
                self._close()
        reader.end()
        return self._assemble_request()

    def _begin(self, part: BodyPart) -> Sink:
        self._close()
        self._count += 1
        if self._count > HTTP_PARTS_MAX:
            raise TooLarge(f"the body has more than {HTTP_PARTS_MAX} parts", "send fewer files at once")
        if part.name == REQUEST:
            return self._request
        if part.name == BLAME:
            return self.blame
        if part.filename is None:
            return self._texts.setdefault(part.name, _Text(self._count_buffered_bytes))
        if self._uses.get(part.name) != "read":
            raise Invalid(f"the field {part.name[:60]!r} does not accept a file", "/docs lists the fields")
        path = self._allocate_path(part.filename)
        self._received.setdefault(part.name, []).append((path, part.filename))
        self._open = path.open("xb") if part.filename else None
        # A part with an empty file name represents a missing file, and its content is that file's name.
        return self._open or self._absent.setdefault(path, _Text(self._count_buffered_bytes))

    def _count_buffered_bytes(self, size: int) -> None:
        """Raise TooLarge if the parts held in memory exceed the limit for a body without files."""
        self._in_memory += size
        if self._in_memory > limits.HTTP_BODY_BYTES_MAX:
            raise TooLarge(
                f"the parts without files have more than {limits.HTTP_BODY_BYTES_MAX} bytes", "send less at once"
            )

    def _close(self) -> None:
        if self._open is not None:
            self._open.close()
            self._open = None

    def _assemble_request(self) -> bytes:
        try:
            fields = msgspec.json.decode(self._request.getvalue() or b"{}", type=dict[str, Any])
            texts = {name: text.getvalue().decode() for name, text in self._texts.items()}
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise Invalid(f"the part {REQUEST!r} is not a JSON object ({error})", "send one, in UTF-8") from None
        names = {field: [name for _, name in came] for field, came in self._received.items()}
        return msgspec.json.encode({**names, **texts, **fields})

    def substitute_paths(self, request: Request[Any]) -> Request[Any]:
        with _translate_disk_errors():
            places = {
                name: self._map_input_files(name, getattr(request, name))
                if use == "read"
                else self._map_output_file(name, getattr(request, name))
                for name, use in self._uses.items()
                if getattr(request, name)
            }
        return structs.replace(request, **places)

    def _map_input_files(self, field: str, value: str | list[str]) -> str | list[str]:
        names = file_fields.list_paths(value)
        received = self._received.get(field, [])
        if len(received) != len(names):
            raise Invalid(
                f"{field} names {len(names)} files, but {len(received)} arrived; the server never reads them from "
                "its own disk",
                "send each file as a part of its own, in multipart/form-data",
            )
        for (path, name), shown in zip(received, names, strict=True):
            absent = self._absent.get(path)
            self.called[str(path)] = name if absent is None else absent.getvalue().decode(errors="replace")
            self._shown[str(path)] = shown
        paths = [str(path) for path, _ in received]
        return paths[0] if isinstance(value, str) else paths

    def _map_output_file(self, field: str, name: str) -> str:
        path = self.made[field] = self._allocate_path(name)
        self.called[str(path)] = self._shown[str(path)] = name
        return str(path)

    def _allocate_path(self, name: str) -> Path:
        last = name.replace("\\", "/").rpartition("/")[2].replace("\0", "").encode(errors="replace")
        self._places += 1
        folder = self._folder / str(self._places)
        folder.mkdir()
        safe_name = last[-_NAME_BYTES_MAX:].decode(errors="ignore")
        return folder / (safe_name if safe_name.strip(".") else "file")

    def restore_client_paths(self, data: Any) -> Any:
        """Replace server paths in a result or message with the client's names for the files."""
        if isinstance(data, dict):
            return {key: self.restore_client_paths(value) for key, value in data.items()}
        if isinstance(data, list | tuple):
            return [self.restore_client_paths(value) for value in data]
        if isinstance(data, str) and str(self._folder) in data:
            for path, shown in self._shown.items():
                data = data.replace(path, shown)
        return data


class _Text(io.BytesIO):
    """An in-memory part that reports the size of each write to `keep`."""

    def __init__(self, keep: Callable[[int], None]) -> None:
        super().__init__()
        self._keep = keep

    def write(self, data: bytes, /) -> int:  # type: ignore[override]
        self._keep(len(data))
        return super().write(data)


async def _stream_body(receive: Receive) -> AsyncIterator[bytes]:
    size = 0
    more = True
    while more:
        message = await receive()
        if message["type"] == "http.disconnect":
            raise Unavailable("the client disconnected before the request was complete", "send it again")
        data = message.get("body", b"")
        more = message.get("more_body", False)
        size += len(data)
        if size > HTTP_FILES_BYTES_MAX:
            raise TooLarge(f"the body has more than {HTTP_FILES_BYTES_MAX} bytes", "send fewer files at once")
        if data:
            yield data


@contextlib.contextmanager
def _translate_disk_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise Unavailable(
            f"the server cannot store temporary files ({error.strerror})", "free space in its TMPDIR"
        ) from None
