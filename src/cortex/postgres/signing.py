"""The key that signs every user's chain. All hosts need it, and the database never has it."""

import hashlib
from pathlib import Path

from nacl.exceptions import CryptoError
from nacl.secret import SecretBox
from nacl.signing import SigningKey

from cortex.errors import Corrupt, Invalid
from cortex.ledger import chain
from cortex.ledger.node_key import NodeKey
from cortex.settings import Settings

SIGNING_KEY_CHARS_MIN = 32
RESTORE_HINT = "`verify` lists the damage, and docs/guides/postgresql.md explains how to repair or delete the user"
_CREATE_HINT = "create one with `openssl rand -hex 32`, keep it safe, and set CORTEX_SIGNING_KEY to it on every host"


class UserKey(NodeKey):
    """The signing key as one user's operations see it. It has no file."""

    def __init__(self, seed: bytes, hash_secret: bytes | None) -> None:
        super().__init__(Path("signing_key"))
        self._seed = seed
        self.hash_secret = hash_secret

    def exists(self) -> bool:
        return True


def load_seed(settings: Settings) -> bytes:
    """Return the configured key. None is ever created, since a host without a disk would lose it."""
    if settings.signing_key is not None:
        if len(settings.signing_key) < SIGNING_KEY_CHARS_MIN:
            raise Invalid(f"the signing key has fewer than {SIGNING_KEY_CHARS_MIN} characters", _CREATE_HINT)
        return hashlib.sha256(b"cortex-signing-key/v1 " + settings.signing_key.encode()).digest()
    if settings.node_key is None:
        raise Invalid("PostgreSQL needs a signing key, but none is set", _CREATE_HINT)
    key = NodeKey(settings.node_key)
    if not key.exists():
        raise Invalid(f"the signing key {settings.node_key} does not exist", "check the setting `node_key`")
    return key.read_seed("")


def compute_public_key(seed: bytes) -> bytes:
    return bytes(SigningKey(seed).verify_key)


def name_origin(store_id: str, project: str) -> str:
    """Name a user's chain. The name is signed, so one user's chain cannot pass for another's."""
    digest = hashlib.sha256(f"{store_id} {project}".encode()).hexdigest()
    return f"cortex/{chain.LOG}/{digest[:16]}/{digest[16:32]}"


def encrypt_hash_secret(seed: bytes, secret: bytes) -> bytes:
    return bytes(_make_box(seed).encrypt(secret))


def make_user_key(seed: bytes, encrypted_secret: bytes | None) -> UserKey:
    if encrypted_secret is None:
        return UserKey(seed, None)
    try:
        return UserKey(seed, _make_box(seed).decrypt(encrypted_secret))
    except CryptoError:
        raise Corrupt("cannot decrypt the secret of the user's forgotten texts", RESTORE_HINT) from None


def _make_box(seed: bytes) -> SecretBox:
    return SecretBox(hashlib.sha256(b"cortex-hash-secret/v1 " + seed).digest())
