"""Creating, editing, moving, copying and deleting files."""

import base64
import io
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

from msgspec.structs import asdict

from cortex.base.plurals import format_count
from cortex.code.context import JobContext
from cortex.code.syntax.detection import detect_language
from cortex.code.versions.model import FileVersion
from cortex.code.vfs import jobs, results
from cortex.code.vfs.opening import VersionedTree, open_versions, rebase_path
from cortex.code.writing.batch import FileWrite, WriteBatch
from cortex.code.writing.files import write_files
from cortex.errors import Conflict, Forbidden, Invalid, NotFound, TooLarge, VersionConflict
from cortex.git import paths
from cortex.git.git_layout import real_path
from cortex.git.model import EXECUTABLE, REGULAR
from cortex.git.paths import is_at_or_below
from cortex.settings.project_detection import find_user_home

BATCH_BYTES_MAX = 256 << 20


def create_file(ctx: JobContext, job: jobs.CreateFile) -> results.WrittenFile:
    return write_file(ctx, jobs.WriteFile(**asdict(job), expected_version=0), _refuse_user_settings)


def update_file(ctx: JobContext, job: jobs.UpdateFile) -> results.WrittenFile:
    return write_file(ctx, job, VersionedTree.require_file)


def write_file(
    ctx: JobContext, job: jobs.WriteFile, check_path: Callable[[VersionedTree, str], object] | None = None
) -> results.WrittenFile:
    """Write the content exactly, without adding or converting line endings."""
    content = job.content.encode()
    if job.encoding == "base64":
        try:
            content = base64.b64decode(b"".join(content.split()), validate=True)
        except ValueError:
            raise Invalid("content is not base64", "leave out `encoding` for text") from None
    mode = {None: None, True: EXECUTABLE, False: REGULAR}[job.executable]
    with open_versions(ctx, job, job.path) as opened:
        path = opened.locate(job.path, follow=True)
        if check_path:
            check_path(opened, path)
        return _write_one(opened, job, FileWrite(path, content, mode, job.expected_version), "write")


def edit_file(ctx: JobContext, job: jobs.EditFile) -> results.WrittenFile:
    """Replace a text or a range of lines. In a CRLF file, the old and new texts are converted to CRLF."""
    with open_versions(ctx, job, job.path) as opened:
        latest, content = opened.load(opened.require_file(opened.locate(job.path, follow=True)))
        check_expected(opened, latest.path, job.expected_version)
        old = (job.old_text or "").encode()
        new = job.new_text.encode()
        line_end = b"\n"
        if 0 < content.count(b"\r\n") == content.count(b"\n") and b"\r" not in old + new:
            line_end = b"\r\n"
            old = old.replace(b"\n", line_end)
            new = new.replace(b"\n", line_end)
        if job.start_line:
            content = _replace_lines(content, job.start_line, job.end_line or job.start_line, new, line_end)
        else:
            content = _replace_text(content, old, new, everywhere=job.replace_all)
        return _write_one(opened, job, FileWrite(latest.path, content, expected_version=latest.version), "edit")


def move_files(ctx: JobContext, job: jobs.MoveFiles) -> results.ChangedFiles:
    """Move files. The old paths keep their history."""
    with open_versions(ctx, job, job.path) as opened:
        originals, copies = _plan_copies(opened, opened, job)
        deletions = [FileWrite(each.path, None, expected_version=each.version) for each in originals]
        written = apply_writes(opened, job, [*deletions, *copies], "move")
        return results.ChangedFiles(tree=opened.info, files=written)


def copy_files(ctx: JobContext, job: jobs.CopyFiles) -> results.ChangedFiles:
    """Copy files. Links are copied as links."""
    with open_versions(ctx, job, job.to) as opened:
        _, copies = _plan_copies(opened.open_other(job.source), opened, job)
        written = apply_writes(opened, job, copies, "copy")
        return results.ChangedFiles(tree=opened.info, files=written)


def delete_files(ctx: JobContext, job: jobs.DeleteFiles) -> results.ChangedFiles:
    """Delete files. Ignored files in a folder are not deleted."""
    with open_versions(ctx, job, job.path) as opened:
        path = opened.locate(job.path)
        files = opened.require(path)
        check_expected(opened, path, job.expected_version)
        if path not in files and not job.recursive:
            raise Invalid(
                f"{path or 'the root'} is a folder with {format_count(len(files), 'file')}", "add `recursive`"
            )
        deletions = [FileWrite(each.path, None, expected_version=each.version) for each in files.values()]
        written = apply_writes(opened, job, deletions, "delete")
        return results.ChangedFiles(tree=opened.info, files=written)


def apply_writes(
    opened: VersionedTree, job: jobs.WritingJob[Any], files: list[FileWrite], cause: str
) -> list[FileVersion]:
    """Write files on behalf of a job's caller. The caller may not replace a file that it may not read."""
    for latest in (opened.find_latest(file.path) for file in files if file.expected_version != 0):
        if latest.blob:
            opened.check_ignored(latest)
            opened.check_secret(latest.path)
    batch = WriteBatch(files, opened.ctx.caller.actor, cause, lock_tokens=job.lock_tokens)
    return write_files(opened.workspace, opened.tree, batch)


def collect_writes(files: Iterable[FileWrite]) -> list[FileWrite]:
    """Collect the writes into a list. Raises TooLarge before their contents can exhaust memory."""
    collected = []
    size = 0
    for file in files:
        if (size := size + len(file.content or b"")) > BATCH_BYTES_MAX:
            raise TooLarge(f"these files have more than {BATCH_BYTES_MAX >> 20} MB", "process one folder at a time")
        collected.append(file)
    return collected


def check_expected(opened: VersionedTree, path: str, expected: int | None) -> None:
    latest = opened.find_latest(path)
    if expected not in {None, latest.version} and (expected or latest.blob):
        raise VersionConflict(f"{path} is at version {latest.version}, not {expected}", "read it again")


def _write_one(opened: VersionedTree, job: jobs.WritingJob[Any], file: FileWrite, cause: str) -> results.WrittenFile:
    (version,) = apply_writes(opened, job, [file], cause)
    return results.WrittenFile(**asdict(version), tree=opened.info, language=detect_language(file.path))


def _replace_text(content: bytes, old: bytes, new: bytes, *, everywhere: bool) -> bytes:
    count = content.count(old)
    if not count:
        raise NotFound("old_text is not in the file", "read the file again; white space must match exactly")
    if count > 1 and not everywhere:
        raise Conflict(f"old_text occurs {count:,} times", "include more of the surrounding text, or set replace_all")
    if count * len(new) > BATCH_BYTES_MAX:
        raise TooLarge(f"{count:,} replacements would make the file too large")
    return content.replace(old, new)


def _replace_lines(content: bytes, first: int, last: int, new: bytes, line_end: bytes) -> bytes:
    lines = io.BytesIO(content).readlines()
    if not first <= last <= len(lines):
        raise Invalid(f"there are no lines {first} to {last} in a file of {format_count(len(lines), 'line')}")
    if new and not new.endswith(b"\n") and lines[last - 1].endswith(b"\n"):
        new += line_end
    return b"".join([*lines[: first - 1], new, *lines[last:]])


def _plan_copies(
    source: VersionedTree, target: VersionedTree, job: jobs.MoveFiles
) -> tuple[list[FileVersion], list[FileWrite]]:
    path = source.locate(job.path)
    to = target.locate(job.to)
    if path and (not to or job.to.endswith("/")):
        to = paths.join(to, path.rpartition("/")[2])
    elif source is target and to == path and target.tree.fold:  # a rename that changes only the spelling
        name = Path(job.to).name
        to = paths.join(paths.parent(to), name) if target.tree.fold(name) == target.tree.fold(Path(to).name) else to
    originals = source.require(path)
    check_expected(source, path, job.expected_version)
    places = {name: rebase_path(name, path, to) for name in originals}
    if source is target and (is_at_or_below(to, path) or not originals.keys().isdisjoint(places.values())):
        raise Invalid(f"cannot copy or move {path or 'the root'} onto itself", "specify another path")
    return list(originals.values()), collect_writes(
        FileWrite(places[each.path], content, each.mode, None if job.overwrite else 0, each.permissions)
        for each, content in map(source.load, originals.values())
    )


def _refuse_user_settings(opened: VersionedTree, path: str) -> None:
    """Refuse dotfiles in the home folder. Every MCP tool set can create files, and a `~/.zshenv` would run code."""
    root = opened.tree.root
    home = find_user_home()
    if root is None or home is None or not (root / path).is_relative_to(home := real_path(home)):
        return
    # Clients and sessions keep their worktrees in hidden folders in the home folder, so allow those.
    is_worktree = opened.tree.kind == "worktree" and home in root.parent.parents
    is_session = root.is_relative_to(real_path(opened.ctx.settings.folder))
    if str((root / path).relative_to(home)).startswith(".") and not (is_worktree or is_session):
        raise Forbidden(
            f"cannot create {path}: it is a hidden file in the home folder", "use `cortex vfs write` for those"
        )
