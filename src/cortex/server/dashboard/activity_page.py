"""Pages for recent agent sessions, and for the story of each one."""

from msgspec import structs
from starlette.responses import Response

from cortex.errors import NotFound
from cortex.memory.activity.record import KEEP_DAYS
from cortex.memory.episodes.model import EpisodeOutcome, read_episode
from cortex.memory.model import Fact
from cortex.memory.sessions import kept_sessions
from cortex.ops.activity import kept_turns, labels, usage
from cortex.ops.activity.model import SESSIONS_DEFAULT, SESSIONS_MAX, AgentSession, ListActivity, ToldFact
from cortex.ops.activity.usage import ListedSessions, ReadSessions
from cortex.ops.facts.browse import BrowseFacts, browse_facts
from cortex.ops.facts.read import ShowFact
from cortex.server.dashboard import fact_display, rendering, session_story
from cortex.server.dashboard.request import PageRequest
from cortex.server.dashboard.search_page import parse_time


async def show_all(request: PageRequest) -> Response:
    client = request.get_query_value("client")
    start = request.get_query_value("since")
    since = parse_time(start) if start else ""
    limit = SESSIONS_MAX if request.get_query_value("more") or request.project or since else SESSIONS_DEFAULT
    listed = await list_sessions(request, ListActivity(client=client, limit=limit, full=True))
    sessions = [
        session_story.discount_episode(session)
        for session in listed.activity.sessions
        if request.project in (None, session.project) and session.last_at >= since
    ]
    episodes = {session.id: saved for session in sessions if (saved := session_story.find_saved_episode(session))}
    return rendering.render_page(
        "activity.html",
        request=request,
        activity=listed.activity,
        listed=listed,
        sessions=sessions,
        since=since,
        titles={name: fact_display.read_session_title(request, saved) for name, saved in episodes.items()},
        outcomes=await _read_outcomes(request, episodes),
        client=client,
        days=KEEP_DAYS,
    )


async def show(request: PageRequest) -> Response:
    listed = await list_sessions(request, ListActivity(session=request.path["id"]))
    (session,) = listed.activity.sessions
    story = session_story.build_story(_hide_prompts(request, session), await _read_episode(request, session))
    return rendering.render_page(
        "activity_session.html",
        request=request,
        session=session_story.discount_episode(session),
        person=listed.people.get(session.id),
        is_remote=session.id in listed.remote,
        story=story,
        conversation=await kept_turns.read_first_page(request.context, session),
        labels=labels,
    )


async def list_sessions(request: PageRequest, query: ListActivity) -> ListedSessions:
    if request.connection is not None:
        return ListedSessions(await request.call(query))
    listed: ListedSessions = await request.call_listing(
        usage.read_sessions, ReadSessions(all_projects=True, query=query)
    )
    return listed


async def _read_outcomes(request: PageRequest, episodes: dict[str, ToldFact]) -> dict[str, EpisodeOutcome]:
    """Map sessions to the outcomes of their episodes. Those on a server would take one request each."""
    if not episodes or request.connection is not None:
        return {}
    ids = [saved.id for saved in episodes.values()]
    query = BrowseFacts(all_projects=True, every=True, use="received", received=ids, limit=len(ids))
    outcomes = {fact.id: read_episode(fact).outcome for fact in (await request.call_listing(browse_facts, query)).facts}
    return {name: outcomes[saved.id] for name, saved in episodes.items() if saved.id in outcomes}


async def _read_episode(request: PageRequest, session: AgentSession) -> list[Fact]:
    """Read the revisions of the session's episode."""
    saved = session_story.find_saved_episode(session)
    if saved is None:
        return []
    try:
        episode = await request.call(ShowFact(id=saved.id, history=True))
    except NotFound:  # another process has just forgotten it
        return []
    return fact_display.hide_all_prompts(request, episode.revisions)


def _hide_prompts(request: PageRequest, session: AgentSession) -> AgentSession:
    """Hide the prompts in the earlier sessions that this one was told about or changed."""

    def hide(fact: ToldFact) -> ToldFact:
        if request.is_local or fact.type != kept_sessions.TYPE:
            return fact
        # An excerpt may have a title without the line that identifies it as one.
        return structs.replace(fact, content="A record of an earlier task")

    events = [
        structs.replace(event, shown=list(map(hide, event.shown)), changed=list(map(hide, event.changed)))
        for event in session.events
    ]
    return structs.replace(session, events=events)
