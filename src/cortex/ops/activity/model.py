"""The requests and responses of the activity operations."""

from typing import Annotated, Literal, TypeAlias

from msgspec import Meta, Struct

from cortex.memory.activity.events import EventKind
from cortex.ops.operation import Request

SESSIONS_DEFAULT = 20
SESSIONS_MAX = 100
# Of a longer session, the briefing and the latest events are listed. All are counted.
EVENTS_MAX = 500
LOOKUPS_MAX = 1_000

FactState: TypeAlias = Literal["current", "revised", "replaced", "expired", "retracted", "false", "unknown"]


class ToldFact(Struct, frozen=True, kw_only=True):
    """The revision of a fact that an agent was shown, and what has become of it. A long text is cut.

    `state` is `false` if a person resolved it as false.
    It is `unknown`, and `content` empty, if the memory no longer has that revision, as after a restore.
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


class ActivityEvent(Struct, frozen=True, kw_only=True):
    """One reply of a hook or a tool, with the tokens of its text, or one save by a hook."""

    at: str
    kind: EventKind
    tool: str | None
    tokens: int
    shown: list[ToldFact]
    changed: list[ToldFact]


class ActivityTotal(Struct, frozen=True, kw_only=True):
    """The events of one kind in a session, the different facts in them, and their tokens."""

    events: int
    facts: int
    tokens: int


class AgentSession(Struct, frozen=True, kw_only=True):
    """One conversation of an agent. `tokens` is all that Cortex added to its context.

    `prompts` includes the notes after edits, `briefing` the map of the code. The tokens of `changes` are those of the
    facts that were stored or changed.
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


class ClientActivity(Struct, frozen=True, kw_only=True):
    """A client that is installed or has used the memory. `keeps_sessions` is false if --no-keep applies to it."""

    name: str
    installed: bool
    last_used_at: str | None
    keeps_sessions: bool = True


class Activity(Struct, frozen=True, kw_only=True):
    """Recent agent sessions and clients, the last active first. `more` is true if there are earlier sessions.

    If the client that was asked for has no session, `other_clients` names those that have one.
    """

    sessions: list[AgentSession]
    clients: list[ClientActivity]
    more: bool = False
    other_clients: list[str] = []


class ListActivity(Request[Activity], frozen=True, kw_only=True):
    """List recent agent sessions."""

    session: Annotated[str, Meta(description="One session in full: its id, or `last`.", max_length=64)] | None = None
    client: Annotated[str, Meta(description="Only the sessions of this client or agent.", max_length=200)] | None = None
    limit: Annotated[int, Meta(description="How many sessions.", ge=1, le=SESSIONS_MAX)] = SESSIONS_DEFAULT
    full: Annotated[bool, Meta(description="Every session in full.")] = False


class ToldRevision(Struct, frozen=True, kw_only=True):
    """A revision by its number and `recorded_at`. With the number 0, it is the one that was current `at` that time."""

    id: Annotated[str, Meta(max_length=36)]
    revision: Annotated[int, Meta(ge=0)] = 0
    recorded_at: Annotated[str, Meta(max_length=40)] = ""
    at: Annotated[str, Meta(max_length=40)] = ""


class ToldFacts(Struct, frozen=True, kw_only=True):
    """A fact for each revision that was asked for; null if it is forgotten, unknown or out of reach."""

    facts: list[ToldFact | None]


class LookUpToldFacts(Request[ToldFacts], frozen=True, kw_only=True):
    """Look up the revisions that an activity record names."""

    revisions: Annotated[list[ToldRevision], Meta(description="The revisions, by full id.", max_length=LOOKUPS_MAX)]
