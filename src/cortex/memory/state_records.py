"""The registry of the typed records in `hub_state`, a table of names and values. No other module runs SQL on it.

A row's name is that of its kind, followed by a space and a key if the kind has many rows. No record holds a fact's
text, so a record may refer to a fact in another database or on a server. Earlier releases read the same rows, so the
stored forms must not change. Do not add a kind: new state gets a table and a migration. `IS_PRIVATE` is the one
exception, because it only labels the file.
"""

from collections.abc import Callable
from typing import Annotated, Any, Literal, NamedTuple

import msgspec
from msgspec import Meta, Struct

from cortex.base.result import Result
from cortex.db.connect import Tx, query_value

RECORD_TABLE = "hub_state"

# `!` follows the space, so this range of the primary key holds the name itself and the name with any key.
_UNDER_NAME = "name >= ?1 AND name < ?1 || '!'"
_READ = f"SELECT name, value FROM hub_state WHERE {_UNDER_NAME}"
_READ_ONE = "SELECT value FROM hub_state WHERE name = ?"
_WRITE = "INSERT OR REPLACE INTO hub_state VALUES (?, ?)"


class TextCodec[V](NamedTuple):
    """The stored form of a key or value. `form` is its description, or the type of a JSON object."""

    form: str | type[V]
    encode: Callable[[V], str]
    decode: Callable[[str], V]


def _make_text_codec(form: str) -> TextCodec[str]:
    return TextCodec(form, str, str)


def _make_pair_codec(form: str) -> TextCodec[tuple[str, str]]:
    """Return the codec for two texts, of which the first has no space."""
    return TextCodec(form, " ".join, lambda text: text.partition(" ")[::2])


def _make_json_codec[V](value_type: type[V]) -> TextCodec[V]:
    return TextCodec(
        value_type,
        lambda value: msgspec.json.encode(value).decode(),
        lambda text: msgspec.json.decode(text, type=value_type),
    )


class RecordFate(Struct, frozen=True, kw_only=True):
    """The database that holds a kind of record, and the effect of each event on its rows."""

    database: Literal["shared", "private", "both"]
    # A restore starts with the backup's rows, and `reverted` adds nothing. `carried` adds the replaced database's rows.
    # `keys carried` adds its missing keys, with empty JSON objects. `backup/carry_over.py` computes `derived` rows.
    on_restore: Literal["reverted", "carried", "keys carried", "derived"]
    # The erasure of the fact that the row refers to.
    on_forget: Literal["kept", "deleted"]
    # `hub unset`, or `hub set` with a new URL.
    on_hub_change: Literal["kept", "deleted"]


class RecordKind:
    """A kind of record, with the operations that need no knowledge of its type."""

    def __init__(self, name: str, fate: RecordFate, about: str) -> None:
        self.name = name
        self.fate = fate
        self.about = about

    def exists(self, tx: Tx) -> bool:
        return _has_rows(tx, self.name)

    def clear(self, tx: Tx) -> None:
        tx.execute(f"DELETE FROM hub_state WHERE {_UNDER_NAME}", (self.name,))

    def carry_over(self, replaced: Tx, restored: Tx) -> None:
        """Copy the rows that outlive a restore unchanged."""
        if self.fate.on_restore == "carried":
            restored.executemany(_WRITE, replaced.execute(_READ, (self.name,)))
        elif self.fate.on_restore == "keys carried":
            names = [(name,) for name, _ in replaced.execute(_READ, (self.name,))]
            restored.executemany("INSERT OR IGNORE INTO hub_state VALUES (?, '{}')", names)


class SingleRecord[V](RecordKind):
    """A kind with at most one row."""

    def __init__(self, name: str, value: TextCodec[V], fate: RecordFate, about: str) -> None:
        super().__init__(name, fate, about)
        self.value = value

    def read(self, tx: Tx) -> V | None:
        text = query_value(tx, _READ_ONE, (self.name,))
        return None if text is None else self.value.decode(str(text))

    def write(self, tx: Tx, value: V) -> None:
        tx.execute(_WRITE, (self.name, self.value.encode(value)))


class KeyedRecords[K, V](RecordKind):
    """A kind with one row for each key. Rows are listed in the order of their keys."""

    def __init__(self, name: str, key: TextCodec[K], value: TextCodec[V], fate: RecordFate, about: str) -> None:
        super().__init__(name, fate, about)
        self.key = key
        self.value = value

    def read(self, tx: Tx, key: K) -> V | None:
        text = query_value(tx, _READ_ONE, (self._build_name(key),))
        return None if text is None else self.value.decode(str(text))

    def read_all(self, tx: Tx) -> dict[K, V]:
        return self._select(tx, _READ, self.name)

    def read_group(self, tx: Tx, first: str) -> dict[K, V]:
        """Return the records whose key is a pair that starts with `first`."""
        return self._select(tx, _READ, f"{self.name} {first}")

    def read_with_fact(self, tx: Tx) -> dict[K, V]:
        """Return the records whose key ends with the id of a fact in this database."""
        return self._select(tx, f"{_READ} AND EXISTS (SELECT 1 FROM fact WHERE id = substr(name, -36))", self.name)

    def write(self, tx: Tx, key: K, value: V) -> None:
        tx.execute(_WRITE, (self._build_name(key), self.value.encode(value)))

    def write_all(self, tx: Tx, records: dict[K, V]) -> None:
        for key, value in records.items():
            self.write(tx, key, value)

    def delete(self, tx: Tx, key: K) -> None:
        tx.execute("DELETE FROM hub_state WHERE name = ?", (self._build_name(key),))

    def _build_name(self, key: K) -> str:
        return f"{self.name} {self.key.encode(key)}"

    def _select(self, tx: Tx, query: str, under: str) -> dict[K, V]:
        rows: Any = tx.execute(f"{query} ORDER BY name", (under,))
        start = len(self.name) + 1
        return {self.key.decode(name[start:]): self.value.decode(text) for name, text in rows}


def has_record_table(tx: Tx) -> bool:
    """Check for the table. A database that is old, or still being created, lacks it."""
    return tx.table_exists("main", RECORD_TABLE)


def _has_rows(tx: Tx, name: str) -> bool:
    """Check for a row whose name starts with these words."""
    return query_value(tx, f"SELECT 1 FROM hub_state WHERE {_UNDER_NAME} LIMIT 1", (name,)) is not None


_FACT_ID = _make_text_codec("FACT_ID")
_PRIVATE_ID = _make_text_codec("PRIVATE_ID")
_BOTH_IDS = _make_pair_codec("PRIVATE_ID SHARED_ID")
_TIME = _make_text_codec("TIME")
_CURSOR = _make_text_codec("CURSOR")
_NUMBER = TextCodec[int]("NUMBER", str, int)
_ON = TextCodec[Literal[True]]("1", lambda _: "1", lambda _: True)

# A device's records


class HubRule(Result, frozen=True):
    """The part of a rule for reviewed projects that a device needs."""

    pattern: str
    admit: Literal["open", "reviewed"]
    set_at: str


class IncludeRule(Result, frozen=True):
    """A rule by which the projects that match `pattern` include `project`. If `is_included` is false, they do not."""

    set_at: str
    pattern: str
    project: str
    is_included: bool
    set_by: str


class HubInfo(Result, frozen=True, kw_only=True):
    """The hub's report on its own state and on the caller's API key."""

    route: Annotated[
        list[str], Meta(description="The databases that a vote passes through, ending with the one that counts it.")
    ]
    have: Annotated[dict[str, str], Meta(description="Size and head of each log, as in a sync message.")]
    votes_log: str | None
    votes_head: str | None
    admin: Annotated[bool, Meta(description="Whether the API key has the scope admin.")]
    agent: Annotated[str | None, Meta(description="The agent that the API key is bound to, if any.")]
    taken: Annotated[list[str], Meta(description="The agents that are bound to other API keys, in lowercase.")] = []
    expires_at: Annotated[str | None, Meta(description="When the API key expires.")] = None
    refuses_personal: Annotated[bool, Meta(description="Whether the hub refuses personal data from this API key.")] = (
        False
    )
    keeps_learned: Annotated[bool, Meta(description="Whether a learned fact can outlive its message there.")] = False
    policy: Annotated[list[HubRule], Meta(description="The rules of `project set`.")] = []
    includes: Annotated[list[IncludeRule], Meta(description="The saved rules of `project include`.")] = []


def _decode_position(text: str) -> tuple[str, int] | None:
    import ast  # only a restored device reads it

    position: tuple[str, int] | None = ast.literal_eval(text)
    return position


_OF_ONE_HUB = RecordFate(database="shared", on_restore="reverted", on_forget="kept", on_hub_change="deleted")
_OF_THIS_NODE = RecordFate(database="shared", on_restore="reverted", on_forget="kept", on_hub_change="kept")

HUB_INFO = SingleRecord("info", _make_json_codec(HubInfo), _OF_ONE_HUB, "The hub's last report")
# An SQL condition that is true on a device whose hub has rules of reviewed projects.
HAS_HUB_POLICY = f"EXISTS (SELECT 1 FROM hub_state WHERE name = '{HUB_INFO.name}' AND value ->> '$.policy' <> '[]')"
HAS_HUB_INCLUDES = HAS_HUB_POLICY.replace("$.policy", "$.includes")
LAST_SYNC = SingleRecord("synced_at", _TIME, _OF_ONE_HUB, "The last successful sync")
HUB_REFUSAL = SingleRecord(
    "refusal", _make_text_codec("MESSAGE"), _OF_ONE_HUB, "The hub's last refusal, until a sync succeeds"
)
VERDICT_CURSOR = SingleRecord("cursor", _CURSOR, _OF_ONE_HUB, "The end of the verdicts copied from the hub")
EARLY_OBJECTIONS = KeyedRecords(
    "objection", _FACT_ID, _CURSOR, _OF_ONE_HUB, "The page of an objection that arrived before its fact"
)
LOG_OWNER = SingleRecord(
    "file",
    _make_text_codec("IDENTITY"),
    _OF_ONE_HUB,
    "The database file that writes the active log. Any other file starts a new origin",
)
ABANDONED_POSITION = SingleRecord(
    "lost",
    TextCodec("('ORIGIN', SIZE) or None", str, _decode_position),
    _OF_ONE_HUB,
    "How far the previous log had been sent when the active one began",
)
LAST_BALLOT = SingleRecord("last_ballot", _NUMBER, _OF_THIS_NODE, "The highest row id of any queued vote so far")
# A new URL may lead to the same hub, which still has the newer facts.
UNSYNCED_RESTORE = SingleRecord(
    "restored",
    _TIME,
    RecordFate(database="shared", on_restore="derived", on_forget="kept", on_hub_change="kept"),
    "A restore after which the device has not synced",
)

# A hub's records


class SkippableEntry(Struct, frozen=True, array_like=True):
    """A refused entry. `target` is the revision that the entry writes or ends, or a new name."""

    origin: str
    idx: int
    kind: str
    subject: str
    target: str


class Refusal(Struct, frozen=True):
    """Why the hub holds back a device's log, with fingerprints of the refused entries that an admin can admit."""

    cause: str
    entries: list[str] = []
    skippable: list[SkippableEntry] = []
    # The refused entries that change a reviewed project.
    reviewed: list[SkippableEntry] = []


class DeviceRecord(Struct, frozen=True):
    """The stored state of a device. `sizes` and `refusals` are keyed by origin."""

    node: str = ""
    synced_at: str | None = None
    sizes: dict[str, int] = {}
    refusals: dict[str, Refusal] = {}
    admitted: list[str] = []
    skipped: list[SkippableEntry] = []
    # By project, when an earlier release last reported that it forgot an imported text that the hub never had.
    unseen_erasures: dict[str, str] = {}
    # False for an earlier release, which briefs its agents with proposals.
    hides_proposals: bool = False
    # The admitted entries of reviewed projects that have no mark in the ledger yet, each with its maintainer.
    unmarked: list[tuple[SkippableEntry, str]] = []


class SyncFollowUp(Struct, omit_defaults=True):
    """Fact ids to check (see `SliceResult`), to erase and to end, once the facts in `awaited` are forgotten."""

    peer: str
    versions: set[str] = set()
    imported: list[str] = []
    awaited: list[str] = []
    erased: list[str] = []
    ended: list[str] = []


# A device that first synced after a backup still has the facts. `forget` and the next restore must know of it.
DEVICES = KeyedRecords(
    "device",
    _make_text_codec("API_KEY_NAME"),
    _make_json_codec(DeviceRecord),
    RecordFate(database="shared", on_restore="keys carried", on_forget="kept", on_hub_change="kept"),
    "A device as its hub last saw it",
)
FOLLOW_UPS = KeyedRecords(
    "follow-up",
    _make_text_codec("ID"),
    _make_json_codec(SyncFollowUp),
    _OF_THIS_NODE,
    "The facts that a hub still has to check, erase or end after a device's entries",
)

# Privacy and sharing

_CARRIED_PRIVATE = RecordFate(database="private", on_restore="carried", on_forget="kept", on_hub_change="kept")
_DERIVED_PRIVATE = RecordFate(database="private", on_restore="derived", on_forget="kept", on_hub_change="kept")
_REVERTED_PRIVATE = RecordFate(database="private", on_restore="reverted", on_forget="kept", on_hub_change="kept")
_PENDING_WORK = RecordFate(database="shared", on_restore="carried", on_forget="kept", on_hub_change="kept")

IS_PRIVATE = SingleRecord("is_private", _ON, _CARRIED_PRIVATE, "Marks a private database and its copies")
KEEPS_USER = SingleRecord("keeps_user", _ON, _CARRIED_PRIVATE, "The project `user` is private")
KEEPS_EPISODES = SingleRecord("keeps_episodes", _ON, _CARRIED_PRIVATE, "New episodes are private")
SHARED_LESSONS = KeyedRecords(
    "shared lesson",
    _PRIVATE_ID,
    _make_pair_codec("SHARED_ID FACT_KEY"),
    RecordFate(database="private", on_restore="derived", on_forget="deleted", on_hub_change="kept"),
    "A shared lesson, and the episode that may quote it",
)
PROTECTED_REVISIONS = KeyedRecords(
    "protected",
    _make_text_codec("SHARED_ID"),
    _NUMBER,
    _REVERTED_PRIVATE,
    "The revision of a shared fact that a person corrected or kept while it was private",
)
UNCHECKED_QUOTES = SingleRecord(
    "unchecked quotes", _TIME, _PENDING_WORK, "A received erasure that private facts may still quote"
)

# The records that a restore leaves


class CarriedDismissal(Struct, frozen=True):
    """The time of a decision that a restore has repeated or dropped."""

    project: str
    at: str
    restored_at: str


_OF_DECISIONS = RecordFate(database="both", on_restore="derived", on_forget="kept", on_hub_change="kept")

CARRIED_DISMISSALS = KeyedRecords(
    "dismissed",
    _FACT_ID,
    _make_json_codec(CarriedDismissal),
    _OF_DECISIONS,
    "A decision against a fact that a restore repeated or dropped",
)
DISMISSALS_UNKNOWN_BEFORE = SingleRecord(
    "dismissals unknown before", _TIME, _OF_DECISIONS, "Decisions up to this time were lost with a database"
)
DROPPED_RETRACTIONS = KeyedRecords(
    "retracted",
    _PRIVATE_ID,
    _TIME,
    _DERIVED_PRIVATE,
    "A retracted version of an entry that stayed shared through a restore. The ledger no longer has its retraction",
)
UNDONE_SHARES = KeyedRecords(
    "undone share", _BOTH_IDS, _TIME, _PENDING_WORK, "A restore made a shared fact private again"
)
UNDONE_REPLACEMENTS = KeyedRecords(
    "undone replacement", _BOTH_IDS, _TIME, _PENDING_WORK, "A restore brought back a replaced private fact"
)
UNDONE_SHARE_HASHES = KeyedRecords(
    "undone marks",
    _PRIVATE_ID,
    TextCodec[list[bytes]](
        "HEX HEX …",
        lambda hashes: " ".join(map(bytes.hex, hashes)),
        lambda text: list(map(bytes.fromhex, text.split())),
    ),
    _CARRIED_PRIVATE,
    "The keyed hashes of an entry whose share a restore undid",
)

# The records of `cortex learn`

AssessmentKind = Literal["passing", "outdated", "partly outdated", "repeat"]


class LearnRecord(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A record of `cortex learn`. `run` is the run that wrote it, and undoing that run removes it."""

    run: str


class ReadTurn(LearnRecord, frozen=True, kw_only=True):
    """A turn that a model has seen. Unless its state is `read`, a later run may send it again."""

    state: Literal["read", "rejected", "undone"] = "read"
    is_refused: bool = False


class FactOrigin(LearnRecord, frozen=True, kw_only=True):
    """The turn from which a fact was learned. It outlives a forgotten or shared fact."""

    turn: str


class UserRepeat(LearnRecord, frozen=True, kw_only=True):
    """A turn in which the user said a fact again.

    `was_shown` is true if the agent had been shown the fact earlier in that session. `is_copy` is true if
    `connect` copied the record to an uploaded fact.
    """

    at: str
    was_shown: bool = False
    is_copy: bool = False


class JudgedFact(LearnRecord, frozen=True, kw_only=True):
    """A fact that the tidy step has seen. `recorded_at` identifies the revision."""

    recorded_at: str
    # A provider refused its text, so no later request includes it.
    is_refused: bool = False


class Assessment(LearnRecord, frozen=True, kw_only=True):
    """A model's assessment of the revision with this `recorded_at`.

    `other` is the later fact, or the one that this fact repeats. For a partly outdated fact, `kept` has the character
    ranges of its text that are still true.
    """

    kind: AssessmentKind
    recorded_at: str
    other: str | None = None
    kept: tuple[tuple[int, int], ...] = ()


class RefusalProgress(Struct, omit_defaults=True):
    """The state of the search for a refused text. The keys identify turns and facts."""

    # The most items in the next request that has this one.
    limits: dict[str, int] = {}
    # The items that were refused on their own, and those that are now sent with less context.
    alone: dict[str, Literal["content", "size", "reply"]] = {}
    reduced: dict[str, Literal["content", "size", "reply"]] = {}
    # The known facts that are not at fault.
    accepted: set[str] = set()


class LearnRun(LearnRecord, frozen=True, kw_only=True):
    """A run. `ended_at` is missing while it runs, and after it was killed."""

    project: str
    started_at: str
    ended_at: str | None = None
    recipients: tuple[str, ...] = ()
    sessions: int = 0
    facts: int = 0
    judged: int = 0
    marks: int = 0
    tokens: int = 0
    failure: str | None = None
    is_daily: bool = False
    is_undone: bool = False
    refusals: RefusalProgress | None = None
    # A line for each prompt or fact that the run left out, without its text.
    left_out: tuple[str, ...] = ()


class RequestLabels(Struct, frozen=True, kw_only=True):
    """The meaning of a request's labels: each fact's id and `recorded_at`, and each turn's id.

    A request of the tidy step has no turns. Its `subjects` are the facts that are shown with their nearest ones.
    """

    facts: dict[str, tuple[str, str]]
    turns: dict[str, str] = {}
    subjects: tuple[str, ...] = ()


class PrintedRequest(LearnRecord, frozen=True, kw_only=True):
    """A request of `learn --print` that awaits its reply. `since` is the time of its first turn."""

    project: str
    printed_at: str
    labels: RequestLabels
    tokens: int
    since: str | None = None
    clients: tuple[str, ...] = ()


LEARN_RUNS = KeyedRecords(
    "learn run", _make_text_codec("RUN"), _make_json_codec(LearnRun), _DERIVED_PRIVATE, "A run of `cortex learn`"
)
READ_TURNS = KeyedRecords(
    "learn turn",
    _make_text_codec("TURN"),
    _make_json_codec(ReadTurn),
    _DERIVED_PRIVATE,
    "A turn that was sent. `state` is `read`, `rejected` or `undone`",
)
FACT_ORIGINS = KeyedRecords(
    "learn fact", _FACT_ID, _make_json_codec(FactOrigin), _DERIVED_PRIVATE, "The turn from which a fact was learned"
)
USER_REPEATS = KeyedRecords(
    "learn repeat",
    _make_pair_codec("FACT_ID TURN"),
    _make_json_codec(UserRepeat),
    _REVERTED_PRIVATE,
    "A turn in which the user said a fact again",
)
JUDGED_FACTS = KeyedRecords(
    "learn judged", _FACT_ID, _make_json_codec(JudgedFact), _REVERTED_PRIVATE, "The revision that a model has seen"
)
ASSESSMENTS = KeyedRecords(
    "learn mark",
    _FACT_ID,
    _make_json_codec(Assessment),
    _REVERTED_PRIVATE,
    "A model's assessment of a revision. `kept` has the character ranges that are still true",
)
PRINTED_REQUESTS = KeyedRecords(
    "learn request",
    _make_text_codec("CODE"),
    _make_json_codec(PrintedRequest),
    _REVERTED_PRIVATE,
    "One of the last 20 printed requests",
)

RECORD_KINDS = tuple(kind for kind in globals().values() if isinstance(kind, SingleRecord | KeyedRecords))


def has_learn_records(tx: Tx) -> bool:
    """Check in one index lookup whether `cortex learn` has written to a database."""
    return has_record_table(tx) and _has_rows(tx, "learn")


def clear_hub_records(tx: Tx) -> None:
    """Delete the records that describe the previous hub."""
    for kind in RECORD_KINDS:
        if kind.fate.on_hub_change == "deleted":
            kind.clear(tx)


def carry_records(replaced: Tx, restored: Tx) -> None:
    for kind in RECORD_KINDS:
        kind.carry_over(replaced, restored)
