"""The clients on this machine, and the locations of their configuration files."""

import os
import shutil
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Literal, NamedTuple

from cortex.base.system import client_folders
from cortex.base.system.invocation import get_current_folder
from cortex.errors import Unavailable
from cortex.integrations.clients import HOSTS, ClientProgram, Files
from cortex.settings import project_detection

type Scope = Literal["user", "project"]


class MachinePaths(NamedTuple):
    """The user's home, the project's folder, the environment, and `sys.platform`."""

    home: Path
    project: Path
    environ: Mapping[str, str]
    system: str


def read_machine_paths() -> MachinePaths:
    """Return the paths of this machine and the current project. Raises Unavailable if there is no home folder."""
    home = project_detection.find_user_home()
    if home is None:
        raise Unavailable("cannot find your home folder", "set HOME")
    folder = get_current_folder()
    return MachinePaths(
        home, project_detection.find_repository_root(folder, home=home) or folder, os.environ, sys.platform
    )


def choose_files_to_write(files: Files, scope: Scope, machine: MachinePaths) -> list[Path]:
    if replacement := _find_replacement(files, scope, machine):
        return replacement
    paths = list_files(files, scope, machine)
    if files.default:
        existing = [path for path in paths if os.access(path, os.F_OK)]
        return [*existing, *(path for path in paths if path.name == files.default), *paths][:1]
    return [path for path in paths if path.parent.is_dir()] or paths[:1]


def list_files(files: Files, scope: Scope, machine: MachinePaths) -> list[Path]:
    folders = client_folders.locate_client_folders(machine.home, machine.environ, machine.system)
    paths = _find_replacement(files, scope, machine)
    for name in files.user if scope == "user" else files.project:
        placeholder, has_placeholder, rest = name.removeprefix("{").partition("}/")
        if not has_placeholder:
            paths.append(machine.project / name)
        elif (folder := folders[placeholder]) is not None:
            paths.append(folder / rest)
    # An alternative such as `.clinerules` may be a folder, which the client skips.
    return [path for path in dict.fromkeys(paths) if not (files.default and os.path.isdir(path))]  # noqa: PTH112  # never raises


def _find_replacement(files: Files, scope: Scope, machine: MachinePaths) -> list[Path]:
    path = Path(machine.environ.get(files.variable, "") if files.variable and scope == "user" else "")
    return [path] if path.is_absolute() else []


def find_clients(machine: MachinePaths) -> list[ClientProgram]:
    """Return the clients that are on the PATH or have a configuration, without starting any."""
    return [client for client in HOSTS if _is_present(client, machine)]


def _is_present(client: ClientProgram, machine: MachinePaths) -> bool:
    traces = Files(client.traces, variable=client.servers.files.variable)
    if any(_is_trace(path, client.foreign) for path in list_files(traces, "user", machine)):
        return True
    return any(shutil.which(command, path=machine.environ.get("PATH", "")) for command in client.commands)


def _is_trace(path: Path, foreign: tuple[str, ...]) -> bool:
    try:
        content = [*path.iterdir()] if foreign else []
    except OSError:
        content = []
    return any(not any(map(each.match, foreign)) for each in content) if content else os.access(path, os.F_OK)
