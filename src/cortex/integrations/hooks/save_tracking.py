"""What a saved session means for the list of recent sessions: its plan, its episode, and the sessions before it."""

from contextlib import suppress
from pathlib import Path

from cortex.base import times
from cortex.base.system.files import stat_or_none
from cortex.importers.transcripts.endings import read_ending
from cortex.importers.transcripts.session_log import SessionLog
from cortex.ingest.sessions import unfinished
from cortex.integrations.hooks import save_queue
from cortex.integrations.hooks.save_queue import QueuedSession
from cortex.memory import recent_sessions
from cortex.memory.recent_sessions import RecentSession


def is_cut_off(session: QueuedSession, entry: RecentSession | None) -> bool:
    """Check whether a session stopped in a turn. One that is saved for a compaction is only in the middle of it."""
    if entry is not None:
        with suppress(OSError):  # the client keeps no transcript
            ending = read_ending(session.transcript)
            has_stopped = session.has_ended or session.is_abandoned or ending.kind == "error"
            return has_stopped and unfinished.is_cut_off(entry, ending)
    return False


def record_save(home: Path, session: QueuedSession, log: SessionLog, size: int) -> None:
    """Record a save of the transcript's first `size` bytes. Queue the earlier sessions that never ended."""
    with recent_sessions.change_sessions(home) as entries:
        own = recent_sessions.find_session(entries, session.session)
        if own is None:
            return
        own.saved_bytes = size
        own.has_steps_left = log.progress.has_steps_left()
        has_changes = bool(log.files or log.commits or log.quiet_commits)
        for entry in entries:
            stamp = stat_or_none(Path(entry.transcript)) if entry.project == own.project else None
            is_continued = entry.session in own.continues
            if stamp is None or entry is own or stamp.st_mtime > (own.prompted_at if is_continued else own.began_at):
                continue
            if has_changes and (is_continued or entry.worktree == own.worktree):
                entry.is_superseded = True
            if entry.phase != "ended" and stamp.st_size != entry.saved_bytes:
                save_queue.enqueue_abandoned(home, _describe_abandoned(entry))


def record_episode(home: Path, session_id: str, episode_id: str) -> None:
    if not recent_sessions.locate_list(home).exists():
        return
    with recent_sessions.change_sessions(home) as entries:
        if entry := recent_sessions.find_session(entries, session_id):
            entry.episode = episode_id


def _describe_abandoned(entry: RecentSession) -> QueuedSession:
    return QueuedSession(
        host=entry.host,
        session=entry.session,
        folder=entry.folder,
        transcript=entry.transcript,
        prompt="",
        answer="",
        flags=entry.flags,
        at=times.now(),
        is_abandoned=True,
    )
