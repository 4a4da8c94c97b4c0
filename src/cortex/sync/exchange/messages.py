"""The wire format of `POST /v1/sync`. Requests and responses have the same form. Hashes and salts are lowercase hex."""

from typing import Annotated, NamedTuple

from msgspec import Meta, Struct

from cortex.base import limits
from cortex.base.protocol import PROTOCOL

# The sender's limits for one message. Batches are never split, so a larger batch is sent by itself.
SEND_ENTRIES = 5_000
SEND_BYTES = 4 << 20
ENTRIES_MAX = max(SEND_ENTRIES, limits.LEDGER_BATCH_MAX)
ORIGINS_MAX = 100_000
REASONS_MAX = 250
BUCKETS = 256
PROBED_FACTS_MAX = 50_000
PROBED_HASHES_MAX = 256

Name = Annotated[str, Meta(max_length=256)]


class WireLeaf(NamedTuple):
    """A ledger entry as sent to a peer. Its index and previous hash are omitted: they follow from its position."""

    kind: str
    subject: str | None
    project: str | None
    rev: str | None
    parent: str | None
    digest: str | None
    actor: str
    ts: str
    batch: int
    batch_n: int
    v: int


class WireText(NamedTuple):
    """The fields of a revision as they are stored, and its salt."""

    content: str
    type: str
    tags: str
    key: str | None
    source: str | None
    meta: str | None
    confidence: str
    valid_from: str
    valid_until: str | None
    thread: str | None
    seq: int | None
    salt: str


class WireReason(NamedTuple):
    """The reason of a vote or resolution, and its salt."""

    reason: str
    salt: str


class WireKey(NamedTuple):
    """The API key of the entries with the indexes `first` to `last`."""

    first: int
    last: int
    id: Name
    name: Name
    synced: bool


class LogRange(Struct, frozen=True, kw_only=True, rename={"start": "from"}):
    """Consecutive entries of one origin. They start after the hash `before` and end at the hash `head`.

    `texts` and `gone` are keyed by position in `leaves`. `gone` says when the sender forgot a text. `note` is a
    checkpoint that the origin signed. `keys` cannot be verified, so it is ignored if the caller uses an API key.
    """

    origin: Name
    vkey: Name
    start: int
    before: Name
    head: Name
    note: str | None = None
    leaves: Annotated[list[WireLeaf], Meta(max_length=ENTRIES_MAX)]
    texts: dict[int, WireText] = {}
    gone: dict[int, str] = {}
    keys: Annotated[list[WireKey], Meta(max_length=ENTRIES_MAX)] = []


class Probe(Struct, frozen=True, kw_only=True):
    """A request for one of: all bucket digests, the fact digests in some buckets, or some entry hashes."""

    digests: bool = False
    buckets: Annotated[list[int], Meta(max_length=BUCKETS)] = []
    origin: Name | None = None
    indexes: Annotated[list[Annotated[int, Meta(ge=0, le=limits.SEQ_MAX)]], Meta(max_length=PROBED_HASHES_MAX)] = []


class ProbeAnswer(Struct, frozen=True, kw_only=True):
    """The response to a probe, with the log heads of the same snapshot. A missing entry has an empty hash."""

    have: Annotated[dict[Name, Name], Meta(max_length=ORIGINS_MAX)]
    digests: Annotated[list[Name], Meta(max_length=BUCKETS)] = []
    facts: Annotated[dict[Name, Name], Meta(max_length=PROBED_FACTS_MAX)] = {}
    hashes: Annotated[list[Name], Meta(max_length=PROBED_HASHES_MAX)] = []


class SyncMessage(Struct, frozen=True, kw_only=True):
    """A sync request or response. `v` is the sender's protocol, and unknown fields are ignored.

    `have` maps each origin to `<size>:<first 16 hex digits of its head>`. `reasons` requests the reason texts of these
    events, and `reason_texts` contains those that the peer requested. `forks` lists the origins whose histories differ,
    and `refused` those that the sender rejected, with the cause. The peer sends no entries for either. The response to
    a `probe` contains only a `probe_answer`.
    """

    v: int = PROTOCOL
    node: Name
    at: Name
    have: Annotated[dict[Name, Name], Meta(max_length=ORIGINS_MAX)] = {}
    reasons: Annotated[list[Name], Meta(max_length=REASONS_MAX)] = []
    logs: Annotated[list[LogRange], Meta(max_length=SEND_ENTRIES)] = []
    reason_texts: Annotated[dict[Name, WireReason], Meta(max_length=REASONS_MAX)] = {}
    forks: Annotated[list[Name], Meta(max_length=ORIGINS_MAX)] = []
    refused: Annotated[dict[Name, Name], Meta(max_length=ORIGINS_MAX)] = {}
    probe: Probe | None = None
    probe_answer: ProbeAnswer | None = None
