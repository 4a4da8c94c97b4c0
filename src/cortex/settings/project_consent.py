"""Which repositories may open the project that their `.cortex.toml` names.

The file comes with cloned code. It may start a new project, but an existing one needs the user's consent, once.
"""

import os
from contextlib import closing, suppress
from datetime import UTC, datetime
from pathlib import Path

import msgspec
from msgspec import Struct

from cortex.errors import Forbidden, Unavailable
from cortex.settings import known_folders, project_detection
from cortex.settings.project_detection import Checkout
from cortex.settings.table import Settings
from cortex.system import file_lock, files
from cortex.system.folder_identity import FolderIdentity, identify_folder

CONSENTS_MAX = 1_000
CONSENTS_BYTES_MAX = 8 << 20
CONSENT_LOCK_SECONDS = 2.0

_HAS_FACTS = "SELECT 1 FROM project p JOIN fact f ON f.project_id = p.id WHERE p.name = ?1 LIMIT 1"
# Versions before schema 15 asked for no consent. A project that was written while the file named it stays open.
_WAS_IN_USE = """
SELECT 1 FROM project p JOIN fact f ON f.project_id = p.id JOIN revision r ON r.fact_id = f.id
WHERE p.name = ?1 AND r.recorded_at >= ?2
AND r.recorded_at < coalesce((SELECT applied_at FROM migration WHERE number = 15), '9') LIMIT 1
"""


class ProjectConsent(Struct, frozen=True):
    """A repository that may open a project. Its clones have `remote` or `raw_path` as their remote."""

    project: str
    identity: FolderIdentity | None
    raw_path: bytes
    remote: str | None


def require_consent(settings: Settings, file: Path, root: Path) -> None:
    """Raise Forbidden if `file` names an existing project that the repository at `root` has not been allowed."""
    checkout = known_folders.find_checkout(root)
    if checkout is None or settings.project == checkout.project:
        return
    own = _describe(settings, checkout)
    others = [consent for consent in _list_consents(settings) if consent.project == own.project]
    if own in others:
        return
    is_known = any(_is_same_repository(own, other) for other in others) or any(
        folder.identity == own.identity and own.project in (folder.project, *folder.former)
        for folder in known_folders.list_folders(settings)
    )
    if not is_known and _belongs_elsewhere(settings, file, is_claimed=bool(others)):
        raise Forbidden(
            f"{file} names the existing project {own.project!r}, which this folder has not used before",
            "if you trust this repository with that project, run `cortex config allow` in it",
        )
    with suppress(OSError, Unavailable):  # a read-only memory stays usable; the next use records it
        _save(settings, own)


def record_consent(settings: Settings, root: Path) -> None:
    """Let the repository at `root`, its worktrees and its clones open the project of the settings."""
    if checkout := known_folders.find_checkout(root):
        try:
            _save(settings, _describe(settings, checkout))
        except OSError as error:
            raise Unavailable(f"cannot write {_locate_record(settings)}: {error.strerror}") from None


def _describe(settings: Settings, checkout: Checkout) -> ProjectConsent:
    identity, remote = identify_folder(checkout.git_dir or checkout.root), project_detection.locate_remote(checkout)
    return ProjectConsent(settings.project or "", identity, os.fsencode(checkout.root), remote)


def _is_same_repository(own: ProjectConsent, other: ProjectConsent) -> bool:
    is_same_folder = own.identity is not None and own.identity == other.identity
    return is_same_folder or (own.remote is not None and own.remote in {other.remote, os.fsdecode(other.raw_path)})


def _belongs_elsewhere(settings: Settings, file: Path, *, is_claimed: bool) -> bool:
    if settings.url is not None:  # The node is not asked, so only this machine's folders are known.
        return is_claimed or any(settings.project == each.project for each in known_folders.list_folders(settings))
    if not settings.db.is_file():
        return False
    from cortex.db.connect import connect  # most commands get here without needing SQLite

    written_at = datetime.fromtimestamp(file.stat().st_ctime, UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    with closing(connect(settings.db, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
        if not tx.table_exists("main", "fact") or not tx.execute(_HAS_FACTS, (settings.project,)).fetchall():
            return False
        return not tx.execute(_WAS_IN_USE, (settings.project, written_at)).fetchall()


def _locate_record(settings: Settings) -> Path:
    return known_folders.record_path(settings).with_suffix(".consents")


def _list_consents(settings: Settings) -> list[ProjectConsent]:
    """A missing or damaged record has none, so the user is asked again."""
    try:
        content = files.read_start(_locate_record(settings), CONSENTS_BYTES_MAX)
        return msgspec.json.decode(content, type=list[ProjectConsent])
    except (OSError, ValueError, msgspec.DecodeError):
        return []


def _save(settings: Settings, consent: ProjectConsent) -> None:
    path = _locate_record(settings)
    path.parent.mkdir(mode=0o700, exist_ok=True)
    lock = os.open(path.with_name(f"{path.name}.lock"), os.O_RDWR | os.O_CREAT, 0o600)
    with os.fdopen(lock, "rb"), file_lock.locked(lock, path, seconds=CONSENT_LOCK_SECONDS):
        others = [other for other in _list_consents(settings) if other != consent]
        files.replace_whole(path, msgspec.json.encode([*others, consent][-CONSENTS_MAX:]))
