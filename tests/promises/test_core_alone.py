"""The core works without code memory and the benchmarks, and says what it cannot do without them."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import cortex
from repositories import Repository

PACKAGE = Path(cortex.__file__).parent
MISSING = "code memory is not installed"

IMPORT_EVERY_MODULE = """
import importlib, importlib.util, pathlib, sys
import cortex

assert importlib.util.find_spec("cortex.code") is None
assert importlib.util.find_spec("cortex.bench") is None
# The agent frameworks take longer to import than all of Cortex, so their adapters are left to the import contract.
sys.modules.update(dict.fromkeys(["agents", "anthropic", "langchain_core", "langgraph", "openai"]))
package = pathlib.Path(cortex.__file__).parent
for path in sorted(package.rglob("*.py")):
    if path.stem == "__main__":
        continue
    name = ".".join(path.relative_to(package.parent).with_suffix("").parts).removesuffix(".__init__")
    try:
        importlib.import_module(name)
    except ImportError as error:
        missing = getattr(error.__cause__ or error.__context__ or error, "name", None)
        if missing is None or missing.startswith("cortex"):  # anything else is an extra or another system's module
            raise
    print(name)
"""


class Core:
    """A copy of the package without its optional parts, and a home in which it runs."""

    def __init__(self, installation: Path, folder: Path, environ: dict[str, str]) -> None:
        self._folder = folder
        self._environ = environ | {
            "PYTHONPATH": str(installation),
            "CORTEX_EMBEDDER_KIND": "none",
            "CORTEX_RESIDENT": "off",
        }

    def run_python(self, *arguments: str, stdin: str = "", exit_code: int = 0) -> str:
        command = [sys.executable, *arguments]
        done = subprocess.run(
            command, input=stdin, cwd=self._folder, env=self._environ, capture_output=True, text=True, check=False
        )
        assert done.returncode == exit_code, done.stdout + done.stderr
        return done.stdout + done.stderr

    def run(self, *arguments: str, stdin: str = "", exit_code: int = 0) -> str:
        return self.run_python("-m", "cortex", *arguments, stdin=stdin, exit_code=exit_code)


@pytest.fixture(scope="module")
def installation(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("core")
    shutil.copytree(PACKAGE, folder / "cortex", ignore=lambda at, _: ["bench", "code"] if Path(at) == PACKAGE else [])
    return folder


@pytest.fixture
def core(installation: Path, tmp_path: Path) -> Core:
    return Core(installation, tmp_path, os.environ | {"CORTEX_HOME": str(tmp_path / "home")})


def test_every_module_can_be_imported(core: Core) -> None:
    imported = core.run_python("-c", IMPORT_EVERY_MODULE).split()

    assert {"cortex.cli.run", "cortex.methods", "cortex.requests", "cortex.server.dashboard.routes"} <= set(imported)


def test_quickstart_runs(core: Core) -> None:
    core.run("quickstart")


def test_commands_and_hooks_run(core: Core, tmp_path: Path) -> None:
    event = json.dumps({"session_id": "one", "cwd": str(tmp_path), "source": "startup"})

    core.run("store", "Orders ship on Friday")

    assert "Friday" in core.run("hook", "claude-code", "SessionStart", "--code", stdin=event)
    assert "error" not in core.run("doctor")
    assert "not installed" in core.run("help", "--all")
    assert "no such command" in core.run("code", "callers", "pay", exit_code=2)


def test_only_the_tools_of_the_core_are_listed(core: Core) -> None:
    hello = {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {"name": "test", "version": "1"}}
    messages = [
        {"jsonrpc": "2.0", "id": 1, "method": "initialize", "params": hello},
        {"jsonrpc": "2.0", "method": "notifications/initialized"},
        {"jsonrpc": "2.0", "id": 2, "method": "tools/list"},
    ]

    printed = core.run("mcp", "start", "--tools", "all", stdin="".join(f"{json.dumps(line)}\n" for line in messages))

    assert '"name":"cortex_list_episodes"' in printed
    assert '"name":"cortex_code_search"' not in printed


def test_workspaces_are_never_left_out_silently(installation: Path, repository: Repository, tmp_path: Path) -> None:
    complete = str(tmp_path / "complete.db")
    repository.run_cli("code", "index")
    repository.run_cli("backup", complete)
    core = Core(installation, tmp_path, repository.home.environ)

    assert MISSING in core.run("doctor", exit_code=1)
    assert MISSING in core.run("backup", str(tmp_path / "partial.db"), exit_code=1)
    assert MISSING in core.run("restore", complete, exit_code=3)
    core.run("restore", complete, "--only", "shared")

    core.run("store", "Orders ship on Friday", "--project", "orders")
    assert MISSING in core.run("project", "rename", "orders", "billing", exit_code=3)
    assert "billing" not in core.run("projects")
