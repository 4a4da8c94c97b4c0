"""Restore of a full backup, which installs its keys and settings and saves a copy of every file that it replaces."""

import json
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath

import apsw
from msgspec import structs

from cortex.admin import private_backups
from cortex.backup import full_backup
from cortex.backup.archive import decrypt_files, read_chunks
from cortex.backup.carry_over import HUB_UNSET
from cortex.backup.encrypted_export import EXPORT_NAMES
from cortex.backup.restore_database import (
    Part,
    Restored,
    RestoreOptions,
    commit_restore,
    settle_restored,
    stage_restore,
)
from cortex.backup.staging import Staging, open_staging
from cortex.backup.storage import locations
from cortex.backup.storage.locations import Storage, open_location
from cortex.base.progress import Progress
from cortex.errors import Corrupt, CortexError, Invalid
from cortex.memory.state_records import HUB_INFO
from cortex.settings import CONFIG_FILE, SETTINGS, Settings, state_files, toml_file
from cortex.settings.settings import SETTINGS_FILE_BYTES_MAX
from cortex.trust.votes.receipts import receipt_file

_CONFIG = f"home/{CONFIG_FILE}"
_HUB = "beside/hub/"


def restore_all(
    settings: Settings,
    source: Path | str,
    passphrase: str,
    progress: Progress,
    *,
    restore_forgotten: bool = False,
    only: Part | None = None,
) -> Restored:
    """Decrypt a full backup, and restore its keys and settings together with the databases, as `restore` does.

    `source` is a file or S3 object, or a folder or prefix, in which case the newest backup in it is used. With `only`,
    keys and settings stay as they are, except that a missing signing key is restored.
    """
    storage, archive = open_location(settings, str(source))
    if archive is None:
        archive = locations.find_newest(storage, "backup")
        source = storage.locate(archive)
    with open_staging(settings) as staging:
        staged = unpack_archive(storage, archive, passphrase, staging.folder, progress)
        database = staged.pop(full_backup.DATABASE)
        if only is not None or _is_of_another_memory(staging, settings, database):
            wanted = set() if settings.node_key_path.exists() else {"setting/node_key"}
            staged = {name: path for name, path in staged.items() if name in wanted}
        keeps_unset = _was_hub_unset(settings, staged)
        staged = {name: path for name, path in staged.items() if not (keeps_unset and name.startswith(_HUB))}
        carried = [name for name in full_backup.CARRIED_SETTINGS if f"setting/{name}" in staged]
        unset = [name for name in carried if full_backup.get_setting_path(settings, name) is None]
        settings = structs.replace(settings, **{name: settings.home / "keys" / name for name in unset})
        count = len(staged)
        changes = _adapt_config(settings, staged, unset, staging.folder)
        receipts = {name: staged.pop(name) for name in list(staged) if name.endswith(full_backup.RECEIPTS)}
        replaced = _stage_files(staging, settings, staged)
        has_hub = f"{_HUB}hub.json" in staged or settings.hub_file.exists()
        options = RestoreOptions(str(source), only, restore_forgotten, has_hub)
        restored, erased = stage_restore(staging, settings, database, options, progress)
        restored.warnings.extend(_drop_reasons(receipts, erased))
        replaced += _stage_files(staging, settings, receipts)
        commit_restore(staging, settings, restored, storage.locate(archive))
    if not restore_forgotten:
        restored.warnings.extend(settle_restored(settings))
    if keeps_unset and HUB_UNSET not in restored.carried_over:
        restored = structs.replace(restored, carried_over=[HUB_UNSET, *restored.carried_over])
    replaced += restored.files_before
    return structs.replace(restored, files=count, files_before=replaced, settings_changed=changes)


def _is_of_another_memory(staging: Staging, settings: Settings, database: Path) -> bool:
    """Check whether the backup's settings would switch this machine between a server and a local database."""
    with staging.connect(database) as tx:
        is_of_client = private_backups.is_private_only(tx)
    return not is_of_client if settings.url is not None else is_of_client and settings.db.exists()


def _drop_reasons(receipts: dict[str, Path], erased: set[str]) -> Iterator[str]:
    """Remove the reasons of votes on erased facts, because they may quote them. Yield a warning for each failure."""
    if not erased:
        return
    for name, path in receipts.items():
        try:
            receipt_file.drop_reasons(path, *erased)
        except CortexError as error:
            yield f"the receipts {name} may still contain reasons of votes on forgotten facts: {error.message}"


def _was_hub_unset(settings: Settings, staged: dict[str, Path]) -> bool:
    """Check whether the backup names a hub that this database has since disconnected from.

    `hub unset` leaves the hub's folder in place, so that folder is evidence of an earlier connection.
    """
    if f"{_HUB}hub.json" not in staged or settings.hub_file.exists():
        return False
    if not (settings.hub_folder.exists() and settings.db.exists()):
        return False
    with suppress(CortexError, apsw.Error), full_backup.open_database(settings) as tx:
        return HUB_INFO.read(tx) is None
    return True  # The database is damaged. Its facts must not leave for a hub that it may have left.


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
    return state_files.is_entry(name, "encrypted")


def _find_target_path(settings: Settings, name: str) -> Path:
    kind, _, rest = name.partition("/")
    if kind == "setting":
        return Path(str(full_backup.get_setting_path(settings, rest)))
    return state_files.locate_entry(settings, name)


def _adapt_config(settings: Settings, staged: dict[str, Path], unset: list[str], folder: Path) -> list[str]:
    """Replace the old machine's paths in the staged settings with this machine's, and return the changes."""
    local = _read_config(settings.home / CONFIG_FILE)
    saved = _read_config(staged[_CONFIG]) if _CONFIG in staged else local
    adapted = dict(saved)
    changes = []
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


def _stage_files(staging: Staging, settings: Settings, staged: dict[str, Path]) -> list[str]:
    """Stage the files that differ from this machine's. Return the paths at which the replaced files will be saved."""
    saved = []
    for name, path in staged.items():
        target = _find_target_path(settings, name)
        if target.exists():
            # A receipts file that has grown since the backup is not replaced, because `vote-ledger resubmit` needs the
            # newer receipts.
            may_grow = target.name.endswith(full_backup.RECEIPTS)
            if (may_grow or target.stat().st_size == path.stat().st_size) and _begins_with(target, path):
                continue
            saved.append(str(staging.save_file(target)))
        staging.add_file(target, path)
    return saved


def _begins_with(path: Path, start: Path) -> bool:
    with path.open("rb") as file:
        return all(file.read(len(chunk)) == chunk for chunk in read_chunks(start))
