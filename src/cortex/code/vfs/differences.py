"""Unified diffs between versions, times and trees."""

from functools import partial

from cortex.code.context import JobContext
from cortex.code.versions.model import OMISSION_TEXTS, FileVersion
from cortex.code.versions.patches import DIFF_CHARACTERS_MAX, PatchSide, format_patch
from cortex.code.versions.store import VirtualTree
from cortex.code.vfs import jobs, results
from cortex.code.vfs.opening import VersionedTree, open_versions
from cortex.errors import NotFound
from cortex.git.blobs import decode_text


def diff_files(ctx: JobContext, job: jobs.DiffFiles) -> results.FileDifferences:
    """Compute diffs. For a version whose content is not stored, show the reason instead of its lines."""
    with open_versions(ctx, job, job.path) as opened:
        path = opened.locate(job.path)
        new = opened.select(path, job.to_version, job.until)
        source, old = _choose_old_side(opened, path, job, new)
        if path and not (old or new or opened.list_history(path)):
            raise NotFound(f"no version of {path} was recorded", "ignored files are left out")
        names = old.keys() | new.keys()
        if source.tree.kind == "commit" and not (job.to_version or job.until):  # ignore git's conversions
            names &= {change.path for change in opened.workspace.changes(opened.tree, source.tree)}
        pairs = [(old.get(name, FileVersion(name, 0)), new.get(name, FileVersion(name, 0))) for name in sorted(names)]
        pairs = [(before, after) for before, after in pairs if before.entry != after.entry]
        files = []
        size = 0
        for before, after in pairs[: job.limit]:
            ctx.check_cancelled()
            files.append(_compare_versions(source, before, opened, after))
            if (size := size + len(files[-1].diff)) > DIFF_CHARACTERS_MAX:
                break
        return results.FileDifferences(tree=opened.info, files=files, total=len(pairs))


def _choose_old_side(
    opened: VersionedTree, path: str, job: jobs.DiffFiles, new: dict[str, FileVersion]
) -> tuple[VersionedTree, dict[str, FileVersion]]:
    if job.source or job.version or job.at:
        source = opened.open_other(job.source)
        return source, source.select(path, job.version, job.at)
    if new.keys() <= {path} and (history := opened.list_history(path)):
        number = job.to_version or new.get(path, history[0]).version
        earlier = next((each for each in history if each.version < number or each.cause == "base"), None)
        return opened, {path: earlier} if earlier else {}
    tree = opened.tree
    workspace = opened.workspace
    if isinstance(tree, VirtualTree):
        base = opened.store.open_base(tree.row)
    elif tree.kind == "folder" and opened.row:
        return opened, opened.select(path, at=opened.row.complete_since)
    else:
        base = workspace.trees.open_commit(tree.head.commit)
    source = VersionedTree(opened.ctx, workspace, base)
    return source, source.select(path)


def _compare_versions(
    source: VersionedTree, old: FileVersion, opened: VersionedTree, new: FileVersion
) -> results.FileDifference:
    opened.check_reads([new.path])
    text = format_patch(
        PatchSide(old.path, old.entry, partial(_read_text, source, old)),
        PatchSide(new.path, new.entry, partial(_read_text, opened, new)),
    )
    return results.FileDifference(
        new.path, "deleted" if not new.blob else "changed" if old.blob else "added", old.version, new.version, text
    )


def _read_text(opened: VersionedTree, version: FileVersion) -> str | None:
    if version.omitted == "secret":
        raise NotFound(OMISSION_TEXTS["secret"])
    if opened.is_withheld(version):
        raise NotFound("ignored files are left out")
    return decode_text(opened.load(version)[1]) if version.blob else ""
