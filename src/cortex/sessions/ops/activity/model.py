"""The requests and responses of the activity operations."""

from typing import Annotated, Literal

from msgspec import Meta, Struct, structs

from cortex.base.result import Doubts, Result
from cortex.errors import Invalid
from cortex.memory.model import Fact
from cortex.ops.operation import Instant, Request
from cortex.sessions.activity.events import EventKind

SESSIONS_DEFAULT = 20
SESSIONS_MAX = 100
# A longer session lists only its briefing and its latest events. The totals still count every event.
EVENTS_MAX = 500
LOOKUPS_MAX = 1_000
SPANS_MAX = 200
# The number of deliveries of a fact, or of unused facts, that are listed.
ROWS_MAX = 1_000

_Offset = Annotated[int, Meta(ge=0)]
FactState = Literal["current", "revised", "replaced", "expired", "retracted", "false", "unknown"]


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
    caveats: Doubts = []


class ActivityEvent(Result, frozen=True, kw_only=True):
    """One reply from a hook or tool, or one save by a hook. `tokens` is the size of the reply.

    `are_pointers` is true if the reply only pointed to the `shown` facts.
    """

    at: str
    kind: EventKind
    tool: str | None
    tokens: int
    shown: list[ToldFact]
    changed: list[ToldFact]
    are_pointers: bool = False


class ActivityTotal(Result, frozen=True, kw_only=True):
    """The number of events, distinct facts and tokens for one kind of event in a session.

    `pointers` is the number of those facts that the agent got a pointer to.
    """

    events: int
    facts: int
    tokens: int
    pointers: int = 0


class AgentSession(Result, frozen=True, kw_only=True):
    """One conversation of an agent. `tokens` is the total that Cortex added to its context.

    `prompts` includes the notes shown after edits, and `briefing` includes the code map. `changes` counts the tokens of
    the facts that were stored or changed. `title` names its task, and is empty if that is unknown.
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
    title: str = ""


class ClientActivity(Result, frozen=True, kw_only=True):
    """A client that is installed or has used Cortex. `keeps_sessions` is false if --no-keep applies to it."""

    name: str
    installed: bool
    last_used_at: str | None
    keeps_sessions: bool = True


class FactDelivery(Result, frozen=True, kw_only=True):
    """The first time that a revision reached an agent's session in one way. `state` is the revision's present state.

    `person` names the sign-in or API key, and is empty for the agents of the machine that has the record. The client
    chose `agent` and `session`. `is_shown` is false if the server sent the fact, but the client may have left it out.
    """

    at: str
    revision: int
    state: FactState
    person: str
    is_own: bool
    agent: str
    session: str | None
    kind: EventKind
    tool: str | None
    is_shown: bool


class FactReach(Result, frozen=True, kw_only=True):
    """The deliveries of `fact`, latest first, or else the `unused` facts of the project.

    `only_own` is true if only the caller's agents count. `gaps` are the reasons why deliveries may be missing.
    """

    fact: str | None
    deliveries: list[FactDelivery]
    unused: list[Fact]
    recorded_since: str | None
    only_own: bool
    gaps: list[str]

    def to_activity(self) -> Activity:
        """Sort the rows, and apply their limit."""
        deliveries = sorted(self.deliveries, key=lambda delivery: delivery.at, reverse=True)
        reach = structs.replace(self, deliveries=deliveries[:ROWS_MAX], unused=self.unused[:ROWS_MAX])
        more = len(deliveries) + len(self.unused) > ROWS_MAX
        return Activity(sessions=[], clients=[], more=more, reach=reach, ok=not self.gaps)


class Activity(Result, frozen=True, kw_only=True):
    """Recent agent sessions and clients, most recent first. `more` is true if there are earlier sessions.

    If the requested client has no sessions, `other_clients` names the clients that do. A request with `fact` or
    `unused` gets `reach` instead of sessions, and `ok` is false if that has gaps.
    """

    sessions: list[AgentSession]
    clients: list[ClientActivity]
    more: bool = False
    other_clients: list[str] = []
    reach: FactReach | None = None
    ok: bool = True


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
    fact: Annotated[str, Meta(description="List who received this fact.", min_length=1, max_length=64)] | None = None
    unused: Annotated[bool, Meta(description="List the project's current facts that nobody received.")] = False
    since: Annotated[Instant, Meta(description="The start of the period for those two, such as 7d (ago).")] | None = (
        None
    )

    def check(self) -> None:
        if sum(map(bool, (self.fact, self.unused, self.session or self.client or self.full))) > 1:
            raise Invalid("`fact`, `unused` and the options for sessions cannot be combined", "pass only one of them")
        if self.since is not None and not (self.fact or self.unused):
            raise Invalid("`since` does not apply to sessions", "also pass `fact` or `unused`")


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
