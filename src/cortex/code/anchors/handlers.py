"""Handlers of the anchor jobs, and selection of the tree in which each record is checked."""

import dataclasses
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from cortex.base.anchors import AnchorRecord, CheckedAnchor, CheckedAnchors, make_unchecked_anchor
from cortex.code.anchors import citing, edits, jobs
from cortex.code.anchors.checking import AnchorChecker
from cortex.code.anchors.comparing import CodeComparer
from cortex.code.anchors.reader import UnitReader, open_reader
from cortex.code.answers.changes import compare_units
from cortex.code.context import JobContext
from cortex.code.jobs import TreeJob
from cortex.code.model import WorkspaceRecord
from cortex.code.workspaces import registry
from cortex.code.workspaces.access import JobTarget, find_target, use_workspace
from cortex.code.workspaces.locating import locate_folder
from cortex.errors import Invalid, NotFound
from cortex.git.git_layout import find_git_folders, real_path
from cortex.git.program import Git

TOUCHED_FILES_MAX = 100
_PROBED_COMMITS_MAX = 3
_NO_WORKSPACE = "its repository is not indexed on this machine: run `cortex code index` in it"


def cite_units(ctx: JobContext, job: jobs.CiteUnits) -> jobs.Citations:
    target = _find_own_target(ctx, job) or find_target(ctx, job)
    # Each name gets a new reader, because opening another worktree may close the previous one.
    records = {name: _read_tree(ctx, target, partial(citing.cite_named, ctx, name=name)) for name in job.names}
    return jobs.Citations(records)


def cite_mentions(ctx: JobContext, job: jobs.CiteMentions) -> jobs.Citations:
    def cite(reader: UnitReader) -> dict[str, list[AnchorRecord]]:
        comparer = CodeComparer(reader)
        return {
            name: [comparer.cite(placed, inferred=True) for placed in citing.find_mentioned(reader, name, job.names)]
            for name in job.names
        }

    target = _find_own_target(ctx, job)
    return jobs.Citations(_read_tree(ctx, target, cite) if target else {})


def check_anchors(ctx: JobContext, job: jobs.CheckAnchors) -> CheckedAnchors:
    remaining = dict.fromkeys(job.records)
    checked = []

    def check(reader: UnitReader) -> list[CheckedAnchor]:
        checker = AnchorChecker(ctx, reader, wait=job.wait)
        return [checker.check(record, renew=job.renew) for record in remaining if checker.is_about_tree(record)]

    for target in _list_targets(ctx, job):
        for checked_anchor in _read_tree(ctx, target, check):
            checked.append(checked_anchor)
            del remaining[checked_anchor.record]
        if not remaining:
            break
    checked += [CheckedAnchor(record, make_unchecked_anchor(record, _NO_WORKSPACE)) for record in remaining]
    return CheckedAnchors(checked)


def select_anchors(ctx: JobContext, job: jobs.SelectAnchors) -> CheckedAnchors:
    def select(reader: UnitReader) -> list[CheckedAnchor]:
        paths = _locate_paths(reader, job.paths) if job.paths else _list_working_paths(reader)
        if not paths:
            return []
        checker = AnchorChecker(ctx, reader)
        records = [record for record in job.records if record.path in paths]
        records += [
            record for record in job.records if record.path not in paths and reader.is_missing_from_file(record)
        ]
        checked = map(checker.check, filter(checker.is_about_tree, records))
        return [one for one in checked if one.anchor.path in paths]

    target = _find_own_target(ctx, job)
    return CheckedAnchors(_read_tree(ctx, target, select) if target else [])


def select_edited_anchors(ctx: JobContext, job: jobs.SelectEditedAnchors) -> CheckedAnchors:
    def select(reader: UnitReader) -> list[CheckedAnchor]:
        paths = _locate_paths(reader, job.paths) if job.paths else None
        return edits.select_changed(reader, AnchorChecker(ctx, reader), job.records, paths)

    target = _find_own_target(ctx, job)
    return CheckedAnchors(_read_tree(ctx, target, select) if target else [])


def list_touched_units(ctx: JobContext, job: jobs.ListTouchedUnits) -> jobs.TouchedUnits:
    def compare(reader: UnitReader) -> list[str]:
        workspace = reader.workspace
        tree = reader.tree
        paths = _locate_paths(reader, job.paths)
        if tree.kind == "folder":
            return sorted(paths)
        changes = workspace.changes(tree, workspace.tree(job.since, tree.root) if job.since else None)
        addresses = []
        for change in [one for one in changes if one.path in paths or not job.paths][:TOUCHED_FILES_MAX]:
            old = workspace.units_of(tree, change.path, change.old.blob) if change.old else []
            units = compare_units(change.path, old, reader.list_units(change.path))
            addresses += [one.describe().address for one in units if one.unit.qualified_name] or [change.path]
        return list(dict.fromkeys(addresses))

    target = _find_own_target(ctx, job) or (find_target(ctx, job) if _open_git(ctx) and not job.paths else None)
    return jobs.TouchedUnits(_read_tree(ctx, target, compare) if target else [])


HANDLERS = (cite_units, cite_mentions, check_anchors, select_anchors, select_edited_anchors, list_touched_units)


def _read_tree[T](ctx: JobContext, target: JobTarget, read: Callable[[UnitReader], T]) -> T:
    with use_workspace(ctx, target.record) as workspace:
        return workspace.retry(lambda: read(open_reader(workspace, target)))


def _find_own_target(ctx: JobContext, job: TreeJob[Any]) -> JobTarget | None:
    """Find the tree that the job names. The default is the tree of the caller's folder or project.

    A new workspace is registered only if the job names a workspace or tree.
    """
    if job.workspace or job.tree:
        return find_target(ctx, job)
    if ctx.caller.folder is None:
        return next(
            (JobTarget(one) for one in _list_accessible_workspaces(ctx) if one.project == ctx.caller.project), None
        )
    try:
        return find_target(dataclasses.replace(ctx, caller=replace(ctx.caller, may_register=False)), job)
    except NotFound:
        return None


def _list_targets(ctx: JobContext, job: jobs.CheckAnchors) -> Iterator[JobTarget]:
    """Yield the caller's own tree, then the main trees of the workspaces that the records name."""
    if own := _find_own_target(ctx, job):
        yield own
    elif git := _open_git(ctx):
        commits = list(dict.fromkeys(record.commit for record in job.records if record.commit))
        if any(map(git.find_commit, commits[:_PROBED_COMMITS_MAX])):  # a new clone of the cited repository
            yield find_target(ctx, job)
    names = {record.workspace for record in job.records}
    yield from (
        JobTarget(one) for one in _list_accessible_workspaces(ctx) if one.name in names and Path(one.root).is_dir()
    )


def _list_accessible_workspaces(ctx: JobContext) -> list[WorkspaceRecord]:
    folder = ctx.settings.folder
    records = registry.list_workspaces(folder).workspaces
    return [one for one in records if ctx.caller.can_access(one.project) and not registry.is_elsewhere(folder, one)]


def _open_git(ctx: JobContext) -> Git | None:
    """Open the repository that contains the caller's folder, if the caller may register it as a workspace."""
    if ctx.caller.folder is None or not ctx.caller.may_register:
        return None
    root = locate_folder(real_path(Path(ctx.caller.folder)), []).tree_root
    folders = find_git_folders(root)
    return Git(root, folders) if folders else None


def _locate_paths(reader: UnitReader, raw_paths: Sequence[str]) -> set[str]:
    paths = set()
    for path in raw_paths:
        with suppress(Invalid):  # agents also edit files outside the tree
            paths.add(reader.opened.locate(path))
    return paths


def _list_working_paths(reader: UnitReader) -> set[str]:
    """List the files with uncommitted changes. If the caller is in a subfolder, also list the files under it."""
    tree = reader.tree
    folder = reader.opened.folder
    changed = (change.path for change in reader.workspace.changes(tree)) if tree.knows_changes else tree.previous
    return {*changed, *(path for path in (tree.files if folder else ()) if path.startswith(f"{folder}/"))}
