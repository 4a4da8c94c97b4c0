"""The project names that each folder has had on this machine, recorded in a file next to the database.

A folder is recognized by its identity in the file system, never by its path or content. A fresh clone therefore has no
former names, even at the path of a deleted repository.
"""

import os
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec import Struct, structs

from cortex.base.system import file_lock, files
from cortex.base.system.folder_identity import FolderIdentity, identify_folder
from cortex.errors import Forbidden, Unavailable
from cortex.settings import project_detection
from cortex.settings.project_detection import Checkout
from cortex.settings.table import Settings

KNOWN_FOLDERS_MAX = 1_000
KNOWN_FOLDERS_BYTES_MAX = 8 << 20
FORMER_NAMES_MAX = 8
RECORD_LOCK_SECONDS = 0.5
# A settings file may not name a project of another owner than the remote's.
_KEEP_NAME = "To keep the earlier name, set `project` in .cortex.toml, or CORTEX_PROJECT in a fork."


class KnownFolder(Struct, frozen=True):
    """A folder as it was last seen, with its former project names (latest first).

    A repository is identified by its git directory. The path is in bytes because it may not be UTF-8.
    `connected` is the former name that was bound to a server when the folder got a name that is not.
    """

    identity: FolderIdentity
    raw_path: bytes
    project: str
    former: tuple[str, ...] = ()
    connected: str | None = None
    # The host of its remote, which the project's name leaves out.
    host: str | None = None

    @property
    def path(self) -> Path:
        return Path(os.fsdecode(self.raw_path))


def find_checkout(folder: Path) -> Checkout | None:
    """Return the checkout that contains a folder, or None for the home folder and the file system's root."""
    return project_detection.find_checkout(folder, home=project_detection.find_user_home() or Path("/"))


def list_folders(settings: Settings) -> list[KnownFolder]:
    """Return the recorded folders. A missing or damaged file counts as empty and is refilled as folders are used."""
    try:
        return _decode(files.read_start(locate_record(settings), KNOWN_FOLDERS_BYTES_MAX))
    except OSError:
        return []


def record_checkout(settings: Settings, checkout: Checkout, *, consents: bool = False) -> KnownFolder | None:
    """Record a checkout's current project name and return its entry, or None if the folder is gone."""
    identity = identify_folder(checkout.git_dir or checkout.root)
    if identity is None:
        return None
    known = {entry.identity: entry for entry in list_folders(settings)}
    before = known.get(identity)
    if before is None and (plain := identify_folder(checkout.root)) in known and checkout.read_clone_url() is None:
        before = known[plain]  # `git init` was run in a folder that is already recorded
    names = () if before is None else (before.project, *before.former)
    former = tuple(name for name in names if name != checkout.project)[:FORMER_NAMES_MAX]
    entry = KnownFolder(
        identity, os.fsencode(checkout.root), checkout.project, former, host=project_detection.find_host(checkout)
    )
    if before is not None:
        entry = structs.replace(entry, connected=_keep_connection(settings, before, checkout.project))
    if entry != before:
        with suppress(Forbidden):  # the entry would count as consent to a contested name
            if not consents:
                require_own_name(settings, checkout.root)
            _save(settings, entry, replaces=before or entry)
    return entry


def require_own_name(settings: Settings, folder: Path) -> None:
    """Raise Forbidden if a new clone takes a project's name, or a connection, from repositories on another host."""
    checkout = find_checkout(folder)
    if checkout is None or checkout.git_dir is None or "/" not in checkout.project:
        return
    others = [entry for entry in list_folders(settings) if entry.project.casefold() == checkout.project.casefold()]
    if identify_folder(checkout.git_dir) in {entry.identity for entry in others}:
        return
    host = project_detection.find_host(checkout)
    hosts = set(filter(None, map(_find_host, others)))
    owner = "belongs to a repository"
    if not hosts and settings.has_connections:
        from cortex.settings.connections import find_connection  # most machines have no connections

        if connection := find_connection(settings, checkout.project):
            bound = (entry for entry in list_folders(settings) if connection.binds(entry.project))
            hosts = set(filter(None, map(_find_host, bound)))
            owner = f"would go to {connection.url}, which you use for repositories"
    if host is not None and hosts and host not in hosts:
        raise Forbidden(
            f"the project {checkout.project!r} {owner} on {min(hosts)}, but this one is on {host}",
            "if that is intended, as with an SSH alias or a mirror, run `cortex config allow` here;"
            " otherwise set another `project` in .cortex.toml, or CORTEX_PROJECT",
        )


def drop_other_hosts(settings: Settings, own: KnownFolder, is_affected: Callable[[str], bool]) -> None:
    """Forget the affected projects' clones on other hosts than that of `own`, so that they need consent."""
    for entry in list_folders(settings):
        if own.host and is_affected(entry.project) and _find_host(entry) not in (None, own.host):
            _save(settings, own, replaces=entry)


def _find_host(entry: KnownFolder) -> str | None:
    if entry.host is None and (checkout := find_checkout(entry.path)):  # an earlier release recorded no host
        return project_detection.find_host(checkout)
    return entry.host


def _keep_connection(settings: Settings, before: KnownFolder, project: str) -> str | None:
    """Return the bound name that a folder keeps, so that a changed remote does not make its new facts local."""
    name = before.connected or before.project
    if name == project or settings.place.kind == "server":
        return None
    from cortex.settings.connections import read_connections  # a folder's name rarely changes

    connections = read_connections(settings)
    if any(connection.binds(project) for connection in connections):
        return None
    return name if any(connection.binds(name) for connection in connections) else None


def list_names(settings: Settings, folder: Path) -> tuple[str, ...]:
    """Return the recorded names of a folder's checkout, latest first."""
    checkout = find_checkout(folder)
    identity = identify_folder(checkout.git_dir or checkout.root) if checkout else None
    for entry in list_folders(settings):
        if entry.identity == identity:
            return tuple(filter(None, (entry.project, entry.connected, *entry.former)))
    return ()


def record_folder(settings: Settings, folder: Path, *, consents: bool = False) -> KnownFolder | None:
    """Like `record_checkout`, for any folder in a checkout. Return None if a setting specifies the project."""
    checkout = find_checkout(folder) if settings.project is None else None
    return None if checkout is None else record_checkout(settings, checkout, consents=consents)


def prune_former_names(settings: Settings, entry: KnownFolder, in_use: Collection[str]) -> tuple[str, ...]:
    """Drop the former names that have no facts, since other folders may use them later. Return the rest."""
    former = tuple(name for name in entry.former if name in in_use)
    if former != entry.former:
        _save(settings, structs.replace(entry, former=former), replaces=entry)
    return former


def describe_former_names(project: str, former: Sequence[str]) -> str | None:
    """Return a notice that says where a folder's earlier facts are, or None if it has no former names."""
    if not former:
        return None
    import shlex  # imported lazily, since hooks rarely need it

    return (
        f"This folder is now the project {project!r}; earlier facts are in the project "
        f"{' and '.join(map(repr, former))}. Pass that project to read them. If both are the same, a person can run "
        f"`cortex project rename {shlex.join((former[0], project))} --join`, which affects everyone who shares "
        f"this memory. {_KEEP_NAME}"
    )


def describe_kept_connection(project: str, unconnected: str) -> str:
    import shlex  # imported lazily, since hooks rarely need it

    return (
        f"This folder's remote or path now gives it the name {unconnected!r}, but its facts still go to the server "
        f"of the connected project {project!r}. {_KEEP_NAME} If the team renamed the "
        f"project, a person can run `cortex connect URL --projects {shlex.quote(unconnected)}`. To keep new facts on "
        "this machine, a person can run `cortex disconnect`."
    )


def describe_left_facts(project: str, former: Sequence[str]) -> str:
    import shlex  # imported lazily, since hooks rarely need it

    return (
        f"This folder is now the connected project {project!r}, so new facts go to its server. Earlier facts stay on "
        f"this machine, in the project {' and '.join(map(repr, former))}. Pass that project to read them. To share "
        f"them, a person can disconnect, run `cortex project rename {shlex.join((former[0], project))} --join`, "
        "and connect again."
    )


def locate_record(settings: Settings) -> Path:
    if settings.place.kind == "server":
        return settings.home / "remote.folders"
    return settings.db.with_name(f"{settings.db.name}.folders")


def _decode(data: bytes) -> list[KnownFolder]:
    try:
        return msgspec.json.decode(data, type=list[KnownFolder])
    except ValueError, msgspec.DecodeError, RecursionError:
        return []


def _save(settings: Settings, entry: KnownFolder, *, replaces: KnownFolder) -> None:
    """Write an entry. Ignore a read-only or busy file, because the next command writes the entry again."""
    path = locate_record(settings)
    with suppress(OSError, Unavailable):
        path.parent.mkdir(mode=0o700, exist_ok=True)
        lock = os.open(path.with_name(f"{path.name}.lock"), os.O_RDWR | os.O_CREAT, 0o600)
        with os.fdopen(lock, "rb"), file_lock.hold_lock(lock, path, seconds=RECORD_LOCK_SECONDS):
            replaced = {entry.identity, replaces.identity}
            others = [other for other in list_folders(settings) if other.identity not in replaced]
            if len(others) >= KNOWN_FOLDERS_MAX:
                # Drop the oldest entry, preferring one whose folder was deleted.
                others.remove(next((other for other in others if not os.path.lexists(other.path)), others[0]))
            files.replace_atomically(path, msgspec.json.encode([*others, entry]))
