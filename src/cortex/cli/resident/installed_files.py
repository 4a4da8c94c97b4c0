"""Detection of upgrades or edits to Cortex and its libraries since this process started."""

import os
import sys

from cortex.base.channel import PACKAGE

_UNUSED_FOLDERS = ("__pycache__", "bench", "dashboard")


class InstalledFiles:
    """A snapshot of this installation's files."""

    def __init__(self) -> None:
        # The folder of installed packages changes whenever one is added, removed or upgraded.
        paths = [sys.executable, *(folder for folder in sys.path if folder.endswith("-packages"))]
        self._modules: dict[str, str] = {}
        for folder, subfolders, names in os.walk(PACKAGE):
            subfolders[:] = [name for name in subfolders if name not in _UNUSED_FOLDERS]
            package = "cortex" + folder.removeprefix(PACKAGE).replace(os.sep, ".")
            for name in names:
                if name.endswith(".py"):
                    self._modules[f"{package}.{name[:-3]}".removesuffix(".__init__")] = f"{folder}{os.sep}{name}"
                elif not name.endswith(".md"):
                    paths.append(f"{folder}{os.sep}{name}")
        # Always check entry points. `python -m` loads them as `__main__`, and this process never imports the client's.
        self._always = [*paths, *(path for name, path in self._modules.items() if name.endswith(".__main__"))]
        self._stamps = {path: _read_stamp(path) for path in (*paths, *self._modules.values())}

    def have_changed(self) -> bool:
        """Check the data files and the imported modules. Python has not read the other modules yet."""
        imported = map(self._modules.__getitem__, self._modules.keys() & sys.modules.copy().keys())
        return any(_read_stamp(path) != self._stamps[path] for path in (*self._always, *imported))


def _read_stamp(path: str) -> tuple[int, int, int] | None:
    try:
        status = os.stat(path)  # noqa: PTH116 - a Path would cost more than the call
    except OSError:
        return None
    return status.st_ino, status.st_mtime_ns, status.st_size
