"""Makes Python import a project from a copy instead of the original checkout, however the project was installed.

A command's interpreters load a copy of this file as `sitecustomize`, and they may be as old as 3.8.
"""

from __future__ import annotations

import importlib.machinery
import importlib.util
import json
import os
import sys
from pathlib import Path
from typing import Any

_HERE = Path(__file__).parent
_INSTALLED = {"site-packages", "dist-packages"}


class CopyFinder:
    """Asks the other finders, and replaces an answer that lies in an original by its counterpart."""

    def __init__(self, folders: list[list[str]]) -> None:
        self._folders = [(Path(old), Path(new)) for old, new in folders]
        self._standard_library = Path(os.path.realpath(os.__file__)).parent
        self._pending: set[str] = set()

    def map_path(self, path: str) -> str:
        """The counterpart of a path of the project's own code; any other path is returned as it is."""
        real = Path(os.path.realpath(path))
        for old, new in self._folders:
            if old in (real, *real.parents) and self._standard_library not in (real, *real.parents):
                inner = real.relative_to(old)
                is_own = old != new and _INSTALLED.isdisjoint(inner.parts) and real.suffix != ".zip"
                return str(new / inner) if is_own else path
        return path

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> Any:
        """Raises ModuleNotFoundError for a module that only the original has."""
        if name in self._pending:  # another finder delegates too
            return None
        self._pending.add(name)
        try:
            others = [one for one in sys.meta_path if one is not self and hasattr(one, "find_spec")]
            spec = next(filter(None, (one.find_spec(name, path, target) for one in others)), None)
        finally:
            self._pending.discard(name)
        if spec is None or not spec.has_location or not spec.origin:
            folders = list(spec.submodule_search_locations or ()) if spec else []
            if spec and folders != (mapped := [self.map_path(folder) for folder in folders]):
                spec.submodule_search_locations = mapped
            return spec
        origin = self.map_path(spec.origin)
        if origin != spec.origin and not Path(origin).exists():
            raise ModuleNotFoundError(f"No module named {name!r}: the copy has no {origin}", name=name)
        return spec if origin == spec.origin else importlib.util.spec_from_file_location(name, origin)


def _install() -> None:
    finder = CopyFinder(json.loads((_HERE / "folders.json").read_text(encoding="utf-8")))
    sys.path[:] = [finder.map_path(entry) for entry in sys.path if Path(entry) != _HERE]
    sys.meta_path.insert(0, finder)
    hidden = importlib.machinery.PathFinder.find_spec("sitecustomize")
    if hidden and hidden.loader:
        hidden.loader.exec_module(importlib.util.module_from_spec(hidden))


if __name__ == "sitecustomize":
    _install()
