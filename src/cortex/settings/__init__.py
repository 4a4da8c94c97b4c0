"""The frozen `Settings`, read from files, environment and flags, and detection of a folder's project."""

from cortex.settings.settings import (
    CONFIG_FILE,
    REPOSITORY_FILE,
    Loaded,
    get_default_project,
    holds_projects,
    home,
    load,
    resolve,
)
from cortex.settings.table import ENVIRONMENT_PREFIX, HOME_VARIABLES, SETTINGS, Setting, Settings

__all__ = [
    "CONFIG_FILE",
    "ENVIRONMENT_PREFIX",
    "HOME_VARIABLES",
    "REPOSITORY_FILE",
    "SETTINGS",
    "Loaded",
    "Setting",
    "Settings",
    "get_default_project",
    "holds_projects",
    "home",
    "load",
    "resolve",
]
