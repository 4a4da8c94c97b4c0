"""Cortex on an emulated Raspberry Pi: Python for arm64 under qemu, with text search only."""

import json
import os
import sys
from pathlib import Path

import pytest
from containers import PYTHON_VERSION
from installations import (
    ALL_PARTS_WORK,
    LOCKED,
    ROOT,
    SHARES_THE_BUILD,
    TOOLS,
    build_package,
    run,
    run_installer,
    scratch_folder,
)

import cortex
import nodes
from suites import needs

ARM = TOOLS / "arm64"
PYTHON = ARM / "bin" / "python"
ALWAYS_IMPORTED = ("anyio", "click", "h11", "httpcore2", "httpx2", "msgspec", "nacl")

pytestmark = [*SHARES_THE_BUILD, needs("QEMU", (ARM / "ready").exists(), "make arm")]

# Runs several command lines in one process, since each start takes seconds under emulation.
RUN_COMMANDS = """
import json, platform, sys
from cortex.cli.main import main
assert platform.machine() == "aarch64"
for arguments in json.loads(sys.argv[1]):
    assert main([*arguments, "--json"]) == 0, arguments
"""


def compile_natively(*folders: Path) -> None:
    """Bytecode is portable, and takes ten times as long to make under emulation."""
    run(sys.executable, "-m", "compileall", "-q", *folders)


@pytest.fixture(scope="module")
def packages() -> Path:
    """The wheel and its dependencies for arm64."""
    folder = scratch_folder() / "arm64"
    target = ["--python-platform", "aarch64-manylinux_2_28", "--python-version", PYTHON_VERSION, "--target", folder]
    wheel = f"{build_package()['wheel']}[edge]"
    run_installer("uv", "pip", "install", "--python", sys.executable, *target, *LOCKED, "--only-binary", ":all:", wheel)
    compile_natively(ARM / "python" / "lib" / f"python{PYTHON_VERSION}", *(folder / name for name in ALWAYS_IMPORTED))
    return folder


def test_device_and_hub_sync_and_verify_each_others_database(packages: Path, tmp_path: Path) -> None:
    device = tmp_path / "device.db"
    with nodes.run_server(tmp_path) as hub, cortex.open(hub.url, key=hub.key, project="farm") as at_hub:
        at_hub.store("The pump runs at night")
        commands = [
            ["store", "The greenhouse is at 21 °C"],
            ["hub", "set", hub.url, "--key", hub.key],
            ["hub", "sync"],
            ["search", "pump"],
            ["ledger", "verify", "--db", str(hub.db)],
        ]

        output = run(
            *(PYTHON, "-c", RUN_COMMANDS, json.dumps(commands)),
            # The sources come first because they are compiled already. The soak runs the wheel's.
            PYTHONPATH=f"{ROOT / 'src'}{os.pathsep}{packages}",
            HOME=tmp_path,
            CORTEX_DB=device,
            CORTEX_PROJECT="farm",
            CORTEX_EDGE_MODE="on",
            CORTEX_EMBEDDER_KIND="none",
        )

        assert [hit.fact.content for hit in at_hub.search("greenhouse")] == ["The greenhouse is at 21 °C"]
    *_, found, hub_report = map(json.loads, output.splitlines())
    device_report = json.loads(run("cortex", "ledger", "verify", "--db", device, "--json"))
    assert [hit["fact"]["content"] for hit in found["hits"]] == ["The pump runs at night"]
    assert [(report["ok"], report["revisions"]) for report in (hub_report, device_report)] == [(True, 2), (True, 2)]


@pytest.mark.soak
def test_every_part_of_the_wheel_works_on_arm(packages: Path) -> None:
    compile_natively(packages)
    command = ["env", f"PYTHONPATH={packages}", PYTHON, "-m", "cortex"]

    assert run(sys.executable, ROOT / "scripts" / "checks" / "check_install.py", *command) == ALL_PARTS_WORK
