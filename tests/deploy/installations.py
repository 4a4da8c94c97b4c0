"""Build the package as the release workflow does, then install and check it."""

import atexit
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from functools import cache
from pathlib import Path

import pytest
import yaml

import local_model
from cortex.memory.embed import model_files

ROOT = Path(__file__).parents[2]
TOOLS = ROOT / ".venv"
WORKFLOW = ROOT / ".github" / "workflows" / "release.yml"
LOCKED = ("--constraints", ROOT / "constraints.txt")
VERSIONS = ("3.14", "3.15")
PATH = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
HAS_MODEL = model_files.is_installed(local_model.FOLDER, model_files.ENGLISH)
ALL_PARTS_WORK = "ok memory\nok backup\nok mcp\nok node\nok code\nok merge\n"
# One process builds and installs the package for all of these tests.
SHARES_THE_BUILD = [pytest.mark.xdist_group("package"), pytest.mark.timeout(3600), pytest.mark.system("installers")]

# Read before the tests change HOME: installers need the mirror that the user has configured.
_USER_CONFIG = os.environ.get("XDG_CONFIG_HOME", str(Path.home() / ".config"))


@cache
def scratch_folder() -> Path:
    """Removed at exit. pytest would keep the environments of three runs, at 300 MB each."""
    folder = tempfile.mkdtemp(prefix="cortex-package-")
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    return Path(folder)


def run(*command: object, cwd: Path | None = None, attempts: int = 1, **variables: object) -> str:
    """Run a command that must succeed, and return its standard output."""
    environment = os.environ | {
        "PATH": PATH,
        "PYTHONDONTWRITEBYTECODE": "",
        "PIP_CACHE_DIR": scratch_folder() / "pip",
        "PIP_DISABLE_PIP_VERSION_CHECK": "1",
        "UV_CACHE_DIR": scratch_folder() / "uv",
        "UV_PYTHON_DOWNLOADS": "never",
        **variables,
    }
    for _ in range(attempts):
        done = subprocess.run(
            [str(word) for word in command],
            cwd=cwd or scratch_folder(),
            env={name: str(value) for name, value in environment.items()},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            umask=0o022,
            check=False,
        )
        if done.returncode == 0:
            return done.stdout
    raise AssertionError(f"{command} exited with {done.returncode}:\n{done.stdout}{done.stderr}")


def run_installer(*command: object, **options: object) -> str:
    return run(*command, attempts=2, XDG_CONFIG_HOME=_USER_CONFIG, **options)


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 240
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.5)


def read_step(job: str, step_id: str) -> list[str]:
    """A step of the release workflow, as the command that GitHub runs."""
    steps = yaml.safe_load(WORKFLOW.read_text())["jobs"][job]["steps"]
    return ["bash", "-eo", "pipefail", "-c", next(step["run"] for step in steps if step.get("id") == step_id)]


@cache
def copy_sources() -> Path:
    """Copy the worktree without its ignored files, because a build writes into the source folder."""
    copy = scratch_folder() / "sources"
    ignored = [line.rstrip("/") for line in (ROOT / ".gitignore").read_text().splitlines()]
    shutil.copytree(ROOT, copy, ignore=shutil.ignore_patterns(".git", *ignored))
    return copy


@cache
def build_package() -> dict[str, Path]:
    run_installer(*read_step("build", "build"), cwd=copy_sources(), UV_PYTHON=sys.executable)
    built = copy_sources() / "dist"
    return {"wheel": next(built.glob("*.whl")), "sdist": next(built.glob("*.tar.gz"))}


@cache
def install_wheel() -> Path:
    """An environment with the wheel, whose scripts also work when they are copied to another environment."""
    folder = scratch_folder() / "installed"
    run("uv", "venv", "--relocatable", "--python", sys.executable, folder)
    run_installer("uv", "pip", "install", "--python", folder, *LOCKED, f"{build_package()['wheel']}[edge]")
    return folder


def check_install(programs: Path, *, can_embed: bool = True) -> str:
    """Run the workflow's check on the `cortex` in this folder, and return its report."""
    assert (programs / "cortex").exists()
    models = local_model.MODELS if HAS_MODEL and can_embed else ""
    path = f"{programs}{os.pathsep}{PATH}"
    return run(*read_step("test-wheel", "check"), cwd=ROOT, PATH=path, CORTEX_EMBEDDER_FOLDER=models)
