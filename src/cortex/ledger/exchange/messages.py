"""The wire format of `POST /v1/sync`. Request and answer have the same form; hashes and salts are lower-case hex."""

from typing import Annotated, NamedTuple

from msgspec import Meta, Struct

from cortex.base import limits

VERSION = 1
# What a sender puts into one message. Batches stay whole, so a single larger batch travels alone.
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
    """A ledger entry without its index and link, which follow from its position."""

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
    """Consecutive entries of one origin, which follow the hash `before` and end at the hash `head`.

    `texts` and `gone` (when the sender forgot the text) are keyed by position in `leaves`. `note` is a checkpoint that
    the origin signed. `keys` is the sender's word, and is ignored from a caller that has an API key itself.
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
    """Asks for the digests of all buckets, those of the facts in some, or the hashes of some entries of an origin."""

    digests: bool = False
    buckets: Annotated[list[int], Meta(max_length=BUCKETS)] = []
    origin: Name | None = None
    indexes: Annotated[list[Annotated[int, Meta(ge=0, le=limits.SEQ_MAX)]], Meta(max_length=PROBED_HASHES_MAX)] = []


class ProbeAnswer(Struct, frozen=True, kw_only=True):
    """What a probe asked for, and the heads of the same snapshot. The hash of an entry that is not held is empty."""

    have: Annotated[dict[Name, Name], Meta(max_length=ORIGINS_MAX)]
    digests: Annotated[list[Name], Meta(max_length=BUCKETS)] = []
    facts: Annotated[dict[Name, Name], Meta(max_length=PROBED_FACTS_MAX)] = {}
    hashes: Annotated[list[Name], Meta(max_length=PROBED_HASHES_MAX)] = []


class SyncMessage(Struct, frozen=True, kw_only=True):
    """One direction of a round. Unknown fields are ignored, so that later versions can add some.

    `have` maps each origin to `<size>:<first 16 hex digits of its head>`. `reasons` asks for the reasons of these
    events, `reason_texts` answers the other side's. `forks` are origins of which the two sides hold different
    histories, `refused` those that this side did not accept, with the cause: the other side sends neither.
    A message with a `probe` gets a `probe_answer` and nothing else.
    """

    v: int = VERSION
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
