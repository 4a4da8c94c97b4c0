"""The steps of a merge that creates commits: drafting them, running git's hooks, and updating the checkout."""

import os
import shlex
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple, Protocol

from msgspec.structs import replace

from cortex.base.plurals import format_count
from cortex.base.system.invocation import ENVIRON
from cortex.code.commands.scratch import export_files
from cortex.code.context import JobContext
from cortex.code.journal import branch_moves, targets
from cortex.code.journal.branch_moves import JournaledMove, read_index
from cortex.code.journal.large_files import LargeFile, read_stamp, sync_file
from cortex.code.merge.worktree.drafts import DraftTree
from cortex.code.merge.worktree.file_merger import FileMerger
from cortex.code.model import CodeSession
from cortex.code.sessions import own_commits, sides, submodules
from cortex.code.sessions.commits import hooks
from cortex.code.sessions.commits.final_files import make_entangled_error
from cortex.code.sessions.commits.scratch_repository import Entries, ScratchRepository
from cortex.code.sessions.commits.series import Series, SeriesDrafter, name_commit
from cortex.code.sessions.commits.versions import VersionMerger
from cortex.code.sessions.folders import have_same_content
from cortex.code.sessions.history import find_shared_commit, list_commits
from cortex.code.sessions.jobs import MergeSession
from cortex.code.sessions.passed_paths import select_uncommitted
from cortex.code.sessions.planning import MergePlan, require_target
from cortex.code.sessions.results import SessionMerge
from cortex.code.sessions.sides import list_sparse_files
from cortex.code.sessions.submodules import has_submodule
from cortex.code.sessions.unfinished import require_finished
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.model import name_some
from cortex.code.trees.remotes import read_remotes
from cortex.code.trees.tree import Tree
from cortex.code.workspaces.workspace import Workspace
from cortex.code.writing.disk import check_destinations
from cortex.errors import Conflict, Forbidden, Invalid, TooLarge, Unavailable
from cortex.git import paths
from cortex.git.blobs import hash_blob
from cortex.git.model import SUBMODULE, FileEntry, PathChange, compare_files
from cortex.git.program import Git, GitHead

_REVISION_CHARS = 16

REFRESH_INDEX = ("-c", f"core.hooksPath={os.devnull}", "update-index", "-q", "--unmerged", "--refresh")


class _PlanInto(Protocol):
    def __call__(self, into: Tree | None, *, with_commits: bool = False) -> MergePlan: ...


def is_committing(ctx: JobContext, choice: bool | None) -> bool:
    return ctx.settings.commit_merges == "on" if choice is None else choice


def wants_commits(ctx: JobContext, job: MergeSession) -> bool:
    """Check whether a merge should create commits. Raises Forbidden if the caller may not run git's hooks."""
    if job.branch is None and not is_committing(ctx, job.commit):
        if job.message is not None:
            raise Invalid("a message applies only to a merge that commits", "pass commit or branch too")
        return False
    if ctx.caller.folder is None and not ctx.caller.may_register:
        raise Forbidden(
            "only an admin may merge with commits over the network, since that runs git's hooks",
            "merge without commits (--no-commit), or use an admin key for all projects",
        )
    return True


class Committer:
    """The commits of one merge job. They are created once, and again only if the files or the branch change."""

    def __init__(self, ctx: JobContext, job: MergeSession) -> None:
        self._ctx = ctx
        self._job = job
        self._environ = hooks.select_environment(ctx.caller.environ or ENVIRON)
        self._repository: ScratchRepository | None = None
        self._series: Series | None = None
        # Everything that the series was derived from.
        self._inputs: object = None
        self._created: hooks.CreatedCommits | None = None
        self._undecided: set[str] = set()
        # The submodules whose delivered commits are on no remote.
        self._unpushed: list[str] = []
        # The plan before pulled commits and the changes of hooks are added to it.
        self._own_plan: MergePlan | None = None
        # False if committing is only the default, and the target is not a git worktree.
        self.is_active = False

    @property
    def needs_commits(self) -> bool:
        return self.is_active and self._created is None

    @property
    def tip(self) -> str | None:
        """The commit that the branch gets."""
        assert self._series is not None
        return self._created.commits[-1].id if self._created and self._created.commits else self._series.start

    @property
    def is_complete(self) -> bool:
        return self._series is not None and not self._series.is_incomplete

    @property
    def copied(self) -> dict[str, str]:
        assert self._series is not None
        return self._series.copied

    def make_plan(
        self, workspace: Workspace, session: CodeSession, into: Tree | None, plan_into: _PlanInto
    ) -> MergePlan:
        """Plan the merge as it applies to commits. `into` overrides the session's target."""
        trees = sides.open_sides(workspace, session, into)
        checkout = into or require_target(session, trees.target)
        self.is_active = isinstance(checkout, DiskTree) and checkout.git is not None
        if not (self.is_active and isinstance(checkout, DiskTree)):
            if self._job.commit or self._job.branch or self._job.message:
                raise Invalid(f"cannot commit: {checkout.name} is not a git worktree", "merge without commits")
            plan = plan_into(into)
            return plan._replace(notes=[*plan.notes, "Nothing is committed, since the target is not a git worktree."])
        plan = self._plan_with_pulled(workspace, trees.tree, checkout, plan_into) or plan_into(into, with_commits=True)
        if self._job.branch:
            self._undecided = _dismiss_uncommitted_conflicts(workspace, plan, checkout)
        self._own_plan = plan
        return _aim_plan(plan, checkout)

    def draft(self, workspace: Workspace, plan: MergePlan) -> MergePlan:
        """Draft the commits of a plan without conflicts. If hooks have changed their files, add that to the plan."""
        own = self._own_plan
        checkout = plan.target
        assert own is not None
        assert isinstance(checkout, DiskTree)
        changed = {change.path for change in compare_files(own.trees.base.files, own.offered.files)}
        inputs = (
            (checkout.head, own.target.head, own.trees.tree.head, own.trees.base.revision, own.offered.revision),
            (own.changes, {path: own.target.files.get(path) for path in changed}, self._undecided, own.passed),
        )
        self._open_repository(workspace, checkout)
        with self._open_merger(workspace) as merger:
            if self._series is None or self._inputs != inputs:
                self._series = None
                self._created = None
                self._series = self._draft_series(workspace, merger, own, checkout)
                self._inputs = inputs
                self._created = None if self._series.drafts else hooks.CreatedCommits([])
            edits = self._list_edits(workspace, self._series.planned)
            if edits and self._job.expected_result:
                message = f"the result is not the expected one: git or its hooks changed {_name_edits(edits)}"
                raise Conflict(message, "update the session and run the hooks there, then preview the merge again")
            if self._job.branch or not edits:
                return plan
            return _add_hook_edits(merger, self._get_repository(), plan, edits, self.tip)

    def create(self) -> None:
        """Run git for each draft. Do not hold the workspace lock."""
        assert self._series is not None
        assert self._own_plan is not None
        session = self._own_plan.session
        series = self._series
        message = self._job.message or session.purpose.strip() or f"Apply the changes of the session {session.name}"
        with _translate_errors():
            self._created = hooks.create_commits(
                self._ctx, self._get_repository(), series.start, series.drafts, message, self._own_plan.trees.tree
            )

    def describe(self, workspace: Workspace, report: SessionMerge) -> SessionMerge:
        assert self._series is not None
        created = self._created
        notes = [*self._series.notes, *(created.notes if created else ())]
        if created and created.failure:
            return replace(report, ok=False, commit_failure=created.failure, notes=[*report.notes, str(created.advice)])
        report = replace(report, auto_resolved=report.auto_resolved + self._series.auto_resolved)
        if edits := self._list_edits(workspace, self._series.final):
            notes.append(f"Changed by git hooks: {_name_edits(edits)}.")
            if self._job.keep_open and not self._job.branch:
                notes.append("Update the session before you edit those files again, or the next merge may conflict.")
        planned = self._series.drafts[: self._job.limit] if self._job.preview else []
        notes += [f"Would commit {name_commit(one.source) if one.source else 'uncommitted work'}." for one in planned]
        return replace(report, notes=report.notes + notes)

    def read_revision(self) -> str:
        """Return a digest of the files that the branch gets."""
        if self.tip is None:
            return "0" * _REVISION_CHARS
        return self._get_repository().run("rev-parse", f"{self.tip}^{{tree}}")[:_REVISION_CHARS]

    def export_tip(self, plan: MergePlan, folder: Path) -> list[str]:
        """Write the files that the branch gets, for a check. Return the paths that are left out."""
        with _translate_errors():
            return _export_commit(self._get_repository(), plan, self.tip, folder) if self.tip else []

    def list_passed(self) -> list[PathChange]:
        """Return the changes of the created commits that are not in the plan."""
        assert self._own_plan is not None
        assert self._series is not None
        opaque = self._own_plan.passed.opaque
        changes = self._get_repository().list_changes(self._series.start, self.tip) if opaque and self.tip else []
        return [change for change in changes if change.path in opaque]

    @contextmanager
    def move_branch(self, workspace: Workspace, plan: MergePlan) -> Iterator[None]:
        """Move the branch and the index if the block records the merge."""
        checkout = plan.target
        repository = self._get_repository()
        tip = self.tip
        name = self._job.branch
        assert isinstance(checkout, DiskTree)
        if tip is None or (tip == checkout.head.commit and not name):
            yield
            return
        assert self._series is not None
        versions = (version for draft in self._series.drafts for version in draft.files.items())
        self._unpushed = submodules.copy_unpushed_commits(plan.trees.tree, repository.origin, versions)
        move = JournaledMove(
            root=str(checkout.root),
            reference=f"refs/heads/{branch}" if (branch := name or checkout.head.branch) else "HEAD",
            old=_read_replaced_branch(repository.origin, plan, name) if name else checkout.head.commit,
            new=tip,
            reason=f"cortex: merge the session {plan.session.name}",
            session=plan.session.id,
            last_merge=branch_moves.read_last_merge(workspace.work_db, plan.session.id),
            detach=plan.session.folder if name and name == plan.trees.tree.head.branch else None,
        )
        with self._open_merger(workspace) as merger:
            index = None if name else _plan_index(merger, repository, move.old, tip)
            if not name:
                large = [change for change in self.list_passed() if change.path in plan.passed.large]
                move = replace(move, large_files=_stage_large_files(workspace, repository, plan, large, tip))
            repository.export_objects(
                tip, (one.new.blob for one in index or () if one.new and one.new.mode != SUBMODULE)
            )
        with (
            _translate_errors(),
            branch_moves.move_branch(workspace.folder, workspace.work_db, replace(move, index=index)),
        ):
            yield

    def describe_outcome(self, plan: MergePlan, report: SessionMerge) -> SessionMerge:
        assert self._created is not None
        name = self._job.branch
        notes = []
        commits = self._created.commits
        if name:
            notes += _advise_on_push(self._get_repository().origin, plan, name, str(self.tip))
        elif commits and plan.target.head.branch is None:
            notes.append("The target's HEAD is detached, so the commits are on no branch.")
        if self._unpushed:
            names = name_some(self._unpushed)
            notes.append(f"Copied unpushed commits into the target's submodules. Push those first: {names}.")
        return replace(
            report,
            committed=True,
            commits=commits[: self._job.limit],
            branch=name or plan.target.head.branch,
            omitted=report.omitted + len(commits[self._job.limit :]),
            notes=report.notes + notes,
        )

    def finish(self) -> list[str]:
        """Refresh git's index and run the hooks that follow a merge. Do not hold the workspace lock."""
        if self._job.branch or not (self._repository and self._created and self._created.commits):
            return []
        git = self._repository.origin
        with suppress(Unavailable):  # another git command holds the index, and the next one refreshes it anyway
            git.run(*REFRESH_INDEX, writing=self._environ)
        try:
            return hooks.run_later_hooks(self._ctx, git, self._environ)
        except (OSError, Unavailable) as error:
            return [f"The hooks that follow a merge could not be run: {error}."]

    def _get_repository(self) -> ScratchRepository:
        assert self._repository is not None
        return self._repository

    def _open_repository(self, workspace: Workspace, checkout: DiskTree) -> ScratchRepository:
        assert checkout.git is not None
        if self._repository is None or self._repository.origin.root != checkout.root:
            branch_moves.remove_scratch(workspace.folder)
            folder = workspace.folder / branch_moves.SCRATCH_NAME
            origin = Git(checkout.root, checkout.git.folders)
            with _translate_errors():
                self._repository = ScratchRepository(folder, origin, workspace.trees.algorithm, self._environ)
            self._series = None
        return self._repository

    @contextmanager
    def _open_merger(self, workspace: Workspace) -> Iterator[VersionMerger]:
        with ExitStack() as stack:
            stack.enter_context(_translate_errors())
            files = stack.enter_context(closing(FileMerger(workspace, self._ctx.check_cancelled)))
            yield VersionMerger(self._get_repository(), files)

    def _plan_with_pulled(
        self, workspace: Workspace, tree: Tree, checkout: DiskTree, plan_into: _PlanInto
    ) -> MergePlan | None:
        """Plan as if the target had pulled what the session did. Otherwise it would diverge from its remote."""
        git = workspace.trees.git
        pulled = own_commits.find_pulled_commit(git, checkout.head, tree.head.commit) if git else None
        if pulled is None or tree is checkout:
            return None
        require_finished(checkout, "merge")
        with _translate_errors():
            ahead = _build_pulled_tree(workspace, self._open_repository(workspace, checkout), checkout, pulled)
        plan = plan_into(ahead, with_commits=True) if ahead else None
        # A preview without `commit` shows the result without the pulled commits.
        return plan if plan and self._job.expected_result in {None, plan.result.revision} else None

    def _draft_series(self, workspace: Workspace, merger: VersionMerger, plan: MergePlan, checkout: DiskTree) -> Series:
        repository = self._get_repository()
        if self._job.branch:
            _read_replaced_branch(repository.origin, plan, self._job.branch)
        repository.reset(self._job.branch or checkout.head.branch, plan.target.head.commit)
        series = SeriesDrafter(workspace, merger, plan, checkout, self._undecided).draft(self._ctx.check_cancelled)
        if series.drafts:
            hooks.require_identity(repository)
        elif self._job.branch:
            raise Conflict(f"{plan.session.name} has no work for a branch", "end it with `cortex session abandon`")
        return series

    def _list_edits(self, workspace: Workspace, expected: Entries) -> list[HookEdit]:
        """Return the files that the created commits leave in another version than `expected`."""
        assert self._own_plan is not None
        assert self._series is not None
        if not (self._created and self._created.commits):
            return []
        start = workspace.trees.open_commit(self._series.start).files
        changes = self._get_repository().list_changes(self._series.start, self._created.commits[-1].id)
        actual = {path: start.get(path) for path in expected} | {change.path: change.new for change in changes}
        edits = (HookEdit(path, expected.get(path, start.get(path)), new) for path, new in actual.items())
        opaque = self._own_plan.passed.opaque
        return [
            edit
            for edit in edits
            if edit.planned != edit.committed and edit.path not in opaque
            if not submodules.has_submodule(edit.planned, edit.committed)
        ]


@contextmanager
def _translate_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise Unavailable(f"cannot create the commits: {error}", "fix that and merge again") from None


def _read_replaced_branch(git: Git, plan: MergePlan, name: str) -> str | None:
    """Return the commit of the branch `name`, which must be new or the one that Cortex created for the session."""
    reference = f"refs/heads/{name}"
    session = plan.session
    is_plain = name.isprintable() and not name.startswith(("-", "refs/")) and name not in {"HEAD", "@"}
    if not is_plain or git.run("check-ref-format", "--normalize", reference).strip() != reference:
        raise Invalid(f"invalid branch name {name!r}")
    if other := git.find_respelled_branch(name):
        raise Conflict(f"the name {name} is taken by {other} on this disk", "choose another name")
    commit = git.find_commit(reference)
    is_own = session.kind == "folder" and name == session.branch and commit == plan.trees.tree.head.commit
    if name == plan.target.head.branch or (commit and not is_own):
        raise Conflict(f"the branch {name} already exists", "choose another name")
    return commit


def _name_edits(edits: list[HookEdit]) -> str:
    return name_some([edit.path for edit in edits])


def _advise_on_push(git: Git, plan: MergePlan, name: str, tip: str) -> list[str]:
    """Return notes with the command that pushes the branch `name`, and on commits that the user may not expect."""
    target = plan.target.head
    remotes = read_remotes(git)
    remote = _choose_remote(git, target.branch)
    notes = []
    options = ["-u"]
    if remote is None:
        return [f"The repository has no remote. To push it: git push -u REMOTE {shlex.quote(name)}"]
    upstream = remotes.find_upstream(target.branch)
    if upstream and target.commit and (unpushed := list_commits(git, target.commit, [upstream])):
        count = format_count(len(unpushed), "commit")
        notes.append(f"It also has {count} of {target.branch or 'the target'} that you have not pushed.")
    pushed = next((one.commit for one in remotes.branches if one.reference == f"refs/remotes/{remote}/{name}"), None)
    if pushed and find_shared_commit(git, pushed, tip) != pushed:
        own = plan.trees.tree.head.commit
        if not (own and find_shared_commit(git, pushed, own) == pushed):
            return [*notes, f"{remote}/{name} has other commits. Rename the branch or merge them before you push."]
        options.append(f"--force-with-lease={name}:{pushed}")  # this replaces only the session's earlier commits
    return [*notes, f"To push it: {shlex.join(['git', 'push', *options, remote, name])}"]


def _choose_remote(git: Git, branch: str | None) -> str | None:
    config = git.read_config()
    remotes = git.run("remote").split()
    wanted = (config.get("remote.pushdefault"), config.get(f"branch.{branch}.remote"), "origin", *remotes)
    return next((remote for remote in wanted if remote in remotes), None)


class HookEdit(NamedTuple):
    """A file that the commits have in another version than planned, because of a hook or of git's replay."""

    path: str
    planned: FileEntry | None
    committed: FileEntry | None


def _build_pulled_tree(
    workspace: Workspace, repository: ScratchRepository, checkout: DiskTree, pulled: str
) -> Tree | None:
    """Return the checkout as a fast-forward would leave it, or None if uncommitted or huge files are in the way."""
    changes = repository.list_changes(checkout.head.commit, pulled)
    changes = [one for one in changes if not has_submodule(one.old, one.new)]
    dirty = {change.path for change in workspace.changes(checkout)}
    if any(
        one.path in dirty
        or paths.printable(one.path) != one.path
        or (one.path not in checkout.files and targets.read_status(checkout.root / one.path))
        for one in changes
    ):
        return None
    tree = DraftTree(checkout)
    tree.root, tree.head = checkout.root, GitHead(checkout.head.branch, pulled)
    visible = {one.path: one.new for one in changes if one.path in checkout.files or not checkout.is_hidden(one.path)}
    return None if _put_stored(repository, tree, visible, pulled) else tree


def _aim_plan(plan: MergePlan, checkout: DiskTree) -> MergePlan:
    """Turn a plan for a stand-in of the checkout into one for the checkout itself."""
    if plan.target is checkout:
        return plan
    return plan._replace(
        trees=plan.trees._replace(target=checkout),
        target=checkout,
        target_revision=checkout.revision,
        changes=compare_files(checkout.files, plan.result.files),
    )


def _dismiss_uncommitted_conflicts(workspace: Workspace, plan: MergePlan, checkout: DiskTree) -> set[str]:
    """Drop the conflicts in files with uncommitted work, which a new branch does not get, and return those files."""
    dirty = {change.path for change in workspace.changes(checkout)} if plan.decisions.open else set()
    dismissed = [
        conflict
        for conflict in plan.decisions.open
        if conflict.path in dirty and "theirs" in conflict.choices and conflict.kind not in {"unconfirmed", "manual"}
    ]
    plan.decisions.open[:] = [conflict for conflict in plan.decisions.open if conflict not in dismissed]
    return {conflict.path for conflict in dismissed}


def _add_hook_edits(
    merger: VersionMerger, repository: ScratchRepository, plan: MergePlan, edits: list[HookEdit], tip: str | None
) -> MergePlan:
    """Apply the changes of git and its hooks to the result too, so that the checkout matches the commits."""
    checkout = plan.target
    assert isinstance(checkout, DiskTree)
    edits = [edit for edit in edits if edit.path in plan.result.files or not checkout.is_hidden(edit.path)]
    current = merger.store(plan.result, [edit.path for edit in edits], [])
    merged = {edit.path: merger.merge(edit.path, edit.planned, current[edit.path], edit.committed) for edit in edits}
    if clashing := [path for path, version in merged.items() if not version.is_clean]:
        raise Conflict(
            f"cannot commit: git or a hook changed {name_some(clashing)}, where the target has uncommitted work",
            "commit or stash that work first; nothing was changed",
        )
    result = DraftTree(plan.result)
    if oversized := _put_stored(repository, result, {path: version.entry for path, version in merged.items()}, tip):
        raise TooLarge(f"cannot commit: a git hook wrote {name_some(oversized)}, which is too large to merge")
    return plan._replace(result=result, changes=compare_files(checkout.files, result.files))


def _export_commit(repository: ScratchRepository, plan: MergePlan, tip: str, folder: Path) -> list[str]:
    """Check out a commit in `folder`, with the submodules that are on this machine. Return the paths left out."""
    files = {change.path: change.new for change in repository.list_changes(None, tip) if change.new}
    sparse = list_sparse_files(plan.target) - plan.result.files.keys()
    repository.export_files(tip, files.keys() - sparse, folder)
    worktrees = [tree.git for tree in (plan.target, plan.trees.tree) if isinstance(tree, DiskTree) and tree.git]
    left_out = []
    for path, entry in files.items():
        if entry.mode != SUBMODULE or path in sparse:
            continue
        clones = (git.open_submodule(path) for git in worktrees)
        clone = next((one for one in clones if one and one.find_commit(entry.blob)), None)
        if clone is None:
            left_out.append(path)
            continue
        with closing(clone):
            inner = Tree("", path, "commit", clone.read_blob)
            inner.replace_files({f"{path}/{name}": one for name, one in clone.list_commit(entry.blob).items()})
            left_out += export_files(folder, inner.files, inner.read)
    return left_out


def _stage_large_files(
    workspace: Workspace, repository: ScratchRepository, plan: MergePlan, changes: list[PathChange], tip: str
) -> list[LargeFile]:
    """Check out large files in the scratch folder. Raises Conflict if they would replace uncommitted work."""
    checkout = plan.target
    assert isinstance(checkout, DiskTree)
    changes = [one for one in changes if one.path in checkout.files or not checkout.is_hidden(one.path)]
    if not changes:
        return []
    root = checkout.root
    check_destinations(workspace, root, changes)
    stamps = {change.path: read_stamp(root, change.path) for change in changes}
    # This comes after the stamps, so that no edit goes unnoticed by both.
    entangled = {
        path
        for path in stamps.keys() & checkout.files.keys()
        if targets.read_file(root, path, checkout.algorithm)[0] != checkout.files[path]
    }
    entangled |= select_uncommitted(workspace, checkout, stamps)
    folder = repository.folder / "large"
    repository.export_files(tip, (change.path for change in changes if change.new), folder)
    files = []
    for change in changes:
        path = change.path
        if change.new:
            sync_file(folder / path)
        is_blocked = change.old is None and targets.find_obstacle(root, path, ())
        if is_blocked and not have_same_content(root / path, folder / path):
            entangled.add(path)
        files.append(LargeFile(path, str(folder / path) if change.new else None, stamps[path]))
    if entangled:
        raise make_entangled_error(sorted(entangled), "uncommitted")
    return files


def _plan_index(merger: VersionMerger, repository: ScratchRepository, old: str | None, new: str) -> list[PathChange]:
    """Return the changes to git's index that keep the user's staged work on top of the new commits."""
    index = read_index(repository.origin)
    changes = []
    entangled = []
    for change in repository.list_changes(old, new):
        staged = index[change.path][1] if change.path in index else None
        merged = merger.merge(change.path, change.old, staged, change.new)
        entangled += [] if merged.is_clean else [change.path]
        changes.append(PathChange(change.path, staged, merged.entry))
    remaining = (index.keys() - {one.path for one in changes}) | {one.path for one in changes if one.new}
    # Git would silently drop a staged file that is in the way of a new folder, and the reverse.
    entangled += sorted(remaining.intersection(folder for path in remaining for folder in paths.ancestors(path)))
    if entangled:
        raise make_entangled_error(entangled, "staged")
    return changes


def _put_stored(repository: ScratchRepository, tree: DraftTree, entries: Entries, commit: str | None) -> list[str]:
    """Put stored versions into a tree as git would check them out. Return the files that are too large."""
    present = {path: entry for path, entry in entries.items() if entry}
    for path in entries.keys() - present.keys():
        tree.remove_file(path)
    contents = repository.load_files(present, commit)
    for path, content in contents.items():
        if content is not None:
            entry = FileEntry(hash_blob(content, repository.algorithm), present[path].mode)
            tree.put_file(path, entry, partial(bytes, content))
    return [path for path, content in contents.items() if content is None]
