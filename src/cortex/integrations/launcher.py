"""The command that clients, hooks and git use to start Cortex. It survives clearing the `uvx` or `pipx run` cache.

If Cortex runs from such a cache, it copies its environment into the Cortex home. Writing `uvx ...` instead would make
every hook wait for a resolver, and would break once the wheel is deleted or the network is down.
"""

import hashlib
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import venv
from importlib import metadata
from pathlib import Path

from cortex.base import module_path
from cortex.base.system import file_lock
from cortex.base.system.python_command import build_python_command
from cortex.base.version import DISTRIBUTION
from cortex.errors import Unavailable

COPY_FOLDER = "program"
_DIGEST_FILE = "packages.sha256"
_COPY_SECONDS_MAX = 300
# Poetry's environments are in a cache folder too, but they are not removed.
_TOOL_CACHE = re.compile(r"/(archive|builds|environments)-v\d+/|/(\.cache|Caches|Cache)/pipx/|/pipx/(\.cache|Cache)/")


def find_command(home: Path) -> tuple[str, ...]:
    """Return the command with an absolute path, since graphical programs lack the shell's PATH.

    If Cortex runs from a cache, the command works only after `copy_if_cached`.
    """
    interpreter = str(_locate_python(home / COPY_FOLDER)) if _is_run_from_cache() else None
    return tuple(build_python_command("-m", "cortex", interpreter=interpreter, flag=_choose_isolation()))


def _choose_isolation() -> str:
    """Return the strictest flag that still finds this installation. Clients may pass on any project's variables."""
    has_home = os.environ.get("PYTHONHOME") and not sys.flags.ignore_environment
    if has_home or _may_need(module_path.list_python_path()):
        return "-P"
    return "-EP" if _may_need(module_path.list_user_site()) else "-I"


def _may_need(folders: list[str]) -> bool:
    """Check whether the folders hold Cortex, or a distribution that is installed nowhere else."""
    others = [folder for folder in sys.path if folder not in folders]
    return module_path.holds_cortex(folders) or not _list_distributions(folders) <= _list_distributions(others)


def _list_distributions(folders: list[str]) -> set[str]:
    return {path.name.partition("-")[0].lower() for folder in folders for path in Path(folder).glob("*.dist-info")}


def copy_if_cached(home: Path) -> Path | None:
    """Update the copy in the Cortex home and return its folder. Return None if Cortex is installed permanently."""
    if not _is_run_from_cache():
        return None
    target = home / COPY_FOLDER
    try:
        # The packages may not be under `sys.prefix`, because `uv run --with` layers an empty environment on top.
        packages = Path(str(metadata.distribution(DISTRIBUTION).locate_file("")))
        home.mkdir(mode=0o700, parents=True, exist_ok=True)
        with (
            target.with_suffix(".lock").open("a") as lock,
            file_lock.hold_lock(lock.fileno(), target, seconds=_COPY_SECONDS_MAX),
        ):
            _update_copy(packages, target)
    except (OSError, subprocess.SubprocessError, metadata.PackageNotFoundError) as error:
        raise Unavailable(
            f"cannot copy Cortex from its temporary cache to {target}: {error}",
            "install it permanently, with `uv tool install` or `pipx install`",
        ) from error
    return target


def _is_run_from_cache() -> bool:
    prefix = Path(sys.prefix)
    # pipx puts a CACHEDIR.TAG in its cache, even if the user has moved it.
    return bool(_TOOL_CACHE.search(f"{prefix.as_posix()}/")) or os.access(prefix.parent / "CACHEDIR.TAG", os.F_OK)


def _update_copy(packages: Path, target: Path) -> None:
    """Replace an outdated copy after checking that the new one starts. All clients use this path."""
    digest = _digest_packages(packages)
    if target.exists():
        if not (target / _DIGEST_FILE).exists():
            raise FileExistsError("the path exists and is not a copy of Cortex")
        if (target / _DIGEST_FILE).read_bytes() == digest:
            return
    prefix = f".{COPY_FOLDER}-unfinished-"
    for interrupted in target.parent.glob(f"{prefix}*"):
        shutil.rmtree(interrupted, ignore_errors=True)
    with tempfile.TemporaryDirectory(prefix=prefix, dir=target.parent, ignore_cleanup_errors=True) as scratch:
        new = Path(scratch, "new")
        venv.create(new, symlinks=os.name != "nt")
        shutil.copytree(packages, sysconfig.get_path("purelib", "venv", {"base": str(new)}), dirs_exist_ok=True)
        command = build_python_command("-m", "cortex", "--help", interpreter=str(_locate_python(new)))
        subprocess.run(command, check=True, capture_output=True, timeout=_COPY_SECONDS_MAX)  # noqa: S603
        (new / _DIGEST_FILE).write_bytes(digest)
        if target.exists():
            target.rename(Path(scratch, "old"))
        new.rename(target)


def _digest_packages(packages: Path) -> bytes:
    """Return a digest of the interpreter and of the RECORD files, which hold the hash of every installed file."""
    digest = hashlib.sha256(os.fsencode(sys.base_prefix + sys.version))
    for record in sorted(packages.glob("*.dist-info/RECORD")):
        digest.update(record.read_bytes())
    return digest.hexdigest().encode()


def _locate_python(environment: Path) -> Path:
    return environment / ("Scripts/python.exe" if os.name == "nt" else "bin/python")
