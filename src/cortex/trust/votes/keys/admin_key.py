"""The file of a vote ledger's admin key, optionally locked with a passphrase (argon2id, XSalsa20-Poly1305)."""

import base64
import os
import re
import unicodedata
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from nacl.exceptions import CryptoError
from nacl.exceptions import RuntimeError as SodiumError
from nacl.pwhash import argon2id
from nacl.secret import SecretBox

from cortex.base import limits
from cortex.base.system import files, private_files
from cortex.errors import Conflict, Corrupt, CortexError, Forbidden, Invalid, Locked, NotFound, Unavailable
from cortex.ledger.checkpoint import SEED_BYTES, decode_base64, encode_base64
from cortex.trust.votes.keys.agent_keys import SEED_PATTERN, AgentKey, decode_seed, get_log_folder

# Limits on the argon2id cost, so that a corrupt key file cannot use up all memory.
PASSPHRASE_OPS_MAX = 16
PASSPHRASE_MEMORY_BYTES_MAX = 1 << 30

State = Literal["absent", "plain", "locked"]

NAME = "admin"

_PREFIX = "cortex-admin-key/v1"
_PLAIN = re.compile(f"{_PREFIX} ([!-~]+) plain ({SEED_PATTERN})")
_LOCKED = re.compile(f"{_PREFIX} ([!-~]+) locked ([1-9][0-9]{{0,3}}) ([1-9][0-9]{{0,11}}) ([A-Za-z0-9+/=]+)")
_BOXED_BYTES = argon2id.SALTBYTES + SecretBox.NONCE_SIZE + SecretBox.MACBYTES + SEED_BYTES

_hint = "restore the correct file; the admin key is required to set trust, resolve facts and revoke agents"
_MISSING_HINT = "use the machine that has the admin key, or copy its file here"


@dataclass(frozen=True, slots=True)
class KdfCost:
    """The cost of one passphrase guess. It is stored in the key file, so that the default can change."""

    ops: int = argon2id.OPSLIMIT_MODERATE
    memory_bytes: int = argon2id.MEMLIMIT_MODERATE


@dataclass(frozen=True, slots=True)
class _EncryptedSeed:
    """A seed encrypted with a passphrase. `content` is the salt, the nonce and the ciphertext."""

    hardness: KdfCost
    content: bytes


class AdminKeyFile:
    """The admin key of the log `origin` in the file `path`."""

    def __init__(self, path: Path, origin: str, hardness: KdfCost | None = None) -> None:
        get_log_folder(origin)
        self.path = path
        self.origin = origin
        self.hardness = hardness or KdfCost()

    @property
    def state(self) -> State:
        try:
            return _get_state(self._read(self.path))
        except NotFound:
            return "absent"

    def open(self, passphrase: str | None = None) -> AgentKey:
        """Return the key for signing. Raises Forbidden if it is locked and the passphrase is wrong or missing."""
        return self._open_file(self.path, passphrase)

    def make(self, passphrase: str | None = None) -> AgentKey:
        """Return the key, creating it if necessary. A new key is locked if a passphrase is passed."""
        try:
            private_files.make(self.path, self._encode(os.urandom(SEED_BYTES), passphrase))
        except Conflict:
            if passphrase is not None and self.state == "plain":
                raise Conflict(
                    f"the admin key {self.path} already exists, without a passphrase",
                    "run `cortex admin lock` to add one",
                ) from None
        return self.open(passphrase)

    def lock(self, passphrase: str) -> None:
        with self._lock_for_change():
            if self.state == "locked":
                raise Conflict(
                    f"the admin key {self.path} is already locked",
                    "to change its passphrase, run `cortex admin unlock` first",
                )
            private_files.replace(self.path, self._encode(self.open().seed, passphrase))

    def unlock(self, passphrase: str) -> None:
        with self._lock_for_change():
            if self.state == "plain":
                raise Conflict(f"the admin key {self.path} is not locked", "no change is needed")
            private_files.replace(self.path, self._encode(self.open(passphrase).seed, None))

    def prepare_next(self, passphrase: str | None = None) -> AgentKey:
        """Return the next key for a rotation, reusing an earlier attempt's. A new key is locked if this one is."""
        with self._lock_for_rotation():
            self.open(passphrase)
            next_path = private_files.locate_next_key(self.path)
            if files.stat_or_none(next_path) is None:
                next_passphrase = passphrase if self.state == "locked" else None
                private_files.make(next_path, self._encode(os.urandom(SEED_BYTES), next_passphrase))
            return self._open_file(next_path, passphrase)

    def take_next(self, *, keep_old: bool = False) -> None:
        with self._lock_for_rotation():
            next_path = private_files.locate_next_key(self.path)
            prepared = _get_state(self._parse(next_path, private_files.read(next_path, "prepare the next key first")))
            if prepared != self.state:
                raise Conflict(
                    f"{next_path} is {prepared}, but {self.path} is {self.state}",
                    "lock or unlock one of them so that they match",
                )
            private_files.take_next(self.path, keep_old=keep_old)

    def find_old_key(self, public: bytes, passphrase: str | None = None) -> tuple[Path, AgentKey] | None:
        """Find the rotated-out key with this public key. Return its path and key, or None if it cannot be opened."""
        for path in private_files.list_old_keys(self.path):
            try:
                key = self._open_file(path, passphrase)
            except CortexError:
                continue  # it has another passphrase, is damaged, or belongs to another log
            if key.public == public:
                return path, key
        return None

    def put_back(self, old_path: Path) -> Path:
        """Reinstate an old key. Return the path to which the newer key was moved."""
        with self._lock_for_rotation():
            return private_files.put_back(self.path, old_path)

    def was_changed(self) -> bool:
        """Check whether the key was ever locked or rotated. If so, its log must have been created."""
        others = (private_files.locate_next_key(self.path), *private_files.list_old_keys(self.path))
        return self.state == "locked" or any(files.stat_or_none(path) is not None for path in others)

    @contextmanager
    def _lock_for_rotation(self) -> Iterator[None]:
        self._read(self.path)  # avoid creating a lock file for a missing key
        with private_files.lock_exclusively(self.path):
            private_files.refuse_link(self.path)
            yield

    @contextmanager
    def _lock_for_change(self) -> Iterator[None]:
        """Take the file lock. Refuse during a rotation, because the next key would undo a passphrase change."""
        with self._lock_for_rotation():
            next_path = private_files.locate_next_key(self.path)
            if files.stat_or_none(next_path) is not None:
                raise Conflict(f"a rotation is in progress: {next_path}", "finish it first")
            yield

    def _open_file(self, path: Path, passphrase: str | None) -> AgentKey:
        stored = self._read(path)
        if isinstance(stored, bytes):
            return AgentKey(NAME, stored)
        if passphrase is None:
            raise Locked(f"the admin key {path} is locked", "set CORTEX_ADMIN_PASSPHRASE to its passphrase")
        return AgentKey(NAME, _decrypt_seed(path, stored, passphrase))

    def _read(self, path: Path) -> bytes | _EncryptedSeed:
        return self._parse(path, private_files.read(path, _MISSING_HINT))

    def _parse(self, path: Path, text: str) -> bytes | _EncryptedSeed:
        matched = _PLAIN.fullmatch(text) or _LOCKED.fullmatch(text)
        stored = None
        if matched is not None:
            stored = decode_seed(matched[2]) if matched.re is _PLAIN else _parse_encrypted_seed(matched)
        if matched is None or stored is None:
            raise Unavailable(f"{path} is not an admin key", _hint)
        if matched[1] != self.origin:
            raise Conflict(f"{path} holds the admin key of {matched[1][:80]}, not of {self.origin}", _hint)
        return stored

    def _encode(self, seed: bytes, passphrase: str | None) -> str:
        if passphrase is None:
            return f"{_PREFIX} {self.origin} plain {base64.b64encode(seed).decode()}\n"
        salt = os.urandom(argon2id.SALTBYTES)
        box = SecretBox(_derive_key(salt, passphrase, self.hardness)).encrypt(seed)
        hardness = f"{self.hardness.ops} {self.hardness.memory_bytes}"
        return f"{_PREFIX} {self.origin} locked {hardness} {encode_base64(salt + bytes(box))}\n"


def read_origin(path: Path) -> str | None:
    try:
        text = private_files.read(path, _MISSING_HINT)
    except NotFound:
        return None
    matched = _PLAIN.fullmatch(text) or _LOCKED.fullmatch(text)
    if matched is None:
        raise Unavailable(f"{path} is not an admin key", _hint)
    return matched[1]


def _get_state(stored: bytes | _EncryptedSeed) -> State:
    return "plain" if isinstance(stored, bytes) else "locked"


def _parse_encrypted_seed(matched: re.Match[str]) -> _EncryptedSeed | None:
    """Parse a locked key file. Return None if it is malformed, or if its cost exceeds the limits."""
    try:
        content = decode_base64(matched[4])
    except Corrupt:
        return None
    ops = int(matched[2])
    memory = int(matched[3])
    fits = argon2id.OPSLIMIT_MIN <= ops <= PASSPHRASE_OPS_MAX
    fits = fits and argon2id.MEMLIMIT_MIN <= memory <= PASSPHRASE_MEMORY_BYTES_MAX
    return _EncryptedSeed(KdfCost(ops, memory), content) if fits and len(content) == _BOXED_BYTES else None


def _decrypt_seed(path: Path, encrypted: _EncryptedSeed, passphrase: str) -> bytes:
    salt = encrypted.content[: argon2id.SALTBYTES]
    box = encrypted.content[argon2id.SALTBYTES :]
    try:
        return SecretBox(_derive_key(salt, passphrase, encrypted.hardness)).decrypt(box)
    except CryptoError:
        raise Forbidden(f"wrong passphrase for {path}", "use the passphrase that the key was locked with") from None


def _derive_key(salt: bytes, passphrase: str, cost: KdfCost) -> bytes:
    if not 0 < len(passphrase) <= limits.PASSPHRASE_CHARS_MAX:
        raise Invalid(
            f"invalid passphrase length: {len(passphrase)} characters",
            f"use 1 to {limits.PASSPHRASE_CHARS_MAX} characters",
        )
    try:
        # Normalize, because keyboards and systems compose accented letters differently.
        normalized = unicodedata.normalize("NFKC", passphrase).encode()
        return argon2id.kdf(SecretBox.KEY_SIZE, normalized, salt, cost.ops, cost.memory_bytes)
    except UnicodeEncodeError:
        raise Invalid("the passphrase is not valid text", "use text that is valid UTF-8") from None
    except SodiumError:
        raise Unavailable(
            f"not enough memory to open the admin key: {cost.memory_bytes} bytes are needed", "free some memory"
        ) from None
