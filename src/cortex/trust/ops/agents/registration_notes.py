"""Notes that tell the caller that a request created the vote ledger or registered a new agent."""

import difflib
import re
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Any

from cortex.db.connect import Tx
from cortex.errors import CortexError
from cortex.ops.context import Context
from cortex.trust.ops.agents import signing
from cortex.trust.votes import log as logs
from cortex.trust.votes.events import AgentRegistered, Signed

# Limits on the search for similar names: how many new agents per request, and how many existing ones to compare.
NEAR_AGENTS_ASKED_MAX = 10
NEAR_AGENTS_MAX = 1_000

_DIGITS = re.compile(r"[0-9]+")
_SIMILARITY_MIN = 0.8


@asynccontextmanager
async def ensure_votes_log(ctx: Context) -> AsyncIterator[list[str]]:
    """Create the vote ledger if necessary, and yield the notes to show if this request created it.

    The notes are added to errors too, since no later response says where the admin key was created.
    """
    notes = []
    if await signing.ensure_log(ctx):
        notes = build_first_use_notes(ctx, (await ctx.database.read(logs.require_log)).origin)
    try:
        yield notes
    except CortexError as error:
        error.hint = "; ".join([*filter(None, [error.hint]), *notes])
        raise


def build_first_use_notes(ctx: Context, origin: str) -> list[str]:
    """Return the note about the new admin key, for the request that created the log.

    Models and remote callers do not get the path. A caller that may access only some projects gets no note, since it
    would reveal that the other projects have no votes.
    """
    if ctx.reach.limited:
        return []
    if ctx.caller.face == "mcp" or ctx.caller.grant.key is not None:
        return ["Created an admin key. It is needed only for voting. Its owner should keep a copy elsewhere."]
    path = signing.get_admin_key_file(ctx.settings, origin).path
    return [f"Created an admin key at {path}. You need it only for voting. Keep a copy elsewhere."]


def build_registration_notes(ctx: Context, tx: Tx, signed: Sequence[Signed]) -> dict[str, str]:
    events = [each.event for each in signed if isinstance(each.event, AgentRegistered)]
    # Suggesting a name could reveal agents that vote in projects that the caller may not access.
    suggest_names = len(events) <= NEAR_AGENTS_ASKED_MAX and not ctx.reach.limited
    return {
        event.agent: _describe_registration(ctx, event, _find_similar_name(tx, event.agent) if suggest_names else None)
        for event in events
    }


def _describe_registration(ctx: Context, event: AgentRegistered, similar: str | None) -> str:
    custody = "custody server: Cortex holds its key" if event.custody == "server" else "with its own key"
    # Only a person should vouch, so the command is not suggested to a model.
    vouching = f"vouch for it with `cortex agent trust {event.agent} standard`"
    note = f"this vote registered agent {event.agent} as untrusted ({custody});"
    note += f" {'a person can vouch for it' if ctx.caller.face == 'mcp' else vouching}"
    if similar is not None:
        note += f"; if you meant agent {similar}, withdraw this vote by voting 0, then vote as {similar}"
    return note


def _find_similar_name(tx: Tx, name: str) -> str | None:
    """Return an agent with a similar name. Names that differ only in digits are assumed to be intentional."""
    rows: list[Any] = tx.execute(
        "SELECT name FROM vote_agent WHERE name <> ?1 AND abs(length(name) - length(?1)) <= 2 ORDER BY name LIMIT ?2",
        (name, NEAR_AGENTS_MAX),
    ).fetchall()
    normalized = _DIGITS.sub("0", name).lower()
    known = {other.lower(): str(other) for (other,) in rows if _DIGITS.sub("0", other).lower() != normalized}
    matches = difflib.get_close_matches(name.lower(), known, 1, _SIMILARITY_MIN)
    return known[matches[0]] if matches else None
