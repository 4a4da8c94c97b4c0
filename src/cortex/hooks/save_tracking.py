"""Updates the list of recent sessions after a save, and queues the earlier sessions that never ended."""

from contextlib import suppress
from pathlib import Path

from msgspec import structs

from cortex.base.system.client_folders import locate_client_folders
from cortex.base.system.files import stat_or_none
from cortex.hooks import save_queue
from cortex.hooks.save_queue import QueuedSession
from cortex.sessions import unfinished
from cortex.sessions.kept import recent_sessions
from cortex.sessions.kept.recent_sessions import RecentSession
from cortex.sessions.opening import OpenedSession
from cortex.sessions.session_log import SessionLog
from cortex.sessions.transcripts.clients import ADAPTERS
from cortex.sessions.transcripts.endings import read_ending, read_header
from cortex.sessions.transcripts.files import find_folder, list_folder, locate_transcript
from cortex.sessions.transcripts.lines import READ_ERRORS


def is_cut_off(session: QueuedSession, entry: RecentSession | None) -> bool:
    """Check whether a session stopped in a turn. One that is saved for a compaction is only in the middle of it."""
    if entry is not None:
        with suppress(OSError):  # the client keeps no transcript
            ending = read_ending(locate_transcript(Path(session.transcript)) or Path(session.transcript))
            has_stopped = session.has_ended or session.is_abandoned or ending.kind == "error"
            return has_stopped and unfinished.is_cut_off(entry, ending)
    return False


def record_save(
    home: Path, session: QueuedSession, transcript: OpenedSession, log: SessionLog, size: int, *, is_idle: bool
) -> None:
    """Record a save of the transcript's first `size` bytes. Queue the earlier sessions that never ended."""
    with recent_sessions.change_sessions(home) as entries:
        own = recent_sessions.find_session(entries, session.session)
        if own is None:
            return
        may_have_rewound = bool(own.unchecked_offsets) or len({turn.file for turn in transcript.turns}) > 1
        own.saved_bytes = size
        own.is_idle = is_idle
        own.has_new_file = own.has_new_file and own.transcript != session.transcript
        own.unchecked_offsets = [offset for offset in own.unchecked_offsets if offset >= size]
        # Its title may be that of an undone prompt. A prompt that came after the transcript was read has set it.
        if may_have_rewound and transcript.rewound_turns and not (own.has_secret or own.unchecked_offsets):
            own.title = ""
            own.is_title_stale = True
        own.has_steps_left = log.progress.has_steps_left()
        # The time after which it certainly changed files, if it did.
        changed_after = own.began_at if log.files or log.commits or log.quiet_commits else 0
        if log.turns[-1].wrote and own.phase != "prompted":
            changed_after = own.prompted_at
        for entry in entries:
            path = locate_transcript(Path(entry.transcript)) if entry.project == own.project else None
            stamp = stat_or_none(path) if path else None
            if stamp is None or entry is own or stamp.st_mtime > own.prompted_at:
                continue
            is_continued = entry.session in own.continues
            if (is_continued and changed_after) or (entry.worktree == own.worktree and stamp.st_mtime < changed_after):
                entry.is_superseded = True
            if entry.phase != "ended" and not entry.is_withdrawn and stamp.st_size != entry.saved_bytes:
                save_queue.enqueue_again(home, save_queue.describe_session(entry, is_abandoned=True))
                if entry.keeps_conversation:  # its last prompt may have had no answer
                    save_queue.enqueue_conversation(home, entry.host, entry.session, entry.transcript, entry.flags)


def locate_session(home: Path, queued: QueuedSession) -> QueuedSession | None:
    """Find the session whose episode is to be rebuilt, of which only the end of the id is known. Raises OSError."""
    for entry in recent_sessions.read_sessions(home, with_expired=True):
        if entry.session.endswith(queued.session) and entry.transcript:
            return structs.replace(queued, session=entry.session, folder=entry.folder, transcript=entry.transcript)
    places = {name: path for name, path in locate_client_folders(Path.home()).items() if path}
    groups = (group for adapter in ADAPTERS.values() for group in adapter.list_transcripts(places, list_folder))
    for path in (path for group in groups for path in group.paths):
        with suppress(*READ_ERRORS):
            header = read_header(path, needs_folder=not find_folder(path))
            if header and header.id.endswith(queued.session) and not header.is_subagent:
                folder = header.folder or find_folder(path)
                return structs.replace(queued, session=header.id, folder=folder, transcript=str(path))
    return None
