"""The messages between a subscriber and its publisher.

Each side sorts the facts into buckets by their ids. Only the buckets whose digests differ are compared fact by fact.
"""

import hashlib
from collections import defaultdict
from collections.abc import Mapping
from typing import Annotated, Literal

from msgspec import Meta

from cortex.base import limits
from cortex.base.result import Result
from cortex.sync.exchange.messages import WireText
from cortex.trust.votes.tally import Verdict

# The current facts of one published project.
FACTS_MAX = 200_000
# The facts that one request may ask for.
PAGE_FACTS_MAX = 1_000
# A page ends with the fact that takes its texts past this size.
PAGE_BYTES = 2 << 20
# JSON can make a text six times as long.
REPLY_BYTES_MAX = 32 << 20
# The logs of a publisher: one for each of its members, devices and restores.
LOGS_MAX = 2_000
BUCKETS = 256
AUTHOR_CHARS_MAX = 200
# A checkpoint or a ledger entry. Each copied fact keeps one of both.
PROOF_CHARS_MAX = 2_000
# The fields of a fact that can be long.
LONG_FIELDS = ("content", "meta", "tags", "key", "source", "thread")

RemoteId = Annotated[str, Meta(pattern=r"\A[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\Z")]
Digest = Annotated[str, Meta(max_length=32)]
Origin = Annotated[str, Meta(max_length=200)]
Size = Annotated[int, Meta(ge=1, le=limits.SEQ_MAX)]
# Why a fact is not published. `withdrawn`: the publisher still has its text. `unknown`: the project never had it.
Absence = Literal["withdrawn", "erased", "unknown"]


class PublisherLabels(Result, frozen=True):
    """A publisher's statements about a fact, which no proof covers. `briefed` is false if its own agents are spared."""

    author: Annotated[str, Meta(max_length=AUTHOR_CHARS_MAX)]
    verdict: Verdict
    briefed: bool


class PublishedFact(Result, frozen=True, kw_only=True):
    """A fact as it is stored, with its ledger entry (`leaf`) and the Merkle path to the checkpoint of `origin`."""

    id: RemoteId
    stamp: Digest
    labels: PublisherLabels
    text: WireText
    origin: Origin
    leaf: Annotated[str, Meta(max_length=PROOF_CHARS_MAX)]
    path: bytes

    def measure_bytes(self) -> int:
        return len("".join(getattr(self.text, name) or "" for name in LONG_FIELDS).encode())


class PublishedLog(Result, frozen=True, kw_only=True):
    """A checkpoint, and the hashes that prove that it extends the one that the subscriber knows."""

    note: Annotated[str, Meta(max_length=PROOF_CHARS_MAX)]
    consistency: bytes = b""


class Feed(Result, frozen=True, kw_only=True):
    """The state of a published project. `key` is the verifier key of the publisher, who signs all checkpoints.

    `erasures` changes whenever the project erases a fact. `buckets` has the stamps of the facts in each bucket that
    differs from the subscriber's. Each requested id is in `facts` or `absent`, unless the page was full.
    """

    key: Annotated[str, Meta(max_length=400)]
    logs: Annotated[dict[Origin, PublishedLog], Meta(max_length=LOGS_MAX)]
    exists: bool
    erasures: Digest
    buckets: Annotated[dict[Digest, dict[RemoteId, Digest]], Meta(max_length=BUCKETS)] = {}
    facts: Annotated[list[PublishedFact], Meta(max_length=PAGE_FACTS_MAX)] = []
    absent: Annotated[dict[RemoteId, Absence], Meta(max_length=PAGE_FACTS_MAX)] = {}


def compute_digest(*parts: object) -> str:
    return hashlib.blake2b("\n".join(map(str, parts)).encode(), digest_size=8).hexdigest()


def get_bucket(remote_id: str) -> str:
    return remote_id[-2:]


def sort_into_buckets(stamps: Mapping[str, str]) -> dict[str, dict[str, str]]:
    buckets: dict[str, dict[str, str]] = defaultdict(dict)
    for remote_id, stamp in stamps.items():
        buckets[get_bucket(remote_id)][remote_id] = stamp
    return dict(buckets)


def digest_buckets(buckets: Mapping[str, Mapping[str, str]]) -> dict[str, str]:
    return {
        name: compute_digest(*sorted(f"{remote_id} {stamp}" for remote_id, stamp in stamps.items()))
        for name, stamps in buckets.items()
    }


def split_hashes(joined: bytes) -> list[bytes]:
    return [joined[start : start + 32] for start in range(0, len(joined), 32)]
