"""Foreign packages on the module path do not break Cortex, and an installation that depends on that path works."""

import json
import os
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

import msgspec
import pytest
from tests.resident.machines import wait_until

import cortex
from cortex.base import resident

SOURCES = Path(cortex.__file__).parents[1]
PACKAGES = Path(msgspec.__file__).parents[1]
BASE_PYTHON = sys._base_executable
FACT = "Always send invoices on the 3rd"


def run(home: Path, command: str | list[object], stdin: str = "", cwd: Path | None = None, **variables: object) -> str:
    environ = {"PATH": os.environ["PATH"], "HOME": home, "CORTEX_RESIDENT": "off", "CORTEX_EMBEDDER_KIND": "none"}
    environ = {name: str(value) for name, value in (environ | variables).items()}
    is_line = isinstance(command, str)
    done = subprocess.run(
        command, shell=is_line, input=stdin, cwd=cwd or home, env=environ, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def write_broken_modules(folder: Path, *names: str) -> Path:
    folder.mkdir(parents=True, exist_ok=True)
    for name in names:
        (folder / f"{name}.py").write_text("raise SystemExit('a foreign module ran')\n")
    return folder


def install(home: Path, python: object = sys.executable, *options: str, **variables: object) -> list[str]:
    """Install for Claude Code, and return the start of the command that it got."""
    command = [python, "-P", "-m", "cortex", "install", "--client", "claude-code", "--hooks", *options]
    run(home, command, **variables)
    server = json.loads((home / ".claude.json").read_text())["mcpServers"]["cortex"]
    return [server["command"], *server["args"][: server["args"].index("mcp")]]


def locate_user_site(home: Path) -> Path:
    return Path(sysconfig.get_path("purelib", "posix_user", {"userbase": str(home / ".local")}))


def create_environment(home: Path, *folders: Path) -> Path:
    """Return the Python of a new environment that sees the user's site folder, and has these folders installed."""
    run(home, [BASE_PYTHON, "-m", "venv", "--without-pip", "--system-site-packages", home / "venv"])
    packages = Path(sysconfig.get_path("purelib", "venv", {"base": str(home / "venv")}))
    (packages / "installed.pth").write_text("".join(f"{folder}\n" for folder in folders))
    return home / "venv" / "bin" / "python"


@pytest.mark.parametrize("variable", ["PYTHONPATH", "PYTHONHOME"])
def test_configured_commands_ignore_the_variables_of_another_python(tmp_path: Path, variable: str) -> None:
    program = install(tmp_path, sys.executable, "--git-merge")
    folder = write_broken_modules(tmp_path / "site-packages", "cortex", "msgspec", "types", "sitecustomize")
    run(tmp_path, ["git", "init", folder])
    foreign = {variable: folder, "cwd": folder}
    hook = json.loads((tmp_path / ".claude/settings.json").read_text())["hooks"]["SessionStart"][0]["hooks"][0]

    run(tmp_path, [*program, "store", FACT], **foreign)
    run(tmp_path, hook["command"], "{}", **foreign)
    # This starts the code worker.
    status = run(tmp_path, [*program, "code", "status", "--json"], **foreign)
    run(tmp_path, [*program, "stop"], **foreign)
    reply = run(tmp_path, [*program, "mcp", "start"], '{"jsonrpc": "2.0", "id": 1, "method": "ping"}\n', **foreign)

    assert json.loads(status)["in_worker"]
    assert json.loads(reply)["id"] == 1
    assert " ".join(program) in run(tmp_path, "git config merge.cortex.driver")


def test_plugins_command_and_its_processes_prefer_the_installed_packages(tmp_path: Path) -> None:
    foreign = write_broken_modules(tmp_path / "site-packages", "msgspec", "click", "json", "apsw")
    program = Path(sys.executable).with_name("cortex")
    variables = {"PYTHONPATH": foreign, "CORTEX_RESIDENT": "on"}

    try:
        run(tmp_path, [program, "hook", "claude-code", "SessionStart", "--plugin"], "{}", **variables)
        run(tmp_path, [program, "store", FACT], **variables)
        run(tmp_path, [program, "search", "invoices"], **variables)

        assert wait_until(lambda: resident.find_pid(tmp_path / ".cortex"))
    finally:
        run(tmp_path, [program, "stop"])


def test_the_module_path_of_an_application_is_unchanged(tmp_path: Path) -> None:
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop" / "__init__.py").write_text("import cortex, sys\nprint(sys.path[0])\n")
    (tmp_path / "shop" / "__main__.py").touch()

    assert run(tmp_path, [sys.executable, "-P", "-m", "shop"], PYTHONPATH=tmp_path) == f"{tmp_path}\n"


def test_foreign_package_in_the_user_site_is_ignored(tmp_path: Path) -> None:
    python = create_environment(tmp_path, SOURCES, PACKAGES)
    write_broken_modules(locate_user_site(tmp_path), "msgspec")
    program = install(tmp_path, python)
    write_broken_modules(locate_user_site(tmp_path), "cortex")

    assert FACT in run(tmp_path, [*program, "store", FACT])


@pytest.mark.parametrize(("installed", "on_path"), [(PACKAGES, SOURCES), (SOURCES, PACKAGES)])
def test_installation_that_needs_pythonpath_works(tmp_path: Path, installed: Path, on_path: Path) -> None:
    program = install(tmp_path, create_environment(tmp_path, installed), PYTHONPATH=on_path)

    assert FACT in run(tmp_path, [*program, "store", FACT], PYTHONPATH=on_path)


def test_installation_in_the_user_site_works_and_ignores_pythonpath(tmp_path: Path) -> None:
    shutil.copytree(SOURCES / "cortex", locate_user_site(tmp_path) / "cortex", ignore=shutil.ignore_patterns("bench"))
    program = install(tmp_path, create_environment(tmp_path, PACKAGES))
    foreign = write_broken_modules(tmp_path / "foreign", "cortex")

    assert FACT in run(tmp_path, [*program, "store", FACT], PYTHONPATH=foreign)


@pytest.mark.parametrize("flag", ["-P", "-EP"])
def test_command_with_another_flag_is_checked_replaced_and_removed(tmp_path: Path, flag: str) -> None:
    program = install(tmp_path)
    installed = {path: path.read_text() for path in (tmp_path / ".claude.json", tmp_path / ".claude/settings.json")}

    def replace_flag() -> None:
        for path, text in installed.items():
            path.write_text(text.replace('"-I"', f'"{flag}"').replace(" -I ", f" {flag} "))

    replace_flag()
    assert "custom command" not in run(tmp_path, [*program, "doctor", "--full"])

    install(tmp_path)
    assert {path: path.read_text() for path in installed} == installed

    replace_flag()
    run(tmp_path, [*program, "uninstall"])
    assert [path for path in installed if path.exists() and "cortex" in path.read_text()] == []
