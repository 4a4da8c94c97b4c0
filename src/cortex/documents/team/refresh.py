"""Following a clone: its remote's default branch is read again whenever it moves."""

import asyncio
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import cache, partial
from pathlib import Path
from typing import Any, Literal

from msgspec import structs

from cortex.documents import git_origins
from cortex.documents.stored.team import TEAM_FOLDER, compute_sum, normalize_text
from cortex.documents.team import clone, files, ordering
from cortex.documents.team.clone import ReviewedBranch, TeamRemote
from cortex.documents.team.files import TEAM_FILES_MAX, TeamFile
from cortex.documents.team.model import (
    TEAM_RENAMES_MAX,
    TEAM_REPOSITORIES_MAX,
    ReadTeamMemory,
    TeamMemory,
    TeamUpdate,
    TeamVersion,
    TextOrigin,
    UpdateTeamMemory,
)
from cortex.documents.watchlist import checkouts
from cortex.documents.watchlist.sources import FollowedSource, SourceState
from cortex.errors import Conflict, CortexError, RevisionConflict, Unavailable
from cortex.git.program import Git
from cortex.ops.operation import Request

Call = Callable[[Request[Any]], Awaitable[Any]]
Watch = Callable[[Path], object]
# A memory that is not `shared` follows a rewritten branch by itself. `replace` accepts any commit.
UpdateMode = Literal["alone", "shared", "offline", "replace"]

_ATTEMPTS_MAX = 3
_BEHIND = "the facts were already updated from a newer clone, or one that claims to be; run `git fetch`"

# Texts that are older than this many changes of the team files have an unknown author.
TEAM_COMMITS_MAX = 20_000

_MICROS = 1_000_000
_OPTIONS = ("--raw", "--no-abbrev", "--no-color", "-z", "--encoding=UTF-8", f"--max-count={TEAM_COMMITS_MAX}")
# With `-c`, a merge lists only the files that differ from all its parents, such as resolved conflicts.
_CHANGE_OPTIONS = ("--topo-order", "--root", "-c", "--no-renames", "--format=%H %at %ct %aN")
_RENAME_OPTIONS = ("--no-merges", "--find-renames", "--diff-filter=R", "--format=%H")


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
        origins=find_origins(git, branch.commit, seconds, tree.files),
        project=project,
    )
    return request, tree.problems


# The commit that gave each team file its text, found with `git log`. The search goes by text, so that renaming a file
# or changing its properties leaves its date and author as they are.


@dataclass
class _Commit:
    """A commit, with the paths and blobs that it added and removed. An edit does both."""

    id: str
    author: str
    micros: int
    added: list[tuple[str, str]] = field(default_factory=list)
    removed: list[tuple[str, str]] = field(default_factory=list)


def find_origins(git: Git, tip: str, tip_seconds: int, team_files: Sequence[TeamFile]) -> dict[str, TextOrigin]:
    """Return the origin of each file's text, by path."""
    commits = _list_commits(git, tip)
    cut_off = git_origins.read_cut_off(git.folders.common)
    read_text = cache(partial(_read_text, git, _list_readable_blobs(git, tip, commits)))
    # The current paths whose origin is still unknown, by their path and text at this point of the history.
    waiting = {(file.path, file.content): [file.path] for file in team_files}
    origins: dict[str, TextOrigin] = {}
    for commit in commits:
        if not waiting:
            break
        former_paths = {read_text(blob): path for path, blob in commit.removed}
        for path, blob in commit.added:
            text = read_text(blob)
            paths = waiting.pop((path, text), [])
            if paths and text in former_paths:
                waiting.setdefault((former_paths[text], text), []).extend(paths)
            else:
                author = "" if commit.id in cut_off else commit.author
                origins |= dict.fromkeys(paths, TextOrigin(micros=commit.micros, author=author))
    unknown = TextOrigin(micros=min((commit.micros for commit in commits), default=tip_seconds * _MICROS))
    former_ids = _list_former_ids(commits, _list_edited_renames(git, tip, commits, read_text))
    return {
        file.path: structs.replace(origins.get(file.path, unknown), former_ids=former_ids.get(file.path, []))
        for file in team_files
    }


def _list_edited_renames(
    git: Git, tip: str, commits: Sequence[_Commit], read_text: Callable[[str], str]
) -> dict[tuple[str, str], str]:
    """Return the former blob of each path and blob that git reports as renamed."""
    if all(blob.strip("0") for commit in commits for _, blob in commit.added):  # no file was ever removed
        return {}
    entries = iter(_read_log(git, tip, _RENAME_OPTIONS))
    renames = {}
    for line in entries:
        if line.lstrip("\n").startswith(":"):
            before, after = line.split()[2:4]
            next(entries)
            path = next(entries)
            # Git also pairs unrelated files that have the same front matter.
            words = set(read_text(before).split())
            if words and 2 * len(words.intersection(read_text(after).split())) >= len(words):
                renames[path, after] = before
    return renames


def _list_former_ids(commits: Sequence[_Commit], renames: dict[tuple[str, str], str]) -> dict[str, list[str]]:
    """Follow renames. A file without an `id` of its own gets another with each path."""
    former: dict[str, list[str]] = {}
    for commit in reversed(commits):
        deleted = {path for path, blob in commit.added if not blob.strip("0")}
        old_paths = {blob: path for path, blob in commit.removed if path in deleted and blob.strip("0")}
        for path, blob in commit.added:
            if old := old_paths.pop(renames.get((path, blob), blob), None) or old_paths.pop(blob, None):
                former[path] = [files.derive_file_id(old), *former.pop(old, [])][:TEAM_RENAMES_MAX]
    return former


def _read_log(git: Git, tip: str, options: Sequence[str]) -> list[str]:
    try:
        return git.run(*clone.LOG, *_OPTIONS, *options, tip, "--", TEAM_FOLDER).split("\0")
    except Unavailable:
        if clone.is_partial(git):  # it may lack the trees or files of earlier commits
            return []
        raise


def _list_commits(git: Git, tip: str) -> list[_Commit]:
    """List the commits that changed team files, children before their parents."""
    entries = iter(_read_log(git, tip, _CHANGE_OPTIONS))
    commits: list[_Commit] = []
    now = int(time.time())
    for entry in entries:
        line = entry.lstrip("\n")
        if line.startswith(":"):
            path = next(entries)
            *before, after = line.split()[line.count(":") + 1 : -1]
            commits[-1].added.append((path, after))
            commits[-1].removed += [(path, blob) for blob in before]
        elif line:
            commit_id, written, committed, author = line.split(" ", 3)
            latest = commits[-1].micros // _MICROS if commits else now
            seconds = git_origins.choose_seconds(int(written or 0), min(int(committed or 0), latest))
            commits.append(_Commit(commit_id, git_origins.format_author(author), seconds * _MICROS))
    _separate_ties(commits)
    return commits


def _separate_ties(commits: Sequence[_Commit]) -> None:
    """Order the commits of one second as the history does."""
    counts: Counter[int] = Counter()
    for commit in reversed(commits):
        counts[commit.micros] += 1
        commit.micros += counts[commit.micros] - 1


def _list_readable_blobs(git: Git, tip: str, commits: Sequence[_Commit]) -> set[str]:
    blobs = {blob for commit in commits for _, blob in (*commit.added, *commit.removed) if blob.strip("0")}
    if blobs and clone.is_partial(git):  # asking for a missing blob would make git try to fetch it
        listing = git.run("rev-list", "--objects", "--missing=allow-any", tip, "--", TEAM_FOLDER)
        blobs &= {line.partition(" ")[0] for line in listing.split("\n")}
    ordered = list(blobs)
    sizes = git.read_sizes(ordered) if ordered else []
    return {blob for blob, size in zip(ordered, sizes, strict=True) if size and size <= files.TEAM_FILE_BYTES_MAX}


def _read_text(git: Git, readable: set[str], blob: str) -> str:
    """Return the text of an earlier file, or "" if it has none."""
    if blob in readable:
        with suppress(CortexError):
            file, _ = files.parse_file("earlier.md", git.read_blob(blob) or b"")
            return file.content if file else ""
    return ""
