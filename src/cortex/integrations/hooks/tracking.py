"""Keeps the list of recent sessions up to date, so that another session can take over at any moment."""

import re
import time
from pathlib import Path

from cortex.base.system import invocation
from cortex.base.system.files import measure_file
from cortex.importers.transcripts import cues
from cortex.integrations import clients
from cortex.integrations.hooks import folders, save_queue, sessions
from cortex.integrations.hooks.events import Event
from cortex.memory import recent_sessions
from cortex.memory.recent_sessions import RecentSession
from cortex.settings.project_detection import find_worktree, read_branch

# Only the beginning of a prompt can become its title.
_TITLE_SOURCE_CHARS = 4_000
# The episode's screen looks no further for secrets either.
PROMPT_CHARS_MAX = 16 << 10
# A client may write a prompt to the transcript shortly before it runs the hook.
_HOOK_DELAY_SECONDS = 10
_PLAN_BYTES = 1 << 20
_PLAN_CALL = re.compile(rb'[".](?:TodoWrite|TaskCreate|TaskUpdate|update_plan|write_todos|manage_todo_list)["(]')


def track_prompt(home: Path, event: Event, flags: dict[str, str]) -> bool:
    """Record that a turn has begun. Return whether it is the first one of its conversation."""
    with sessions.open_session_state(home, event.session) as state:
        # An attempt that died may have counted this prompt already.
        is_first = bool(event.session) and state.prompts <= invocation.CURRENT.get().is_retry and not state.saved
        state.prompts += 1
    if not (event.keeps and event.session and event.transcript):
        _drop_session(home, event.session)
        return is_first
    title, has_secret = _read_title(event.prompt)
    worktree = find_worktree(event.folder)
    resolved = save_queue.resolve_flags(event, flags)
    folders.make_folder(home)
    with recent_sessions.change_sessions(home) as entries:
        entry = recent_sessions.find_session(entries, event.session)
        if entry is None:
            entry = RecentSession(
                session=event.session,
                host=event.host,
                client=clients.BY_NAME[event.host].title,
                began_at=time.time(),
                since=None if is_first else time.time() - _HOOK_DELAY_SECONDS,
                has_secret=not is_first,
            )
            entries.append(entry)
        entry.flags = resolved
        entry.folder = str(event.folder)
        entry.transcript = event.transcript
        entry.worktree = str(worktree)
        entry.branch = read_branch(worktree)
        entry.prompted_at = time.time()
        entry.phase = "prompted"
        entry.is_superseded = False
        if title or has_secret:  # This prompt may reveal that a word of the earlier title is a secret.
            entry.title = "" if entry.has_secret else title
        entry.has_secret = entry.has_secret or has_secret
    return is_first


def _read_title(prompt: str) -> tuple[str, bool]:
    """Return the title of a prompt's task, if it states one, and whether the prompt has a secret."""
    from cortex.importers.transcripts.private_text import split_private
    from cortex.importers.transcripts.secret_text import SessionSecrets
    from cortex.ingest.sessions import tasks  # only the prompt hook needs these

    text, private = split_private(prompt)
    secrets = SessionSecrets([private[:PROMPT_CHARS_MAX]])
    text = secrets.collect(text[:PROMPT_CHARS_MAX])[:_TITLE_SOURCE_CHARS]
    task = tasks.read_task(text, _drop_rules)
    return task.title if task else "", bool(secrets.kinds)


def _drop_rules(text: str) -> str:
    if not cues.may_hint_at_rule(text):
        return text
    from cortex.importers.transcripts.rules import StatedRules  # most prompts have no phrase that signals a rule

    return StatedRules([text], keeps_candidates=True).remove_from(text)


def track_end(home: Path, event: Event, *, has_answered: bool) -> bool:
    """Record the end of a turn or of the session. Return whether the session's plan must be read again."""
    if recent_sessions.find_session(recent_sessions.read_sessions(home), event.session) is None:
        return False
    with recent_sessions.change_sessions(home) as entries:
        entry = recent_sessions.find_session(entries, event.session)
        if entry is None:
            return False
        if has_answered or entry.phase == "prompted":
            entry.phase = "answered" if has_answered else "ended"
    return entry.has_steps_left or _has_new_plan(entry)


def _has_new_plan(entry: RecentSession) -> bool:
    """Check whether the transcript may have gained a plan since it was saved."""
    path = Path(entry.transcript)
    try:
        with path.open("rb") as file:
            file.seek(max(entry.saved_bytes, measure_file(path) - _PLAN_BYTES))
            return _PLAN_CALL.search(file.read(_PLAN_BYTES)) is not None
    except OSError:  # the client keeps no transcript
        return False


def _drop_session(home: Path, session_id: str) -> None:
    if recent_sessions.find_session(recent_sessions.read_sessions(home), session_id):
        recent_sessions.remove_sessions(home, lambda entry: entry.session == session_id)
