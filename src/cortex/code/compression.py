"""Compression of stored values."""

import sys

if sys.version_info >= (3, 14):
    from compression import zstd
else:
    from backports import zstd

_WITH_CHECKSUM: dict[int, int] = {zstd.CompressionParameter.checksum_flag: 1}


def compress(data: bytes) -> bytes:
    """Zstd with a checksum: SQLite does not notice damage inside a value."""
    return zstd.compress(data, options=_WITH_CHECKSUM)


def decompress(data: bytes) -> bytes | None:
    """The original bytes; None if the data is damaged."""
    try:
        return zstd.decompress(data)
    except (zstd.ZstdError, TypeError):
        return None
