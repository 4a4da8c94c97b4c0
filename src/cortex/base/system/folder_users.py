"""Detection of other processes that are using a folder."""

import os
import sys
from pathlib import Path
from typing import NamedTuple


class FolderUser(NamedTuple):
    """A process id and its program's name."""

    pid: int
    name: str


def find_folder_user(folder: Path) -> FolderUser | None:
    """Find another process whose working directory, program or open file is inside `folder`, a resolved path.

    Processes that this user may not inspect are missed.
    """
    import psutil  # slow to import, and few jobs remove a folder

    fields = ["name", "cwd", "exe"]
    if sys.platform != "win32":  # Windows is slow to list open files, and refuses to delete them anyway
        fields.append("open_files")
    psutil.process_iter.cache_clear()  # a cached process would report the program that it ran earlier
    for process in psutil.process_iter(fields):
        info = process.info
        paths = [info["cwd"], info["exe"], *(file.path for file in info.get("open_files") or ())]
        if process.pid != os.getpid() and any(path and Path(path).is_relative_to(folder) for path in paths):
            return FolderUser(process.pid, info["name"] or "")
    return None
