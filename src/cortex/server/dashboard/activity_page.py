"""Pages for recent agent sessions, and for the story of each one."""

from msgspec import structs
from starlette.responses import Response

from cortex.errors import NotFound
from cortex.memory import kept_sessions
from cortex.memory.activity.record import KEEP_DAYS
from cortex.memory.model import Fact
from cortex.ops.activity import labels
from cortex.ops.activity.model import SESSIONS_DEFAULT, SESSIONS_MAX, AgentSession, ListActivity, ToldFact
from cortex.ops.facts.read import ShowFact
from cortex.server.dashboard import fact_display, rendering, session_story
from cortex.server.dashboard.request import PageRequest
from cortex.server.dashboard.search_page import parse_time


async def show_all(request: PageRequest) -> Response:
    client = request.get_query_value("client")
    start = request.get_query_value("since")
    since = parse_time(start) if start else ""
    limit = SESSIONS_MAX if request.get_query_value("more") or request.project or since else SESSIONS_DEFAULT
    activity = await request.call(ListActivity(client=client, limit=limit, full=True))
    sessions = [
        session
        for session in activity.sessions
        if request.project in (None, session.project) and session.last_at >= since
    ]
    titles = {
        session.id: fact_display.read_session_title(request, session_story.find_saved_episode(session))
        for session in sessions
    }
    return rendering.render_page(
        "activity.html",
        request=request,
        activity=activity,
        sessions=sessions,
        since=since,
        titles=titles,
        client=client,
        days=KEEP_DAYS,
    )


async def show(request: PageRequest) -> Response:
    (session,) = (await request.call(ListActivity(session=request.path["id"]))).sessions
    story = session_story.build_story(_hide_prompts(request, session), await _read_episode(request, session))
    return rendering.render_page("activity_session.html", request=request, session=session, story=story, labels=labels)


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
