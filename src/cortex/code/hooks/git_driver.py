"""Cortex as git's merge driver, in the configuration of one repository or of the user.

It is set as `merge.default`, which git uses only for files without a `merge` attribute. So no attributes file is
written, and the user's own attributes always win.
"""

import hashlib
import json
import os
import shlex
from contextlib import suppress
from pathlib import Path
from typing import Literal

from cortex.base.system import private_files
from cortex.base.system.git_program import find_git
from cortex.base.system.git_runner import run_git
from cortex.code.merge.lock_files import list_lock_file_patterns
from cortex.code.syntax.detection import detect_language, list_name_patterns
from cortex.errors import Conflict, NotFound, Unavailable

_Scope = Literal["user", "project"]

# Python exits with 1 if Cortex is uninstalled. If 1 meant conflicts, git would then report one in a file without
# markers.
EXIT_CONFLICTS = 100
EXIT_LEFT_TO_GIT = 101

_DRIVER = "cortex"
_SECTION = f"merge.{_DRIVER}"
_CREATED_FILE = f"{_SECTION}.createdFile"
_GIT_SECONDS_MAX = 60
# A folder in the Cortex home with one record per git configuration that has the driver. `uninstall` reads them.
_RECORDS_FOLDER = "git-merge"


def plan_driver(scope: _Scope) -> Path:
    """Return the git configuration file to install into. Raises Conflict if it has another default driver."""
    config = _locate_config(scope)
    if config is None:
        raise NotFound("this folder is not in a git repository", "run it in one, or leave out --scope project")
    if config.exists() and not config.is_file():
        raise Unavailable(f"git's configuration is {config}, which is not a regular file", "use --scope project")
    scope_option = "--global" if scope == "user" else "--local"
    if (driver := _run_git("config", scope_option, "--includes", "--get", "merge.default")) not in {"", _DRIVER}:
        hint = f"remove it first with `git config {scope_option} --unset merge.default`"
        raise Conflict(f"git already has the default merge driver {driver}", hint)
    return config


def list_driver_settings(program: tuple[str, ...]) -> dict[str, str]:
    """Return git's settings, in the order to write them. If `program` fails, git's own merge takes over."""
    cortex = shlex.join(program).replace("%", "%%")
    command = (
        f"{_build_git_first_script()}; "
        f"{cortex} merge-file --driver --path=%P --marker-size=%L -L %X -L %S -L %Y %A %O %B; "
        f"case $? in 0) exit 0;; {EXIT_CONFLICTS}) exit 1;; {EXIT_LEFT_TO_GIT}) ;; "
        "*) echo 'Cortex failed, so git merges' %P >&2;; esac; "
        "git merge-file --marker-size=%L -L ours -L base -L theirs %A %O %B || exit 1"
    )
    return {f"{_SECTION}.driver": command, f"{_SECTION}.name": "Cortex", "merge.default": _DRIVER}


def install_driver(config: Path, program: tuple[str, ...], home: Path) -> bool:
    record = _locate_record(config, home)
    if not record.exists():
        private_files.make(record, json.dumps(str(config)))
    settings = list_driver_settings(program) | ({} if config.exists() else {_CREATED_FILE: "true"})
    missing = {key: value for key, value in settings.items() if _configure(config, "--get", key) != value}
    for key, value in missing.items():
        _configure(config, "--replace-all", key, value)
    return bool(missing)


def uninstall_driver(scope: _Scope | None, home: Path, *, dry_run: bool) -> list[Path]:
    """Remove the driver from a scope, or from everywhere. Returns the files that had it."""
    scopes: list[_Scope] = [scope] if scope else ["user", "project"]
    configs = {_locate_config(each) for each in scopes} if find_git() else set()
    if scope is None:
        configs |= {Path(json.loads(record.read_bytes())) for record in (home / _RECORDS_FOLDER).glob("*.json")}
    installed = sorted(config for config in configs if config and _read_driver(config))
    if not dry_run:
        for config in installed:
            _remove_settings(config)
        for config in filter(None, configs):
            _locate_record(config, home).unlink(missing_ok=True)
        with suppress(OSError):  # The folder still holds other records, or the home holds other files.
            (home / _RECORDS_FOLDER).rmdir()
            home.rmdir()
    return installed


def find_outdated_scopes() -> list[_Scope]:
    """Return the scopes whose driver is from another Cortex version. It still works, and `install` updates it."""
    scopes: list[_Scope] = ["user", "project"] if find_git() else []
    drivers = {scope: _read_driver(config) for scope in scopes if (config := _locate_config(scope))}
    return [scope for scope, driver in drivers.items() if driver and not driver.startswith(_build_git_first_script())]


def is_base_shown() -> bool:
    return _run_git("config", "--get", "merge.conflictStyle") in {"diff3", "zdiff3"}


def _build_git_first_script() -> str:
    """Return shell code that skips starting Python if git can merge a file that Cortex would leave to git anyway.

    A file in a known language always goes to Cortex, which rejects some merges that git considers clean. So does every
    conflict, because Cortex may support more languages than when this script was written.

    `git merge-file` gives the result of `git merge` only if their diff algorithms agree on both sides' edits.
    """
    lock_files = "|".join(pattern for pattern in list_lock_file_patterns() if detect_language(pattern))
    return (
        "edits() { for side in %A %B; do git diff --no-index --no-ext-diff --no-textconv --no-indent-heuristic -U1 "
        '--diff-algorithm=$1 -- %O "$side"; done; }; '
        'name=%P; case $(printf %%s "${name##*/}" | tr A-Z a-z) in '
        f"{lock_files}) true;; ''|{'|'.join(list_name_patterns())}) false;; *.*) true;; "
        "*) head -c 2 %A | grep -q '#!'; test $? = 1;; esac "
        "&& git merge-file -p %A %O %B >/dev/null 2>&1 "
        '&& test "$(edits myers)" = "$(edits histogram)" && exec git merge-file %A %O %B'
    )


def _read_driver(config: Path) -> str:
    return _run_git("config", "--file", str(config), "--get", f"{_SECTION}.driver", may_fail=True)


def _remove_settings(config: Path) -> None:
    was_created = _configure(config, "--get", _CREATED_FILE)
    if _configure(config, "--get", "merge.default") == _DRIVER:
        _configure(config, "--unset-all", "merge.default", f"^{_DRIVER}$")
    # Remove the command last, because git refuses to merge at all if a driver has no command.
    for key in (_CREATED_FILE, f"{_SECTION}.name", f"{_SECTION}.driver"):
        if _configure(config, "--get", key):
            _configure(config, "--unset-all", key)
    if was_created and not config.stat().st_size:
        config.unlink()


def _locate_config(scope: _Scope) -> Path | None:
    """Return the file that `git config --global` or `--local` writes, or None outside a repository."""
    if scope == "project":
        folder = _run_git("rev-parse", "--git-common-dir", may_fail=True)
        return Path(folder, "config").resolve() if folder else None
    if named := os.environ.get("GIT_CONFIG_GLOBAL"):
        return Path(named).resolve()
    home = Path(os.environ.get("HOME") or Path.home())
    usual = home / ".gitconfig"
    in_xdg = Path(os.environ.get("XDG_CONFIG_HOME") or home / ".config", "git", "config")
    return (in_xdg if in_xdg.exists() and not usual.exists() else usual).resolve()


def _locate_record(config: Path, home: Path) -> Path:
    return home / _RECORDS_FOLDER / f"{hashlib.sha256(bytes(config)).hexdigest()[:16]}.json"


def _configure(config: Path, *words: str) -> str:
    return _run_git("config", "--file", str(config), *words)


def _run_git(*words: str, may_fail: bool = False) -> str:
    """Run git and return its output. For a missing setting git exits with 1, and the output is empty."""
    ok_codes = None if may_fail else (0, 1)
    result = run_git(Path(), *words, env=os.environ, timeout_seconds=_GIT_SECONDS_MAX, ok_codes=ok_codes)
    return os.fsdecode(result.stdout).removesuffix("\n")
