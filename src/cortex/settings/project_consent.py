"""The user's consent for a repository to open the project set in its `.cortex.toml`.

The file comes with cloned code. It may start a new project, but opening an existing project needs one-time consent.
"""

import os
from collections.abc import Callable
from contextlib import closing, suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import msgspec
from msgspec import Struct, structs

from cortex.base.system import file_lock, files
from cortex.base.system.folder_identity import FolderIdentity, identify_folder
from cortex.errors import Forbidden, Unavailable
from cortex.settings import known_folders, project_detection
from cortex.settings.known_folders import KnownFolder
from cortex.settings.project_detection import Checkout
from cortex.settings.table import Settings

CONSENTS_MAX = 1_000
CONSENTS_BYTES_MAX = 8 << 20
CONSENT_LOCK_SECONDS = 2.0

# A name reaches an existing project even if its letter case differs, and so can a former name.
_HAS_FACTS = """
SELECT 1 FROM project p JOIN fact f ON f.project_id = p.id WHERE p.name GLOB ?1
UNION ALL SELECT 1 FROM transactions WHERE kind = 'rename' AND subject GLOB ?1 LIMIT 1
"""
# Versions before schema 15 did not ask for consent. A project stays allowed if it was used while the file set it.
_WAS_IN_USE = """
SELECT 1 FROM project p JOIN fact f ON f.project_id = p.id JOIN revision r ON r.fact_id = f.id
WHERE p.name = ?2 AND r.recorded_at >= ?3
AND r.recorded_at < coalesce((SELECT applied_at FROM migration WHERE number = 15), '9') LIMIT 1
"""


class ProjectConsent(Struct, frozen=True):
    """A repository that may open a project. Its clones have `remote` or `raw_path` as their remote.

    `is_provisional` is true if consent was implied only because the project had no facts at the time.
    """

    project: str
    identity: FolderIdentity | None
    raw_path: bytes
    remote: str | None
    is_provisional: bool = False


def require_consent(settings: Settings, file: Path, root: Path) -> None:
    """Raise Forbidden if `file` names an existing project that the repository at `root` may not open."""
    checkout = known_folders.find_checkout(root)
    if checkout is None or settings.project == checkout.project:
        known_folders.require_own_name(settings, root)
        return
    own = _describe(settings, checkout)
    # Another spelling of the name can make the project taken, but only the exact name can allow it.
    is_own = partial(_is_configured, settings)
    consents = [consent for consent in _list_consents(settings) if is_own(consent.project)]
    if own in consents:
        return
    if settings.has_connections:
        _refuse_leaving_connection(settings, file, checkout, own)
    folders = [each for each in known_folders.list_folders(settings) if any(map(is_own, (each.project, *each.former)))]
    has_facts = settings.url is None and _query(settings, _HAS_FACTS)
    related = [each for each in consents if each.project == own.project and _is_same_repository(own, each)]
    identities = [each.identity for each in folders if own.project in (each.project, *each.former)]
    is_allowed = any(not each.is_provisional for each in related) or own.identity in identities
    if not is_allowed and not (has_facts and _query(settings, _WAS_IN_USE, own.project, _read_change_time(file))):
        is_taken = _is_taken(own, [] if related else consents, folders)
        if is_taken or (has_facts and not related) or _is_bound(settings):
            raise Forbidden(
                f"{file} names the existing project {own.project!r}, which this folder has not used before",
                "if you trust this repository with that project, run `cortex config allow` in it",
            )
        own = structs.replace(own, is_provisional=not has_facts and settings.url is None)
    if own not in consents:
        with suppress(OSError, Unavailable):  # a read-only memory must stay usable, and the next command retries
            _save(settings, own)


def _refuse_leaving_connection(settings: Settings, file: Path, checkout: Checkout, own: ProjectConsent) -> None:
    """Raise Forbidden if a pulled file, as a colleague's rename writes it, would make a connected folder local."""
    from cortex.settings.connections import find_connection  # most machines have no connections

    earlier = [each.project for each in _list_consents(settings) if _is_same_repository(own, each)]
    if own.project in earlier or find_connection(settings, own.project):
        return
    for name in (checkout.project, *earlier, *known_folders.list_names(settings, checkout.root)):
        if connection := find_connection(settings, name):
            raise Forbidden(
                f"{file} names the project {own.project!r}, but this folder is connected as {name!r}",
                f"run `cortex config allow`; then, unless new facts should stay on this machine, "
                f"run `cortex connect {connection.url}`",
            )


def release_project(settings: Settings, folder: Path) -> None:
    """Claim a project that the user chose explicitly. If it is empty, end other repositories' provisional consents."""
    if any(each.is_provisional and _is_configured(settings, each.project) for each in _list_consents(settings)):
        checkout = known_folders.find_checkout(folder)
        if not _query(settings, _HAS_FACTS):
            with suppress(OSError, Unavailable):
                _drop_provisional(settings, _describe(settings, checkout) if checkout else None)


def record_consent(settings: Settings, root: Path) -> None:
    """Allow the repository at `root`, its worktrees and its clones to open the configured project."""
    if checkout := known_folders.find_checkout(root):
        if settings.project == checkout.project:
            known_folders.record_checkout(settings, checkout, consents=True)
        try:
            _save(settings, _describe(settings, checkout))
            release_project(settings, root)
        except OSError as error:
            raise Unavailable(f"cannot write {_locate_record(settings)}: {error.strerror}") from None


def _is_bound(settings: Settings) -> bool:
    """Check whether the project is on a team's server, where it may exist without any trace on this machine."""
    if not settings.has_connections:
        return False
    from cortex.settings.connections import find_connection  # most machines have no connections

    return find_connection(settings, settings.project or "") is not None


def _is_configured(settings: Settings, name: str) -> bool:
    return name.casefold() == (settings.project or "").casefold()


def _describe(settings: Settings, checkout: Checkout) -> ProjectConsent:
    identity = identify_folder(checkout.git_dir or checkout.root)
    remote = project_detection.locate_remote(checkout)
    return ProjectConsent(settings.project or "", identity, os.fsencode(checkout.root), remote)


def _is_same_repository(own: ProjectConsent, other: ProjectConsent) -> bool:
    is_same_folder = own.identity is not None and own.identity == other.identity
    return is_same_folder or (own.remote is not None and own.remote in {other.remote, os.fsdecode(other.raw_path)})


def _is_taken(own: ProjectConsent, consents: list[ProjectConsent], folders: list[KnownFolder]) -> bool:
    """Check whether another existing repository uses this project, through its `.cortex.toml` or its own name."""
    checkouts = (known_folders.find_checkout(each.path) for each in folders if each.path.is_dir())
    remotes = [project_detection.locate_remote(checkout) for checkout in checkouts if checkout]
    has_same_name = any(remote is None or remote != own.remote for remote in remotes)
    return has_same_name or any(os.path.lexists(consent.raw_path) for consent in consents)


def _read_change_time(file: Path) -> str:
    return datetime.fromtimestamp(file.stat().st_ctime, UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def _query(settings: Settings, sql: str, *values: str) -> bool:
    if not settings.db.is_file():
        return False
    from cortex.base.letter_case import build_glob
    from cortex.db.connect import connect_reader  # imported lazily, since most commands do not need SQLite here

    with closing(connect_reader(settings.db, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
        return tx.table_exists("main", "fact") and bool(
            tx.execute(sql, (build_glob(settings.project or ""), *values)).fetchall()
        )


def _locate_record(settings: Settings) -> Path:
    return known_folders.locate_record(settings).with_suffix(".consents")


def _list_consents(settings: Settings) -> list[ProjectConsent]:
    """Read the consents. A missing or damaged file counts as empty, so the user is asked again."""
    try:
        content = files.read_start(_locate_record(settings), CONSENTS_BYTES_MAX)
        return msgspec.json.decode(content, type=list[ProjectConsent])
    except OSError, ValueError, msgspec.DecodeError:
        return []


def _save(settings: Settings, consent: ProjectConsent) -> None:
    replaced = {structs.replace(consent, is_provisional=value) for value in (False, True)}
    _update(settings, lambda consents: [*(other for other in consents if other not in replaced), consent])


def _drop_provisional(settings: Settings, own: ProjectConsent | None) -> None:
    def is_kept(other: ProjectConsent) -> bool:
        is_own = own is not None and _is_same_repository(own, other)
        return is_own or not other.is_provisional or not _is_configured(settings, other.project)

    _update(settings, lambda consents: list(filter(is_kept, consents)))


def _update(settings: Settings, change: Callable[[list[ProjectConsent]], list[ProjectConsent]]) -> None:
    path = _locate_record(settings)
    path.parent.mkdir(mode=0o700, exist_ok=True)
    lock = os.open(path.with_name(f"{path.name}.lock"), os.O_RDWR | os.O_CREAT, 0o600)
    with os.fdopen(lock, "rb"), file_lock.hold_lock(lock, path, seconds=CONSENT_LOCK_SECONDS):
        files.replace_atomically(path, msgspec.json.encode(change(_list_consents(settings))[-CONSENTS_MAX:]))
