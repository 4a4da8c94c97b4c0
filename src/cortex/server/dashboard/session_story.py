"""An agent session as a story. It joins the recorded events with the turns of the episode that a hook saved."""

from dataclasses import dataclass, field

from msgspec import structs

from cortex.memory.model import Fact
from cortex.sessions.episodes import changes, model
from cortex.sessions.episodes.evidence import list_stems
from cortex.sessions.episodes.model import Episode
from cortex.sessions.kept import kept_sessions, session_turns
from cortex.sessions.kept.opened import ShownTurn
from cortex.sessions.kept.session_turns import SavedTurn
from cortex.sessions.ops.activity.model import ActivityEvent, AgentSession
from cortex.sessions.ops.activity.sessions import saves_episode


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


def discount_episode(session: AgentSession) -> AgentSession:
    """Leave the session's own episode out of its total of changes, since the story does not list it as one."""
    saved = {fact.id: fact.tokens for event in session.events if saves_episode(event) for fact in event.changed}
    total = session.changes
    rest = structs.replace(total, facts=total.facts - len(saved), tokens=total.tokens - sum(saved.values()))
    return structs.replace(session, changes=rest)


def build_story(session: AgentSession, revisions: list[Fact]) -> SessionStory:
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


def find_full_answer(excerpt: SavedTurn, conversation: list[ShownTurn]) -> str | None:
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
