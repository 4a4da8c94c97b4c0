"""Exports as encrypted archives in a folder or bucket."""

import re
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cortex.backup.archive import decrypt_files, encrypt_files
from cortex.backup.storage import locations
from cortex.backup.storage.locations import Storage, open_location, write_verified
from cortex.backup.work_folder import make_work_folder
from cortex.base.progress import Progress
from cortex.errors import Invalid, Unavailable
from cortex.settings import Settings

# An archive holds one JSONL file, one CSV file or a folder of Markdown files.
EXPORT_NAMES = {"jsonl": "export.jsonl", "csv": "export.csv", "markdown": "export"}
_ENTRY = re.compile(r"export(\.jsonl|\.csv|/[^/\\:\0]+\.md)")


def choose_destination(settings: Settings, target: str) -> tuple[Storage, str]:
    """Return the storage and name for a new export. A random suffix keeps concurrent exports from colliding."""
    storage, name = open_location(settings, target)
    return storage, name or locations.choose_next_name(storage, "export", secrets.token_hex(4))


def store_export(
    settings: Settings, export: Path, storage: Storage, name: str, passphrase: str, progress: Progress
) -> None:
    """Encrypt and store the file or folder `export`, whose name must be one of EXPORT_NAMES."""
    paths = sorted(export.iterdir()) if export.is_dir() else [export]
    entries = [(path.relative_to(export.parent).as_posix(), path) for path in paths]
    write_verified(storage, name, encrypt_files(entries, passphrase, progress, low_memory=settings.edge_mode == "on"))


@contextmanager
def fetch_export(settings: Settings, source: str, passphrase: str, progress: Progress) -> Iterator[tuple[Path, str]]:
    """Decrypt an export into a private temporary folder. Yield its file or folder, and its source location."""
    storage, name = open_location(settings, source)
    name = name or locations.find_newest(storage, "export")
    location = storage.locate(name)
    with make_work_folder(settings.db) as folder:

        def place_entry(entry: str) -> Path:
            if not _ENTRY.fullmatch(entry):
                raise Invalid(f"{location} is not an export", "if it is a backup, use `cortex restore`")
            return folder / entry

        try:
            (folder / EXPORT_NAMES["markdown"]).mkdir()
            decrypt_files(storage.read(name), location, passphrase, place_entry, progress)
        except OSError as error:
            raise Unavailable(f"cannot write to {folder.parent}: {error.strerror}", "nothing was imported") from None
        yield next(folder / entry for entry in EXPORT_NAMES.values() if (folder / entry).exists()), location
