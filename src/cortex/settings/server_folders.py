"""The folders in which a clone keeps what it knows of its servers. They are not in the database or its backups."""

import shutil
from pathlib import Path

from cortex.base import ids
from cortex.errors import Unavailable
from cortex.settings.table import Settings


def locate_server_folder(settings: Settings, url: str | None = None) -> Path:
    """Return the folder for the server at `url`, or else for that of the settings."""
    return _locate_root(settings) / ids.uuid8(str(url or settings.url))


def list_server_folders(settings: Settings) -> list[Path]:
    return [path for path in _locate_root(settings).glob("*") if path.is_dir()]


def remove_server_folders(settings: Settings, *, keep: list[str]) -> None:
    """Remove the folders of all servers but those at the URLs in `keep`."""
    kept = {locate_server_folder(settings, url) for url in keep}
    for folder in set(list_server_folders(settings)) - kept:
        try:
            shutil.rmtree(folder)
        except OSError as error:
            raise Unavailable(f"cannot remove {folder} ({error.strerror})", "delete it yourself") from None


def _locate_root(settings: Settings) -> Path:
    return Path(f"{settings.db}.servers")
