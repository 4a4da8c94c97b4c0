"""The folders in which a clone keeps what it knows of its servers. They are not in the database or its backups."""

from pathlib import Path

from cortex.base import ids
from cortex.settings.table import Settings


def locate_server_folder(settings: Settings, url: str | None = None) -> Path:
    """Return the folder for the server at `url`, or else for that of the settings."""
    return _locate_root(settings) / ids.uuid8(str(url or settings.url))


def list_server_folders(settings: Settings) -> list[Path]:
    return [path for path in _locate_root(settings).glob("*") if path.is_dir()]


def _locate_root(settings: Settings) -> Path:
    return Path(f"{settings.db}.servers")
