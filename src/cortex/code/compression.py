"""Compression of stored values."""

import io
from compression import zstd

STREAM_ERRORS = (zstd.ZstdError, EOFError, TypeError)

_WITH_CHECKSUM: dict[int, int] = {zstd.CompressionParameter.checksum_flag: 1}
_PREFIX_BYTES_MIN = 8


def compress(data: bytes | bytearray, base: bytes = b"") -> bytes:
    """Compress with zstd, using `base` as a dictionary. Add a checksum, since SQLite does not detect corrupt values."""
    return zstd.compress(data, options=_WITH_CHECKSUM, zstd_dict=_make_prefix(base))


def decompress(data: bytes, base: bytes = b"") -> bytes | None:
    """Return the original bytes, or None if the data is corrupt."""
    try:
        # A value is a single frame. `zstd.decompress` would look for more, which is slower than decompressing a small
        # value.
        decompressor = zstd.ZstdDecompressor(_make_prefix(base))
        content = decompressor.decompress(data)
    except zstd.ZstdError, TypeError:
        return None
    return content if decompressor.eof and not decompressor.unused_data else None


def open_compressed(data: bytes) -> io.BufferedIOBase:
    """Open a large value for reading in parts. If it is corrupt, this or a read raises one of `STREAM_ERRORS`."""
    return io.BufferedReader(zstd.ZstdFile(io.BytesIO(data)))


def _make_prefix(base: bytes) -> tuple[zstd.ZstdDict, int] | None:
    return zstd.ZstdDict(base, is_raw=True).as_prefix if len(base) >= _PREFIX_BYTES_MIN else None
