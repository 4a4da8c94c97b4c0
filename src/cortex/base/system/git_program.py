"""The location and environment of the git program. Thin clients import this module, so it imports nothing heavy."""

import os
import shutil
from pathlib import Path

from cortex.base.system.invocation import ENVIRON

# These locate git's own files. Other GIT_* variables, such as GIT_DIR in a git hook, apply to one repository.
_INHERITED_VARIABLES = {"GIT_CONFIG_GLOBAL", "GIT_CONFIG_SYSTEM", "GIT_CONFIG_NOSYSTEM", "GIT_EXEC_PATH"}


def list_program_folders() -> list[str]:
    """Return the absolute folders in PATH. Relative ones would point into the user's current repository."""
    return [folder for folder in os.get_exec_path(ENVIRON) if Path(folder).is_absolute()]


def find_git() -> str | None:
    """Return the path of git. On Windows, `shutil.which("git")` would prefer a file in the current folder."""
    name = "git.exe" if os.name == "nt" else "git"
    return next(filter(shutil.which, (f"{folder}{os.sep}{name}" for folder in list_program_folders())), None)


def read_neutral_environment() -> dict[str, str]:
    return {
        name: value for name, value in ENVIRON.items() if not name.startswith("GIT_") or name in _INHERITED_VARIABLES
    }
