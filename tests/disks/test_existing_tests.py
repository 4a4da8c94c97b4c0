"""The tests of code memory, sessions and restores, run again with their temporary folder on a disk that ignores case."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from local_model import MODELS

ROOT = Path(__file__).parents[2]
FILES = sorted(file.relative_to(ROOT / "tests/code").as_posix() for file in ROOT.glob("tests/code/**/test_*.py"))


@pytest.mark.soak
@pytest.mark.timeout(3_600)
@pytest.mark.parametrize("file", FILES)
def test_existing_tests_pass(folding_disk: Path, file: str) -> None:
    options = ["-q", "-p", "no:cacheprovider", "-m", "not (soak or system)", f"--basetemp={folding_disk / 'tests'}"]
    command = [sys.executable, "-m", "pytest", *options, f"tests/code/{file}"]
    # This test's HOME has no model.
    environment = os.environ | {"CORTEX_EMBEDDER_FOLDER": str(MODELS)}

    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)

    assert done.returncode in {pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED}, done.stdout + done.stderr
