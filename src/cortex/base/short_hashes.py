"""SHA-256 for short values. Importing `hashlib` loads OpenSSL, which adds a sixth to a hook's memory."""

from importlib import import_module

try:  # The standard library's `random` does the same.
    _module = import_module("_sha2")
except ImportError:
    _module = import_module("hashlib")


def compute_sha256(data: bytes) -> bytes:
    return bytes(_module.sha256(data).digest())
