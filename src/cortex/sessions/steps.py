"""The step around `recall` that adds unfinished work. It runs on the caller's machine, so no server sees its text."""

import asyncio

from msgspec import structs

from cortex.base import limits
from cortex.base.system.invocation import ENVIRON
from cortex.memory.ops.search.recall import Recall
from cortex.memory.recall import briefings
from cortex.memory.recall.briefings import Briefing
from cortex.ops.calls import OperationCall
from cortex.ops.context import Caller
from cortex.sessions import tasks, unfinished
from cortex.sessions.activity.client_names import identify_client
from cortex.sessions.kept import captured
from cortex.sessions.unfinished import SessionState


async def add_unfinished_work(call: OperationCall, request: Recall) -> Briefing:
    return await _drop_undone(call, request, await _add_work(call, request))


async def _drop_undone(call: OperationCall, request: Recall, briefing: Briefing) -> Briefing:
    """Leave out the facts that came from turns which the user has just taken back."""
    if (
        request.as_of
        or request.known_at
        or not any(captured.is_from_session(one.tags, one.key) for one in briefing.facts)
    ):
        return briefing
    try:
        rewound = await asyncio.to_thread(unfinished.list_rewound, call.backend.settings)
    except OSError:  # `_add_work` reports it
        return briefing
    if not rewound:
        return briefing
    from cortex.sessions import rewinds  # it parses transcripts, and most recalls do not

    is_stale = await asyncio.to_thread(rewinds.make_stale_check, call.backend.settings, rewound)
    facts = [briefings.restore_fact(fact) for fact in briefing.facts if not is_stale(fact.id, fact.key)]
    return briefings.rebuild_briefing(briefing, facts, (), has_query=bool(request.query))


async def _add_work(call: OperationCall, request: Recall) -> Briefing:
    """Answer a request to continue with a hand-over. Give an agent that may have no hooks the announcement."""
    caller = call.backend.caller
    settings = call.backend.settings
    query = (request.query or "").strip()
    is_narrowed = request.as_of or request.known_at or request.types or request.tags or request.all_projects
    if is_narrowed or (query and caller.face != "mcp" and not tasks.find_continuation(query)):
        return await call.proceed(request)
    try:
        project = request.project or caller.project
        states = await asyncio.to_thread(unfinished.list_states, settings, project, caller.folder)
        own = _find_own_session(states, caller)
        states = [state for state in states if state is not own]
        handover = await _write_handover(call, request, states, own)
    except OSError as error:
        return _add_notes(await call.proceed(request), [f"Cannot look for unfinished work: {error}."], query)
    if handover:
        budget = request.max_tokens or settings.recall_tokens
        subject = None if tasks.is_bare_continuation(query) else query
        rest = structs.replace(request, query=subject, max_tokens=budget - briefings.measure_handover(handover))
        return briefings.add_handover(await call.proceed(rest), handover)
    briefing = await call.proceed(request)
    if not states and tasks.is_bare_continuation(query):
        notes = ["Cortex knows of no agent session to continue in this project."]
    elif tasks.find_continuation(query):  # It names no session, or the budget is too small.
        notes = unfinished.list_unfinished(unfinished.drop_continued(states), briefing.max_tokens // 2)
    else:
        notes = [] if own and query else list(filter(None, [unfinished.announce_work(states)]))
    return _add_notes(briefing, notes, query) if notes else briefing


async def _write_handover(
    call: OperationCall, request: Recall, states: list[SessionState], own: SessionState | None
) -> str:
    settings = call.backend.settings
    chosen = unfinished.choose_session((request.query or "").strip(), states)
    if chosen is None:
        return ""
    from cortex.sessions import handover  # it parses transcripts, and most recalls do not

    room = (request.max_tokens or settings.recall_tokens) - limits.RECALL_TOKENS_MIN - 1
    if room < handover.HANDOVER_TOKENS_MIN:
        return ""
    text = await asyncio.to_thread(
        handover.write_handover, settings, chosen, states, min(room, handover.HANDOVER_TOKENS)
    )
    if own is not None:
        await asyncio.to_thread(unfinished.record_takeover, settings.home, own.entry.session, chosen)
    return text


def _find_own_session(states: list[SessionState], caller: Caller) -> SessionState | None:
    """Find the caller's own session, whose turn has not ended either.

    Most clients put its id into a command's environment. Gemini CLI does not, and an MCP server outlives its first
    session, so there it is the client's session that was active last.
    """
    running = [state for state in states if state.entry.phase == "prompted" and state.ending.kind != "error"]
    if caller.face == "mcp":
        host = identify_client(caller.actor)
        own = [state for state in running if state.entry.host == host or state.entry.flags.get("agent") == caller.actor]
    else:
        ids = [value for name, value in ENVIRON.items() if name.endswith(("SESSION_ID", "THREAD_ID"))]
        own = [state for state in running if state.entry.session in ids]
        if "GEMINI_CLI" in ENVIRON:
            own += [state for state in running if state.entry.host == "gemini"]
    # If one agent has started another, the environment names both.
    latest = max(own, key=lambda state: (state.is_in_worktree, state.active_at), default=None)
    # The caller may have no entry, as with --no-keep. A guess must not hide the only work that it could mean.
    if caller.face == "mcp" and latest and not latest.may_be_running and sum(one.is_offered for one in states) == 1:
        return None
    return latest


def _add_notes(briefing: Briefing, notes: list[str], query: str) -> Briefing:
    facts = list(map(briefings.restore_fact, briefing.facts))
    return briefings.rebuild_briefing(briefing, facts, notes, has_query=bool(query))
