"""Restoring a file or folder to an earlier version or time."""

import os
from collections.abc import Iterator
from pathlib import Path

from cortex.base import times
from cortex.code.context import JobContext
from cortex.code.trees.model import name_some
from cortex.code.versions import coverage
from cortex.code.versions.model import OMISSION_TEXTS, FileVersion
from cortex.code.versions.moments import parse_moment
from cortex.code.vfs import editing, jobs, lost_work, reading, results
from cortex.code.vfs.opening import VersionedTree, open_versions, rebase_path
from cortex.code.workspaces import access
from cortex.code.writing.batch import FileWrite
from cortex.code.writing.files import write_new_folder
from cortex.errors import Conflict, Forbidden, Invalid, NotFound, TooLarge

LISTED_VERSIONS_MAX = 20

_FILE_TIME_SLACK_SECONDS = 1


def restore_files(ctx: JobContext, job: jobs.RestoreFiles) -> results.RestoredFiles:
    """Restore files atomically. In a folder, files that cannot be restored are skipped and reported."""
    with open_versions(ctx, job, job.path) as opened:
        is_listing = not (job.path or job.at or job.source or job.version or job.to or job.folder)
        source = opened.open_other(job.source)
        target = opened if is_listing else _choose_target(opened, job)
        path = (opened if Path(job.path or "").is_absolute() else source).locate(job.path or "/", historic=True)
        to = _locate_destination(target, job.to) if job.to else path
        editing.check_expected(target, to, job.expected_version)
        dry_run = job.dry_run or is_listing
        is_undo = not (is_listing or job.version or job.at or source.is_removed) and source is target
        lost = lost_work.find_losses(source, path) if is_undo else lost_work.LostWork({}, {}, [])
        if is_undo:
            wanted = _choose_undo(source, path, job, lost.versions)
        else:
            wanted = {} if is_listing else _choose_versions(source, target, path, job)
        wanted = {rebase_path(name, path, to): version for name, version in sorted(wanted.items())}
        current = {} if job.folder else target.select(to)
        errors: dict[str, NotFound | TooLarge | Conflict] = {}
        writes = editing.collect_writes(_plan_writes(source, wanted, current, errors))
        writes = writes if job.folder else _skip_blocked(target, writes, errors)
        if to in errors and not dry_run:
            raise errors[to]
        folder = _check_folder(ctx, job.folder) if job.folder else None
        if folder and not dry_run:
            write_new_folder(opened.workspace, folder, writes)
        elif writes and not dry_run:
            editing.apply_writes(target, job, writes, "restore")
        skipped = {name: error.message for name, error in errors.items()}
        for name, version in lost.edited_since.items():
            if name != path:
                skipped[name] = f"{name} has new edits; the work that it lost is version {version.version}"
        notes, is_doubtful = _describe_gap(source, job, wanted) if is_undo or is_listing or job.at else ([], False)
        if lost.earlier:
            notes.append(f"Lost earlier, and not restored: {name_some(lost.earlier)}. Restore again to get them.")
        listed = jobs.ShowFileHistory(limit=LISTED_VERSIONS_MAX)
        return results.RestoredFiles(
            tree=target.info,
            files=[
                results.RestoredFile(
                    file.path, file.content is None, wanted[file.path].version, file.expected_version or None
                )
                for file in writes
            ],
            skipped=skipped,
            ok=dry_run or not (skipped or is_doubtful or (is_undo and not writes)),
            notes=notes,
            dry_run=dry_run,
            folder=str(folder) if folder else None,
            history=reading.collect_history(source, path, listed) if dry_run or not wanted else None,
        )


def _describe_gap(
    source: VersionedTree, job: jobs.RestoreFiles, wanted: dict[str, FileVersion]
) -> tuple[list[str], bool]:
    """Return a note if newer work may have gone unrecorded, and whether that makes the result doubtful."""
    if source.tree.root is None:
        return [], False
    since, until, hook_at, missed_at = coverage.read_gap(source.workspace.folder)
    seen_at = max((version.at for version in wanted.values()), default="")
    moment = parse_moment(job.at) if job.at else seen_at
    # File times are coarser than the clock that dates versions.
    is_missed = missed_at is not None and times.add_seconds(missed_at, seconds=_FILE_TIME_SLACK_SECONDS) >= seen_at
    if is_missed and not job.at and (until is None or (missed_at or "") < until):
        note = f"A hook did not finish before a shell command at {missed_at}, and nothing else was watching."
        return [f"{note} Files that this command destroyed may be missing or outdated."], True
    if until and moment and (since is None or moment >= until):
        return [], False
    if job.at and moment <= (since or ""):
        return [], False
    began = since or (source.row.created_at if source.row and not until else None)
    period = f"since {began}" + (f", until {until}" if until else "") if began else f"before {until}"
    note = f"No watcher was running {period}. Edits made and lost in that time were saved only if a hook or"
    note += " a Cortex command saw them." + (f" A hook last saved the files at {hook_at}." if hook_at else "")
    return [note], bool(since and not hook_at and seen_at <= since)


def _choose_target(opened: VersionedTree, job: jobs.RestoreFiles) -> VersionedTree:
    """Choose the tree to write to. Never use a removed worktree, or overwrite files in an unrequested tree."""
    if not opened.is_removed or job.folder or job.dry_run:
        return opened
    if job.to or job.source:
        with open_versions(opened.ctx, jobs.RestoreFiles(workspace=opened.workspace.record.id)) as own:
            return own
    raise Invalid(
        f"the worktree {opened.tree.name} was removed",
        "pass it as `source` to restore into your tree, or pass `to` for a new path there",
    )


def _locate_destination(target: VersionedTree, to: str) -> str:
    """Locate `to` in the tree. Refuse a path such as `/tmp/rescued`, which probably means a folder outside it."""
    destination = Path(to)
    root = target.tree.root
    if root and destination.is_absolute() and not destination.is_relative_to(root) and len(destination.parts) > 1:
        top = destination.parts[1]
        if os.path.lexists(destination.anchor + top) and not os.path.lexists(root / top):
            raise Invalid(f"{to} is outside the tree", "use a path inside the tree, or `cortex vfs restore --folder`")
    return target.locate(to)


def _choose_versions(
    source: VersionedTree, target: VersionedTree, path: str, job: jobs.RestoreFiles
) -> dict[str, FileVersion]:
    """Choose the version to restore for each path. A version without a blob deletes the file."""
    if job.version:
        return source.require(path, job.version)
    files = source.select(path, at=job.at)
    if source.is_removed and job.at is None:
        files |= lost_work.select_taken_by_removal(source, path) | lost_work.select_wiped(source, path)
    if not files and path:
        if job.at:
            return source.require(path, at=job.at)
        return _choose_undo(source, path, job, lost_work.select_last_losses(source, path))
    if job.to or job.folder or path in files:
        return files
    if source is not target and source.row and source.row.kind == "disk":
        return lost_work.select_own_work(source, target, files)
    added = set() if job.keep_new else target.select(path).keys() - files.keys()
    if source is not target:  # an ignored file written through Cortex has versions, but is not in any snapshot
        added &= target.tree.files.keys()
    return files | {name: FileVersion(name, 0) for name in added}


def _choose_undo(
    source: VersionedTree, path: str, job: jobs.RestoreFiles, lost: dict[str, FileVersion]
) -> dict[str, FileVersion]:
    """Choose the versions from before a file's last change, or before a folder's last losses."""
    present = source.select(path)
    if path in present:
        previous = lost.get(path) or lost_work.find_previous(source.list_history(path))
        return {path: previous} if previous else {}
    chosen = lost if lost or present else lost_work.select_last_deletions(source, path)
    if path and not (chosen or present or job.dry_run):
        elsewhere = reading.collect_history(source, path, jobs.ShowFileHistory(limit=1)).versions
        hint = f"pass {elsewhere[0].tree} as `source`" if elsewhere else "ignored files are left out"
        notes, _ = _describe_gap(source, job, {})
        raise NotFound(f"no version of {path} was recorded in {source.tree.name}", ". ".join([hint, *notes]))
    return chosen


def _plan_writes(
    source: VersionedTree,
    wanted: dict[str, FileVersion],
    current: dict[str, FileVersion],
    errors: dict[str, NotFound | TooLarge | Conflict],
) -> Iterator[FileWrite]:
    for path, version in wanted.items():
        source.ctx.check_cancelled()
        latest = current.get(path, FileVersion(path, 0))
        if latest.entry == version.entry:
            continue
        if latest.omitted in {"secret", "too_large"} or (
            latest.omitted == "budget" and not source.store.budget.megabytes
        ):
            reason = OMISSION_TEXTS[latest.omitted]
            errors[path] = Conflict(
                f"the current content of {path} cannot be saved: {reason}", "pass another path as `to`"
            )
            continue
        try:
            loaded, content = source.load(version) if version.blob else (version, None)
        except (NotFound, TooLarge) as error:
            errors[path] = error
        else:
            yield FileWrite(path, content, loaded.mode, latest.version, loaded.permissions)


def _skip_blocked(
    target: VersionedTree, writes: list[FileWrite], errors: dict[str, NotFound | TooLarge | Conflict]
) -> list[FileWrite]:
    """Skip the files that would overwrite another spelling of their name, or an ignored file's unsaved content."""
    tree = target.tree
    deleted = {file.path for file in writes if file.content is None}
    for path in (file.path for file in writes if file.content is not None and file.path not in tree.files):
        if (twin := tree.respell(path)) in tree.files and twin not in deleted:
            errors[path] = Conflict(f"{path} and {twin} would be one file on this disk", "pass another path as `to`")
        elif target.is_outdated(target.find_latest(path)):
            errors[path] = Conflict(f"{path} is ignored, so its content is not saved", "pass another path as `to`")
    return [file for file in writes if file.path not in errors]


def _check_folder(ctx: JobContext, name: str) -> Path:
    if not (ctx.caller.may_register and ctx.caller.folder):
        raise Forbidden("only a caller on this machine may write outside a tree", "pass `to` instead")
    folder = access.expand_folder(name, Path(ctx.caller.folder))
    if ".git" in folder.parts:
        raise Invalid(f"{folder} belongs to git", "Cortex never writes into .git")
    if os.path.lexists(folder) and next(os.walk(folder), None) != (str(folder), [], []):
        raise Conflict(f"{folder} is not an empty folder", "specify a new folder")
    return folder
