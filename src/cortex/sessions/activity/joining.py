"""Grouping of events into agent sessions. Hook events carry a session id, and tool calls are matched to them."""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field

from cortex.base import times
from cortex.sessions.activity.events import RecordedEvent, name_session

# After this much idle time, a tool call starts a new session unless its process id matches an existing session.
IDLE_SECONDS = 2 * 3_600
# Process ids are reused, so a match is trusted only for this long.
SAME_PROCESS_SECONDS = 24 * 3_600
# A tool call is matched against this many of the client's latest sessions in the project.
_CANDIDATES_MAX = 20


@dataclass
class JoinedSession:
    """The events of one session, oldest first. `processes` are the ancestor processes of its last hook."""

    id: str
    events: list[RecordedEvent] = field(default_factory=list)
    processes: tuple[int, ...] = ()
    # The MCP connection that is known to come from the same client process as the hooks.
    connection: str | None = None


def join_sessions(events: Sequence[RecordedEvent]) -> list[JoinedSession]:
    """Group chronologically ordered events into sessions, and return the most recently active session first."""
    sessions: list[JoinedSession] = []
    by_source: dict[tuple[object, ...], JoinedSession] = {}
    # The sessions of each client and project, ordered by the time of their latest hook.
    hooked: dict[tuple[str, str], list[JoinedSession]] = defaultdict(list)
    for event in events:
        is_tool = event.kind == "tool"
        candidates = hooked[event.client, event.project]
        session = _find_hook_session(event, candidates) if is_tool else None
        if session is None:
            key = is_tool, event.source, event.client, event.project, event.agent if is_tool else ""
            session = by_source.get(key)
            has_id = bool(event.source) and not is_tool
            if session is None or not (has_id or _is_recent(session, event, IDLE_SECONDS)):
                session = by_source[key] = JoinedSession(name_session(key, "" if has_id else event.at))
                sessions.append(session)
        session.events.append(event)
        if event.processes and not is_tool:
            if event.processes[-1:] != session.processes[-1:]:
                session.connection = None  # the session was resumed in another process
            session.processes = event.processes
        if not is_tool and event.kind != "capture":
            candidates[:] = [*(other for other in candidates[1 - _CANDIDATES_MAX :] if other is not session), session]
    return sorted(sessions, key=lambda session: session.events[-1].at, reverse=True)


def _find_hook_session(call: RecordedEvent, candidates: list[JoinedSession]) -> JoinedSession | None:
    """Return the session whose hooks ran in the caller's process. Fall back to the latest unclaimed session."""
    # A caller with an API key may be the same client on another machine, so the agent must match too.
    latest_first = [one for one in reversed(candidates) if not call.has_key or one.events[0].agent == call.agent]
    for session in latest_first:
        if set(call.processes) & set(session.processes) and _is_recent(session, call, SAME_PROCESS_SECONDS):
            session.connection = call.source
            return session
    unclaimed = (one for one in latest_first if one.connection in (None, call.source))
    return next((one for one in unclaimed if _is_recent(one, call, IDLE_SECONDS)), None)


def _is_recent(session: JoinedSession, event: RecordedEvent, seconds: int) -> bool:
    return times.to_micros(event.at) - times.to_micros(session.events[-1].at) <= seconds * 1_000_000
