"""Checks of a local write: whether the device's API key can bring it to the hub, and what the writer should know."""

from functools import partial
from typing import TYPE_CHECKING, TypeVar

import msgspec
from msgspec import Struct, structs

from cortex.base import limits, times
from cortex.base.sensitive import personal
from cortex.db.connect import Tx, value
from cortex.errors import Forbidden
from cortex.ledger.chain import LogAppender
from cortex.memory.model import ChangedFact
from cortex.ops.node_state import hub_state
from cortex.settings import Settings

if TYPE_CHECKING:
    from cortex.ops.context import Context
    from cortex.ops.journal import Command

F = TypeVar("F", bound=ChangedFact)

# The name in `hub_state` of the hub's last refusal. It is deleted by the next complete round.
REFUSAL = "refusal"


class KeyLimits(Struct, frozen=True):
    """The fields of `HubInfo` that restrict writes."""

    agent: str | None = None
    taken: list[str] = []
    expires_at: str | None = None
    refuses_personal: bool = False


def read_limits(tx: Tx, settings: Settings) -> KeyLimits | None:
    """The limits that the hub last reported. None without a hub."""
    stored = hub_state.read_value(tx, "info")
    return None if stored is None or not settings.hub_file.exists() else msgspec.json.decode(stored, type=KeyLimits)


def check_actor(key: KeyLimits, actor: str) -> None:
    """Raise Forbidden if the hub would refuse an entry by `actor`, which would hold back all later entries."""
    fault = f"cannot write as {actor!r} on this device"
    if key.agent is not None and actor != key.agent:
        raise Forbidden(f"{fault}: its API key for the hub acts as {key.agent!r}", f"set CORTEX_AGENT={key.agent}")
    if actor.lower() in key.taken:
        raise Forbidden(f"{fault}: that agent has its own API key on the hub", "set CORTEX_AGENT to another name")


def check_texts(tx: Tx, key: KeyLimits, log: LogAppender) -> None:
    """Raise Forbidden if the command that was just applied wrote personal data that the hub refuses."""
    query = "SELECT content, meta, source, key, thread, tags, type FROM revision WHERE rev = ?"
    for entry in log.entries if key.refuses_personal else ():
        if any(personal.find(str(text)) for row in tx.execute(query, (entry.placed.rev,)) for text in row if text):
            raise Forbidden("cannot store personal data on this device: its hub refuses it", "leave that data out")


async def read_warnings(ctx: "Context") -> list[str]:
    """Warnings for the write that follows: a clock that jumped, and a log that does not reach the hub."""
    find = partial(_find_warnings, settings=ctx.settings, now=ctx.now())
    warnings = ctx.database.try_read_now(find)
    return await ctx.database.read(find) if warnings is None else warnings


def add_notes(fact: F, notes: list[str]) -> F:
    """The fact with further notes."""
    return structs.replace(fact, notes=[*fact.notes, *notes]) if notes else fact


async def commit_with_warnings(ctx: "Context", command: "Command[F]") -> F:
    """Commit a change of one fact, and put the warnings into its notes."""
    warnings = await read_warnings(ctx)
    return add_notes(await ctx.journal.commit(command), warnings)


def _find_warnings(tx: Tx, settings: Settings, now: str) -> list[str]:
    warnings = []
    last = value(tx, "SELECT ts FROM ledger_log WHERE active = 1 AND log = 'transactions'")
    if isinstance(last, str) and times.is_stored(last):
        gap_seconds = (times.micros(now) - times.micros(last)) // 1_000_000
        if gap_seconds > limits.CLOCK_JUMP_DAYS * 86_400:
            warnings.append(f"the clock says {now}, {gap_seconds // 86_400} days after the last change; check it")
        elif -gap_seconds > limits.CLOCK_STEP_SECONDS:
            warnings.append(f"the ledger is dated {last}, ahead of the clock; run `cortex doctor`")
    if not settings.hub_file.exists():
        return warnings
    key = read_limits(tx, settings) or KeyLimits()
    if key.expires_at is not None and key.expires_at <= now:
        warnings.append("stored on this device only: its API key has expired; run `cortex hub set` with a new one")
    elif (refusal := hub_state.read_value(tx, REFUSAL)) is not None:
        warnings.append(f"stored on this device only, because the last sync was refused: {refusal}")
    return warnings
