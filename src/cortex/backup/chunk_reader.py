"""A file-like reader for a stream of chunks."""

from collections.abc import Iterable


class ChunkReader:
    """A reader that buffers at most one chunk. `name` is used in error messages."""

    def __init__(self, chunks: Iterable[bytes], name: str) -> None:
        self.name = name
        self.position = 0
        self._chunks = filter(None, chunks)
        self._rest = b""

    def read(self, size: int) -> bytes:
        parts = []
        while size and (chunk := self._rest or next(self._chunks, b"")):
            part = chunk[:size]
            self._rest = chunk[size:]
            parts.append(part)
            size -= len(part)
            self.position += len(part)
        return b"".join(parts)
