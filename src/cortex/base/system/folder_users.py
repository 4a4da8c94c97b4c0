"""Detection of other processes that are using a folder."""

import os
import sys
from contextlib import suppress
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

    psutil.process_iter.cache_clear()  # a cached process would report the program that it ran earlier
    for process in psutil.process_iter(["name", "cwd", "exe"]):
        paths = [process.info["cwd"], process.info["exe"]]
        with suppress(psutil.Error, OSError):
            if sys.platform == "linux":  # psutil would leave out open folders
                for link in Path(f"/proc/{process.pid}/fd").iterdir():
                    with suppress(FileNotFoundError):  # it was just closed
                        paths.append(link.readlink())
            elif sys.platform != "win32":  # Windows is slow to list open files, and refuses to delete them anyway
                paths += (file.path for file in process.open_files())
        if process.pid != os.getpid() and any(path and Path(path).is_relative_to(folder) for path in paths):
            return FolderUser(process.pid, process.info["name"] or "")
    return None
