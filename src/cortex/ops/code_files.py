"""Code memory support for `status`, `doctor`, `backup`, `project rename` and `project delete`.

A process without workspaces never loads code memory.
"""

from collections.abc import Callable
from pathlib import Path

from cortex.base.progress import Progress
from cortex.base.result import Result
from cortex.base.system.files import refuse_unreadable
from cortex.db.connect import Tx
from cortex.errors import Unavailable
from cortex.parts import PartSlot
from cortex.settings import Settings

WORK_FILES = "[!.]*/work.db"


class WorkspaceFigures(Result, frozen=True, kw_only=True):
    """A workspace, with the sizes of its index and its workspace database."""

    name: str
    root: str
    index_bytes: int
    work_bytes: int


MEASURE_WORKSPACES = PartSlot[Callable[[Settings], list[WorkspaceFigures]]]("workspaces")
LIST_WORKSPACES = PartSlot[Callable[[Settings, str], list[str]]]("workspaces")
MOVE_WORKSPACES = PartSlot[Callable[[Path, str, str], None]]("workspaces")
CHECK_WORKSPACES = PartSlot[Callable[[Settings, Progress], str]]("workspaces")
PACK_WORKSPACES = PartSlot[Callable[[Path, Tx], list[str]]]("workspaces")
LIST_SESSION_PARENTS = PartSlot[Callable[[Path], list[tuple[Path, Path]]]]("workspaces")
# The files whose versions were erased, and those that still have the text.
type ErasedFiles = tuple[list[str], list[str]]
# Takes a project (None for all), a text (None for any), and whether to erase or only to look.
FORGET_VERSIONS = PartSlot[Callable[[Settings, str | None, str | None, bool], ErasedFiles]]("workspaces")


def count_workspaces(settings: Settings) -> int:
    return sum(1 for _ in settings.code_folder.glob(WORK_FILES))


def has_only_code(settings: Settings) -> bool:
    """Check whether code memory is in use although the default database was never created."""
    is_unmade = settings.db == settings.home / "cortex.db" and not settings.node_key_path.exists()
    return is_unmade and count_workspaces(settings) > 0


def measure_workspaces(settings: Settings) -> list[WorkspaceFigures]:
    if count_workspaces(settings) and (measure := MEASURE_WORKSPACES.find()):
        return measure(settings)
    return []


def list_workspace_names(settings: Settings, project: str) -> list[str]:
    if not count_workspaces(settings):
        return []
    return LIST_WORKSPACES.require("list the project's workspaces")(settings, project)


def load_workspace_mover(settings: Settings) -> Callable[[Path, str, str], None] | None:
    """Return the function that gives a project's workspaces its new name, or None if there are no workspaces."""
    if not count_workspaces(settings):
        return None
    purpose = "move the workspaces to a renamed project"
    LIST_WORKSPACES.require(purpose)(settings, "")  # Refuse before the rename if another system has one open.
    return MOVE_WORKSPACES.require(purpose)


def add_work_files(settings: Settings, errors: list[str], target: Tx) -> None:
    """Pack the workspace databases into the backup `target`. Append an error for each one that is left out."""
    try:
        refuse_unreadable(settings.code_folder, WORK_FILES)
    except Unavailable as error:
        errors.append(f"a workspace is not in the backup: {error.message}")
    if not count_workspaces(settings):
        return
    if pack := PACK_WORKSPACES.find():
        errors += pack(settings.code_folder, target)
    else:
        errors.append("the workspaces are not in the backup: code memory is not installed")
