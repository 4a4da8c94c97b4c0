"""Protection from foreign packages in the folders that Python searches before its installed packages.

Every command imports this module, so it uses only modules that Python loads at start-up.
"""

import os
import site
import sys

_PACKAGE_PARENT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))


def list_python_path() -> list[str]:
    """List the folders that PYTHONPATH has added to the module path."""
    value = "" if sys.flags.ignore_environment else os.environ.get("PYTHONPATH", "")
    return [os.path.abspath(folder) for folder in value.split(os.pathsep)] if value else []


def list_user_site() -> list[str]:
    """List the folder of `pip install --user`, if it is on the module path."""
    return [folder for folder in sys.path if folder == site.USER_SITE]


def holds_cortex(folders: list[str]) -> bool:
    return _PACKAGE_PARENT in folders


def prefer_installed_packages() -> None:
    """Search PYTHONPATH and the user's site folder last, unless Cortex itself is installed there.

    They stay on the path, because pip does not install a dependency that it finds in them. The variable is unchanged,
    because the user's own commands inherit it.
    """
    for folders in (list_python_path(), list_user_site()):
        if holds_cortex(folders):
            return
        sys.path.sort(key=folders.__contains__)
