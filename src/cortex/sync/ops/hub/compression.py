"""Compresses and decompresses sync messages, with a limit on the decompressed size."""

import zlib

from cortex.base import limits
from cortex.errors import Invalid, TooLarge

CODINGS = ("deflate", "gzip")
# A batch is sent in one message, and JSON escaping can turn one byte into six.
INFLATED_BYTES_MAX = 8 * limits.BATCH_BYTES_MAX

_ZLIB_OR_GZIP = 32 + zlib.MAX_WBITS


def deflate(data: bytes) -> bytes:
    """Compress at a fast level. Much of a message is hashes and salts, so higher levels gain little."""
    return zlib.compress(data, 1)


def inflate(data: bytes) -> bytes:
    """Decompress zlib or gzip data. Raises Invalid, TooLarge."""
    stream = zlib.decompressobj(_ZLIB_OR_GZIP)
    try:
        inflated = stream.decompress(data, INFLATED_BYTES_MAX + 1)
    except zlib.error:
        raise Invalid("the body is not compressed as Content-Encoding says", "send deflate or gzip") from None
    if len(inflated) > INFLATED_BYTES_MAX:
        raise TooLarge(f"the body expands to more than {INFLATED_BYTES_MAX} bytes", "send fewer entries at once")
    if not stream.eof or stream.unused_data:
        raise Invalid("the compressed body is truncated or has trailing data", "send it again")
    return inflated
