"""Files of a request to a node: those that it reads are sent along, those that it makes are written here."""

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
from cortex.base.system.invocation import current_folder
from cortex.errors import Invalid, Unavailable
from cortex.importers import document_names
from cortex.importers.sources.collect import SourceFile
from cortex.ops import file_fields
from cortex.ops.operation import Operation
from cortex.server.multipart import ANSWER, REQUEST, STREAM, BodyPart, MultipartReader, MultipartWriter, Sink

CLIENT_FILES_BYTES_MAX = 1 << 40

Emit = Callable[[bytes], None]


class RequestFiles:
    """The files that a request reads, on their way."""

    def __init__(
        self, operation: Operation, fields: dict[str, Any], project: str, uploads: Sequence[SourceFile] = ()
    ) -> None:
        self._fields = fields
        self._project = str(fields.get("project") or project)
        read = [field.name for field in file_fields.file_fields(operation.request) if field.use == "read"]
        # An import has found and named its files already.
        self.files = [(read[0], Path(upload.path), upload.name) for upload in uploads] or [
            (field, Path(path), "") for field in read for path in fields.get(field, [])
        ]

    async def body(self, together: MultipartWriter, progress: Progress) -> AsyncIterator[bytes]:
        """The request and its files. One that is not there has no file name, and what it was called as its content."""
        here = await asyncio.to_thread(document_names.naming_context, current_folder(), self._project, shared=True)
        yield together.head(REQUEST, kind="application/json") + msgspec.json.encode(self._fields)
        for field, path, given in self.files:
            size = await asyncio.to_thread(_size, path)
            name = given or await asyncio.to_thread(document_names.document_name, path, here)
            if size is None:
                yield together.head(field, "") + name.encode(errors="replace")
                continue
            yield together.head(field, name)
            done = 0
            async for block in _blocks(path):
                yield block
                done += len(block)
                progress(done, size, f"sending {path.name}")
        yield together.tail


def _size(path: Path) -> int | None:
    """How large a file is; None where there is none. Raises Unavailable for what is no file."""
    at = files.stat_or_none(path)
    if at is not None and not path.is_file():
        raise Unavailable(f"{path} is no file", "give the path of a file")
    beside = files.stat_or_none(Path(f"{path}-wal"))
    if beside is not None and beside.st_size:
        raise Invalid(f"{path} is a database in use: part of it stands in {path.name}-wal", "close what uses it first")
    return None if at is None else at.st_size


async def _blocks(path: Path) -> AsyncIterator[bytes]:
    try:
        with await asyncio.to_thread(path.open, "rb") as file:
            while block := await asyncio.to_thread(file.read, limits.HTTP_BLOCK_BYTES):
                yield block
    except OSError as error:
        raise Unavailable(f"{path} cannot be read ({error.strerror})", "give a file that you can read") from None


class ResponseFiles:
    """The answer to a request, and the files that it made: written whole, or not at all."""

    def __init__(self, operation: Operation, fields: dict[str, Any], emit: Emit | None) -> None:
        made = [field.name for field in file_fields.file_fields(operation.request) if field.use == "made"]
        self.targets = {name: Path(fields[name]) for name in made if fields.get(name)}
        self._emit = emit
        self._answer = io.BytesIO()
        self._folders: dict[str, Path] = {}
        self._stack = ExitStack()
        self._member = ExitStack()

    @property
    def accept(self) -> str:
        """What a node may answer with."""
        return "application/json, multipart/mixed" if self.targets or self._emit else "application/json"

    def __enter__(self) -> Self:
        for target in self.targets.values():
            # Said before the node begins to work.
            files.refuse_existing(target)
            if files.stat_or_none(target.parent) is None:
                raise Unavailable(
                    f"{target.parent} cannot be written (No such file or directory)", "give another folder"
                )
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._stack.__exit__(kind, error, trace)

    async def read(self, response: httpx2.Response) -> bytes:
        """Take an answer of several parts in. Returns the first of them, which is JSON."""
        size = 0
        try:
            apart = MultipartReader(response.headers["content-type"], self._begin)
            async for block in response.aiter_bytes(limits.HTTP_BLOCK_BYTES):
                size += len(block)
                if size > CLIENT_FILES_BYTES_MAX:
                    raise Unavailable(f"the answer has more than {CLIENT_FILES_BYTES_MAX} bytes", "ask for less")
                await asyncio.to_thread(apart.write, block)
            apart.end()
        except Invalid as error:
            raise Unavailable(f"the node's answer is not whole: {error.message}", "try again") from None
        return self._answer.getvalue()

    def _begin(self, part: BodyPart) -> Sink:
        if part.name == ANSWER:
            return self._answer
        if part.name == STREAM and self._emit is not None:
            return _Emitting(self._emit)
        field, _, within = part.name.partition("/")
        target = self.targets.get(field)
        if target is None or within in {".", ".."} or "/" in within or "\\" in within:
            raise Unavailable("the node answers with a file that nobody asked for", "see what runs there")
        if within:
            self._member.close()  # a folder may have more files than a process can keep open
            return self._member.enter_context(files.new_file(self._folder(field, target) / within))
        return self._stack.enter_context(files.new_file(target))

    def _folder(self, field: str, target: Path) -> Path:
        if field not in self._folders:
            self._folders[field] = self._stack.enter_context(files.new_folder(target))
            self._stack.enter_context(self._member)
        return self._folders[field]


class _Emitting:
    """Hands on what an operation streams."""

    def __init__(self, emit: Emit) -> None:
        self.write = emit
