"""Restore of a full backup, which installs its keys and settings and saves a copy of every file that it replaces."""

import json
from contextlib import ExitStack, closing, suppress
from pathlib import Path, PurePosixPath

import apsw
from msgspec import structs

from cortex.backup import full_backup
from cortex.backup.archive import decrypt_files, read_chunks
from cortex.backup.carry_over import HUB_UNSET
from cortex.backup.encrypted_export import EXPORT_NAMES
from cortex.backup.restore_database import Restored, restore
from cortex.backup.storage import series
from cortex.backup.storage.locations import Storage, open_location
from cortex.backup.work_folder import make_work_folder
from cortex.base import times
from cortex.base.progress import Progress
from cortex.base.system import files, private_files
from cortex.db import migrate
from cortex.db.connect import connect
from cortex.errors import Corrupt, CortexError, Invalid, Unavailable
from cortex.ops.node_state import hub_state
from cortex.settings import CONFIG_FILE, SETTINGS, Settings, toml_file
from cortex.settings.settings import SETTINGS_FILE_BYTES_MAX

_CONFIG = f"home/{CONFIG_FILE}"
_HUB = "beside/hub/"
_ROOTS = (
    *(f"home/{name}" for name in full_backup.IN_HOME),
    *(f"beside/{name}" for name in full_backup.BESIDE_DATABASE),
)


def restore_all(
    settings: Settings, source: Path | str, passphrase: str, progress: Progress, *, restore_forgotten: bool = False
) -> Restored:
    """Decrypt a full backup, install its keys and settings, then restore the database as `restore` does.

    `source` is a file or S3 object, or a folder or prefix, in which case the newest backup in it is used. If the
    restore fails, the keys and settings are rolled back. It is safe to run again after a crash.
    """
    _refuse_foreign_file(settings)
    storage, archive = open_location(settings, str(source))
    if archive is None:
        archive = series.find_newest(storage, "backup")
        source = storage.locate(archive)
    try:
        with make_work_folder(settings.db) as folder, ExitStack() as undo:
            staged = unpack_archive(storage, archive, passphrase, folder, progress)
            database = staged.pop(full_backup.DATABASE)
            keeps_unset = _was_hub_unset(settings, staged)
            staged = {name: path for name, path in staged.items() if not (keeps_unset and name.startswith(_HUB))}
            carried = [name for name in full_backup.CARRIED_SETTINGS if f"setting/{name}" in staged]
            unset = [name for name in carried if full_backup.get_setting_path(settings, name) is None]
            settings = structs.replace(settings, **{name: settings.home / "keys" / name for name in unset})
            count, changes = len(staged), _adapt_config(settings, staged, unset, folder)
            saved_copies = [_install(path, _find_target_path(settings, name), undo) for name, path in staged.items()]
            restored = restore(settings, database, progress, restore_forgotten=restore_forgotten)
            undo.pop_all()
    except OSError as error:
        raise Unavailable(f"{error.filename or source}: {error.strerror}", "fix that, then restore again") from None
    if keeps_unset and HUB_UNSET not in restored.carried_over:
        restored = structs.replace(restored, carried_over=[HUB_UNSET, *restored.carried_over])
    replaced = [str(path) for path in saved_copies if path is not None] + restored.files_before
    return structs.replace(restored, source=str(source), files=count, files_before=replaced, settings_changed=changes)


def _was_hub_unset(settings: Settings, staged: dict[str, Path]) -> bool:
    """Check whether the backup names a hub that this database has since disconnected from.

    `hub unset` leaves the hub's folder in place, so that folder is evidence of an earlier connection.
    """
    if f"{_HUB}hub.json" not in staged or settings.hub_file.exists():
        return False
    if not (settings.hub_folder.exists() and settings.db.exists()):
        return False
    with suppress(CortexError, apsw.Error), full_backup.open_database(settings) as tx:
        return hub_state.read_info(tx) is None
    return False


def _refuse_foreign_file(settings: Settings) -> None:
    """Raise Invalid if the database file belongs to another program.

    Once a signing key is installed next to such a file, `restore` would mistake it for a damaged database.
    """
    if settings.db.exists() and not settings.node_key_path.exists():
        with (
            suppress(Corrupt, apsw.Error),
            closing(connect(settings.db, busy_timeout_ms=settings.busy_timeout_ms)) as tx,
        ):
            migrate.list_pending_migrations(tx, str(settings.db), migrate.load_migrations())


def unpack_archive(storage: Storage, name: str, passphrase: str, folder: Path, progress: Progress) -> dict[str, Path]:
    staged: dict[str, Path] = {}
    source = storage.locate(name)

    def place_entry(entry: str) -> Path:
        if entry.partition("/")[0] in EXPORT_NAMES.values():
            raise Invalid(f"{source} is an export, not a backup", "read it with `cortex import`")
        if entry in staged or not _is_known_entry(entry):
            raise Corrupt(f"{source} contains an unexpected entry: {entry[:200]!r}", "nothing was changed")
        staged[entry] = folder / f"{len(staged)}-{PurePosixPath(entry).name}"
        return staged[entry]

    decrypt_files(storage.read(name), source, passphrase, place_entry, progress)
    if full_backup.DATABASE not in staged:
        raise Corrupt(f"{source} contains no database", "use another backup")
    return staged


def _is_known_entry(name: str) -> bool:
    if name in {
        full_backup.DATABASE,
        *(f"setting/{one}" for one in full_backup.CARRIED_SETTINGS + full_backup.MEMBER_KEYS),
    }:
        return True
    plain = {"", ".", ".."}.isdisjoint(name.split("/")) and {"\\", ":", "\0"}.isdisjoint(name)
    return plain and any(PurePosixPath(name).is_relative_to(root) for root in _ROOTS)


def _find_target_path(settings: Settings, name: str) -> Path:
    kind, _, rest = name.partition("/")
    if kind == "setting":
        return Path(str(full_backup.get_setting_path(settings, rest)))
    return settings.home / rest if kind == "home" else Path(f"{settings.db}.{rest}")


def _adapt_config(settings: Settings, staged: dict[str, Path], unset: list[str], folder: Path) -> list[str]:
    """Replace the old machine's paths in the staged settings with this machine's, and return the changes."""
    local = _read_config(settings.home / CONFIG_FILE)
    saved = _read_config(staged[_CONFIG]) if _CONFIG in staged else local
    adapted, changes = dict(saved), []
    for setting in full_backup.PATH_SETTINGS:
        path = f"keys/{setting.name}" if setting.name in unset else local.get(setting.key)
        if path != saved.get(setting.key):
            adapted[setting.key] = path
            changes.append(f"{setting.key}: {path or 'not set'} (was {saved.get(setting.key, 'not set')})")
    if changes:
        if _CONFIG in staged:
            staged[f"{_CONFIG}.from-backup"] = staged[_CONFIG]  # Preserve the original file with its comments.
        lines = [f"{key} = {json.dumps(one, ensure_ascii=False)}\n" for key, one in adapted.items() if one is not None]
        staged[_CONFIG] = folder / CONFIG_FILE
        staged[_CONFIG].write_text("".join(lines), encoding="utf-8")
    return changes


def _read_config(path: Path) -> dict[str, object]:
    tables = {setting.key.partition(".")[0] for setting in SETTINGS if "." in setting.key}
    return dict(toml_file.flatten(toml_file.parse(toml_file.read(path, SETTINGS_FILE_BYTES_MAX), path), tables))


def _install(staged: Path, target: Path, undo: ExitStack) -> Path | None:
    """Install a file with mode 0600. If it replaces a different file, return the path of the saved copy."""
    target, saved_copy = target.resolve(), None
    private_files.make_folder(target.parent)
    if target.exists():
        # A receipts file that has grown since the backup is not replaced, because `vote-ledger resubmit` needs the
        # newer receipts.
        may_grow = target.name.endswith(full_backup.RECEIPTS)
        if (may_grow or target.stat().st_size == staged.stat().st_size) and _begins_with(target, staged):
            return None
        stamp = "".join(filter(str.isdigit, times.now()))
        saved_copy = target.with_name(f"{target.name}.before-restore-{stamp}.bak")
        _copy_file(target, saved_copy)
        undo.callback(saved_copy.replace, target)
    else:
        undo.callback(target.unlink, missing_ok=True)
    _copy_file(staged, target)
    return saved_copy


def _begins_with(path: Path, start: Path) -> bool:
    with path.open("rb") as file:
        return all(file.read(len(chunk)) == chunk for chunk in read_chunks(start))


def _copy_file(source: Path, target: Path) -> None:
    with files.replace_file(target) as file:
        file.writelines(read_chunks(source))
