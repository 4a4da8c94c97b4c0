"""Whether Cortex or its libraries were upgraded or edited since this process started."""

import os
import sys

from cortex.base.channel import PACKAGE

_UNUSED_FOLDERS = ("__pycache__", "bench", "dashboard")


class InstalledFiles:
    """The files of this installation as they are now."""

    def __init__(self) -> None:
        # The folder of installed packages changes whenever one is added, removed or upgraded.
        paths = [sys.executable, *(folder for folder in sys.path if folder.endswith("-packages"))]
        self._modules: dict[str, str] = {}
        for folder, below, names in os.walk(PACKAGE):
            below[:] = [name for name in below if name not in _UNUSED_FOLDERS]
            package = "cortex" + folder.removeprefix(PACKAGE).replace(os.sep, ".")
            for name in names:
                if name.endswith(".py"):
                    self._modules[f"{package}.{name[:-3]}".removesuffix(".__init__")] = f"{folder}{os.sep}{name}"
                elif not name.endswith(".md"):
                    paths.append(f"{folder}{os.sep}{name}")
        # `python -m` gives the entry point another name, and the client's entry point is never imported here.
        self._always = [*paths, *(path for name, path in self._modules.items() if name.endswith(".__main__"))]
        self._stamps = {path: _stamp(path) for path in (*paths, *self._modules.values())}

    def have_changed(self) -> bool:
        """Look at the data files and the imported modules. A module that is imported later is read as it is then."""
        imported = map(self._modules.__getitem__, self._modules.keys() & sys.modules.copy().keys())
        return any(_stamp(path) != self._stamps[path] for path in (*self._always, *imported))


def _stamp(path: str) -> tuple[int, int, int] | None:
    try:
        status = os.stat(path)  # noqa: PTH116 - a Path would cost more than the call
    except OSError:
        return None
    return status.st_ino, status.st_mtime_ns, status.st_size
