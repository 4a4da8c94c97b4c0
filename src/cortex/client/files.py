"""File transfer for requests to a server: input files are uploaded, and output files are written locally."""

import asyncio
import io
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import ExitStack
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import httpx2
import msgspec

from cortex.base import limits
from cortex.base.progress import Progress
from cortex.base.system import files
from cortex.base.system.invocation import get_current_folder
from cortex.documents.formats.sources.collect import SourceFile
from cortex.errors import Invalid, Unavailable
from cortex.ops import file_fields
from cortex.ops.operation import Operation
from cortex.server.multipart import ANSWER, BLAME, REQUEST, STREAM, BodyPart, MultipartReader, MultipartWriter, Sink
from cortex.settings import document_naming

CLIENT_FILES_BYTES_MAX = 1 << 40

Emit = Callable[[bytes], None]


class RequestFiles:
    """The input files of a request, to be uploaded."""

    def __init__(
        self, operation: Operation, fields: dict[str, Any], project: str, uploads: Sequence[SourceFile] = ()
    ) -> None:
        self._fields = fields
        self._project = str(fields.get("project") or project)
        read = [field.name for field in file_fields.file_fields(operation.request) if field.use == "read"]
        self._blames = {upload.name: upload.blame for upload in uploads if upload.blame}
        # An import has already found and named its files.
        self.files = [(read[0], Path(upload.path), upload.name) for upload in uploads] or [
            (field, Path(path), "") for field in read for path in file_fields.list_paths(fields.get(field))
        ]

    async def stream_body(self, multipart: MultipartWriter, progress: Progress) -> AsyncIterator[bytes]:
        """Yield the request and its files as a multipart body. A missing file's part holds only its name."""
        naming = await asyncio.to_thread(
            document_naming.build_naming_context, get_current_folder(), self._project, shared=True
        )
        yield multipart.build_part_header(REQUEST, kind="application/json") + msgspec.json.encode(self._fields)
        if self._blames:
            yield multipart.build_part_header(BLAME, kind="application/json") + msgspec.json.encode(self._blames)
        for field, path, upload_name in self.files:
            size = await asyncio.to_thread(_read_size, path)
            name = upload_name or await asyncio.to_thread(document_naming.name_document, path, naming)
            if size is None:
                yield multipart.build_part_header(field, "") + name.encode(errors="replace")
                continue
            yield multipart.build_part_header(field, name)
            done = 0
            async for block in _read_blocks(path):
                yield block
                done += len(block)
                progress(done, size, f"sending {path.name}")
        yield multipart.tail


def _read_size(path: Path) -> int | None:
    """Return a file's size, or None if it is missing. Raises Unavailable if it is not a regular file."""
    status = files.stat_or_none(path)
    if status is not None and not path.is_file():
        raise Unavailable(f"{path} is not a file", "pass the path of a file")
    wal = files.stat_or_none(Path(f"{path}-wal"))
    if wal is not None and wal.st_size:
        raise Invalid(
            f"cannot upload {path}: the database is in use, and part of its data is in {path.name}-wal",
            "close the program that uses it first",
        )
    return None if status is None else status.st_size


async def _read_blocks(path: Path) -> AsyncIterator[bytes]:
    try:
        with await asyncio.to_thread(path.open, "rb") as file:
            while block := await asyncio.to_thread(file.read, limits.HTTP_BLOCK_BYTES):
                yield block
    except OSError as error:
        raise Unavailable(f"cannot read {path} ({error.strerror})", "check its permissions") from None


class ResponseFiles:
    """A response and its output files, which are written atomically."""

    def __init__(self, operation: Operation, fields: dict[str, Any], emit: Emit | None) -> None:
        outputs = [field.name for field in file_fields.file_fields(operation.request) if field.use == "made"]
        self.targets = {name: Path(fields[name]) for name in outputs if fields.get(name)}
        self._emit = emit
        self._json_body = io.BytesIO()
        self._folders: dict[str, Path] = {}
        self._stack = ExitStack()
        self._member = ExitStack()

    @property
    def accept(self) -> str:
        return "application/json, multipart/mixed" if self.targets or self._emit else "application/json"

    def __enter__(self) -> Self:
        for target in self.targets.values():
            # Report these errors before the server starts its work.
            files.refuse_existing(target)
            if files.stat_or_none(target.parent) is None:
                raise Unavailable(
                    f"cannot write to {target.parent} (No such file or directory)", "choose another folder"
                )
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._stack.__exit__(kind, error, trace)

    async def read(self, response: httpx2.Response) -> bytes:
        """Read a multipart response, and return its first part, which is JSON."""
        size = 0
        try:
            reader = MultipartReader(response.headers["content-type"], self._open_part)
            async for block in response.aiter_bytes(limits.HTTP_BLOCK_BYTES):
                size += len(block)
                if size > CLIENT_FILES_BYTES_MAX:
                    raise Unavailable(f"the response exceeds {CLIENT_FILES_BYTES_MAX} bytes", "request less data")
                await asyncio.to_thread(reader.write, block)
            reader.end()
        except Invalid as error:
            raise Unavailable(f"the server's response is incomplete: {error.message}", "try again") from None
        return self._json_body.getvalue()

    def _open_part(self, part: BodyPart) -> Sink:
        if part.name == ANSWER:
            return self._json_body
        if part.name == STREAM and self._emit is not None:
            return _EmitSink(self._emit)
        field, _, within = part.name.partition("/")
        target = self.targets.get(field)
        if target is None or within in {".", ".."} or "/" in within or "\\" in within:
            raise Unavailable(
                "the server sent a file that was not requested",
                "check that the URL points to a Cortex server that you trust",
            )
        if within:
            self._member.close()  # a folder may have more files than a process can keep open
            return self._member.enter_context(files.create_file(self._open_folder(field, target) / within))
        return self._stack.enter_context(files.create_file(target))

    def _open_folder(self, field: str, target: Path) -> Path:
        if field not in self._folders:
            self._folders[field] = self._stack.enter_context(files.create_folder(target))
            self._stack.enter_context(self._member)
        return self._folders[field]


class _EmitSink:
    """A sink that forwards an operation's streamed output."""

    def __init__(self, emit: Emit) -> None:
        self.write = emit
