"""The setting `hooks = "off"`, which keeps a run or a repository out of the memory.

It is read apart from the other settings, because it must also hold if one of those is invalid. A transcript does not
show the environment of its run, so the hooks leave a marker for each session that they ignore.
"""

import os
from collections.abc import Iterable
from pathlib import Path

from cortex.base import ids
from cortex.base.system.invocation import ENVIRON
from cortex.settings import project_detection, toml_file
from cortex.settings import settings as loading
from cortex.settings.value_types import RawSetting

_KEY = "hooks"
_VARIABLE = "CORTEX_HOOKS"


def find_origin(folder: Path | None) -> str | None:
    """Return the variable or the file that turns the hooks off in a folder, or None if they are on.

    Raises a CortexError if the setting cannot be read.
    """
    if text := ENVIRON.get(_VARIABLE, "").strip():
        if _is_off(text, _VARIABLE):
            return _VARIABLE
    elif _is_off_in_file(loading.home() / loading.CONFIG_FILE):
        return str(loading.home() / loading.CONFIG_FILE)
    files = _list_repository_files(folder) if folder else []
    return next((str(file) for file in files if _is_off_in_file(file)), None)


def mark_session(home: Path, session_id: str) -> None:
    """Keep a session out of the memory for good, even if it is resumed with the hooks on. Raises OSError."""
    marker = _locate_marker(home, session_id)
    marker.parent.mkdir(mode=0o700, exist_ok=True)
    marker.touch(0o600)


def is_marked(home: Path, session_ids: Iterable[str]) -> bool:
    return any(session_id and os.access(_locate_marker(home, session_id), os.F_OK) for session_id in session_ids)


def _locate_marker(home: Path, session_id: str) -> Path:
    return home / "hooks" / "off" / ids.uuid8(session_id)


def _list_repository_files(folder: Path) -> list[Path]:
    """List the files of a folder and of those above it in its repository. A subfolder cannot turn the hooks on.

    A worktree lacks a file that git does not track, so the file of the main working tree counts too.
    """
    folder = project_detection.resolve_path(folder)
    root = project_detection.find_worktree(folder)
    places = [place for place in (folder, *folder.parents) if place.is_relative_to(root)]
    if not (root / ".git").is_dir():
        checkout = project_detection.find_checkout(folder, home=project_detection.find_user_home() or Path("/"))
        places += [checkout.root] if checkout and checkout.root != root else []
    return [place / loading.REPOSITORY_FILE for place in places]


def _is_off_in_file(file: Path) -> bool:
    if not os.access(file, os.F_OK):
        return False
    is_own = file.name == loading.CONFIG_FILE
    text = toml_file.read(file, loading.SETTINGS_FILE_BYTES_MAX if is_own else loading.REPOSITORY_SETTINGS_BYTES_MAX)
    value = toml_file.parse(text, file).get(_KEY) if _KEY in text else None
    return value is not None and _is_off(value, str(file))


def _is_off(value: object, origin: str) -> bool:
    raw = RawSetting(value, origin, Path(), None, text=origin == _VARIABLE, environ={})
    return loading.parse_value(loading.find_setting(_KEY), raw)[0] == "off"
