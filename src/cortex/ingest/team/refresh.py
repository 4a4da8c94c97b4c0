"""Following a clone: its remote's default branch is read again whenever it moves."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import closing
from pathlib import Path
from typing import Any, TypeVar

from msgspec import structs

from cortex.code.trees.git import Git
from cortex.errors import Conflict, RevisionConflict, Unavailable
from cortex.importers.following import checkouts
from cortex.importers.following.sources import FollowedSource, SourceState
from cortex.ingest.team import clone, origins
from cortex.ingest.team.clone import ReviewedBranch, TeamRemote
from cortex.ingest.team.files import TEAM_FILES_MAX
from cortex.ingest.team.model import TEAM_REPOSITORIES_MAX, ReadTeamMemory, TeamMemory, TeamUpdate, UpdateTeamMemory
from cortex.memory.team import TEAM_FOLDER, compute_sum, normalize_text
from cortex.ops.operation import Request

T = TypeVar("T")
Call = Callable[[Request[Any]], Awaitable[Any]]
Watch = Callable[[Path], object]

_ATTEMPTS_MAX = 3
_BEHIND = "the facts were already updated from a newer clone, or one that claims to be; run `git fetch`"


async def update_from_clone(
    call: Call, source: FollowedSource, state: SourceState, watch: Watch = lambda _path: None
) -> TeamUpdate:
    """Update the facts of a followed clone. `watch` gets each path whose change calls for another update."""
    for _ in range(_ATTEMPTS_MAX - 1):
        try:
            return await _update_once(call, source, state, watch)
        except Conflict as error:
            if not (isinstance(error, RevisionConflict) or error.reason == "unsaved_response"):
                raise
    return await _update_once(call, source, state, watch)


def read_agreed_remote(source: FollowedSource) -> TeamRemote:
    return TeamRemote(str(source.options.get("name")), str(source.options.get("repository")))


async def _update_once(call: Call, source: FollowedSource, state: SourceState, watch: Watch) -> TeamUpdate:
    with closing(clone.open_git(Path(source.path))) as git:
        common = git.folders.common
        for name in ("config", "packed-refs", "shallow", "reftable/tables.list"):
            watch(common / name)
        remote = await _run_git(clone.find_agreed_remote, git, read_agreed_remote(source))
        # Git changes a reference by renaming a file, which changes its folder.
        watch(common / "refs/remotes" / remote.name)
        state.retired = await _run_git(checkouts.list_retired, common, remote.name, state.retired)
        if (branch := await _run_git(clone.find_default_branch, git, remote, state.retired)) is None:
            return TeamUpdate()
        watch(common / branch.reference)
        if clone.is_partial(git):  # it downloads trees and files after it has moved the branch
            watch(common / "objects/pack")
        memory: TeamMemory = await call(ReadTeamMemory(repository=remote.repository, project=source.project))
        tree = await _run_git(clone.read_tree, git, branch.commit)
        state.team_sums = [compute_sum(normalize_text(file.content)) for file in tree.files]
        request, problems = await _run_git(_build_request, git, remote, branch, tree, memory, source.project)
    if request is None:
        return TeamUpdate(problems=problems)
    update: TeamUpdate = await call(request)
    # Problems are stored, and a file's name repeats the start of its text.
    problems = {path: reason for path, reason in problems.items() if path not in update.forgotten}
    return structs.replace(update, problems=problems | update.problems)


async def _run_git(work: Callable[..., T], *arguments: object) -> T:
    try:
        return await asyncio.to_thread(work, *arguments)
    except Unavailable as error:  # the caller takes this kind for an unreachable memory, which it does not report
        raise Conflict(error.message, error.hint) from None


def _build_request(
    git: Git, remote: TeamRemote, branch: ReviewedBranch, tree: clone.TeamTree, memory: TeamMemory, project: str
) -> tuple[UpdateTeamMemory | None, dict[str, str]]:
    version = next((one for one in memory.versions if one.repository == remote.repository), None)
    if version is not None and not clone.is_up_to_date(git, branch, version):
        return None, {TEAM_FOLDER: _BEHIND}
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
        origins=origins.find_origins(git, branch.commit, seconds, tree.files) if memory.accepts_origins else {},
        project=project,
    )
    return request, tree.problems
