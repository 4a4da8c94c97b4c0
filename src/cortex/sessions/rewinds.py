"""Links a session's facts to its turns, and hides or shows both as its transcript is rewound or grows again."""

from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from typing import NamedTuple

import apsw

from cortex.db.connect import Tx, connect_reader
from cortex.errors import CortexError
from cortex.ledger.mark_entries import REWOUND
from cortex.sessions import identity
from cortex.sessions.kept import hidden_turns, kept_sessions, turn_links
from cortex.sessions.kept.hidden_turns import MarkChange
from cortex.sessions.kept.recent_sessions import DELETES_UNDONE_TURNS, RecentSession
from cortex.sessions.kept.turn_links import SourceTurn, TurnLink
from cortex.sessions.opening import OpenedSession, open_recent
from cortex.sessions.transcripts import cues
from cortex.sessions.transcripts.model import AgentAnswer, TranscriptTurn, iter_steps
from cortex.sessions.transcripts.outcomes import extract_prose
from cortex.settings import Settings


class SessionOutline(NamedTuple):
    """A session's turns, with only the texts that may state a rule or a lesson."""

    session_id: str
    sources: list[SourceTurn]
    # Whether each turn is rewound, by its id.
    rewound: dict[str, bool]
    # True if a turn that the transcript lacks was rewound too.
    lacks_rewound: bool
    parents: set[str]
    began: str


def outline_session(session: OpenedSession, client: str) -> SessionOutline:
    parts: dict[str, list[TranscriptTurn]] = defaultdict(list)
    if not (session.is_reported or session.is_truncated):  # their ids or their rewinds are unknown
        for turn in session.turns:
            parts[turn.id].append(turn.original or turn)
    parts.pop("", None)
    rewound = {
        turn_id: all(turn.is_undone for turn in own if turn.prompt and identity.begins_turn(turn.prompt))
        for turn_id, own in parts.items()
    }
    sources = [source for turn_id, own in parts.items() if (source := _outline_turn(turn_id, own)).at]
    is_intact = bool(sources) and not (session.damaged_lines or session.has_oversized_lines)
    lacks_rewound = is_intact and client in DELETES_UNDONE_TURNS
    starts = [identity.read_time(session.began), *(source.at for source in sources)]
    began = min(filter(None, starts), default="")
    return SessionOutline(session.id, sources, rewound, lacks_rewound, session.parents, began)


def _outline_turn(turn_id: str, parts: list[TranscriptTurn]) -> SourceTurn:
    prompts = [turn.prompt for turn in parts if turn.prompt]
    answers = [step for step in iter_steps(parts) if isinstance(step, AgentAnswer)]
    return SourceTurn(
        id=turn_id,
        at=identity.read_time(prompts[0].time) if prompts else "",
        prompt="\n".join(prompt.text for prompt in prompts if cues.may_hint_at_rule(prompt.text)),
        answer="\n".join(extract_prose(answer.text) for answer in answers if cues.may_hold_lesson(answer.text)),
    )


def plan_changes(
    tx: Tx, project: str, outline: SessionOutline, lesson_ids: Sequence[str] = ()
) -> tuple[list[TurnLink], list[MarkChange]]:
    """Return the missing links and marks. A fork can keep a turn of its source visible, but cannot hide it."""
    session_id = outline.session_id
    links = turn_links.find_links(
        tx, session_id, outline.sources, lesson_ids, began=outline.began, lacks_rewound=outline.lacks_rewound
    )
    if outline.lacks_rewound or any(outline.rewound.values()):  # a message needs a link only to be hidden
        messages = turn_links.find_message_links(tx, session_id)
        links += [link for link in messages if outline.rewound.get(link.turn_id, outline.lacks_rewound)]
    rewound = {
        turn_id: outline.rewound.get(turn_id, True)
        for turn_id in [*_list_own_turns(tx, session_id), *(link.turn_id for link in links)]
        if turn_id in outline.rewound or outline.lacks_rewound
    }
    of_parents = {turn_id for parent in outline.parents for turn_id in _list_own_turns(tx, parent)}
    inherited = {turn_id: is_rewound for turn_id, is_rewound in outline.rewound.items() if turn_id in of_parents}
    rewound, changes = hidden_turns.plan_forks(tx, project, rewound, inherited)
    return links, changes + hidden_turns.plan_changes(tx, project, rewound, links)


def _list_own_turns(tx: Tx, session_id: str) -> list[str]:
    return [*turn_links.list_kept_ids(tx, session_id), *turn_links.list_linked_turns(tx, session_id)]


def make_stale_check(settings: Settings, entries: Sequence[RecentSession]) -> Callable[[str, str | None], bool]:
    """Return a check, by id and fact key, for the facts that the next save of these sessions will hide or revise."""
    keys = {kept_sessions.make_session_key(entry.session) for entry in entries}
    hidden: set[str] = set()
    for entry in entries:
        with suppress(OSError, apsw.Error, CortexError):  # the save reports it
            outline = outline_session(open_recent(settings, entry), entry.host)
            with closing(connect_reader(settings.private_db, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
                _, changes = plan_changes(tx, entry.project, outline)
            hidden.update(change.id for change in changes if change.mark == REWOUND and change.value)
    return lambda fact_id, key: fact_id in hidden or key in keys
