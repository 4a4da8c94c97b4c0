"""`cortex --version` tells builds apart. The builds contain only the modules that it needs."""

import re
import shutil
import sys
from pathlib import Path

import pytest
from installations import ROOT, SHARES_THE_BUILD, run, run_installer

from cortex.base.version import __version__

pytestmark = SHARES_THE_BUILD

FILES = (".gitignore", "LICENSE", "README.md", "pyproject.toml", "setup.py")
MODULES = ("__init__.py", "__main__.py", "errors.py")


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    folder = tmp_path / "clone"
    shutil.copytree(ROOT / "src/cortex/base", folder / "src/cortex/base", ignore=shutil.ignore_patterns("__pycache__"))
    for name in (*FILES, *(f"src/cortex/{module}" for module in MODULES)):
        shutil.copyfile(ROOT / name, folder / name)
    run("git", "init", cwd=folder)
    return folder


def commit(clone: Path) -> str:
    run("git", "add", ".", cwd=clone)
    run("git", "-c", "user.name=Test", "-c", "user.email=test@example.org", "commit", "-m", "Change", cwd=clone)
    return run("git", "rev-parse", "HEAD", cwd=clone)[:8]


def read_label(packages: Path) -> str:
    output = run(sys.executable, "-S", "-m", "cortex", "--version", PYTHONPATH=packages)
    return output.removeprefix(f"cortex {__version__} (").removesuffix(")\n")


def install(source: object, target: Path) -> Path:
    run_installer(
        "uv", "pip", "install", "--python", sys.executable, "--no-deps", "--reinstall", "--target", target, source
    )
    return target


def test_wheel_from_an_sdist_names_the_commit(clone: Path, tmp_path: Path) -> None:
    head = commit(clone)

    run_installer("uv", "build", "--python", sys.executable, cwd=clone)

    assert head == read_label(install(next(clone.glob("dist/*.whl")), tmp_path / "installed"))
    assert run("git", "status", "--porcelain", cwd=clone) == ""


def test_git_url_names_the_commit(clone: Path, tmp_path: Path) -> None:
    head = commit(clone)

    assert head == read_label(install(f"git+{clone.as_uri()}", tmp_path / "installed"))


def test_second_build_keeps_nothing_of_the_first(clone: Path, tmp_path: Path) -> None:
    module = clone / "src/cortex/deleted.py"
    module.touch()
    commit(clone)
    install(clone, tmp_path / "first")
    module.unlink()
    head = commit(clone)

    second = install(clone, tmp_path / "second")

    assert head == read_label(second)
    assert not (second / "cortex/deleted.py").exists()


def test_checkout_label_follows_commits_and_edits(clone: Path) -> None:
    assert re.fullmatch(r"source \w{8}, editable", read_label(clone / "src"))

    head = commit(clone)
    assert read_label(clone / "src") == f"{head}, editable"

    (clone / "src/cortex/new.py").write_text("a = 1")
    modified = read_label(clone / "src")
    assert re.fullmatch(rf"{head}, modified, source \w{{8}}, editable", modified)

    (clone / "src/cortex/new.py").write_text("a = 2")
    assert modified != read_label(clone / "src")


def test_commit_of_a_surrounding_repository_is_ignored(clone: Path, tmp_path: Path) -> None:
    (clone / ".git").rename(tmp_path / ".git")
    commit(tmp_path)

    assert re.fullmatch(r"source \w{8}, editable", read_label(clone / "src"))
