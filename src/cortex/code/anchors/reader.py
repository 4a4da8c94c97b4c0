"""Reading a tree's symbols one file at a time, so that most anchors can be checked without a complete index."""

import textwrap
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import lru_cache, partial
from typing import NamedTuple

from cortex.base.anchors import AnchorRecord
from cortex.base.progress import Progress, ignore_progress
from cortex.base.sensitive.secret_files import is_secret_file
from cortex.code.index.view import IndexedTree
from cortex.code.syntax.decoding import guess_encoding, normalize_source
from cortex.code.trees.tree import Tree
from cortex.code.units import Unit
from cortex.code.versions import rows
from cortex.code.workspaces.access import JobTarget, OpenedTree
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import TooLarge, Unavailable
from cortex.git.model import FileEntry
from cortex.git.program import GitHead

# Up to this many edited files are indexed immediately, even by jobs that never build an index.
EDITED_FILES_MAX = 30
_CACHED_FILES_MAX = 32
_CACHED_COMMITS_MAX = 8
_SEARCHED_COMMITS_MAX = 20


class PlacedUnit(NamedTuple):
    """A symbol and the path of its file."""

    path: str
    unit: Unit


class UnitReader:
    """Reads the symbols of a refreshed tree. Each job creates its own."""

    def __init__(self, opened: OpenedTree) -> None:
        self.opened = opened
        self.workspace = opened.workspace
        self.view = opened.view
        self.tree = opened.view.tree
        self._read_source = lru_cache(_CACHED_FILES_MAX)(lambda path: normalize_source(self.tree.read(path)))
        self.list_former_units = lru_cache(_CACHED_FILES_MAX)(partial(self.workspace.units_of, self.tree))
        self._read_blob = lru_cache(1)(self.tree.read_blob)
        self.find_cited = lru_cache(_CACHED_FILES_MAX)(self._find_cited)
        self.open_commit = lru_cache(_CACHED_COMMITS_MAX)(self._open_commit)

    def complete_index(self, progress: Progress = ignore_progress, deadline: float | None = None) -> bool:
        """Index the rest of the tree, and return whether indexing finished before the deadline."""
        self.view.catch_up(progress, deadline)
        return not self.tree.unindexed

    def list_units(self, path: str) -> list[Unit]:
        """List a file's symbols. A file that cannot be parsed is one symbol whose hash is its blob id."""
        if (entry := self.tree.files.get(path)) is None:
            return []
        units = self.view.units(path) or self.workspace.units_of(self.tree, path, entry.blob)
        return units or [_make_file_unit(entry.blob)]

    def cite(self, placed: PlacedUnit, *, inferred: bool = False) -> AnchorRecord:
        return AnchorRecord(
            workspace=self.workspace.record.name,
            path=placed.path,
            name=placed.unit.qualified_name,
            kind=placed.unit.kind,
            body_hash=placed.unit.body_hash,
            blob=self.tree.files[placed.path].blob,
            commit=self.tree.head.commit,
            inferred=inferred,
        )

    def read_body(self, placed: PlacedUnit) -> str:
        return _cut_body(self._read_source(placed.path), placed.unit)

    def is_secret(self, path: str) -> bool:
        return is_secret_file(path) or is_secret_file(path, self._read_source(path))

    def list_units_at(self, path: str, blob: str) -> list[Unit]:
        return self.list_former_units(path, blob) or [_make_file_unit(blob)]

    def is_missing_from_file(self, record: AnchorRecord) -> bool:
        entry = self.tree.files.get(record.path)
        if entry and entry.blob == record.blob:
            return False
        return all(unit.qualified_name != record.name for unit in self.list_units(record.path))

    def read_cited_body(self, record: AnchorRecord) -> str | None:
        """Return the text that a record cites, or None if it is in neither git nor the saved file versions."""
        cited = self.find_cited(record)
        return self.read_former_body(*cited) if cited else None

    def read_former_body(self, blob: str, unit: Unit) -> str | None:
        """Return a symbol's text in an earlier version of its file, if that version is on this machine."""
        with suppress(TooLarge, Unavailable):
            if (content := self._read_blob(blob)) is not None:
                return _cut_body(normalize_source(content), unit)
        return None

    def _find_cited(self, record: AnchorRecord) -> tuple[str, Unit] | None:
        """Find a blob that contains the cited text. Return the blob and the symbol."""
        with suppress(TooLarge, Unavailable):
            for blob in self._list_blobs(record):
                if (content := self._read_blob(blob)) is None:
                    continue
                named = [unit for unit in self.list_units_at(record.path, blob) if unit.qualified_name == record.name]
                for unit in named:
                    if unit.body_hash == record.body_hash:
                        return blob, unit
                # The record's hash may come from another guess of the file's encoding.
                if blob == record.blob and len(named) == 1 and guess_encoding(content):
                    return blob, named[0]
        return None

    def has_commit(self, commit: str | None) -> bool:
        git = self.workspace.trees.git
        key = ("has commit", commit)
        if key not in self.view.memo:
            self.view.memo[key] = bool(git and commit and git.find_commit(commit))
        return bool(self.view.memo[key])

    def list_cited_files(self, record: AnchorRecord) -> Mapping[str, FileEntry]:
        """List the files of the commit at which a record was created, or nothing if that commit is unknown here."""
        return self.workspace.trees.open_commit(record.commit).files if self.has_commit(record.commit) else {}

    def _open_commit(self, commit: str) -> UnitReader:
        """Open a commit without `Workspace.view`, which would index it in the background and evict a cached view."""
        workspace = self.workspace
        tree = Tree(commit, "commit", "commit", self.tree.read_blob)
        tree.head = GitHead(None, commit)
        tree.replace_files(workspace.trees.open_commit(commit).files)
        return UnitReader(OpenedTree(workspace, IndexedTree(workspace.record.name, tree, workspace.indexer), ""))

    def _list_blobs(self, record: AnchorRecord) -> Iterator[str]:
        """Yield the cited version of the file, then recent committed versions, in case it was never committed."""
        # An imported record could name the blob of any other file, so check that the blob belongs to this path.
        committed = self.list_cited_files(record).get(record.path)
        is_saved = rows.has_version(self.workspace.work_db, record.path, record.blob)
        if is_saved or (committed and committed.blob == record.blob):
            yield record.blob
        if (git := self.workspace.trees.git) and (head := self.tree.head.commit):
            commits = git.run("rev-list", f"-{_SEARCHED_COMMITS_MAX}", head, "--", f":(literal){record.path}")
            for commit in commits.split():
                yield from git.run("rev-parse", "--verify", "--quiet", f"{commit}:{record.path}").split()


def open_reader(workspace: Workspace, target: JobTarget) -> UnitReader:
    """Refresh the target's tree, and index it if only a few files are missing."""
    view = workspace.view(workspace.tree(target.tree_name, target.root), deadline=time.monotonic())
    reader = UnitReader(OpenedTree(workspace, view, target.folder))
    if len(view.tree.unindexed) <= EDITED_FILES_MAX:
        reader.complete_index()
    return reader


def _make_file_unit(blob: str) -> Unit:
    return Unit("file", "", "", 1, 1, 0, 0, body_hash=blob)


def _cut_body(source: bytes, unit: Unit) -> str:
    if unit.qualified_name:
        before = source[source.rfind(b"\n", 0, unit.start_byte) + 1 : unit.start_byte]
        source = before.removesuffix(before.lstrip()) + source[unit.start_byte : unit.end_byte]
    return textwrap.dedent(source.decode(errors="replace"))
