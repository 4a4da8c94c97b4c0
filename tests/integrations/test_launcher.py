"""The copy of a Cortex that runs from a cache, with a tiny package in its place. tests/deploy uses uvx and pipx."""

import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from cortex.errors import Unavailable
from cortex.integrations import launcher


@pytest.fixture
def packages(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    folder = tmp_path / "cache" / "environment"
    (folder / "cortex_memory_ledger-1.dist-info").mkdir(parents=True)
    (folder / "cortex_memory_ledger-1.dist-info" / "METADATA").write_text("Name: cortex-memory-ledger\nVersion: 1\n")
    (folder.parent / "CACHEDIR.TAG").touch()
    write_program(folder, "print('first')")
    monkeypatch.syspath_prepend(folder)
    monkeypatch.setattr(launcher, "sys", SimpleNamespace(**vars(sys) | {"prefix": str(folder)}))
    launcher.copy_if_cached(tmp_path)
    return folder


def write_program(packages: Path, source: str) -> None:
    (packages / "cortex.py").write_text(source)
    (packages / "cortex_memory_ledger-1.dist-info" / "RECORD").write_text(source)


def run_copy(home: Path) -> str:
    return subprocess.check_output(launcher.find_command(home), text=True).strip()


@pytest.mark.usefixtures("packages")
def test_current_copy_is_reused(tmp_path: Path) -> None:
    (tmp_path / "program" / "mark").touch()

    launcher.copy_if_cached(tmp_path)

    assert (tmp_path / "program" / "mark").exists()


def test_new_version_replaces_the_copy_and_removes_leftovers(packages: Path, tmp_path: Path) -> None:
    write_program(packages, "print('second')")
    (tmp_path / ".program-unfinished-1").mkdir()

    launcher.copy_if_cached(tmp_path)

    assert run_copy(tmp_path) == "second"
    assert {path.name for path in tmp_path.iterdir()} == {"cache", "program", "program.lock"}


def test_a_version_that_does_not_start_leaves_the_copy_as_it_was(packages: Path, tmp_path: Path) -> None:
    write_program(packages, "raise SystemExit(1)")

    with pytest.raises(Unavailable, match="cannot copy Cortex"):
        launcher.copy_if_cached(tmp_path)

    assert run_copy(tmp_path) == "first"
