"""The package installs from each kind of source, with each installer and Python, and then works."""

import json
import shutil
import sys
import tarfile
import tempfile
import tomllib
import zipfile
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest
from containers import PYTHON_VERSION
from installations import (
    ALL_PARTS_WORK,
    LOCKED,
    ROOT,
    SHARES_THE_BUILD,
    TOOLS,
    VERSIONS,
    build_package,
    check_install,
    copy_sources,
    install_wheel,
    run,
    run_installer,
    scratch_folder,
)

from cortex.base.version import __version__

pytestmark = SHARES_THE_BUILD

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
INSTALLERS = ("pip", "uv", "pipx")
SOURCES = ("wheel", "sdist", "git")
# Six of the 18 combinations, in which each version meets every installer and every source.
MATRIX = [
    (version, installer, SOURCES[(row + column) % len(SOURCES)])
    for row, version in enumerate(VERSIONS)
    for column, installer in enumerate(INSTALLERS)
]
PLATFORMS = (
    "x86_64-manylinux_2_28",
    "aarch64-manylinux_2_28",
    "aarch64-apple-darwin",
    "x86_64-apple-darwin",
    "x86_64-pc-windows-msvc",
    "aarch64-pc-windows-msvc",
)
FACT = "Deploys happen on Friday"


@pytest.fixture
def home() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(dir=scratch_folder()) as folder:
        yield Path(folder)


def has_onnxruntime(version: str, platform: str = "") -> bool:
    return version != "3.15" and platform != "x86_64-apple-darwin"


@cache
def find_source(kind: str) -> str:
    if kind != "git":
        return str(build_package()[kind])
    identity = ("-c", "user.name=Test", "-c", "user.email=test@example.org")
    for arguments in (["init"], ["add", "."], [*identity, "commit", "-m", "Sources"]):
        run("git", *arguments, cwd=copy_sources())
    return f"git+{copy_sources().as_uri()}"


def confine_installers(home: Path) -> dict[str, object]:
    return {
        "HOME": home,
        "CORTEX_RESIDENT": "off",
        "UV_TOOL_DIR": home / "tools",
        "UV_TOOL_BIN_DIR": home / "bin",
        "PIPX_HOME": home / "apps",
        "PIPX_BIN_DIR": home / "bin",
        "PIPX_DEFAULT_BACKEND": "pip",  # it would hand the work to uv
        "PIP_COMPILE": "0",  # most modules of the dependencies are never imported
    }


def read_client_command(home: Path) -> list[str]:
    entry = json.loads((home / ".cursor" / "mcp.json").read_text())["mcpServers"]["cortex"]
    return [entry["command"], *entry["args"][: entry["args"].index("mcp")]]


def test_the_wheel_has_every_file_of_the_package_and_no_other() -> None:
    sources = copy_sources() / "src"
    files = [path for path in (sources / "cortex").rglob("*") if path.is_file()]
    # setup.py imports a few modules, which leaves their bytecode among the sources.
    expected = {path.relative_to(sources).as_posix() for path in files if path.suffix != ".pyc"}

    with zipfile.ZipFile(build_package()["wheel"]) as wheel:
        assert {name for name in wheel.namelist() if ".dist-info/" not in name} == expected


def test_the_sdist_has_the_docs_and_the_files_for_deployment() -> None:
    with tarfile.open(build_package()["sdist"]) as sdist:
        names = {name.partition("/")[2] for name in sdist.getnames()}

    assert {"LICENSE", "constraints.txt", "docs/guides/deploy.md", "deploy/systemd/cortex.service"} <= names


def test_every_part_of_the_installed_wheel_works() -> None:
    assert check_install(install_wheel() / "bin") == ALL_PARTS_WORK


def read_first_commands(page: str) -> str:
    return (ROOT / page).read_text(encoding="utf-8").split("```sh\n")[1].split("```")[0]


def check_semantic_search(home: Path, *command: object) -> None:
    """Find a fact by a query that has none of its words."""
    variables = confine_installers(home)
    run_installer(*command, "store", FACT, cwd=home, **variables)
    output = run_installer(*command, "search", "when do we release", "--json", cwd=home, **variables)
    assert [hit["fact"]["content"] for hit in json.loads(output)["hits"]] == [FACT]


def test_the_first_commands_of_the_manual_work_in_a_new_clone(home: Path) -> None:
    clone = shutil.copytree(copy_sources(), home / "clone")
    commands = read_first_commands("docs/getting-started/install.md")
    variables = confine_installers(home) | {"PIP_CONSTRAINT": ROOT / "constraints.txt"}

    output = run_installer("bash", "-ec", commands, cwd=clone, **variables)

    assert "Send invoices on Wednesdays" in output
    check_semantic_search(home, clone / ".venv" / "bin" / "cortex")


def test_the_readme_starts_with_the_commands_of_the_manual() -> None:
    readme, manual = map(read_first_commands, ("README.md", "docs/getting-started/install.md"))

    assert readme.replace(" && ", "\n") == manual.replace(" && ", "\n")


@pytest.mark.parametrize("source", ["wheel", pytest.param("git", marks=pytest.mark.soak)])
def test_uvx_gives_semantic_search(home: Path, source: str) -> None:
    uvx = ["uvx", *LOCKED, "--python", PYTHON_VERSION, "--from", find_source(source), "cortex"]

    output = run_installer(*uvx, "--version", **confine_installers(home))
    run_installer(*uvx, "model", "pull", **confine_installers(home))

    assert output.startswith(f"cortex {__version__} (")
    check_semantic_search(home, *uvx)


@pytest.mark.soak
@pytest.mark.parametrize("installer", ["uv tool", "pipx"])
@pytest.mark.parametrize("source", ["wheel", "git"])
def test_a_tool_installer_gives_semantic_search(home: Path, installer: str, source: str) -> None:
    variables = confine_installers(home)

    run_installer(*installer.split(), "install", "--python", PYTHON_VERSION, find_source(source), **variables)
    run_installer(home / "bin" / "cortex", "model", "pull", **variables)

    check_semantic_search(home, home / "bin" / "cortex")


@pytest.mark.soak
@pytest.mark.parametrize(
    ("runner", "option"), [("uvx", "--from"), ("uv run --no-project", "--with"), ("pipx run", "--spec")]
)
def test_client_installed_from_a_cache_survives_its_deletion(home: Path, runner: str, option: str) -> None:
    cached = [*runner.split(), "--python", sys.executable, option, find_source("wheel"), "cortex-memory"]
    run_installer(*cached, "install", "--client", "cursor", **confine_installers(home))
    command = read_client_command(home)

    shutil.rmtree(home / "apps", ignore_errors=True)
    hidden = (scratch_folder() / "uv").rename(home / "hidden")
    try:
        stored = run(*command, "store", "Invoices go out on the 3rd", "--json", HOME=home)
    finally:
        hidden.rename(scratch_folder() / "uv")

    assert home / ".cortex" / "program" / "bin" / "python" == Path(command[0])
    assert json.loads(stored)["content"] == "Invoices go out on the 3rd"


@pytest.mark.soak
@pytest.mark.parametrize(("version", "installer", "source"), MATRIX)
def test_it_installs_and_works(home: Path, version: str, installer: str, source: str) -> None:
    python = TOOLS / "pythons" / version / "bin" / "python"
    if not python.exists():
        pytest.skip(f"Python {version} is missing: make pythons")
    if installer == "pip":
        run(python, "-m", "venv", home)
    command = {
        "pip": [home / "bin" / "pip", "install"],
        "uv": ["uv", "tool", "install", "--python", python],
        "pipx": ["pipx", "install", "--python", python],
    }[installer]

    run_installer(*command, find_source(source), **confine_installers(home))
    run(home / "bin" / "cortex", "install", "--client", "cursor", HOME=home)

    assert check_install(home / "bin", can_embed=has_onnxruntime(version)) == ALL_PARTS_WORK
    assert run(read_client_command(home)[0], "--version").startswith(f"Python {version}.")
    assert not (home / ".cortex" / "program").exists(), "a permanent installation needs no copy"


@pytest.mark.parametrize("platform", PLATFORMS)
@pytest.mark.parametrize("version", VERSIONS)
def test_every_version_that_an_installer_chooses_has_a_wheel(platform: str, version: str) -> None:
    target = ["--python", sys.executable, "--python-platform", platform, "--python-version", version]
    # No `--only-binary`: it would go back to an older version, while pip and uv compile the newest one.
    command = ["uv", "pip", "compile", *target, "--format", "pylock.toml", ROOT / "pyproject.toml"]

    # docs/getting-started/install.md lists the exceptions.
    excluded = {"peers"}
    if version == "3.15":
        excluded |= {"scale"}
    if platform == "aarch64-pc-windows-msvc":
        excluded |= {"http2", "postgres", "surreal", "timestamps"}
    extras = [f"--extra={name}" for name in PROJECT["optional-dependencies"] if name not in excluded]

    for options in ([], extras):
        packages = tomllib.loads(run_installer(*command, *options, MACOSX_DEPLOYMENT_TARGET="14.0"))["packages"]

        # The lock lists only the wheels that suit the target.
        assert [(package["name"], package["version"]) for package in packages if not package.get("wheels")] == []
        assert any(package["name"] == "onnxruntime" for package in packages) == has_onnxruntime(version, platform)


def test_the_tested_pythons_are_those_that_the_package_claims() -> None:
    assert tuple(line.split()[-1] for line in PROJECT["classifiers"] if "Python :: 3." in line) == VERSIONS
