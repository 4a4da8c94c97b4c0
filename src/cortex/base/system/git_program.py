"""Where the git program is, and what it may inherit. Clients import this module, so it imports nothing heavy."""

import os
import shutil
from pathlib import Path

from cortex.base.system.invocation import ENVIRON

# These name git's own files. Any other GIT_* variable, such as GIT_DIR in a git hook, is about one repository.
_INHERITED_VARIABLES = {"GIT_CONFIG_GLOBAL", "GIT_CONFIG_SYSTEM", "GIT_CONFIG_NOSYSTEM", "GIT_EXEC_PATH"}


def list_program_folders() -> list[str]:
    """The absolute folders of PATH. A relative one would lead into the repository that the user is in."""
    return [folder for folder in os.get_exec_path(ENVIRON) if Path(folder).is_absolute()]


def find_git() -> str | None:
    """The path of git. On Windows, `shutil.which("git")` would prefer a file in the current folder."""
    name = "git.exe" if os.name == "nt" else "git"
    return next(filter(shutil.which, (f"{folder}{os.sep}{name}" for folder in list_program_folders())), None)


def read_neutral_environment() -> dict[str, str]:
    """The environment without git's variables about one repository."""
    return {
        name: value for name, value in ENVIRON.items() if not name.startswith("GIT_") or name in _INHERITED_VARIABLES
    }
