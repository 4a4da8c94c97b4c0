"""The tree of a worktree or plain folder. A refresh finds exactly how the files on disk have changed."""

import os
import re
import sys
import threading
from array import array
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import batched
from pathlib import Path

from cortex.base.plurals import format_count
from cortex.base.progress import Progress
from cortex.base.system.git_program import find_git
from cortex.code.trees.ignore import GitRules
from cortex.code.trees.model import SeenChange, SkippedPath
from cortex.code.trees.tree import ReadBlob, Tree
from cortex.code.trees.walker import FolderWalker
from cortex.errors import TooLarge, Unavailable
from cortex.git import blobs, paths
from cortex.git.git_layout import MAIN_TREE_ID, GitFolders, find_git_folders, name_worktree
from cortex.git.model import FileEntry
from cortex.git.packed_files import repack_files
from cortex.git.program import Git, GitHead

TREE_FILES_MAX = 500_000

_BATCH_CHANGES_MAX = 2_000
_BATCH_BYTES_MAX = 4 << 20
_FINGERPRINT_BUCKETS = 2_048
_PROGRESS_FILES = 2_000

# Reading fewer files than this is quicker than starting git twice.
TRACKED_FILES_MIN = 200

_CACHED_INDEXES = 4
# These conversions can preserve a file's size. Line-ending conversion cannot, so comparing sizes always detects it.
_UNFILTERED_FILES = ":(attr:!filter !ident !working-tree-encoding)"
# Matches a regular file without a conflict, `assume-unchanged` or `skip-worktree`. Git may change the format of
# `--debug`. In that case nothing matches, and all files are read.
_ENTRY = re.compile(
    r"^H (100644|100755) ([0-9a-f]+) 0\t[^\0]*\0  ctime: (\d+):(\d+)\n  mtime: (\d+):(\d+)\n"
    r"  dev: \d+\tino: (\d+)\n.*\n  size: (\d+)\t",
    re.MULTILINE,
)
# A query and the watcher may scan a new worktree at the same time. The second waits for the first's result.
_reading = threading.Lock()

_PATHS_PER_COMMAND = 100
# An entry of `git ls-files --stage --debug -z`. If git changes this format, no file is matched.
_FILTERED_ENTRY = re.compile(r"\d+ (\w+) 0\t([^\0]*)\0.*\n  mtime: (\d+):(\d+)\n.*\n.*\n  size: (\d+)\t")


class ChangedMeanwhile(Unavailable):
    """A file or the index changed after the last refresh. Refresh and retry."""


class _KnownFingerprints:
    """The fingerprints from an earlier scan. With `walker`, also those from the git indexes of its repositories."""

    def __init__(self, earlier: Sequence[int], walker: FolderWalker | None) -> None:
        # A set would take 60 bytes a file.
        self._buckets: dict[int, array[int]] = defaultdict(lambda: array("q"))
        self._add(earlier)
        self._walker = walker
        self._consulted: set[GitRules] = set()

    def confirm(self, path: str, fingerprint: int) -> bool:
        """Check whether a file's fingerprint is known. A submodule's git index is read when it is first needed."""
        bucket = self._buckets[fingerprint % _FINGERPRINT_BUCKETS]
        if fingerprint in bucket:
            return True
        rules = self._walker.find_repository(path) if self._walker else None
        if rules and rules not in self._consulted:
            self._consulted.add(rules)
            self._add(_read_clean_fingerprints(rules))
        return fingerprint in bucket

    def _add(self, fingerprints: Sequence[int]) -> None:
        for fingerprint in fingerprints:
            self._buckets[fingerprint % _FINGERPRINT_BUCKETS].append(fingerprint)


class DiskTree(Tree):
    """The files below `root` that git would not ignore, committed or not."""

    root: Path

    def __init__(self, walker: FolderWalker, algorithm: str, read_blob: ReadBlob) -> None:
        self.root = walker.root
        self.git_folders = folders = find_git_folders(self.root)
        name = name_worktree(self.root, folders)
        super().__init__(
            folders.tree_id if folders else MAIN_TREE_ID, name, "worktree" if folders else "folder", read_blob
        )
        self.walker = walker
        self.fold = walker.fold
        self.algorithm = algorithm
        # The fingerprints of the files in the last full scan. See `blobs.fingerprint`.
        self.fingerprints = array("q")
        # By path: the blobs that git might commit for the file. See `comparison`.
        self.committed_forms: dict[str, set[str]] = {}
        self._suspects = {""}
        self._trusts_git_index = True
        # A write through another hard link causes no event in this tree, so these files are checked on every refresh.
        self._hard_links: dict[str, object] = {}
        self._root_identity: tuple[int, int] | None = None

    @property
    def git(self) -> Git | None:
        """The git runner for this worktree, or None if git cannot be used there."""
        rules = self.walker.repositories.get("")
        return rules.git if rules else None

    @property
    def knows_changes(self) -> bool:
        return self.git_folders is not None and self.walker.git_failure is None

    def require_git(self) -> None:
        """Raise Unavailable if git failed in this worktree. Without its commit, every file would look new."""
        if failure := self.walker.git_failure:
            raise Unavailable(f"cannot find the uncommitted changes: {failure.message}", failure.hint)

    def suspect(self, path: str = "") -> None:
        """Make the next refresh check a path, even if the change feed did not report it. The default is all paths."""
        self._suspects.add(path)

    def distrust_stat_data(self) -> None:
        self.fingerprints = array("q")
        self._trusts_git_index = False
        self.suspect()

    def refresh(self, record: Callable[[Sequence[SeenChange]], None], progress: Progress) -> None:
        """Find the changes on disk and pass them in batches to `record`, which must `apply` them."""
        # if this is interrupted, the next refresh scans everything
        suspects = self._suspects
        self._suspects = {""}
        suspects |= self._poll()
        batch: list[SeenChange] = []
        size = 0
        for change in self._scan(suspects, progress) if suspects else ():
            batch.append(change)
            size += len(change.content or b"")
            if size > _BATCH_BYTES_MAX or len(batch) >= _BATCH_CHANGES_MAX:
                record(batch)
                batch = []
                size = 0
        if batch:
            record(batch)
        self.files = repack_files(self.files)
        self.head = self.git.read_head() if self.git else GitHead()
        self._suspects = set()

    def read(self, path: str) -> bytes:
        """Return a file's content as of the last refresh. Raises NotFound, TooLarge and ChangedMeanwhile."""
        entry = self.get_entry(path)
        with suppress(OSError):
            content = blobs.read_content(f"{self.root}/{path}", entry.mode)
            if content is None:
                raise TooLarge(f"{path} is larger than the limit of {blobs.CONTENT_BYTES_MAX:,} bytes")
            if blobs.hash_blob(content, self.algorithm) == entry.blob:
                return content
        self.suspect(path)
        content = self.read_blob(entry.blob)
        if content is None:
            raise ChangedMeanwhile(f"{path} changed while it was read", "try again", retry_after_ms=100)
        return content

    def is_hidden(self, path: str) -> bool:
        """Check whether a missing path was not deleted, but is unreadable or not checked out (sparse, submodule)."""
        if rules := self.walker.find_repository(path):
            inner = rules.relative(path)
            if inner in rules.tracked.skip_worktree or paths.is_below(inner, rules.tracked.submodules):
                return True
        return path in self.walker.skipped or paths.is_below(path, self.walker.skipped)

    def list_skipped(self) -> list[SkippedPath]:
        return list(self.walker.skipped.values())

    def list_notes(self) -> list[str]:
        notes = [] if self._root_identity else ["the folder does not exist"]
        if self.walker.git_failure:
            notes.append(f"read as a plain folder: {self.walker.git_failure.message}")
        if rules := self.walker.repositories.get(""):
            if rules.config.get("core.sparsecheckout") == "true" and rules.tracked.skip_worktree:
                notes.append(f"{format_count(len(rules.tracked.skip_worktree), 'file')} outside the sparse checkout")
            if absent := rules.tracked.submodules - self.walker.repositories.keys():
                notes.append(f"{format_count(len(absent), 'submodule')} not checked out")
            if (rules.git.folders.private / "MERGE_HEAD").exists():
                notes.append("a merge is in progress")
        return notes

    def close(self) -> None:
        self.walker.feed.close()
        self.walker.close_repository()

    def _poll(self) -> set[str]:
        changed = self.walker.poll()
        changed |= {path for path, stamp in self._hard_links.items() if blobs.stamp_file(self.root / path) != stamp}
        if self.walker.git_failure and find_git():  # try git again
            changed.add("")
        # Renaming a folder above the root causes no event.
        before = self._root_identity
        self._root_identity = None
        with suppress(OSError):
            status = self.root.stat()
            self._root_identity = (status.st_dev, status.st_ino)
        return changed if before == self._root_identity else changed | {""}

    def _scan(self, suspects: set[str], progress: Progress) -> Iterator[SeenChange]:
        if "" in suspects or any(path.endswith(".gitattributes") for path in suspects):
            self.committed_forms.clear()
        prefixes = self.walker.forget(suspects)
        missing = {path for path in self.files if path.startswith(prefixes)} if prefixes else set()
        missing.update(path for path in suspects if path in self.files)
        is_first_scan = "" in suspects and not self.fingerprints and self._trusts_git_index
        known = _KnownFingerprints(self.fingerprints if prefixes else (), self.walker if is_first_scan else None)
        fingerprints = array("q")
        for count, (path, status) in enumerate(self.walker.walk(suspects), 1):
            self._count_file(count, progress)
            settled = blobs.is_settled(status)
            old = new = self.files.get(path)
            fingerprint = blobs.fingerprint(old, status) if old else None
            if fingerprint is None or path in suspects or not known.confirm(path, fingerprint):
                new, content = self._hash_file(path, status)
                if new is not None and new != old:
                    fingerprint = blobs.fingerprint(new, status)
                    yield SeenChange(sys.intern(path), old, new, content)
            if new is not None and fingerprint is not None:
                missing.discard(path)
                if settled:
                    fingerprints.append(fingerprint)
                self._note_hard_link(path, status, settled=settled)
        for path in sorted(missing):
            self._hard_links.pop(path, None)
            yield SeenChange(path, self.files[path], None)
        self.fingerprints = fingerprints if "" in suspects else self.fingerprints

    def _count_file(self, count: int, progress: Progress) -> None:
        if count % _PROGRESS_FILES == 0:
            progress(count, 0, "files scanned")
        if count > TREE_FILES_MAX:
            raise TooLarge(
                f"{self.root} has more than {TREE_FILES_MAX:,} files",
                "ignore some in .gitignore, or register a folder inside it with `cortex workspace create`",
            )

    def _note_hard_link(self, path: str, status: os.stat_result, *, settled: bool) -> None:
        if status.st_nlink > 1 and not self.walker.feed.failure:
            self._hard_links[path] = blobs.stamp_status(status) if settled else object()
        else:
            self._hard_links.pop(path, None)

    def _hash_file(self, path: str, status: os.stat_result) -> tuple[FileEntry | None, bytes | None]:
        self.committed_forms.pop(path, None)
        mode = blobs.file_mode(status)
        if mode is None:
            return None, None
        if paths.printable(path) != path:
            self.walker.skipped[path] = SkippedPath(paths.printable(path), "invalid_name", "the name is not UTF-8")
            return None, None
        try:
            content = blobs.read_content(f"{self.root}/{path}", mode)
        except OSError as error:
            self.walker.skip_unreadable(path, error)
            return None, None
        if content is None:
            return FileEntry(blobs.make_placeholder_blob(status, self.algorithm), mode), None
        return FileEntry(sys.intern(blobs.hash_blob(content, self.algorithm)), mode), content


# Fingerprints taken from git's index, so that the first scan of a worktree need not read its clean files. An entry of
# the index pairs a file's stat data with the blob that git would commit for it. That blob is the file's exact content
# on two conditions: git did not convert the file, and any later write would have changed its stat data.


def _read_clean_fingerprints(rules: GitRules) -> array[int]:
    """Return fingerprints for the files whose exact content git's index identifies, or nothing if git fails."""
    git = rules.git
    if len(rules.tracked.files) >= TRACKED_FILES_MIN:
        with suppress(OSError, Unavailable), _reading:
            index = (git.folders.private / "index").stat()
            shares_clock = index.st_dev == git.root.stat().st_dev
            return _read_index(git.root, git.folders, index.st_mtime_ns, shares_clock)
    return array("q")


@lru_cache(_CACHED_INDEXES)
def _read_index(root: Path, folders: GitFolders, written_ns: int, shares_clock: bool) -> array[int]:
    """Read fingerprints from git's index. Caching is safe, since an outdated fingerprint matches nothing."""
    git = Git(root, folders)
    fingerprints = array("q")
    for (mode, blob, ctime, ctime_ns, mtime, mtime_ns, inode, size), blob_size in _list_entries(git):
        changed_ns = int(ctime) * 1_000_000_000 + int(ctime_ns)
        # A file changed in the index's own clock tick may have been written again without getting new times.
        is_settled = changed_ns < written_ns if shares_clock else blobs.has_tick_passed(changed_ns, written_ns)
        if is_settled and blob_size == int(size) <= blobs.CONTENT_BYTES_MAX:
            modified_ns = int(mtime) * 1_000_000_000 + int(mtime_ns)
            file_mode = int(mode, 8)
            fingerprints.append(
                blobs.combine_fingerprint(blob, file_mode, (file_mode, int(inode), int(size), modified_ns, changed_ns))
            )
    return fingerprints


def _list_entries(git: Git) -> Iterator[tuple[tuple[str, ...], int | None]]:
    """Yield the fields of each usable index entry, with the size of its blob."""
    for part in git.stream("ls-files", "--stage", "-v", "--debug", "-z", "--", _UNFILTERED_FILES, separator=b"\nH "):
        entries = _ENTRY.findall(part)
        yield from zip(entries, git.read_sizes([entry[1] for entry in entries]), strict=True)


# Matching files on disk with their committed form when a git filter, such as encryption, converts them. Cortex never
# runs a filter. Git's index shows which blob a file was checked out from, as long as it is not edited.


def select_checked_out(tree: Tree, commit: Tree, paths: Iterable[str]) -> set[str]:
    """Return the paths whose content in a worktree differs from the commit's only because of a filter."""
    rules = tree.walker.repositories.get("") if isinstance(tree, DiskTree) else None
    if rules is None or not any(name.startswith("filter.") for name in rules.config):
        return set()
    differing = [
        path for path in paths if path in tree.files and commit.files.get(path) not in {None, tree.files[path]}
    ]
    names = "".join(f"{path}\0" for path in differing).encode()
    fields = rules.git.run("check-attr", "-z", "--stdin", "filter", stdin=names).split("\0") if names else []
    filtered = [path for path, name in zip(fields[:-1:3], fields[2::3], strict=True) if name != "unspecified"]
    unedited = set()
    for batch in batched(filtered, _PATHS_PER_COMMAND):
        listing = rules.git.run("--literal-pathspecs", "ls-files", "--stage", "--debug", "-z", "--", *batch)
        for blob, path, seconds, nanoseconds, size in _FILTERED_ENTRY.findall(listing):
            with suppress(OSError):
                status = (rules.git.root / path).lstat()
                indexed_ns = int(seconds) * 1_000_000_000 + int(nanoseconds)
                is_unedited = (status.st_mtime_ns, status.st_size) == (indexed_ns, int(size))
                if is_unedited and path in commit.files and commit.files[path].blob == blob:
                    unedited.add(path)
    return unedited
