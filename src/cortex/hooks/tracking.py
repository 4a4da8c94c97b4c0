"""Keeps the list of recent sessions up to date, so that another session can take over at any moment."""

import os
import re
import time
from contextlib import suppress
from pathlib import Path

from cortex.base.system import invocation
from cortex.base.system.files import measure_file
from cortex.hooks import folders, save_queue, sessions
from cortex.hooks.events import Event
from cortex.integrations import clients
from cortex.sessions.kept import recent_sessions
from cortex.sessions.kept.recent_sessions import DELETES_UNDONE_TURNS, RecentSession
from cortex.sessions.transcripts import cues
from cortex.settings import unkept
from cortex.settings.project_detection import find_worktree, read_branch

# Only the beginning of a prompt can become its title.
_TITLE_SOURCE_CHARS = 4_000
# The episode's screen looks no further for secrets either.
PROMPT_CHARS_MAX = 16 << 10
# The end of a turn checks its prompt for a rewind, so only interrupted turns add up.
_UNCHECKED_PROMPTS_MAX = 10
_PLAN_BYTES = 1 << 20
_PLAN_CALL = re.compile(rb'[".](?:TodoWrite|TaskCreate|TaskUpdate|update_plan|write_todos|manage_todo_list)["(]')
# No prompt has this checksum. It stands for those that a session may have deleted before it was listed again.
_UNKNOWN_PROMPT = -1


def track_prompt(home: Path, event: Event, flags: dict[str, str]) -> bool:
    """Record that a turn has begun. Return whether it is the first one of its conversation."""
    with sessions.open_session_state(home, event.session) as state:
        # An attempt that died may have counted this prompt already.
        is_first = bool(event.session) and state.prompts <= invocation.CURRENT.get().is_retry and not state.saved
        state.prompts += 1
    _begin_turn(home, event, flags, is_first=is_first)
    return is_first


def track_start(home: Path, event: Event, flags: dict[str, str]) -> None:
    """List a session whose first turn may begin without the prompt hook. Such a client starts it with that turn."""
    from cortex.sessions.transcripts import endings  # the other hooks of a turn do not need it

    prompts = []
    if event.source == "startup":
        with suppress(OSError):  # the client keeps no transcript
            prompts = [turn.prompt for turn in endings.read_latest(Path(event.transcript)).turns if turn.prompt]
    if goals := [prompt.text for prompt in prompts if prompt.is_goal]:
        track_prompt(home, event._replace(prompt=goals[-1]), flags)
    elif recent_sessions.find_session(recent_sessions.read_sessions(home), event.session) is None:
        _begin_turn(home, event, flags, is_first=event.source in ("startup", "clear"))


def _begin_turn(home: Path, event: Event, flags: dict[str, str], *, is_first: bool) -> None:
    if not event.keeps and event.session:
        unkept.mark_session(home, event.session)
    if not (event.keeps and event.session and event.transcript):
        drop_session(home, event.session)
        return
    title, has_secret = _read_title(event.prompt) if event.prompt else ("", False)
    worktree = find_worktree(event.folder)
    resolved = save_queue.resolve_flags(event, flags)
    offset = measure_file(Path(event.transcript))
    folders.make_folder(home)
    with recent_sessions.change_sessions(home) as entries:
        entry = recent_sessions.find_session(entries, event.session)
        if entry is None:
            entry = RecentSession(
                session=event.session,
                host=event.host,
                client=clients.BY_NAME[event.host].title,
                began_at=time.time(),
                has_secret=not is_first,
            )
            entries.append(entry)
            if event.host in DELETES_UNDONE_TURNS and _has_answered_turn(event):
                entry.sensitive_prompts.add(_UNKNOWN_PROMPT)
        if event.host in DELETES_UNDONE_TURNS:
            _note_sensitive_prompt(entry, event.prompt, has_secret=has_secret)
        if offset and not is_first:
            entry.unchecked_offsets = [*entry.unchecked_offsets, offset][-_UNCHECKED_PROMPTS_MAX:]
        is_truncated = event.host in DELETES_UNDONE_TURNS and offset < entry.saved_bytes
        if is_truncated or (entry.transcript not in ("", event.transcript) and os.access(entry.transcript, os.F_OK)):
            entry.has_new_file = True
            entry.title = ""  # it may be that of the edited prompt
        entry.flags = resolved
        entry.keeps_conversation = event.keeps_conversation
        entry.folder = str(event.folder)
        entry.transcript = event.transcript
        entry.worktree = str(worktree)
        entry.branch = read_branch(worktree)
        entry.prompted_at = time.time()
        entry.phase = "prompted"
        entry.is_superseded = entry.is_idle = entry.is_withdrawn = False
        if title or has_secret:  # This prompt may reveal that a word of the earlier title is a secret.
            entry.title = "" if entry.has_secret else title
            entry.title_offset = offset
            entry.is_title_stale = False
        entry.has_secret = entry.has_secret or has_secret


def _has_answered_turn(event: Event) -> bool:
    """Check the transcript, because the hooks' own count of a session's prompts expires too."""
    from cortex.sessions.transcripts import endings  # only a session's first hook needs it

    with suppress(OSError):  # the client has not written it yet
        return any(turn.prompt and turn.steps for turn in endings.read_latest(Path(event.transcript)).turns)
    return False


def _note_sensitive_prompt(entry: RecentSession, prompt: str, *, has_secret: bool) -> None:
    from cortex.documents.formats import private_text  # only the prompt hook needs it

    # The search for secrets has not seen the end of a long prompt.
    if has_secret or len(prompt) > PROMPT_CHARS_MAX or private_text.split_private(prompt)[1].strip():
        entry.sensitive_prompts.add(private_text.compute_checksum(prompt))


def _read_title(prompt: str) -> tuple[str, bool]:
    """Return the title of a prompt's task, if it states one, and whether the prompt has a secret."""
    from cortex.base.sensitive.secret_text import SessionSecrets
    from cortex.documents.formats.private_text import split_private
    from cortex.sessions import tasks  # only the prompt hook needs these

    text, private = split_private(prompt)
    secrets = SessionSecrets([private[:PROMPT_CHARS_MAX]])
    text = secrets.collect(text[:PROMPT_CHARS_MAX])[:_TITLE_SOURCE_CHARS]
    task = tasks.read_task(text, _drop_rules)
    return task.title if task else "", bool(secrets.kinds)


def _drop_rules(text: str) -> str:
    if not cues.may_hint_at_rule(text):
        return text
    from cortex.sessions.transcripts.rules import StatedRules  # most prompts have no phrase that signals a rule

    return StatedRules([text], keeps_candidates=True).remove_from(text)


def track_end(home: Path, event: Event, *, has_answered: bool) -> bool:
    """Record the end of a turn or of the session. Return whether a plan or a rewind makes its last save outdated."""
    if recent_sessions.find_session(recent_sessions.read_sessions(home), event.session) is None:
        return False
    with recent_sessions.change_sessions(home) as entries:
        entry = recent_sessions.find_session(entries, event.session)
        if entry is None:
            return False
        if event.transcript and not os.access(entry.transcript, os.F_OK):  # it entered or left a worktree
            entry.transcript = event.transcript
            entry.folder = str(event.folder)
            entry.worktree = str(find_worktree(event.folder))
            entry.branch = read_branch(Path(entry.worktree))
        if not has_answered:
            if entry.phase == "prompted" or entry.has_running_subagents:
                entry.phase = "ended"
            return True
        entry.phase = "answered"
        entry.answered_at = time.time()
        entry.has_running_subagents = event.has_running_subagents
        if _has_rewound(entry):
            return True
        size = measure_file(Path(entry.transcript))  # the client may not have written the prompt yet
        entry.unchecked_offsets = [offset for offset in entry.unchecked_offsets[-1:] if offset >= size]
    return entry.has_steps_left or _has_new_plan(entry)


def _has_rewound(entry: RecentSession) -> bool:
    if entry.has_new_file or not entry.unchecked_offsets:
        return entry.has_new_file
    from cortex.sessions.transcripts import endings  # a session's first turn does not need it

    return endings.may_have_rewound(Path(entry.transcript), entry.unchecked_offsets)


def _has_new_plan(entry: RecentSession) -> bool:
    """Check whether the transcript may have gained a plan since it was saved."""
    path = Path(entry.transcript)
    try:
        with path.open("rb") as file:
            file.seek(max(entry.saved_bytes, measure_file(path) - _PLAN_BYTES))
            return _PLAN_CALL.search(file.read(_PLAN_BYTES)) is not None
    except OSError:  # the client keeps no transcript
        return False


def drop_session(home: Path, session_id: str) -> None:
    if recent_sessions.find_session(recent_sessions.read_sessions(home), session_id):
        recent_sessions.remove_sessions(home, lambda entry: entry.session == session_id)
