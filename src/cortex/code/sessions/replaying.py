"""Creating the commits of an update. Git merges their trees, and Cortex merges the files in which git stops.

No worktree or branch changes, and no hook or filter runs.
"""

import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager

from cortex.base.system.invocation import ENVIRON
from cortex.code.context import JobContext
from cortex.code.merge.auto_resolved import describe_edits
from cortex.code.merge.resolution import list_auto_resolved
from cortex.code.merge.results import AutoResolution
from cortex.code.merge.versions import Three
from cortex.code.merge.worktree.file_merger import FileMerger
from cortex.code.merge.worktree.merge_orders import MergeOrder
from cortex.code.sessions.commits.hooks import select_environment
from cortex.code.sessions.commits.picking import CherryPicker, open_picker
from cortex.code.sessions.copied_work import CleanVersion
from cortex.code.trees.model import name_some
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import Conflict, TooLarge, Unavailable
from cortex.git import paths
from cortex.git.model import EXECUTABLE, REGULAR, FileEntry
from cortex.git.program import Git, make_config_arguments

_OPTIONS = make_config_arguments(
    {
        "core.hooksPath": os.devnull,
        "core.fsync": "loose-object",
        "i18n.commitEncoding": "UTF-8",
        "i18n.logOutputEncoding": "UTF-8",
    }
)
_FIELDS = {"AUTHOR_NAME": "%an", "AUTHOR_EMAIL": "%ae", "AUTHOR_DATE": "@%ad", "NAME": "%cn", "EMAIL": "%ce"}

type _Version = tuple[str, FileEntry | None]


class CommitWriter:
    """Creates commits as the user of the worktree `git`. Its methods raise Conflict if files do not merge."""

    def __init__(self, ctx: JobContext, workspace: Workspace, git: Git) -> None:
        self._ctx = ctx
        self._workspace = workspace
        self._git = git
        self.auto_resolved: list[AutoResolution] = []
        self._may_run_programs = bool(ctx.caller.folder or ctx.caller.may_register)
        self._config = git.read_config()
        self._signs = git.run("config", "--type=bool", "commit.gpgSign").strip() == "true"

    def rebase(self, commits: Sequence[tuple[str, str]], onto: str, cleaned: Mapping[_Version, CleanVersion]) -> str:
        """Copy commits, each given with its parent, onto another. Drop those whose changes it already has.

        The versions in `cleaned` are replaced in every commit.
        """
        if not commits:
            return onto
        replaced = {
            version: FileEntry(self._store(content), entry.mode) if entry and content is not None else entry
            for version, (entry, content) in cleaned.items()
        }
        with self._open_mergers() as (picker, files):
            trees = picker.find_trees([onto, *(name for pair in commits for name in pair)])
            current = trees[onto]
            for commit, parent in commits:
                old, new = (self._replace_versions(picker, trees[one], replaced) for one in (parent, commit))
                tree = self._merge_trees(picker, files, Three(old, current, new))
                if tree != current or trees[commit] == trees[parent]:
                    variables, message = self._read_commit(commit)
                    onto = self._commit(tree, [onto], variables, message)
                current = tree
        return onto

    def merge(self, commits: Three[str], message: str) -> str:
        """Create a commit that merges `ours` into `theirs`."""
        with self._open_mergers() as (picker, files):
            trees = picker.find_trees(commits)
            tree = self._merge_trees(picker, files, commits.map(trees.__getitem__), is_merge=True)
        user = {name: value for name, value in self._read_commit(commits.theirs)[0].items() if "COMMITTER" in name}
        user |= {name.replace("COMMITTER", "AUTHOR"): value for name, value in user.items()}
        return self._commit(tree, [commits.theirs, commits.ours], user, f"{message}\n")

    @contextmanager
    def _open_mergers(self) -> Iterator[tuple[CherryPicker, FileMerger]]:
        with (
            open_picker(self._git, self._workspace.trees.algorithm, runs_drivers=self._may_run_programs) as picker,
            closing(FileMerger(self._workspace, self._ctx.check_cancelled)) as files,
        ):
            yield picker, files

    def _read_commit(self, commit: str) -> tuple[dict[str, str], str]:
        """Return the variables and message for a copy of a commit. If git has no user, its committer stays."""
        layout = "".join(f"%x00{field}" for field in (*_FIELDS.values(), "%B", ""))
        listing = self._git.run(*_OPTIONS, "rev-list", "--max-count=1", "--date=raw", f"--format={layout}", commit)
        _, *values, message, _ = listing.split("\0")
        variables = {f"GIT_{name}": value for name, value in zip(_FIELDS, values, strict=True)}
        for field in ("name", "email"):
            configured = self._config.get(f"committer.{field}") or self._config.get(f"user.{field}")
            earlier = variables.pop(f"GIT_{field.upper()}")
            variables[f"GIT_COMMITTER_{field.upper()}"] = configured or earlier
        return variables, message

    def _commit(self, tree: str, parents: list[str], variables: dict[str, str], message: str) -> str:
        if self._signs and not self._may_run_programs:
            raise Conflict("its commits must be signed, and only an admin may run the signing program over the network")
        signing = "--gpg-sign" if self._signs else "--no-gpg-sign"
        arguments = ["commit-tree", signing, *(word for parent in parents for word in ("-p", parent)), tree]
        # The signing program finds its keys through the caller's environment.
        environ = select_environment(self._ctx.caller.environ or ENVIRON) if self._signs else {}
        try:
            return self._git.run(*_OPTIONS, *arguments, stdin=os.fsencode(message), writing=environ | variables).strip()
        except Unavailable as error:
            if not self._signs:
                raise
            hint = "nothing was changed; unlock your signing key, so that git can sign without a terminal"
            raise Unavailable(f"cannot sign a commit: {error.message}", hint) from None

    def _store(self, content: bytes) -> str:
        command = ("hash-object", "-w", "--no-filters", "--stdin")
        return self._git.run(*_OPTIONS, *command, stdin=content, writing={}).strip()

    def _replace_versions(self, picker: CherryPicker, tree: str, replaced: Mapping[_Version, FileEntry | None]) -> str:
        files = self._git.list_commit(tree) if replaced else {}
        return picker.edit_tree(tree, {path: new for (path, old), new in replaced.items() if files.get(path) == old})

    def _merge_trees(
        self, picker: CherryPicker, files: FileMerger, trees: Three[str], *, is_merge: bool = False
    ) -> str:
        """Merge three trees. Unlike `git rebase`, `git merge` shows the session to merge drivers as our side."""
        self._ctx.check_cancelled()
        pick = picker.pick(_swap_sides(trees) if is_merge else trees)
        resolved = {
            path: self._resolve_conflict(files, path, _swap_sides(versions) if is_merge else versions)
            for path, versions in pick.conflicts.items()
        }
        if conflicts := sorted(path for path, entry in resolved.items() if entry is None):
            raise make_commit_conflict(conflicts)
        return picker.edit_tree(pick.tree, resolved)

    def _resolve_conflict(self, files: FileMerger, path: str, versions: Three[FileEntry | None]) -> FileEntry | None:
        """Merge a file in which git stopped. Return None if Cortex cannot merge it either."""
        modes = versions.map(lambda entry: entry.mode if entry else 0)
        mode = modes.merge_trivially()
        if not (mode and {modes.ours, modes.theirs} <= {REGULAR, EXECUTABLE}) or paths.printable(path) != path:
            return None
        try:
            base, ours, theirs = (self._workspace.trees.read_blob(entry.blob) if entry else b"" for entry in versions)
        except TooLarge:
            return None
        if base is None or ours is None or theirs is None or files.is_declared_binary(path):
            return None
        merge = files.merge(MergeOrder(path, base, ours, theirs))
        if merge is None or merge.content is None:
            return None
        self.auto_resolved += list_auto_resolved(merge, path) or [describe_edits(path, ours, merge.content)]
        return FileEntry(self._store(merge.content), mode)


def _swap_sides[T](versions: Three[T]) -> Three[T]:
    return Three(versions.base, versions.theirs, versions.ours)


def make_commit_conflict(conflicted: list[str]) -> Conflict:
    return Conflict(f"its commits conflict with the target's in {name_some(list(map(paths.printable, conflicted)))}")
