"""The split between `make test`, `make test-system` and `make soak`, and the line that says what a run left out."""

import ast
import os
import shutil
from collections import Counter
from collections.abc import Generator, Iterable
from functools import cache
from pathlib import Path
from typing import Any, NoReturn

import pytest

SLOW_MARK = "pytest.mark.slow"
NO_PRIVILEGE = "missing privilege"
# A test that uses one of these fixtures is a system test.
SYSTEM_FIXTURES = {"podman": "containers", "seaweed": "S3", "small_disk": "mounts", "folding_disk": "mounts"}


@cache
def is_slow_file(path: Path) -> bool:
    """Check whether the file's `pytestmark` has the slow mark. Importing the file could fail for a missing package."""
    source = path.read_text(encoding="utf-8")
    if SLOW_MARK not in source:
        return False
    for statement in ast.parse(source).body:
        match statement:
            case ast.Assign(targets=[ast.Name(id="pytestmark")], value=marks):
                return SLOW_MARK in ast.unparse(marks)
    return False


def add_options(parser: pytest.Parser) -> None:
    parser.addoption("--ignore-slow-files", action="store_true", help="do not import files that are marked as slow")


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
    """A pytest plugin. Under xdist the workers collect, so they send their counts to the controller."""

    def __init__(self) -> None:
        self.left_out: Counter[str] = Counter()
        self.needed: set[str] = set()
        self.ignored_files: set[Path] = set()
        self.skipped = 0

    def pytest_ignore_collect(self, collection_path: Path, config: pytest.Config) -> bool | None:
        if not config.option.ignore_slow_files or not collection_path.match("test_*.py"):
            return None
        if not is_slow_file(collection_path):
            return None
        self.ignored_files.add(collection_path)
        self.left_out["files"] = len(self.ignored_files)
        return True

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

    def pytest_deselected(self, items: Iterable[pytest.Item]) -> None:
        for item in items:
            if item.get_closest_marker("soak"):
                self.left_out["soak"] += 1
            elif marks := list(item.iter_markers("system")):
                self.left_out["system"] += 1
                self.needed.update(what for mark in marks for what in mark.args)
            elif item.get_closest_marker("slow"):
                self.left_out["slow"] += 1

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

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self.skipped += report.skipped

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if hasattr(session.config, "workeroutput"):
            session.config.workeroutput.update(left_out=dict(self.left_out), needed=list(self.needed))

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node: Any) -> None:
        output = getattr(node, "workeroutput", {})
        self.left_out |= Counter(output.get("left_out", {}))
        self.needed.update(output.get("needed", ()))

    def pytest_unconfigure(self, config: pytest.Config) -> None:
        if self.left_out and not hasattr(config, "workeroutput"):
            config.get_terminal_writer().line(self.describe_left_out())

    def describe_left_out(self) -> str:
        needed = ", ".join(sorted(self.needed, key=str.lower))
        parts = {
            "slow files (make test-system)": self.left_out["files"],
            f"that need {needed} (make test-system)": self.left_out["system"],
            "slow (make test-system)": self.left_out["slow"],
            "long (make soak)": self.left_out["soak"],
            "skipped on this machine (see above)": self.skipped,
        }
        return "Tests left out: " + "; ".join(f"{count:,} {text}" for text, count in parts.items() if count) + "."
