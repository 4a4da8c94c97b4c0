"""Pages for recent agent sessions, and for the story of each one."""

import asyncio
from contextlib import suppress
from typing import NamedTuple

from msgspec import structs
from starlette.responses import Response

from cortex.base.letter_case import fold_case
from cortex.errors import NotFound
from cortex.memory.model import Fact
from cortex.memory.ops.facts.browse import BrowseFacts, browse_facts
from cortex.memory.ops.facts.read import ShowFact
from cortex.server.dashboard import fact_display, rendering, session_story
from cortex.server.dashboard.request import PageRequest
from cortex.server.dashboard.search_page import parse_time
from cortex.sessions import unfinished
from cortex.sessions.activity.record import KEEP_DAYS
from cortex.sessions.episodes.model import EpisodeOutcome, read_episode
from cortex.sessions.kept import kept_sessions
from cortex.sessions.ops.activity import kept_turns, labels, usage
from cortex.sessions.ops.activity.model import SESSIONS_DEFAULT, SESSIONS_MAX, AgentSession, ListActivity, ToldFact
from cortex.sessions.ops.activity.sessions import find_saved_episode
from cortex.sessions.ops.activity.usage import ListedSessions, ReadSessions


class SessionRow(NamedTuple):
    """A session in the list. `text` is its episode, without the prompts that the viewer may not see."""

    session: AgentSession
    title: str
    text: str
    outcome: EpisodeOutcome

    @property
    def unfinished(self) -> str:
        return kept_sessions.read_unfinished(self.text)


async def show_all(request: PageRequest) -> Response:
    client = request.get_query_value("client")
    start = request.get_query_value("since")
    since = parse_time(start) if start else ""
    words = request.get_query_value("q") or ""
    limit = SESSIONS_MAX if request.get_query_value("more") or request.project or since or words else SESSIONS_DEFAULT
    listed = await list_sessions(request, ListActivity(client=client, limit=limit, full=True))
    sessions = [
        session_story.discount_episode(session)
        for session in listed.activity.sessions
        if request.project in (None, session.project) and session.last_at >= since
    ]
    rows = [row for row in await _read_rows(request, sessions) if _has_words(row, listed, words)]
    cut_off = await _find_cut_off(request, sessions)
    cut_off.update(row.session.id for row in rows if row.unfinished == kept_sessions.CUT_OFF)
    return rendering.render_page(
        "activity.html",
        request=request,
        activity=listed.activity,
        listed=listed,
        rows=rows,
        since=since,
        words=words,
        cut_off=cut_off,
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
        is_cut_off=story.unfinished == kept_sessions.CUT_OFF or session.id in await _find_cut_off(request, [session]),
        find_full_answer=session_story.find_full_answer,
        labels=labels,
    )


async def list_sessions(request: PageRequest, query: ListActivity) -> ListedSessions:
    if request.connection is not None:
        return ListedSessions(await request.call(query))
    listed: ListedSessions = await request.call_listing(
        usage.read_sessions, ReadSessions(all_projects=True, query=query)
    )
    return listed


async def _read_rows(request: PageRequest, sessions: list[AgentSession]) -> list[SessionRow]:
    """Join sessions with their episodes. Those on a server would take one request each, so their excerpts are used."""
    excerpts = [find_saved_episode(session.events) for session in sessions]
    ids = [excerpt.id for excerpt in excerpts if excerpt]
    episodes: dict[str, Fact] = {}
    if ids and request.connection is None:
        query = BrowseFacts(all_projects=True, every=True, use="received", received=ids, limit=len(ids))
        episodes = {fact.id: fact for fact in (await request.call_listing(browse_facts, query)).facts}
    rows = []
    for session, excerpt in zip(sessions, excerpts, strict=True):
        title = session.title if request.is_local else fact_display.read_session_title(request, excerpt)
        text = fact_display.read_told_text(request, excerpt) if excerpt else ""
        outcome: EpisodeOutcome = "unknown"
        if excerpt and (episode := episodes.get(excerpt.id)):
            text = fact_display.hide_prompts(request, episode).content
            outcome = read_episode(episode).outcome
        rows.append(SessionRow(session, title, text, outcome))
    return rows


def _has_words(row: SessionRow, listed: ListedSessions, words: str) -> bool:
    names = (row.session.id, row.session.client, row.session.project, listed.people.get(row.session.id, ""))
    text = fold_case(" ".join([*names, row.title, row.text]))
    return all(word in text for word in fold_case(words).split())


async def _find_cut_off(request: PageRequest, sessions: list[AgentSession]) -> set[str]:
    """Return the recent sessions of this machine that stopped in a turn. Their episodes may not say so, or exist."""

    def find() -> set[str]:
        states = []
        for project in {session.project for session in sessions}:
            states += unfinished.list_states(request.context.settings, project, None)
        return {state.short_id for state in states if state.is_cut_off and not state.may_be_running}

    if request.is_local:
        with suppress(OSError):  # The episodes still say how most sessions ended.
            return await asyncio.to_thread(find)
    return set()


async def _read_episode(request: PageRequest, session: AgentSession) -> list[Fact]:
    """Read the revisions of the session's episode."""
    saved = find_saved_episode(session.events)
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
