"""Typed access to the tables with a database's own state. `docs/reference/stored-formats.md` lists them.

No record holds a fact's text, so a record may refer to a fact in another database or on a server.
"""

from functools import cached_property
from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta, Struct, structs

from cortex.base.result import Result
from cortex.db.connect import Tx, query_value
from cortex.db.old_records import locate_records


class Column[V]:
    """A value in a table that has at most one row. NULL means that it is not set."""

    def __init__(self, table: str, name: str) -> None:
        self.table = table
        self.name = name

    def read(self, tx: Tx) -> V | None:
        value: Any = query_value(tx, f"SELECT {self.name} FROM {locate_records(tx)}.{self.table}")
        return None if value is None else self._decode(value)

    def exists(self, tx: Tx) -> bool:
        return self.read(tx) is not None

    def write(self, tx: Tx, value: V | None) -> None:
        insert = f"INSERT INTO main.{self.table} (id, {self.name}) VALUES (1, ?1)"
        tx.execute(f"{insert} ON CONFLICT DO UPDATE SET {self.name} = ?1", (_encode(value),))

    def clear(self, tx: Tx) -> None:
        self.write(tx, None)

    def _decode(self, value: V) -> V:
        return value


class Table[K, V]:
    """A table with one value for each key. A key of two columns is a pair. Rows are listed in the order of their keys.

    `value` is the name of a column, or a struct with a field for each column. The `nested` fields are stored as JSON.
    """

    def __init__(self, name: str, key: tuple[str, ...], value: str | type[V], nested: tuple[str, ...] = ()) -> None:
        self.name = name
        self._key = key
        self._value: Any = value
        self._nested = nested
        self._has_key = " AND ".join(f"{column} = ?" for column in key)

    def exists(self, tx: Tx) -> bool:
        return query_value(tx, f"SELECT 1 FROM {locate_records(tx)}.{self.name} LIMIT 1") is not None

    def read(self, tx: Tx, key: K) -> V | None:
        return self._select(tx, self._has_key, _split_key(key)).get(key)

    def read_all(self, tx: Tx) -> dict[K, V]:
        return self._select(tx, "true")

    def read_group(self, tx: Tx, first: str) -> dict[K, V]:
        """Return the records whose key is a pair that starts with `first`."""
        return self._select(tx, f"{self._key[0]} = ?", (first,))

    def read_with_fact(self, tx: Tx) -> dict[K, V]:
        """Return the records whose key ends with the id of a fact in this database."""
        return self._select(tx, f"EXISTS (SELECT 1 FROM fact WHERE id = {self._key[-1]})")

    def write(self, tx: Tx, key: K, value: V) -> None:
        row: dict[str, object] = structs.asdict(value) if isinstance(value, Struct) else {self._value: value}
        row.update(zip(self._key, _split_key(key), strict=True))
        insert = f"INSERT OR REPLACE INTO main.{self.name} ({', '.join(row)}) VALUES ({', '.join('?' * len(row))})"
        tx.execute(insert, list(map(_encode, row.values())))

    def write_all(self, tx: Tx, records: dict[K, V]) -> None:
        for key, value in records.items():
            self.write(tx, key, value)

    def delete(self, tx: Tx, key: K) -> None:
        tx.execute(f"DELETE FROM main.{self.name} WHERE {self._has_key}", _split_key(key))

    def clear(self, tx: Tx) -> None:
        tx.execute(f"DELETE FROM main.{self.name}")

    @cached_property
    def _value_sql(self) -> str:
        if isinstance(self._value, str):
            return self._value
        fields = self._value.__struct_fields__
        pairs = [f"'{name}', json({name})" if name in self._nested else f"'{name}', {name}" for name in fields]
        return f"json_object({', '.join(pairs)})"

    def _select(self, tx: Tx, condition: str, bindings: tuple[str, ...] = ()) -> dict[K, V]:
        key = ", ".join(self._key)
        query = f"SELECT {self._value_sql}, {key} FROM {locate_records(tx)}.{self.name} WHERE {condition}"
        rows: Any = tx.execute(f"{query} ORDER BY {key}", bindings)
        return {row[1] if len(self._key) == 1 else row[1:]: self._decode(row[0]) for row in rows}

    def _decode(self, stored: Any) -> Any:
        if isinstance(self._value, str):
            return stored
        return msgspec.json.decode(stored, type=self._value, strict=False)  # SQLite has integers for booleans


def _split_key(key: Any) -> tuple[str, ...]:
    return key if isinstance(key, tuple) else (key,)


def _encode(value: object) -> str | int | None:
    return value if value is None or isinstance(value, str | int) else msgspec.json.encode(value).decode()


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
    policy: Annotated[list[HubRule], Meta(description="The rules of `project set`.")] = []
    includes: Annotated[list[IncludeRule], Meta(description="The saved rules of `project include`.")] = []


class _ReportColumn(Column[HubInfo]):
    def _decode(self, value: Any) -> HubInfo:
        return msgspec.json.decode(value, type=HubInfo)


HUB_INFO = _ReportColumn("hub_link", "report")
# An SQL condition that is true on a device whose hub has rules of reviewed projects.
HAS_HUB_POLICY = "EXISTS (SELECT 1 FROM hub_link WHERE report ->> '$.policy' <> '[]')"
HAS_HUB_INCLUDES = HAS_HUB_POLICY.replace("$.policy", "$.includes")
LAST_SYNC: Column[str] = Column("hub_link", "synced_at")
HUB_REFUSAL: Column[str] = Column("hub_link", "refusal")
VERDICT_CURSOR: Column[str] = Column("hub_link", "verdict_cursor")
LOG_OWNER: Column[str] = Column("hub_link", "log_owner")
ABANDONED_ORIGIN: Column[str] = Column("hub_link", "abandoned_origin")
ABANDONED_SIZE: Column[int] = Column("hub_link", "abandoned_size")
EARLY_OBJECTIONS: Table[str, str] = Table("early_objection", ("fact_id",), "cursor")
LAST_BALLOT: Column[int] = Column("node_state", "last_ballot")
# A change of hub keeps it. A new URL may lead to the same hub, which still has the newer facts.
UNSYNCED_RESTORE: Column[str] = Column("node_state", "unsynced_restore_at")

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
    # The admitted entries of reviewed projects that have no mark in the ledger yet, each with its maintainer.
    unmarked: list[tuple[SkippableEntry, str]] = []


class SyncFollowUp(Struct):
    """Fact ids to check (see `SliceResult`), to erase and to end, once the facts in `awaited` are forgotten."""

    peer: str
    versions: set[str] = set()
    imported: list[str] = []
    awaited: list[str] = []
    erased: list[str] = []
    ended: list[str] = []


DEVICES: Table[str, DeviceRecord] = Table(
    "device", ("key_name",), DeviceRecord, nested=("sizes", "refusals", "admitted", "skipped", "unmarked")
)
FOLLOW_UPS: Table[str, SyncFollowUp] = Table(
    "sync_follow_up", ("id",), SyncFollowUp, nested=("versions", "imported", "awaited", "erased", "ended")
)

# Privacy and sharing

IS_PRIVATE: Column[bool] = Column("node_state", "is_private")
KEEPS_USER: Column[bool] = Column("node_state", "keeps_user")
KEEPS_EPISODES: Column[bool] = Column("node_state", "keeps_episodes")
UNCHECKED_QUOTES: Column[str] = Column("node_state", "unchecked_quotes_at")
PROTECTED_REVISIONS: Table[str, int] = Table("protected_revision", ("shared_id",), "revision")

# The records that a restore leaves


class CarriedDismissal(Struct, frozen=True):
    """The time of a decision that a restore has repeated or dropped."""

    project: str
    at: str
    restored_at: str


CARRIED_DISMISSALS: Table[str, CarriedDismissal] = Table("carried_dismissal", ("fact_id",), CarriedDismissal)
DISMISSALS_UNKNOWN_BEFORE: Column[str] = Column("node_state", "dismissals_unknown_before")
DROPPED_RETRACTIONS: Table[str, str] = Table("dropped_retraction", ("private_id",), "at")
UNDONE_SHARES: Table[tuple[str, str], str] = Table("undone_share", ("private_id", "shared_id"), "at")
UNDONE_REPLACEMENTS: Table[tuple[str, str], str] = Table("undone_replacement", ("private_id", "shared_id"), "at")

# The records of `cortex learn`

AssessmentKind = Literal["passing", "outdated", "partly outdated", "repeat"]


class LearnRecord(Struct, frozen=True, kw_only=True):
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


LEARN_RUNS: Table[str, LearnRun] = Table("learn_run", ("run",), LearnRun, nested=("recipients", "refusals", "left_out"))
READ_TURNS: Table[str, ReadTurn] = Table("learn_turn", ("turn",), ReadTurn)
FACT_ORIGINS: Table[str, FactOrigin] = Table("learn_origin", ("fact_id",), FactOrigin)
USER_REPEATS: Table[tuple[str, str], UserRepeat] = Table("learn_repeat", ("fact_id", "turn"), UserRepeat)
JUDGED_FACTS: Table[str, JudgedFact] = Table("learn_judged", ("fact_id",), JudgedFact)
ASSESSMENTS: Table[str, Assessment] = Table("learn_assessment", ("fact_id",), Assessment, nested=("kept",))
PRINTED_REQUESTS: Table[str, PrintedRequest] = Table(
    "learn_request", ("code",), PrintedRequest, nested=("labels", "clients")
)


def has_learn_records(tx: Tx) -> bool:
    """Check whether `cortex learn` has written to a database."""
    tables = (LEARN_RUNS, READ_TURNS, FACT_ORIGINS, USER_REPEATS, JUDGED_FACTS, ASSESSMENTS, PRINTED_REQUESTS)
    schema = locate_records(tx)
    query = " UNION ALL ".join(f"SELECT 1 FROM {schema}.{table.name}" for table in tables)
    return query_value(tx, f"{query} LIMIT 1") is not None


def clear_hub_records(tx: Tx) -> None:
    """Delete the records that describe the previous hub."""
    tx.execute("DELETE FROM main.hub_link")
    EARLY_OBJECTIONS.clear(tx)


def carry_records(replaced: Tx, restored: Tx) -> None:
    """Copy the records that outlive a restore unchanged."""
    columns: list[Column[Any]] = [IS_PRIVATE, KEEPS_USER, KEEPS_EPISODES, UNCHECKED_QUOTES]
    for column in columns:
        if column.exists(replaced):
            column.write(restored, column.read(replaced))
    for table in (UNDONE_SHARES, UNDONE_REPLACEMENTS):
        table.write_all(restored, table.read_all(replaced))
    hashes = replaced.execute("SELECT private_id, mark FROM undone_share_hash")
    restored.executemany("INSERT OR IGNORE INTO main.undone_share_hash VALUES (?, ?)", hashes)
    # A device that first synced after the backup still has the facts. `forget` and the next restore must know of it.
    for name in DEVICES.read_all(replaced).keys() - DEVICES.read_all(restored).keys():
        DEVICES.write(restored, name, DeviceRecord())
