"""Whether Cortex or its libraries were upgraded or edited since this process started."""

import os
import sys

from cortex.channel import PACKAGE

_UNUSED_FOLDERS = ("__pycache__", "bench", "dashboard")


class InstalledFiles:
    """The files of this installation as they are now."""

    def __init__(self) -> None:
        # The folder of installed packages changes whenever one is added, removed or upgraded.
        self._paths = [sys.executable, *(folder for folder in sys.path if folder.endswith("-packages"))]
        for folder, below, names in os.walk(PACKAGE):
            below[:] = [name for name in below if name not in _UNUSED_FOLDERS]
            self._paths += [f"{folder}{os.sep}{name}" for name in names if not name.endswith(".md")]
        self._stamps = [_stamp(path) for path in self._paths]

    def have_changed(self) -> bool:
        """Look at every file again. That takes a few milliseconds."""
        return self._stamps != [_stamp(path) for path in self._paths]


def _stamp(path: str) -> tuple[int, int, int] | None:
    try:
        status = os.stat(path)  # noqa: PTH116 - a Path would cost more than the call
    except OSError:
        return None
    return status.st_ino, status.st_mtime_ns, status.st_size
