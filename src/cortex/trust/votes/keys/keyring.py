"""A cache of the signing keys that this process has loaded."""

import hmac
from dataclasses import dataclass
from pathlib import Path

from nacl.signing import SigningKey

from cortex.errors import KeyNotValid
from cortex.ledger.node_key import SeedFile
from cortex.trust.votes import events
from cortex.trust.votes.events import Custody, Event, Signed
from cortex.trust.votes.keys import agent_keys
from cortex.trust.votes.keys.agent_keys import AgentKey


@dataclass(frozen=True, slots=True)
class EventSigner:
    """A loaded signing key, with its custody and the path of its file."""

    name: str
    public: str
    custody: Custody
    key: SigningKey
    path: Path | None = None


class Keyring:
    """A cache of agents' keys, so that each key file is read once."""

    def __init__(self, home: Path, cluster_secret: SeedFile | None = None) -> None:
        self._cluster_secret = cluster_secret
        self.home = home
        # The log's origin and the agent names known to be registered. Only a restore can invalidate them.
        self.origin: str | None = None
        self.registered: set[str] = set()
        self._signers: dict[tuple[str, str], EventSigner] = {}

    def get_cached_key(self, name: str) -> EventSigner | None:
        return self._signers.get((self.origin or "", name)) if name in self.registered else None

    def find_key(self, origin: str, name: str) -> EventSigner | None:
        cached = self._signers.get((origin, name))
        if cached is None:
            stored = agent_keys.find(self.home, origin, name)
            if stored is None:
                return None
            locate = agent_keys.get_agent_path if stored.custody == "agent" else agent_keys.get_custody_path
            cached = make_signer(stored.key, stored.custody, locate(self.home, origin, name))
            self._signers[origin, name] = cached
        return cached

    def ensure_server_key(self, origin: str, name: str) -> EventSigner:
        path = agent_keys.get_custody_path(self.home, origin, name)
        key = make_signer(agent_keys.make(path, name, origin, self.derive_key(origin, name)), "server", path)
        self._signers[origin, name] = key
        return key

    def derive_key(self, origin: str, name: str, previous: bytes = b"") -> AgentKey | None:
        """Derive an agent's key from the cluster's secret: its first key, or the successor of `previous`.

        Every member derives the same key. Return None outside a cluster.
        """
        if self._cluster_secret is None or not self._cluster_secret.exists():
            return None
        subject = f"cortex-derived-key/v1\n{origin}\n{name}\n".encode() + previous
        return AgentKey(name, hmac.digest(self._cluster_secret.load_or_create(), subject, "sha256"))

    def forget_key(self, origin: str, name: str) -> None:
        self._signers.pop((origin, name), None)

    def forget(self) -> None:
        """Clear the cache, because a key may have been rotated elsewhere or the database restored."""
        self.origin = None
        self.registered.clear()
        self._signers.clear()


def make_signer(key: AgentKey, custody: Custody, path: Path | None = None) -> EventSigner:
    signing = SigningKey(key.seed)
    return EventSigner(key.name, bytes(signing.verify_key).hex(), custody, signing, path)


def sign(event: Event, *keys: EventSigner) -> Signed:
    if tuple(key.public for key in keys) != events.list_signers(event):
        raise KeyNotValid(
            f"wrong signing keys for an event of kind {events.get_kind(event)}", "pass the keys that the event names"
        )
    payload = events.build_message(event)
    return Signed(event, tuple(key.key.sign(payload).signature for key in keys))
