"""A pytest plugin that runs the quick tests by default, and the soak only on request.

A file or test that the command names runs whatever its tier, and so does whatever `-k` or `-m` selects.
"""

import os
import re
import sys
from collections import Counter
from pathlib import Path

import pytest
from tests.suites import is_system_file
from tests.tiers import durations

# Tests that take longer start first, so that no worker is left alone with one at the end.
LONG_SECONDS = 10
# More workers than this slow each other down.
WORKERS_MAX = 4


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    """Prepare the environment before any conftest.py reads it."""
    # Tests start hundreds of processes, and each would otherwise recompile all of Cortex.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    sys.dont_write_bytecode = False
    # The make targets put programs here.
    programs = str(early_config.rootpath / ".venv" / "bin")
    if programs not in os.get_exec_path():
        os.environ["PATH"] = os.pathsep.join([*os.get_exec_path(), programs])


@pytest.hookimpl(tryfirst=True)
def pytest_xdist_auto_num_workers(config: pytest.Config) -> int:
    """Use one worker more than there are cores, because tests also wait. Named files need none."""
    if config.option.capture == "no" or all(path.is_file() for path in resolve_arguments(config)):
        return 0
    return min(WORKERS_MAX, (os.cpu_count() or 1) + 1)


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(Selection(config))
    config.pluginmanager.register(durations.Labeller())
    if not hasattr(config, "workerinput"):
        config.pluginmanager.register(durations.Stopwatch(config.rootpath))


def resolve_arguments(config: pytest.Config) -> list[Path]:
    return [(config.invocation_params.dir / word.partition("::")[0]).resolve() for word in config.args]


def find_named_soak_tests(config: pytest.Config, items: list[pytest.Function]) -> set[pytest.Function]:
    """Return the tests of each argument that names a file or a test with nothing but soak cases."""
    soak_tests = set()
    for path, argument in zip(resolve_arguments(config), config.args, strict=True):
        name = argument.partition("::")[2]
        pattern = re.compile(rf"{re.escape(name)}(\[|::|$)" if name else "")
        named = [item for item in items if item.path == path and pattern.match(item.nodeid.partition("::")[2])]
        if all(item.get_closest_marker("soak") for item in named):
            soak_tests.update(named)
    return soak_tests


class Selection:
    """Marks the slow tests, and leaves out those that the command does not ask for."""

    def __init__(self, config: pytest.Config) -> None:
        self._record = {config.rootpath / file: slow for file, slow in durations.read_record(config.rootpath).items()}
        self._named_files = {path for path in resolve_arguments(config) if path.is_file()}
        self._names_folders = any(path.is_dir() for path in resolve_arguments(config))
        self._wants_slow = bool(config.option.markexpr or config.option.keyword)
        self._wants_soak = "soak" in config.option.markexpr

    def _get_slow_functions(self, path: Path) -> dict[str, float]:
        return self._record.get(path, {})

    def _is_slow_file(self, path: Path) -> bool:
        return is_system_file(path) or durations.list_test_functions(path) <= self._get_slow_functions(path).keys()

    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        """Do not import a file without quick tests. That saves time, and the file may need more packages."""
        if self._wants_slow or not collection_path.match("test_*.py") or collection_path in self._named_files:
            return None
        return self._is_slow_file(collection_path) or None

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Function]) -> None:
        slow_files = set(filter(self._is_slow_file, {item.path for item in items}))
        for item in items:
            if item.path in slow_files or self._is_slow(item):
                item.add_marker(pytest.mark.slow)
        wanted = set(filter(self._is_wanted, items)) | find_named_soak_tests(config, items)
        config.hook.pytest_deselected(items=[item for item in items if item not in wanted])
        items[:] = [item for item in items if item in wanted]
        if hasattr(config, "workerinput"):
            items[:] = self._put_long_first(items)

    def _is_slow(self, item: pytest.Function) -> bool:
        if item.get_closest_marker("system"):
            return True
        return durations.name_function(item) in self._get_slow_functions(item.path)

    def _is_wanted(self, item: pytest.Function) -> bool:
        if item.get_closest_marker("soak"):
            return self._wants_soak
        return self._wants_slow or item.path in self._named_files or not item.get_closest_marker("slow")

    def _put_long_first(self, items: list[pytest.Function]) -> list[pytest.Function]:
        functions = {(_name_unit(item), item.path, durations.name_function(item)) for item in items}
        seconds: Counter[str] = Counter()
        for unit, path, function in sorted(functions):
            seconds[unit] += self._get_slow_functions(path).get(function, 0)
        long_units = {unit: round(total) for unit, total in seconds.items() if total > LONG_SECONDS}
        return sorted(items, key=lambda item: -long_units.get(_name_unit(item), 0))

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if self._names_folders and not self._wants_slow:
            terminalreporter.line('Only the quick tests were selected. Add -m "not soak" for the slow ones too.')


def _name_unit(item: pytest.Function) -> str:
    """Name the tests that stay together: an xdist group, or the cases of one function."""
    mark = item.get_closest_marker("xdist_group")
    return mark.args[0] if mark else item.nodeid.partition("[")[0]
