"""A pytest plugin that runs one tier or some groups, and imports only the files that have such tests."""

import re
from collections import Counter
from pathlib import Path
from typing import Any

import pytest
from tests.tiers import durations
from tests.tiers.groups import Group, Groups
from tests.tiers.results import Results, SharedFixtureTimer
from tests.tiers.selection import divide_evenly

# The time to import and collect a typical test file.
IMPORT_SECONDS = 0.05
# Tests that take longer start first, so that no worker is left alone with one at the end.
LONG_SECONDS = 15
# A file with such a mark has no quick tests, and may import packages that `make test` does not install.
_FILE_MARK = re.compile(r"^pytestmark = .*\b(needs\(|needs_program\(|mark\.system|mark\.soak)", re.MULTILINE)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tier", choices=["quick", "slow"], help="run only the tests of this tier")
    parser.addoption("--groups", default="", help="run only these groups, separated by spaces")


def pytest_configure(config: pytest.Config) -> None:
    groups = Groups(config.rootpath)
    names = config.option.groups.split()
    try:
        selected = groups.select(names)
    except LookupError as error:
        raise pytest.UsageError(str(error)) from None
    config.pluginmanager.register(Filter(config, groups, selected))
    config.pluginmanager.register(SharedFixtureTimer())
    if not hasattr(config, "workerinput"):
        config.pluginmanager.register(Results(config, groups, names))


class Filter:
    """Leaves out the files and tests that the options do not ask for."""

    def __init__(self, config: pytest.Config, groups: Groups, selected: list[Group]) -> None:
        self._groups = groups
        self._selected = selected
        self._tier = config.option.tier
        self._record = durations.read_record(groups.root)
        self._promises = set(groups.promises.values())
        files = {file for group in selected for file in groups.list_files(group)}
        self._quick_files = set(filter(self._has_quick_tests, files))
        # A test that is named, as in `file.py::test_name`, runs whatever its tier.
        named = [config.invocation_params.dir / word.partition("::")[0] for word in config.args if "::" in word]
        self._named_files = {self._name_file(path.resolve()) for path in named}
        if self._tier == "quick":
            files = self._quick_files | self._named_files
        self._files = self._take_share(config, files)

    def _take_share(self, config: pytest.Config, files: set[str]) -> set[str]:
        """Give each worker its own files under `--dist each`, so that every file is collected only once."""
        worker = getattr(config, "workerinput", None)
        if worker is None or not worker["runs_all_collected"]:
            return files
        seconds = {file: self._get_entry(file).quick + IMPORT_SECONDS for file in files}
        shares = divide_evenly(seconds, worker["workercount"])
        return {file for file in files if worker["workerid"] == f"gw{shares[file]}"}

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node: Any) -> None:
        node.workerinput["runs_all_collected"] = node.config.option.dist == "each"

    def _get_entry(self, file: str) -> durations.FileRecord:
        return self._record.get(file, durations.FileRecord())

    def _is_quick(self, file: str, function: str) -> bool:
        return function not in self._get_entry(file).slow or f"{file}::{function}" in self._promises

    def _has_quick_tests(self, file: str) -> bool:
        path = self._groups.root / file
        if not self._groups.find_group(file).quick or _FILE_MARK.search(path.read_text(encoding="utf-8")):
            return False
        return any(self._is_quick(file, name) for name in durations.list_test_functions(path))

    def _name_file(self, path: Path) -> str:
        return path.relative_to(self._groups.root).as_posix()

    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        path = self._name_file(collection_path)
        if collection_path.is_dir():
            # Also skip the folder's conftest.py, which may import a package that is not installed.
            is_needed = any(file.startswith(f"{path}/") for file in self._files)
        else:
            is_needed = path in self._files
        return None if is_needed else True

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        selected = []
        deselected = []
        for item in items:
            if self._select(item):
                selected.append(item)
            else:
                deselected.append(item)
        config.hook.pytest_deselected(items=deselected)
        items[:] = selected if self._tier == "quick" else self._put_long_first(selected)

    def _select(self, item: pytest.Function) -> bool:
        """Check whether the test should run, and label it for the results."""
        file = self._name_file(item.path)
        marks = list(item.iter_markers("system"))
        group = self._groups.find_group(file, [need for mark in marks for need in mark.args])
        is_quick = not marks and file in self._quick_files and self._is_quick(file, _name_function(item))
        tier = "quick" if is_quick else "slow"
        item.user_properties += [("group", group.name), ("file", file), ("function", _name_function(item))]
        is_in_tier = self._tier in (None, tier) or file in self._named_files
        is_wanted = file in self._files and group in self._selected and is_in_tier
        return is_wanted and not item.get_closest_marker("soak")

    def _put_long_first(self, items: list[pytest.Function]) -> list[pytest.Function]:
        functions = {(_name_unit(item), self._name_file(item.path), _name_function(item)) for item in items}
        seconds: Counter[str] = Counter()
        for unit, file, function in sorted(functions):
            seconds[unit] += self._get_entry(file).slow.get(function, 0)
        long_units = {unit: round(total) for unit, total in seconds.items() if total > LONG_SECONDS}
        return sorted(items, key=lambda item: -long_units.get(_name_unit(item), 0))


def _name_function(item: pytest.Function) -> str:
    """Name the test's function, or its class, as the recorded durations do."""
    test_class = item.getparent(pytest.Class)
    name = test_class.name if test_class else item.originalname
    if item.get_closest_marker("system"):
        return name + durations.SYSTEM_CASES
    return name


def _name_unit(item: pytest.Function) -> str:
    """Name the tests that stay together: an xdist group, or the cases of one function."""
    mark = item.get_closest_marker("xdist_group")
    return mark.args[0] if mark else item.nodeid.partition("[")[0]
