"""Saved sessions that quote the user's prompts, which earlier releases wrote while nobody else could read the database.

Every step that gives others access calls `move_sessions` first: creating an API key, starting a server, setting a hub,
and founding or joining a cluster.
"""

from collections.abc import Mapping
from functools import partial
from typing import Any

from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.db.connect import Tx
from cortex.errors import Conflict, CortexError
from cortex.memory.gate import audience
from cortex.memory.gate.project_access import EVERYWHERE, ProjectAccess
from cortex.ops.context import Context
from cortex.sessions.kept import kept_sessions, session_turns
from cortex.sync.state import hub_state

_IDS_SHOWN = 10
# The range of keys lets the query use an index.
_SAVED_SESSIONS = (
    "SELECT p.name, r.fact_id, r.content,"
    f" ifnull(r.meta -> '$.{session_turns.ASKED_KEY}', r.meta -> '$.{session_turns.PROMPTS_KEY}') IS NOT NULL"
    " FROM project AS p CROSS JOIN revision AS r INDEXED BY revision_slot ON r.project_id = p.id"
    f" WHERE r.key >= ?1 AND r.key < ?1 || char(1114111) AND {kept_sessions.IS_SAVED_SESSION} AND r.content IS NOT NULL"
)


def find_sessions(tx: Tx, reach: ProjectAccess = EVERYWHERE) -> set[str]:
    """Return the ids of the saved sessions that quote a prompt in any revision."""
    rows: Any = tx.execute(_SAVED_SESSIONS, (kept_sessions.KEY_PREFIX,))
    return {
        fact_id
        for project, fact_id, content, lists_prompts in rows
        if reach.includes(project) and (lists_prompts or kept_sessions.quotes_prompt(content))
    }


def list_movable(tx: Tx, ctx: Context, hub_heads: Mapping[str, str] | None) -> list[str]:
    """List the owner's sessions with prompts that no other node can have. Moving others would erase them there."""
    quoting = find_sessions(tx)
    if not quoting or ctx.settings.roster_path.exists() or (hub_heads is None and hub_state.has_peers(tx)):
        return []
    from cortex.memory.ops.private import enable  # every client imports this module

    unsent = [fact_id for fact_id in enable.list_unsent_episodes(tx, ctx, hub_heads) if fact_id in quoting]
    return [fact_id for fact_id in unsent if audience.find_first_writer(tx, fact_id) == audience.OWNER]


async def move_sessions(ctx: Context, hub_heads: Mapping[str, str] | None = None) -> list[str]:
    """Move the owner's sessions with prompts to the private database. Return a note if there were any."""
    fact_ids = await ctx.database.read(partial(list_movable, ctx=ctx, hub_heads=hub_heads))
    if not fact_ids:
        return []
    from cortex.memory.ops.private import moving  # every client imports this module

    await moving.move_facts(ctx, fact_ids)
    sessions = format_count(len(fact_ids), "saved agent session")
    return [f"{sessions} moved to the private database, so that nobody else can read the prompts in them"]


async def prepare_server(ctx: Context) -> list[str]:
    """Move personal facts and sessions, and return warnings. A session that cannot move does not stop the server."""
    from cortex.memory.ops.private import personal  # every client imports this module

    await personal.move_owners_facts(ctx)
    try:
        warnings = await move_sessions(ctx)
    except CortexError as error:
        warnings = [f"cannot move saved agent sessions to the private database: {error.message}"]
    if fact_ids := await ctx.database.read(find_sessions):
        warnings.append(f"this server's users can read {_describe_exposure(fact_ids)}; {_suggest_erasure(fact_ids)}")
    return warnings


def refuse_readable(tx: Tx, reach: ProjectAccess) -> None:
    """Raise Conflict if an API key with this reach could read prompts."""
    if fact_ids := find_sessions(tx, reach):
        raise Conflict(
            f"the API key could read {_describe_exposure(fact_ids)}",
            f"limit the key to other projects, or {_suggest_erasure(fact_ids)}",
        )


def _describe_exposure(fact_ids: set[str]) -> str:
    sessions = format_count(len(fact_ids), "saved agent session")
    return f"the prompts that are quoted in {sessions} that cannot become private"


def _suggest_erasure(fact_ids: set[str]) -> str:
    if len(fact_ids) > _IDS_SHOWN:
        return "erase all episodes with `cortex forget --type episode --all-projects`"
    return f"erase them with `cortex forget {' '.join(map(shorten_id, sorted(fact_ids)))}`"
