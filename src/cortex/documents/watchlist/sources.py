"""The sources that this machine follows for one memory, stored in a folder next to the database.

The list is never in the database. It would otherwise reach other machines, which would then read paths that someone
else chose. A source of the kind `project` reads only the Markdown of a published commit.
"""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Literal

import msgspec
from msgspec import Struct, structs

from cortex.base.rule_scopes import RuleScope
from cortex.base.system import file_lock, files
from cortex.errors import TooLarge, Unavailable
from cortex.settings import Settings

FOLLOWED_SOURCES_MAX = 5_000
_RECORD_BYTES_MAX = 64 << 20
_LIST = "sources.json"
# The sources of the kind `project`. They have a list of their own, because a backup must not include them.
_ADOPTED = "adopted.json"


class FollowedSource(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Files that are imported into `project` again, with the author `actor`, whenever they change.

    The kinds are a `file` or `folder` from `import --follow`, the `rules` that discovery finds for `path`, the `team`
    memory of the checkout at `path`, and a folder of `notes` that a client keeps about the project. The
    kind `project` stands for the documents that a server's project follows in the clone at `path`.
    """

    kind: Literal["file", "folder", "rules", "team", "notes", "project"]
    path: str
    project: str
    actor: str
    id: str = ""
    # Settings of the kind, such as the fields of the import request that differ from their defaults.
    options: dict[str, object] = {}
    # The main checkout that contains `path`, if any, and its branch when following began.
    repository: str = ""
    branch: str = ""
    # The project that `repository` implied, and the identity of its git directory. If both differ, it was replaced.
    clone_project: str = ""
    clone_identity: tuple[int, int] | None = None
    # Document names depend on the project, and must survive a rename. They are built for the project of the folder
    # `base` if that is set, and otherwise for `first_project`. `identity` recognizes `base` after a move.
    base: str = ""
    identity: tuple[int, int] | None = None
    first_project: str = ""
    # The inode of the folder that holds the files. An empty folder with another inode is a mount point.
    inode: int = 0
    # The path in `repository` before its last move, which may never be committed.
    moved_from: str = ""
    # The documents that the user stopped following.
    excluded: tuple[str, ...] = ()
    # The folders and files that the user left out, named as documents are. They also cover files that appear later.
    left_out: tuple[str, ...] = ()
    # The personal documents that an earlier release imported as shared. `doctor` reports them until they are erased.
    exposed: tuple[str, ...] = ()
    # The paths of those with sections that did not become private, because they seem to be forgotten on the server.
    held_back: tuple[str, ...] = ()

    @property
    def finds_notes(self) -> bool:
        """Whether the user agreed to a discovery that also finds a repository's notes. Earlier releases found none."""
        return "notes" in self.options


class FollowedFile(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A file as it was last imported. `version` identifies the state of its document in a shared memory."""

    path: str
    stamp: int = 0
    format: str | None = None
    version: str = ""
    # The number of its document's revisions that imports had written, and the time of the last.
    imports: tuple[int, str] | None = None
    # True if discovery found it only through another file's `@path` line.
    is_included: bool = False
    # The scopes that it has from links and imports. They can change while the file stays the same.
    scopes: list[RuleScope] = []
    # None if a release without the privacy rule imported it.
    is_private: bool | None = None
    # The STAMPS_VERSION of the import that read it, or 0 if that left git's dates for later.
    read_with: int = 0


class AdoptedPath(Struct, frozen=True):
    """A path that the project follows, and the files of its documents by name."""

    kind: Literal["file", "folder", "rules"]
    path: str
    files: dict[str, str]


class SourceState(Struct):
    """The files of a source by document name, and the reasons why some could not be imported, by path."""

    files: dict[str, FollowedFile] = {}
    problems: dict[str, str] = {}
    # Those of the problems that only skipped single parts of a file, such as one with a secret, and outdate no fact.
    skips: dict[str, str] = {}
    # The documents or team files whose facts may be outdated because of these problems, or the ids of such facts.
    outdated: list[str] = []
    # The commit that the files were read from, unless they came from the working tree.
    commit: str = ""
    # Former default branches that the remote no longer has.
    retired: list[str] = []
    # The inode, size and modification time of a file that is followed on its own. `mv` keeps them.
    file_identity: str = ""
    # The checksums of the texts of a clone's team files, or None if they were not read.
    team_sums: list[str] | None = None
    # The repository, as owner/name, whose published files feed a shared memory.
    remote: str = ""
    # The number and commit of the memory's version when this clone last had that commit.
    version: tuple[int, str] | None = None
    # Notes for each read on why the shared memory differs from the files.
    notes: list[str] = []
    # True once a device has made sure that it sends no drafts that it imported earlier.
    is_screened: bool = False
    awaits_hub: bool = False
    # Why the last run could not change the shared memory.
    hold: str = ""
    # The project's name in the shared memory. After a rename, the source has the old one until its client asks.
    shared_project: str = ""
    # The range of commits, in git's notation, that the shared memory may lack after the next fetch.
    unshared_range: str = ""
    # The project's decisions by entry id, each with its time and whether it was to follow. A restore may lose them.
    entries: dict[str, tuple[int, bool]] = {}
    # For the kind `project`, the paths that no other source of this clone covers.
    adopted: list[AdoptedPath] = []

    def locate_files(self) -> dict[str, str]:
        """Return the paths of the followed documents by name, including those that this clone does not import."""
        imported = {name: file.path for name, file in self.files.items()}
        return imported | {name: path for each in self.adopted for name, path in each.files.items()}


def locate_folder(settings: Settings) -> Path:
    """Return the list's folder. `project_location.may_follow_files` looks for it without importing this package."""
    return settings.place.locate_state("followed")


def list_sources(settings: Settings) -> list[FollowedSource]:
    """Return the followed sources. Raises Unavailable if the list is damaged."""
    folder = locate_folder(settings)
    own = _read_list(folder / _LIST)
    return own if settings.url is None else own + _read_list(folder / _ADOPTED)


def _read_list(path: Path) -> list[FollowedSource]:
    try:
        return msgspec.json.decode(files.read_start(path, _RECORD_BYTES_MAX), type=list[FollowedSource])
    except OSError:  # nothing is followed, or the list belongs to another user
        return []
    except ValueError, msgspec.DecodeError:
        raise Unavailable(
            f"the list of followed files is damaged: {path}", "delete it, and import the files again with --follow"
        ) from None


def find_source(settings: Settings, like: FollowedSource) -> FollowedSource | None:
    return next((each for each in list_sources(settings) if _is_same(each, like)), None)


def add_source(settings: Settings, source: FollowedSource) -> FollowedSource:
    """Follow a source, and return it with its id. It replaces one of the same kind, path and project."""
    with _edit_list(settings) as listed:
        before = next((each for each in listed if _is_same(each, source)), None)
        if before is not None:
            listed.remove(before)
            source = structs.replace(source, exposed=before.exposed, held_back=before.held_back)
        if len(listed) >= FOLLOWED_SOURCES_MAX:
            raise TooLarge(f"{len(listed)} paths are followed already", "follow their folders instead")
        listed.append(structs.replace(source, id=before.id if before else os.urandom(8).hex()))
    expire_source(settings, listed[-1])
    return listed[-1]


def remove_source(settings: Settings, source: FollowedSource) -> None:
    change_sources(settings, lambda each: None if _is_same(each, source) else each)


def update_source(settings: Settings, source_id: str, change: Callable[[FollowedSource], FollowedSource]) -> None:
    change_sources(settings, lambda each: change(each) if each.id == source_id else each)


def rename_project(settings: Settings, old: str, new: str) -> None:
    change_sources(settings, lambda each: structs.replace(each, project=new) if each.project == old else each)


def change_sources(settings: Settings, change: Callable[[FollowedSource], FollowedSource | None]) -> None:
    """Replace each source by the result of `change`, or remove it if that is None."""
    if all(change(each) == each for each in list_sources(settings)):
        return
    with _edit_list(settings) as listed:
        before = {each.id for each in listed}
        listed[:] = {(each.kind, each.path, each.project): each for each in filter(None, map(change, listed))}.values()
    for removed in before - {each.id for each in listed}:
        for path in locate_folder(settings).glob(f"{removed}.*"):
            with suppress(OSError):  # Windows cannot delete a lock file that is open
                path.unlink()


def read_state(settings: Settings, source: FollowedSource) -> SourceState:
    return read_record(locate_record(settings, source, "state"), SourceState) or SourceState()


def write_state(settings: Settings, source: FollowedSource, state: SourceState) -> None:
    files.replace_atomically(locate_record(settings, source, "state"), msgspec.msgpack.encode(state))


def expire_source(settings: Settings, source: FollowedSource) -> None:
    """Make the next check compare a source's files with its state again."""
    locate_record(settings, source, "stamps").unlink(missing_ok=True)


def expire_imports(settings: Settings) -> None:
    """Make the next check import every followed file again, because the database was created or replaced."""
    with suppress(OSError, Unavailable):  # `doctor` reports a damaged list
        for source in list_sources(settings):
            state = read_state(settings, source)
            unstamped = {name: structs.replace(file, stamp=0) for name, file in state.files.items()}
            write_state(settings, source, structs.replace(state, files=unstamped, problems={}, outdated=[]))
            expire_source(settings, source)


def doubt_stamp(settings: Settings, project: str) -> None:
    """Expect a later stamp than that from before an import. A restore could bring it back, and would go unnoticed."""

    def doubt(source: FollowedSource) -> FollowedSource:
        if (source.kind, source.project) != ("project", project):
            return source
        return structs.replace(source, options=source.options | {"has_imported": True})

    change_sources(settings, doubt)


def record_stamp(settings: Settings, adopted: FollowedSource, stamp: str) -> None:
    update_source(settings, adopted.id, lambda each: structs.replace(each, options={"stamp": stamp}))


def erase_team_problems(settings: Settings) -> None:
    """Erase the reports on team files until the next import, because a file's name repeats the start of its text."""
    for source in list_sources(settings):
        if source.kind == "team" and (state := read_state(settings, source)).problems:
            expire_source(settings, source)
            write_state(settings, source, SourceState(retired=state.retired))


def locate_record(
    settings: Settings, source: FollowedSource, suffix: Literal["stamps", "state", "lock", "blame"]
) -> Path:
    return locate_folder(settings) / f"{source.id}.{suffix}"


def read_record[T](path: Path, kind: type[T]) -> T | None:
    """Return None for a missing or damaged record. The next import writes it again."""
    try:
        return msgspec.msgpack.decode(path.read_bytes(), type=kind)
    except OSError, ValueError, msgspec.DecodeError:
        return None


def _is_same(one: FollowedSource, other: FollowedSource) -> bool:
    return (one.kind, one.path, one.project) == (other.kind, other.path, other.project)


@contextmanager
def _edit_list(settings: Settings) -> Iterator[list[FollowedSource]]:
    path = locate_folder(settings) / _LIST
    try:
        for folder in (path.parent.parent, path.parent):  # one by one, since `parents=True` would ignore the mode
            folder.mkdir(mode=0o700, exist_ok=True)
        lock = os.open(path.with_suffix(".lock"), os.O_RDWR | os.O_CREAT, 0o600)
        with os.fdopen(lock, "rb"), file_lock.hold_lock(lock, path):
            listed = list_sources(settings)
            yield listed
            files.replace_atomically(path, msgspec.json.encode([each for each in listed if each.kind != "project"]))
            if settings.url is not None:
                adopted = [each for each in listed if each.kind == "project"]
                files.replace_atomically(path.with_name(_ADOPTED), msgspec.json.encode(adopted))
    except OSError as error:
        raise Unavailable(f"cannot write {path} ({error.strerror})", "check the folder's permissions") from None
    except UnicodeEncodeError:
        raise Unavailable("cannot follow a path that is not valid UTF-8", "rename its folder") from None
