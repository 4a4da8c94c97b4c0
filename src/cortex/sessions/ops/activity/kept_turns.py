"""The dashboard's reads of a kept conversation, one page at a time. An API key never gets one."""

from collections.abc import Callable
from typing import Any

from msgspec import Struct

from cortex.db.connect import Tx
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.ops.sources import open_sources
from cortex.ops.context import Context
from cortex.sessions.activity.events import name_hook_session
from cortex.sessions.kept import conversations, turns
from cortex.sessions.kept.conversations import ShownTurn
from cortex.sessions.ops.activity.model import AgentSession

PAGE_TURNS = 50


class ConversationPage(Struct, frozen=True):
    """Consecutive turns, the number of all turns, and the ids of the turns just before and after the page."""

    turns: list[ShownTurn]
    length: int
    earlier: str | None
    later: str | None


async def read_first_page(ctx: Context, session: AgentSession) -> ConversationPage | None:
    """Return the beginning of a session's conversation, if it is kept."""

    def find_thread(tx: Tx) -> str:
        # The activity record has only a digest of the session's id.
        rows: Any = tx.execute(
            "SELECT DISTINCT r.thread FROM project AS p CROSS JOIN revision AS r INDEXED BY revision_thread"
            " ON r.project_id = p.id WHERE p.name = ? AND r.thread IS NOT NULL AND r.seq IS NULL",
            (session.project,),
        )
        for (thread,) in rows.fetchall():
            client_id = thread.removeprefix(turns.THREAD_PREFIX)
            if name_hook_session(client_id, session.client, session.project) == session.id:
                return str(thread)
        return ""

    return await _read_page(ctx, session.project, find_thread, None)


async def read_page_around(ctx: Context, turn: Fact) -> ConversationPage | None:
    return await _read_page(ctx, turn.project, lambda tx: turn.thread or "", turn.id)


async def _read_page(
    ctx: Context, project: str, find_thread: Callable[[Tx], str], turn_id: str | None
) -> ConversationPage | None:
    if ctx.caller.grant.key is not None:
        return None

    def read(sources: list[FactSource], now: str) -> list[Fact]:
        tx, filters = sources[-1]  # the private database, if there is one
        return conversations.read_thread(tx, filters.reader, project, find_thread(tx), TimeView(now))

    filters = Filters(reader=ctx.describe_reader("maintenance"), projects=(project,))
    thread = await (await open_sources(ctx)).read(filters, read)
    if not thread:
        return None
    place = next((place for place, fact in enumerate(thread) if fact.id == turn_id), 0)
    start = place - place % PAGE_TURNS
    end = start + PAGE_TURNS
    shown = [
        ShownTurn(id=fact.id, number=number, at=fact.valid_from, **turns.read_text(fact)._asdict())
        for number, fact in enumerate(thread[start:end], start + 1)
    ]
    earlier = thread[start - 1].id if start else None
    later = thread[end].id if end < len(thread) else None
    return ConversationPage(shown, len(thread), earlier, later)
