"""The lock file contains only pins, and its check notices changes without asking an index."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parent.parent


def test_lock_names_no_index() -> None:
    pins = (ROOT / "constraints.txt").read_text().splitlines()[2:]

    assert pins
    assert [pin for pin in pins if not re.fullmatch(r"[\w.-]+==[\w.]+( ; [^/]+)?", pin)] == []


@pytest.mark.parametrize(
    ("name", "old", "new", "is_outdated"),
    [
        ("pyproject.toml", "line-length = ", "line-length = 1", False),
        ("pyproject.toml", '"click>=', '"six", "click>=', True),
        ("pyproject.toml", '"click>=', '# "click>=', True),
        ("pyproject.toml", '"pytest>=', '"pytest>', True),
        ("constraints.txt", "click==", "click==1", True),
    ],
    ids=["other setting", "added", "removed", "bound in a group", "edited pin"],
)
def test_check_notices_changed_dependencies(tmp_path: Path, name: str, old: str, new: str, is_outdated: bool) -> None:
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    shutil.copy(ROOT / "constraints.txt", tmp_path)
    (tmp_path / name).write_text((ROOT / name).read_text().replace(old, new))

    command = [sys.executable, ROOT / "scripts/generate/lock_dependencies.py", "--check"]
    result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)

    assert int(is_outdated) == result.returncode
    assert is_outdated == ("make lock" in result.stderr)
