"""The release workflow is valid, and publishes only what was tested. test_package.py runs its build and its check."""

import shutil
from pathlib import Path

import pytest
import yaml
from containers import PYTHON_VERSION
from installations import PATH, VERSIONS, WORKFLOW, read_step, run

from suites import needs

CHANGELOG = "# Changelog\n## 1.3.0, unreleased\n- next\n## 1.2.0, 2026-05-04\n- this\n## 1.1.0, 2026-01-02\n- last\n"


def check_tag(folder: Path, tag: str, version: str) -> None:
    (folder / "CHANGELOG.md").write_text(CHANGELOG)
    (folder / "dist").mkdir()
    (folder / "dist" / f"cortex_memory_ledger-{version}.tar.gz").touch()
    run(*read_step("build", "version"), cwd=folder, GITHUB_REF_NAME=tag)


@needs("actionlint", shutil.which("actionlint", path=PATH), "make actionlint")
def test_actionlint_finds_nothing() -> None:
    assert run("actionlint", *WORKFLOW.parent.glob("*.yml")) == ""


def test_the_workflows_use_the_supported_pythons() -> None:
    wheel_job = yaml.safe_load(WORKFLOW.read_text())["jobs"]["test-wheel"]
    test_job = yaml.safe_load(WORKFLOW.with_name("test.yml").read_text())["jobs"]["test"]

    assert tuple(wheel_job["strategy"]["matrix"]["python"]) == VERSIONS
    assert test_job["container"]["image"].startswith(f"python:{PYTHON_VERSION}-")


def test_a_job_that_may_write_waits_for_every_test() -> None:
    jobs = yaml.safe_load(WORKFLOW.read_text())["jobs"]

    def list_earlier(name: str) -> set[str]:
        needs = jobs[name].get("needs", [])
        direct = {needs} if isinstance(needs, str) else set(needs)
        return direct.union(*map(list_earlier, direct))

    writers = {name for name, job in jobs.items() if "write" in job.get("permissions", {}).values()}

    assert {"publish-images", "publish-package", "publish-notes"} == writers
    assert all(jobs.keys() - writers <= list_earlier(name) for name in writers)


def test_the_notes_are_the_section_of_the_tagged_version(tmp_path: Path) -> None:
    check_tag(tmp_path, "v1.2.0", "1.2.0")

    assert (tmp_path / "notes.md").read_text() == "- this\n"


@pytest.mark.parametrize(
    ("tag", "version", "error"),
    [("v1.2.0", "1.1.0", "does not say 1.2.0"), ("v1.3.0", "1.3.0", "no dated section for 1.3.0")],
)
def test_mismatched_tag_stops_the_release(tmp_path: Path, tag: str, version: str, error: str) -> None:
    with pytest.raises(AssertionError, match=error):
        check_tag(tmp_path, tag, version)
