"""Reading files, folders and histories."""

import base64
import io
from collections import Counter
from contextlib import suppress
from typing import BinaryIO

from msgspec.structs import asdict, replace

from cortex.base.sensitive.secret_files import is_secret_file, mask_hash
from cortex.code import work_file
from cortex.code.context import JobContext
from cortex.code.syntax.detection import detect_language
from cortex.code.versions import rows
from cortex.code.versions.model import FileVersion, StoredTree
from cortex.code.versions.moments import parse_moment
from cortex.code.versions.store import MAIN_TREE_NAME
from cortex.code.vfs import jobs, results
from cortex.code.vfs.opening import VersionedTree, open_versions, rebase_path
from cortex.errors import NotFound, TooLarge, Unavailable
from cortex.git import blobs, paths
from cortex.git.blobs import decode_text
from cortex.git.model import LINK

REMOVED_WORKTREES_MAX = 10

_CHUNK_BYTES = 1 << 20


def read_file(ctx: JobContext, job: jobs.ReadFile) -> results.FileContent:
    """Read a file or a range of it. A file that is too large to store is read directly from disk."""
    with open_versions(ctx, job, job.path) as opened:
        path = opened.locate(job.path, follow=not (job.version or job.at), historic=True)
        version = opened.require_file(path, job.version, job.at)
        with _open_content(opened, version) as file:
            size = file.seek(0, io.SEEK_END)
            start = min(size, job.offset or _find_line(file, job.start_line or 1))
            end = _find_line(file, job.end_line + 1) if job.end_line else min(size, start + (job.length or size))
            if end - start > blobs.CONTENT_BYTES_MAX:
                raise TooLarge(
                    f"{path} is too large to read at once ({size:,} bytes)",
                    "read up to 16 MiB at a time, with offset and length",
                )
            file.seek(start)
            content = file.read(max(0, end - start))
        text = decode_text(content)
        return results.FileContent(
            tree=opened.info,
            path=path,
            version=version.version,
            language=detect_language(path),
            size=size,
            content=base64.b64encode(content).decode() if text is None else text,
            encoding="base64" if text is None else "utf-8",
            offset=start,
            next_offset=end if end < size else None,
        )


def list_files(ctx: JobContext, job: jobs.ListFiles) -> results.FolderItems:
    with open_versions(ctx, job, job.path) as opened:
        top = opened.locate(job.path, follow=True)
        files = opened.require(top, at=job.at) if top else opened.select(top, at=job.at)
        folders: Counter[str] = Counter()
        names = []
        for path in files:
            first, slash, _ = rebase_path(path, top, "").partition("/")
            if slash and not job.recursive:
                folders[paths.join(top, first)] += 1
            else:
                names.append(path)
        items = [
            results.FolderItem(path, "folder", files=folders[path])
            if path in folders
            else _describe(opened, files[path])
            for path in [*folders, *names][job.offset : job.offset + job.limit]
        ]
        return results.FolderItems(tree=opened.info, items=items, total=len(folders) + len(names))


def show_history(ctx: JobContext, job: jobs.ShowFileHistory) -> results.FileHistory:
    """Return the history of a path. Raises NotFound if no tree ever had it."""
    with open_versions(ctx, job, job.path) as opened:
        for _ in opened.workspace.siblings(opened.tree, ctx.progress) if job.all_trees else ():
            ctx.check_cancelled()
        path = opened.locate(job.path, historic=True)
        history = collect_history(opened, path, job)
        if path and not (history.versions or job.at or job.author or opened.select(path)):
            raise NotFound(f"no version of {path} was recorded", "ignored files are left out")
        return history


def collect_history(opened: VersionedTree, path: str, job: jobs.ShowFileHistory) -> results.FileHistory:
    """Collect the versions at or below a path. If this tree never had the path, search the other worktrees."""
    versions = _list_versions(opened, opened.row, path, job) if opened.row else []
    if job.all_trees or (path and not versions and not opened.select(path)):
        for row in rows.list_trees(opened.store.db, None if job.all_trees else "disk"):
            if not opened.row or row.id != opened.row.id:
                versions += _list_versions(opened, row, path, job)
                versions = sorted(versions, key=lambda version: version.at, reverse=True)[: job.limit + 1]
    return results.FileHistory(
        tree=opened.info,
        versions=versions[: job.limit],
        more=len(versions) > job.limit,
        removed_worktrees=opened.removed_worktrees[:REMOVED_WORKTREES_MAX],
        path=path,
        project=opened.workspace.record.project,
    )


def _list_versions(
    opened: VersionedTree, row: StoredTree, path: str, job: jobs.ShowFileHistory
) -> list[results.TreeFileVersion]:
    db = opened.store.db
    at = job.at and parse_moment(job.at)
    versions = rows.list_versions(db, row.id, path, job.limit + 1, at=at, author=job.author)
    if row is opened.row and not job.author and (base := opened.store.read_base_version(row, path)).blob:
        versions.append(base)
    # Dropped content is available again if the same bytes were written later.
    versions = [
        replace(each, omitted=None) if work_file.has_content(db, each.blob or "") else each for each in versions
    ]
    if not opened.ctx.caller.may_read_secrets:
        versions = [replace(each, blob=mask_hash(each.blob)) if _is_hidden(opened, each) else each for each in versions]
    name = opened.workspace.record.root if row.name == MAIN_TREE_NAME else row.name
    return [results.TreeFileVersion(**asdict(each), tree=name) for each in versions]


def _is_hidden(opened: VersionedTree, version: FileVersion) -> bool:
    return version.omitted == "secret" or is_secret_file(version.path) or opened.is_withheld(version)


def _open_content(opened: VersionedTree, version: FileVersion) -> BinaryIO:
    if version.omitted != "too_large" or not opened.tree.root or opened.tree.files.get(version.path) != version.entry:
        return io.BytesIO(opened.load(version)[1])
    opened.check_reads([version.path])
    opened.check_secret(version.path)
    try:
        return blobs.open_regular(f"{opened.tree.root}/{version.path}")
    except OSError as error:
        raise Unavailable(f"cannot read {version.path}: {error.strerror}", "try again") from None


def _find_line(file: BinaryIO, number: int) -> int:
    """Return the offset at which a line begins, or the file's size if it has fewer lines."""
    file.seek(0)
    while number > 1 and (chunk := file.readline(_CHUNK_BYTES)):
        number -= chunk.endswith(b"\n")
    return file.tell()


def _describe(opened: VersionedTree, version: FileVersion) -> results.FolderItem:
    tree = opened.tree
    path = version.path
    size = version.size
    if size is None:
        with suppress(OSError, TooLarge):  # the size stays unknown
            if tree.root and tree.files.get(path) == version.entry:
                size = (tree.root / path).lstat().st_size
            elif (content := tree.read_blob(version.blob or "")) is not None:
                size = len(content)
    return results.FolderItem(
        path, "link" if version.mode == LINK else "file", version.version, size, detect_language(path)
    )
