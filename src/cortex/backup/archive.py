"""Named files in one stream, encrypted with a passphrase (Argon2id and libsodium's secretstream).

The header has the magic line, the costs and salt of Argon2id, a check value of the passphrase and the stream's header,
followed by its SHA-256; that distinguishes a wrong passphrase from damage. Frames follow, each after its length: a PUSH
frame names a file, MESSAGE frames hold its content, and the FINAL frame shows that nothing was cut off.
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

from cortex.backup.storage.chunk_reader import ChunkReader
from cortex.base import limits
from cortex.base.progress import Progress
from cortex.base.system.files import read_start
from cortex.errors import Corrupt, Invalid, Unauthenticated, Unavailable
from cortex.votes.keys.admin_key import PASSPHRASE_MEMORY_BYTES_MAX, PASSPHRASE_OPS_MAX

CHUNK_BYTES = 1 << 20
# 64 MiB fit a small device; more passes than libsodium's "moderate" make up for some of the memory.
KDF_PASSES, KDF_MEMORY_BYTES = 8, 64 << 20
# For a device of 128 MB on which a node is running too.
EDGE_KDF_PASSES, EDGE_KDF_MEMORY_BYTES = 16, 16 << 20

_FAMILY = b"cortex-backup/"
_MAGIC = _FAMILY + b"v1\n"
_HEADER = struct.Struct(f">{len(_MAGIC)}sIQ16s32s24s")
_NAME = sodium.crypto_secretstream_xchacha20poly1305_TAG_PUSH
_CONTENT = sodium.crypto_secretstream_xchacha20poly1305_TAG_MESSAGE
_END = sodium.crypto_secretstream_xchacha20poly1305_TAG_FINAL
_OVERHEAD_BYTES = sodium.crypto_secretstream_xchacha20poly1305_ABYTES
_HINT = "copy it again, or use another backup; nothing was changed"


def is_archive(path: Path) -> bool:
    """Whether a file begins as an archive does."""
    try:
        return read_start(path, len(_FAMILY)) == _FAMILY
    except (OSError, ValueError):
        return False


def encrypt_files(
    files: Iterable[tuple[str, Path | BinaryIO]], passphrase: str, progress: Progress, *, low_memory: bool = False
) -> Iterator[bytes]:
    """The archive of each file under its name, a chunk at a time."""
    salt = os.urandom(argon2id.SALTBYTES)
    costs = (EDGE_KDF_PASSES, EDGE_KDF_MEMORY_BYTES) if low_memory else (KDF_PASSES, KDF_MEMORY_BYTES)
    key, check = _derive_key(passphrase, salt, *costs)
    state = sodium.crypto_secretstream_xchacha20poly1305_state()
    start = sodium.crypto_secretstream_xchacha20poly1305_init_push(state, key)
    header = _HEADER.pack(_MAGIC, *costs, salt, check, start)
    yield header + hashlib.sha256(header).digest()

    def seal(data: bytes, tag: int) -> bytes:
        frame = sodium.crypto_secretstream_xchacha20poly1305_push(state, data, None, tag)
        return len(frame).to_bytes(4, "big") + frame

    done = 0
    for name, file in files:
        yield seal(os.fsencode(name), _NAME)
        for chunk in read_chunks(file) if isinstance(file, Path) else iter(partial(file.read, CHUNK_BYTES), b""):
            yield seal(chunk, _CONTENT)
            done += len(chunk)
            progress(done >> 20, 0, "MiB encrypted")
    yield seal(b"", _END)


def decrypt_files(
    chunks: Generator[bytes], source: str, passphrase: str, place_entry: Callable[[str], Path], progress: Progress
) -> None:
    """Write each file of an archive where `place_entry` says. They can be trusted only when this returns.

    Raises Unauthenticated for a wrong passphrase, Corrupt for an archive that is damaged or cut off, and OSError.
    """
    archive, current = ChunkReader(chunks, source), None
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
    state, tag = _read_header(file, passphrase), None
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
        raise Corrupt(f"{file.name} is damaged: there are bytes after its end", _HINT)


def _read_header(file: ChunkReader, passphrase: str) -> sodium.crypto_secretstream_xchacha20poly1305_state:
    if _read_exactly(file, len(_FAMILY)) != _FAMILY:
        raise Corrupt(f"{file.name} is not an encrypted backup or export", "a plain one is read by its local path")
    header = _FAMILY + _read_exactly(file, _HEADER.size - len(_FAMILY))
    magic, passes, memory, salt, check, start = _HEADER.unpack(header)
    if magic != _MAGIC:
        raise Unavailable(f"{file.name} is a backup of a newer Cortex, or damaged", "upgrade cortex-memory")
    bounded = 1 <= passes <= PASSPHRASE_OPS_MAX and argon2id.MEMLIMIT_MIN <= memory <= PASSPHRASE_MEMORY_BYTES_MAX
    if _read_exactly(file, 32) != hashlib.sha256(header).digest() or not bounded:
        raise Corrupt(f"{file.name} is damaged in its header", _HINT)
    key, expected = _derive_key(passphrase, salt, passes, memory)
    if not hmac.compare_digest(check, expected):
        raise Unauthenticated(f"wrong passphrase for {file.name}", "give the one that the backup was made with")
    state = sodium.crypto_secretstream_xchacha20poly1305_state()
    sodium.crypto_secretstream_xchacha20poly1305_init_pull(state, start, key)
    return state


def _derive_key(passphrase: str, salt: bytes, passes: int, memory: int) -> tuple[bytes, bytes]:
    """The key and the check value. Keyboards of different systems compose accents differently, hence NFC."""
    if not 0 < len(passphrase) <= limits.PASSPHRASE_CHARS_MAX:
        raise Invalid(f"a passphrase of {len(passphrase)} characters", f"give 1 to {limits.PASSPHRASE_CHARS_MAX}")
    secret = unicodedata.normalize("NFC", passphrase).encode("utf-8", "surrogateescape")
    try:
        derived = argon2id.kdf(64, secret, salt, passes, memory)
    except CryptoError:
        raise Unavailable(f"the passphrase needs {memory >> 20} MiB of memory", "free some") from None
    return derived[:32], derived[32:]


def _read_exactly(file: ChunkReader, size: int) -> bytes:
    data = file.read(size)
    if len(data) < size:
        raise Corrupt(f"{file.name} is cut off: it ends after {file.position} bytes", _HINT)
    return data


def read_chunks(path: Path) -> Iterator[bytes]:
    """The content of a file. Raises Unavailable where it cannot be read."""
    try:
        with path.open("rb") as file:
            yield from iter(lambda: file.read(CHUNK_BYTES), b"")
    except OSError as error:
        raise Unavailable(f"{path} cannot be read ({error.strerror})", "check who owns it") from None
