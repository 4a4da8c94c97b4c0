"""The branch and state of a git checkout, read from git's files so that no process has to start."""

import os
import re
from collections.abc import Collection
from pathlib import Path

from cortex.base.system import files
from cortex.base.system.folder_identity import FolderIdentity, identify_folder
from cortex.errors import Unavailable
from cortex.settings import project_detection
from cortex.settings.project_detection import GIT_CONFIG_BYTES_MAX, GIT_POINTER_BYTES_MAX, resolve_path

PACKED_REFS_BYTES_MAX = 64 << 20
GIT_OUTPUT_SECONDS = 10

USUAL_DEFAULTS = ("main", "master", "trunk")
_BRANCHES = "refs/heads/"
_REMOTES = "refs/remotes/"
# The files that exist while git has not finished changing the working tree.
_UNFINISHED = {
    "rebase-merge": "a rebase",
    "rebase-apply": "a rebase",
    "MERGE_HEAD": "a merge",
    "CHERRY_PICK_HEAD": "a cherry-pick",
    "REVERT_HEAD": "a revert",
}


def locate_git_folders(root: Path) -> tuple[Path, Path]:
    """Return a checkout's own git directory, and the one that all worktrees share."""
    own = root / ".git"
    if pointer := _read_text(own).removeprefix("gitdir:").strip():
        own = resolve_path(root / pointer)
    common = _read_text(own / "commondir")
    return own, resolve_path(own / common) if common else own


def find_main_checkout(root: Path) -> Path:
    """Return the main checkout of a linked worktree. A bare repository has none, so its worktrees stand for it."""
    own, common = locate_git_folders(root)
    return common.parent if own != common and common.name == ".git" and not _is_bare(common) else root


def detect_project(root: Path) -> str:
    return project_detection.detect(root, home=Path(root.anchor))


def identify_clone(root: Path) -> FolderIdentity | None:
    return identify_folder(locate_git_folders(root)[1])


def stamp_head(root: Path) -> tuple[int, int] | None:
    """Return a value that changes whenever another branch is checked out, even briefly."""
    status = files.stat_or_none(locate_git_folders(root)[0] / "HEAD")
    return status and (status.st_ino, status.st_ctime_ns)


def read_branch(root: Path) -> str | None:
    """Return the branch that is checked out, or None for a detached HEAD."""
    target = _read_symbolic_ref(locate_git_folders(root)[0], "HEAD")
    return target.removeprefix(_BRANCHES) if target else None


def explain_wrong_state(root: Path, first_branch: str) -> str | None:
    """Return why a checkout's tracked files do not count now, or None if it is on its default branch and at rest.

    `first_branch` was checked out when following began. It decides only if the repository names no default branch.
    """
    return explain_unreadable(root, first_branch) or _explain_other_branch(root, first_branch)


def explain_unreadable(root: Path, first_branch: str) -> str | None:
    """Return why the default branch can be read neither from the working tree nor from its ref, or None."""
    own = locate_git_folders(root)[0]
    if not os.access(own / "HEAD", os.F_OK):
        return "the repository is missing"
    if os.access(own / "index.lock", os.F_OK):
        return "a git command (.git/index.lock exists) is in progress"
    for name, activity in _UNFINISHED.items():
        if os.access(own / name, os.F_OK) and not _explain_other_branch(root, first_branch):
            return f"{activity} is in progress"
    return None


def _explain_other_branch(root: Path, first_branch: str) -> str | None:
    if (branch := read_branch(root)) is None:
        return "HEAD is detached"
    default = find_default_branch(locate_git_folders(root)[1], first_branch) or branch
    return None if branch == default else f"the branch {branch} is checked out, and only {default} counts"


def find_remote_default(git_dir: Path, retired: Collection[str] = ()) -> str | None:
    """Return the ref of the remote's default branch, such as `refs/remotes/origin/main`, or None."""
    if (remote := find_remote(git_dir)) is None:
        return None
    retired = list_retired(git_dir, remote, retired)
    names = (read_remote_head(git_dir, remote), read_local_head(git_dir, remote), *USUAL_DEFAULTS)
    candidates = (f"{_REMOTES}{remote}/{name}" for name in names if name and name not in retired)
    return next((ref for ref in candidates if _has_ref(git_dir, ref)), None)


def read_remote_head(git_dir: Path, remote: str) -> str:
    """Return the remote's default branch at the time of cloning or of `git remote set-head`, or ""."""
    prefix = f"{_REMOTES}{remote}/"
    return (_read_symbolic_ref(git_dir, f"{prefix}HEAD") or "").removeprefix(prefix)


def read_local_head(git_dir: Path, remote: str) -> str:
    """Return the default branch of a bare remote on this machine, or ""."""
    folder = _locate_local_remote(git_dir, remote)
    return (_read_symbolic_ref(folder, "HEAD") or "").removeprefix(_BRANCHES) if folder else ""


def list_retired(git_dir: Path, remote: str, known: Collection[str]) -> list[str]:
    """List the possible default branches that the remote no longer has, although a fetch leaves their refs behind.

    Only a fetch of all branches shows this, and the next fetch overwrites the evidence. `known` is the last result.
    """
    names = {read_remote_head(git_dir, remote), *USUAL_DEFAULTS}
    names = {name for name in names if name and _has_ref(git_dir, f"{_REMOTES}{remote}/{name}")}
    if folder := _locate_local_remote(git_dir, remote):
        return sorted(name for name in names if not _has_ref(folder, _BRANCHES + name))
    records = (git_dir / "FETCH_HEAD", *git_dir.glob("worktrees/*/FETCH_HEAD"))
    newest = max(records, key=lambda path: getattr(files.stat_or_none(path), "st_mtime_ns", 0))
    rows = re.findall(r"(?m)^\w+\t(not-for-merge)?\tbranch '(.+)' of (.+)$", _read_text(newest, PACKED_REFS_BYTES_MAX))
    url = _shorten_url(_read_url(git_dir, remote))
    fetched = {name: bool(is_extra) for is_extra, name, origin in rows if _shorten_url(origin) == url}
    was_complete = any(fetched.values())
    return sorted(name for name in names if name not in fetched and (was_complete or name in known))


def _read_url(git_dir: Path, remote: str) -> str:
    pattern = rf'(?m)^\s*\[remote "{re.escape(remote)}"\][^\[]*?^\s*url\s*=\s*(.+)'
    match = re.search(pattern, _read_text(git_dir / "config", GIT_CONFIG_BYTES_MAX))
    return match[1].strip().strip('"').replace("\\\\", "\\") if match else ""


def _shorten_url(url: str) -> str:
    return re.sub(r"^(?:\w+://)?(?:[^/]*@)?", "", url).rstrip("/").removesuffix(".git")


def is_working_copy(git_dir: Path, remote: str) -> bool:
    """Check whether a remote is a checkout on this machine, whose branches may never have been pushed."""
    url = _read_url(git_dir, remote)
    if (folder := _locate_local_path(git_dir, url)) is None:
        return False
    if os.access(folder, os.F_OK):
        return not _is_bare(folder)
    # `git clone PATH` records an absolute path, which may lack its suffix. The checkout may have moved since.
    return Path(url).is_absolute() and not _is_bare(Path(f"{url}.git"))


def _locate_local_remote(git_dir: Path, remote: str) -> Path | None:
    folder = _locate_local_path(git_dir, _read_url(git_dir, remote))
    return folder if folder and _is_bare(folder) else None


def _locate_local_path(git_dir: Path, url: str) -> Path | None:
    url = url.removeprefix("file://")
    is_local = url and not url.startswith(("//", "\\\\"))  # looking at a network path would contact its host
    return git_dir.parent / url if is_local else None


def _is_bare(git_dir: Path) -> bool:
    return re.search(r"(?im)^\s*bare\s*=\s*true", _read_text(git_dir / "config", GIT_CONFIG_BYTES_MAX)) is not None


def run_git(folder: Path, *arguments: str) -> bytes | None:
    """Return the output of a git command that only reads, or None if git is missing or fails."""
    from cortex.base.system import git_runner  # slow to import, and not needed while nothing changes

    try:
        return git_runner.run_git(folder, *arguments, is_detached=True, timeout_seconds=GIT_OUTPUT_SECONDS).stdout
    except Unavailable:
        return None


def find_default_branch(git_dir: Path, first_branch: str, retired: Collection[str] = ()) -> str | None:
    """Return the local name of the default branch. That is its former name if only the remote has renamed it."""
    if ref := find_remote_default(git_dir, retired):
        remote, _, default = ref.removeprefix(_REMOTES).partition("/")
        if _has_ref(git_dir, _BRANCHES + default):
            return default
        retired = list_retired(git_dir, remote, retired)
        local = (name for name in USUAL_DEFAULTS if _has_ref(git_dir, _BRANCHES + name))
        former = (name for name in local if name in retired or not _has_ref(git_dir, f"{_REMOTES}{remote}/{name}"))
        return next(former, default)
    names = [*sorted(USUAL_DEFAULTS, key=lambda name: name != first_branch), first_branch]
    if _is_bare(git_dir):
        names.insert(0, (_read_symbolic_ref(git_dir, "HEAD") or "").removeprefix(_BRANCHES))
    return next((name for name in names if name and _has_ref(git_dir, _BRANCHES + name)), None)


def list_remotes(git_dir: Path) -> set[str]:
    return set(re.findall(r'(?im)^\s*\[remote "([^"\n]+)"\]', _read_text(git_dir / "config", GIT_CONFIG_BYTES_MAX)))


def find_remote(git_dir: Path) -> str | None:
    """Return `origin`, or else the only remote."""
    names = list_remotes(git_dir)
    return "origin" if "origin" in names else names.pop() if len(names) == 1 else None


def _read_symbolic_ref(git_dir: Path, name: str) -> str | None:
    if _uses_reftable(git_dir):
        return (run_git(git_dir, "--git-dir=.", "symbolic-ref", name) or b"").decode(errors="replace").strip() or None
    text = _read_text(git_dir / name)
    return text.removeprefix("ref:").strip() if text.startswith("ref:") else None


def _has_ref(git_dir: Path, ref: str) -> bool:
    if _uses_reftable(git_dir):
        return run_git(git_dir, "--git-dir=.", "show-ref", "--verify", ref) is not None
    return (
        bool(_read_text(git_dir / ref))
        or f" {ref}\n" in f"{_read_text(git_dir / 'packed-refs', PACKED_REFS_BYTES_MAX)}\n"
    )


def _uses_reftable(git_dir: Path) -> bool:
    return os.access(git_dir / "reftable", os.F_OK)


def _read_text(path: Path, max_bytes: int = GIT_POINTER_BYTES_MAX) -> str:
    try:
        return os.fsdecode(files.read_start(path, max_bytes)).strip()
    except OSError, ValueError:
        return ""
