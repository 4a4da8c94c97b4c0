"""The files of one request, in a private folder: where they lie here, and what their owner calls them."""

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
from cortex.server.multipart import REQUEST, BodyPart, MultipartReader, Sink
from cortex.server.rest import bodies

# Requests with files, which lie in a folder of their own until they are answered.
HTTP_FILES_BYTES_MAX = limits.IMPORT_FILE_BYTES_MAX
HTTP_PARTS_MAX = limits.IMPORT_FILES_MAX + 16

_NAME_BYTES_MAX = 200


class Uploads:
    """What came with a request, and where what goes back is made."""

    def __init__(self, operation: Operation, folder: Path) -> None:
        self._folder = folder
        self._uses = {field.name: field.use for field in file_fields.file_fields(operation.request)}
        self._in_memory = 0
        self._request = _Text(self._keep)
        self._texts: dict[str, _Text] = {}
        # By field, in the order in which they came: where each file lies and its name.
        self._came: dict[str, list[tuple[Path, str]]] = {}
        self._absent: dict[Path, _Text] = {}
        self._open: BinaryIO | None = None
        self._count = self._places = 0
        # By path here: what records call a file, and what messages do.
        self.called: dict[str, str] = {}
        self._shown: dict[str, str] = {}
        # By field: where the operation makes files.
        self.made: dict[str, Path] = {}

    async def take(self, headers: Mapping[str, str], receive: Receive) -> bytes:
        """Take a body in. Returns the request in it, as JSON."""
        content_type = headers.get("content-type", "")
        if not content_type.lower().startswith("multipart/"):
            return await bodies.read(headers, receive)
        apart = MultipartReader(content_type, self._begin)
        with _disk():
            try:
                async for part in _pieces(receive):
                    await asyncio.to_thread(apart.write, part)
            finally:
                self._close()
        apart.end()
        return self._completed()

    def _begin(self, part: BodyPart) -> Sink:
        self._close()
        self._count += 1
        if self._count > HTTP_PARTS_MAX:
            raise TooLarge(f"the body has more than {HTTP_PARTS_MAX} parts", "send fewer files at once")
        if part.name == REQUEST:
            return self._request
        if part.filename is None:
            return self._texts.setdefault(part.name, _Text(self._keep))
        if self._uses.get(part.name) != "read":
            raise Invalid(f"{part.name[:60]!r} takes no file", "/docs has the fields that there are")
        path = self._place(part.filename)
        self._came.setdefault(part.name, []).append((path, part.filename))
        self._open = path.open("xb") if part.filename else None
        # One without a file name stands for a file that is not there, and holds what that was called.
        return self._open or self._absent.setdefault(path, _Text(self._keep))

    def _keep(self, size: int) -> None:
        """Raise TooLarge where what stands in memory comes to more than a body without files may have."""
        self._in_memory += size
        if self._in_memory > limits.HTTP_BODY_BYTES_MAX:
            raise TooLarge(
                f"the parts without files have more than {limits.HTTP_BODY_BYTES_MAX} bytes", "send less at once"
            )

    def _close(self) -> None:
        if self._open is not None:
            self._open.close()
            self._open = None

    def _completed(self) -> bytes:
        """The request, with what stands in parts of their own and the names of the files."""
        try:
            fields = msgspec.json.decode(self._request.getvalue() or b"{}", type=dict[str, Any])
            texts = {name: text.getvalue().decode() for name, text in self._texts.items()}
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise Invalid(f"the part {REQUEST!r} is not a JSON object ({error})", "send one, in UTF-8") from None
        names = {field: [name for _, name in came] for field, came in self._came.items()}
        return msgspec.json.encode({**names, **texts, **fields})

    def placed(self, request: Request[Any]) -> Request[Any]:
        """The request with the files where they lie here."""
        with _disk():
            places = {
                name: self._read(name, file_fields.paths_in(getattr(request, name)))
                if use == "read"
                else self._made(name, getattr(request, name))
                for name, use in self._uses.items()
                if getattr(request, name)
            }
        return structs.replace(request, **places)

    def _read(self, field: str, names: list[str]) -> list[str]:
        came = self._came.get(field, [])
        if len(came) != len(names):
            raise Invalid(
                f"{field} names {len(names)} files, and {len(came)} came: a node does not look for them on its disk",
                "send each file as a part of its own, in multipart/form-data",
            )
        for (path, name), shown in zip(came, names, strict=True):
            absent = self._absent.get(path)
            self.called[str(path)] = name if absent is None else absent.getvalue().decode(errors="replace")
            self._shown[str(path)] = shown
        return [str(path) for path, _ in came]

    def _made(self, field: str, name: str) -> str:
        path = self.made[field] = self._place(name)
        self.called[str(path)] = self._shown[str(path)] = name
        return str(path)

    def _place(self, name: str) -> Path:
        """Where a file of this name may lie: each in a folder of its own, under the last part of its name."""
        last = name.replace("\\", "/").rpartition("/")[2].replace("\0", "").encode(errors="replace")
        self._places += 1
        folder = self._folder / str(self._places)
        folder.mkdir()
        kept = last[-_NAME_BYTES_MAX:].decode(errors="ignore")
        return folder / (kept if kept.strip(".") else "file")

    def named(self, told: Any) -> Any:
        """What was told here, in the names that the owner of the files gave them."""
        if isinstance(told, dict):
            return {key: self.named(value) for key, value in told.items()}
        if isinstance(told, list | tuple):
            return [self.named(value) for value in told]
        if isinstance(told, str) and str(self._folder) in told:
            for path, shown in self._shown.items():
                told = told.replace(path, shown)
        return told


class _Text(io.BytesIO):
    """A part that is kept in memory; `keep` is told of what comes."""

    def __init__(self, keep: Callable[[int], None]) -> None:
        super().__init__()
        self._keep = keep

    def write(self, data: bytes, /) -> int:  # type: ignore[override]
        self._keep(len(data))
        return super().write(data)


async def _pieces(receive: Receive) -> AsyncIterator[bytes]:
    """The body as it arrives. Raises TooLarge beyond HTTP_FILES_BYTES_MAX."""
    size, more = 0, True
    while more:
        message = await receive()
        if message["type"] == "http.disconnect":
            raise Unavailable("the client left before its request was whole", "send it again")
        data, more = message.get("body", b""), message.get("more_body", False)
        size += len(data)
        if size > HTTP_FILES_BYTES_MAX:
            raise TooLarge(f"the body has more than {HTTP_FILES_BYTES_MAX} bytes", "send fewer files at once")
        if data:
            yield data


@contextlib.contextmanager
def _disk() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise Unavailable(f"the node cannot keep files now ({error.strerror})", "free space in its TMPDIR") from None
