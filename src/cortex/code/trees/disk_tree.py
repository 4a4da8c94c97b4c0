"""The tree of a worktree or plain folder. A refresh finds exactly how the files on disk have changed."""

import os
import sys
from array import array
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from cortex.base.plurals import format_count
from cortex.base.progress import Progress
from cortex.base.system.git_program import find_git
from cortex.code.trees.clean_files import read_clean_fingerprints
from cortex.code.trees.ignore import GitRules
from cortex.code.trees.model import SeenChange, SkippedPath
from cortex.code.trees.tree import ReadBlob, Tree
from cortex.code.trees.walker import FolderWalker
from cortex.errors import TooLarge, Unavailable
from cortex.git import blobs, paths
from cortex.git.git_layout import MAIN_TREE_ID, find_git_folders, name_worktree
from cortex.git.model import FileEntry
from cortex.git.packed_files import repack_files
from cortex.git.program import Git, GitHead

TREE_FILES_MAX = 500_000

_BATCH_CHANGES_MAX = 2_000
_BATCH_BYTES_MAX = 4 << 20
_FINGERPRINT_BUCKETS = 2_048
_PROGRESS_FILES = 2_000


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
            self._add(read_clean_fingerprints(rules))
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
