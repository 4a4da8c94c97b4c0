"""`lint-imports` sees the modules that strings name, and finds circles."""

import os
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from suites import needs_package

pytestmark = needs_package("importlinter")

ROOT = Path(__file__).parents[1]
LINT = "from importlinter.cli import lint_imports_command; lint_imports_command()"
CONFIG = """
[tool.importlinter]
root_package = "cortex"
contract_types = {types}
contracts = [
  {{ name = "Layers", type = "layers", layers = ["cortex.high", "cortex.low"] }},
  {{ name = "Visible", type = "visible_imports", table_readers = ["cortex.high.loader"] }},
  {{ name = "Acyclic", type = "acyclic_modules" }},
]
"""
PROGRAM = 'if __name__ == "__main__": pass\n'


@pytest.fixture
def lint(tmp_path):
    def run(modules: dict[str, str]) -> str:
        """Check a small package named `cortex`, and return the report on one line."""
        for name, text in {"__init__": "", "high/__init__": "", "low/__init__": "", **modules}.items():
            path = tmp_path / "cortex" / f"{name}.py"
            path.parent.mkdir(exist_ok=True)
            path.write_text(text)
        types = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["importlinter"]["contract_types"]
        (tmp_path / "pyproject.toml").write_text(CONFIG.format(types=types))
        environ = os.environ | {"PYTHONPATH": str(ROOT), "PYTHONUTF8": "1"}
        command = [sys.executable, "-c", LINT]
        done = subprocess.run(command, cwd=tmp_path, env=environ, capture_output=True, encoding="utf-8", check=False)
        assert done.returncode == int("BROKEN" in done.stdout), done.stdout + done.stderr
        return " ".join(done.stdout.split())

    return run


def test_a_string_that_names_a_higher_layer_is_reported(lint):
    report = lint(
        {
            "high/page": "",
            "high/worker": PROGRAM,
            "low/table": 'PAGES = {"a": "cortex.high.page:show"}',
            "low/launch": 'COMMAND = ["python", "-m", "cortex.high.worker"]',
        }
    )

    assert "cortex.low.table -> cortex.high.page" in report
    assert "cortex.low.launch -> cortex.high.worker" in report


def test_a_circle_through_a_string_and_a_late_import_is_reported(lint):
    report = lint({"low/a": 'NEXT = "cortex.low.b"', "low/b": "def run():\n    import cortex.low.a"})

    assert "Acyclic BROKEN" in report
    assert "cortex.low.a -> cortex.low.b" in report


def test_an_import_with_a_hidden_name_is_reported(lint):
    report = lint(
        {
            "high/loader": 'import importlib\nimportlib.import_module(f"{package}.page")',
            "low/variable": "from importlib import import_module as load\nload(name)",
            "low/indirect": "import pkgutil\nmap(pkgutil.resolve_name, names)",
            "low/relative": 'import importlib\nimportlib.import_module("..high", __package__)',
            "low/parts": 'name = "cortex.high." + page',
        }
    )

    assert "cortex.high.loader, line 2, imports a computed name" in report
    assert "cortex.low.variable, line 2, imports a variable" in report
    assert "cortex.low.indirect, line 2, imports a variable" in report
    assert "cortex.low.relative, line 2, imports a relative name" in report
    assert "cortex.low.parts, line 1, builds a module's name" in report


def test_tables_loggers_child_processes_and_type_imports_pass(lint):
    report = lint(
        {
            "high/loader": 'import importlib\nfor name in ["cortex.low.a"]: importlib.import_module(name)',
            "low/a": 'import cortex.low.b\nlog = logging.getLogger("cortex.high")\nCHILD = "cortex.low.child"',
            "low/b": "if TYPE_CHECKING:\n    import cortex.low.a",
            "low/child": f"import cortex.low.a\n{PROGRAM}",
        }
    )

    assert "3 kept, 0 broken" in report
