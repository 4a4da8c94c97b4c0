"""The published commit that a source feeds a shared memory from, and whether it may replace the memory's text."""

import os
import shlex
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from cortex.base import ids
from cortex.base.plurals import format_count
from cortex.documents.following import moves, project_record, shared_versions
from cortex.documents.following.project_record import LEFT_OUT, find_start
from cortex.documents.following.source_run import SourceRun, build_naming
from cortex.documents.formats import discovery, note_paths
from cortex.documents.formats.items import sanitize_label
from cortex.documents.formats.sources import folders
from cortex.documents.team import clone, ordering
from cortex.documents.team.clone import TeamRemote
from cortex.documents.team.model import ReadTeamMemory, TeamVersion, UpdateTeamMemory
from cortex.documents.team.ordering import ImportHold
from cortex.documents.team.refresh import run_git_work, watch_branch
from cortex.documents.watchlist import checkouts
from cortex.documents.watchlist.sources import FollowedFile, FollowedSource, SourceState
from cortex.errors import Invalid, NotFound, RevisionConflict, Unavailable
from cortex.git.program import Git
from cortex.settings.document_naming import escape_name, get_project_prefix, list_places

_CLAIMS_MAX = 3
_REFRESH = "cortex import --refresh --replace"


class Publication:
    """One run's commit. While there is a `hold`, the run changes only private facts."""

    def __init__(self, run: SourceRun, git: Git) -> None:
        self._run = run
        self._git = git
        self._name = name_version(run.source, git.root)
        self._version: TeamVersion | None = None
        self._reference = ""
        self.commit = ""
        self.hold: ImportHold | None = None
        # False if `commit` is only the checkout's, which then serves to tell tracked files from private ones.
        self.has_branch = False
        # True if the clone was made from a checkout, and its user did not ask to follow anything.
        self.is_scratch = False
        # The field `published` of the run's requests. It is None until `begin`.
        self.fence: dict[str, str] | None = None

    @property
    def recorded(self) -> str | None:
        """The commit that the memory has recorded."""
        return self._version.commit if self._version else None

    async def open(self, *, may_publish: bool) -> None:
        await self.compare()
        if not (may_publish or self.hold):
            self.hold = ImportHold(ordering.NOT_A_PUBLISHER, is_expected=not self._run.is_requested)
            self._run.state.hold = self.hold.reason
        if not self.hold:
            await self.carry_exclusions()
            await self.begin(await shared_versions.read_documents(self._run.access.call, self._run.source.project))

    async def compare(self) -> None:
        """Choose the commit, and find out whether it may replace the memory's text. This changes nothing."""
        await run_git_work(self._choose_commit)
        if self.has_branch:
            await self._compare()
        if not self._run.is_synced:
            self.hold = self.hold or ordering.OFFLINE
        self._run.state.hold = self.hold.reason if self.hold else ""

    async def carry_exclusions(self) -> None:
        """Leave out the places to which a commit has moved those that the project leaves out."""
        if self.recorded and self.recorded != self.commit[:40] and not self._run.is_preview:
            await project_record.declare_origins(self._run, await run_git_work(self._trace_exclusions, self.recorded))

    def _trace_exclusions(self, recorded: str) -> list[str]:
        run = self._run
        prefix = project_record.find_prefix(run.source, self._git.root)
        changed = {place for name in self.list_changed(recorded) for place in list_places(name)}
        places = [place for place in changed if find_start(run.state, LEFT_OUT.format(name=prefix + place))]
        moved = moves.list_new_places(self._git.root, self.commit, places) if places else []
        return [LEFT_OUT.format(name=prefix + place) for place in moved]

    async def begin(self, stored: Iterable[str]) -> None:
        """Prepare to write. `stored` has the names of the memory's documents."""
        run = self._run
        self.fence = {self._name: self.commit[:40]}
        await run_git_work(self._adopt_deleted, [name for name in stored if not run.is_stopped(name)])
        # After a change and its revert the files are the same, but a clone between the two must not import its own.
        if run.replaces or await run_git_work(self._has_new_commits):
            await self.claim()

    async def claim(self) -> bool:
        """Record the commit before the first write, which stops the imports of older clones. Return False if held."""
        run = self._run
        commit = self.commit[:40]
        for _ in range(_CLAIMS_MAX):
            recorded = self.recorded
            if self.hold or run.is_preview or recorded == commit:
                return self.hold is None
            seconds = await run_git_work(clone.read_seconds, self._git, self.commit)
            request = UpdateTeamMemory(
                repository=self._name,
                commit=commit,
                seconds=seconds,
                files=[],
                if_commit=recorded,
                project=run.source.project,
            )
            with suppress(RevisionConflict):  # another clone was faster
                await run.access.call(request)
            await self._compare()
        raise Unavailable("other clones keep importing these files", "try again")

    async def is_overtaken(self) -> bool:
        """Check whether another clone recorded its commit during the run."""
        return self.hold is None and await self._read_version() != self._version

    def describe_override(self) -> str:
        source = self._run.source
        if source.kind == "project":
            return _REFRESH
        words = ["--discover", "--yes"]
        if source.kind != "rules":
            words = [escape_name(source.path), "--follow", "--project", source.project]
        return shlex.join(["cortex", "import", *words, "--replace"])

    def mark_differing(self, files: Mapping[str, str], commit: str | None = None) -> list[str]:
        """Mark the documents whose files differ in `commit`, by default the recorded one. `files` has their paths."""
        state = self._run.state
        commit = commit or self.recorded
        if not (files and commit and self.has_branch) or (self.hold and self.hold.is_behind):
            return []
        if self.hold and not self.hold.is_expected and self.hold.reason not in state.notes:
            state.notes.append(self.hold.reason)
        if self._git.find_commit(commit):
            changed = {escape_name(str(self._git.root / name)) for name in self.list_changed(commit)}
            names = [name for name, path in files.items() if path in changed]
        else:
            names = list(files) if self.hold else []
        state.outdated += names
        return names

    def list_changed(self, commit: str) -> list[str]:
        """List the files that differ in another commit, or none if the clone lacks it."""
        if not self._git.find_commit(commit):
            return []
        return self._git.run("diff-tree", "-r", "-z", "--name-only", commit, self.commit).split("\0")[:-1]

    def list_drafts(self) -> list[Path]:
        """List the source's files that were changed here since the checkout left the published history."""
        git = self._git
        # Discovery keeps untracked files private, so nobody expects them to be shared.
        names = {name for name, is_tracked in git.list_dirty() if is_tracked or self._run.source.kind != "rules"}
        with suppress(Unavailable):  # there is no commit yet, or a shallow clone lacks the common one
            base = git.find_merge_base("HEAD", self.commit) or self.commit
            names.update(git.run("diff-tree", "-r", "-z", "--name-only", base, "HEAD").split("\0"))
        return self._select_own(names)

    def _choose_commit(self) -> None:
        run = self._run
        git = self._git
        run.stamps.add_file(git.folders.common / "config")
        try:
            remote = choose_remote(git, run.source, SourceState() if run.replaces else run.state)
            if remote is None:
                raise NotFound(
                    f"no remote points to {run.state.remote or run.source.clone_project} any more",
                    f"add one, or run `{self.describe_override()}` to share this clone's files instead",
                )
            if run.source.kind == "project" and checkouts.is_working_copy(git.folders.common, remote.name):
                self.is_scratch = True
                raise Invalid(f"the remote {remote.name!r} is not a bare repository", "clone the team's repository")
            run.state.remote = remote.repository
            branch = watch_branch(git, remote, run.state, run.stamps.add_file)
        except (NotFound, Invalid) as error:
            self.hold = ImportHold(f"{error.message}: {error.hint}")
            branch = None
        if branch is not None:
            self.has_branch = True
            self.commit = branch.commit
            self._reference = branch.reference
            return
        self.hold = self.hold or ImportHold("only pushed files are shared: run `git push`, or `git fetch`")
        self.commit = git.find_commit("HEAD") or git.run("hash-object", "-t", "tree", os.devnull).strip()

    async def _read_version(self) -> TeamVersion | None:
        memory = await self._run.access.call(ReadTeamMemory(repository=self._name, project=self._run.source.project))
        return next((version for version in memory.versions if version.repository == self._name), None)

    async def _compare(self) -> None:
        state = self._run.state
        self._version = await self._read_version()
        state.unshared_range = f"{self.recorded}...{self._reference}" if self.recorded else ""
        if self._run.replaces:
            state.version = None
        elif self._version is not None:
            # Once the project follows the documents, one command repairs all of a clone's sources.
            override = _REFRESH if state.entries and self._run.access.settings.url else self.describe_override()
            self.hold = await run_git_work(ordering.find_hold, self._git, self.commit, self._version, state, override)

    def _has_new_commits(self) -> bool:
        """Check whether a commit since the recorded one touches the source. Others need not hold older clones back."""
        if self._version is None:
            return True
        if self.commit.startswith(self._version.commit):
            return False
        options = ("-m", "--first-parent", "--no-renames", "--name-only", "--format=", "-z")
        try:
            listing = self._git.run(*clone.LOG, *options, f"{self._version.commit}..{self.commit}", "--")
        except Unavailable:  # a shallow or partial clone lacks them
            return True
        return bool(self._select_own({name.strip("\n") for name in listing.split("\0")}))

    def _select_own(self, names: Iterable[str]) -> list[Path]:
        root = self._git.root
        known = {file.path for file in self._run.state.files.values()}
        paths = (root / name for name in sorted(names) if name)
        return [path for path in paths if escape_name(str(path)) in known or covers(self._run.source, root, path)]

    def _adopt_deleted(self, stored: Sequence[str]) -> None:
        """Take over the documents whose files were deleted before this clone read them, so that the run ends them."""
        run = self._run
        git = self._git
        unknown = locate_documents(run.source, git.root, (name for name in stored if name not in run.state.files))
        present = set(git.run("ls-tree", "-r", "-z", "--name-only", self.commit).split("\0")) if unknown else set()
        for name, path in unknown.items():
            within = path.relative_to(git.root).as_posix()
            history = ("--literal-pathspecs", "rev-list", "-1", self.commit, "--", within)
            if within not in present and (run.replaces or git.run(*history)):
                run.state.files[name] = FollowedFile(path=str(path), is_private=False)


def name_version(source: FollowedSource, root: Path) -> str:
    """Name the record of the last commit. All clones that give their documents the same names share it."""
    return f"documents:{ids.uuid8(get_project_prefix(root, build_naming(source, shared=False)))}"


def choose_remote(git: Git, source: FollowedSource, state: SourceState) -> TeamRemote | None:
    """Return the project's own remote, or else the one that was followed. A push to a fork publishes nothing."""
    remotes = sorted(clone.list_remotes(git), key=lambda remote: remote.name != "origin")
    agreed = state.remote or source.clone_project.lower()
    for repository in (source.project.lower(), agreed):
        if chosen := next((remote for remote in remotes if remote.repository == repository), None):
            return chosen
    if state.remote or "/" in agreed or not remotes:
        return None
    return remotes[0] if remotes[0].name == "origin" else clone.choose_remote(git)


def covers(source: FollowedSource, root: Path, path: Path) -> bool:
    """Check whether a source would import a file at this path."""
    if not path.is_relative_to(source.path) or ".." in path.parts:
        return False
    within = path.relative_to(root).as_posix()
    if source.kind == "rules":
        return discovery.classify_path(within) is not None or (source.finds_notes and note_paths.may_be_note(within))
    if source.kind == "project":
        return folders.is_markdown(path.name)
    return source.kind == "file" or folders.may_hold_notes(within)


def locate_documents(source: FollowedSource, root: Path, names: Iterable[str]) -> dict[str, Path]:
    """Return the paths of those documents that a source covers."""
    prefix = get_project_prefix(root, build_naming(source, shared=False))
    own = (name for name in names if name.startswith(prefix) and name not in source.excluded)
    within = {name: name.removeprefix(prefix) for name in own}
    paths = {name: root / rest for name, rest in within.items() if ":" not in rest and not rest.startswith("~/")}
    return {name: path for name, path in paths.items() if covers(source, root, path)}


def describe_drafts(names: Sequence[str]) -> str:
    more = f" and {format_count(len(names) - 1, 'other file')}" if len(names) > 1 else ""
    return (
        f"your changes to {sanitize_label(names[0])}{more} are not shared until they are pushed to the default branch"
    )
