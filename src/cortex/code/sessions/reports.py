"""Conversion of changed files, collisions and merge plans into response values."""

import time
from collections.abc import Sequence
from functools import partial

from msgspec.structs import replace

from cortex.code.answers.inquiry import Inquiry
from cortex.code.context import JobContext
from cortex.code.merge.worktree.drafts import read_shareable
from cortex.code.merge.worktree.moved_symbols import MovedSymbols, list_changed_units, pair_moves
from cortex.code.merge.worktree.renames import find_renames
from cortex.code.sessions import sides
from cortex.code.sessions.collisions import (
    CollisionSearch,
    PeerTree,
    UnitCollision,
    list_peers,
    make_target_peer,
    quote_name,
)
from cortex.code.sessions.merged_lines import add_updated_lines
from cortex.code.sessions.planning import MergePlan
from cortex.code.sessions.results import SessionCollision, SessionFile, SessionMerge
from cortex.code.trees.tree import Tree
from cortex.code.versions.patches import DIFF_CHARACTERS_MAX, PatchSide, format_patch
from cortex.code.workspaces.access import OpenedTree
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import NotFound
from cortex.git.blobs import decode_text
from cortex.git.model import PathChange
from cortex.git.paths import is_at_or_below

# A status compares with at most this many worktrees, and this many virtual sessions.
PEERS_MAX = 50
TEXT_CHARS_MAX = 20_000
# A status may take this many times the deadline of an ordinary query.
_DEADLINE_FACTOR = 5


def describe_files(old: Tree, new: Tree, changes: Sequence[PathChange], top: str = "") -> list[SessionFile]:
    """Describe the changed files at or below `top`. A rename is one entry."""
    renames = find_renames(old, new, changes)
    sources = {path: source for source, path in renames.items()}
    files = [
        SessionFile(path=change.path, change="renamed", old_path=sources[change.path])
        if change.path in sources
        else SessionFile(path=change.path, change=("modified" if change.new else "deleted") if change.old else "added")
        for change in changes
        if change.path not in renames
    ]
    return [file for file in files if is_at_or_below(file.path, top) or is_at_or_below(file.old_path or "", top)]


def add_patches(old: Tree, new: Tree, files: Sequence[SessionFile]) -> list[SessionFile]:
    patched = []
    size = 0
    for file in files:
        patch = format_patch(_make_side(old, file.old_path or file.path), _make_side(new, file.path))
        patched.append(replace(file, patch=patch))
        if (size := size + len(patch)) > DIFF_CHARACTERS_MAX:
            break
    return patched


def add_units(workspace: Workspace, old: Tree, new: Tree, file: SessionFile, moves: MovedSymbols) -> SessionFile:
    change = PathChange(file.path, old.files.get(file.old_path or file.path), new.files.get(file.path))
    units = list_changed_units(workspace, old, new, change)
    moved = {unit.unit.qualified_name: str(move) for unit in units if (move := moves.find(unit))}
    return replace(file, units=[unit.describe() for unit in units if unit.unit.qualified_name], moved=moved)


def find_collisions(
    ctx: JobContext, workspace: Workspace, trees: sides.SessionSides, *, only_target: bool = False
) -> tuple[list[SessionCollision], list[str]]:
    """Return the collisions of a tree's changes, most urgent first, and notes on any limits that the search hit."""
    base, tree, target = trees
    if base.revision == tree.revision or (only_target and target and target.revision == base.revision):
        return [], []
    opened = OpenedTree(workspace, workspace.view(tree, ctx.progress), "")
    deadline = time.monotonic() + ctx.settings.deadline_ms * _DEADLINE_FACTOR / 1000
    inquiry = Inquiry(opened, deadline, ctx.check_cancelled)
    files = sides.list_changes(workspace, base, tree)
    units = [
        unit
        for file in inquiry.iterate_until_deadline(files)
        for unit in list_changed_units(workspace, base, tree, file)
    ]
    search = CollisionSearch(inquiry, units, [], pair_moves(units))
    paths = {file.path for file in files}
    collisions = []
    others = list_peers(workspace, tree, paths | search.concerns.keys(), PEERS_MAX, whole=True)
    compared = 0
    for peer in inquiry.iterate_until_deadline(
        [make_target_peer(workspace, trees)] if only_target and target else others
    ):
        by_units = search.compare(peer, [unit for unit in units if unit.kind != "added"])
        collisions += by_units + _find_shared_files(peer, tree, paths, by_units)
        compared += 1
    if inquiry.partial or compared >= PEERS_MAX:
        inquiry.notes.append(f"There may be more collisions: only the {compared} most active trees were compared.")
    return [
        collision.describe() for collision in sorted(collisions, key=lambda one: (one.urgency, one.peer))
    ], inquiry.notes


def describe_plan(workspace: Workspace, plan: MergePlan, limit: int, top: str = "") -> SessionMerge:
    """Describe a plan, without collisions. Call this before the target changes.

    Conflict texts are truncated, except those of the file `top`.
    """
    files = describe_files(plan.target, plan.result, plan.changes, top)
    decisions = plan.decisions
    conflicts, resolved = (
        [one if one.path == top else one.abridge(TEXT_CHARS_MAX) for one in group if is_at_or_below(one.path, top)]
        for group in (decisions.open, decisions.resolved)
    )
    auto_resolved = add_updated_lines(workspace, plan.session, plan.result, plan.target, plan.auto_resolved)
    auto_resolved = [one for one in auto_resolved if is_at_or_below(one.path, top)]
    return SessionMerge(
        workspace=workspace.record.name,
        session=plan.session,
        ok=not decisions.open,
        strategy=decisions.strategy,
        target=str(plan.target.root or plan.target.name),
        target_revision=plan.target_revision,
        result_revision=plan.result.revision,
        files=files[:limit],
        conflicts=conflicts[:limit],
        open_conflicts=len(decisions.open),
        resolved=resolved[:limit],
        auto_resolved=auto_resolved[:limit],
        stale=decisions.list_stale()[:limit],
        omitted=sum(len(items[limit:]) for items in (files, conflicts, resolved, auto_resolved)),
        notes=plan.notes + [f"Overwrites the target's changes to {path}." for path in plan.overwritten[:limit]],
    )


def _find_shared_files(
    peer: PeerTree, tree: Tree, paths: set[str], by_units: list[UnitCollision]
) -> list[UnitCollision]:
    named = tuple(collision.our_unit for collision in by_units if collision.relation == "same_unit")
    agent = peer.session.agent if peer.session else None
    return [
        UnitCollision(peer.name, agent, "same_file", file.path, file.path, f"also changed {quote_name(file.path)}")
        for file in peer.changes
        if file.path in paths and file.new != tree.files.get(file.path)
        if not any(unit.startswith(f"{file.path}:") for unit in named)
    ]


def _make_side(tree: Tree, path: str) -> PatchSide:
    return PatchSide(path, tree.files.get(path), partial(_read_text, tree, path))


def _read_text(tree: Tree, path: str) -> str | None:
    content = read_shareable(tree, path) if path in tree.files else b""
    if content is None:
        raise NotFound("the content is secret, too large or no longer stored")
    return decode_text(content)
