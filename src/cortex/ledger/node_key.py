"""Signing keys: 32 random bytes in a file of mode 0600 beside the database, made on first use.

The node's key is deliberately not in the database: a copy of the file alone cannot sign as the original, and goes on as
a new origin that names where it came from.
"""

import base64
import os
from dataclasses import dataclass
from pathlib import Path

from cortex.base.system.files import read_start, replace_whole, stat_or_none, write_whole
from cortex.errors import Conflict, Unavailable
from cortex.ledger.checkpoint import SEED_BYTES, Signer

# The seed of a node's or a witness's key, in base64 behind one word.
SEED_FILE_BYTES_MAX = 256

_VOTES_ORIGIN = "cortex/votes/"


@dataclass(frozen=True, slots=True)
class SeedFile:
    """The seed in the file `path`. `mark` is the file's first word; the hints are for those who find it unusable."""

    path: Path
    mark: str
    what: str
    damaged_hint: str
    unwritable_hint: str

    def exists(self) -> bool:
        """Whether there is a key yet. Raises Unavailable where that cannot be seen."""
        return stat_or_none(self.path) is not None

    def load_or_make(self) -> bytes:
        """The seed, made first if there is none: of two processes, one makes it and both use it."""
        try:
            return self._load()
        except FileNotFoundError:
            self._make()
        except OSError as error:
            raise Unavailable(f"the key {self.path} cannot be read ({error.strerror})", "check who owns it") from None
        return self._load()

    def replace(self, seed: bytes) -> None:
        """Write `seed` in place of what the file holds."""
        try:
            replace_whole(self.path, self._encode(seed))
        except OSError as error:
            raise Unavailable(f"{self.path} cannot be written ({error.strerror})", self.unwritable_hint) from None

    def _encode(self, seed: bytes) -> bytes:
        return f"{self.mark} {base64.b64encode(seed).decode()}\n".encode()

    def _load(self) -> bytes:
        text = read_start(self.path, SEED_FILE_BYTES_MAX).decode("ascii", "replace").strip()
        try:
            seed = base64.b64decode(text.removeprefix(f"{self.mark} "), validate=True)
        except ValueError:
            seed = b""
        if not text.startswith(f"{self.mark} ") or len(seed) != SEED_BYTES:
            raise Unavailable(f"{self.path} is not a {self.what}", self.damaged_hint)
        return seed

    def _make(self) -> None:
        """Write a new key, whole or not at all."""
        try:
            write_whole(self.path, self._encode(os.urandom(SEED_BYTES)))
        except Conflict:
            pass
        except Unavailable as error:
            raise Unavailable(
                f"the signing key {self.path} cannot be made: {error.message}", self.unwritable_hint
            ) from None


class NodeKey:
    """The key in the file `path`: read when first needed, made when it is not there.

    Members of a cluster have two more files beside it, the same on all: the votes log's key and the cluster's secret.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self._file = SeedFile(
            path,
            "cortex-node-key/v1",
            "node key",
            "put the right file back, or move it away: Cortex then goes on under a new key and origin",
            "make its folder writable, or set node_key to another place",
        )
        hints = ("copy it from another member of the cluster", self._file.unwritable_hint)
        self.votes_file = SeedFile(Path(f"{path}.votes"), "cortex-votes-key/v1", "key of a votes log", *hints)
        self.secret_file = SeedFile(Path(f"{path}.cluster"), "cortex-cluster-secret/v1", "cluster's secret", *hints)
        self._seed: bytes | None = None
        self._votes_seeds: dict[str, bytes] = {}
        self._vkeys: dict[str, str] = {}

    def exists(self) -> bool:
        """Whether there is a key yet. Raises Unavailable where that cannot be seen."""
        return self._file.exists()

    def signer(self, origin: str) -> Signer:
        """Signs as `origin`, making the key first if need be."""
        return Signer(origin, self.read_seed(origin))

    def read_seed(self, origin: str) -> bytes:
        """The seed that signs as `origin`."""
        if self._seed is None:
            self._seed = self._file.load_or_make()
        if not origin.startswith(_VOTES_ORIGIN):
            return self._seed
        if origin not in self._votes_seeds:
            self._votes_seeds[origin] = self.votes_file.load_or_make() if self.votes_file.exists() else self._seed
        return self._votes_seeds[origin]

    def set_votes_seed(self, seed: bytes) -> None:
        """Sign the votes log with a cluster's key from now on."""
        self.votes_file.replace(seed)
        self._votes_seeds.clear()
        self._vkeys.clear()

    def vkey(self, origin: str) -> str:
        """The verifier key of `signer(origin)`, computed once."""
        if origin not in self._vkeys:
            self._vkeys[origin] = self.signer(origin).vkey
        return self._vkeys[origin]
