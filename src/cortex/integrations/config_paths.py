"""Where the files of a host lie on this machine."""

import os
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Literal, NamedTuple, TypeAlias

from cortex.base.system import client_folders
from cortex.base.system.invocation import current_folder
from cortex.errors import Unavailable
from cortex.integrations.clients import Files
from cortex.settings import project_detection

Scope: TypeAlias = Literal["user", "project"]


class MachinePaths(NamedTuple):
    """The person's home, the project's folder, the environment, and the system, as Python names it."""

    home: Path
    project: Path
    environ: Mapping[str, str]
    system: str


def this_machine() -> MachinePaths:
    """The machine and the project that we are in. Raises Unavailable where no home is known."""
    home = project_detection.user_home()
    if home is None:
        raise Unavailable("no home directory is known", "set HOME")
    folder = current_folder()
    return MachinePaths(home, project_detection.repository_root(folder, home=home) or folder, os.environ, sys.platform)


def files_to_write(files: Files, scope: Scope, ground: MachinePaths) -> list[Path]:
    """The files to write: each whose folder is there, or else the first that this machine can have."""
    paths = all_files(files, scope, ground)
    return [path for path in paths if path.parent.is_dir()] or paths[:1]


def all_files(files: Files, scope: Scope, ground: MachinePaths) -> list[Path]:
    """All files where the host may look, on this machine."""
    if scope == "project":
        return [ground.project / name for name in files.project]
    folders = client_folders.client_folders(ground.home, ground.environ, ground.system)
    found = []
    for name in files.user:
        stands, _, rest = name.removeprefix("{").partition("}/")
        if (folder := folders[stands]) is not None:
            found.append(folder / rest)
    return found
