"""The search for a project's transcripts in the folders of Claude Code, Codex and Gemini CLI."""

import os
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from cortex.base import times
from cortex.base.system import files
from cortex.base.system.client_folders import locate_client_folders
from cortex.errors import Unavailable
from cortex.sessions.learning.transcripts.project_folders import ProjectFolders
from cortex.sessions.transcripts import endings
from cortex.sessions.transcripts.clients import ADAPTERS
from cortex.sessions.transcripts.clients.adapter import TranscriptGroup
from cortex.sessions.transcripts.files import list_folder
from cortex.sessions.transcripts.lines import READ_ERRORS
from cortex.settings import Settings
from cortex.settings.project_detection import GIT_POINTER_BYTES_MAX


class TranscriptFile(NamedTuple):
    """A transcript and the folder in which its session began. Files sort by their start, then by their last change."""

    began: str
    changed: float
    client: str
    path: Path
    folder: Path


def describe_failure(path: Path, error: Exception) -> str:
    return f"cannot read {path}: {getattr(error, 'strerror', None) or error}"


class TranscriptSearch:
    """One search. `unassigned` collects the folders that may or may not have been part of the project."""

    def __init__(self, settings: Settings, folder: Path, home: Path, since: str) -> None:
        self._places = {name: path for name, path in locate_client_folders(home).items() if path}
        self._since = times.parse(since).timestamp()
        self.project = ProjectFolders(settings, folder, home, self._places["claude-state"] / ".claude.json")
        self.paste_history = self._places["claude"] / "history.jsonl"
        self.is_attended = settings.attended == "on"
        self.problems: list[str] = []
        self.unassigned: set[Path] = set()
        self._listings: dict[tuple[Path, str], list[Path]] = {}
        self._folders_by_name: dict[str, dict[str | None, Path]] = {}

    def find(self, client: str) -> Iterator[TranscriptFile]:
        adapter = ADAPTERS[client]
        names = {None, *map(adapter.name_folder, self.project.roots)}
        for group in adapter.list_transcripts(self._places, self.list_folder):
            if group.paths and (marker := adapter.locate_folder_marker(group.paths[0])):
                folder = self._read_marker(client, group, marker)
                if folder and (self.project.owns(folder) or not os.path.lexists(folder)):
                    yield from self._select(client, group.paths, folder)
                continue
            # Different paths can have the same name, so the name only decides whether a failure is reported.
            reported = len(self.problems)
            transcripts = list(self._select(client, group.paths))
            if not transcripts and group.name not in names:
                del self.problems[reported:]
            yield from transcripts

    def list_folder(self, folder: Path, pattern: str) -> list[Path]:
        """List a folder once for the whole search. A failure is added to the problems."""
        if (folder, pattern) not in self._listings:
            self._listings[folder, pattern] = []
            try:
                self._listings[folder, pattern] = list_folder(folder, pattern)
            except OSError as error:
                self.problems.append(describe_failure(folder, error))
        return self._listings[folder, pattern]

    def _read_marker(self, client: str, group: TranscriptGroup, marker: Path) -> Path | None:
        """Return the folder of a group's sessions. Without a marker, only the group's name can tell."""
        try:
            return Path(os.fsdecode(files.read_start(marker, GIT_POINTER_BYTES_MAX)).strip())
        except FileNotFoundError, NotADirectoryError:
            if client not in self._folders_by_name:
                name_folder = ADAPTERS[client].name_folder
                self._folders_by_name[client] = {name_folder(one): one for one in self.project.possible_folders}
            return self._folders_by_name[client].get(group.name)
        except OSError as error:
            self.problems.append(describe_failure(marker, error))
            return None

    def _select(self, client: str, paths: list[Path], folder: Path | None = None) -> Iterator[TranscriptFile]:
        for path in paths:
            try:
                status = path.stat()
                if status.st_mtime < self._since:
                    continue
                if not stat.S_ISREG(status.st_mode):
                    self.problems.append(f"cannot read {path}: it is not a regular file")
                    continue
                header = endings.read_header(path, needs_folder=folder is None)
            except READ_ERRORS as error:
                self.problems.append(describe_failure(path, error))
                continue
            if header is None:
                continue
            start = folder or Path(header.folder)
            is_owned = self.project.owns(start, header.remote)
            if is_owned or (header.id and not os.path.lexists(start) and self.project.has_seen(header.id)):
                yield TranscriptFile(header.time or header.began, status.st_mtime, client, path, start)
            elif is_owned is None:
                self.unassigned.add(start)


def read_codex_provider(codex: Path, thread: str) -> str:
    """Return the latest provider of a conversation in Codex's folder, or "" if no transcript records it."""
    paths = [path for path in sorted(codex.glob("sessions/*/*/*/*.jsonl")) if thread in path.stem]
    try:
        return endings.read_provider(paths)
    except READ_ERRORS as error:
        raise Unavailable(describe_failure(paths[-1], error)) from None
