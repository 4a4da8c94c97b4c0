"""The results that a server's workers computed last. After a write, only one of them has to repeat a search.

Each query maps to one slot in the shared memory. As in Redis, a result is encrypted with the database's cache secret,
which forgetting replaces. No lock is needed, because a partly written slot fails authentication and counts as empty.
"""

import hashlib
import os
import struct
import sys
from contextlib import suppress

from cortex.memory.runtime.redis_cache import decrypt, encrypt

SLOTS = 256
# A larger result is not passed on.
SLOT_BYTES = 32 << 10

# A slot starts with the query's digest, the time at which the result was computed, and the result's length.
_HEADER = struct.Struct("16s27sI")
# This covers the header and the random nonce after it, without which nobody can decrypt the rest.
_CLEARED_BYTES = 128


class ResultExchange:
    """The slots in the open file `handle`, from the offset `start`."""

    def __init__(self, handle: int, start: int) -> None:
        self._handle = handle
        self._offsets = range(start, start + SLOTS * SLOT_BYTES, SLOT_BYTES)

    def put(self, question: bytes, secret: bytes, result: bytes, computed_at: str) -> None:
        digest, offset = self._locate(question, secret)
        encrypted = encrypt(result, digest.hex(), secret)
        if _HEADER.size + len(encrypted) <= SLOT_BYTES:
            self._write(_HEADER.pack(digest, computed_at.encode(), len(encrypted)) + encrypted, offset)

    def get(self, question: bytes, secret: bytes, computed_after: str) -> bytes | None:
        digest, offset = self._locate(question, secret)
        stored_digest, computed_at, size = _HEADER.unpack(self._read(_HEADER.size, offset))
        if stored_digest != digest or computed_at <= computed_after.encode():
            return None
        return decrypt(self._read(size, offset + _HEADER.size), digest.hex(), secret)

    def clear(self) -> None:
        for offset in self._offsets:
            if any(self._read(_HEADER.size, offset)):  # a slot takes no memory until it is written
                self._write(bytes(_CLEARED_BYTES), offset)

    def _locate(self, question: bytes, secret: bytes) -> tuple[bytes, int]:
        digest = hashlib.blake2b(question, key=secret, digest_size=16).digest()
        return digest, self._offsets[int.from_bytes(digest) % SLOTS]

    def _read(self, size: int, offset: int) -> bytes:
        data = b""
        if sys.platform != "win32":
            data = os.pread(self._handle, size, offset)
        return data.ljust(size, b"\0")

    def _write(self, data: bytes, offset: int) -> None:
        if sys.platform != "win32":
            with suppress(OSError):  # without free memory, each worker computes its own results
                os.pwrite(self._handle, data, offset)
