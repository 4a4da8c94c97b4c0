"""Lookup of a folder's project after the project's name has changed. This module never writes to the database."""

import os
import time
from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path

import apsw
from msgspec import Struct

from cortex.db.connect import Tx, connect_reader
from cortex.errors import CortexError
from cortex.memory.projects import project_aliases, projects
from cortex.settings import Settings, get_default_project, holds_projects, known_folders
from cortex.settings.known_folders import KnownFolder
from cortex.settings.project_detection import USER, Checkout

LOCATION_BUSY_MS = 200
# Checks are rate-limited, because a system call in every request would release the GIL each time.
RENAME_CHECK_SECONDS = 0.01


class ProjectLocation(Struct, frozen=True):
    """The project that holds a folder's facts.

    `name` is the project to use. If `rename_to` is set, `name` is a former name and the project should be renamed.
    `elsewhere` lists projects that hold earlier facts of the folder but cannot safely be renamed. `unconnected`
    is the folder's new name, if it keeps the former one in order to stay connected. `left_local` lists the
    former names of a connected folder whose facts are on this machine.
    """

    name: str
    rename_to: str | None = None
    elsewhere: tuple[str, ...] = ()
    unconnected: str | None = None
    left_local: tuple[str, ...] = ()

    @property
    def notice(self) -> str | None:
        """A message that says which projects still hold the folder's earlier facts, or None."""
        if self.unconnected is not None:
            return known_folders.describe_kept_connection(self.name, self.unconnected)
        if self.left_local:
            return known_folders.describe_left_facts(self.name, self.left_local)
        return known_folders.describe_former_names(self.name, self.elsewhere)


def locate_project(settings: Settings, folder: Path, tx: Tx | None = None) -> ProjectLocation:
    """Return the default project of a caller in `folder`. Opens its own connection unless `tx` is passed.

    With the setting `url`, the server is not queried, so `elsewhere` lists all former names.
    """
    checkout = known_folders.find_checkout(folder) if settings.project is None else None
    name = checkout.project if checkout else get_default_project(settings, folder)
    if settings.has_connections:
        from cortex.settings.connections import bind_settings  # most machines have no connections

        name = get_default_project(settings, folder)
        settings = bind_settings(settings, name)
    if settings.url is not None:
        return _locate_on_server(settings, name, checkout)
    if name == USER:
        return ProjectLocation(name)
    if tx is not None:
        return _locate(tx, settings, name, checkout)
    try:
        with closing(connect_reader(settings.db, busy_timeout_ms=LOCATION_BUSY_MS)) as connection:
            connection.execute("BEGIN")
            return _locate(connection, settings, name, checkout)
    except CortexError, apsw.Error:
        return ProjectLocation(name)  # the caller opens the database next and reports the error


def may_follow_files(settings: Settings) -> bool:
    """Check whether this machine may follow files for a memory. Most have none, and pay only for this check."""
    return settings.url is not None or os.access(f"{settings.db!s}.followed", os.F_OK)


class RenameWatcher:
    """Lets a running process notice when another process renames the project of its folder.

    Each such rename rewrites the file of known folders, so a check usually costs one `stat`.
    """

    def __init__(self, settings: Settings, folder: Path) -> None:
        self._settings = settings
        self._folder = folder
        self._record = known_folders.locate_record(settings)
        self._seen = self._read_stamp()
        self._next_check = 0.0

    def follow(self, name: str) -> str:
        if (now := time.monotonic()) < self._next_check:
            return name
        self._next_check = now + RENAME_CHECK_SECONDS
        if (stamp := self._read_stamp()) == self._seen:
            return name
        try:
            with closing(connect_reader(self._settings.db, busy_timeout_ms=LOCATION_BUSY_MS)) as tx:
                present = projects.follow_renames(tx, name)
        except CortexError, apsw.Error:
            return name  # the next call tries again
        self._seen = stamp
        # The rename may belong to another folder that had this name earlier.
        return present if present != name and present == get_default_project(self._settings, self._folder) else name

    def _read_stamp(self) -> tuple[int, int, int] | None:
        try:
            status = self._record.stat()
        except OSError:
            return None
        return status.st_ino, status.st_mtime_ns, status.st_size


def _locate_on_server(settings: Settings, name: str, checkout: Checkout | None) -> ProjectLocation:
    aliases = project_aliases.load_server_aliases(settings)
    present = project_aliases.resolve_alias(aliases, name)
    entry = known_folders.record_checkout(settings, checkout) if checkout else None
    if entry is None:
        return ProjectLocation(present)
    if entry.project != name:
        return ProjectLocation(present, unconnected=entry.project)
    # The former names are sent to the server, which must not learn those of personal projects.
    former = [old for old in entry.former if holds_projects(settings, old)]
    return ProjectLocation(
        present,
        elsewhere=tuple(old for old in former if aliases.get(old, old) != present),
        left_local=keep_with_local_facts(settings, entry.former) if settings.is_connection and entry.former else (),
    )


def keep_with_local_facts(settings: Settings, names: Sequence[str]) -> tuple[str, ...]:
    """Return the projects that have facts on this machine."""
    from cortex.settings.connections import unbind_settings  # most machines have no connections

    with (
        suppress(CortexError, apsw.Error),  # a connected project works without the local database
        closing(connect_reader(settings.db, busy_timeout_ms=LOCATION_BUSY_MS)) as tx,
    ):
        return _keep_with_facts(tx, unbind_settings(settings), names)
    return ()


def _locate(tx: Tx, settings: Settings, name: str, checkout: Checkout | None) -> ProjectLocation:
    if is_empty := not projects.has_facts(tx, name):
        name = project_aliases.find_present_name(tx, settings, _spell_project(tx, settings, name))
        is_empty = not projects.has_facts(tx, name)
    if checkout is None or (entry := known_folders.record_checkout(settings, checkout)) is None:
        return ProjectLocation(name)
    former = known_folders.prune_former_names(settings, entry, _keep_with_facts(tx, settings, entry.former))
    former = tuple(old for old in former if old != name)
    abandoned = tuple(old for old in former if not _is_name_of_a_folder(settings, old))
    if not is_empty or (former and _keep_with_facts(tx, settings, [name])):
        return ProjectLocation(name, elsewhere=abandoned)
    if len(former) == len(abandoned) == 1 and _can_rename_safely(tx, settings, checkout, entry, former[0]):
        return ProjectLocation(former[0], rename_to=name)
    if not former:
        former = _keep_with_facts(tx, settings, [old for old in _guess_names(tx, settings, checkout) if old != name])
    return ProjectLocation(name, elsewhere=former)


def _keep_with_facts(tx: Tx, settings: Settings, names: Sequence[str]) -> tuple[str, ...]:
    """Return the projects that have shared or private facts. After `cortex learn`, all may be private."""
    names = [name for name in names if holds_projects(settings, name)]  # others are hidden copies
    used = set(projects.keep_with_facts(tx, names))
    if used != set(names):
        with (
            suppress(CortexError, apsw.Error),  # there may be no private database
            closing(connect_reader(settings.private_db, busy_timeout_ms=LOCATION_BUSY_MS)) as private,
        ):
            used.update(projects.keep_with_facts(private, names))
    return tuple(name for name in dict.fromkeys(names) if name in used)


def _spell_project(tx: Tx, settings: Settings, name: str) -> str:
    """Return the spelling of an existing project for a name that has no shared facts."""
    from cortex.memory.facts import spellings  # imported late: most folders' projects have facts

    private: list[str] = []
    with (
        suppress(CortexError, apsw.Error),
        closing(connect_reader(settings.private_db, busy_timeout_ms=LOCATION_BUSY_MS)) as other,
    ):
        private = spellings.list_projects(other, name)  # there may be no private database
    return spellings.choose_project(tx, name, private)


def _is_name_of_a_folder(settings: Settings, name: str) -> bool:
    """Check whether another known folder, such as a second clone, still has this project name."""
    paths = (entry.path for entry in known_folders.list_folders(settings) if entry.project == name)
    return any(os.path.lexists(path) and get_default_project(settings, path) == name for path in paths)


def _can_rename_safely(tx: Tx, settings: Settings, checkout: Checkout, entry: KnownFolder, old: str) -> bool:
    if project_aliases.is_replicated(tx, settings) or project_aliases.has_clients(tx):
        return False
    if not entry.identity.created_ns or projects.would_change_access(tx, old, checkout.project):
        return False
    if checkout.git_dir is None:
        return "/" not in old
    if "/" in old and "/" in checkout.project:
        # A transfer keeps the repository's name, and a rename its owner. Otherwise it may be another client's.
        before = old.casefold().split("/")
        after = checkout.project.casefold().split("/")
        if before[0] != after[0] and before[-1] != after[-1]:
            return False
    # Cloned code can contain a bare repository or set a submodule's remote, but it cannot write into `.git`.
    return checkout.git_dir.name == ".git"


def _guess_names(tx: Tx, settings: Settings, checkout: Checkout) -> list[str]:
    """Guess the former projects of a folder that has none on record. The guesses are only shown to the user."""
    # Another clone of the same remote may have renamed the project.
    names = [projects.follow_renames(tx, checkout.project)] if "/" in checkout.project else []
    if checkout.read_clone_url() is None:
        # A folder that was moved to another disk or machine has a new identity.
        same_name = (entry for entry in known_folders.list_folders(settings) if entry.path.name == checkout.root.name)
        names += [checkout.name_without_remote, *(e.project for e in same_name if not os.path.lexists(e.path))]
    return names[: known_folders.FORMER_NAMES_MAX]
