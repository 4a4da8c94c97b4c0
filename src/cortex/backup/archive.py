"""The archive format: named files in one stream, encrypted with a passphrase (Argon2id and libsodium's secretstream).

The header holds the magic line, the Argon2id costs and salt, a check value for the passphrase, and the secretstream
header. The header's SHA-256 follows, so that a wrong passphrase can be distinguished from damage. Then come
length-prefixed frames: a PUSH frame names a file, MESSAGE frames hold its content, and the FINAL frame proves that the
archive is not truncated.
"""

import hashlib
import hmac
import os
import struct
import unicodedata
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import BinaryIO

from nacl import bindings as sodium
from nacl.exceptions import CryptoError
from nacl.pwhash import argon2id

from cortex.backup.chunk_reader import ChunkReader
from cortex.base import limits
from cortex.base.progress import Progress
from cortex.base.system.files import read_start
from cortex.errors import Corrupt, Invalid, Unauthenticated, Unavailable
from cortex.trust.votes.keys.admin_key import PASSPHRASE_MEMORY_BYTES_MAX, PASSPHRASE_OPS_MAX

CHUNK_BYTES = 1 << 20
# 64 MiB fits a small device. Using more passes than libsodium's "moderate" preset partly offsets the lower memory.
KDF_PASSES = 8
KDF_MEMORY_BYTES = 64 << 20
# These costs fit a 128 MB device that is also running a server.
EDGE_KDF_PASSES = 16
EDGE_KDF_MEMORY_BYTES = 16 << 20

_FAMILY = b"cortex-backup/"
_MAGIC = _FAMILY + b"v1\n"
_HEADER = struct.Struct(f">{len(_MAGIC)}sIQ16s32s24s")
_NAME = sodium.crypto_secretstream_xchacha20poly1305_TAG_PUSH
_CONTENT = sodium.crypto_secretstream_xchacha20poly1305_TAG_MESSAGE
_END = sodium.crypto_secretstream_xchacha20poly1305_TAG_FINAL
_OVERHEAD_BYTES = sodium.crypto_secretstream_xchacha20poly1305_ABYTES
_HINT = "copy it again, or use another backup; nothing was changed"


def is_archive(path: Path) -> bool:
    try:
        return read_start(path, len(_FAMILY)) == _FAMILY
    except OSError, ValueError:
        return False


def encrypt_files(
    files: Iterable[tuple[str, Path | BinaryIO]], passphrase: str, progress: Progress, *, low_memory: bool = False
) -> Iterator[bytes]:
    salt = os.urandom(argon2id.SALTBYTES)
    costs = (EDGE_KDF_PASSES, EDGE_KDF_MEMORY_BYTES) if low_memory else (KDF_PASSES, KDF_MEMORY_BYTES)
    key, check = _derive_key(passphrase, salt, *costs)
    state = sodium.crypto_secretstream_xchacha20poly1305_state()
    start = sodium.crypto_secretstream_xchacha20poly1305_init_push(state, key)
    header = _HEADER.pack(_MAGIC, *costs, salt, check, start)
    yield header + hashlib.sha256(header).digest()

    def encrypt_frame(data: bytes, tag: int) -> bytes:
        frame = sodium.crypto_secretstream_xchacha20poly1305_push(state, data, None, tag)
        return len(frame).to_bytes(4, "big") + frame

    done = 0
    for name, file in files:
        yield encrypt_frame(os.fsencode(name), _NAME)
        for chunk in read_chunks(file) if isinstance(file, Path) else iter(partial(file.read, CHUNK_BYTES), b""):
            yield encrypt_frame(chunk, _CONTENT)
            done += len(chunk)
            progress(done >> 20, 0, "MiB encrypted")
    yield encrypt_frame(b"", _END)


def decrypt_files(
    chunks: Generator[bytes], source: str, passphrase: str, place_entry: Callable[[str], Path], progress: Progress
) -> None:
    """Write each file of an archive to the path that `place_entry` returns for its name.

    Do not trust the files until this function returns. Raises Unauthenticated for a wrong passphrase, Corrupt for a
    damaged or truncated archive, and OSError.
    """
    archive = ChunkReader(chunks, source)
    current = None
    with closing(chunks):
        for tag, data in _read_frames(archive, passphrase):
            if tag == _NAME:
                current = place_entry(os.fsdecode(data))
                current.touch(0o600, exist_ok=False)
            elif current is not None:
                with current.open("ab") as file:
                    file.write(data)
                progress(archive.position >> 20, 0, "MiB decrypted")


def _read_frames(file: ChunkReader, passphrase: str) -> Iterator[tuple[int, bytes]]:
    state = _read_header(file, passphrase)
    tag = None
    while tag != _END:
        damaged = Corrupt(f"{file.name} is damaged after byte {file.position} (the passphrase is right)", _HINT)
        length = int.from_bytes(_read_exactly(file, 4), "big")
        if length > CHUNK_BYTES + _OVERHEAD_BYTES:
            raise damaged
        try:
            data, tag = sodium.crypto_secretstream_xchacha20poly1305_pull(state, _read_exactly(file, length))
        except CryptoError:
            raise damaged from None
        if tag != _END:
            yield tag, data
    if file.read(1):
        raise Corrupt(f"{file.name} is damaged: it has extra bytes after the end of the archive", _HINT)


def _read_header(file: ChunkReader, passphrase: str) -> sodium.crypto_secretstream_xchacha20poly1305_state:
    if _read_exactly(file, len(_FAMILY)) != _FAMILY:
        raise Corrupt(
            f"{file.name} is not an encrypted backup or export", "to read an unencrypted file, pass its local path"
        )
    header = _FAMILY + _read_exactly(file, _HEADER.size - len(_FAMILY))
    magic, passes, memory, salt, check, start = _HEADER.unpack(header)
    if magic != _MAGIC:
        raise Unavailable(f"{file.name} is damaged, or was written by a newer Cortex", "upgrade Cortex")
    bounded = 1 <= passes <= PASSPHRASE_OPS_MAX and argon2id.MEMLIMIT_MIN <= memory <= PASSPHRASE_MEMORY_BYTES_MAX
    if _read_exactly(file, 32) != hashlib.sha256(header).digest() or not bounded:
        raise Corrupt(f"{file.name} has a damaged header", _HINT)
    key, expected = _derive_key(passphrase, salt, passes, memory)
    if not hmac.compare_digest(check, expected):
        raise Unauthenticated(
            f"wrong passphrase for {file.name}", "use the passphrase that the backup was created with"
        )
    state = sodium.crypto_secretstream_xchacha20poly1305_state()
    sodium.crypto_secretstream_xchacha20poly1305_init_pull(state, start, key)
    return state


def _derive_key(passphrase: str, salt: bytes, passes: int, memory: int) -> tuple[bytes, bytes]:
    """Return the encryption key and the passphrase's check value.

    The passphrase is normalized to NFC, because operating systems encode typed accents differently.
    """
    if not 0 < len(passphrase) <= limits.PASSPHRASE_CHARS_MAX:
        raise Invalid(
            f"invalid passphrase length: {len(passphrase)} characters",
            f"use 1 to {limits.PASSPHRASE_CHARS_MAX} characters",
        )
    secret = unicodedata.normalize("NFC", passphrase).encode("utf-8", "surrogateescape")
    try:
        derived = argon2id.kdf(64, secret, salt, passes, memory)
    except CryptoError:
        raise Unavailable(
            f"out of memory: key derivation needs {memory >> 20} MiB", "free some memory, then try again"
        ) from None
    return derived[:32], derived[32:]


def _read_exactly(file: ChunkReader, size: int) -> bytes:
    data = file.read(size)
    if len(data) < size:
        raise Corrupt(f"{file.name} is truncated: it ends after {file.position} bytes", _HINT)
    return data


def read_chunks(path: Path) -> Iterator[bytes]:
    """Yield a file's content in chunks. Raises Unavailable if the file cannot be read."""
    try:
        with path.open("rb") as file:
            yield from iter(lambda: file.read(CHUNK_BYTES), b"")
    except OSError as error:
        raise Unavailable(f"cannot read {path}: {error.strerror}", "check its owner and permissions") from None
