"""The location and environment of the git program. Thin clients import this module, so it imports nothing heavy."""

import os
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from cortex.base.system.invocation import ENVIRON

TRUSTED_FOLDERS_MAX = 256

# These hold git's settings or locate its files. Other GIT_* variables, such as GIT_DIR in a hook, name one repository.
_INHERITED_PREFIXES = ("GIT_CONFIG_", "GIT_EXEC_PATH")
_TRUST_SETTING = "safe.directory"

# The values of `safe.directory` that clients of this process have in their environment.
_trusted_folders: tuple[str, ...] = ()


def list_program_folders() -> list[str]:
    """Return the absolute folders in PATH. Relative ones would point into the user's current repository."""
    return [folder for folder in os.get_exec_path(ENVIRON) if Path(folder).is_absolute()]


def find_git() -> str | None:
    """Return the path of git. On Windows, `shutil.which("git")` would prefer a file in the current folder."""
    import shutil  # slow to import, and hooks do not run git

    name = "git.exe" if os.name == "nt" else "git"
    return next(filter(shutil.which, (f"{folder}{os.sep}{name}" for folder in list_program_folders())), None)


def read_neutral_environment(environ: Mapping[str, str] = ENVIRON) -> dict[str, str]:
    """Return the environment for git, without the variables that would point it to another repository."""
    neutral = {
        name: value
        for name, value in environ.items()
        if not name.startswith("GIT_") or name.startswith(_INHERITED_PREFIXES)
    }
    for number, folder in enumerate(_trusted_folders, _count_settings(neutral)):
        neutral[f"GIT_CONFIG_KEY_{number}"] = _TRUST_SETTING
        neutral[f"GIT_CONFIG_VALUE_{number}"] = folder
        neutral["GIT_CONFIG_COUNT"] = str(number + 1)
    return neutral


def list_trusted_folders() -> list[str]:
    """Return the values of `safe.directory` in the environment, which is how sandboxes and containers set it."""
    settings = [
        (ENVIRON.get(f"GIT_CONFIG_KEY_{number}", ""), ENVIRON.get(f"GIT_CONFIG_VALUE_{number}", ""))
        for number in range(_count_settings(ENVIRON))
    ]
    if parameters := ENVIRON.get("GIT_CONFIG_PARAMETERS"):  # how `git -c` passes settings to its hooks and aliases
        import shlex  # rarely needed

        with suppress(ValueError):  # git reports the bad quoting itself
            settings += [word.partition("=")[::2] for word in shlex.split(parameters)]
    return [folder for name, folder in settings if name.lower() == _TRUST_SETTING and folder and folder.isprintable()]


def trust_folders(folders: Iterable[str]) -> None:
    """Add a client's values of `safe.directory`. A shared process has only the environment of its first client."""
    global _trusted_folders  # noqa: PLW0603
    _trusted_folders = tuple(dict.fromkeys([*_trusted_folders, *folders]))[-TRUSTED_FOLDERS_MAX:]


def _count_settings(environ: Mapping[str, str]) -> int:
    count = environ.get("GIT_CONFIG_COUNT", "")
    return min(int(count), len(environ)) if count.isdecimal() else 0
