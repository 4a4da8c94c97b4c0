"""The files of one request in a private folder, and the mapping between their server and client paths."""

import asyncio
import contextlib
import io
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, BinaryIO

import msgspec
from msgspec import structs
from starlette.types import Receive

from cortex.base import limits
from cortex.errors import Invalid, TooLarge, Unavailable
from cortex.ops import file_fields
from cortex.ops.operation import Operation, Request
from cortex.server.multipart import BLAME, REQUEST, BodyPart, MultipartReader, Sink
from cortex.server.rest import bodies

# The limits for a request with files.
HTTP_FILES_BYTES_MAX = limits.IMPORT_FILE_BYTES_MAX
HTTP_PARTS_MAX = limits.IMPORT_FILES_MAX + 16

_NAME_BYTES_MAX = 200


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
