"""`make compare` repeats its counts, and fails if a path does not do its job."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
from scripts.checks import compare_release
from scripts.checks.compare_release import ROOT, ComparisonError, Version

from earlier_releases import use_release
from local_model import MODELS, needs_model

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the comparison reads /proc")


@pytest.fixture(scope="module")
def checkout(tmp_path_factory: pytest.TempPathFactory) -> Version:
    version = Version("the checkout", ROOT / "src", tmp_path_factory.mktemp("compare"), MODELS)
    version.seed(facts=10)
    return version


@needs_model
def test_counts_repeat(checkout: Version) -> None:
    first = checkout.measure("prompt hook", is_counting=True)
    second = checkout.measure("prompt hook", is_counting=True)
    assert min(first) > 0
    assert second.calls == pytest.approx(first.calls, rel=0.05)
    assert second.steps == pytest.approx(first.steps, rel=0.05)
    assert second.modules == first.modules


@needs_model
def test_timed_run_has_no_counters(checkout: Version) -> None:
    cost = checkout.measure("store", is_counting=False)
    assert cost.calls == 0
    assert cost.steps == 0
    assert cost.cpu_ms > 0


@needs_model
@pytest.mark.parametrize(
    ("path", "variable", "value", "fault"),
    [
        ("search", "CORTEX_EMBEDDER_KIND", "none", "the search did not use the embedding model"),
        ("prompt hook", "CORTEX_PROJECT", "empty", "the hook did not deliver the fact"),
        ("cached MCP search", "CORTEX_QUERY_CACHE_SIZE", "0", "the search was not cached"),
    ],
)
def test_failure_names_the_path(
    checkout: Version, monkeypatch: pytest.MonkeyPatch, path: str, variable: str, value: str, fault: str
) -> None:
    monkeypatch.setitem(checkout.environ, variable, value)
    monkeypatch.setattr(compare_release, "SESSIONS", 1)
    with pytest.raises(ComparisonError, match=f"{path} failed in the checkout: {fault}"):
        checkout.measure(path, is_counting=False)


@needs_model
def test_unknown_commit_exits_with_1(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_EMBEDDER_FOLDER", str(MODELS))
    command = [sys.executable, compare_release.__file__, "v0.0.none"]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert result.returncode == 1
    assert result.stderr.startswith("error: unknown commit 'v0.0.none'")


def test_missing_model_is_an_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_EMBEDDER_FOLDER", str(tmp_path))
    with pytest.raises(ComparisonError, match="the English model is missing"):
        compare_release.compare("HEAD", tmp_path)


def test_a_version_that_cannot_run_the_model_is_an_error(tmp_path: Path) -> None:
    version = Version("the checkout", ROOT / "src", tmp_path, tmp_path / "no models")
    with pytest.raises(ComparisonError, match="it cannot run the embedding model"):
        version.seed(facts=1)


@needs_model
@pytest.mark.soak
def test_every_path_is_compared_with_a_release(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    use_release("09ed3a59")
    monkeypatch.setenv("CORTEX_EMBEDDER_FOLDER", str(MODELS))
    compare_release.compare("09ed3a59", tmp_path)
    rows = re.findall(r"^(\S.*?)(?: +\d+\.\d\d \([\d,]+/[\d,]+\)){5}$", capsys.readouterr().out, re.MULTILINE)
    assert rows == list(compare_release.PATHS)
