"""The label that tells builds of one version apart. `setup.py` imports this module, so it needs no dependencies."""

import hashlib
import os
from pathlib import Path

from cortex.base.system.git_runner import run_git
from cortex.errors import Unavailable

GIT_TIMEOUT_SECONDS = 10
HASH_DIGITS = 8

_PACKAGE = Path(__file__).parents[1]
_ROOT = _PACKAGE.parents[1]


def label_sources() -> str:
    """Return the commit of the package's source, and a checksum if no commit describes that source."""
    status = _read_git_status()
    if not status:
        return f"source {_hash_sources()}"
    commit = status[0].removeprefix("# branch.oid ")[:HASH_DIGITS]
    if all(line.startswith("#") for line in status):
        return commit
    return f"{commit}, modified, source {_hash_sources()}"


def _read_git_status() -> list[str]:
    """Return the status lines of Cortex's own repository, or none if git cannot name a commit."""
    if _PACKAGE.parent.name != "src" or not (_ROOT / ".git").exists():
        return []
    arguments = ["status", "--porcelain=v2", "--branch", "--untracked-files=normal", "src/cortex", "pyproject.toml"]
    try:
        output = run_git(_ROOT, "--no-optional-locks", *arguments, timeout_seconds=GIT_TIMEOUT_SECONDS).stdout
    except Unavailable:
        return []
    if output.startswith(b"# branch.oid (initial)"):
        return []
    return os.fsdecode(output).splitlines()


def _hash_sources() -> str:
    digest = hashlib.sha256()
    for path in sorted(_PACKAGE.rglob("*")):
        if path.parent.name != "__pycache__" and path.is_file():
            digest.update(os.fsencode(path.relative_to(_PACKAGE).as_posix()) + b"\0")
            digest.update(path.read_bytes())
    return digest.hexdigest()[:HASH_DIGITS]
