"""Encryption with the sign-in key, which is in no database and no backup."""

import base64
import hmac
import secrets
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec import Struct
from nacl.exceptions import CryptoError
from nacl.secret import Aead

from cortex.base.system import files
from cortex.errors import Conflict, Corrupt, Unavailable
from cortex.settings import Settings


class Sealer:
    """Seals values so that only this server can read or create them.

    A value is bound to its class's name, so it cannot pass for another kind. Renaming a class invalidates its values.
    """

    def __init__(self, settings: Settings) -> None:
        self._key = _load_key(Path(f"{settings.db}.sign-in-key"))
        self._cipher = Aead(hmac.digest(self._key, b"sealing", "sha256"))

    def seal(self, value: Struct) -> str:
        return _encode(self._cipher.encrypt(msgspec.msgpack.encode(value), type(value).__name__.encode()))

    def unseal[S: Struct](self, sealed: str, kind: type[S]) -> S | None:
        """Return the value, or None if this server did not seal it as a `kind`."""
        try:
            encrypted = base64.urlsafe_b64decode(f"{sealed}==")
            encoded = self._cipher.decrypt(encrypted, kind.__name__.encode())
        except ValueError, CryptoError:
            return None
        return msgspec.msgpack.decode(encoded, type=kind) if _encode(encrypted) == sealed else None

    def derive_secret(self, purpose: str, source: str) -> str:
        """Return 43 characters that only this server can compute from `source`."""
        return _encode(hmac.digest(self._key, f"{purpose}:{source}".encode(), "sha256"))


def _encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def _load_key(path: Path) -> bytes:
    with suppress(Conflict):  # the key exists
        files.write_atomically(path, secrets.token_bytes(Aead.KEY_SIZE))
    try:
        key = files.read_start(path, Aead.KEY_SIZE + 1)
    except OSError as error:
        raise Unavailable(f"cannot read {path} ({error.strerror})", "check the file's permissions") from None
    if len(key) != Aead.KEY_SIZE:
        raise Corrupt(f"the sign-in key {path} is damaged", "delete it; everyone then signs in again")
    return key
