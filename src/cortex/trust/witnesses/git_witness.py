"""A witness that is a git repository. Each log's last note is a file in HEAD, and earlier notes are in the history.

Cortex commits but never pushes. It uses git's plumbing commands, so no hook or signing program runs, no filter changes
the note, and a bare repository works too.
"""

import hashlib
import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from cortex.base import limits
from cortex.base.system import files
from cortex.base.system.file_lock import hold_lock
from cortex.base.system.git_program import read_neutral_environment
from cortex.base.system.git_runner import run_git
from cortex.errors import Corrupt, Invalid, Unavailable

WITNESS_GIT_SECONDS = 30

_FOLDER = "checkpoints"
_LOCK = "cortex-witness.lock"
_SAFE_CONFIG = (
    "-c", f"core.hooksPath={os.devnull}", "-c", "commit.gpgsign=false", "-c", "core.fsmonitor=false",
    "-c", "core.fsync=all",
    "-c", "core.fsyncMethod=fsync",
)  # fmt: skip
_COMMITTER = {"NAME": "cortex", "EMAIL": "cortex@localhost"}


@dataclass(frozen=True, slots=True)
class _Repository:
    path: Path
    git_dir: Path
    bare: bool


@dataclass(frozen=True, slots=True)
class _StoredNote:
    blob: str
    note: str


def get_note_path(origin: str) -> str:
    return f"{_FOLDER}/{hashlib.sha256(origin.encode()).hexdigest()}.note"


def read_last_note(path: Path, origin: str) -> str | None:
    repository = _open_repository(path)
    stored = _read_stored_note(repository, _read_head(repository), get_note_path(origin))
    return None if stored is None else stored.note


def store_note(path: Path, origin: str, note: str, is_newer: Callable[[str | None], bool]) -> None:
    """Commit a note if `is_newer` returns true for the note in HEAD.

    HEAD moves only if it has not changed since it was read.
    """
    repository = _open_repository(path)
    note_path = get_note_path(origin)
    if not repository.bare and (path / _FOLDER).is_symlink():
        raise Invalid(f"{path / _FOLDER} is a symbolic link", "replace it with a folder")
    with _lock_repository(repository):
        head = _read_head(repository)
        stored = _read_stored_note(repository, head, note_path)
        if is_newer(None if stored is None else stored.note):
            stored = _StoredNote(_run_git(repository.path, "hash-object", "-w", "--stdin", stdin=note), note)
            commit = _commit(repository, head, note_path, stored.blob, f"checkpoint of {origin}")
            _run_git(repository.path, "update-ref", "-m", "cortex: checkpoint", "HEAD", commit, head or "")
        # Do this even if nothing is new, because an earlier run may have been interrupted before this step.
        if stored is not None and not repository.bare:
            _update_worktree(repository, note_path, stored)


def _commit(repository: _Repository, head: str | None, place: str, blob: str, subject: str) -> str:
    index = repository.git_dir / f"{_LOCK}.index"
    for left_behind in (index, index.with_name(f"{index.name}.lock")):
        left_behind.unlink(missing_ok=True)
    extra = {"GIT_INDEX_FILE": str(index)}
    try:
        if head is not None:
            _run_git(repository.path, "read-tree", head, extra=extra)
        _run_git(repository.path, "update-index", "--add", "--cacheinfo", f"100644,{blob},{place}", extra=extra)
        tree = _run_git(repository.path, "write-tree", extra=extra)
    finally:
        index.unlink(missing_ok=True)
    parents = ["-p", head] if head is not None else []
    return _run_git(repository.path, "commit-tree", tree, *parents, stdin=f"{subject}\n")


def _update_worktree(repository: _Repository, place: str, stored: _StoredNote) -> None:
    """Write the note to the working tree and the index. Otherwise the next manual commit would revert it."""
    target = repository.path / place
    try:
        target.parent.mkdir(exist_ok=True)
        files.replace_atomically(target, stored.note.encode())
    except OSError as error:
        raise Unavailable(
            f"cannot write {target}: {error.strerror}", "check its folder and the free disk space"
        ) from None
    _run_git(repository.path, "update-index", "--add", "--cacheinfo", f"100644,{stored.blob},{place}")


def _open_repository(path: Path) -> _Repository:
    lines = _run_git(path, "rev-parse", "--is-bare-repository", "--absolute-git-dir").split("\n")
    bare = lines[0] == "true"
    git_dir = Path(lines[-1])
    top = git_dir if bare else Path(_run_git(path, "rev-parse", "--show-toplevel"))
    if not top.samefile(path):
        # Otherwise the checkpoints would be committed to the history of the enclosing project.
        raise Invalid(
            f"{path} is inside the repository {top}", "pass the repository's root, or run `git init` in that folder"
        )
    return _Repository(path, git_dir, bare)


def _read_head(repository: _Repository) -> str | None:
    return _run_git(repository.path, "rev-parse", "--verify", "-q", "HEAD^{commit}", ok_codes=(0, 1)) or None


def _read_stored_note(repository: _Repository, head: str | None, place: str) -> _StoredNote | None:
    if head is None:
        return None
    entry = _run_git(repository.path, "ls-tree", "-l", "--full-tree", head, "--", place).split()
    if not entry:
        return None
    if entry[1] != "blob" or int(entry[3]) > limits.NOTE_BYTES_MAX:
        raise Corrupt(f"{place} in {repository.path} is not a valid note", "restore the file from its history")
    return _StoredNote(entry[2], _run_git(repository.path, "cat-file", "blob", entry[2], strip=False))


@contextmanager
def _lock_repository(repository: _Repository) -> Iterator[None]:
    lock = repository.git_dir / _LOCK
    try:
        handle = os.open(lock, os.O_RDWR | os.O_CREAT, 0o600)
    except OSError as error:
        raise Unavailable(f"cannot create {lock}: {error.strerror}", "make the repository writable") from None
    try:
        with hold_lock(handle, lock):
            yield
    finally:
        os.close(handle)


def _run_git(
    path: Path,
    *words: str,
    stdin: str = "",
    extra: Mapping[str, str] | None = None,
    ok_codes: tuple[int, ...] = (0,),
    strip: bool = True,
) -> str:
    env = _build_environment() | dict(extra or {})
    process = run_git(
        path,
        *_SAFE_CONFIG,
        *words,
        stdin=stdin.encode(),
        env=env,
        timeout_seconds=WITNESS_GIT_SECONDS,
        ok_codes=ok_codes,
    )
    try:
        output = process.stdout.decode()
    except UnicodeDecodeError:
        raise Corrupt(f"git {words[0]} in {path} returned invalid UTF-8", "restore the file from its history") from None
    return output.strip() if strip else output


def _build_environment() -> dict[str, str]:
    """Return the environment without the GIT_* variables that, inside a git hook, point to another repository."""
    inherited = read_neutral_environment(os.environ)
    identity = {f"GIT_{role}_{name}": value for role in ("AUTHOR", "COMMITTER") for name, value in _COMMITTER.items()}
    return (
        inherited
        | identity
        | {"GIT_TERMINAL_PROMPT": "0", "GIT_OPTIONAL_LOCKS": "0", "GIT_NO_REPLACE_OBJECTS": "1", "LC_ALL": "C"}
    )
