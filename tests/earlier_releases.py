"""The sources of earlier releases, for tests that run them in a subprocess."""

import subprocess
import tempfile
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
# All tests and runs share these folders, because compiling a release takes longer than most of its tests.
RELEASES = ROOT / ".venv" / "releases"


def use_release(commit: str) -> dict[str, str]:
    """Return the variables with which Python runs this commit. Skip the test if the clone lacks it."""
    sources = RELEASES / commit
    if not sources.exists():
        _unpack_sources(commit, sources)
    return {"PYTHONPATH": str(sources), "PYTHONDONTWRITEBYTECODE": ""}


def _unpack_sources(commit: str, target: Path) -> None:
    archive = subprocess.run(["git", "archive", commit, "src"], cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        pytest.skip(f"needs a clone with the commit {commit}")
    RELEASES.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=RELEASES) as folder:
        subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)
        try:
            Path(folder, "src").rename(target)
        except OSError:
            if not target.exists():  # otherwise another process was faster
                raise
