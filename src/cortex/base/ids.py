"""Identifiers, which are UUIDs (RFC 9562). The first 48 bits of a UUIDv7 are the time in milliseconds."""

import itertools
from importlib import import_module

from cortex.base.system import random_bytes

# Maps a hex digit to the same digit with its two upper bits set to the UUID variant, 0b10.
_VARIANT = dict(zip("0123456789abcdef", "89ab" * 4, strict=True))


# SHA-256 for short values. Importing `hashlib` loads OpenSSL, which adds a sixth to a hook's memory.


try:  # The standard library's `random` does the same.
    _module = import_module("_sha2")
except ImportError:
    _module = import_module("hashlib")


def compute_sha256(data: bytes) -> bytes:
    return bytes(_module.sha256(data).digest())


def uuid7(at_us: int, random: bytes | None = None) -> str:
    """Return a 36-character UUIDv7 for the time `at_us`, in microseconds since the Unix epoch."""
    noise = (random if random is not None else random_bytes.take_random_block()).hex().zfill(20)
    ms = (at_us // 1000 & (1 << 48) - 1).to_bytes(6).hex()
    return f"{ms[:8]}-{ms[8:]}-7{noise[-20:-17]}-{_VARIANT[noise[-16]]}{noise[-15:-12]}-{noise[-12:]}"


def read_time_ms(identifier: str) -> int:
    """Return the time at which a UUIDv7 was made, in milliseconds since the Unix epoch."""
    return int(to_hex(identifier)[:12], 16)


def uuid8(name: str) -> str:
    """Return a UUIDv8 derived from the SHA-256 of `name`, so a name has the same id on every machine."""
    value = int.from_bytes(compute_sha256(name.encode())[:16], "big")
    value = value & ~(0xF << 76) & ~(0b11 << 62) | 8 << 76 | 0b10 << 62
    return add_dashes(f"{value:032x}")


def add_dashes(digits: str) -> str:
    if len(digits) == 32:
        return f"{digits[:8]}-{digits[8:12]}-{digits[12:16]}-{digits[16:20]}-{digits[20:]}"
    cuts = (0, 8, 12, 16, 20, 32)
    return "-".join(part for part in (digits[a:b] for a, b in itertools.pairwise(cuts)) if part)


def to_hex(identifier: str) -> str:
    return identifier.replace("-", "").lower()


def is_partial_short_id(name: str) -> bool:
    """Check whether a name could be the start of an id as `shorten_id` displays it."""
    return 0 < len(name) < 8 and not name.lower().strip("0123456789abcdef")


def shorten_id(identifier: str) -> str:
    """Return the last eight hex digits, for display. A UUIDv7 begins with the time, so prefixes barely differ."""
    return to_hex(identifier)[-8:]
