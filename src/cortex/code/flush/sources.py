"""The source of a flush: the tree to write, and its authors."""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from cortex.code.merge.versions import Three
from cortex.code.merge.worktree.decisions import MergeDecisions
from cortex.code.merge.worktree.drafts import DraftTree, read_shareable
from cortex.code.model import CodeSession
from cortex.code.sessions import flush_marks, sides
from cortex.code.sessions.planning import list_stale_reads
from cortex.code.sessions.selection import select_changes
from cortex.code.sessions.submodules import find_changed_submodules
from cortex.code.sessions.tracking import list_untracked
from cortex.code.sessions.unfinished import check_markers, require_finished
from cortex.code.trees.model import name_some
from cortex.code.trees.tree import Tree
from cortex.code.versions import rows
from cortex.code.versions.model import StoredTree
from cortex.code.versions.store import VirtualTree
from cortex.code.workspaces import session_guards
from cortex.code.workspaces.access import JobTarget
from cortex.code.workspaces.session_rows import find_by_tree, find_session, list_merges, list_resolutions
from cortex.code.workspaces.workspace import Workspace
from cortex.code.writing.batch import FOLLOW_CAUSE
from cortex.db.connect import Tx
from cortex.errors import Conflict, Invalid, OutOfScope, VersionConflict
from cortex.git.model import FileEntry, PathChange, compare_files


class FlushSource(NamedTuple):
    """A refreshed tree and the base that it is compared with. `origin` names the tree that it was forked from."""

    name: str
    tree: Tree
    base: Tree
    # The tree without the changes that are never flushed.
    content: Tree
    row: StoredTree
    origin: str | None
    owner: str | None
    session: CodeSession | None = None
    secrets: Sequence[str] = ()
    submodules: Sequence[str] = ()
    untracked: Sequence[str] = ()
    added_to_git: Sequence[str] = ()
    # Changes that may be unintended, each with a reason. They count as conflicts even if the target is unchanged.
    doubts: Mapping[str, str] = {}

    def list_authors(self, db: Tx, ancestors: Mapping[str, FileEntry | None]) -> list[str]:
        """Return the agents that edited these files since the versions in `ancestors`, ordered by number of files."""
        pending = dict(ancestors)
        written = set()
        for version in rows.list_versions(db, self.row.id, ""):
            if version.path not in pending or version.cause in {FOLLOW_CAUSE, "resolve"}:
                continue
            if version.entry == pending[version.path]:
                del pending[version.path]
            elif author := version.author or self.owner:
                written.add((author, version.path))
        return [author for author, _ in Counter(author for author, _ in sorted(written)).most_common()]

    def was_merged_before(self, db: Tx, path: str) -> bool:
        """Check whether an earlier merge of this session wrote a file. Its base then has the session's own work."""
        session = self.session
        row = rows.find_tree(db, session.target) if session and list_merges(db, session) else None
        if session is None or row is None:
            return False
        versions = rows.list_file_versions(db, row.id, path)
        return any(
            (one.cause, one.author) == ("merge", session.agent) for one in versions if one.at >= session.started_at
        )

    def check_reads(self, workspace: Workspace, target: Tree) -> None:
        """Raise VersionConflict if a serializable session read a file that its origin has since changed."""
        if self.session is None or self.session.isolation != "serializable" or str(target.root) != self.origin:
            return
        base = flush_marks.advance_base(workspace, self.session, sides.SessionSides(self.base, self.tree, target))
        ours = sides.build_side(base, target, sides.list_changes(workspace, base, target))
        if stale := list_stale_reads(workspace, self.session, Three(base, ours, self.content)):
            message = f"the target changed {name_some(stale)}, which {self.name} read"
            raise VersionConflict(message, "update the session and read those files again")


def open_source(workspace: Workspace, place: JobTarget) -> FlushSource:
    """Open a session, virtual tree or snapshot as the source of a flush. Raises Invalid for other trees."""
    session = find_session(workspace.work_db, place.tree_name or "")
    if session and session.name == place.tree_name and not rows.find_tree(workspace.work_db, session.name):
        return _open_session(workspace, session)  # its folder may be gone
    tree = workspace.tree(place.tree_name, place.root)
    if session := find_by_tree(workspace.work_db, tree):
        return _open_session(workspace, session)
    if not isinstance(tree, VirtualTree) or tree.row.kind not in {"virtual", "snapshot"}:
        names = [row.name for row in rows.list_trees(workspace.work_db, "virtual")]
        hint = f"name one: {name_some(names)}" if names else "create one with `cortex workspace fork NAME`"
        raise Invalid(f"{tree.name} is neither a virtual tree nor a session", hint)
    first = _find_first_fork(workspace.work_db, tree.row)
    return FlushSource(tree.name, tree, workspace.store.open_base(first), tree, tree.row, first.origin, tree.row.author)


def _open_session(workspace: Workspace, session: CodeSession) -> FlushSource:
    """Open a session as a source. An ended session has no origin, but can be flushed to an explicit target."""
    if not session.ended_at:
        session_guards.require_running(session)
    base, tree, target = trees = sides.open_sides(workspace, session)
    sides.require_current(session, tree, "flush")
    require_finished(tree, "flush")
    selected = select_changes(workspace, trees, sides.list_changes(workspace, base, tree))
    changes = selected.carried + selected.unreadable
    if session.state != "merged":
        _refuse_markers(workspace, session, trees, changes)
    doubts = _list_suspect_changes(workspace, session, trees, changes)
    base = _drop_uncommitted_secrets(workspace, base, {change.path for change in changes})
    if outside := [change.path for change in changes if not session_guards.may_write(session, change.path)]:
        raise OutOfScope(f"the session {session.name} may not write {name_some(outside)}", "undo that in its folder")
    row = workspace.store.find_row(tree)
    assert row is not None, "a refreshed tree is recorded"
    return FlushSource(
        name=session.name,
        tree=tree,
        base=base,
        content=sides.build_side(base, tree, changes),
        row=row,
        origin=str(target.root) if target and target.head.branch == session.target_branch else None,
        owner=session.agent,
        session=session,
        secrets=[change.path for change in selected.secrets],
        submodules=list(find_changed_submodules(trees)),
        untracked=list_untracked(workspace, trees),
        added_to_git=selected.added_to_git,
        doubts=doubts,
    )


def _refuse_markers(
    workspace: Workspace, session: CodeSession, trees: sides.SessionSides, changes: list[PathChange]
) -> None:
    decisions = MergeDecisions(resolutions=list_resolutions(workspace.work_db, session))
    check_markers(trees, changes, decisions)
    if decisions.open:
        raise Conflict(
            f"cannot flush: there are unresolved conflict markers in {name_some([one.path for one in decisions.open])}",
            f"remove them; if they are intended, `cortex session preview {session.name}` shows how to accept them",
        )


def _list_suspect_changes(
    workspace: Workspace, session: CodeSession, trees: sides.SessionSides, changes: list[PathChange]
) -> dict[str, str]:
    discarded = sides.list_discarded(workspace, session, trees.base, trees.tree, changes) if session.folder else []
    unconfirmed = sides.list_unconfirmed(workspace, session, trees.tree)
    doubts = dict.fromkeys(unconfirmed, sides.UNCONFIRMED_REASON)
    return doubts | dict.fromkeys(discarded, "the session dropped uncommitted work that it began with")


def _drop_uncommitted_secrets(workspace: Workspace, base: Tree, changed: set[str]) -> Tree:
    """Return the base without uncommitted secrets that the session left unchanged. They must never be flushed."""
    committed = workspace.trees.open_commit(base.head.commit)
    dropped = DraftTree(base)
    uncommitted = (change.path for change in compare_files(committed.files, base.files) if change.new)
    dropped.take_files(
        committed, [path for path in uncommitted if path not in changed and read_shareable(base, path) is None]
    )
    return dropped


def _find_first_fork(db: Tx, row: StoredTree) -> StoredTree:
    """Return the first fork in a chain of forks. All their changes are compared with its base."""
    while (parent := rows.find_tree(db, row.origin or "")) and parent.kind != "disk" and parent.id < row.id:
        row = parent
    return row
