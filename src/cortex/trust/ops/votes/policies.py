"""Operations that show or change the voting policy, and confirm the clock after a long gap."""

from collections.abc import Iterator
from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta, inspect

from cortex.base import limits
from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.errors import Conflict, Invalid
from cortex.ops import clock_check
from cortex.ops.context import Context
from cortex.ops.journal import EventsOrdered, Proposal
from cortex.ops.operation import Access, Cli, Remote, Request, operation
from cortex.trust.ops.agents import key_rotation, registration_notes, signing
from cortex.trust.votes import events, policy
from cortex.trust.votes import log as logs
from cortex.trust.votes.apply import Applied
from cortex.trust.votes.events import PolicySet
from cortex.trust.votes.keys.keyring import sign
from cortex.trust.votes.log import Log
from cortex.trust.votes.policy import Policy

_LINEAR = "the linear rule counts all registered agents equally, including untrusted ones"
_SIDES = {"for": 0, "against": 1}


class PolicyView(Result, frozen=True, kw_only=True):
    """The current voting policy and, if this request changed it, the vote ledger's entry that records the change."""

    origin: str | None
    policy: Annotated[
        dict[str, Any], Meta(description="The parameters, `*_e6` in millionths (docs/concepts/reputation.md).")
    ]
    changed: bool
    entry: int | None
    hash: str | None
    at: str | None
    notes: list[str]


class SetPolicy(Request[PolicyView], frozen=True, kw_only=True):
    """Show or change the voting policy."""

    rule: Annotated[Literal["weighted", "linear"], Meta(description="The voting rule to switch to.")] | None = None
    parameters: Annotated[
        dict[str, Annotated[int, Meta(ge=0, le=limits.SEQ_MAX)]],
        Meta(description="Parameters by name, such as quorum=5 or prior.standard.for=4.", max_length=64),
    ] = {}


@operation(
    "policy.set",
    effect="write",
    runs_on="server",
    order="consensus",
    file="needed",
    method="policy",
    positional=(),
    cli=(Cli("vote-ledger policy [RULE]", rename={"parameters": "set"}),),
    http=("POST /v1/vote-ledger/policy",),
    access=Access(scope="admin"),
    remote=Remote(on_device="refuse"),
)
async def set_policy(ctx: Context, request: SetPolicy) -> PolicyView:
    """Show the voting policy, or change it with the admin key.

    All verdicts are recomputed under the new policy at once. The recorded weights of votes do not change.
    """
    if request.rule is None and not request.parameters:
        return await ctx.database.read(_read_policy_view)
    created = await signing.ensure_log(ctx)
    current = await ctx.database.read(_read_policy)
    if _apply_changes(current, request) == current:
        return await ctx.database.read(_read_policy_view)
    log, admin = await key_rotation.load_admin_key(ctx)
    at = ctx.now()
    event_id = ctx.new_id()

    def decide(tx: Tx) -> Proposal[PolicyView]:
        check_jump(logs.require_log(tx), at)
        # Start from the policy in this transaction, since another change may have been committed in the meantime.
        wanted = _apply_changes(_read_policy(tx), request)
        event = PolicySet(at=at, id=event_id, key=admin.public, log=log.origin, policy=wanted, v=events.VERSION)

        def build_response(tx: Tx, applied: list[Applied]) -> PolicyView:
            entry = applied[0]
            view = _read_policy_view(tx)
            return msgspec.structs.replace(view, changed=True, entry=entry.idx, hash=entry.hash.hex(), at=entry.ts)

        return Proposal(EventsOrdered(at=at, events=(sign(event, admin),)), build_response)

    result = await ctx.journal.commit_events(decide)
    return msgspec.structs.replace(
        result, notes=[*(registration_notes.build_first_use_notes(ctx, log.origin) if created else []), *result.notes]
    )


def check_jump(log: Log, at: str, hint: str = "confirm it first with `cortex vote-ledger confirm-clock`") -> None:
    """Raise ClockAhead after a long gap, so that an unrelated admin event does not confirm the clock by accident."""
    clock_check.check_sane(at)
    if logs.is_clock_jump(log, at):
        raise logs.make_clock_jump_error(log, at, hint)


def check_policy(wanted: Policy) -> None:
    if wanted.floor_e6 >= wanted.ceiling_e6:
        raise Invalid(
            f"floor_e6 ({wanted.floor_e6}) must be below ceiling_e6 ({wanted.ceiling_e6})",
            "lower the floor or raise the ceiling",
        )


def list_penalty_notes(tx: Tx) -> list[str]:
    """Warn if one resolution can end a new agent's weight, as under the default policy of earlier releases."""
    rules = _read_policy(tx)
    penalty_e6 = rules.resolve * policy.UNIT
    if rules.resolve == policy.WEIGHTED.resolve or policy.compute_weight_e6(rules, "standard", 0, penalty_e6):
        return []
    command = f"cortex vote-ledger policy --set resolve={policy.WEIGHTED.resolve}"
    return [f"under this policy, one wrong vote can take all of an agent's weight; to soften that, run `{command}`"]


def _read_policy(tx: Tx) -> Policy:
    log = logs.get_log(tx)
    return policy.WEIGHTED if log is None else policy.decode(log.policy)


def _read_policy_view(tx: Tx) -> PolicyView:
    log = logs.get_log(tx)
    current = _read_policy(tx)
    return PolicyView(
        origin=None if log is None else log.origin,
        policy=msgspec.to_builtins(current),
        changed=False,
        entry=None,
        hash=None,
        at=None,
        notes=[_LINEAR] if current.rule == "linear" else list_penalty_notes(tx),
    )


def _apply_changes(current: Policy, request: SetPolicy) -> Policy:
    plain = msgspec.to_builtins(current)
    plain["prior"] = {level: list(units) for level, units in plain["prior"].items()}
    if request.rule is not None:
        plain["rule"] = request.rule
    for name, value in request.parameters.items():
        _set_parameter(plain, name, value)
    wanted = msgspec.convert(plain, Policy)
    check_policy(wanted)
    return wanted


def _set_parameter(plain: dict[str, Any], name: str, value: int) -> None:
    parts = name.split(".")
    if len(parts) == 1 and isinstance(plain.get(name), int):
        _check_range(name, value, _RANGES[name])
        plain[name] = value
        return
    units = plain["prior"].get(parts[1]) if len(parts) == 3 and parts[0] == "prior" else None
    if units is None or parts[2] not in _SIDES:
        known = [*(name for name, setting in plain.items() if isinstance(setting, int)), "prior.LEVEL.for or .against"]
        raise Invalid(f"unknown policy parameter {name[:60]!r}", f"use one of: {', '.join(known)}")
    _check_range(name, value, _RANGES["prior"])
    units[_SIDES[parts[2]]] = value


def _check_range(name: str, value: int, bounds: tuple[int, int]) -> None:
    minimum, maximum = bounds
    if not minimum <= value <= maximum:
        raise Invalid(f"{name} is out of range: {value}", f"pass {minimum} to {maximum}")


def _collect_ranges() -> dict[str, tuple[int, int]]:
    """Return the minimum and maximum of each parameter as `Policy` declares them. All priors share the key `prior`."""
    ranges: dict[str, tuple[int, int]] = {}
    for name, kind in _iter_int_fields(inspect.type_info(Policy)):
        assert kind.ge is not None, f"{name} has no minimum"
        assert kind.le is not None, f"{name} has no maximum"
        ranges[name] = (kind.ge, kind.le)
    return ranges


def _iter_int_fields(kind: inspect.Type) -> Iterator[tuple[str, inspect.IntType]]:
    assert isinstance(kind, inspect.StructType)
    for field in kind.fields:
        if isinstance(field.type, inspect.IntType):
            yield field.encode_name, field.type
        elif isinstance(field.type, inspect.StructType):
            levels = [level.type for level in field.type.fields if isinstance(level.type, inspect.TupleType)]
            yield from ((field.encode_name, side) for side in levels[0].item_types if isinstance(side, inspect.IntType))


_RANGES = _collect_ranges()


class ClockConfirmed(Result, frozen=True, kw_only=True):
    """The confirmed gap from the last event (`before`) to `at`. `entry` is null for a preview."""

    before: str
    at: str
    entry: int | None
    hash: str | None
    origin: str


class ConfirmClock(Request[ClockConfirmed], frozen=True, kw_only=True):
    """Confirm that the clock is right."""

    preview: Annotated[bool, Meta(description="Show the gap without writing anything.")] = False


@operation(
    "policy.confirm_clock",
    effect="write",
    runs_on="server",
    order="consensus",
    file="needed",
    method="confirm_clock",
    cli=(Cli("vote-ledger confirm-clock"),),
    http=("POST /v1/vote-ledger/clock",),
    access=Access(scope="admin"),
    remote=Remote(on_device="refuse"),
)
async def confirm_clock(ctx: Context, request: ConfirmClock) -> ClockConfirmed:
    """Confirm the clock after a long gap in the vote ledger.

    The log rejects an event that is more than 30 days after the previous one, so that a wrong clock cannot finalize
    verdicts early. Confirming needs the admin key and cannot be undone, so check with `preview` first.
    """
    if request.preview:
        at = ctx.now()
        return await ctx.database.read(lambda tx: _describe_gap(logs.require_log(tx), at))
    log, admin = await key_rotation.load_admin_key(ctx)
    at, event_id = ctx.now(), ctx.new_id()

    def decide(tx: Tx) -> Proposal[ClockConfirmed]:
        current_log = logs.require_log(tx)
        gap = _describe_gap(current_log, at)
        event = PolicySet(
            at=at,
            id=event_id,
            key=admin.public,
            log=log.origin,
            policy=policy.decode(current_log.policy),
            v=events.VERSION,
        )

        def build_response(tx: Tx, applied: list[Applied]) -> ClockConfirmed:
            entry = applied[0]
            return msgspec.structs.replace(gap, at=entry.ts, entry=entry.idx, hash=entry.hash.hex())

        return Proposal(EventsOrdered(at=at, events=(sign(event, admin),)), build_response)

    return await ctx.journal.commit_events(decide)


def _describe_gap(log: Log, at: str) -> ClockConfirmed:
    clock_check.check_sane(at)
    if not logs.is_clock_jump(log, at):
        raise Conflict(
            f"there is no gap to confirm: the last event was at {log.ts}, and it is now {at}", "no action is needed"
        )
    return ClockConfirmed(before=log.ts, at=at, entry=None, hash=None, origin=log.origin)
