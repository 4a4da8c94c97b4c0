"""The digests of a project's agent sessions: what the user typed, and the start of each answer."""

from collections.abc import Collection, Container, Mapping, Sequence
from itertools import islice
from pathlib import Path

from msgspec import structs

from cortex.base import times
from cortex.base.sensitive.secret_text import SessionSecrets
from cortex.errors import CortexError, Invalid, Unavailable
from cortex.sessions.activity.keeping import is_recording
from cortex.sessions.activity.record import ActivityRecord
from cortex.sessions.learning.model import Digests, SessionDigest, UserTurn
from cortex.sessions.learning.transcripts.finding import TranscriptFile, TranscriptSearch, describe_failure
from cortex.sessions.learning.transcripts.pastes import read_paste_history
from cortex.sessions.learning.transcripts.screening import screen_again
from cortex.sessions.learning.transcripts.user_turns import TurnDigester, read_session, reduce_step
from cortex.sessions.opening import OpenedSession
from cortex.sessions.rewinds import outline_session
from cortex.sessions.transcripts.lines import READ_ERRORS
from cortex.sessions.transcripts.model import ParsedSession
from cortex.settings import Settings
from cortex.settings.project_detection import find_user_home
from cortex.settings.settings import get_default_project

CLIENTS = ("claude-code", "codex", "gemini")
# The turns that one run of `cortex learn` reads. The next run continues after them.
DIGEST_TURNS_MAX = 10_000
_NAMED_FOLDERS = 3
# A fact from a later turn would not be valid yet, and its turn would seem to follow a decision to forget it.
_CLOCK_SKEW_SECONDS = 60
_OFF_NOTE = "left out the sessions for which the setting `hooks` is off"
_FUTURE_NOTE = "left out prompts that are dated in the future; check this machine's clock"


def read_digests(
    settings: Settings,
    folder: Path,
    *,
    since: str,
    clients: Collection[str] = (),
    skip: Container[str] = (),
    secrets: Mapping[str, str] | None = None,
) -> Digests:
    """Digest the sessions of the project in `folder`. Without `clients`, read those of all clients.

    Turns before `since`, and those whose ids are in `skip`, are left out. A turn with several copies appears once.
    `secrets` has the kind of each stored secret.
    """
    since = times.to_stored(since)
    search, files, notes = find_transcripts(settings, folder, since, clients)
    digests = _read_files(settings, search, files, since, skip, dict(secrets or {}))
    return structs.replace(digests, problems=search.problems + digests.problems, notes=notes + digests.notes)


def find_transcripts(
    settings: Settings, folder: Path, since: str, clients: Collection[str] = ()
) -> tuple[TranscriptSearch, list[TranscriptFile], list[str]]:
    """Return the search, the transcripts that may be read, oldest first, and notes about the others."""
    if unknown := sorted(set(clients) - set(CLIENTS)):
        raise Invalid(f"cannot read the transcripts of {unknown[0]!r}", f"choose from {', '.join(CLIENTS)}")
    home = find_user_home()
    if home is None:
        raise Unavailable("cannot find transcripts: the home folder is unknown", "set HOME")
    search = TranscriptSearch(settings, folder, home, since)
    record = ActivityRecord.locate(settings)
    projects = {get_default_project(settings, folder), *search.project.names}
    files: list[TranscriptFile] = []
    notes = []
    for client in dict.fromkeys(clients or CLIENTS):
        if all(is_recording(record, client, project) for project in projects):
            files += search.find(client)
        else:
            notes.append(f"left out the sessions of {client}: it was installed with --no-keep")
    if search.unassigned:
        named = ", ".join(map(str, sorted(search.unassigned)[:_NAMED_FOLDERS]))
        notes.append(f"left out sessions in folders that may have held another project, such as {named}")
    return search, sorted(files), notes


def _read_files(
    settings: Settings,
    search: TranscriptSearch,
    files: list[TranscriptFile],
    since: str,
    skip: Container[str],
    secrets: dict[str, str],
) -> Digests:
    digests = Digests(sessions=[])
    sessions: dict[tuple[str, str], list[UserTurn]] = {}
    folders: dict[str, set[Path]] = {}
    providers: dict[str, set[str]] = {}
    seen: set[str] = set()
    latest = times.add_seconds(times.now(), seconds=_CLOCK_SKEW_SECONDS)

    def is_wanted(turn_ids: Sequence[str], at: str) -> bool:
        if at > latest and _FUTURE_NOTE not in digests.notes:
            digests.notes.append(_FUTURE_NOTE)
        return since <= at <= latest and not any(one in seen or one in skip for one in turn_ids)

    pastes = _read_pastes(search, files, digests)
    for file in files:
        try:
            session = read_session(settings, file, search, reduce_step)
            if session.is_subagent or is_turned_off(session, digests.notes):
                continue
            digester = TurnDigester(session, file, search, pastes.get(session.id, ()), is_wanted, secrets)
            room = DIGEST_TURNS_MAX - len(seen)
            turns = list(islice(digester.iter_turns(), room + 1))
        except (*READ_ERRORS, CortexError) as error:
            digests.problems.append(describe_failure(file.path, error))
            continue
        digests.outlines.append(outline_session(session, file.client))
        secrets |= digester.screen.secrets.kinds
        folders.setdefault(session.id, set()).add(search.project.find_settings_folder(file.folder))
        providers.setdefault(session.id, set()).update(session.providers)
        for turn in turns[:room]:
            sessions.setdefault((file.client, session.id), []).append(turn)
            seen.add(turn.id)
        _report_gaps(digests, file.path, session, digester, has_turns=bool(turns))
        if len(turns) > room:
            digests.notes.append(f"read only the first {DIGEST_TURNS_MAX:,} turns; the next run continues after them")
            break
    for (client, session_id), turns in sessions.items():
        turns.sort(key=lambda turn: turn.at)
        screened = tuple(screen_again(turn, SessionSecrets(known=secrets)) for turn in turns)
        digests.sessions.append(
            SessionDigest(
                client=client,
                id=session_id,
                turns=screened,
                folders=frozenset(folders[session_id]),
                providers=frozenset(providers[session_id]),
            )
        )
    digests.sessions.sort(key=lambda session: session.turns[0].at)
    return digests


def _read_pastes(
    search: TranscriptSearch, files: list[TranscriptFile], digests: Digests
) -> dict[str, list[tuple[int, str]]]:
    if claude_sessions := {file.path.stem for file in files if file.client == "claude-code"}:
        try:
            return read_paste_history(search.paste_history, claude_sessions)
        except READ_ERRORS as error:
            digests.problems.append(describe_failure(search.paste_history, error))
    return {}


def is_turned_off(session: OpenedSession, notes: list[str]) -> bool:
    if session.is_off and _OFF_NOTE not in notes:
        notes.append(_OFF_NOTE)
    return session.is_off


def _report_gaps(
    digests: Digests, path: Path, session: ParsedSession, digester: TurnDigester, *, has_turns: bool
) -> None:
    # Damage cannot be repaired, so it fails only the runs that learn from the file.
    damage = digests.problems if has_turns else digests.notes
    if session.damaged_lines:
        damage.append(f"left out part of {path}: it has lines that are not valid JSON")
    if session.lacks_history:
        damage.append(f"left out part of {path}: an earlier file of its session is missing")
    if digester.has_oversized_messages:
        digests.notes.append(f"left out part of {path}: it has messages that are too large to read")
    if digester.has_too_much_private_text:
        digests.notes.append(f"left out the end of {path}: it has too much private text")
    if session.is_truncated:
        digests.notes.append(f"left out the end of {path}: its messages are too long in total")
