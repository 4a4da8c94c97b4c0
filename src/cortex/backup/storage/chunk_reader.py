"""A stream of chunks, read like a file."""

from collections.abc import Iterable


class ChunkReader:
    """Holds at most one chunk beyond what was asked for. `name` is for error messages."""

    def __init__(self, chunks: Iterable[bytes], name: str) -> None:
        self.name = name
        self.position = 0
        self._chunks = filter(None, chunks)
        self._rest = b""

    def read(self, size: int) -> bytes:
        """The next `size` bytes; fewer only at the end."""
        parts = []
        while size and (chunk := self._rest or next(self._chunks, b"")):
            part, self._rest = chunk[:size], chunk[size:]
            parts.append(part)
            size -= len(part)
            self.position += len(part)
        return b"".join(parts)
