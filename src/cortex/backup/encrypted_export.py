"""Exports as encrypted archives in a folder or bucket."""

import re
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cortex.backup.archive import decrypt_files, encrypt_files
from cortex.backup.storage import series
from cortex.backup.storage.locations import Storage, open_location, write_verified
from cortex.backup.work_folder import make_work_folder
from cortex.base.progress import Progress
from cortex.errors import Invalid, Unavailable
from cortex.settings import Settings

# An archive holds one of the two files, or the files of the folder.
EXPORT_NAMES = {"jsonl": "export.jsonl", "csv": "export.csv", "markdown": "export"}
_ENTRY = re.compile(r"export(\.jsonl|\.csv|/[^/\\:\0]+\.md)")


def choose_destination(settings: Settings, target: str) -> tuple[Storage, str]:
    """The storage and name of a new export. A random part keeps simultaneous exports apart."""
    storage, name = open_location(settings, target)
    return storage, name or series.choose_next_name(storage, "export", secrets.token_hex(4))


def store_export(
    settings: Settings, export: Path, storage: Storage, name: str, passphrase: str, progress: Progress
) -> None:
    """Encrypt the file or folder `export`, which has one of EXPORT_NAMES."""
    paths = sorted(export.iterdir()) if export.is_dir() else [export]
    entries = [(path.relative_to(export.parent).as_posix(), path) for path in paths]
    write_verified(storage, name, encrypt_files(entries, passphrase, progress, low_memory=settings.edge_mode == "on"))


@contextmanager
def fetch_export(settings: Settings, source: str, passphrase: str, progress: Progress) -> Iterator[tuple[Path, str]]:
    """Decrypt a whole export into a private temporary folder. Yields its file or folder, and where it came from."""
    storage, name = open_location(settings, source)
    name = name or series.find_newest(storage, "export")
    location = storage.locate(name)
    with make_work_folder(settings.db) as folder:

        def place_entry(entry: str) -> Path:
            if not _ENTRY.fullmatch(entry):
                raise Invalid(f"{location} is not an export", "a backup is read by `cortex restore`")
            return folder / entry

        try:
            (folder / EXPORT_NAMES["markdown"]).mkdir()
            decrypt_files(storage.read(name), location, passphrase, place_entry, progress)
        except OSError as error:
            raise Unavailable(f"{folder.parent} cannot be written ({error.strerror})", "nothing was imported") from None
        yield next(folder / entry for entry in EXPORT_NAMES.values() if (folder / entry).exists()), location
