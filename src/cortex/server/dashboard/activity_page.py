"""Pages for recent agent sessions and the facts that each one received and changed."""

from starlette.responses import Response

from cortex.memory.activity.record import KEEP_DAYS
from cortex.ops.activity import labels
from cortex.ops.activity.model import SESSIONS_DEFAULT, SESSIONS_MAX, ListActivity
from cortex.server.dashboard import rendering
from cortex.server.dashboard.request import PageRequest


async def show_all(request: PageRequest) -> Response:
    client = request.get_query_value("client")
    limit = SESSIONS_MAX if request.get_query_value("more") or request.project else SESSIONS_DEFAULT
    activity = await request.call(ListActivity(client=client, limit=limit))
    return rendering.render_page("activity.html", request=request, activity=activity, client=client, days=KEEP_DAYS)


async def show(request: PageRequest) -> Response:
    (session,) = (await request.call(ListActivity(session=request.path["id"]))).sessions
    return rendering.render_page("activity_session.html", request=request, session=session, labels=labels)
