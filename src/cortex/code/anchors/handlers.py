"""Handlers of the anchor jobs, and selection of the tree in which each record is checked."""

import dataclasses
import math
import posixpath
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property, partial
from pathlib import Path
from typing import Any
from weakref import WeakKeyDictionary

from msgspec.structs import replace

from cortex.base.anchors import (
    Anchor,
    AnchorRecord,
    CheckedAnchor,
    CheckedAnchors,
    format_address,
    make_unchecked_anchor,
)
from cortex.code.anchors import jobs
from cortex.code.anchors.checking import AnchorChecker
from cortex.code.anchors.comparing import CodeComparer, UnitVersion
from cortex.code.anchors.reader import PlacedUnit, UnitReader, open_reader
from cortex.code.answers.changes import compare_units
from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.lookup import find_other_worktree, find_units
from cortex.code.answers.phrases import join_some
from cortex.code.context import JobContext
from cortex.code.jobs import TreeJob
from cortex.code.languages.registry import WITH_EDGES
from cortex.code.model import WorkspaceRecord
from cortex.code.trees.tree import Tree
from cortex.code.units import CALLABLE_KINDS, MODULE_UNIT, TYPE_KINDS
from cortex.code.workspaces import registry
from cortex.code.workspaces.access import JobTarget, find_target, use_workspace
from cortex.code.workspaces.locating import locate_folder
from cortex.errors import Invalid, NotFound
from cortex.git.git_layout import find_git_folders, real_path
from cortex.git.model import FileEntry
from cortex.git.program import Git

TOUCHED_FILES_MAX = 100
_PROBED_COMMITS_MAX = 3
_NO_WORKSPACE = "its repository is not indexed on this machine: run `cortex code index` in it"

_WORKTREE_HINT = "for code in a work session or another worktree, use the file's absolute path"

# The number of recently changed files to check after a shell command.
RECENT_FILES_MAX = 200

# The last reported version of each file, so that a shell command does not report earlier edits again.
_reported: WeakKeyDictionary[Tree, dict[str, FileEntry | None]] = WeakKeyDictionary()


def cite_units(ctx: JobContext, job: jobs.CiteUnits) -> jobs.Citations:
    target = _find_own_target(ctx, job) or find_target(ctx, job)
    # Each name gets a new reader, because opening another worktree may close the previous one.
    records = {name: _read_tree(ctx, target, partial(_cite_named, ctx, name=name)) for name in job.names}
    return jobs.Citations(records)


def cite_mentions(ctx: JobContext, job: jobs.CiteMentions) -> jobs.Citations:
    def cite(reader: UnitReader) -> dict[str, list[AnchorRecord]]:
        comparer = CodeComparer(reader)
        return {
            name: [comparer.cite(placed, inferred=True) for placed in _find_mentioned(reader, name, job.names)]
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
        return _select_changed(reader, AnchorChecker(ctx, reader), job.records, paths)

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


# Resolving a name to the symbol that a fact cites. Overloads share a name and are cited together.


def _cite_named(ctx: JobContext, reader: UnitReader, name: str) -> list[AnchorRecord]:
    """Create the records for a name. A path into another worktree of the repository cites the code there."""
    if other := find_other_worktree(Inquiry(reader.opened, math.inf, ctx.check_cancelled), name):
        root, name = other
        reader = open_reader(reader.workspace, JobTarget(reader.workspace.record, root=root))
    try:
        return list(map(CodeComparer(reader).cite, _find_named(ctx, reader, name)))
    except NotFound as error:
        if other is None and len(reader.workspace.worktrees()) > 1:
            error.hint = f"{error.hint} ({_WORKTREE_HINT})"
        raise


def _find_named(ctx: JobContext, reader: UnitReader, name: str) -> list[PlacedUnit]:
    """Find the symbol that the caller named, or raise NotFound or Invalid. `path:name` parses only that file."""
    matches = _find_in_file(reader, name)
    if not matches:
        reader.complete_index(ctx.progress)
        units = find_units(Inquiry(reader.opened, math.inf, ctx.check_cancelled), name)
        matches = [PlacedUnit(unit.path, reader.list_units(unit.path)[unit.ordinal]) for unit in units]
    if len(addresses := _list_addresses(matches)) > 1:
        raise Invalid(
            f"ambiguous name: {name[:200]!r} matches {len(addresses):,} symbols", f"use one of {join_some(addresses)}"
        )
    return matches


def _find_mentioned(reader: UnitReader, name: str, mentions: Sequence[str]) -> list[PlacedUnit]:
    """Find the symbol that a name in a text refers to. Return an empty list if the name is ambiguous.

    If several symbols match, those in a file that the text also mentions are preferred.
    """
    name = name.replace("::", ":" if "." in name.partition("::")[0] else ".")
    matches = []
    if ":" in name:
        try:
            matches = _find_in_file(reader, name)
        except Invalid:  # a path outside the tree
            return []
    elif not reader.tree.unindexed:  # a partial index cannot show that a name is unique
        same_name = map(PlacedUnit._make, reader.view.find_units_by_name(name.rpartition(".")[2]))
        matches = [placed for placed in same_name if _is_likely_match(reader, placed, name)]
        mentioned_paths = tuple(f"/{mention}" for mention in mentions)
        matches = [placed for placed in matches if f"/{placed.path}".endswith(mentioned_paths)] or matches
    return matches if len(_list_addresses(matches)) == 1 else []


def _find_in_file(reader: UnitReader, address: str) -> list[PlacedUnit]:
    raw_path, _, name = address.partition(":")
    path = reader.opened.locate(raw_path)
    units = [unit for unit in reader.list_units(path) if unit.kind != "declaration"]
    exact = [unit for unit in units if unit.qualified_name == name]
    return [PlacedUnit(path, unit) for unit in exact or [one for one in units if one.name == name]]


def _is_likely_match(reader: UnitReader, placed: PlacedUnit, name: str) -> bool:
    """Check whether the name's qualifiers match, and people would plausibly use this name for the symbol."""
    path, unit = placed
    if reader.view.language(path) not in WITH_EDGES or unit.kind == "declaration":
        return False
    if "." in name:
        module = posixpath.splitext(path)[0].removesuffix("/__init__").replace("/", ".")
        return f".{module}.{unit.qualified_name}".endswith(f".{name}")
    if unit.kind in CALLABLE_KINDS | TYPE_KINDS:
        return unit.kind != "constructor"
    return name.isupper() or (unit.parent == MODULE_UNIT and "_" in name)


def _list_addresses(units: Sequence[PlacedUnit]) -> list[str]:
    return list(dict.fromkeys(format_address(path, unit.qualified_name) for path, unit in units))


def _select_changed(
    reader: UnitReader, checker: AnchorChecker, records: Iterable[AnchorRecord], paths: set[str] | None
) -> list[CheckedAnchor]:
    """Return the anchors whose code was changed by the latest edit of `paths`, or of any file if `paths` is None."""
    tree = reader.tree
    old_blobs = _find_old_blobs(reader, paths)
    if not old_blobs:
        return []
    if paths is None:  # a fact that cites the current version was stored after the change
        records = [one for one in records if one.path not in tree.files or tree.files[one.path].blob != one.blob]
    nearby = (record for record in records if record.path in old_blobs or reader.is_missing_from_file(record))
    checked = map(checker.check, filter(checker.is_about_tree, nearby))
    edit = _Edit(reader, checker.comparer, old_blobs)
    changed = [one for one in checked if edit.has_changed(one.record, one.anchor)]
    # Record the reported versions last, because the job is retried if a file changes while it runs.
    _reported.setdefault(tree, {}).update({path: tree.files.get(path) for path in old_blobs})
    return changed


def _find_old_blobs(reader: UnitReader, paths: set[str] | None) -> dict[str, str | None]:
    """Map each edited file to its blob before the edit (None if new). Fall back to the last commit's blob."""
    tree = reader.tree
    reported = _reported.get(reader.tree, {})
    recent = list(tree.previous)[-RECENT_FILES_MAX:]
    edited = (
        {path for path in recent if (path, tree.files.get(path)) not in reported.items()} if paths is None else paths
    )
    blobs = {path: tree.previous[path] for path in edited if path in tree.previous}
    if not edited or not tree.knows_changes or (paths is not None and len(blobs) == len(edited)):
        return blobs
    # Changes from a checkout or a pull are not edits.
    uncommitted = {change.path: change.old for change in reader.workspace.changes(tree) if change.path in edited}
    committed = {path: old.blob if old else None for path, old in uncommitted.items()}
    return committed | {path: blob for path, blob in blobs.items() if paths is not None or path in uncommitted}


class _Edit:
    """The contents of the edited files before the edit."""

    def __init__(self, reader: UnitReader, comparer: CodeComparer, old_blobs: Mapping[str, str | None]) -> None:
        self._reader = reader
        self._comparer = comparer
        self._old_blobs = old_blobs

    def has_changed(self, record: AnchorRecord, anchor: Anchor) -> bool:
        if anchor.line is not None and anchor.path in self._old_blobs:
            old_versions = [one for one in self._list_old_units(anchor.path) if one.unit.qualified_name == anchor.name]
            if not old_versions:  # the edit added the symbol, or only fixed a syntax error that hid it
                return anchor.state != "fresh"
            units = self._reader.list_units(anchor.path)
            unit = next(one for one in units if (one.qualified_name, one.line) == (anchor.name, anchor.line))
            return not any(self._comparer.is_same(one, PlacedUnit(anchor.path, unit)) for one in old_versions)
        # An earlier edit may have renamed or moved the symbol, which does not change its hash.
        return record.address in self._removed_hashes or (
            anchor.line is None and record.body_hash in self._removed_hashes.values()
        )

    def _list_old_units(self, path: str) -> list[UnitVersion]:
        blob = self._old_blobs[path]
        return [UnitVersion(path, blob, unit) for unit in self._reader.list_units_at(path, blob)] if blob else []

    @cached_property
    def _removed_hashes(self) -> dict[str, str]:
        """The hash of each removed symbol, by address. Files are skipped if a syntax error may hide symbols."""
        removed: dict[str, str] = {}
        for path in self._old_blobs:
            present = {unit.qualified_name for unit in self._reader.list_units(path)}
            if path not in self._reader.view.syntax_errors:
                units = (one.unit for one in self._list_old_units(path) if one.unit.qualified_name not in present)
                removed |= {format_address(path, unit.qualified_name): unit.body_hash for unit in units}
        return removed
