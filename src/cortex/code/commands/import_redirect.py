"""Makes Python import a project from a copy instead of the original checkout, however the project was installed.

A command's interpreters load a copy of this file as `sitecustomize`, and they may be as old as 3.8.
"""

from __future__ import annotations

import csv
import importlib.machinery
import importlib.util
import json
import os
import sys
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

_HERE = Path(__file__).parent
_INSTALLED = {"site-packages", "dist-packages"}
_SOURCE_FOLDERS = ("src", "lib", "python", "")


class CopyFinder:
    """Asks the other finders, and replaces an answer that lies in an original by its counterpart."""

    def __init__(self, folders: list[list[str]]) -> None:
        self._folders = [(Path(old), Path(new)) for old, new in folders]
        self._standard_library = Path(os.path.realpath(os.__file__)).parent
        self._pending: set[str] = set()
        self._installed: dict[Path, dict[str, Path]] = {}

    def map_path(self, path: str) -> str:
        """The counterpart of a path of the project's own code; any other path is returned as it is."""
        real = Path(os.path.realpath(path))
        for old, new in self._folders:
            if old in (real, *real.parents) and self._standard_library not in (real, *real.parents):
                inner = real.relative_to(old)
                is_own = old != new and _INSTALLED.isdisjoint(inner.parts) and real.suffix != ".zip"
                return str(new / inner) if is_own else path
        return path

    def map_installed(self, path: str) -> str:
        """The copy's source of a module that `pip install .` put into an environment; else the path as it is."""
        packages = next((folder for folder in Path(path).parents if folder.name in _INSTALLED), None)
        if packages is None or not path.endswith(".py"):
            return path
        if packages not in self._installed:
            self._installed[packages] = {}  # reading the records may import a codec
            self._installed[packages] = self._list_installed(packages)
        module = Path(path).relative_to(packages).as_posix()
        project = self._installed[packages].get(module)
        if project is None:
            return path
        copy = Path(self.map_path(str(project)))
        for root in (copy, project):
            for folder in _SOURCE_FOLDERS:
                if (root / folder / module).is_file():
                    return str(copy / folder / module)
        if module.endswith("/_version.py"):  # the build writes it
            return path
        raise ImportError(f"{path} was installed from {project}, but has no source there; use `pip install -e`")

    def _list_installed(self, packages: Path) -> dict[str, Path]:
        """The files that were copied from a project in an original, each with that project's folder."""
        files: dict[str, Path] = {}
        for record in packages.glob("*.dist-info/direct_url.json"):
            origin = json.loads(record.read_bytes())
            project = unquote(urlsplit(origin["url"]).path)
            if "dir_info" in origin and not origin["dir_info"].get("editable") and self.map_path(project) != project:
                lines = record.with_name("RECORD").read_text(encoding="utf-8").splitlines()
                files.update((row[0], Path(project)) for row in csv.reader(lines) if row)
        return files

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
        origin = self.map_path(self.map_installed(spec.origin))
        if origin != spec.origin and not Path(origin).exists():
            raise ModuleNotFoundError(f"No module named {name!r}: the copy has no {origin}", name=name)
        if origin == spec.origin:
            return spec
        copied = importlib.util.spec_from_file_location(name, origin)
        if copied and copied.submodule_search_locations and not _INSTALLED.isdisjoint(Path(spec.origin).parts):
            # The installed folder has the compiled modules.
            copied.submodule_search_locations += spec.submodule_search_locations or []
        return copied


def _install() -> None:
    finder = CopyFinder(json.loads((_HERE / "folders.json").read_text(encoding="utf-8")))
    sys.path[:] = [finder.map_path(entry) for entry in sys.path if Path(entry) != _HERE]
    sys.meta_path.insert(0, finder)
    hidden = importlib.machinery.PathFinder.find_spec("sitecustomize")
    if hidden and hidden.loader:
        hidden.loader.exec_module(importlib.util.module_from_spec(hidden))


if __name__ == "sitecustomize":
    _install()
