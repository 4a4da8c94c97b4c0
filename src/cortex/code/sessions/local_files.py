"""Files that a new worktree needs but git does not check out: local settings and environments."""

import fnmatch
import os
import shlex
import shutil
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from cortex.base.sensitive.secret_files import is_secret_file
from cortex.code.commands import environments
from cortex.code.model import CodeSession
from cortex.code.trees.model import name_some
from cortex.errors import Unavailable
from cortex.git.git_layout import find_git_folders, has_no_links
from cortex.git.program import Git

INCLUDE_FILE_NAME = ".worktreeinclude"

_SETTINGS_NAMES = (
    "*.local",
    "*.local.*",
    "local_settings.py",
    "local.properties",
    ".mcp.json",
    ".*-version",
    ".tool-versions",
)
# These are listed explicitly, because git reports a fully ignored folder without listing its files.
_NESTED_SETTINGS = (".claude/settings.local.json", ".codex/config.toml", ".cursor/mcp.json", ".vscode/settings.json")
_SUGGESTIONS_MAX = 3
_NODE_INSTALLS = {
    "pnpm-lock.yaml": "pnpm install",
    "yarn.lock": "yarn install",
    "bun.lock": "bun install",
    "bun.lockb": "bun install",
    "package-lock.json": "npm ci",
}
_PYTHON_INSTALLS = {
    "uv.lock": "uv sync",
    "poetry.lock": "poetry install",
    "pdm.lock": "pdm install",
    "Pipfile.lock": "pipenv sync",
}
_PIP_ARGUMENTS = {"requirements.txt": "-r requirements.txt", "pyproject.toml": "-e .", "setup.py": "-e ."}


class LocalFiles(NamedTuple):
    """The settings files and environments that git ignores in the worktree `source`."""

    source: Path
    settings: list[str]
    environments: list[str]
    # The files in `core.hooksPath`. Tools such as husky generate them, and git looks for them in each worktree.
    hooks: list[str]


def find_local_files(git: Git) -> LocalFiles:
    source = git.root
    ignored = _list_ignored(git, "--exclude-standard", "--directory")
    settings = {path for path in ignored if _is_settings_file(path)}
    settings.update(path for path in _NESTED_SETTINGS if path.partition("/")[0] in ignored)
    environment_paths = [path for path in ignored if environments.is_environment(source / path)]
    if (source / INCLUDE_FILE_NAME).is_file():
        inside = tuple(f"{path}/" for path in environment_paths)
        included = _list_ignored(git, f"--exclude-from={INCLUDE_FILE_NAME}")
        settings.update(git.select_ignored(path for path in included if not path.startswith(inside)))
    files = sorted(path for path in settings if (source / path).is_file())
    return LocalFiles(source, files, environment_paths, _list_hooks(git))


def select_still_ignored(local: LocalFiles, folder: Path) -> LocalFiles:
    """Drop the files that only uncommitted rules ignore. In the worktree `folder`, an agent would commit them."""
    git_folders = find_git_folders(folder)
    assert git_folders is not None
    ignored = Git(folder, git_folders).select_ignored([*local.settings, *(f"{one}/" for one in local.environments)])
    return local._replace(
        settings=[path for path in local.settings if path in ignored],
        environments=[path for path in local.environments if f"{path}/" in ignored],
    )


def _list_hooks(git: Git) -> list[str]:
    configured = git.run("config", "--type=path", "core.hooksPath").removesuffix("\n")
    folder = Path(os.path.normpath(configured))
    if not configured or folder.is_absolute() or not folder.parts or folder.parts[0] in {"..", ".git"}:
        return []
    ignored = _list_ignored(git, "--exclude-standard", "--", f":(literal){folder.as_posix()}")
    return [path for path in ignored if (git.root / path).is_file()]


def bring_local_files(local: LocalFiles, folder: Path, *, link: bool = False) -> list[str]:
    notes = _copy_settings(local, folder)
    cloned = []
    copied = []
    missing = []
    for path in _list_free(local.environments, folder):
        source = local.source / path
        destination = folder / path
        try:
            destination.parent.mkdir(parents=True, exist_ok=True)
            if link and not environments.loads_code_from(source, local.source):
                copied += [] if environments.link_environment(source, destination) else [path]
            else:
                paths = environments.PathMap({local.source: folder})
                environments.copy_environment(source, destination, paths, environments.clone_file)
                cloned.append(path)
        except OSError, Unavailable:
            missing.append(path)
    # Hooks come after environments, since they may be inside one.
    notes += _copy_files(local.source, local.hooks, folder, "Copied git's hooks")
    if cloned:
        notes.append(f"Cloned, so installing packages there does not affect the original: {name_some(cloned)}.")
    if copied:
        notes.append(f"Copied, because symbolic links cannot be created here: {name_some(copied)}.")
    if missing:
        notes += _explain_missing(folder, missing, link=link)
    return notes + describe_links(folder, local.environments)


def _explain_missing(folder: Path, missing: list[str], *, link: bool) -> list[str]:
    reason = "a link would load the original's code" if link else "sharing would let an install change the original"
    command = " && ".join(_suggest_install(folder, Path(path)) for path in missing[:_SUGGESTIONS_MAX])
    notes = [
        f"The folder starts without {name_some(missing)}: {reason}, and cloning is not possible here.",
        f"Run `{command}` in the folder. To automate that: `cortex command set setup {shlex.quote(command)}`.",
    ]
    if any(Path(path).name != "node_modules" for path in missing):
        notes.append("If your shell has the original's Python environment activated, run `deactivate` first.")
    return notes


def _suggest_install(folder: Path, environment: Path) -> str:
    project = folder / environment.parent
    name = shlex.quote(environment.name)
    if environment.name == "node_modules":
        choices = _NODE_INSTALLS
        fallback = "npm install"
    else:
        python, scripts = ("python", "Scripts") if sys.platform == "win32" else ("python3", "bin")
        fallback = f"{python} -m venv {name}"
        choices = _PYTHON_INSTALLS | {
            file: f"{fallback} && {name}/{scripts}/pip install {arguments}"
            for file, arguments in _PIP_ARGUMENTS.items()
        }
    command = next((command for file, command in choices.items() if (project / file).is_file()), fallback)
    return command if project == folder else f"(cd {shlex.quote(str(environment.parent))} && {command})"


def fill_scratch_folder(local: LocalFiles, folder: Path) -> list[str]:
    """Copy the settings and environments into a temporary folder. Raises OSError and Unavailable."""
    notes = _copy_settings(local, folder)
    paths = environments.PathMap({local.source: folder})
    for path in local.environments:
        if (folder / path).is_symlink():  # a rule such as `.venv/` does not match a link, so the tree included it
            (folder / path).unlink()
    for path in _list_free(local.environments, folder):
        environments.copy_environment(local.source / path, folder / path, paths, environments.copy_file)
    return notes


def describe_links(folder: Path, candidates: Iterable[str]) -> list[str]:
    linked = [
        one for one in candidates if environments.is_environment(folder / one) and environments.is_linked(folder, one)
    ]
    warning = (
        f"Linked to the original, which installing packages here would change or break: {name_some(linked)}. "
        "Delete the links before you install."
    )
    return [warning] if linked else []


def warn_of_links(session: CodeSession) -> list[str]:
    """Return a warning about linked environments in a session's folder, even if Cortex did not create the links."""
    folders = find_git_folders(Path(session.folder)) if session.folder else None
    git = Git(Path(str(session.folder)), folders) if folders else None
    return describe_links(git.root, _list_ignored(git, "--exclude-standard", "--directory")) if git else []


def _copy_settings(local: LocalFiles, folder: Path) -> list[str]:
    return _copy_files(local.source, local.settings, folder, "Copied, and never merged back")


def _copy_files(source: Path, paths: list[str], folder: Path, heading: str) -> list[str]:
    copied = []
    notes = []
    for path in _list_free(paths, folder):
        try:
            (folder / path).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(source / path, folder / path)
            copied.append(path)
        except OSError as error:
            notes.append(f"{path} could not be copied ({error.strerror}).")
    return notes + [f"{heading}: {name_some(copied)}."] * bool(copied)


def _list_ignored(git: Git, *options: str) -> list[str]:
    return [path.rstrip("/") for path in git.run("ls-files", "-z", "--others", "--ignored", *options).split("\0")[:-1]]


def _is_settings_file(path: str) -> bool:
    name = path.rpartition("/")[2]
    if ".tfstate" in name:  # two copies of Terraform state would both claim the same infrastructure
        return False
    return is_secret_file(path) or any(fnmatch.fnmatchcase(name, pattern) for pattern in _SETTINGS_NAMES)


def _list_free(paths: list[str], folder: Path) -> Iterator[str]:
    return (path for path in paths if has_no_links(folder / path) and not os.path.lexists(folder / path))
