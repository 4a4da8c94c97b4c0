"""A backup or an erasure that cannot reach some of its data does not report success."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from tests.cli.conftest import home as home  # noqa: PLC0414 - a fixture
from tests.cli.teams import Teammate
from tests.promises.test_private import ana as ana  # noqa: PLC0414 - a fixture

IS_ROOT = os.name == "posix" and os.geteuid() == 0
needs_permissions = pytest.mark.skipif(
    os.name != "posix" or (IS_ROOT and not shutil.which("setpriv")), reason="needs a folder that cannot be read"
)


def run_without(mate: Teammate, folder: Path, *words: str) -> subprocess.CompletedProcess[str]:
    """Run a command that may not read `folder`, even as root."""
    prefix = ["setpriv", "--bounding-set", "-dac_override,-dac_read_search"] if IS_ROOT else []
    folder.chmod(0)
    try:
        with mate.at_work():
            env = os.environ | {"CORTEX_RESIDENT": "off"}
            command = [*prefix, sys.executable, "-m", "cortex", *words]
            return subprocess.run(command, env=env, capture_output=True, text=True, check=False)
    finally:
        folder.chmod(0o700)


@needs_permissions
def test_backup_fails_if_it_cannot_list_the_followed_files(ana: Teammate) -> None:
    (ana.clone / "notes.md").write_text("Invoices go out on the 3rd.")
    ana.run("import", "notes.md", "--follow")

    done = run_without(ana, ana.home / ".cortex/cortex.db.followed", "backup", "monday.db")

    assert done.returncode == 3
    assert "cortex.db.followed" in done.stderr
    assert not (ana.clone / "monday.db").exists()


@pytest.fixture
def workspace(ana: Teammate) -> Path:
    """The folder of a workspace that has recorded a leaked token."""
    ana.variables["CORTEX_CODE_WORKER"] = "off"
    ana.store("The office is in Graz")
    (ana.clone / "pay.py").write_text('TOKEN = "hunter2"\n')
    ana.run("vfs", "snapshot", "monday")
    (path,) = ana.home.glob(".cortex/code/*/work.db")
    return path.parent


@needs_permissions
@pytest.mark.parametrize("locked", [".", ".."])
def test_unreadable_file_versions_fail_a_backup_and_an_erasure(ana: Teammate, workspace: Path, locked: str) -> None:
    folder = (workspace / locked).resolve()

    backup = run_without(ana, folder, "backup", "monday.db")
    erasure = run_without(ana, folder, "forget", "--containing", "hunter2", "--yes")

    assert backup.returncode == 1
    assert f"cannot read {folder}" in backup.stdout
    assert erasure.returncode == 3
    assert f"cannot read {folder}" in erasure.stderr


def test_damaged_file_versions_fail_an_erasure(ana: Teammate, workspace: Path) -> None:
    with (workspace / "work.db").open("r+b") as file:
        file.write(b"damaged")

    assert "work.db" in ana.run("forget", "--containing", "hunter2", "--yes", code=1)


@pytest.mark.parametrize("selection", ["--containing zebra", "--containing zebra --all-projects", "--all"])
def test_erasure_by_filter_needs_the_private_database(ana: Teammate, selection: str) -> None:
    ana.store("My zebra plan", "--private")
    shared_ids = [ana.store("The office is in Graz"), ana.store("Invoices go out on the 3rd")]
    (ana.home / ".cortex/cortex.db.private").rename(ana.home / "away")

    assert "is missing or empty" in ana.run("forget", *selection.split(), "--yes", code=3)
    ana.run("forget", *shared_ids, "--yes")
