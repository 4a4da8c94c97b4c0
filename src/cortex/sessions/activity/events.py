"""The events of the activity record, and their grouping into sessions. They hold no prompts, queries or fact text."""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Literal, Protocol

from msgspec import Struct

from cortex.base import ids, times

EventKind = Literal["briefing", "prompt", "edit", "map", "tool", "capture"]

# The name under which the new texts of a notice in a tool's result are recorded.
CORRECTION_TOOL = "correction"

# After this much idle time, a tool call starts a new session unless its process id matches an existing session.
IDLE_SECONDS = 2 * 3_600
# Process ids are reused, so a match is trusted only for this long.
SAME_PROCESS_SECONDS = 24 * 3_600
# A tool call is matched against this many of the client's latest sessions in the project.
_CANDIDATES_MAX = 20


class FactRef(Struct, frozen=True, array_like=True, omit_defaults=True, gc=False):
    """A reference to a fact's revision. `revision` 0 means the revision that was current at the time of the event.

    `spans` are the ranges of its text that were sent, unless that was all of it. Only a reference with a
    `project` is watched for corrections.
    """

    id: str
    revision: int = 0
    recorded_at: str = ""
    spans: tuple[tuple[int, int], ...] = ()
    project: str = ""


class Revised(Protocol):
    """Any representation of a fact that identifies its revision."""

    @property
    def id(self) -> str: ...
    @property
    def project(self) -> str: ...
    @property
    def revision(self) -> int: ...
    @property
    def recorded_at(self) -> str: ...
    @property
    def content(self) -> str: ...
    @property
    def states(self) -> list[str]: ...


def make_fact_ref(fact: Revised, reply: str = "", asked: str = "") -> FactRef:
    """Refer to the parts of a fact that the reply quotes. Without a reply, refer to all of it.

    An included fact is watched through the project that was `asked`, because its own need not be connected.
    """
    is_included = asked and "included" in fact.states
    spans = list_sent_spans(reply, fact.id, fact.content)
    return FactRef(fact.id, fact.revision, fact.recorded_at, spans, asked if is_included else fact.project)


def list_sent_spans(reply: str, fact_id: str, content: str) -> tuple[tuple[int, int], ...]:
    if not reply or (f'"{content}"' in reply and not content.endswith("…")):
        return ()
    from cortex.memory.recall import sent_parts  # most facts are short, and are sent as they are

    return sent_parts.find_sent_spans(reply, fact_id, content)


def digest_session(session: str) -> str:
    """Return the `source` of the hook events of a client's session."""
    return session and ids.to_hex(ids.uuid8(session))[:16]


def name_session(key: tuple[object, ...], began_at: str = "") -> str:
    return ids.shorten_id(ids.uuid8(repr((key, began_at))))


def name_hook_session(session: str, client: str, project: str) -> str:
    """Return the id under which `cortex activity` lists a client's session."""
    return name_session((False, digest_session(session), client, project, ""))


class RecordedEvent(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One event: a hook or a tool replied, or a hook saved something.

    For a hook, `source` is a digest of the client's session id. For a tool, it is the connection id. `processes` lists
    the candidates for the client's process id. `has_key` is true if the caller used an API key. `person` then
    identifies that credential's holder. `is_shown` is false if a client chose which of the facts its agent saw.
    """

    at: str
    kind: EventKind
    client: str
    agent: str
    project: str
    source: str = ""
    processes: tuple[int, ...] = ()
    has_key: bool = False
    tool: str = ""
    tokens: int = 0
    shown: tuple[FactRef, ...] = ()
    changed: tuple[FactRef, ...] = ()
    person: str | None = None
    person_name: str = ""
    is_shown: bool = True
    are_pointers: bool = False


class SentReply(Struct, eq=False):
    """The facts of a reply, and an event without time or facts that names its recipient.

    It is hashed by identity, so queueing it again for a cached response costs almost nothing.
    """

    recipient: RecordedEvent
    refs: tuple[FactRef, ...]


# Grouping of events into agent sessions. Hook events carry a session id, and tool calls are matched to them.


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
