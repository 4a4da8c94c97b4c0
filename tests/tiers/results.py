"""Measure the tests of a run, print each group's time, and remember which groups have passed."""

import time
from collections import Counter
from collections.abc import Generator, Iterable
from pathlib import PurePosixPath
from typing import Any

import pytest
from tests.suites import NO_PRIVILEGE, uses_module_fixture
from tests.tiers import durations, passes
from tests.tiers.groups import Groups

# A quick test that takes this long is reported. The margin allows for a first import and a busy machine.
OVERDUE_SECONDS = 3 * durations.FUNCTION_SECONDS_MAX


class SharedFixtureTimer:
    """Reports the time of shared fixtures separately, because whichever test comes first pays for them."""

    def __init__(self) -> None:
        self._seconds: Counter[str] = Counter()

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef: pytest.FixtureDef) -> Generator[None, object, object]:
        start = time.perf_counter()
        try:
            return (yield)
        finally:
            if fixturedef.scope != "function":
                self._seconds[fixturedef.scope] += time.perf_counter() - start

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Function) -> Generator[None, Any, Any]:
        report = yield
        report.shared_seconds = dict(self._seconds)
        report.uses_module_fixture = uses_module_fixture(item)
        self._seconds.clear()
        return report


class Results:
    """Collects the reports of all workers. `names` are the groups that the run was asked for, if any."""

    def __init__(self, config: pytest.Config, groups: Groups, names: list[str]) -> None:
        self._groups = groups
        self._tier = config.option.tier
        self._measurements: durations.Measurements = {}
        self._module_seconds: Counter[str] = Counter()
        self._module_users: dict[str, list[durations.Measurement]] = {}
        self._seconds: Counter[str] = Counter()
        self._counts: Counter[str] = Counter()
        self._failed: set[str] = set()
        self._incomplete: set[str] = set()
        self._has_error = False
        self._has_crash = False
        # The file and name of each function with a case that passed, and of each with a case that failed.
        self._passing: set[tuple[str, str]] = set()
        self._failing: set[tuple[str, str]] = set()
        self._digests = {}
        if names and self._tier != "quick" and not _is_narrowed(config):
            self._digests = self._digest_inputs(names)

    def _digest_inputs(self, names: Iterable[str]) -> dict[str, str]:
        snapshot = passes.snapshot_worktree(self._groups.root)
        inputs = passes.Inputs(self._groups)
        return {name: inputs.digest(name, snapshot) for name in names if snapshot}

    def _find_groups(self, nodeid: str) -> set[str]:
        """Return the groups that can have tests in the file or folder of a report that has no labels."""
        path = nodeid.partition("::")[0]
        return {
            name
            for name in self._digests
            if any(PurePosixPath(file).is_relative_to(path) for file in self._list_files(name))
        }

    def _list_files(self, name: str) -> list[str]:
        return self._groups.list_files(self._groups.by_name[name])

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, error: object) -> None:
        self._has_crash |= error is not None

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if report.failed:
            self._has_error = True
            self._failed |= self._find_groups(report.nodeid)
        elif report.skipped:
            self._incomplete |= self._find_groups(report.nodeid)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        labels = dict(report.user_properties)
        if "group" not in labels:  # xdist's report of a crashed worker
            self._failed |= self._find_groups(report.nodeid)
            return
        group = labels["group"]
        self._seconds[group] += report.duration
        self._counts[group] += report.when == "setup"
        is_system = labels["function"].endswith(durations.SYSTEM_CASES)
        if report.failed:
            self._failed.add(group)
        elif report.skipped and is_system and NO_PRIVILEGE not in str(report.longrepr):
            self._incomplete.add(group)
        self._measure(report, labels)

    def _measure(self, report: pytest.TestReport, labels: dict[str, Any]) -> None:
        file = labels["file"]
        if report.failed:
            self._failing.add((file, labels["function"]))
        elif report.passed and report.when == "call":
            self._passing.add((file, labels["function"]))
        measured = self._measurements.setdefault(file, {}).setdefault(labels["function"], durations.Measurement())
        measured.seconds += max(0, report.duration - sum(report.shared_seconds.values()))
        self._module_seconds[file] += report.shared_seconds.get("module", 0)
        if report.when == "setup":
            measured.cases += 1
            if report.uses_module_fixture:
                self._module_users.setdefault(file, []).append(measured)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        self._correct_exit_status(session)
        self._save_measurements()
        if self._digests:
            self._save_history(session)

    def _correct_exit_status(self, session: pytest.Session) -> None:
        # xdist counts only the share of the worker that collected last, which may be empty.
        if session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and self._counts:
            session.exitstatus = pytest.ExitCode.OK
        # xdist reports no failure for a worker that crashed while it collected.
        if session.exitstatus in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED) and self._has_crash:
            session.exitstatus = pytest.ExitCode.TESTS_FAILED

    def _save_measurements(self) -> None:
        for file, users in self._module_users.items():
            for measured in users:
                measured.seconds += self._module_seconds[file] / len(users)
        # The time of a skipped or failed test says nothing about its tier.
        valid: durations.Measurements = {}
        for file, name in self._passing - self._failing:
            valid.setdefault(file, {})[name] = self._measurements[file][name]
        durations.save_measurements(self._groups.root, valid)

    def _save_history(self, session: pytest.Session) -> None:
        has_ended = session.exitstatus in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED)
        may_have_gaps = self._has_error or self._has_crash or session.config.option.maxfail
        is_complete = has_ended and bool(self._counts) and not may_have_gaps
        # If an input was edited during the run, neither its old nor its new version has been tested.
        final_digests = self._digest_inputs(self._digests)
        history = passes.read_history()
        for name, digest in self._digests.items():
            if name in self._failed:
                history.add_result(name, digest, has_passed=False)
            elif is_complete and name not in self._incomplete and digest == final_digests.get(name):
                history.add_result(name, digest, has_passed=True)
        passes.save_history(history)

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if self._has_crash:
            terminalreporter.line("A worker crashed, so some tests may not have run.", red=True)
        if self._tier == "quick":
            self._describe_quick_run(terminalreporter)
            return
        terminalreporter.section("time in each group, added up over the workers")
        for name, seconds in self._seconds.most_common():
            outcome = "failed" if name in self._failed else "incomplete" if name in self._incomplete else ""
            terminalreporter.line(f"{seconds:7.0f} s {self._counts[name]:6} tests  {name} {outcome}".rstrip())

    def _describe_quick_run(self, terminal: pytest.TerminalReporter) -> None:
        if not self._counts:
            terminal.line("No quick test ran. `make test-all` takes the same TESTS, and also runs the slow ones.")
            return
        overdue = [
            f"{file}::{name}"
            for file, functions in self._measurements.items()
            for name, measured in functions.items()
            if measured.seconds > OVERDUE_SECONDS and f"{file}::{name}" not in self._groups.promises.values()
        ]
        if overdue:
            terminal.section("too slow for `make test`: `make durations` moves them to the slow tier", yellow=True)
            terminal.line("\n".join(overdue))
        terminal.line(
            "These were the quick tests. `.ci/run` adds slow ones, and `make test-all` runs all but the soak."
        )


def _is_narrowed(config: pytest.Config) -> bool:
    """Check whether other options leave out tests, so that the run says nothing about a whole group."""
    option = config.option
    has_paths = config.args_source is not pytest.Config.ArgsSource.TESTPATHS
    filters = ("keyword", "markexpr", "deselect", "ignore", "ignore_glob", "lf", "stepwise", "collectonly", "setuponly")
    return has_paths or any(getattr(option, name, None) for name in filters)
