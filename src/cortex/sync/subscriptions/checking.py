"""The subscriber's checks of a publisher's history and facts. They need no database."""

from collections.abc import Mapping
from typing import Literal

from msgspec import Struct

from cortex.errors import Corrupt, CortexError, Invalid
from cortex.ledger import checkpoint, encoding, merkle
from cortex.ledger.checkpoint import Checkpoint
from cortex.sync.replication.validation import check_text
from cortex.sync.subscriptions.feed import Feed, PublishedFact, split_hashes

Breach = Literal["key_changed", "rolled_back", "rewritten"]
_FAULT_HINT = "check the URL, or ask the source server's operator"


class HistoryBroken(Corrupt):
    """The publisher's history does not continue the one that the subscriber has verified."""

    def __init__(self, message: str, breach: Breach = "rewritten") -> None:
        super().__init__(message)
        self.breach = breach


class KnownHistory(Struct, frozen=True):
    """The publisher's verifier key, and the latest verified checkpoint of each of its logs, by origin."""

    key: str
    checkpoints: dict[str, Checkpoint] = {}

    def derive_vkey(self, origin: str) -> str:
        """Return the verifier key for one log. It is the same public key under that log's name."""
        return checkpoint.Key(origin, checkpoint.parse_vkey(self.key).public).vkey


def extend_history(known: KnownHistory, reply: Feed) -> KnownHistory:
    """Return the history of a reply. Raises HistoryBroken unless the known key has signed it, and it has only grown."""
    try:
        key = checkpoint.parse_vkey(reply.key)
    except Invalid:
        raise Invalid("the source server's reply has an invalid key", _FAULT_HINT) from None
    if key.public != checkpoint.parse_vkey(known.key).public:
        raise HistoryBroken("the source server signs with another key", "key_changed")
    if key.name not in reply.logs:
        raise Invalid("the source server's reply lacks the checkpoint of its own log", _FAULT_HINT)
    checkpoints = {origin: _verify_note(known, origin, log.note) for origin, log in reply.logs.items()}
    for origin, before in known.checkpoints.items():
        now = checkpoints.get(origin)
        size = 0 if now is None else now.size
        if now is None or size < before.size:
            message = f"the source server's history was rolled back: one of its logs had {before.size:,} entries"
            raise HistoryBroken(f"{message}, and now has {size:,}", "rolled_back")
        try:
            hashes = split_hashes(reply.logs[origin].consistency)
            merkle.verify_consistency(before.size, size, hashes, before.root, now.root)
        except Corrupt:
            raise HistoryBroken("the source server's history was rewritten", "rewritten") from None
    return KnownHistory(reply.key, checkpoints)


def _verify_note(known: KnownHistory, origin: str, note: str) -> Checkpoint:
    try:
        verified = checkpoint.verify(note, [known.derive_vkey(origin)], origin=origin)
    except CortexError:
        raise HistoryBroken("the source server's key has not signed its checkpoint", "key_changed") from None
    if verified.size == 0:
        raise Invalid("the source server's reply has the checkpoint of an empty log", _FAULT_HINT)
    return verified


def check_fact(fact: PublishedFact, checkpoints: Mapping[str, Checkpoint]) -> None:
    """Raise a CortexError unless a verified checkpoint covers exactly this text, under this id."""
    head = checkpoints.get(fact.origin)
    if head is None:
        raise Corrupt("no checkpoint covers it")
    line = fact.leaf.encode()
    leaf = encoding.parse_leaf(line)
    if leaf["kind"] not in encoding.REVISION_KINDS or leaf["subject"] != fact.id:
        raise Corrupt("its ledger entry is about something else")
    check_text(fact.text, leaf["digest"])
    encoding.check_text("its author", fact.labels.author)
    merkle.verify_inclusion(merkle.hash_leaf(line), leaf["idx"], head.size, split_hashes(fact.path), head.root)
