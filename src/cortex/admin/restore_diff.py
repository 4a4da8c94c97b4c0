"""Finds the erasures and admin events that a restore undid, by comparing with the replaced database."""

import os
import shlex
import urllib.parse
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from enum import IntEnum, auto
from pathlib import Path
from typing import Annotated, Any, cast

import apsw
import msgspec
from msgspec import Meta, Struct

from cortex.base import limits
from cortex.base.plurals import format_count
from cortex.db.connect import Tx, query_integer, query_value
from cortex.db.sqlite_errors import to_caller_error
from cortex.errors import BadSignature, Corrupt, CortexError, Invalid
from cortex.memory.gate.project_access import EVERYWHERE
from cortex.trust.ops.votes.tally import TRUTHS
from cortex.trust.votes import events, policy, vote_target
from cortex.trust.votes import log as logs
from cortex.trust.votes.events import (
    SIGNATURE_BYTES,
    AdminRotated,
    AgentRegistered,
    Event,
    FactResolved,
    KeyChanged,
    Kind,
    PolicySet,
    Signed,
    TrustSet,
)
from cortex.trust.votes.log import Log
from cortex.trust.votes.policy import Policy
from cortex.trust.votes.verification import key_validity
from cortex.trust.votes.verification.key_validity import KeyHistory

# The maximum number of facts, and of admin events, that a report lists.
RESTORE_REPORTED_MAX = 1_000


class RevertedChange(Struct, frozen=True, kw_only=True):
    """A change in the replaced database's vote ledger that the restore undid."""

    kind: Annotated[Kind, Meta(description="The kind of change: admin, trust, key, resolve, policy or agent.")]
    subject: Annotated[str | None, Meta(description="The name of the agent, or the id of the fact, that was changed.")]
    what: str
    command: Annotated[str | None, Meta(description="The command that repeats the change; null if there is none.")]
    entry: Annotated[int, Meta(description="The change's entry in the replaced database's vote ledger.")]


class RestoreDiff(Struct, frozen=True, kw_only=True):
    """The changes that the replaced database had and the restored one lacks."""

    forgotten: int | None
    forgotten_ids: list[str] = []
    undone: list[RevertedChange] = []
    undone_more: int = 0
    untold: list[str] = []
    # The number of undone changes that made a key valid again or raised an agent's trust.
    revived: int = 0


def compare(tx: Tx, replaced: Path, erased: Collection[str]) -> RestoreDiff:
    """Compare the restored database with the attached one that it replaces, in which `erased` were forgotten.

    Messages call that database `replaced`. Read errors are reported, not raised.
    """
    forgotten: int | None = None
    ids: list[str] = []
    undone: list[tuple[_Rank, int, RevertedChange]] = []
    try:
        forgotten, ids = _find_unforgotten(tx, erased)
        undone, untold = _list_undone_changes(tx, replaced)
    except (apsw.Error, UnicodeDecodeError, CortexError) as error:
        untold = [f"cannot compare {replaced} with the backup: {_describe_error(error, replaced)}"]
    shown = RESTORE_REPORTED_MAX
    return RestoreDiff(
        forgotten=forgotten,
        forgotten_ids=ids,
        undone=[change for *_, change in undone[:shown]],
        revived=sum(rank <= _Rank.KEY_ENDED for rank, *_ in undone),
        undone_more=max(0, len(undone) - shown),
        untold=untold,
    )


def attach_replaced(tx: Tx, replaced: Path) -> None:
    tx.execute("ATTACH ? AS replaced", (f"file:{urllib.parse.quote(os.fsencode(replaced))}?mode=ro",))


def _describe_error(error: Exception, path: Path) -> str:
    translated = to_caller_error(error, str(path))
    return translated.message if isinstance(translated, CortexError) else str(translated)


def _find_unforgotten(tx: Tx, erased: Collection[str]) -> tuple[int, list[str]]:
    """Count the forgotten facts that the restore brought back, and list the first few ids."""
    query = "SELECT 1 FROM main.fact WHERE id = ? AND erased_at IS NULL"
    ids = sorted(fact_id for fact_id in erased if query_value(tx, query, (fact_id,)))
    return len(ids), ids[:RESTORE_REPORTED_MAX]


def _list_undone_changes(tx: Tx, replaced: Path) -> tuple[list[tuple[_Rank, int, RevertedChange]], list[str]]:
    """List the vote ledger changes that the restore undid, most serious first. Add notes on what was not compared."""
    log = logs.read_state(tx)
    row: Any = tx.execute("SELECT origin, size FROM replaced.vote_log").fetchone()
    if row is None:
        return [], []
    origin, size = row
    if log is None:
        entries = format_count(size, "entry", "entries")
        return [], [f"the backup has no vote ledger; the replaced log, with {entries}, is in {replaced}"]
    if origin != log.origin:
        named = origin[: limits.EVENT_TEXT_CHARS_MAX]
        return [], [f"the replaced database has a different vote ledger ({named}) than the backup"]
    diff = LogDiff()
    last = _read_last_events(tx, log, diff)
    undone = [change for subject in last if (change := _describe_undone(tx, log, last, subject)) is not None]
    return sorted(undone, key=lambda change: change[:2]), _describe_skipped_events(diff)


def list_revocations(tx: Tx) -> list[tuple[str | None, TrustSet | KeyChanged | AdminRotated]]:
    """List the lowered trust and the ended keys that the backup lacks, each with the agent's key, if any.

    The admin key's rotation comes last, because that key signs the others.
    """
    log = logs.require_log(tx)
    if query_value(tx, "SELECT origin FROM replaced.vote_log") != log.origin:
        return []
    last = _read_last_events(tx, log, LogDiff())
    revocations: list[tuple[str | None, TrustSet | KeyChanged | AdminRotated]] = []
    for subject, (_, event) in last.items():
        if isinstance(event, TrustSet | KeyChanged | AdminRotated):
            change = _describe_undone(tx, log, last, subject)
            if change and change[0] <= _Rank.KEY_ENDED:
                revocations.append((subject[1] if subject[0] == "key" else None, event))
    return sorted(revocations, key=lambda revocation: isinstance(revocation[1], AdminRotated))


def _describe_skipped_events(diff: LogDiff) -> list[str]:
    notes = []
    if diff.unsigned:
        events = format_count(diff.unsigned, "event")
        notes.append(f"ignored {events} in the replaced vote ledger without a signature from an authorized key")
    if diff.cut:
        limit = f"{limits.RESTORE_EVENTS_MAX:,} events"
        notes.append(f"the replaced vote ledger is more than {limit} ahead of the backup: the rest were not read")
    return notes


# The last event for each subject. Only that event needs to be repeated.
_LastEvents = dict[tuple[str, ...], tuple[int, Event]]


def _read_last_events(tx: Tx, log: Log, diff: LogDiff) -> _LastEvents:
    last: _LastEvents = {}
    for entry, event in _iter_extra_events(tx, "replaced", log.origin, diff):
        subject = _find_subject(event)
        if subject is not None:
            last[subject] = entry, event
        if isinstance(event, TrustSet) and event.trust == "revoked":
            # Trusting a revoked agent again does not restore its keys.
            for public in _list_valid_keys(tx, event.agent):
                last.setdefault(("key", public), (entry, event))
    return last


def _find_subject(event: Event) -> tuple[str, ...] | None:
    match event:
        case AdminRotated(key=key):
            return "admin", key
        case TrustSet(agent=agent):
            return "trust", agent
        case AgentRegistered(agent=agent):
            return "agent", agent
        case KeyChanged(op="rotate", by=key) | KeyChanged(key=key):
            return "key", key
        case FactResolved(fact=fact, fact_digest=digest):
            return "resolve", fact, digest
        case PolicySet():
            return ("policy",)
        case _:
            return None  # A log's restore event never needs to be repeated.


def _list_valid_keys(tx: Tx, agent: str) -> list[str]:
    rows: Any = tx.execute(
        "SELECT n.public FROM main.vote_key AS n JOIN replaced.vote_key AS o ON o.public = n.public"
        " WHERE n.agent = ? AND n.until_idx IS NULL ORDER BY n.from_idx",
        (agent,),
    )
    return [public.hex() for (public,) in rows]


class _Rank(IntEnum):
    """The sort order of changes in a report. Wrongly regained access comes before lost access."""

    ADMIN = auto()
    LOWERED = auto()
    KEY_ENDED = auto()
    RESOLVED = auto()
    POLICY = auto()
    RAISED = auto()
    REGISTERED = auto()
    KEY_ADDED = auto()


# The severity of an undone change, its description, and the command that repeats it.
_Reversal = tuple[_Rank, str, list[str] | None]


def _describe_undone(
    tx: Tx, log: Log, last: _LastEvents, subject: tuple[str, ...]
) -> tuple[_Rank, int, RevertedChange] | None:
    """Describe the last event on a subject. Return None if the restored database already reflects it."""
    entry, event = last[subject]
    reversal: _Reversal | None = None
    match subject[0], event:
        case "admin", AdminRotated():
            reversal = _describe_admin_rotation(log, event)
        case "trust", TrustSet():
            reversal = _describe_trust_change(tx, event)
        case "agent", AgentRegistered():
            reversal = _describe_registration(tx, last, event)
        case "key", KeyChanged() | TrustSet():
            reversal = _describe_key_change(tx, last, subject[1], event)
        case "resolve", FactResolved():
            reversal = _describe_resolution(tx, last, event)
        case "policy", PolicySet():
            reversal = _describe_policy_change(log, event)
    if reversal is None:
        return None
    rank, what, command = reversal
    line = None if command is None else shlex.join(["cortex", *command])
    about = subject[1] if isinstance(event, FactResolved) else getattr(event, "agent", None)
    kind = cast("Kind", subject[0])
    return rank, entry, RevertedChange(kind=kind, subject=about, what=what, command=line, entry=entry)


def _describe_admin_rotation(log: Log, event: AdminRotated) -> _Reversal | None:
    if log.admin.hex() != event.key:
        return None
    return _Rank.ADMIN, f"the admin key {event.key[:16]}… was rotated but is valid again", ["admin", "rotate"]


_LEVELS = ("revoked", "untrusted", "standard", "trusted")


def _describe_trust_change(tx: Tx, event: TrustSet) -> _Reversal | None:
    level = query_value(tx, "SELECT level FROM main.vote_agent WHERE name = ?", (event.agent,))
    if level in (None, event.trust):
        return None
    lower = _LEVELS.index(event.trust) < _LEVELS.index(str(level))
    rank = _Rank.LOWERED if lower else _Rank.RAISED
    if event.trust == "revoked":
        return rank, f"agent {event.agent} was revoked but is {level} again", ["agent", "revoke", event.agent]
    what = f"agent {event.agent} was set to {event.trust} but is {level} again"
    return rank, what, ["agent", "trust", event.agent, event.trust]


def _describe_registration(tx: Tx, last: _LastEvents, event: AgentRegistered) -> _Reversal | None:
    level = _find_last_level(last, event.agent) or event.trust
    if (
        level == "revoked"
        or query_value(tx, "SELECT 1 FROM main.vote_agent WHERE name = ?", (event.agent,)) is not None
    ):
        return None
    what = f"agent {event.agent} was registered but is now missing"
    if event.custody == "agent":
        return (
            _Rank.REGISTERED,
            what,
            ["agent", "add", event.agent, "--trust", level, *_build_project_options(event.projects)],
        )
    what = f"{what}; its next vote registers it again, with a key that Cortex manages"
    if level == "untrusted":
        return _Rank.REGISTERED, what, None
    return _Rank.REGISTERED, f"{what}; then set its trust to {level}", ["agent", "trust", event.agent, level]


def _find_last_level(last: _LastEvents, agent: str) -> str | None:
    _, event = last.get(("trust", agent), (0, None))
    return event.trust if isinstance(event, TrustSet) else None


def _build_project_options(projects: list[str] | None) -> list[str]:
    return [] if projects in (None, ["*"]) else [word for glob in projects or () for word in ("--projects", glob)]


def _describe_key_change(tx: Tx, last: _LastEvents, public: str, event: KeyChanged | TrustSet) -> _Reversal | None:
    agent = event.agent
    start = public[:16]
    if _find_last_level(last, agent) == "revoked":
        return None  # Revoking the agent revokes its keys too.
    key = bytes.fromhex(public)
    if isinstance(event, KeyChanged) and event.op == "add":
        known = query_value(tx, "SELECT 1 FROM main.vote_agent WHERE name = ?", (agent,)) is not None
        lost = query_value(tx, "SELECT until_idx IS NULL FROM replaced.vote_key WHERE public = ?", (key,)) == 1
        if not known or not lost or query_value(tx, "SELECT 1 FROM main.vote_key WHERE public = ?", (key,)) is not None:
            return None
        command = ["agent", "key", agent, "--out", "FILE", *_build_project_options(event.projects)]
        return _Rank.KEY_ADDED, f"the key {start}… was added to agent {agent} but is now missing", command
    valid = "SELECT 1 FROM main.vote_key WHERE public = ? AND agent = ? AND until_idx IS NULL"
    if query_value(tx, valid, (key, agent)) is None:
        return None
    if isinstance(event, KeyChanged) and event.op == "rotate":
        what = f"the key {start}… of agent {agent} was rotated but is valid again"
        return _Rank.KEY_ENDED, what, ["agent", "rotate", agent]
    what = f"the key {start}… of agent {agent} was revoked but is valid again"
    return _Rank.KEY_ENDED, what, ["agent", "revoke", agent, "--public", start]


def _describe_resolution(tx: Tx, last: _LastEvents, event: FactResolved) -> _Reversal | None:
    digest = bytes.fromhex(event.fact_digest)
    now = "SELECT resolved FROM main.vote_tally WHERE fact = ? AND digest = ?"
    if (query_value(tx, now, (event.fact, digest)) or 0) == event.truth:
        return None
    word = TRUTHS[event.truth]
    what = f"fact {event.fact} was resolved as {word}"
    try:
        target = vote_target.find_target(tx, event.fact, EVERYWHERE)
    except CortexError as error:
        return _Rank.RESOLVED, f"{what}; now {error.message}", None
    if digest in vote_target.list_proposal_digests(tx, target):
        if ("resolve", event.fact, target.digest.hex()) in last:
            return None  # The command that repeats that resolution repeats this one too.
    elif target.digest != digest:
        return _Rank.RESOLVED, f"{what}; that applied to a text that is no longer the latest revision", None
    return _Rank.RESOLVED, what, ["resolve", event.fact, word, "--revision", str(target.revision)]


def _describe_policy_change(log: Log, event: PolicySet) -> _Reversal | None:
    now = policy.decode(log.policy)
    wanted = event.policy
    if now == wanted:
        return None
    before = _flatten_policy(now)
    changed = [f"{name}={number}" for name, number in _flatten_policy(wanted).items() if before[name] != number]
    rule = [wanted.rule] if wanted.rule != now.rule else []
    command = ["vote-ledger", "policy", *rule, *(word for each in changed for word in ("--set", each))]
    return _Rank.POLICY, "the voting policy was changed", command


def _flatten_policy(rules: Policy) -> dict[str, int]:
    """Return a policy's parameters under the names that `cortex vote-ledger policy --set` accepts."""
    plain = msgspec.to_builtins(rules)
    numbers = {name: number for name, number in plain.items() if isinstance(number, int)}
    sides = {
        f"prior.{level}.{side}": number
        for level, units in plain["prior"].items()
        for side, number in zip(("for", "against"), units, strict=True)
    }
    return {**sides, **numbers}


@dataclass(slots=True)
class LogDiff:
    """The outcome of reading the other log: the number of invalidly signed events, and whether the limit was hit."""

    unsigned: int = 0
    cut: bool = False


def _count_common_leaves(tx: Tx, other: str) -> int:
    """Return the length of the common prefix of the log in `tx` and the log in the attached database `other`.

    Each hash covers all earlier leaves, so a binary search for the last equal hash is enough.
    """
    sizes = [query_integer(tx, f"SELECT coalesce(max(id), 0) FROM {name}.vote_ledger") for name in ("main", other)]
    low = 0
    high = min(sizes)
    while low < high:
        middle = (low + high + 1) // 2
        hashes = [
            query_value(tx, f"SELECT hash FROM {name}.vote_ledger WHERE id = ?", (middle,)) for name in ("main", other)
        ]
        low, high = (middle, high) if hashes[0] == hashes[1] else (low, middle - 1)
    return low


def _iter_extra_events(tx: Tx, other: str, origin: str, diff: LogDiff) -> Iterator[tuple[int, Event]]:
    """Yield up to RESTORE_EVENTS_MAX events of `other` beyond the common prefix, with their indexes.

    Damage to the other database may be the reason for the restore. An event therefore counts only if it has valid
    signatures by keys that may sign it at that point.
    """
    size = _count_common_leaves(tx, other)
    keys = key_validity.load_keys_at(tx, None, origin, size)
    rows: Any = tx.execute(
        f"SELECT {logs.LEAF_COLUMNS} FROM {other}.vote_ledger NOT INDEXED WHERE id > ? AND kind <> 'vote' ORDER BY id",
        (size,),
    )
    for number, row in enumerate(rows):
        if number == limits.RESTORE_EVENTS_MAX:
            diff.cut = True
            return
        event = _verify_event(row, origin, keys)
        if event is None:
            diff.unsigned += 1
            continue
        key_validity.apply_event(keys, event)
        yield row[0] - 1, event


def _verify_event(row: tuple[Any, ...], origin: str, keys: KeyHistory) -> Event | None:
    kind = row[1]
    signature = row[14]
    try:
        encoded = logs.encode_row_event(row, origin)
        event = events.decode(kind, encoded)
        sigs = tuple(signature[at : at + SIGNATURE_BYTES] for at in range(0, len(signature), SIGNATURE_BYTES))
        events.verify(Signed(event, sigs), encoded)
    except Corrupt, Invalid, BadSignature:
        return None
    return event if event.log == origin and key_validity.find_key_fault(keys, event) is None else None
