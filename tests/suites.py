"""System tests, which need another program, another package or a privilege."""

import os
import re
import shutil
from collections.abc import Generator
from functools import cache
from importlib.util import find_spec
from pathlib import Path
from typing import Any, NoReturn

import pytest

NO_PRIVILEGE = "missing privilege"
NOT_INSTALLED = "not installed"
INSTALL_PACKAGES = "make environment"
# A test that uses one of these fixtures is a system test.
SYSTEM_FIXTURES = {"podman": "containers", "seaweed": "S3", "small_disk": "mounts", "folding_disk": "mounts"}
_FILE_MARK = re.compile(r"^pytestmark = .*\bneeds(_program|_package)?\(", re.MULTILINE)
_IMPORT_SKIP = re.compile(r"could not import '(\w+)")


def uses_module_fixture(item: pytest.Item) -> bool:
    definitions = item._fixtureinfo.name2fixturedefs.values()
    return any(overrides[-1].scope == "module" for overrides in definitions)


def describe_missing(what: str, install: str) -> str:
    """Return the reason for a skip that CI does not accept."""
    return f"{NOT_INSTALLED}: {what}. Install it with `{install}`"


def needs(what: str, found: object, install: str) -> pytest.MarkDecorator:
    """Mark a system test. Unless `found` is true, it is skipped with the command `install`."""
    return pytest.mark.system(what, missing=None if found else describe_missing(what, install))


def needs_program(name: str, install: str = "") -> pytest.MarkDecorator:
    return needs(name, shutil.which(name), install or f"make {name}")


def needs_package(name: str) -> pytest.MarkDecorator:
    """Mark a test that needs a package outside the `test` dependency group."""
    return needs(name, find_spec(name), INSTALL_PACKAGES)


@cache
def is_system_file(path: Path) -> bool:
    """Check, without importing the file, whether it marks all its tests with `needs`."""
    return _FILE_MARK.search(path.read_text(encoding="utf-8")) is not None


def skip_for_privilege(reason: str) -> NoReturn:
    """Skip a system test that this user may not run. No installation would help, so CI accepts the skip."""
    pytest.skip(f"{NO_PRIVILEGE}: {reason}")


def find_missing_package(error: BaseException | None) -> str | None:
    """Return the name of the package whose absence caused this error, also by way of `pytest.importorskip`."""
    while error is not None:
        if isinstance(error, ModuleNotFoundError) and error.name:
            package = error.name.partition(".")[0]
            return None if find_spec(package) else package
        if isinstance(error, pytest.skip.Exception) and (match := _IMPORT_SKIP.match(str(error))):
            return match[1]
        error = error.__cause__
    return None


def skip_for_package(report: Any, path: Path, error: BaseException) -> None:
    if package := find_missing_package(error):
        report.outcome = "skipped"
        report.longrepr = (str(path), 1, describe_missing(package, INSTALL_PACKAGES))


def fail_in_ci(report: Any) -> None:
    if os.environ.get("CI"):
        report.outcome = "failed"
        report.longrepr = f"CI must not skip this. {report.longrepr[2]}"


class Suites:
    """A pytest plugin that skips tests whose programs or packages are missing, and fails them in CI."""

    @pytest.hookimpl(wrapper=True)
    def pytest_make_collect_report(self, collector: pytest.Collector) -> Generator[None, Any, Any]:
        report = yield
        if isinstance(collector, pytest.Module) and not report.passed:
            if report.skipped or is_system_file(collector.path):
                skip_for_package(report, collector.path, report.call.excinfo.value)
            if report.skipped:
                fail_in_ci(report)
        return report

    def pytest_itemcollected(self, item: pytest.Item) -> None:
        for fixture in SYSTEM_FIXTURES.keys() & set(getattr(item, "fixturenames", ())):
            item.add_marker(pytest.mark.system(SYSTEM_FIXTURES[fixture]))
        for mark in list(item.iter_markers("system")):
            if reason := mark.kwargs.get("missing"):
                item.add_marker(pytest.mark.skip(reason))
        if uses_module_fixture(item) and not item.get_closest_marker("xdist_group"):
            # Otherwise every worker would set up the fixture.
            item.add_marker(pytest.mark.xdist_group(item.path.stem))

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item, call: pytest.CallInfo) -> Generator[None, Any, Any]:
        report = yield
        if report.skipped and not hasattr(report, "wasxfail"):
            skip_for_package(report, item.path, call.excinfo.value)
            reason = report.longrepr[2]
            if NOT_INSTALLED in reason or (item.get_closest_marker("system") and NO_PRIVILEGE not in reason):
                fail_in_ci(report)
        return report
