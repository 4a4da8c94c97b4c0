"""People in the vote ledger: recognizing them, making them trusted, and keeping agents from using their names.

The log has no field for "this agent is a person". Instead, Cortex signs a `trust` event for each person, with an id
derived from the name. One lookup in any copy of the log then shows whether a name is a person's.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Any

from cortex.base import ids, limits
from cortex.db.connect import Tx, query_value
from cortex.errors import Forbidden, Unavailable
from cortex.ops.context import Context
from cortex.trust.ops.agents import key_rotation
from cortex.trust.votes import events
from cortex.trust.votes import log as logs
from cortex.trust.votes.events import Signed, TrustSet
from cortex.trust.votes.keys.keyring import EventSigner, sign
from cortex.trust.votes.log import Log

_STAND_IN_SUFFIX = "-agent"
LEVELS = ("revoked", "untrusted", "standard", "trusted")
# `kind <> 'vote'` makes SQLite use the partial index of non-vote events.
_LEVEL_HISTORY = (
    "SELECT event ->> '$.trust' FROM vote_ledger WHERE kind <> 'vote' AND kind IN ('agent', 'trust')"
    " AND event ->> '$.agent' = ? ORDER BY id"
)


def is_person(ctx: Context) -> bool:
    return ctx.caller.is_person


def is_person_name(tx: Tx, name: str) -> bool:
    log = logs.read_state(tx)
    return log is not None and _find_mark(tx, log.origin, name)[1]


def is_by_hand(ctx: Context) -> bool:
    return (ctx.caller.at_terminal or ctx.caller.face == "dashboard") and is_person(ctx)


async def find_stand_ins(
    ctx: Context, names: Sequence[str], ballots: Sequence[Signed | None], key: EventSigner | None
) -> dict[str, str]:
    """Find substitute voter names for a caller that is not a person but uses a person's name."""
    if is_person(ctx):
        return {}

    def select(tx: Tx) -> list[str]:
        return [name for name in dict.fromkeys(names) if is_person_name(tx, name)]

    person_names = ctx.database.try_read_now(select) if len(names) == 1 else None
    person_names = await ctx.database.read(select) if person_names is None else person_names
    stand_ins = {}
    for name, ballot in zip(names, ballots, strict=True):
        if name not in person_names:
            continue
        if key is not None or (ballot is not None and ctx.caller.for_model):
            raise Forbidden(
                f"an agent cannot sign with the key of {name}, who is a person", "set CORTEX_AGENT to another name"
            )
        if ballot is None:  # anyone may submit a ballot that the person signed
            stand_ins[name] = _name_stand_in(name)
            replace(ctx.caller.grant, agent=None).check_agent(stand_ins[name])
    return stand_ins


def refuse_person_names(tx: Tx, log: Log, names: Iterable[str]) -> None:
    """Raise Unavailable if a person has claimed one of these names since the caller's votes were prepared."""
    for name in names:
        if _find_mark(tx, log.origin, name)[1]:
            raise Unavailable(f"{name} has just become a person's name", "vote again", retry_after_ms=100)


def _name_stand_in(person: str) -> str:
    return person[: limits.AGENT_CHARS_MAX - len(_STAND_IN_SUFFIX)] + _STAND_IN_SUFFIX


def read_level(tx: Tx, name: str) -> str | None:
    level = query_value(tx, "SELECT level FROM vote_agent WHERE name = ?", (name,))
    return None if level is None else str(level)


def was_lowered(tx: Tx, name: str) -> bool:
    """Check whether the admin ever lowered or revoked an agent's trust. Only `cortex agent trust` undoes that."""
    ranks = [LEVELS.index(str(level)) for (level,) in tx.execute(_LEVEL_HISTORY, (name,))]
    return any(after < before for before, after in pairwise(ranks))


@dataclass(frozen=True, slots=True)
class Promotion:
    """A plan to make a person trusted when they vote. If `admin` is None, `obstacle` says why that is impossible."""

    name: str
    admin: EventSigner | None
    obstacle: str | None = None

    def decide(self, tx: Tx, log: Log, at: str) -> tuple[list[Signed], list[str]]:
        if self.admin is None:
            return [], [f"you ({self.name}) are not trusted yet: {self.obstacle}"]
        event_id, is_marked = _find_mark(tx, log.origin, self.name)
        before = read_level(tx, self.name)
        if is_marked or before == "revoked":
            return [], []
        level: Any = before if was_lowered(tx, self.name) else "trusted"
        event = TrustSet(
            agent=self.name, at=at, id=event_id, key=self.admin.public, log=log.origin, trust=level, v=events.VERSION
        )
        note = f"you ({self.name}) hold the admin key, so you are now trusted: your votes weigh more than an agent's"
        return [sign(event, self.admin)], [] if level == before else [note]


async def plan_promotion(ctx: Context, *, required: bool) -> Promotion | None:
    """Plan the promotion if this is the caller's first vote as a person. Otherwise return None.

    With `required`, raise Locked or Forbidden if the person should become trusted but the admin key is unusable.
    """
    if ctx.caller.grant.sign_in is not None:
        return None  # Signing in gives no voting weight, not even to an admin.
    name = ctx.caller.actor

    def read(tx: Tx) -> tuple[bool, bool]:
        if is_person_name(tx, name):
            return True, False
        return False, read_level(tx, name) != "trusted" and not was_lowered(tx, name)

    is_marked, is_due = await ctx.database.read(read)
    if is_marked:
        return None
    try:
        if ctx.reach.limited:
            raise Forbidden("this API key may access only some projects", "use an admin API key for all projects")
        return Promotion(name, (await key_rotation.load_admin_key(ctx))[1])
    except Forbidden as error:
        if not is_due:
            return None
        if required:
            error.message = f"cannot make {name} trusted: {error.message}"
            raise
        return Promotion(name, None, f"{error.message}; {error.hint}")


def _find_mark(tx: Tx, origin: str, name: str) -> tuple[str, bool]:
    """Return the id of the event that marks `name` as a person, and whether the log contains that event."""
    event_id = ids.uuid8(f"person\n{origin}\n{name}")
    # Voters choose their own ids, so a vote may have taken this one.
    while (kind := query_value(tx, "SELECT kind FROM vote_ledger WHERE event_id = ?", (event_id,))) not in {
        None,
        "trust",
    }:
        event_id = ids.uuid8(event_id)
    return event_id, kind is not None
