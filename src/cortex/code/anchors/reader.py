"""Reading the units of a tree file by file, so that most anchors need no complete index."""

import textwrap
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache, partial
from typing import NamedTuple

from cortex.base.anchors import AnchorRecord
from cortex.base.progress import Progress, silent
from cortex.code.index.view import IndexedTree
from cortex.code.syntax.decoding import normalize_source
from cortex.code.trees.git import GitHead
from cortex.code.trees.model import FileEntry
from cortex.code.trees.tree import Tree
from cortex.code.units import Unit
from cortex.code.versions import rows
from cortex.code.versions.secret_files import is_secret_file
from cortex.code.workspaces.access import JobTarget, OpenedTree
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import TooLarge, Unavailable

# Catching up with this many edited files does not count as building an index.
EDITED_FILES_MAX = 30
_CACHED_FILES_MAX = 32
_CACHED_COMMITS_MAX = 8
_SEARCHED_COMMITS_MAX = 20


class PlacedUnit(NamedTuple):
    """A unit with the path of its file."""

    path: str
    unit: Unit


class UnitReader:
    """A refreshed tree, for one job."""

    def __init__(self, opened: OpenedTree) -> None:
        self.opened, self.workspace, self.view, self.tree = opened, opened.workspace, opened.view, opened.view.tree
        self._read_source = lru_cache(_CACHED_FILES_MAX)(lambda path: normalize_source(self.tree.read(path)))
        self.list_former_units = lru_cache(_CACHED_FILES_MAX)(partial(self.workspace.units_of, self.tree))
        self._read_blob = lru_cache(1)(self.tree.read_blob)
        self.find_cited = lru_cache(_CACHED_FILES_MAX)(self._find_cited)
        self.open_commit = lru_cache(_CACHED_COMMITS_MAX)(self._open_commit)

    def complete_index(self, progress: Progress = silent, deadline: float | None = None) -> bool:
        """Index the rest of the tree. Returns whether that was done by the deadline."""
        self.view.catch_up(progress, deadline)
        return not self.tree.unindexed

    def list_units(self, path: str) -> list[Unit]:
        """The units of a file. One that cannot be parsed is a single unit, whose hash is its blob id."""
        if (entry := self.tree.files.get(path)) is None:
            return []
        units = self.view.units(path) or self.workspace.units_of(self.tree, path, entry.blob)
        return units or [_make_file_unit(entry.blob)]

    def cite(self, placed: PlacedUnit, *, inferred: bool = False) -> AnchorRecord:
        """The record of a unit as it is now."""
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
        """The text of a unit, without its indentation."""
        return _cut_body(self._read_source(placed.path), placed.unit)

    def is_secret(self, path: str) -> bool:
        """Whether a file of the tree is a secrets file, by its name or its content."""
        return is_secret_file(path) or is_secret_file(path, self._read_source(path))

    def list_units_at(self, path: str, blob: str) -> list[Unit]:
        """Like `list_units`, for an earlier version of the file."""
        return self.list_former_units(path, blob) or [_make_file_unit(blob)]

    def has_left(self, record: AnchorRecord) -> bool:
        """Whether the cited file no longer has a unit of the cited name."""
        entry = self.tree.files.get(record.path)
        if entry and entry.blob == record.blob:
            return False
        return all(unit.qualified_name != record.name for unit in self.list_units(record.path))

    def read_cited_body(self, record: AnchorRecord) -> str | None:
        """The text that a record cites; None if neither git nor the kept versions have it."""
        cited = self.find_cited(record)
        return self.read_former_body(*cited) if cited else None

    def read_former_body(self, blob: str, unit: Unit) -> str | None:
        """The text of a unit in an earlier version of its file, if that is on this machine."""
        with suppress(TooLarge, Unavailable):
            if (content := self._read_blob(blob)) is not None:
                return _cut_body(normalize_source(content), unit)
        return None

    def _find_cited(self, record: AnchorRecord) -> tuple[str, Unit] | None:
        """A blob that has the cited text, and the unit in it."""
        with suppress(TooLarge, Unavailable):
            for blob in self._list_blobs(record):
                if self._read_blob(blob) is None:
                    continue
                for unit in self.list_units_at(record.path, blob):
                    if (unit.qualified_name, unit.body_hash) == (record.name, record.body_hash):
                        return blob, unit
        return None

    def has_commit(self, commit: str | None) -> bool:
        """Whether the repository has this commit."""
        git, key = self.workspace.trees.git, ("has commit", commit)
        if key not in self.view.memo:
            self.view.memo[key] = bool(git and commit and git.find_commit(commit))
        return bool(self.view.memo[key])

    def list_cited_files(self, record: AnchorRecord) -> dict[str, FileEntry]:
        """The files of the commit at which a record was made; none if that is not known here."""
        return self.workspace.trees.open_commit(record.commit).files if self.has_commit(record.commit) else {}

    def _open_commit(self, commit: str) -> "UnitReader":
        """A view from the workspace would be indexed in the background, and take the place of a warm one."""
        workspace, tree = self.workspace, Tree(commit, "commit", "commit", self.tree.read_blob)
        tree.head = GitHead(None, commit)
        tree.replace_files(workspace.trees.open_commit(commit).files)
        return UnitReader(OpenedTree(workspace, IndexedTree(workspace.record.name, tree, workspace.indexer), ""))

    def _list_blobs(self, record: AnchorRecord) -> Iterator[str]:
        """The cited version of the file. It may never have been committed, so the committed ones follow."""
        # A record can come from an import, so it may name the blob of any other file.
        committed = self.list_cited_files(record).get(record.path)
        is_kept = rows.has_version(self.workspace.work_db, record.path, record.blob)
        if is_kept or (committed and committed.blob == record.blob):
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
