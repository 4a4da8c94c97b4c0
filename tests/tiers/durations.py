"""Measure the tests, and record the slow ones in `durations.json`. `make durations` runs this module.

A test function that is not recorded is quick, so nobody has to edit the file for a new test.
"""

import json
import os
import re
import time
from collections import Counter
from collections.abc import Generator
from pathlib import Path
from typing import Any

import pytest
from tests.suites import uses_module_fixture

RECORD = "tests/tiers/durations.json"
# The latest measurement of each test function in this checkout: its seconds, and the most that a quick one may take.
MEASUREMENTS = ".pytest_cache/durations.json"
# A test function is slow if its average case or all its cases together take longer than this.
CASE_SECONDS_MAX = 0.2
FUNCTION_SECONDS_MAX = 1.0
# Durations vary from run to run. A recorded one changes only if it is wrong by more than this factor.
TOLERANCE = 2
# Follows the name of a function, for those of its cases that are system tests. These are never quick.
SYSTEM_CASES = " (system)"
_TEST_FUNCTION = re.compile(r"^(?:async def |def |class )?((?:test_|Test)\w+)", re.MULTILINE)

# The seconds of each slow function, by file.
Record = dict[str, dict[str, float]]
# A file and a test function in it.
Function = tuple[str, str]


def list_test_functions(path: Path) -> set[str]:
    """List a file's test functions and classes without importing it."""
    return set(_TEST_FUNCTION.findall(path.read_text(encoding="utf-8")))


def name_function(item: pytest.Function) -> str:
    """Name the test's function, or its class, as the record does."""
    test_class = item.getparent(pytest.Class)
    name = test_class.name if test_class else item.originalname
    return name + SYSTEM_CASES if item.get_closest_marker("system") else name


class Labeller:
    """Adds to each report what `Stopwatch` needs to know, since that may run in another process."""

    def __init__(self) -> None:
        self._fixture_seconds: Counter[str] = Counter()

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef: pytest.FixtureDef) -> Generator[None, object, object]:
        start = time.perf_counter()
        try:
            return (yield)
        finally:
            if fixturedef.scope != "function":
                self._fixture_seconds[fixturedef.scope] += time.perf_counter() - start

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Function) -> Generator[None, Any, Any]:
        report = yield
        if not item.get_closest_marker("soak"):
            report.stays_quick = item.get_closest_marker("quick") is not None
            report.function = (item.nodeid.partition("::")[0], name_function(item))
            report.shared_seconds = dict(self._fixture_seconds)
            report.uses_module_fixture = uses_module_fixture(item)
        self._fixture_seconds.clear()
        return report


class Stopwatch:
    """Adds up each function's time. The users of a module's fixtures share their time, and a session's are free."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._seconds: Counter[Function] = Counter()
        self._cases: Counter[Function] = Counter()
        self._module_seconds: Counter[str] = Counter()
        self._module_users: dict[str, list[Function]] = {}
        # The time of a skipped or failed test says nothing about its tier.
        self._incomplete: set[Function] = set()

    def pytest_runtest_logreport(self, report: Any) -> None:
        if not hasattr(report, "function"):
            return
        file, name = report.function
        self._seconds[file, name] += max(0, report.duration - sum(report.shared_seconds.values()))
        self._module_seconds[file] += report.shared_seconds.get("module", 0)
        if report.stays_quick:
            self._seconds[file, name] = 0
        if not report.passed:
            self._incomplete.add((file, name))
        if report.when == "call":
            self._cases[file, name] += 1
            if report.uses_module_fixture and not report.stays_quick:
                self._module_users.setdefault(file, []).append((file, name))

    def pytest_sessionfinish(self) -> None:
        for file, users in self._module_users.items():
            for function in users:
                self._seconds[function] += self._module_seconds[file] / len(users)
        measurements = _read_json(self._root / MEASUREMENTS)
        for file, name in self._cases.keys() - self._incomplete:
            seconds_max = min(self._cases[file, name] * CASE_SECONDS_MAX, FUNCTION_SECONDS_MAX)
            measurements.setdefault(file, {})[name] = (self._seconds[file, name], seconds_max)
        if self._cases:
            _write_json(self._root / MEASUREMENTS, measurements)


def read_record(root: Path) -> Record:
    return _read_json(root / RECORD)


def update_record(root: Path) -> None:
    """Record the latest measurements, and drop deleted tests."""
    record = read_record(root)
    for file, functions in _read_json(root / MEASUREMENTS).items():
        for name, (seconds, seconds_max) in functions.items():
            _update_function(record.setdefault(file, {}), name, seconds, seconds_max)
    for file, slow in record.items():
        existing = list_test_functions(root / file) if (root / file).exists() else set()
        record[file] = {name: seconds for name, seconds in slow.items() if name.removesuffix(SYSTEM_CASES) in existing}
    _write_json(root / RECORD, {file: slow for file, slow in record.items() if slow})


def _update_function(slow: dict[str, float], name: str, seconds: float, seconds_max: float) -> None:
    if name in slow:
        seconds_max /= TOLERANCE  # or a test near the limit would change its tier with every run
    recorded = slow.get(name, 0)
    if seconds <= seconds_max and not name.endswith(SYSTEM_CASES):
        slow.pop(name, None)
    elif not recorded / TOLERANCE <= seconds <= recorded * TOLERANCE:
        slow[name] = round(seconds, 2)


def _read_json(path: Path) -> dict:
    return json.loads(path.read_bytes()) if path.exists() else {}


def _write_json(path: Path, value: object) -> None:
    """Replace the file in one step, because another run may be reading it."""
    path.parent.mkdir(parents=True, exist_ok=True)
    draft = path.with_suffix(f".{os.getpid()}")
    draft.write_text(json.dumps(value, indent=1, sort_keys=True) + "\n", encoding="utf-8")
    draft.replace(path)


if __name__ == "__main__":
    update_record(Path.cwd())
