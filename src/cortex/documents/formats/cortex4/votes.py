"""The agents and votes in a database from CORTEX 4 or its successors.

`agents` has an ID and a name for each agent. `consensus_votes` refers to agents by name, and the later
`consensus_votes_v2` by ID. Names were free text, so they are sanitized: runs of invalid characters become a dash, outer
dashes are stripped, the result is truncated, and an empty name becomes `agent`. Collisions get the suffix `-2` and so
on, but a name that was already valid takes priority. The votes were unsigned, so they do not prove who voted.
"""

import math
import re
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Literal

import apsw

from cortex.base import limits
from cortex.documents.formats import files
from cortex.documents.formats.cortex4 import facts as cortex4_facts
from cortex.documents.formats.cortex4 import hash_chains
from cortex.documents.formats.cortex4.hash_chains import ChainFinding
from cortex.documents.formats.items import Skip, sanitize_label
from cortex.errors import Unavailable
from cortex.settings.value_types import AGENT_PATTERN

IMPORT_OLD_AGENTS_MAX = 10_000
IMPORT_OLD_VOTES_MAX = 100_000
IMPORT_OLD_FIELD_BYTES_MAX = 64 << 10

__all__ = ["ChainFinding", "OldAgent", "OldTrust", "OldVote", "format_reason", "read"]

_FIT = re.compile(AGENT_PATTERN)
_UNFIT = re.compile(r"[^A-Za-z0-9._@-]+")
_SUFFIX_CHARS = 8
_LEGACY = "legacy"
_AGENT_COLUMNS = ("id", "name", "public_key", "agent_type", "reputation_score", "is_active")
_ACTIVE = frozenset({"1", "1.0", "true", "TRUE"})
_VOTE_COLUMNS = {
    "consensus_votes_v2": ("fact_id", "agent_id", "vote", "created_at", "vote_reason"),
    "consensus_votes": ("fact_id", "agent", "vote", "timestamp", ""),
}
_VOTES: dict[str, Literal[-1, 0, 1]] = {"1": 1, "-1": -1, "0": 0, "1.0": 1, "-1.0": -1, "0.0": 0}


@dataclass(frozen=True, slots=True, kw_only=True)
class OldAgent:
    """An imported agent. Its attributes are unverified. `name` is sanitized, and `old_name` is for display.

    `id` is None if the agent appears only in votes.
    """

    name: str
    old_name: str
    id: str | None
    reputation: float | None
    type: str
    public_key: str | None
    active: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class OldVote:
    """An agent's last vote on a fact. `fact` matches `cortex4.id` in the imported fact's meta.

    `agent` is the name of an OldAgent. `at` is a canonical time, or None if the database has none.
    """

    fact: int | str
    agent: str
    vote: Literal[-1, 0, 1]
    at: str | None
    reason: str | None
    table: str


@dataclass(frozen=True, slots=True, kw_only=True)
class OldTrust:
    """The agents and votes of a database. `notes` tell the user what the reader had to change."""

    agents: list[OldAgent]
    votes: list[OldVote]
    skips: list[Skip]
    notes: list[str]
    chains: list[ChainFinding]


@dataclass(frozen=True, slots=True)
class _Ballot:
    """A row of a votes table. `agent` is an index into the list of agents."""

    fact: int | str
    agent: int
    vote: Literal[-1, 0, 1]
    at: str | None
    reason: str | None
    table: str
    where: str


@dataclass(slots=True)
class _ReadState:
    """The data read so far, with lookups of agents by their old ID and name."""

    agents: list[OldAgent] = field(default_factory=list)
    old_names: list[str] = field(default_factory=list)
    by_id: dict[str, int] = field(default_factory=dict)
    by_name: dict[str, int] = field(default_factory=dict)
    last: dict[tuple[int | str, int], _Ballot] = field(default_factory=dict)
    skips: list[Skip] = field(default_factory=list)
    unnamed: int = 0

    def skip(self, where: str, reason: str) -> None:
        if len(self.skips) < limits.IMPORT_OLD_SKIPS_MAX:
            self.skips.append(Skip(where, reason))
        else:
            self.unnamed += 1


def read(path: Path) -> OldTrust:
    """Read the agents and votes of a database, and check its hash chains.

    Raises Invalid if it is not a CORTEX 4 database, and Corrupt if it is damaged.
    """
    files.check_size(path)
    connection = None
    reached = "its schema"
    try:
        connection = cortex4_facts.open_file(path)
        # Read all tables from one snapshot, in case another process is writing.
        connection.execute("BEGIN")
        cortex4_facts.list_fact_columns(connection, path)
        reached = "its chains"
        chains = hash_chains.check(connection)
        reached = "its agents and votes"
        reading = _ReadState()
        _read_agents(connection, reading)
        for table in _VOTE_COLUMNS:
            _read_votes(connection, reading, table)
    except apsw.Error as error:
        raise cortex4_facts.make_read_error(path, reached, error) from None
    except OSError as error:
        raise Unavailable(f"cannot read {str(path)!r}: {error}", "check the file and try again") from None
    finally:
        if connection is not None:
            connection.close()
    return _build_result(reading, chains)


def format_reason(vote: OldVote) -> str:
    when = f" of {vote.at.replace('.000000Z', 'Z')}" if vote.at else ""
    reason = f": {vote.reason}" if vote.reason else ""
    return _truncate_reason(f"imported vote{when}{reason}")


def _build_result(reading: _ReadState, chains: list[ChainFinding]) -> OldTrust:
    names = _assign_names(reading.old_names)
    agents = [replace(agent, name=name) for agent, name in zip(reading.agents, names, strict=True)]
    votes = [
        OldVote(
            fact=ballot.fact,
            agent=names[ballot.agent],
            vote=ballot.vote,
            at=ballot.at,
            reason=ballot.reason,
            table=ballot.table,
        )
        for ballot in reading.last.values()
    ]
    if reading.unnamed:
        reading.skips.append(Skip("agents and votes", f"{reading.unnamed} more entries were skipped"))
    notes = [
        f"the agent {agent.old_name!r} was renamed to {agent.name!r}"
        for agent, old in zip(agents, reading.old_names, strict=True)
        if agent.name != old
    ]
    return OldTrust(agents=agents, votes=votes, skips=reading.skips, notes=notes, chains=chains)


def _read_agents(connection: apsw.Connection, reading: _ReadState) -> None:
    for where, row in _read_rows(connection, reading, "agents", _AGENT_COLUMNS, {"name"}, IMPORT_OLD_AGENTS_MAX):
        old_id = row.get("id") or None
        old_name = (row["name"] or "").strip() or old_id
        if old_name is None:
            reading.skip(where, "it has neither a name nor an id")
        elif old_id in reading.by_id:
            reading.skip(where, "an earlier agent has the same id")
        else:
            _add_agent(reading, old_name, old_id, row)


def _add_agent(reading: _ReadState, old_name: str, old_id: str | None, row: dict[str, str | None]) -> int:
    at = len(reading.agents)
    agent = OldAgent(
        name="",
        old_name=sanitize_label(old_name),
        id=None if old_id is None else sanitize_label(old_id),
        reputation=_parse_finite_float(row.get("reputation_score")),
        type=sanitize_label((row.get("agent_type") or "")[: limits.TYPE_CHARS_MAX]),
        public_key=_parse_public_key(row.get("public_key")),
        active=row.get("is_active", "1") in _ACTIVE,
    )
    reading.agents.append(agent)
    reading.old_names.append(old_name)
    if old_id is not None:
        reading.by_id[old_id] = at
    # When agent IDs were introduced, votes cast by name were assigned to agents of type `legacy`.
    before = reading.by_name.get(old_name)
    if before is None or (agent.type == _LEGACY and reading.agents[before].type != _LEGACY):
        reading.by_name[old_name] = at
    return at


def _read_votes(connection: apsw.Connection, reading: _ReadState, table: str) -> None:
    """Read the votes of one table. An agent's later vote on a fact replaces its earlier one.

    A vote never replaces one from another table, so the table that takes priority must be read first.
    """
    fact_column, agent_column, vote_column, at_column, reason_column = columns = _VOTE_COLUMNS[table]
    needed = {fact_column, agent_column, vote_column}
    wanted = tuple(column for column in columns if column)
    for where, row in _read_rows(connection, reading, table, wanted, needed, IMPORT_OLD_VOTES_MAX):
        fact = _parse_fact_id(row[fact_column])
        vote = _VOTES.get((row[vote_column] or "").strip())
        old_agent = (row[agent_column] or "").strip()
        if fact is None or not old_agent:
            reading.skip(where, f"the vote has no {'agent' if fact is not None else 'fact'}")
            continue
        if vote is None:
            reading.skip(where, f"the vote is {sanitize_label((row[vote_column] or '')[:40])!r}, not 1, -1 or 0")
            continue
        known = reading.by_id if agent_column == "agent_id" else reading.by_name
        agent = _find_or_add_agent(reading, known, old_agent)
        if agent is None:
            reading.skip(where, f"its agent exceeds the limit of {IMPORT_OLD_AGENTS_MAX} agents")
            continue
        at = cortex4_facts.parse_time(row.get(at_column))
        reason = _sanitize_reason(row.get(reason_column))
        _record_ballot(reading, _Ballot(fact, agent, vote, at, reason, table, where))


def _find_or_add_agent(reading: _ReadState, known: dict[str, int], old_agent: str) -> int | None:
    index = known.get(old_agent)
    if index is None and len(reading.agents) < IMPORT_OLD_AGENTS_MAX:
        index = known[old_agent] = _add_agent(reading, old_agent, None, {})
    return index


def _record_ballot(reading: _ReadState, ballot: _Ballot) -> None:
    key = (ballot.fact, ballot.agent)
    other = reading.last.get(key)
    if other is None:
        reading.last[key] = ballot
    elif other.table != ballot.table:
        reading.skip(ballot.where, f"the same agent's vote on this fact in {other.table} takes priority")
    else:
        later = (ballot.at or "") >= (other.at or "")
        reading.last[key] = ballot if later else other
        reading.skip((other if later else ballot).where, "the same agent voted on this fact again later")


def _read_rows(
    connection: apsw.Connection,
    reading: _ReadState,
    table: str,
    columns: tuple[str, ...],
    needed: set[str],
    rows_max: int,
) -> Iterator[tuple[str, dict[str, str | None]]]:
    """Yield each row with its location. Report unreadable rows, views and virtual tables as skipped."""
    existing = set(cortex4_facts.list_columns(connection, table))
    if not existing:
        if connection.execute("SELECT 1 FROM main.sqlite_schema WHERE name = ?", (table,)).fetchone():
            reading.skip(f"table {table}", "it is not an ordinary table")
        return
    if missing := needed - existing:
        reading.skip(f"table {table}", f"it has no column {', '.join(sorted(missing))}")
        return
    wanted = [column for column in columns if column in existing]
    bytes_max = IMPORT_OLD_FIELD_BYTES_MAX
    rows = cortex4_facts.read_rows(connection, table, wanted, bytes_max=bytes_max, rest=f"LIMIT {rows_max + 1}")
    for number, (largest, values) in enumerate(rows, start=1):
        if number > rows_max:
            reading.skip(f"table {table}", f"only its first {rows_max} rows were read")
            return
        row = {column: cortex4_facts.to_text(value) for column, value in values.items()}
        where = f"{table}, row {number}"
        if largest > bytes_max:
            reading.skip(where, f"a column has {largest} bytes, more than {bytes_max}")
        else:
            yield where, row


def _parse_fact_id(written: str | None) -> int | str | None:
    if not written or not written.strip():
        return None
    parsed = cortex4_facts.parse_number(written)
    if isinstance(parsed, float):
        return int(parsed) if parsed.is_integer() else written
    return parsed


def _parse_public_key(written: str | None) -> str | None:
    return written if written and written == sanitize_label(written) else None


def _parse_finite_float(written: str | None) -> float | None:
    try:
        number = float(written or "nan")
    except ValueError:
        return None
    return number if math.isfinite(number) else None


def _sanitize_reason(written: str | None) -> str | None:
    words = " ".join((written or "").split())
    return (
        _truncate_reason("".join(char if char.isprintable() else "\N{REPLACEMENT CHARACTER}" for char in words)) or None
    )


def _truncate_reason(text: str) -> str:
    return text.encode()[: limits.REASON_BYTES_MAX].decode(errors="ignore")


def _assign_names(old_names: list[str]) -> list[str]:
    names: dict[int, str] = {}
    taken: set[str] = set()
    for at, old in enumerate(old_names):
        if _FIT.fullmatch(old) and old not in taken:
            names[at] = old
            taken.add(old)
    counts: dict[str, int] = {}
    for at, old in enumerate(old_names):
        if at not in names:
            names[at] = _make_unique(old if _FIT.fullmatch(old) else _sanitize_name(old), taken, counts)
            taken.add(names[at])
    return [names[at] for at in range(len(old_names))]


def _sanitize_name(old: str) -> str:
    return _UNFIT.sub("-", old).strip("-")[: limits.AGENT_CHARS_MAX] or "agent"


def _make_unique(name: str, taken: set[str], counts: dict[str, int]) -> str:
    stem = name[: limits.AGENT_CHARS_MAX - _SUFFIX_CHARS]
    while name in taken:
        counts[stem] = counts.get(stem, 1) + 1
        name = f"{stem}-{counts[stem]}"
    return name
