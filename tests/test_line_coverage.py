"""`make coverage` counts the lines of every process, and fails if the tests fail or cover too little."""

import subprocess
import venv
from pathlib import Path

import coverage
import pytest

SCRIPT = Path(__file__).parents[1] / "scripts" / "checks" / "line_coverage.py"
CONFIG = """
[tool.coverage.run]
source = ["shop"]
[tool.coverage.report]
fail_under = 90
show_missing = true
"""
MODULE = '''"""Prices."""
from __future__ import annotations
import functools

@functools.cache
def parse(text):
    """Parse a price."""
    try:
        match int(text):
            case 0:
                return "free"
            case price:
                return str(
                    price
                )
    except ValueError:
        return None
'''
EVERY_LINE = "parse('0'); parse('1'); parse('x')"


@pytest.fixture(autouse=True)
def _project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(Path(coverage.__file__).parents[1]))
    venv.create(".venv", symlinks=True)
    Path("pyproject.toml").write_text(CONFIG)
    Path("shop").mkdir()
    Path("shop/prices.py").write_text(MODULE)


def measure(program: str, *options: str) -> tuple[int, str]:
    """Run a program in an empty environment. Return the exit code, and the report with single spaces."""
    command = ["env", "-i", ".venv/bin/python", "-c", f"import os; from shop.prices import parse; {program}"]
    result = subprocess.run([".venv/bin/python", SCRIPT, *options, *command], stdout=subprocess.PIPE, check=False)
    return result.returncode, " ".join(result.stdout.decode().split())


@pytest.mark.parametrize(
    ("ending", "expected_code"),
    [
        ("assert parse.__doc__ == 'Parse a price.'", 0),
        ("os._exit(0)", 0),
        ("os.execlp('true', 'true')", 0),
        ("os.kill(os.getpid(), 15)", 1),
        ("os.kill(os.getpid(), 9)", 1),
    ],
)
def test_lines_count_however_a_process_ends(ending: str, expected_code: int) -> None:
    code, report = measure(f"{EVERY_LINE}; {ending}")

    assert "TOTAL 12 0 100%" in report
    assert expected_code == code
    assert list(Path(".venv").rglob("*.pth")) == []


def test_module_that_is_never_imported_counts_as_missed() -> None:
    Path("shop/unused.py").write_text("a = 1\nb = 2\n")

    code, report = measure(EVERY_LINE)

    assert "TOTAL 14 2 86%" in report
    assert code == 1


def test_only_append_adds_to_the_last_run() -> None:
    assert "12 4 67% 12-17" in measure("parse('0')")[1]
    assert "12 2 83% 16-17" in measure("parse('1')", "--append")[1]
    assert "12 4 67% 10-13" in measure("parse('x')")[1]


def test_append_discards_the_lines_of_a_changed_file() -> None:
    measure(EVERY_LINE)
    Path("shop/prices.py").write_text(MODULE.replace("free", "gift"))

    _, report = measure("print(parse('0'))", "--append")

    assert report.startswith("gift")
    assert "TOTAL 12 4 67%" in report
