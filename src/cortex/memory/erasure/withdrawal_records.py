"""The records of what the user took back from agent sessions. They are marks in the private ledger, without text.

A record names a turn, an episode, a session, a project or a phrase. The last three cover the turns that began
until then. `docs/reference/stored-formats.md` has their layout.
"""

import math
import time
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

from msgspec import Struct

from cortex.base import ids, times
from cortex.db.connect import Tx, query_value
from cortex.ledger.chain import LogAppender
from cortex.ledger.mark_entries import (
    CLOCK_AHEAD,
    ENTRY_KIND,
    SETTLED,
    SHARE_FORGOTTEN,
    WITHDRAWN_EPISODE,
    WITHDRAWN_PHRASE,
    WITHDRAWN_PROJECT,
    WITHDRAWN_SESSION,
    WITHDRAWN_TURN,
    is_of_kind_sql,
)
from cortex.memory.projects import project_aliases
from cortex.memory.projects.projects import ProjectRename
from cortex.sessions.kept.kept_sessions import make_session_key
from cortex.settings import Settings
from cortex.settings.project_detection import USER

TIMED = (WITHDRAWN_SESSION, WITHDRAWN_PROJECT, WITHDRAWN_PHRASE)
_SETTLED = ids.add_dashes(f"{SETTLED}{0:024x}")
# A clock that is off by less than this counts as right.
_CLOCK_SLACK_SECONDS = 86_400
# A private database has one active log at a time, so this orders its entries.
_POSITION = "(m.log << 40 | m.idx)"
_IS_RECORD = f"(m.subject > '{WITHDRAWN_SESSION}' AND m.subject < '{WITHDRAWN_TURN}.' AND m.kind = '{ENTRY_KIND}')"
_NEEDS_SETTLING = f"({_IS_RECORD} OR ({is_of_kind_sql(SHARE_FORGOTTEN)}))"
_RECORDS = (
    "SELECT subject, project, digest,"
    f" EXISTS (SELECT 1 FROM transactions WHERE subject = '{CLOCK_AHEAD}' || substr(m.subject, 9))"
    " FROM transactions AS m WHERE"
)


class Period(NamedTuple):
    """The Unix times up to `until`, except for the gap that a jump of the clock left after `gap_from`."""

    until: float
    gap_from: float = math.inf

    def covers(self, began: float) -> bool:
        return began <= self.until and not self.gap_from < began < self.until - _CLOCK_SLACK_SECONDS


class Record(Struct, frozen=True):
    """One ledger entry. The project `user` stands for all projects in the record of a phrase."""

    subject: str
    project: str
    digest: bytes
    # True if it has a CLOCK_AHEAD mark.
    was_ahead: bool = False

    @property
    def mark(self) -> str:
        return self.subject[:8]

    @property
    def id(self) -> str:
        """The id of its turn or fact, or the hashed id of its session."""
        return ids.add_dashes(self.digest[:16].hex())

    @property
    def key_hash(self) -> bytes:
        return self.digest[27:]

    @property
    def period(self) -> Period:
        packed = self.subject[8:].replace("-", "")
        until = int(packed[:14], 16) / 1e6
        before_jump = int(packed[14:], 16) / 100
        # A record from the future was made under a wrong clock, and must not cover the turns since.
        is_wrong = self.was_ahead or until > time.time() + _CLOCK_SLACK_SECONDS
        if is_wrong and before_jump:
            return Period(until, before_jump)
        return Period(until)

    def has_time(self, stored: str) -> bool:
        """Check whether a message's time is within this turn."""
        elapsed = times.to_micros(stored) - int.from_bytes(self.digest[16:23])
        return 0 <= elapsed <= int.from_bytes(self.digest[23:27]) * 1_000


def hash_key(session_key: str) -> bytes:
    return bytes.fromhex(ids.to_hex(ids.uuid8(session_key)))[-5:]


def make_timed(withdrawn: Iterable[tuple[str, str, bytes]], moments: Sequence[float]) -> list[Record]:
    """Date some marks, projects and digests. `moments` are the present and the times of the known turns."""
    until = max(moments)  # the clock may be behind
    before_jump = max((one for one in moments if one < until - _CLOCK_SLACK_SECONDS), default=0)
    dates = f"{math.ceil(until * 1e6):014x}{math.ceil(before_jump * 100):010x}"
    return [Record(ids.add_dashes(mark + dates), project, digest) for mark, project, digest in withdrawn]


def make_digest(own_id: str, session_id: str, began: int = 0, ended: int = 0) -> bytes:
    """Name a turn or a session. The times are in microseconds."""
    duration_ms = min(max(0, math.ceil((ended - began) / 1_000)), 0xFFFF_FFFF)
    timing = max(0, began).to_bytes(7) + duration_ms.to_bytes(4)
    return bytes.fromhex(ids.to_hex(own_id)) + timing + hash_key(make_session_key(session_id))


def write_records(_tx: Tx, log: LogAppender, records: Iterable[Record]) -> None:
    for record in records:
        log.add(ENTRY_KIND, subject=record.subject, project=record.project, digest=record.digest)


def make_for_episode(project: str, session_key: str) -> Record:
    episode_id = ids.uuid8(session_key)
    return Record(WITHDRAWN_EPISODE + episode_id[8:], project, make_digest(episode_id, ""))


def is_recorded(tx: Tx, mark: str, own_id: str) -> bool:
    """Check for the record of a turn or an episode."""
    return query_value(tx, "SELECT 1 FROM transactions WHERE subject = ?", (mark + own_id[8:],)) is not None


def list_timed(tx: Tx, began: float) -> list[Record]:
    """List the sessions, projects and phrases that were withdrawn at or after a Unix time."""
    query = f"{_RECORDS} m.subject >= ? AND m.subject < ?"
    bounds = [(ids.add_dashes(f"{mark}{max(0, int(began * 1e6) - 1):014x}{0:010x}"), f"{mark}.") for mark in TIMED]
    rows: Any = tx.executemany(query, bounds)
    return [Record(*row) for row in rows]


def plan_clock_marks(tx: Tx) -> list[Record]:
    """Return the missing marks for the records from the future. Once their day has come, nothing else shows it."""
    future = list_timed(tx, time.time() + _CLOCK_SLACK_SECONDS)
    subjects = {CLOCK_AHEAD + record.subject[8:] for record in future if not record.was_ahead}
    return [Record(subject, USER, (1).to_bytes(32)) for subject in sorted(subjects)]


def list_records(tx: Tx, after: int = 0) -> list[Record]:
    """List the records after a position. The mark that a share was forgotten withdraws that fact's hashed lines."""
    rows: Any = tx.execute(f"{_RECORDS} {_NEEDS_SETTLING} AND {_POSITION} > ?", (after,))
    return [Record(*row) for row in rows]


def list_own(tx: Tx) -> list[Record]:
    """List the records that a restore must keep."""
    marks = f"m.subject > '{WITHDRAWN_SESSION}' AND m.subject < '{SETTLED}' AND m.kind = '{ENTRY_KIND}'"
    rows: Any = tx.execute(f"SELECT subject, project, digest FROM transactions AS m WHERE {marks}")
    return [Record(*row) for row in rows]


def read_position(tx: Tx) -> int:
    """Return the position of the latest record, or 0."""
    return int(tx.execute(f"SELECT max({_POSITION}) FROM transactions AS m WHERE {_NEEDS_SETTLING}").get or 0)


def read_settled(tx: Tx) -> int:
    """Return the position up to which everything that the records cover is erased."""
    return int.from_bytes(tx.execute("SELECT max(digest) FROM transactions WHERE subject = ?", (_SETTLED,)).get or b"")


def make_settled(position: int) -> Record:
    return Record(_SETTLED, USER, position.to_bytes(32))


def list_renames(databases: Iterable[Tx], settings: Settings) -> list[ProjectRename]:
    """List the renames that this machine knows. One that moved no private fact is only in the shared ledger."""
    renames = [rename for tx in databases for rename in project_aliases.read_renames(tx, settings)]
    aliases = project_aliases.load_server_aliases(settings)
    unknown = times.from_micros(0)
    return renames + [ProjectRename(old, new, unknown, is_alias=True) for old, new in aliases.items()]


def select_for_project(
    records: Iterable[Record], mark: str, project: str, renames: Sequence[ProjectRename]
) -> Iterator[tuple[Record, Period]]:
    """Yield the records with a mark that concern a project's turns. A name may pass from one project to another."""
    related = [(rename, times.to_micros(rename.at) / 1e6) for rename in renames if project in (rename.old, rename.new)]
    for record in records:
        if record.mark != mark:
            continue
        period = record.period
        if record.project == project or (record.project == USER and mark == WITHDRAWN_PHRASE):
            yield record, period
            continue
        for rename, at in related:
            old_name_until = math.inf if rename.is_alias else at
            if record.project == rename.new and period.until >= at:
                yield record, period._replace(until=min(period.until, old_name_until))
            elif record.project == rename.old and period.until <= old_name_until:
                yield record, period
