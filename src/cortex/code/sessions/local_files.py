"""What a new folder needs and git does not bring: copies of local settings, and links to environments."""

import fnmatch
import os
import re
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple
from urllib.parse import unquote

from cortex.code.trees.git import Git
from cortex.code.trees.git_layout import read_text, real_path
from cortex.code.trees.model import name_some
from cortex.code.versions.secret_files import is_secret_file

INCLUDE_FILE_NAME = ".worktreeinclude"
# Inside an environment. Each folder builds its own.
ENVIRONMENT_CACHES = {".cache", ".vite", ".vite-temp", ".tmp"}

_SETTINGS_NAMES = (
    "*.local",
    "*.local.*",
    "local_settings.py",
    "local.properties",
    ".mcp.json",
    ".*-version",
    ".tool-versions",
)
# Git names only the folder if all of it is ignored.
_NESTED_SETTINGS = (".claude/settings.local.json", ".codex/config.toml", ".cursor/mcp.json", ".vscode/settings.json")
_QUOTED_PATH = re.compile(r"""['"]((?:/|[A-Za-z]:)[^'"\n]+)""")
_FILE_URL = re.compile(r'"file://(?:/(?=[A-Za-z]:))?([^"]+)')


class LocalFiles(NamedTuple):
    """Ignored paths of the worktree `source`. `unsafe` are the environments that would load its code."""

    source: Path
    settings: list[str]
    environments: list[str]
    unsafe: list[str]


def find_local_files(git: Git) -> LocalFiles:
    """The local settings and environments of a worktree."""
    source = git.root
    ignored = _list_ignored(git, "--exclude-standard", "--directory")
    settings = {path for path in ignored if _is_settings_file(path)}
    settings.update(path for path in _NESTED_SETTINGS if path.partition("/")[0] in ignored)
    found = [path for path in ignored if _is_environment(source / path)]
    if (source / INCLUDE_FILE_NAME).is_file():
        inside = tuple(f"{path}/" for path in found)
        included = _list_ignored(git, f"--exclude-from={INCLUDE_FILE_NAME}")
        settings.update(git.select_ignored(path for path in included if not path.startswith(inside)))
    unsafe = [path for path in found if _loads_own_code(source / path, source)]
    files = sorted(path for path in settings if (source / path).is_file())
    return LocalFiles(source, files, [path for path in found if path not in unsafe], unsafe)


def bring_local_files(local: LocalFiles, folder: Path) -> list[str]:
    """Copy and link into `folder`, replacing nothing. Returns what the user should know."""
    copied, linked = (
        [path for path in found if _is_free(folder / path)] for found in (local.settings, local.environments)
    )
    notes = []
    for done, bring in ((copied, shutil.copy2), (linked, _link_environment)):
        for path in list(done):
            try:
                (folder / path).parent.mkdir(parents=True, exist_ok=True)
                bring(local.source / path, folder / path)
            except OSError as error:
                done.remove(path)
                notes.append(f"{path} could not be brought along ({error.strerror}).")
    if copied:
        notes.append(f"Copied, and never merged back: {name_some(copied)}.")
    if linked:
        notes.append(f"Linked: {name_some(linked)}. Installing packages there changes the original too.")
    if local.unsafe:
        notes.append(f"Not linked, since it would load the code in {local.source}: {name_some(local.unsafe)}.")
    return notes


def _list_ignored(git: Git, *options: str) -> list[str]:
    return [path.rstrip("/") for path in git.run("ls-files", "-z", "--others", "--ignored", *options).split("\0")[:-1]]


def _is_settings_file(path: str) -> bool:
    name = path.rpartition("/")[2]
    if ".tfstate" in name:  # two copies of a state would each claim the same infrastructure
        return False
    return is_secret_file(path) or any(fnmatch.fnmatchcase(name, pattern) for pattern in _SETTINGS_NAMES)


def _is_environment(folder: Path) -> bool:
    return os.access(folder if folder.name == "node_modules" else folder / "pyvenv.cfg", os.R_OK)


def _is_free(path: Path) -> bool:
    return real_path(path) == path and not os.path.lexists(path)


def _link_environment(source: Path, destination: Path) -> None:
    """A folder of links, not one link: the rule `node_modules/` ignores no link, so `git add` would commit it."""
    destination.mkdir()
    for entry in source.iterdir():
        if entry.name == ".gitignore":  # git reads no rules through a link
            shutil.copy2(entry, destination)
        elif entry.name not in ENVIRONMENT_CACHES:
            (destination / entry.name).symlink_to(entry, entry.is_dir())


def _loads_own_code(environment: Path, source: Path) -> bool:
    """Whether the project itself is installed in an environment, so that tests would run the original's code."""
    if environment.name == "node_modules":
        links = (real_path(one) for glob in ("*", "@*/*") for one in environment.glob(glob) if one.is_symlink())
        return any(
            link.is_relative_to(source) and "node_modules" not in link.relative_to(source).parts for link in links
        )
    return any(
        place.is_relative_to(source) and not place.is_relative_to(environment)
        for glob in ("lib/*/site-packages", "Lib/site-packages")
        for packages in environment.glob(glob)
        for place in map(real_path, _list_install_sources(packages))
    )


def _list_install_sources(packages: Path) -> Iterator[Path]:
    """The folders that path files, import hooks, links and records of local installs point at."""
    yield from (entry for entry in packages.iterdir() if entry.is_symlink())
    for file in (*packages.glob("*.pth"), *packages.glob("*.egg-link"), *packages.glob("_*editable*.py")):
        text = read_text(file)
        yield from (packages / line for line in text.splitlines() if file.suffix != ".py")
        yield from map(Path, _QUOTED_PATH.findall(text))
    for file in packages.glob("*.dist-info/direct_url.json"):
        yield from (Path(unquote(path)) for path in _FILE_URL.findall(read_text(file)))
