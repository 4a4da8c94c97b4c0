"""Following a clone: its remote's default branch is read again whenever it moves."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import closing
from pathlib import Path
from typing import Any, Literal

from msgspec import structs

from cortex.documents.stored.team import TEAM_FOLDER, compute_sum, normalize_text
from cortex.documents.team import clone, ordering, origins
from cortex.documents.team.clone import ReviewedBranch, TeamRemote
from cortex.documents.team.files import TEAM_FILES_MAX
from cortex.documents.team.model import (
    TEAM_REPOSITORIES_MAX,
    ReadTeamMemory,
    TeamMemory,
    TeamUpdate,
    TeamVersion,
    UpdateTeamMemory,
)
from cortex.documents.watchlist import checkouts
from cortex.documents.watchlist.sources import FollowedSource, SourceState
from cortex.errors import Conflict, RevisionConflict, Unavailable
from cortex.git.program import Git
from cortex.ops.operation import Request

Call = Callable[[Request[Any]], Awaitable[Any]]
Watch = Callable[[Path], object]
# A memory that is not `shared` follows a rewritten branch by itself. `replace` accepts any commit.
UpdateMode = Literal["alone", "shared", "offline", "replace"]

_ATTEMPTS_MAX = 3
_BEHIND = "the facts were already updated from a newer clone, or one that claims to be; run `git fetch`"


async def update_from_clone(
    call: Call, source: FollowedSource, state: SourceState, mode: UpdateMode, watch: Watch = lambda _path: None
) -> TeamUpdate:
    """Update the facts of a followed clone. `watch` gets each path whose change calls for another update."""
    for _ in range(_ATTEMPTS_MAX - 1):
        try:
            return await _update_once(call, source, state, mode, watch)
        except Conflict as error:
            if not (isinstance(error, RevisionConflict) or error.reason == "unsaved_response"):
                raise
    return await _update_once(call, source, state, mode, watch)


def read_agreed_remote(source: FollowedSource) -> TeamRemote:
    return TeamRemote(str(source.options.get("name")), str(source.options.get("repository")))


async def _update_once(
    call: Call, source: FollowedSource, state: SourceState, mode: UpdateMode, watch: Watch
) -> TeamUpdate:
    with closing(clone.open_git(Path(source.path))) as git:
        watch(git.folders.common / "config")
        remote = await run_git_work(clone.find_agreed_remote, git, read_agreed_remote(source))
        if (branch := await run_git_work(watch_branch, git, remote, state, watch)) is None:
            return TeamUpdate()
        memory: TeamMemory = await call(ReadTeamMemory(repository=remote.repository, project=source.project))
        tree = await run_git_work(clone.read_tree, git, branch.commit)
        state.team_sums = [compute_sum(normalize_text(file.content)) for file in tree.files]
        version = next((one for one in memory.versions if one.repository == remote.repository), None)
        if reason := await run_git_work(_explain_hold, git, branch, version, state, mode):
            return TeamUpdate(problems={TEAM_FOLDER: reason})
        request, problems = await run_git_work(_build_request, git, remote, branch, tree, memory, source.project)
    if request is None:
        return TeamUpdate(problems=problems)
    if mode == "offline":
        return TeamUpdate(
            problems=problems if request.commit == request.if_commit else {TEAM_FOLDER: ordering.OFFLINE.reason}
        )
    update: TeamUpdate = await call(request)
    if request.commit != request.if_commit:
        state.version = version.number + 1 if version else 1, request.commit
    # Problems are stored, and a file's name repeats the start of its text.
    problems = {path: reason for path, reason in problems.items() if path not in update.forgotten}
    return structs.replace(update, problems=problems | update.problems)


def watch_branch(git: Git, remote: TeamRemote, state: SourceState, watch: Watch) -> ReviewedBranch | None:
    """Return the remote's default branch, and pass the paths that change with it to `watch`."""
    common = git.folders.common
    # Git changes a reference by renaming a file, which changes its folder.
    for name in ("packed-refs", "shallow", "reftable/tables.list", f"refs/remotes/{remote.name}"):
        watch(common / name)
    state.retired = checkouts.list_retired(common, remote.name, state.retired)
    if branch := clone.find_default_branch(git, remote, state.retired):
        watch(common / branch.reference)
    if clone.is_partial(git):  # it downloads trees and files after it has moved the branch
        watch(common / "objects/pack")
    return branch


async def run_git_work[T](work: Callable[..., T], *arguments: object) -> T:
    try:
        return await asyncio.to_thread(work, *arguments)
    except Unavailable as error:  # the caller takes this kind for an unreachable memory, which it does not report
        raise Conflict(error.message, error.hint) from None


def _explain_hold(
    git: Git, branch: ReviewedBranch, version: TeamVersion | None, state: SourceState, mode: UpdateMode
) -> str | None:
    if version is None or mode == "replace":
        return None
    if mode == "alone":
        return None if clone.is_up_to_date(git, branch, version) else _BEHIND
    hold = ordering.find_hold(git, branch.commit, version, state, "cortex share --follow --replace")
    return hold.reason if hold else None


def _build_request(
    git: Git, remote: TeamRemote, branch: ReviewedBranch, tree: clone.TeamTree, memory: TeamMemory, project: str
) -> tuple[UpdateTeamMemory | None, dict[str, str]]:
    version = next((one for one in memory.versions if one.repository == remote.repository), None)
    # A file may have been added and deleted again since the last update. An unreadable file may be the awaited one.
    absent = set() if tree.unread else set(memory.awaited) - {file.id for file in tree.files}
    deleted = absent and absent & clone.list_deleted_ids(git, branch.commit)
    if not (tree.files or deleted or memory.versions):
        return None, tree.problems
    commit, seconds = clone.find_last_change(git, branch.commit)
    # A repository that was moved or forked still has the commits that were read under its other name.
    former = [
        one for one in memory.versions if one is not version and clone.has_ancestor(git, branch.commit, one.commit)
    ]
    request = UpdateTeamMemory(
        repository=remote.repository,
        commit=commit,
        seconds=seconds,
        files=tree.files,
        if_commit=version.commit if version else None,
        unread=tree.unread,
        deleted=sorted(deleted)[:TEAM_FILES_MAX],
        former_names=[one.repository for one in former][:TEAM_REPOSITORIES_MAX],
        origins=origins.find_origins(git, branch.commit, seconds, tree.files),
        project=project,
    )
    return request, tree.problems
