"""Signing keys: 32 random bytes in a file of mode 0600 next to the database, created on first use.

The node's key is deliberately not in the database. A copy of the database therefore cannot sign as the original, and
continues under a new origin that records where it came from.
"""

import base64
import os
from dataclasses import dataclass
from pathlib import Path

from cortex.base.system.files import read_start, replace_atomically, stat_or_none, write_atomically
from cortex.errors import Conflict, Unavailable
from cortex.ledger.checkpoint import SEED_BYTES, Signer

# A seed file holds a one-word marker and a base64 seed.
SEED_FILE_BYTES_MAX = 256

_VOTES_ORIGIN = "cortex/votes/"


@dataclass(frozen=True, slots=True)
class SeedFile:
    """A file that holds a key's seed. The file starts with the word `prefix`. `what` and the hints appear in errors."""

    path: Path
    prefix: str
    what: str
    damaged_hint: str
    unwritable_hint: str

    def exists(self) -> bool:
        return stat_or_none(self.path) is not None

    def load_or_create(self) -> bytes:
        """Return the seed, creating it if necessary. If two processes race, both use the seed of the winner."""
        try:
            return self._load()
        except FileNotFoundError:
            self._create()
        except OSError as error:
            raise Unavailable(
                f"cannot read the key {self.path}: {error.strerror}", "check the file's owner and permissions"
            ) from None
        return self._load()

    def replace(self, seed: bytes) -> None:
        try:
            replace_atomically(self.path, self._encode(seed))
        except OSError as error:
            raise Unavailable(f"cannot write {self.path}: {error.strerror}", self.unwritable_hint) from None

    def _encode(self, seed: bytes) -> bytes:
        return f"{self.prefix} {base64.b64encode(seed).decode()}\n".encode()

    def _load(self) -> bytes:
        text = read_start(self.path, SEED_FILE_BYTES_MAX).decode("ascii", "replace").strip()
        try:
            seed = base64.b64decode(text.removeprefix(f"{self.prefix} "), validate=True)
        except ValueError:
            seed = b""
        if not text.startswith(f"{self.prefix} ") or len(seed) != SEED_BYTES:
            raise Unavailable(f"{self.path} is not a valid {self.what}", self.damaged_hint)
        return seed

    def _create(self) -> None:
        try:
            write_atomically(self.path, self._encode(os.urandom(SEED_BYTES)))
        except Conflict:
            pass
        except Unavailable as error:
            raise Unavailable(
                f"cannot create the signing key {self.path}: {error.message}", self.unwritable_hint
            ) from None


class NodeKey:
    """The node's signing key. Its file, `path`, is read or created on first use.

    Cluster members have two more files next to it: the signing key of the vote ledger and the cluster's secret. Both
    are identical on all members.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self._file = SeedFile(
            path,
            "cortex-node-key/v1",
            "node key",
            "restore the correct file, or remove it to make Cortex continue under a new key and origin",
            "make its folder writable, or set node_key to another path",
        )
        hints = ("copy it from another member of the cluster", self._file.unwritable_hint)
        self.votes_file = SeedFile(Path(f"{path}.votes"), "cortex-votes-key/v1", "vote ledger key", *hints)
        self.secret_file = SeedFile(Path(f"{path}.cluster"), "cortex-cluster-secret/v1", "cluster secret", *hints)
        self._seed: bytes | None = None
        # Replaces the secret that is derived from this key, if another key has hashed the forgotten texts.
        self.hash_secret: bytes | None = None
        self._votes_seeds: dict[str, bytes] = {}
        self._signers: dict[str, Signer] = {}

    def exists(self) -> bool:
        return self._file.exists()

    def load_signer(self, origin: str) -> Signer:
        signer = self._signers.get(origin)
        if signer is None:
            signer = Signer(origin, self.read_seed(origin))
            self._signers[origin] = signer
        return signer

    def read_seed(self, origin: str) -> bytes:
        if self._seed is None:
            self._seed = self._file.load_or_create()
        if not origin.startswith(_VOTES_ORIGIN):
            return self._seed
        if origin not in self._votes_seeds:
            self._votes_seeds[origin] = self.votes_file.load_or_create() if self.votes_file.exists() else self._seed
        return self._votes_seeds[origin]

    def set_votes_seed(self, seed: bytes) -> None:
        """Sign the vote ledger with a cluster's key from now on."""
        self.votes_file.replace(seed)
        self._votes_seeds.clear()
        self._signers.clear()

    def vkey(self, origin: str) -> str:
        return self.load_signer(origin).vkey
