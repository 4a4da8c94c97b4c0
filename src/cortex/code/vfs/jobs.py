"""Requests for files and their versions."""

from typing import Annotated, ClassVar

from msgspec import Meta, Struct

from cortex.code.jobs import Job, TreeJob, WorkspaceJob
from cortex.code.vfs import results
from cortex.errors import Invalid

_Text = Annotated[str, Meta(min_length=1, max_length=4096, pattern=r"\A[^\x00]*\Z", extra={"form": "text without NUL"})]
_Count = Annotated[int, Meta(ge=0, le=2**53)]
_Number = Annotated[int, Meta(ge=1, le=2**53)]
_File = Annotated[_Text, Meta(description="The file; a leading slash is the tree's root.")]
_Path = Annotated[_Text, Meta(description="A file or folder; a leading slash is the tree's root.")]
_Version = Annotated[_Number, Meta(description="Version number from the file's history.")]
_Expected = Annotated[_Count, Meta(description="Fail unless the file is at this version (0: does not exist).")]
_Moment = Annotated[_Text, Meta(description="A time: 10m (ago), 2h, 14:30, yesterday or a date.")]
_Source = Annotated[_Text, Meta(description="Read from this removed worktree, snapshot, other tree or revision.")]
_Limit = Annotated[int, Meta(ge=1, le=10_000, description="Maximum number of items to return.")]
_FirstLine = Annotated[_Number, Meta(description="First line, from 1.")]
_LastLine = Annotated[_Number, Meta(description="Last line, included.")]
_TreeName = Annotated[
    str,
    Meta(
        max_length=100,
        pattern=r"\A\w[\w .@+-]*\Z",
        description="Name of the new tree.",
        extra={"form": "a letter or digit, then letters, digits, spaces and . @ + - _"},
    ),
]


def _refuse_both(job: Struct, one: str, other: str) -> None:
    if getattr(job, one) is not None and getattr(job, other) is not None:
        raise Invalid(f"{one} and {other} cannot be combined", "specify only one of them")


class ReadFile(TreeJob[results.FileContent], frozen=True, kw_only=True):
    """Read a file, an earlier version of it, or a range of its lines or bytes."""

    path: _File
    version: _Version | None = None
    at: _Moment | None = None
    start_line: _FirstLine | None = None
    end_line: _LastLine | None = None
    offset: Annotated[_Count, Meta(description="First byte, from 0.")] | None = None
    length: Annotated[_Number, Meta(description="Number of bytes.")] | None = None

    def check(self) -> None:
        _refuse_both(self, "version", "at")
        _refuse_both(self, "start_line", "offset")
        _refuse_both(self, "end_line", "length")
        if self.end_line and self.end_line < (self.start_line or 1):
            raise Invalid("end_line is before start_line")


class ListFiles(TreeJob[results.FolderItems], frozen=True, kw_only=True):
    """List the files of a folder, now or at an earlier time."""

    path: _Path = "."
    recursive: Annotated[bool, Meta(description="Include files in subfolders.")] = False
    at: _Moment | None = None
    limit: _Limit = 1_000
    offset: Annotated[_Count, Meta(description="Skip this many items.")] = 0


class ShowFileHistory(TreeJob[results.FileHistory], frozen=True, kw_only=True):
    """List the versions of a file or folder with author and time, newest first."""

    path: _Path = "/"
    at: _Moment | None = None
    author: Annotated[_Text, Meta(description="Only this author's versions.")] | None = None
    all_trees: Annotated[bool, Meta(description="Search all trees, including removed worktrees.")] = False
    limit: _Limit = 50


class DiffFiles(TreeJob[results.FileDifferences], frozen=True, kw_only=True):
    """Show how a file or folder changed since a version or time.

    Without either, a file is compared with its previous version, and a folder with its commit or base.
    """

    path: _Path = "/"
    version: _Version | None = None
    at: _Moment | None = None
    source: Annotated[_Text, Meta(description="Compare with this snapshot, other tree or revision.")] | None = None
    to_version: Annotated[_Number, Meta(description="Version of the newer side (default: current).")] | None = None
    until: Annotated[_Text, Meta(description="Time of the newer side (default: now).")] | None = None
    limit: _Limit = 200

    def check(self) -> None:
        _refuse_both(self, "version", "at")
        _refuse_both(self, "to_version", "until")


class WritingJob[R: Struct](TreeJob[R], frozen=True, kw_only=True):
    """A job that changes files."""

    writes: ClassVar[bool] = True

    lock_tokens: Annotated[
        tuple[_Count, ...], Meta(max_length=100, description="Tokens of your locks on these files.")
    ] = ()


class CreateFile(WritingJob[results.WrittenFile], frozen=True, kw_only=True):
    """Create a new file and any missing parent folders."""

    path: _File
    content: Annotated[str, Meta(description="The complete content.")]
    encoding: Annotated[results.ContentEncoding, Meta(description="base64 for binary content.")] = "utf-8"
    executable: Annotated[bool, Meta(description="Set or clear the executable bit (default: unchanged).")] | None = None


class WriteFile(CreateFile, frozen=True, kw_only=True):
    """Create or replace a file, saving its old content as a version."""

    expected_version: _Expected | None = None


class UpdateFile(WriteFile, frozen=True, kw_only=True):
    """Replace the content of a file that exists."""


class EditFile(WritingJob[results.WrittenFile], frozen=True, kw_only=True):
    """Replace a text, or a range of lines, in a file."""

    path: _File
    old_text: Annotated[str, Meta(min_length=1, description="The text to replace; it must occur once.")] | None = None
    new_text: Annotated[str, Meta(description="The replacement text.")]
    replace_all: Annotated[bool, Meta(description="Replace every occurrence.")] = False
    start_line: _FirstLine | None = None
    end_line: _LastLine | None = None
    expected_version: _Expected | None = None

    def check(self) -> None:
        _refuse_both(self, "old_text", "start_line")
        _refuse_both(self, "old_text", "end_line")
        if self.old_text is None and self.start_line is None:
            raise Invalid("no text or lines to replace were specified", "pass old_text or start_line")


class MoveFiles(WritingJob[results.ChangedFiles], frozen=True, kw_only=True):
    """Move or rename a file or folder."""

    path: _Path
    to: Annotated[_Text, Meta(description="The new path, or a destination folder ending in a slash.")]
    overwrite: Annotated[bool, Meta(description="Replace existing files.")] = False
    expected_version: _Expected | None = None


class CopyFiles(MoveFiles, frozen=True, kw_only=True):
    """Copy a file or folder, optionally from another tree."""

    source: _Source | None = None


class DeleteFiles(WritingJob[results.ChangedFiles], frozen=True, kw_only=True):
    """Delete a file or folder, keeping its versions."""

    path: _Path
    recursive: Annotated[bool, Meta(description="Required to delete a folder.")] = False
    expected_version: _Expected | None = None


class RestoreFiles(WritingJob[results.RestoredFiles], frozen=True, kw_only=True):
    """Restore deleted or overwritten files, even uncommitted ones.

    Without arguments, list recent versions and removed worktrees. With only a path, undo a file's last change or a
    folder's last wipe. Files that it overwrites are saved as versions.
    """

    path: _Path | None = None
    version: _Version | None = None
    at: _Moment | None = None
    source: _Source | None = None
    to: Annotated[_Text, Meta(description="Restore to this path in the tree instead.")] | None = None
    folder: Annotated[_Text, Meta(description="Restore into this new folder outside the tree instead.")] | None = None
    keep_new: Annotated[bool, Meta(description="Do not delete files that were added since.")] = False
    dry_run: Annotated[bool, Meta(description="Only list the path's versions and what would change.")] = False
    expected_version: _Expected | None = None

    def check(self) -> None:
        _refuse_both(self, "version", "at")
        _refuse_both(self, "to", "folder")


class SnapshotTree(TreeJob[results.CopiedTree], frozen=True, kw_only=True):
    """Save a tree's current state as a snapshot, which is never pruned."""

    writes: ClassVar[bool] = True
    free_text: ClassVar[tuple[str, ...]] = ("name",)

    name: _TreeName | None = None


class ForkTree(TreeJob[results.CopiedTree], frozen=True, kw_only=True):
    """Create a virtual copy of a tree, which can be changed without touching the disk."""

    writes: ClassVar[bool] = True
    free_text: ClassVar[tuple[str, ...]] = ("name",)

    name: _TreeName


class ImportSource(WorkspaceJob[results.CopiedTree], frozen=True, kw_only=True):
    """Copy a folder into a workspace as a read-only source; importing it again updates it."""

    writes: ClassVar[bool] = True
    free_text: ClassVar[tuple[str, ...]] = ("name",)

    folder: Annotated[_Text, Meta(description="The folder to copy.")]
    name: _TreeName | None = None


class DropTree(WorkspaceJob[results.DroppedTree], frozen=True, kw_only=True):
    """Delete a snapshot, fork or source."""

    writes: ClassVar[bool] = True

    name: Annotated[_Text, Meta(description="Name of the tree.")]
    force: Annotated[bool, Meta(description="Delete a fork even if it has changes.")] = False


class ForgetVersions(TreeJob[results.ForgottenVersions], frozen=True, kw_only=True):
    """Permanently erase stored versions from all trees and the index; files on disk are not changed."""

    writes: ClassVar[bool] = True

    path: _Path | None = None
    version: _Version | None = None
    recursive: Annotated[bool, Meta(description="Required to erase all versions in a folder.")] = False
    containing: Annotated[_Text, Meta(description="Only versions that contain this text.")] | None = None
    dry_run: Annotated[bool, Meta(description="Only show what would be erased.")] = False

    def check(self) -> None:
        if self.path is None and self.containing is None:
            raise Invalid("nothing to forget was specified", "pass a path, or a text with --containing")


class ForgetText(Job[results.ForgottenVersions], frozen=True, kw_only=True):
    """Erase the versions that contain a text in any case, or all, in one project's workspaces or in every one."""

    writes: ClassVar[bool] = True

    project: str | None
    containing: str | None
    dry_run: bool


class ShowVersionsStatus(WorkspaceJob[results.VersionsStatus], frozen=True, kw_only=True):
    """Show the watcher, the size budget, excluded files and stored trees."""


class WatchWorkspace(WorkspaceJob[results.VersionsStatus], frozen=True, kw_only=True):
    """Keep watching all worktrees in the background, even while no agent is connected."""

    writes: ClassVar[bool] = True

    stop: Annotated[bool, Meta(description="Go back to watching only while the workspace is in use.")] = False
