"""Moving a branch and its worktree's index together with a session's merge, and recovery if that is interrupted.

Git's own locks are taken first, so that nothing can refuse the move once the merge is recorded.
"""

import logging
import os
import shutil
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import msgspec
from msgspec import Struct

from cortex.base.system import file_lock
from cortex.base.system.files import sync_folder
from cortex.base.system.git_program import read_neutral_environment
from cortex.base.system.git_runner import GIT_SECONDS_MAX, describe_failure, start_git
from cortex.base.system.mount_views import locate_source
from cortex.base.system.private_files import open_private
from cortex.code.journal.large_files import LargeFile
from cortex.code.journal.targets import list_missing_folders
from cortex.code.storage import LOCK_SECONDS_MAX
from cortex.code.trees.origins import refuse_hidden
from cortex.db.connect import Tx
from cortex.errors import Unavailable, VersionConflict
from cortex.git.git_layout import find_git_folders, read_text
from cortex.git.model import SUBMODULE, FileEntry, PathChange
from cortex.git.program import Git, make_config_arguments

logger = logging.getLogger("cortex.code.flush")

# This folder exists while a merge creates commits. That merge holds the lock.
SCRATCH_NAME = "committing"
SCRATCH_LOCK_NAME = "committing.lock"
INDEX_WAIT_SECONDS_MAX = 3

_JOURNAL_NAME = "branch.journal"
_OPTIONS = {
    "core.hooksPath": os.devnull,
    "core.fsmonitor": "",
    "core.fsync": "reference,index",
    "core.fsyncMethod": "fsync",
}
_POLL_SECONDS = 0.02


class JournaledMove(Struct, frozen=True, kw_only=True):
    """A move of `reference` from `old` to `new`. It takes effect if `session` gets a merge after `last_merge`.

    `index` is None unless the reference is checked out in `root`. `detach` is a worktree that must leave it first.
    """

    root: str
    reference: str
    old: str | None
    new: str
    reason: str
    session: int
    last_merge: int
    index: list[PathChange] | None = None
    detach: str | None = None
    large_files: list[LargeFile] = []
    # Where `root` is stored. See `trees/origins`.
    source: str = ""


def read_last_merge(db: Tx, session: int) -> int:
    return int(db.execute("SELECT coalesce(max(id), 0) FROM session_merge WHERE session = ?", (session,)).get)


def read_index(git: Git) -> dict[str, tuple[str, FileEntry]]:
    """Return each entry of git's index with its tag: `S` for skip-worktree, and lower case for assume-unchanged."""
    lines = (line.partition("\t") for line in git.run("ls-files", "--stage", "-v", "-z").split("\0")[:-1])
    return {path: (head[0], FileEntry(head[9:-2], int(head[2:8], 8))) for head, _, path in lines}


def format_index_entries(entries: Sequence[tuple[str, FileEntry | None]], like: str) -> bytes:
    """Format the input of `update-index -z --index-info`. `like` is any object id of the repository."""
    absent = FileEntry("0" * len(like), 0)
    ordered = sorted(entries, key=lambda pair: pair[1] is not None)
    return os.fsencode("".join(f"{(one or absent).mode:o} {(one or absent).blob}\t{path}\0" for path, one in ordered))


@contextmanager
def move_branch(folder: Path, db: Tx, move: JournaledMove) -> Iterator[None]:
    """Lock the branch and the index, and move them afterwards if the block recorded the merge.

    Raises VersionConflict if either has changed, and Unavailable if another program has locked them.
    """
    with _lock_journal(folder) as handle:
        mover = _Mover(move, handle)
        _save_journal(folder, move)
        try:
            mover.lock_index()
            mover.prepare_index(strict=True)
            with mover.lock_reference() as transaction:
                try:
                    yield
                finally:
                    if mover.is_recorded(db):
                        mover.detach_worktree()
                        transaction.communicate(b"commit\n")
        finally:
            _finalize(folder, db, handle, mover)


def recover_move(folder: Path, db: Tx) -> None:
    """Finish or drop the move of a killed process, and remove its scratch folder."""
    if not (folder / SCRATCH_NAME).exists():
        return
    if (folder / SCRATCH_NAME / _JOURNAL_NAME).exists():
        with _lock_journal(folder) as handle:
            _finalize(folder, db, handle)
    with _open_lock(folder / SCRATCH_LOCK_NAME) as handle, file_lock.try_lock(handle) as is_abandoned:
        if is_abandoned:
            remove_scratch(folder)


def remove_scratch(folder: Path) -> None:
    """Remove the scratch folder, unless it has the journal of an unfinished move. The caller holds its lock."""
    if not (folder / SCRATCH_NAME / _JOURNAL_NAME).exists():
        shutil.rmtree(folder / SCRATCH_NAME, ignore_errors=True)


class _Mover:
    """The git commands of one move. They inherit the journal's lock, so recovery waits until they have exited."""

    def __init__(self, move: JournaledMove, handle: int) -> None:
        folders = find_git_folders(Path(move.root))
        if folders is None:
            raise FileNotFoundError(f"{move.root} is no longer a git worktree")
        self._move = move
        self._handle = handle
        self._git = Git(Path(move.root), folders)
        self._index = folders.private / "index"
        self._lock = folders.private / "index.lock"
        self._draft = folders.private / "cortex-index"
        self._marker = folders.private / "cortex-lock"
        self._signature = f"Cortex is merging {move.new}. Its next command removes this file."
        self._is_prepared = False

    def is_recorded(self, db: Tx) -> bool:
        return read_last_merge(db, self._move.session) > self._move.last_merge

    def lock_index(self) -> None:
        """Create `index.lock` with a text by which recovery recognises it."""
        deadline = time.monotonic() + INDEX_WAIT_SECONDS_MAX
        while self._move.index is not None and not self._holds_index():
            with suppress(FileExistsError):
                self._create_index_lock()
                return
            if time.monotonic() > deadline:
                hint = f"let the other git command finish; if none is running, delete {self._lock}"
                raise Unavailable(f"git's index is locked in {self._move.root}", hint)
            time.sleep(_POLL_SECONDS)

    def prepare_index(self, *, strict: bool) -> None:
        """Write the new index next to the current one. Entries that the user has changed since stay as they are."""
        if self._move.index is None or self._is_prepared:
            return
        current = read_index(self._git)
        changes = [one for one in self._move.index if current.get(one.path, ("", None))[1] == one.old]
        if strict and len(changes) < len(self._move.index):
            raise VersionConflict(f"git's index changed in {self._move.root} during the merge", "merge again")
        if strict and not all(file.is_unchanged(self._git.root) for file in self._move.large_files):
            raise VersionConflict(f"a large file changed in {self._move.root} during the merge", "merge again")
        self._remove_draft()
        with suppress(FileNotFoundError):  # a new repository has no index
            shutil.copy2(self._index, self._draft)  # git compares the time of the index with those of the files
        self._edit_draft("--index-info", format_index_entries([(one.path, one.new) for one in changes], self._move.new))
        tags = {one.path: current[one.path][0] for one in changes if one.old and one.new}
        for option, wanted in (("--skip-worktree", "Ss"), ("--assume-unchanged", "hs")):
            if flagged := "".join(f"{path}\0" for path, tag in tags.items() if tag in wanted):
                self._edit_draft(f"{option} --stdin", os.fsencode(flagged))
        self._is_prepared = True

    @contextmanager
    def lock_reference(self) -> Iterator[subprocess.Popen[bytes]]:
        """Yield a git process that has locked the reference. It unlocks it if its input ends before `commit`."""
        move = self._move
        name = move.reference if move.index is None else "HEAD"  # this also keeps the worktree on its branch
        with self._start("update-ref", "-m", move.reason, "--stdin") as process:
            assert process.stdin is not None
            assert process.stdout is not None
            update = f"start\nupdate {name} {move.new} {move.old or '0' * len(move.new)}\nprepare\n"
            with suppress(BrokenPipeError):  # the missing response below reports this
                os.write(process.stdin.fileno(), os.fsencode(update))
            responses = [process.stdout.readline(), process.stdout.readline()]
            if self._git.find_commit(move.reference) != move.old or (name == "HEAD" and not self._is_checked_out()):
                raise VersionConflict(f"{move.reference} moved during the merge", "merge again")
            if responses[1] != b"prepare: ok\n":
                reason = b"".join(responses).decode("utf-8", "replace").removeprefix("start: ok\n").strip()
                raise Unavailable(f"git cannot move {move.reference} ({reason})", "nothing was changed; try again")
            yield process

    def detach_worktree(self) -> None:
        move = self._move
        if move.detach and move.old and find_git_folders(Path(move.detach)):
            self._run("-C", move.detach, "update-ref", "--no-deref", "HEAD", move.old)

    def complete(self) -> None:
        move = self._move
        git = self._git
        self.lock_index()
        if git.find_commit(move.reference) == move.old:
            self.detach_worktree()
            self._run("update-ref", "--no-deref", "-m", move.reason, move.reference, move.new, move.old or "")
        tip = git.find_commit(move.reference)
        if tip != move.new and not (tip and git.find_merge_base(tip, move.new) == move.new):
            logger.warning("%s moved after an interrupted merge, and does not get %s", move.reference, move.new)
        elif move.index is not None and self._is_checked_out():
            for file in move.large_files:
                file.install(git.root)
            self._create_submodule_folders()
            self.prepare_index(strict=False)
            with suppress(FileNotFoundError):  # git writes no index if it would be empty
                self._draft.replace(self._index)

    def remove_reference_locks(self) -> None:
        """Remove the locks of a git process that was killed too. Nobody else commits while the index is locked."""
        private, common = self._git.folders
        for lock in (private / "HEAD.lock", common / f"{self._move.reference}.lock"):
            if (text := read_text(lock)) == self._move.new or (not text and self._holds_index()):
                lock.unlink(missing_ok=True)

    def release_index(self) -> None:
        self._remove_draft()
        self._marker.unlink(missing_ok=True)
        if self._holds_index():
            self._lock.unlink()

    def _create_submodule_folders(self) -> None:
        """Create an empty folder for each new submodule, as git does. Without one, it looks deleted."""
        for change in self._move.index or ():
            if change.new and change.new.mode == SUBMODULE and not change.old:
                with suppress(FileExistsError):  # a file of the user is in the way
                    for folder in list_missing_folders(self._git.root, f"{change.path}/.git"):
                        (self._git.root / folder).mkdir()

    def _holds_index(self) -> bool:
        return read_text(self._lock) == self._signature

    def _is_checked_out(self) -> bool:
        return (self._git.run("symbolic-ref", "--quiet", "HEAD").strip() or "HEAD") == self._move.reference

    def _create_index_lock(self) -> None:
        self._marker.unlink(missing_ok=True)
        self._marker.write_text(self._signature, encoding="utf-8")
        try:
            os.link(self._marker, self._lock)  # the lock never exists without its text
        except OSError:  # some file systems have no hard links; an existing lock fails here again
            with self._lock.open("x", encoding="utf-8") as file:
                file.write(self._signature)

    def _remove_draft(self) -> None:
        for file in (self._draft, self._draft.with_suffix(".lock")):
            file.unlink(missing_ok=True)

    def _edit_draft(self, options: str, records: bytes) -> None:
        self._run("update-index", "-z", *options.split(), stdin=records, GIT_INDEX_FILE=str(self._draft))

    def _run(self, *arguments: str, stdin: bytes = b"", **variables: str) -> None:
        with self._start(*arguments, **variables) as process:
            try:
                output, _ = process.communicate(stdin, GIT_SECONDS_MAX)
            except subprocess.TimeoutExpired:
                process.terminate()
                output = b"it did not finish in time"
        if process.returncode:
            raise Unavailable(describe_failure(Path(self._move.root), output), "run `git status` there")

    def _start(self, *arguments: str, **variables: str) -> subprocess.Popen[bytes]:
        return start_git(
            Path(self._move.root),
            *make_config_arguments(_OPTIONS),
            *arguments,
            stderr=subprocess.STDOUT,
            env=read_neutral_environment() | variables,
            is_detached=True,
            pass_fds=() if os.name == "nt" else (self._handle,),
        )


@contextmanager
def _open_lock(path: Path) -> Iterator[int]:
    handle = open_private(path, os.O_RDWR | os.O_CREAT, "try again")
    try:
        yield handle
    finally:
        os.close(handle)


@contextmanager
def _lock_journal(folder: Path) -> Iterator[int]:
    with ExitStack() as stack:
        handle = stack.enter_context(_open_lock(folder / "branch.lock"))
        stack.enter_context(file_lock.hold_lock(handle, folder / "branch.lock", seconds=LOCK_SECONDS_MAX))
        yield handle


def _save_journal(folder: Path, move: JournaledMove) -> None:
    with (folder / SCRATCH_NAME / _JOURNAL_NAME).open("xb") as file:
        file.write(msgspec.json.encode(msgspec.structs.replace(move, source=locate_source(Path(move.root)))))
        file.flush()
        os.fsync(file.fileno())
    sync_folder(folder / SCRATCH_NAME)
    sync_folder(folder)


def _finalize(folder: Path, db: Tx, handle: int, mover: _Mover | None = None) -> None:
    """Complete the journal's move if its merge was recorded, and release git's locks in any case."""
    journal = folder / SCRATCH_NAME / _JOURNAL_NAME
    try:
        if mover is None and (move := _load_move(journal, db)):
            mover = _Mover(move, handle)
            mover.remove_reference_locks()
        if mover:
            try:
                if mover.is_recorded(db):
                    mover.complete()
            finally:
                mover.release_index()
        journal.unlink(missing_ok=True)
    except (OSError, Unavailable) as error:
        hint = f"fix that and try again, or delete {journal} to leave the merged files uncommitted"
        raise Unavailable(f"cannot finish the commits of a merge: {error}", hint) from None


def _load_move(journal: Path, db: Tx) -> JournaledMove | None:
    try:
        move = msgspec.json.decode(journal.read_bytes(), type=JournaledMove)
    except FileNotFoundError, msgspec.DecodeError:  # the move has finished in the meantime, or never began
        return None
    moved = msgspec.structs.replace(move, root=db.execute("SELECT root FROM workspace").get)
    for candidate in (move, moved):
        folders = find_git_folders(Path(candidate.root))
        if folders and (candidate is move or (folders.private / "cortex-lock").exists()):
            return candidate
    refuse_hidden(move.root, move.source)
    return None
