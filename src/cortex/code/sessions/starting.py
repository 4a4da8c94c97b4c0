"""Starting a session: virtual, in a new worktree, or in a worktree that a client created."""

import os
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import chain, count
from pathlib import Path
from weakref import WeakKeyDictionary

from msgspec.structs import replace

from cortex.base import times
from cortex.base.sensitive.secret_files import is_secret_file
from cortex.base.system.name_folding import Fold
from cortex.code.context import JobContext
from cortex.code.merge.worktree.drafts import DraftTree
from cortex.code.model import CodeSession
from cortex.code.sessions import folders, opening, sides
from cortex.code.sessions.dropped_work import inherit_copied_work
from cortex.code.sessions.folders import run_folder_script
from cortex.code.sessions.jobs import StartSession
from cortex.code.sessions.local_files import bring_local_files, find_local_files, select_still_ignored
from cortex.code.sessions.results import SessionDetails
from cortex.code.sessions.undone_work import continue_base
from cortex.code.storage import transaction, unsynced_transaction
from cortex.code.trees.disk_tree import DiskTree, select_checked_out
from cortex.code.trees.model import name_some
from cortex.code.trees.origins import FolderOrigin
from cortex.code.trees.tree import Tree
from cortex.code.versions import rows as tree_rows
from cortex.code.workspaces import session_guards, session_rows
from cortex.code.workspaces.access import expand_folder, find_target, use_workspace
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import Conflict, Forbidden, Invalid, Unavailable
from cortex.git.git_layout import real_path
from cortex.git.program import Git

BRANCH_PREFIX = "cortex-"
# This folder is next to the workspace folders, so that deleting a workspace does not delete any worktree.
FOLDERS_NAME = "sessions"

# For each open tree: the revision and commit at which its uncommitted paths were listed, and those paths.
_uncommitted: WeakKeyDictionary[Tree, tuple[tuple[str, str | None], list[str]]] = WeakKeyDictionary()


def start_session(ctx: JobContext, job: StartSession) -> SessionDetails:
    session_guards.compile_globs(*job.write, *job.read)
    place = find_target(ctx, job)
    notes: list[str] = []
    # A virtual session is one transaction, so it need not wait for a merge in another process.
    with (use_workspace if job.virtual else opening.lock_sessions)(ctx, place.record) as workspace:
        origin = workspace.tree(place.tree_name, place.root)
        if job.clean and not (workspace.trees.git and _read_commit(origin)):
            raise Invalid("cannot start from the last commit: there is no git commit here", "start without `clean`")
        if job.adopt:
            session = _adopt_worktree(ctx, workspace, job, origin)
        elif job.virtual or not (job.folder or ctx.caller.folder):
            session, notes = _start_virtual(ctx, workspace, job, origin)
        elif workspace.trees.git and (commit := _read_commit(origin)):
            session, notes = _start_with_folder(ctx, workspace, job, origin, commit)
        elif job.folder:
            raise Invalid(
                "cannot create a worktree for the session: there is no git commit here", "start a virtual session"
            )
        else:
            session, notes = _start_virtual(ctx, workspace, job, origin)
            notes.append("The session is virtual, since a worktree needs a git commit to start from.")
    if session.kind == "folder":
        notes += run_folder_script(ctx, place.record, session, "setup")
    return SessionDetails(workspace=place.record.name, session=session, notes=notes)


def _read_commit(tree: Tree) -> str | None:
    """Return a tree's commit, even if the tree has not been refreshed."""
    if isinstance(tree, DiskTree) and tree.git_folders:
        return Git(tree.root, tree.git_folders).read_head().commit
    return tree.head.commit


def _choose_name(workspace: Workspace, wanted: str | None, suggestion: str = "") -> str:
    db = workspace.work_db
    if wanted is None:
        names = chain(filter(None, [suggestion]), (f"s{number}" for number in count(session_rows.read_next_id(db))))
        return next(
            name for name in names if not (session_rows.find_session(db, name) or tree_rows.find_tree(db, name))
        )
    if (earlier := session_rows.find_session(db, wanted)) and earlier.name == wanted:
        if not earlier.ended_at:
            raise Conflict(f"{earlier.agent} has an open session named {wanted}", "choose another name")
        with transaction(db) as tx:
            session_rows.retire_name(tx, earlier)
    if tree_rows.find_tree(db, wanted):
        raise Conflict(f"a tree named {wanted} already exists", "choose another name")
    return wanted


def _choose_target(ctx: JobContext, workspace: Workspace, job: StartSession, origin: Tree) -> Tree:
    """Return the requested tree. Default to the origin if it is writable and not adopted, or else to the main tree."""
    if job.into:
        return opening.open_named_target(ctx, workspace, job.into)
    if opening.is_writable(origin) and not job.adopt:
        return origin
    main = workspace.tree()
    workspace.refresh(main, ctx.progress)
    return main


def _draft_session(ctx: JobContext, workspace: Workspace, job: StartSession, name: str, target: Tree) -> CodeSession:
    now = times.now()
    return CodeSession(
        id=0,
        name=name,
        agent=ctx.caller.actor,
        purpose=job.purpose,
        kind="virtual",
        state="active",
        isolation=job.isolation,
        write=job.write,
        read=job.read,
        target=sides.name_target(workspace, target),
        target_branch=target.head.branch,
        ttl_seconds=job.ttl_seconds,
        started_at=now,
        expires_at=times.add_seconds(now, seconds=job.ttl_seconds),
    )


def _start_virtual(
    ctx: JobContext, workspace: Workspace, job: StartSession, origin: Tree
) -> tuple[CodeSession, list[str]]:
    workspace.refresh(origin, ctx.progress)
    if job.name and (job.name in {"HEAD", origin.name} or _has_branch(workspace, job.name)):
        raise Conflict(f"{job.name} names a branch or worktree, which the session would hide", "choose another name")
    target = _choose_target(ctx, workspace, job, origin)
    start = _drop_uncommitted(workspace, origin) if job.clean else origin
    # There is no work to lose yet. The session's first write does the fsync.
    with unsynced_transaction(workspace.work_db) as tx:
        session = _draft_session(ctx, workspace, job, _choose_name(workspace, job.name), target)
        session = session_rows.insert_session(
            tx, session, workspace.store.fork_tree(start, session.name, session.agent).id
        )
        opening.save_session_owner(tx, ctx.caller, session)
        if job.clean:
            sides.mark_clean(workspace, session)
    return session, [] if job.clean else _describe_copies(workspace, origin, virtual=True)


def _list_uncommitted(workspace: Workspace, tree: Tree) -> list[str]:
    """Return the paths that differ from a tree's commit. The result is cached, since many sessions start at once."""
    state = tree.revision, tree.head.commit
    if tree not in _uncommitted or _uncommitted[tree][0] != state:
        committed = workspace.trees.open_commit(tree.head.commit)
        changed = {change.path for change in workspace.changes(tree, committed)}
        _uncommitted[tree] = state, sorted(changed - select_checked_out(tree, committed, changed))
    return _uncommitted[tree][1]


def _drop_uncommitted(workspace: Workspace, origin: Tree) -> Tree:
    """Return a tree's commit, with its files in the form that git checked out."""
    committed = DraftTree(origin)
    committed.take_files(workspace.trees.open_commit(origin.head.commit), _list_uncommitted(workspace, origin))
    return committed


def _describe_copies(workspace: Workspace, origin: Tree, *, virtual: bool = False) -> list[str]:
    """Return a note on the uncommitted changes that a new session starts with. A virtual one gets no secrets files."""
    uncommitted = _list_uncommitted(workspace, origin) if origin.root and origin.head.commit else []
    copied = [path for path in uncommitted if not (virtual and is_secret_file(path))]
    note = f"Copied your uncommitted changes to {name_some(copied)}. To start from the last commit, use `--clean`."
    return [note] if copied else []


def _adopt_worktree(ctx: JobContext, workspace: Workspace, job: StartSession, tree: Tree) -> CodeSession:
    if tree.root in {None, workspace.trees.root}:
        raise Invalid(
            "only a linked git worktree can be adopted", "run this in a linked worktree, or pass one as `tree`"
        )
    earlier = session_rows.find_by_folder(workspace.work_db, str(tree.root))
    if earlier and not earlier.ended_at:
        raise Conflict(f"{tree.root} already belongs to the session {earlier.name}", "continue with that session")
    workspace.refresh(tree, ctx.progress)
    target = _choose_target(ctx, workspace, job, tree)
    base = workspace.merge_base(tree, target)
    if base is None or target is tree:
        raise Invalid(f"{tree.name} did not branch off {target.name}", "choose another target with `into`")
    if earlier:
        base = continue_base(workspace, earlier, sides.SessionSides(base, tree, target))
    name = _choose_name(workspace, job.name, re.sub(r"[^A-Za-z0-9_]+", "-", tree.name).strip("-_")[:64])
    draft = _draft_session(ctx, workspace, job, name, target)
    return _insert_with_base(
        ctx,
        workspace,
        replace(draft, kind="adopted", folder=str(tree.root), branch=tree.head.branch),
        base,
        earlier=earlier,
    )


def _start_with_folder(
    ctx: JobContext, workspace: Workspace, job: StartSession, origin: Tree, commit: str
) -> tuple[CodeSession, list[str]]:
    """Start a session in a new worktree, and prepare it while git checks out. On failure, remove the worktree."""
    git = workspace.trees.git
    name = _choose_name(workspace, job.name)
    assert git is not None
    folder, branch = _choose_folder(ctx, workspace, job, name)
    with ExitStack() as on_failure:
        on_failure.callback(_undo_worktree, git, folder, branch)
        with ThreadPoolExecutor(1, "cortex-checkout") as pool:
            checkout = pool.submit(folders.add_worktree, git, folder, branch, commit)
            if job.folder:  # the folder may be inside the origin, whose scan must recognise it as a worktree
                checkout.result()
            workspace.refresh(origin, ctx.progress)
            target = _choose_target(ctx, workspace, job, origin)
            source = next((tree.git for tree in (origin, target) if isinstance(tree, DiskTree)), None)
            local = source and find_local_files(source)
            committed = workspace.trees.open_commit(commit)
        checkout.result()
        try:
            folders.copy_uncommitted(committed if job.clean else origin, committed, folder, set(git.submodules))
        except OSError as error:
            raise Unavailable(f"cannot copy uncommitted files to {folder}: {error}", "try again") from None
        # The checkout is the base, not the commit, since git may have converted its files.
        base = sides.open_worktree(workspace, folder) if job.clean else origin
        assert base is not None
        if job.clean and local:
            local = select_still_ignored(local, folder)
        notes = [] if job.clean else _describe_copies(workspace, origin)
        notes += bring_local_files(local, folder, link=job.link_environments) if local else []
        draft = _draft_session(ctx, workspace, job, name, target)
        draft = replace(draft, kind="folder", folder=str(folder), branch=branch)
        session = _insert_with_base(ctx, workspace, draft, base, clean=job.clean)
        on_failure.pop_all()
    return session, notes + ["Its submodules are not checked out."] * bool(git.submodules)


def _choose_folder(ctx: JobContext, workspace: Workspace, job: StartSession, name: str) -> tuple[Path, str]:
    """Return an unused folder and branch. An earlier session of that name may have left either, or stored versions."""
    parent = real_path(ctx.settings.folder) / FOLDERS_NAME / workspace.record.id
    free = next(
        one
        for one in chain([name], (f"{name}-{number}" for number in count(2)))
        if not (os.path.lexists(parent / one) or _has_branch(workspace, BRANCH_PREFIX + one))
        and not tree_rows.find_tree(workspace.work_db, str(parent / one))
    )
    if job.folder is None:
        return parent / free, BRANCH_PREFIX + free
    if not ctx.caller.may_register:
        raise Forbidden("only an admin may choose a folder on this machine", "omit `folder`")
    folder = expand_folder(job.folder, Path(ctx.caller.folder or workspace.trees.root))
    earlier = session_rows.find_by_folder(workspace.work_db, str(folder))
    if os.path.lexists(folder) or (earlier and not earlier.ended_at):
        raise Conflict(f"{folder} already exists or belongs to an open session", "name a new folder")
    return folder, BRANCH_PREFIX + free


def _has_branch(workspace: Workspace, name: str) -> bool:
    """Check for a branch in git's files if possible, since running git takes longer than starting a session."""
    git = workspace.trees.git
    reference = f"refs/heads/{name}"
    if git is None:
        return False
    common = git.folders.common
    if os.access(f"{common}/reftable", os.F_OK):
        return git.find_commit(reference) is not None
    return os.access(f"{common}/{reference}", os.F_OK) or _is_packed(
        common / "packed-refs", reference, workspace.trees.fold or str
    )


def _is_packed(packed_refs: Path, reference: str, fold: Fold) -> bool:
    try:
        return fold(f" {reference}\n") in fold(os.fsdecode(packed_refs.read_bytes()))
    except OSError:  # there are no packed references
        return False


def _undo_worktree(git: Git, folder: Path, branch: str) -> None:
    if os.access(folder / ".git", os.F_OK):
        folders.remove_worktree(git, folder)
    folders.delete_spare_branch(git, branch)


def _insert_with_base(
    ctx: JobContext,
    workspace: Workspace,
    draft: CodeSession,
    base: Tree,
    *,
    clean: bool = False,
    earlier: CodeSession | None = None,
) -> CodeSession:
    """Store a session and its base snapshot. `earlier` is the previous session of an adopted worktree.

    For a new folder, skip the fsync: it would wait for the whole checkout, which git does not sync either.
    """
    with (unsynced_transaction if draft.kind == "folder" else transaction)(workspace.work_db) as tx:
        session = session_rows.insert_session(tx, draft)
        FolderOrigin(workspace.folder, session.id).save(Path(str(session.folder)))
        opening.save_session_owner(tx, ctx.caller, session)
        sides.save_snapshot(workspace, session, "base", base)
        if earlier:
            inherit_copied_work(workspace, session, earlier, base)
        if clean:
            sides.mark_clean(workspace, session)
    return session
