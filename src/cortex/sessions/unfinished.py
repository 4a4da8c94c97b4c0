"""Finds the unfinished sessions of a project, announces them, and chooses the one to continue."""

import os
import time
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

from cortex.base import times, token_count
from cortex.base.quoting import format_label, quote
from cortex.errors import Unavailable
from cortex.memory.prompts import terms
from cortex.memory.recall.fact_lines import format_age
from cortex.sessions import tasks
from cortex.sessions.activity.events import name_hook_session
from cortex.sessions.kept import recent_sessions
from cortex.sessions.kept.recent_sessions import RecentSession
from cortex.sessions.transcripts.endings import SessionEnding, may_have_rewound, read_ending
from cortex.sessions.transcripts.files import locate_transcript
from cortex.sessions.transcripts.model import ParsedSession, parse_seconds
from cortex.settings import Settings
from cortex.settings.project_detection import find_worktree, read_branch

# A session whose transcript grew this recently may still be running. Nothing tells it from one that was just killed.
RUNNING_SECONDS = 120
LISTED_MAX = 5
_NAME_CHARS = 60

# A hand-over reads the transcripts of this many earlier sessions of the same work: the first and the latest ones.
CONTINUED_MAX = 3
_PAUSE_SECONDS = 86_400


class SessionState(NamedTuple):
    """A recent session as seen from the caller's worktree. `active_at` is when its transcript last grew."""

    entry: RecentSession
    # A session that only continues another has that one's title.
    title: str
    ending: SessionEnding
    active_at: float
    is_in_worktree: bool
    is_on_branch: bool

    @property
    def short_id(self) -> str:
        return name_hook_session(self.entry.session, self.entry.host, self.entry.project)

    @property
    def is_cut_off(self) -> bool:
        return is_cut_off(self.entry, self.ending)

    @property
    def is_unfinished(self) -> bool:
        return self.is_cut_off or self.entry.has_steps_left

    @property
    def is_offered(self) -> bool:
        return self.is_unfinished and not self.entry.is_superseded

    @property
    def may_be_running(self) -> bool:
        has_stopped = not _is_in_turn(self.entry, self.ending) or self.ending.kind in (
            "answer",
            "error",
            "interruption",
        )
        if self.entry.has_running_subagents:
            has_stopped = self.entry.phase == "ended"
        return not has_stopped and time.time() - self.active_at < RUNNING_SECONDS

    def describe(self) -> str:
        """Return the client, the place and the time, as in `Codex, this worktree, branch main, 5m ago`."""
        place = "this worktree" if self.is_in_worktree else f"worktree {quote(self.entry.worktree)}"
        branch = [f"branch {format_label(self.entry.branch, _NAME_CHARS)}"] if self.entry.branch else []
        age = format_age(times.to_stored(datetime.fromtimestamp(self.active_at, UTC)), datetime.now(UTC))
        running = ["may still be running"] if self.may_be_running else []
        return ", ".join([self.entry.client, place, *branch, f"{age} ago", *running])


def is_cut_off(entry: RecentSession, ending: SessionEnding) -> bool:
    """Check whether a session stopped in the middle of a turn. Some clients end a turn that failed like any other."""
    if (
        ending.kind == "error"
        or entry.has_running_subagents
        or (_is_in_turn(entry, ending) and ending.kind != "answer")
    ):
        return True
    return entry.phase == "ended" and ending.kind not in ("answer", "text", "long")


def is_end_forgotten(session: ParsedSession) -> bool:
    return bool(session.turns) and session.turns[-1].withheld == "forgotten"


def _is_in_turn(entry: RecentSession, ending: SessionEnding) -> bool:
    """Check whether a turn began after the last one ended. The turns of a goal begin without a prompt."""
    has_resumed = ending.kind == "work" and 0 < entry.answered_at < parse_seconds(ending.time)
    return entry.phase == "prompted" or (entry.phase == "answered" and has_resumed)


def list_rewound(settings: Settings) -> list[RecentSession]:
    """Return the sessions that were rewound in a turn that has not ended. No hook has had a chance to save them."""
    return [
        entry
        for entry in recent_sessions.read_sessions(settings.home)
        if entry.uses_memory(settings)
        and (entry.has_new_file or may_have_rewound(Path(entry.transcript), entry.unchecked_offsets))
    ]


def list_states(settings: Settings, project: str, folder: Path | None) -> list[SessionState]:
    """Return a project's recent sessions: those on offer first, then those of the same worktree and branch."""
    entries = [
        entry
        for entry in recent_sessions.read_sessions(settings.home)
        if entry.project == project and entry.uses_memory(settings) and not (entry.is_withdrawn or entry.is_idle)
    ]
    worktree = find_worktree(folder) if folder and entries else None
    branch = read_branch(worktree) if worktree else ""
    titles = {entry.session: entry.title for entry in entries}
    states = []
    for entry in entries:
        try:
            active_at, ending = _catch_up(settings, entry)
        except OSError:  # the transcript or the worktree was deleted
            continue
        is_on_branch = bool(branch) and entry.branch == branch
        title = entry.title or next(filter(None, map(titles.get, reversed(entry.continues))), "")
        states.append(SessionState(entry, title, ending, active_at, entry.worktree == str(worktree), is_on_branch))
    return sorted(states, key=_rank_state, reverse=True)


def _catch_up(settings: Settings, entry: RecentSession) -> tuple[float, SessionEnding]:
    """Add to an entry what happened after its last hook. Return when it was active, and how it ended."""
    path = locate_transcript(Path(entry.transcript)) or Path(entry.transcript)
    active_at = path.stat().st_mtime
    ending = read_ending(path)
    if str(path) != entry.transcript and ending.folder:  # it entered or left a worktree
        worktree = find_worktree(Path(ending.folder))
        entry.folder = ending.folder
        entry.worktree = str(worktree)
        entry.branch = read_branch(worktree)
    entry.transcript = str(path)
    os.stat(entry.worktree)  # noqa: PTH116
    later_prompts = [offset for offset in entry.unchecked_offsets if offset > entry.title_offset]
    is_title_stale = may_have_rewound(path, later_prompts) if entry.title else entry.has_new_file
    needs_title = (is_title_stale or entry.is_title_stale) and not entry.has_secret
    if needs_title or (entry.is_title_stale and is_cut_off(entry, ending)):
        from cortex.sessions import opening, screen  # only a rewind or a `forget` makes it necessary to read it all

        session = opening.open_recent(settings, entry)
        entry.title = screen.read_title(session) if needs_title else ""
        if is_end_forgotten(session):  # the task before it was not cut off
            ending = SessionEnding("answer")
    return active_at, ending


def _rank_state(state: SessionState) -> tuple[bool, bool, bool, float]:
    return state.is_offered, state.is_in_worktree, state.is_on_branch, state.active_at


def drop_continued(states: list[SessionState]) -> list[SessionState]:
    """Drop each session that another one took over, unless that one ended without changing anything."""

    def is_continued(state: SessionState) -> bool:
        return any(
            state.entry.session in other.entry.continues
            and other.entry.prompted_at > state.entry.prompted_at
            and (other.is_unfinished or state.entry.is_superseded)
            for other in states
        )

    return [state for state in states if not is_continued(state)]


def list_unfinished(states: list[SessionState], max_tokens: int, *, label: str = "Unfinished") -> list[str]:
    """Return the lines that list these sessions if they are unfinished. The first one is not limited."""
    listed = [state for state in states if state.is_unfinished]
    if not listed:
        return []
    lines = [f"{label} sessions: {len(listed)}. Recall `continue ID` for one of them."]
    for state in listed[:LISTED_MAX]:
        title = f" {quote(state.title, _NAME_CHARS)}" if state.title else ""
        line = f"- {state.short_id}{title} ({state.describe()})"
        if token_count.count("\n".join([*lines, line])) <= max_tokens:
            lines.append(line)
    return lines


def announce_work(states: list[SessionState]) -> str | None:
    """Return the line about the best session on offer, if there is one."""
    offered = [state for state in drop_continued(states) if state.is_offered]
    if not offered:
        return None
    best = offered[0]
    title = f"{quote(best.title)} " if best.title else ""
    others = f", and {len(offered) - 1} more" if len(offered) > 1 else ""
    return (
        f"Unfinished work: {title}({best.describe()}){others}."
        " If the user wants to go on with it, ask cortex_recall or `cortex recall` for `continue`."
    )


def choose_session(text: str, states: list[SessionState]) -> SessionState | None:
    """Return the session that a request to continue names by its id, title or client, or else the best one.

    "Finish the README" is a new task, unless a session is about that. A finished session is chosen only by its id, or
    if nothing is unfinished and the request names no subject.
    """
    request = tasks.find_continuation(text)
    if request is None or not states:
        return None
    rest = text[: request.start()] + " " + text[request.end() :]
    if named := [state for state in states if state.short_id in rest.lower()]:
        return named[0]
    states = drop_continued(states)

    def count_shared_words(state: SessionState) -> int:
        names = [state.title, state.entry.host, state.entry.branch]
        return len(terms.list_shared_words(rest, " ".join(names)))

    best = max((state for state in states if state.is_unfinished), key=count_shared_words, default=None)
    if best is not None and count_shared_words(best):
        return best
    if request.lastgroup is None:
        return None
    has_subject = bool(terms.extract_request(rest.strip(" ?")))
    if states[0].is_offered:
        return None if has_subject and request.lastgroup == "object" else states[0]
    if has_subject:
        return None
    # A small fix in between does not end the work that was cut off on the same day.
    paused = (state for state in states if state.is_unfinished and time.time() - state.active_at < _PAUSE_SECONDS)
    return states[0] if request.lastgroup == "question" else next(paused, states[0])


def record_takeover(home: Path, session_id: str, chosen: SessionState) -> None:
    """Note that a session continues another, so that its own hand-over includes that one's task."""
    chain = [*chosen.entry.continues, chosen.entry.session]
    if len(chain) > CONTINUED_MAX:
        del chain[1]
    # Without this note, both sessions stay on offer. A client's sandbox may forbid the write.
    with suppress(OSError, Unavailable), recent_sessions.change_sessions(home) as sessions:
        if entry := recent_sessions.find_session(sessions, session_id):
            entry.continues = [earlier for earlier in chain if earlier != session_id]
