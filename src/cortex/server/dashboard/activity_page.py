"""Pages for recent agent sessions, and for the story of each one."""

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple

from msgspec import structs
from starlette.responses import Response

from cortex.base.letter_case import fold_case
from cortex.errors import NotFound
from cortex.memory.model import Fact
from cortex.memory.ops.facts.browse import BrowseFacts, browse_facts
from cortex.memory.ops.facts.read import ShowFact
from cortex.server.dashboard import rendering
from cortex.server.dashboard.request import PageRequest
from cortex.server.dashboard.search_page import parse_time
from cortex.sessions import unfinished
from cortex.sessions.activity.record import KEEP_DAYS
from cortex.sessions.episodes import changes, model
from cortex.sessions.episodes.evidence import list_stems
from cortex.sessions.episodes.model import Episode, EpisodeOutcome, read_episode
from cortex.sessions.kept import kept_sessions, session_turns
from cortex.sessions.kept.conversations import ShownTurn
from cortex.sessions.kept.session_turns import SavedTurn
from cortex.sessions.ops.activity import kept_turns, labels, usage
from cortex.sessions.ops.activity.model import (
    SESSIONS_DEFAULT,
    SESSIONS_MAX,
    ActivityEvent,
    AgentSession,
    ListActivity,
    ToldFact,
)
from cortex.sessions.ops.activity.sessions import find_saved_episode, saves_episode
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
        _discount_episode(session)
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
    story = _build_story(_hide_prompts(request, session), await _read_episode(request, session))
    return rendering.render_page(
        "activity_session.html",
        request=request,
        session=_discount_episode(session),
        person=listed.people.get(session.id),
        is_remote=session.id in listed.remote,
        story=story,
        conversation=await kept_turns.read_first_page(request.context, session),
        is_cut_off=story.unfinished == kept_sessions.CUT_OFF or session.id in await _find_cut_off(request, [session]),
        find_full_answer=_find_full_answer,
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
        title = session.title if request.is_local else rendering.read_session_title(request, excerpt)
        text = rendering.read_told_text(request, excerpt) if excerpt else ""
        outcome: EpisodeOutcome = "unknown"
        if excerpt and (episode := episodes.get(excerpt.id)):
            text = rendering.hide_prompts(request, episode).content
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
    return rendering.hide_all_prompts(request, episode.revisions)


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


# An agent session as a story. It joins the recorded events with the turns of the episode that a hook saved.


@dataclass
class Chapter:
    """A prompt and the events that followed it. `turn` is None if the episode does not hold the prompt.

    If `is_guessed`, the time of a turn is unknown, and the events were assigned by their words.
    """

    turn: SavedTurn | None = None
    is_guessed: bool = False
    events: list[ActivityEvent] = field(default_factory=list)
    files: list[str] = field(default_factory=list)


@dataclass
class SessionStory:
    """A session's parts in order. `other_prompts` are those that the episode holds without their turns."""

    opening: list[ActivityEvent]
    chapters: list[Chapter]
    episode: Episode | None = None
    reasons: list[tuple[str, str]] = field(default_factory=list)
    other_prompts: list[str] = field(default_factory=list)
    files: list[str] = field(default_factory=list)
    commits: dict[str, str] = field(default_factory=dict)
    unfinished: str = ""


def _discount_episode(session: AgentSession) -> AgentSession:
    """Leave the session's own episode out of its total of changes, since the story does not list it as one."""
    saved = {fact.id: fact.tokens for event in session.events if saves_episode(event) for fact in event.changed}
    total = session.changes
    rest = structs.replace(total, facts=total.facts - len(saved), tokens=total.tokens - sum(saved.values()))
    return structs.replace(session, changes=rest)


def _build_story(session: AgentSession, revisions: list[Fact]) -> SessionStory:
    """Build the story from the revisions of the session's episode, oldest first. There may be none."""
    events = [event for event in session.events if not saves_episode(event)]
    start = next((place for place, event in enumerate(events) if event.kind not in {"briefing", "map"}), len(events))
    opening = events[:start]
    if not revisions:
        return SessionStory(opening, _split_at_prompts(events[start:]))
    fact = revisions[-1]
    turns = _list_turns(fact)
    written = changes.read_turn_changes(fact)
    episode = model.read_titled_episode(fact)
    asked = (fact.meta or {}).get(session_turns.ASKED_KEY)
    prompts = [str(prompt) for prompt in asked] if isinstance(asked, list) else []
    told = tuple(turn.prompt.removesuffix("…") for turn in turns if turn.prompt)
    labels = (kept_sessions.PROBLEM, kept_sessions.PLAN, kept_sessions.CAUSE)
    files = [path for change in written for path in change.files] or model.parse_session(fact.content).units
    return SessionStory(
        opening,
        _build_chapters(events[start:], turns, revisions),
        episode,
        reasons=[(label, text) for label in labels for text in kept_sessions.read_quotes(fact.content, label)],
        other_prompts=[prompt for prompt in prompts if not prompt.startswith(told)],
        files=list(dict.fromkeys(files)),
        commits=model.read_commits(fact.content),
        unfinished=kept_sessions.read_unfinished(fact.content),
    )


def _find_full_answer(excerpt: SavedTurn, conversation: list[ShownTurn]) -> str | None:
    """Return the kept answer that an episode's excerpt is from, if only one turn has all its words."""
    answer_words = list_stems(excerpt.answer.rpartition(" ")[0])  # The last word may be cut.
    prompt_words = list_stems(excerpt.prompt.rpartition(" ")[0])
    answers = [
        turn.answer
        for turn in conversation
        if answer_words and answer_words <= list_stems(turn.answer) and prompt_words <= list_stems(turn.prompt)
    ]
    return answers[0] if len(answers) == 1 else None


def _list_turns(fact: Fact) -> list[SavedTurn]:
    return session_turns.split_turns(fact.content, (fact.meta or {}).get(session_turns.PROMPTS_KEY))


def _find_answer_times(turns: list[SavedTurn], revisions: list[Fact]) -> dict[int, str]:
    """Map the places of turns to their times. An episode has the times of its last turn and of those that wrote."""
    places = {turn.answer: place for place, turn in enumerate(turns)}
    answered = {}
    for revision in revisions:
        for last in _list_turns(revision)[-1:]:
            if last.answer in places:
                answered[places[last.answer]] = revision.valid_from
    for change in changes.read_turn_changes(revisions[-1]):
        if change.turn is not None and change.at:
            answered[change.turn] = change.at
    return answered


def _build_chapters(events: list[ActivityEvent], turns: list[SavedTurn], revisions: list[Fact]) -> list[Chapter]:
    answered = _find_answer_times(turns, revisions)
    written = {change.turn: change.files for change in changes.read_turn_changes(revisions[-1])}
    chapters = []
    waiting: list[int] = []
    for place in range(len(turns)):
        waiting.append(place)
        if place not in answered:
            continue
        # A hook saves the lessons of a turn after its answer.
        later = (index for index, event in enumerate(events) if event.at > answered[place] and event.kind != "capture")
        end = next(later, len(events))
        saved = [Chapter(turn=turns[one], files=written.get(one, [])) for one in waiting]
        chapters += _assign_events(saved, events[:end])
        events = events[end:]
        waiting = []
    untimed = [Chapter(turn=turns[one], files=written.get(one, [])) for one in waiting]
    return chapters + _assign_events(untimed, events)


def _assign_events(saved: list[Chapter], events: list[ActivityEvent]) -> list[Chapter]:
    """Give the events of a period to its turns. A prompt to which nothing was added leaves no event."""
    parts = _split_at_prompts(events)
    extra = max(0, len(parts) - len(saved))
    events = [event for part in parts[extra:] for event in part.events]
    prompts_left = sum(event.kind == "prompt" for event in events)
    is_guessed = len(saved) > 1 and (extra > 0 or prompts_left < len(saved)) and bool(events)
    place = 0
    for event in events:
        if event.kind == "prompt":
            prompts_left -= 1
            place += bool(saved[place].events)
        # Leave a turn for each later prompt.
        shares = {one: _measure_shared_words(saved[one], event) for one in range(place, len(saved) - prompts_left)}
        place = max(shares, key=shares.__getitem__)
        saved[place].events.append(event)
    for chapter in saved:
        chapter.is_guessed = is_guessed
    return [*parts[:extra], *saved]


def _measure_shared_words(saved: Chapter, event: ActivityEvent) -> float:
    """Return the share of a turn's words that are also in the facts of an event."""
    assert saved.turn is not None, "a saved chapter has a turn"
    words = list_stems(saved.turn.prompt or saved.turn.answer)
    text = " ".join(fact.content for fact in event.changed or event.shown)
    return len(words & list_stems(text)) / max(1, len(words))


def _split_at_prompts(events: list[ActivityEvent]) -> list[Chapter]:
    chapters: list[Chapter] = []
    for event in events:
        if event.kind == "prompt" or not chapters:
            chapters.append(Chapter())
        chapters[-1].events.append(event)
    return chapters
