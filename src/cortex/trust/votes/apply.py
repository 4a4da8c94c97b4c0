"""The state machine of the vote ledger, and the only place where agents, keys, votes and reputations change.

It reads and writes only the consensus tables and never reads a clock, so the same log produces the same tables on every
machine. The rules are in trust/DESIGN.md. An invalid event is rejected and leaves nothing in the log.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from cortex.db.connect import Tx
from cortex.errors import Conflict, Forbidden, IdConflict, KeyNotValid, NotFound, WrongLog
from cortex.trust.votes import events, policy, verdicts
from cortex.trust.votes import log as logs
from cortex.trust.votes.events import (
    AdminRotated,
    AgentRegistered,
    Ballot,
    Event,
    FactResolved,
    Genesis,
    KeyChanged,
    LogRestored,
    PolicySet,
    Signed,
    TrustSet,
)
from cortex.trust.votes.log import Appended, Log
from cortex.trust.votes.policy import Policy

# The function that appends a leaf. Verification passes one that stores nothing, since the leaves already exist.
Append = Callable[[Tx, Log, Signed, str, int | None], Appended]

# These events may follow a gap longer than CLOCK_JUMP_DAYS. By signing one, the admin confirms the clock.
_CONFIRMING = (PolicySet, LogRestored)


@dataclass(frozen=True, slots=True)
class Applied:
    """An event in the log. `repeated` is true if the log already had it, so nothing changed."""

    idx: int
    ts: str
    hash: bytes
    data: bytes
    weight_e6: int | None
    repeated: bool = False
    # For a vote that was just appended, the trust level of its agent.
    level: str | None = None


def start(tx: Tx, signed: Signed, at: str, *, append: Append = logs.append) -> Applied:
    event = signed.event
    assert isinstance(event, Genesis), "a log begins with its genesis"
    if logs.read_state(tx) is not None:
        raise Conflict("this database already has a vote ledger", "a database can have only one")
    admin = bytes.fromhex(event.key)
    log = logs.create_log(tx, event.log, event.vkey, admin, policy.encode(event.policy))
    _add_key(tx, log, admin, None, None, None)
    leaf = append(tx, log, signed, at, None)
    logs.store(tx, log)
    return _to_applied(leaf)


def apply(tx: Tx, log: Log, signed: Signed, at: str, *, exact: bool = True, append: Append = logs.append) -> Applied:
    """Append and apply one event that was proposed at `at`. The caller must call `logs.store` afterwards.

    If the log already has the same event, return the existing entry. With `exact=False`, a repeated vote may differ in
    its signing time and salt.
    """
    event = signed.event
    if event.log != log.origin:
        raise WrongLog(f"the event is for the log {event.log}, but this log is {log.origin}", "sign it for this log")
    existing = _find_existing(tx, log, signed, exact)
    if existing is not None:
        return existing
    ts = max(at, log.ts)
    if not isinstance(event, _CONFIRMING):
        _check_time(log, ts)
    rules = policy.decode(log.policy)
    verdicts.settle_due(tx, rules, ts)
    if isinstance(event, Ballot):
        return _apply_vote(tx, log, signed, event, rules, ts, append)
    _RULES[type(event)](tx, log, event, rules, ts)
    return _to_applied(append(tx, log, signed, ts, None))


def _to_applied(leaf: Appended) -> Applied:
    return Applied(leaf.idx, leaf.ts, leaf.hash, leaf.data, leaf.weight_e6)


def _find_existing(tx: Tx, log: Log, signed: Signed, exact: bool) -> Applied | None:
    event = signed.event
    row: Any = tx.execute(f"SELECT {logs.LEAF_COLUMNS} FROM vote_ledger WHERE event_id = ?", (event.id,)).fetchone()
    if row is None:
        return None
    number, kind, fact, agent, vote, weight = row[:6]
    ts = row[13]
    prev = row[16]
    hashed = row[17]
    data = logs.encode_row(row, log.origin)
    if exact:
        reencoded = logs.encode_leaf(
            events.encode(event), number - 1, signed.kind, prev, b"".join(signed.sigs), ts, weight
        )
        same = reencoded == data
    else:
        same = isinstance(event, Ballot) and (kind, fact, agent, vote, row[9]) == (
            "vote", event.fact, event.agent, event.vote, bytes.fromhex(event.fact_digest),
        )  # fmt: skip
        same = same and (row[10] is None) == (event.reason_digest is None)  # type: ignore[union-attr]
    if not same:
        raise IdConflict(f"the id {event.id} is already used by another event (leaf {number - 1})", "use a new id")
    return Applied(number - 1, ts, hashed, data, weight, repeated=True)


def _check_time(log: Log, ts: str) -> None:
    if logs.is_clock_jump(log, ts):
        raise logs.make_clock_jump_error(
            log, ts, "confirm it with `cortex vote-ledger confirm-clock`, which needs the admin key"
        )


def _apply_vote(tx: Tx, log: Log, signed: Signed, event: Ballot, rules: Policy, ts: str, append: Append) -> Applied:
    _check_key(tx, event.key, event.agent)
    agent = verdicts.require_agent(tx, event.agent)
    day = verdicts.to_day(ts)
    weight = policy.compute_weight_e6(rules, agent.level, *verdicts.decay_evidence(agent, rules, day))
    leaf = append(tx, log, signed, ts, weight)
    verdicts.apply_vote(tx, rules, event, weight, vouched=agent.vouched, leaf=leaf.idx, ts=ts)
    return Applied(leaf.idx, leaf.ts, leaf.hash, leaf.data, weight, level=agent.level)


def _register(tx: Tx, log: Log, event: AgentRegistered, rules: Policy, ts: str) -> None:
    same = verdicts.find_agent_like(tx, event.agent)
    if same is not None:
        raise Conflict(f"agent {same} already exists", "choose another name, or add a key to that agent")
    if event.admin is not None:
        _check_admin(log, event.admin)
    elif event.trust != "untrusted":
        raise Forbidden(f"the trust level {event.trust} requires the admin key", "register the agent as untrusted")
    tx.execute(
        "INSERT INTO vote_agent (name, level, for_e6, against_e6, day, since) VALUES (?, ?, 0, 0, ?, ?)",
        (event.agent, event.trust, verdicts.to_day(ts), ts),
    )
    _add_key(tx, log, bytes.fromhex(event.key), event.agent, event.custody, event.projects)


def _change_key(tx: Tx, log: Log, event: KeyChanged, rules: Policy, ts: str) -> None:
    agent = verdicts.require_agent(tx, event.agent)
    if event.op == "revoke":
        _check_admin(log, event.by)
        _check_key(tx, event.key, event.agent)
        _end_key(tx, log, event.key, "revoked")
        return
    if agent.level == "revoked":
        raise KeyNotValid(f"agent {event.agent} was revoked", "reinstate it first with `cortex agent trust`")
    if event.op == "rotate" or bytes.fromhex(event.by) != log.admin:
        _check_key(tx, event.by, event.agent)
    if event.op == "rotate":
        _end_key(tx, log, event.by, "rotated")
    _add_key(tx, log, bytes.fromhex(event.key), event.agent, event.custody, event.projects)


def _set_trust(tx: Tx, log: Log, event: TrustSet, rules: Policy, ts: str) -> None:
    _check_admin(log, event.key)
    before = verdicts.require_agent(tx, event.agent)
    tx.execute("UPDATE vote_agent SET level = ? WHERE name = ?", (event.trust, event.agent))
    if event.trust == "revoked":
        tx.execute(
            "UPDATE vote_key SET until_idx = ?, ended = 'revoked' WHERE agent = ? AND until_idx IS NULL",
            (log.size, event.agent),
        )
    if _ORDER[event.trust] < _ORDER[before.level]:
        verdicts.lower_trust(tx, rules, event.agent, event.trust, ts)


_ORDER = {"revoked": 0, "untrusted": 1, "standard": 2, "trusted": 3}


def _rotate_admin(tx: Tx, log: Log, event: AdminRotated, rules: Policy, ts: str) -> None:
    _check_admin(log, event.key)
    _end_key(tx, log, event.key, "rotated")
    log.admin = bytes.fromhex(event.new)
    _add_key(tx, log, log.admin, None, None, None)


def _set_policy(tx: Tx, log: Log, event: PolicySet, rules: Policy, ts: str) -> None:
    _check_admin(log, event.key)
    log.policy = policy.encode(event.policy)
    if event.policy != rules:
        verdicts.judge_all(tx, event.policy, ts)


def _resolve(tx: Tx, log: Log, event: FactResolved, rules: Policy, ts: str) -> None:
    _check_admin(log, event.key)
    verdicts.resolve(tx, rules, event.fact, bytes.fromhex(event.fact_digest), event.truth, ts)


def _restore(tx: Tx, log: Log, event: LogRestored, rules: Policy, ts: str) -> None:
    _check_admin(log, event.key)
    if (event.size, event.root) != (log.size, log.root.hex()):
        raise Conflict(
            f"the event's size ({event.size}) and root do not match the log, which has {log.size} leaves",
            "sign the log's current state",
        )
    log.vkey = event.vkey


def _reject_second_genesis(tx: Tx, log: Log, event: Genesis, rules: Policy, ts: str) -> None:
    raise Conflict("the log already has a genesis event", "only leaf 0 can be a genesis")


_RULES: dict[type[Event], Callable[[Tx, Log, Any, Policy, str], None]] = {
    Genesis: _reject_second_genesis,
    AgentRegistered: _register,
    KeyChanged: _change_key,
    TrustSet: _set_trust,
    AdminRotated: _rotate_admin,
    PolicySet: _set_policy,
    FactResolved: _resolve,
    LogRestored: _restore,
}


def _check_admin(log: Log, public: str) -> None:
    if bytes.fromhex(public) != log.admin:
        raise KeyNotValid(f"{public[:16]}… is not the admin key of this log", "sign with the current admin key")


def _check_key(tx: Tx, public: str, agent: str) -> None:
    row: Any = tx.execute("SELECT agent, ended FROM vote_key WHERE public = ?", (bytes.fromhex(public),)).fetchone()
    if row is None or row[0] != agent:
        if tx.execute("SELECT 1 FROM vote_agent WHERE name = ?", (agent,)).fetchone() is None:
            raise NotFound(f"unknown agent {agent}", "register it with `cortex agent add`")
        raise KeyNotValid(
            f"the key {public[:16]}… does not belong to agent {agent}", "`cortex agent show` lists its keys"
        )
    if row[1] is not None:
        raise KeyNotValid(f"the key {public[:16]}… of agent {agent} was {row[1]}", "sign with a valid key")


def _add_key(
    tx: Tx, log: Log, public: bytes, agent: str | None, custody: str | None, projects: list[str] | None
) -> None:
    """Add a key. It must not have appeared in the log before."""
    if tx.execute("SELECT 1 FROM vote_key WHERE public = ?", (public,)).fetchone() is not None:
        raise Conflict(f"the key {public.hex()[:16]}… was already used in this log", "create a new key")
    globs_text = None if projects is None else "\n".join(projects)
    tx.execute(
        "INSERT INTO vote_key (public, agent, custody, projects, from_idx) VALUES (?, ?, ?, ?, ?)",
        (public, agent, custody, globs_text, log.size),
    )


def _end_key(tx: Tx, log: Log, public: str, how: str) -> None:
    tx.execute("UPDATE vote_key SET until_idx = ?, ended = ? WHERE public = ?", (log.size, how, bytes.fromhex(public)))
