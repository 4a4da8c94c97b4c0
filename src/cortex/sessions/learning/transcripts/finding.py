"""The search for a project's transcripts in the folders of Claude Code, Codex and Gemini CLI."""

import os
import stat
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

import msgspec

from cortex.base import times
from cortex.base.system import files
from cortex.base.system.client_folders import locate_client_folders
from cortex.documents.watchlist.checkouts import run_git
from cortex.errors import CortexError, Unavailable
from cortex.ops.code_files import LIST_SESSION_PARENTS
from cortex.sessions.activity.events import digest_session
from cortex.sessions.activity.record import ActivityRecord
from cortex.sessions.transcripts import endings
from cortex.sessions.transcripts.clients import ADAPTERS
from cortex.sessions.transcripts.clients.adapter import TranscriptGroup
from cortex.sessions.transcripts.files import list_folder
from cortex.sessions.transcripts.lines import READ_ERRORS
from cortex.settings import Settings, known_folders, project_detection, toml_file
from cortex.settings.project_detection import GIT_POINTER_BYTES_MAX, resolve_path
from cortex.settings.settings import REPOSITORY_FILE, REPOSITORY_SETTINGS_BYTES_MAX, get_default_project

_CLAUDE_STATE_BYTES = 32 << 20
_WORKTREE_FOLDERS = (".claude/worktrees", ".gemini/worktrees", ".worktrees")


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


class _ClaudeState(msgspec.Struct, rename="camel"):
    github_repo_paths: dict[str, list[str]] = {}


class ProjectFolders:
    """The folders of one project: its clones, their worktrees and subfolders, but no nested repository."""

    def __init__(self, settings: Settings, folder: Path, home: Path, claude_state: Path) -> None:
        self._settings = settings
        self._folder = resolve_path(folder)
        self._home = home
        self._claude_state = claude_state
        self._checkout = project_detection.find_checkout(folder, home=home)
        self._root = project_detection.find_repository_root(folder, home=home) or self._folder
        self._identities: dict[Path, tuple[str, object]] = {}
        self.roots = [self._root, *project_detection.list_worktrees(self._root)]

    def owns(self, folder: Path, remote: str = "") -> bool | None:
        """Check a session's first folder and the remote that it recorded. Return None if the signs do not decide it."""
        if not folder.is_absolute():
            return False
        folder = resolve_path(folder)
        is_inside = self._identify(folder) == self._identify(self._folder)
        name = project_detection.parse_remote_name(remote, folder) if remote else None
        if name and name.lower() not in map(str.lower, self.names):
            return None if is_inside else False  # another repository may have been at this path
        if os.path.lexists(folder):
            return is_inside
        for tree in self._list_removed_worktrees(folder):
            if folder.is_relative_to(tree):
                return self._identify(self._root / folder.relative_to(tree)) == self._identify(self._folder)
        if is_inside:
            # A deleted folder may have been a nested repository.
            return True if name or self._was_tracked(folder) else None
        if name and self._identify(folder)[0] != self._identify(self._folder)[0]:
            return self._identify(self._root) == self._identify(self._folder)
        return None if any(folder.parent == root.parent != self._root.parent for root in self.roots) else False

    def find_settings_folder(self, folder: Path) -> Path:
        """Return the folder with a session's client settings. The project replaces a missing folder."""
        return folder if os.path.lexists(folder) else self._root

    def has_seen(self, session: str) -> bool:
        """Check whether the hooks recorded a session under this project, and under no other."""
        projects = self._projects_by_session.get(digest_session(session), set())
        return projects == {get_default_project(self._settings, self._folder)} and projects <= self.names

    @cached_property
    def _projects_by_session(self) -> dict[str, set[str]]:
        projects: dict[str, set[str]] = {}
        with suppress(OSError, CortexError):  # the record is only one of several signs
            for event in ActivityRecord.locate(self._settings).read_events():
                projects.setdefault(event.source, set()).add(event.project)
        return projects

    def has_moved(self, start: Path, folder: Path, written: Iterable[Path]) -> bool:
        """Check whether a session that began in the project now works in another repository, and wrote files there."""
        if not self._has_left(start, folder):
            return False
        root = project_detection.find_repository_root(folder, home=self._home)
        if root is None:
            return not os.path.lexists(folder)  # it may have been a repository
        return any(project_detection.find_repository_root(path.parent, home=self._home) == root for path in written)

    def _has_left(self, start: Path, folder: Path) -> bool:
        if folder == start:
            return False
        is_plain = self._checkout is None or self._checkout.git_dir is None
        if folder.is_relative_to(start) and (is_plain or not os.path.lexists(start)):
            root = project_detection.find_repository_root(folder, home=self._home)
            return root is not None and not start.is_relative_to(root)
        return self.owns(folder) is False

    @cached_property
    def names(self) -> set[str]:
        """The present and former names of the project."""
        configured = self._identify(self._folder)[1]
        if self._checkout is None:
            return set()
        known = [entry for entry in known_folders.list_folders(self._settings) if entry.path == self._checkout.root]
        former = [name for entry in known if entry.project == self._checkout.project for name in entry.former]
        if isinstance(configured, str):
            former.append(configured)
        return {self._checkout.project, *former, *project_detection.list_earlier_names(self._folder, home=self._home)}

    @cached_property
    def possible_folders(self) -> list[Path]:
        """The folders in which a session may have begun, for a client that records only a hash of the path."""
        tracked = (run_git(self._root, "ls-tree", "-rdz", "--name-only", "HEAD") or b"").split(b"\0")
        folders = [self._folder, *self.roots, *self._recorded_worktrees]
        return folders + [self._root / os.fsdecode(name) for name in tracked]

    def _identify(self, folder: Path) -> tuple[str, object]:
        """Return a folder's repository, and the project that a settings file in it names."""
        if folder not in self._identities:
            checkout = project_detection.find_checkout(folder, home=self._home)
            repository = (project_detection.locate_remote(checkout) or checkout.root) if checkout else folder
            self._identities[folder] = (str(repository), self._read_project_setting(folder))
        return self._identities[folder]

    def _read_project_setting(self, folder: Path) -> object:
        root = project_detection.find_repository_root(folder, home=self._home) or folder
        for place in (folder, *folder.parents):
            path = place / REPOSITORY_FILE
            if place.is_relative_to(root) and os.path.lexists(path):
                try:
                    return toml_file.parse(toml_file.read(path, REPOSITORY_SETTINGS_BYTES_MAX), path).get("project")
                except CortexError:
                    return path  # it may name any project
        return None

    def _was_tracked(self, folder: Path) -> bool:
        root = project_detection.find_repository_root(folder, home=self._home) or folder
        return bool(run_git(root, "rev-list", "-1", "--all", "--", f"{folder.relative_to(root).as_posix()}/*"))

    def _list_removed_worktrees(self, folder: Path) -> list[Path]:
        parents = [root / name for root in self.roots for name in _WORKTREE_FOLDERS] + self._work_session_parents
        trees = [tree for tree in (folder, *folder.parents) if tree.parent in parents] + self._recorded_worktrees
        return [tree for tree in trees if not os.path.lexists(tree)]

    @cached_property
    def _recorded_worktrees(self) -> list[Path]:
        """The checkouts that git or Claude Code still lists for the repository."""
        if self._checkout is None or self._checkout.git_dir is None:
            return []
        trees = []
        for pointer in self._checkout.git_dir.glob("worktrees/*/gitdir"):
            with suppress(OSError):
                marker = os.fsdecode(files.read_start(pointer, GIT_POINTER_BYTES_MAX)).strip()
                trees.append((pointer.parent / marker).parent)
        with suppress(OSError, ValueError, RecursionError, msgspec.DecodeError):
            state = msgspec.json.decode(files.read_start(self._claude_state, _CLAUDE_STATE_BYTES), type=_ClaudeState)
            remote = self._identify(self._folder)[0].lower()
            trees += map(Path, state.github_repo_paths.get(remote.removeprefix("github.com/"), []))
        return [resolve_path(tree) for tree in trees]

    @cached_property
    def _work_session_parents(self) -> list[Path]:
        if self._settings.code_folder.is_dir() and (list_parents := LIST_SESSION_PARENTS.find()):
            parents = list_parents(resolve_path(self._settings.code_folder))
            return [parent for root, parent in parents if root in self.roots]
        return []
