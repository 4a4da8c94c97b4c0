"""System tests, which need another program or a privilege."""

import os
import shutil
from collections.abc import Generator
from typing import Any, NoReturn

import pytest

NO_PRIVILEGE = "missing privilege"
# A test that uses one of these fixtures is a system test.
SYSTEM_FIXTURES = {"podman": "containers", "seaweed": "S3", "small_disk": "mounts", "folding_disk": "mounts"}


def uses_module_fixture(item: pytest.Item) -> bool:
    definitions = item._fixtureinfo.name2fixturedefs.values()
    return any(overrides[-1].scope == "module" for overrides in definitions)


def needs(what: str, found: object) -> pytest.MarkDecorator:
    """Mark a system test, which is skipped unless `found` is true."""
    return pytest.mark.system(what, found=bool(found))


def needs_program(name: str) -> pytest.MarkDecorator:
    return needs(name, shutil.which(name))


def skip_for_privilege(reason: str) -> NoReturn:
    """Skip a system test that this user may not run. No installation would help, so CI accepts the skip."""
    pytest.skip(f"{NO_PRIVILEGE}: {reason}")


def fail_skipped(report: Any, subject: str) -> None:
    report.outcome = "failed"
    report.longrepr = f"{subject} must not be skipped under CI. {report.longrepr[2]}"


class Suites:
    """A pytest plugin that marks system tests, and fails those that CI would otherwise skip."""

    @pytest.hookimpl(wrapper=True)
    def pytest_make_collect_report(self) -> Generator[None, Any, Any]:
        report = yield
        if report.skipped and os.environ.get("CI"):
            fail_skipped(report, "a file")
        return report

    def pytest_itemcollected(self, item: pytest.Item) -> None:
        for fixture in SYSTEM_FIXTURES.keys() & set(getattr(item, "fixturenames", ())):
            item.add_marker(pytest.mark.system(SYSTEM_FIXTURES[fixture]))
        if (
            uses_module_fixture(item)
            and not item.get_closest_marker("xdist_group")
            and item.config.pluginmanager.has_plugin("xdist")
        ):
            # Otherwise every worker would set up the fixture.
            item.add_marker(pytest.mark.xdist_group(item.path.stem))

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        for mark in item.iter_markers("system"):
            if not mark.kwargs.get("found", True):
                pytest.skip(f"not installed: {mark.args[0]}")

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item) -> Generator[None, Any, Any]:
        report = yield
        if report.skipped and os.environ.get("CI"):
            reason = str(report.longrepr)
            if item.get_closest_marker("system") and NO_PRIVILEGE not in reason:
                fail_skipped(report, "a system test")
            elif "could not import" in reason:
                fail_skipped(report, "a test that lacks a package")
        return report
