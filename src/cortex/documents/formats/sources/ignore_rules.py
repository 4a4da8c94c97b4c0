"""Exclusions configured in a folder: `.gitignore` rules and the templates of an Obsidian vault."""

import importlib
import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from cortex.base.system.files import stat_or_none
from cortex.base.system.invocation import ENVIRON
from cortex.documents.formats import files
from cortex.documents.watchlist import checkouts
from cortex.errors import CortexError
from cortex.settings import project_detection

_SETTINGS_BYTES_MAX = 1 << 20
# The settings files under `.obsidian` that name templates, and the relevant key in each.
_TEMPLATE_SETTINGS = {
    "templates.json": "folder",
    "daily-notes.json": "template",
    "plugins/templater-obsidian/data.json": "templates_folder",
}


class IgnoreFile(NamedTuple):
    """The patterns of one file, and the folder that they apply to."""

    folder: Path
    patterns: Any


def read_ignore_files(folder: Path) -> list[IgnoreFile]:
    """Return a folder's ignore rules, lowest priority first. Raises CortexError or OSError if unreadable."""
    present = filter(os.path.isfile, (*_list_exclude_files(folder), folder / ".gitignore"))
    return [parse_ignore_file(folder, files.read_whole(path, _SETTINGS_BYTES_MAX)) for path in present]


def _list_exclude_files(folder: Path) -> list[Path]:
    """Return the user's and the clone's own exclude files, if the folder is the root of a checkout."""
    if not os.access(folder / ".git", os.F_OK):
        return []
    common = checkouts.locate_git_folders(folder)[1]
    home = project_detection.find_user_home() or folder
    user = Path(ENVIRON.get("XDG_CONFIG_HOME") or home / ".config", "git")
    configs = (Path(ENVIRON.get("GIT_CONFIG_GLOBAL") or home / ".gitconfig"), user / "config", common / "config")
    stamps = tuple(status and (status.st_ino, status.st_ctime_ns) for status in map(stat_or_none, configs))
    return [_read_excludes_setting(folder, stamps) or user / "ignore", common / "info/exclude"]


@lru_cache(maxsize=64)
def _read_excludes_setting(root: Path, _config_stamps: object) -> Path | None:
    """Return `core.excludesFile`. It is cached, because `--watch` lists its folders every second."""
    output = checkouts.run_git(root, "config", "--path", "--get", "core.excludesFile")
    return root / os.fsdecode(output).rstrip("\r\n") if output else None


def parse_ignore_file(folder: Path, content: bytes) -> IgnoreFile:
    spec = importlib.import_module("pathspec").GitIgnoreSpec
    patterns = []
    for line in os.fsdecode(content).splitlines():
        with suppress(ValueError):  # git also ignores invalid patterns
            patterns += spec.from_lines([line]).patterns
    return IgnoreFile(folder, spec(patterns))


def inherit_ignore_files(folder: Path) -> list[IgnoreFile]:
    """Return the ignore rules of a folder's ancestors in its repository.

    Return none if they ignore the folder itself, because the user explicitly asked to import it.
    """
    root = project_detection.find_repository_root(folder, home=project_detection.find_user_home() or Path("/"))
    above = [parent for parent in reversed(folder.parents) if root and parent.is_relative_to(root)]
    rules = [rule for parent in above for rule in read_ignore_files(parent)]
    return [] if is_ignored(folder, rules, is_folder=True) else rules


def is_ignored(path: Path, rules: Sequence[IgnoreFile], *, is_folder: bool) -> bool:
    """Check whether git ignores a path. The nearest ignore file with a matching pattern decides."""
    for folder, patterns in reversed(rules):
        ignored = patterns.check_file(path.relative_to(folder).as_posix() + "/" * is_folder).include
        if ignored is not None:
            return bool(ignored)
    return False


def is_ignored_in(root: Path, path: Path) -> bool:
    """Check whether a checkout's rules ignore a path or a folder above it. Unreadable rules ignore everything."""
    rules: list[IgnoreFile] = []
    folder = root
    for part in path.relative_to(root).parts:
        try:
            rules += read_ignore_files(folder)
        except CortexError, OSError:
            return True
        folder /= part
        if is_ignored(folder, rules, is_folder=os.path.isdir(folder)):  # noqa: PTH112 - never raises
            return True
    return False


def is_vault(folder: Path) -> bool:
    return os.access(folder / ".obsidian", os.F_OK)


def find_templates(vault: Path) -> Iterator[Path]:
    for name, key in _TEMPLATE_SETTINGS.items():
        path = vault / ".obsidian" / name
        # skip unreadable settings
        with suppress(CortexError, OSError, ValueError, RecursionError, msgspec.DecodeError):
            files.check_size(path)
            place = msgspec.json.decode(files.read_whole(path, _SETTINGS_BYTES_MAX), type=dict).get(key)
            if isinstance(place, str) and place.strip("/"):
                yield from (vault / f"{place.strip('/')}{suffix}" for suffix in ("", ".md"))
