"""The requests and responses of the activity operations."""

from typing import Annotated, Literal, TypeAlias

from msgspec import Meta, Struct

from cortex.base.result import Result
from cortex.memory.activity.events import EventKind
from cortex.ops.operation import Request

SESSIONS_DEFAULT = 20
SESSIONS_MAX = 100
# A longer session lists only its briefing and its latest events. The totals still count every event.
EVENTS_MAX = 500
LOOKUPS_MAX = 1_000
SPANS_MAX = 200

_Offset: TypeAlias = Annotated[int, Meta(ge=0)]
FactState: TypeAlias = Literal["current", "revised", "replaced", "expired", "retracted", "false", "unknown"]


class ToldFact(Result, frozen=True, kw_only=True):
    """A fact revision that an agent was shown, with its present state. `content` is the part that was sent.

    `state` is `false` if a person resolved the fact as false. It is `unknown`, and `content` is empty, if the revision
    is no longer stored, for example after a restore.
    """

    id: str
    revision: int
    project: str
    type: str
    content: str
    tokens: int
    state: FactState
    replaced_by: str | None = None
    private: bool = False


class ActivityEvent(Result, frozen=True, kw_only=True):
    """One reply from a hook or tool, or one save by a hook. `tokens` is the size of the reply."""

    at: str
    kind: EventKind
    tool: str | None
    tokens: int
    shown: list[ToldFact]
    changed: list[ToldFact]


class ActivityTotal(Result, frozen=True, kw_only=True):
    """The number of events, distinct facts and tokens for one kind of event in a session."""

    events: int
    facts: int
    tokens: int


class AgentSession(Result, frozen=True, kw_only=True):
    """One conversation of an agent. `tokens` is the total that Cortex added to its context.

    `prompts` includes the notes shown after edits, and `briefing` includes the code map. `changes` counts the tokens of
    the facts that were stored or changed.
    """

    id: str
    client: str
    agent: str
    project: str
    started_at: str
    last_at: str
    tokens: int
    briefing: ActivityTotal
    prompts: ActivityTotal
    tools: ActivityTotal
    changes: ActivityTotal
    events: list[ActivityEvent] = []
    omitted_events: int = 0


class ClientActivity(Result, frozen=True, kw_only=True):
    """A client that is installed or has used Cortex. `keeps_sessions` is false if --no-keep applies to it."""

    name: str
    installed: bool
    last_used_at: str | None
    keeps_sessions: bool = True


class Activity(Result, frozen=True, kw_only=True):
    """Recent agent sessions and clients, most recent first. `more` is true if there are earlier sessions.

    If the requested client has no sessions, `other_clients` names the clients that do.
    """

    sessions: list[AgentSession]
    clients: list[ClientActivity]
    more: bool = False
    other_clients: list[str] = []


class ListActivity(Request[Activity], frozen=True, kw_only=True):
    """List recent agent sessions."""

    session: Annotated[str, Meta(description="Show one session in full: its id, or `last`.", max_length=64)] | None = (
        None
    )
    client: (
        Annotated[str, Meta(description="Only the sessions of this client, agent or person.", max_length=200)] | None
    ) = None
    limit: Annotated[int, Meta(description="Maximum number of sessions.", ge=1, le=SESSIONS_MAX)] = SESSIONS_DEFAULT
    full: Annotated[bool, Meta(description="Show every session in full.")] = False


class ToldRevision(Struct, frozen=True, kw_only=True):
    """A revision, identified by its number and `recorded_at`. Revision 0 means the one current at time `at`.

    `spans` selects ranges of its text.
    """

    id: Annotated[str, Meta(max_length=36)]
    revision: Annotated[int, Meta(ge=0)] = 0
    recorded_at: Annotated[str, Meta(max_length=40)] = ""
    at: Annotated[str, Meta(max_length=40)] = ""
    spans: Annotated[tuple[tuple[_Offset, _Offset], ...], Meta(max_length=SPANS_MAX)] = ()


class ToldFacts(Result, frozen=True, kw_only=True):
    """One fact for each requested revision, or null if it is forgotten, unknown or not accessible."""

    facts: list[ToldFact | None]


class LookUpToldFacts(Request[ToldFacts], frozen=True, kw_only=True):
    """Look up the fact revisions listed in an activity record."""

    revisions: Annotated[list[ToldRevision], Meta(description="The revisions, by full id.", max_length=LOOKUPS_MAX)]
