"""Taking, releasing and listing locks."""

import threading
import time
from functools import partial

from msgspec.structs import asdict, replace

from cortex.base import times
from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.lookup import find_units
from cortex.code.context import JobContext
from cortex.code.locks import leases
from cortex.code.locks.jobs import TTL_SECONDS_MAX, ListLocks, LockList, ReleasedLocks, ReleaseLock, TakeLock, TakenLock
from cortex.code.locks.leases import Lease, LockHolder, LockTarget
from cortex.code.model import CodeSession
from cortex.code.storage import transaction
from cortex.code.trees.model import name_some
from cortex.code.trees.tree import Tree
from cortex.code.workspaces.access import JobTarget, OpenedTree, find_target, use_workspace
from cortex.code.workspaces.session_guards import require_running
from cortex.code.workspaces.session_rows import find_by_folder, find_by_tree, find_session
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import Forbidden, Invalid, LockConflict, NotFound, TimedOut, Unavailable

# Fewer than the number of job threads, so that a thread is always free to release a lock.
WAITERS_MAX = 16

_POLL_SECONDS = 0.1
_waiters = threading.BoundedSemaphore(WAITERS_MAX)


def take_lock(ctx: JobContext, job: TakeLock) -> TakenLock:
    """Take a lock, waiting if requested. The workspace is locked during each attempt, but never while waiting."""
    place = find_target(ctx, job)
    deadline = time.monotonic() + job.wait_seconds
    with use_workspace(ctx, place.record) as workspace:
        target = _find_lock_target(ctx, workspace, place, job.target)
    try:
        return _try_lock(ctx, job, place, target)
    except LockConflict:
        if not job.wait_seconds or job.token:
            raise
    if not _waiters.acquire(blocking=False):
        raise Unavailable(f"{WAITERS_MAX} callers are already waiting for locks", "try again", retry_after_ms=1_000)
    try:
        return _wait_for_lock(ctx, job, place, target, deadline)
    finally:
        _waiters.release()


def release_lock(ctx: JobContext, job: ReleaseLock) -> ReleasedLocks:
    place = find_target(ctx, job)
    if job.all == bool(job.target or job.token) or (job.all and job.force):
        raise Invalid("specify either a lock's target or token, or all of your own locks (without force)")
    if job.force and not ctx.caller.may_register:
        raise Forbidden("only an admin may release another agent's lock", "wait until it expires")
    with use_workspace(ctx, place.record) as workspace:
        holder = LockHolder(ctx.caller.actor, workspace.tree(place.tree_name, place.root).id)
        target = _find_lock_target(ctx, workspace, place, job.target) if job.target else None
        with transaction(workspace.work_db) as tx:
            released = _select_released(leases.list_leases(tx), job, target, holder)
            leases.delete_leases(tx, released)
    return ReleasedLocks([lease.to_held_lock() for lease in released])


def list_locks(ctx: JobContext, job: ListLocks) -> LockList:
    place = find_target(ctx, job)
    with use_workspace(ctx, place.record) as workspace:
        target = _find_lock_target(ctx, workspace, place, job.target) if job.target else LockTarget("")
        active_leases = leases.list_leases(workspace.work_db)
    return LockList([lease.to_held_lock() for lease in active_leases if lease.target.overlaps(target)])


def _wait_for_lock(ctx: JobContext, job: TakeLock, place: JobTarget, target: LockTarget, deadline: float) -> TakenLock:
    while True:
        time.sleep(_POLL_SECONDS)
        ctx.progress(0, 0, "waiting for a lock")
        try:
            return _try_lock(ctx, job, place, target)
        except LockConflict as conflict:
            if time.monotonic() >= deadline:
                raise TimedOut(f"after {job.wait_seconds:g} s, {conflict.message}", conflict.hint) from None


def _try_lock(ctx: JobContext, job: TakeLock, place: JobTarget, target: LockTarget) -> TakenLock:
    with use_workspace(ctx, place.record) as workspace:
        tree = workspace.tree(place.tree_name, place.root)
        with transaction(workspace.work_db) as tx:
            seconds_max = _limit_to_session(find_by_tree(tx, tree))
            if job.token is None:
                lease, renewed = leases.take_lease(tx, job, target, LockHolder(ctx.caller.actor, tree.id), tree.name)
            else:
                lease = leases.get_own_lease(leases.list_leases(tx), job.token, ctx.caller.actor)
                if lease.target != target:
                    raise Invalid(f"the lock {job.token} is on {lease.target}, not on {target}")
                if lease.holder.tree_id != tree.id:
                    seconds_max = _limit_to_session(_find_session_of_lease(workspace, lease))
                lease = leases.renew_lease(tx, lease, job)
                renewed = True
            if lease.ttl_seconds > seconds_max:
                lease = leases.renew_lease(tx, lease, replace(job, ttl_seconds=seconds_max))
    return TakenLock(**asdict(lease.to_held_lock()), renewed=renewed)


def _find_session_of_lease(workspace: Workspace, lease: Lease) -> CodeSession | None:
    """Return the open session in which a lock was taken. A renewal by token may come from any other tree."""
    db = workspace.work_db
    tree_id = lease.holder.tree_id
    if tree_id.startswith("virtual/"):
        session = find_session(db, lease.tree_name)
    else:
        roots = (worktree.root for worktree in workspace.worktrees() if worktree.id == tree_id)
        session = find_by_folder(db, next(roots, ""))
    return None if session is None or session.ended_at else session


def _limit_to_session(session: CodeSession | None) -> int:
    """Return the longest TTL, in seconds, that does not outlive the session. Raises if the session has ended."""
    if session is None:
        return TTL_SECONDS_MAX
    require_running(session)
    return max(1, (times.to_micros(session.expires_at) - times.to_micros(times.now())) // 1_000_000)


def _select_released(
    active_leases: list[Lease], job: ReleaseLock, target: LockTarget | None, holder: LockHolder
) -> list[Lease]:
    if job.all:
        return [lease for lease in active_leases if lease.holder == holder]
    named = [lease for lease in active_leases if target in {None, lease.target} and job.token in {None, lease.token}]
    if not named:
        raise NotFound(f"there is no lock {job.token or f'on {target}'}", "it may have expired; see `cortex lock list`")
    if job.force:
        return named
    if job.token:
        return [leases.get_own_lease(named, job.token, holder.agent)]
    if own := [lease for lease in named if lease.holder == holder]:
        return own
    raise named[0].make_conflict("only its holder may release it, or an admin by force")


def _find_lock_target(ctx: JobContext, workspace: Workspace, place: JobTarget, name: str) -> LockTarget:
    """Resolve a name as an existing path, then as a symbol, then as a new path. Only symbols need the index."""
    tree = workspace.tree(place.tree_name, place.root)
    workspace.refresh(tree, ctx.progress)
    path = tree.locate(name, place.folder)
    candidates = [path] if ".." in name.split("/") else [path, tree.locate(name)]
    # A locked file or symbol may have been deleted or renamed after it was locked.
    locked = {str(lease.target): lease.target for lease in leases.list_leases(workspace.work_db)}
    for candidate in candidates:
        if candidate in locked:
            return locked[candidate]
        if not candidate or candidate in tree.files or any(file.startswith(f"{candidate}/") for file in tree.files):
            return LockTarget(candidate)
    if ":" in path or "/" not in name:
        try:
            return workspace.retry(partial(_find_unit, ctx, workspace, tree, place.folder, name))
        except NotFound as miss:
            if ":" in path or "." not in name:  # more likely a misspelt symbol than a new file
                raise NotFound(miss.message, f"{miss.hint} (write a new path as ./NAME)") from None
    return LockTarget(path)


def _find_unit(ctx: JobContext, workspace: Workspace, tree: Tree, folder: str, name: str) -> LockTarget:
    opened = OpenedTree(workspace, workspace.view(tree, ctx.progress), folder)
    inquiry = Inquiry(opened, time.monotonic() + ctx.settings.deadline_ms / 1000, ctx.check_cancelled)
    matches = {
        # A component is its whole file, and the names of its members do not start with its own.
        LockTarget(unit.path, "" if (symbol := inquiry.get_unit(unit)).kind == "component" else symbol.qualified_name)
        for unit in find_units(inquiry, name)
    }
    if len(matches) > 1:
        raise Invalid(f"{name} is ambiguous: it matches {name_some(sorted(map(str, matches)))}", "specify one of them")
    return matches.pop()


HANDLERS = (take_lock, release_lock, list_locks)
