"""The groups of tests that `groups.toml` declares, and the files that each of them depends on."""

import re
import tomllib
from collections.abc import Iterable
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import cached_property
from pathlib import Path, PurePosixPath

TABLE = "tests/tiers/groups.toml"
# The group of every test that no other group claims. It always runs.
CORE = "core"
# The Makefile loads these into every run.
PLUGINS = {"tests/temporary_files.py"}
# Imports by a bare name, and from the `tests` package. It also finds those in scripts that tests keep as strings.
_IMPORT = re.compile(r"^\s*(?:from (tests\b[\w.]* import (?:\([^)]*\)|.*)|\w+ )|import ([\w., ]+))", re.MULTILINE)


@dataclass(frozen=True)
class Group:
    """A table of `groups.toml`, which explains the fields."""

    name: str
    tests: tuple[str, ...] = ()
    inputs: tuple[str, ...] = ()
    programs: tuple[str, ...] = ()
    needs: tuple[str, ...] = ()
    also_in: tuple[str, ...] = ()
    quick: bool = True


def matches(path: str, patterns: Iterable[str]) -> bool:
    """Check the path against shell patterns. A pattern that ends with a slash stands for everything in a folder."""
    return any(fnmatchcase(path, pattern + "*" if pattern.endswith("/") else pattern) for pattern in patterns)


def is_test_file(path: str) -> bool:
    """Check for the names that pytest collects."""
    return path.startswith("tests/") and matches(PurePosixPath(path).name, ["test_*.py", "*_test.py"])


class Groups:
    """The groups of the checkout at `root`. All paths are relative to it, with forward slashes."""

    def __init__(self, root: Path) -> None:
        self.root = root
        table = tomllib.loads((root / TABLE).read_text(encoding="utf-8"))
        self.promises: dict[str, str] = table.get("promises", {})
        self.by_name = {name: Group(name, **fields) for name, fields in table["groups"].items()}
        self.heavy = [group for group in self.by_name.values() if group.name != CORE]

    @cached_property
    def modules(self) -> list[str]:
        """The Python files under `tests`."""
        return sorted(path.relative_to(self.root).as_posix() for path in (self.root / "tests").rglob("*.py"))

    @cached_property
    def test_files(self) -> list[str]:
        return [path for path in self.modules if is_test_file(path)]

    def select(self, names: list[str]) -> list[Group]:
        """Return the named groups, or all if there are no names."""
        for name in names:
            if name not in self.by_name:
                raise LookupError(f"unknown group {name!r}: the groups are {', '.join(self.by_name)}")
        return [group for group in self.by_name.values() if group.name in names or not names]

    def find_group(self, file: str, needs: Iterable[str] = ()) -> Group:
        """Return the group of a test in this file. `needs` are the programs that its system marks name."""
        for group in self.heavy:
            if matches(file, group.also_in) and any(need in group.needs for need in needs):
                return group
        return next((group for group in self.heavy if matches(file, group.tests)), self.by_name[CORE])

    def list_files(self, group: Group) -> list[str]:
        """List the files that can hold tests of the group."""
        return [file for file in self.test_files if self.find_group(file) is group or matches(file, group.also_in)]

    def find_dependents(self, path: str) -> set[str]:
        """Return the groups whose inputs include the path. An empty set means that no group claims it."""
        declared = {group.name for group in self.by_name.values() if matches(path, group.inputs)}
        if path.startswith("docs/"):
            # Some tests run the examples of a page.
            return declared | self._find_mentions(PurePosixPath(path).name)
        if not path.startswith("tests/"):
            return declared
        users = self._find_users(path)
        if is_test_file(path):
            return declared | users | {self.find_group(path).name}
        # Tests also use the data files in their folder, or below it, without naming them.
        for folder in PurePosixPath(path).parents:
            if folder in self._groups_by_folder:
                return declared | users | self._groups_by_folder[folder]
        return declared | users

    def _find_users(self, path: str) -> set[str]:
        """Return the groups that import a file under `tests`, or that name it, as they do to start a script."""
        file = PurePosixPath(path)
        importers = {name for name, modules in self._used_modules.items() if path in modules}
        if file.name == "conftest.py":
            return importers
        is_deleted_module = file.suffix == ".py" and path not in self.modules
        return importers | self._find_mentions(file.stem if is_deleted_module else file.name)

    def _find_mentions(self, word: str) -> set[str]:
        return {name for name, text in self._sources.items() if word in text}

    @cached_property
    def _groups_by_folder(self) -> dict[PurePosixPath, set[str]]:
        groups: dict[PurePosixPath, set[str]] = {}
        for group in self.by_name.values():
            for file in self.list_files(group):
                groups.setdefault(PurePosixPath(file).parent, set()).add(group.name)
        return groups

    @cached_property
    def _sources(self) -> dict[str, str]:
        """For each group, the text of its test files and their helpers."""
        return {
            name: "\n".join((self.root / module).read_text(encoding="utf-8") for module in modules)
            for name, modules in self._used_modules.items()
        }

    @cached_property
    def _used_modules(self) -> dict[str, set[str]]:
        """For each group, its test files and the modules under `tests` that these load, directly or not."""
        loads = {module: self._find_loaded_modules(module) for module in self.modules}
        used = {}
        for group in self.by_name.values():
            pending = self.list_files(group)
            used[group.name] = set(pending)
            while pending:
                added = loads[pending.pop()] - used[group.name]
                used[group.name] |= added
                pending += added
        return used

    def _find_loaded_modules(self, module: str) -> set[str]:
        """Return the module's plugins and conftest files, and every module under `tests` with a name that it imports."""
        loaded = {f"{folder}/conftest.py" for folder in PurePosixPath(module).parents}
        loaded &= self._modules_by_name.get("conftest", set())
        loaded |= PLUGINS.intersection(self.modules)
        for statement in _IMPORT.findall((self.root / module).read_text(encoding="utf-8")):
            for name in set(re.findall(r"\w+", " ".join(statement))) - {"conftest"}:
                loaded |= self._modules_by_name.get(name, set())
        return loaded

    @cached_property
    def _modules_by_name(self) -> dict[str, set[str]]:
        modules: dict[str, set[str]] = {}
        for module in self.modules:
            modules.setdefault(PurePosixPath(module).stem, set()).add(module)
        return modules
