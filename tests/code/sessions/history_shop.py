"""Helpers to commit in work sessions, install git hooks, and read the resulting history."""

from collections.abc import Mapping
from pathlib import Path

from tests.repositories import Repository

ADA = "Ada <ada@example.org>"


def name_user(repository: Repository) -> Repository:
    repository.git("config", "user.name", "Owner")
    repository.git("config", "user.email", "owner@example.org")
    return repository


def commit(folder: Repository, message: str, files: Mapping[str, str | bytes | None], author: str = ADA) -> str:
    """Write files and commit every change, as a careless agent does."""
    folder.write(files).git("add", "-A")
    folder.git("commit", "-q", "--no-verify", "--no-gpg-sign", "--allow-empty", "--author", author, "-m", message)
    return folder.git("rev-parse", "HEAD")


def list_log(repository: Repository, revision: str = "HEAD") -> list[str]:
    """Each commit after the first as `author: subject`, oldest first."""
    return repository.git("log", "--reverse", "--topo-order", "--format=%an: %s", revision).splitlines()[1:]


def list_branches(repository: Repository) -> list[str]:
    return repository.git("for-each-ref", "--format=%(refname:short)", "refs/heads").split()


def read_status(repository: Repository) -> list[str]:
    return repository.git("status", "--porcelain", "--branch").splitlines()[1:]


def add_hook(repository: Repository, name: str, script: str, folder: str = ".git/hooks") -> Path:
    repository.write({f"{folder}/{name}": f"#!/bin/sh\n{script}\n"})
    (hook := repository.root / folder / name).chmod(0o755)
    return hook


def list_debris(repository: Repository) -> list[str]:
    """The locks, temporary files and scratch folders that a merge has left."""
    git = repository.root / ".git"
    code = repository.home.settings.code_folder
    paths = [*git.rglob("*.lock"), *git.glob("cortex-*"), *repository.root.glob(".cortex-*")]
    return [str(path) for path in (*paths, *code.glob("*/committing"), *code.glob("*/endings/*"))]
