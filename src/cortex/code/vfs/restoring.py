"""Restoring a file or folder to an earlier version or time."""

import hashlib
import os
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from cortex.base import times
from cortex.code.context import JobContext
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.model import name_some
from cortex.code.versions import coverage, rows
from cortex.code.versions.model import OMISSION_TEXTS, FileVersion
from cortex.code.versions.moments import parse_moment
from cortex.code.vfs import editing, jobs, reading, results
from cortex.code.vfs.opening import VersionedTree, open_versions, rebase_path
from cortex.code.workspaces import access
from cortex.code.writing.batch import FileWrite
from cortex.code.writing.files import write_new_folder
from cortex.errors import Conflict, Forbidden, Invalid, NotFound, TooLarge, Unavailable
from cortex.git.blobs import LFS_HEADER, hash_blob
from cortex.git.model import FileEntry
from cortex.git.paths import is_at_or_below
from cortex.git.program import Git

LISTED_VERSIONS_MAX = 20

_FILE_TIME_SLACK_SECONDS = 1

# Losses this close to a folder's last loss count as the same event, as with `git reset --hard; git clean -fd`.
SAME_ACT_SECONDS = 10

_CONFLICT_START = re.compile(rb"^<{7} (HEAD|ours|Updated upstream)\b", re.MULTILINE)

COMMITS_MAX = 200
BRANCHES_MAX = 50

# The reflog messages of commits that were made from the folder's own files.
_OWN_COMMIT = re.compile(r"commit|[^:]*\(continue\)")
_REFLOG_LINE = re.compile(r"^(\w+) \S*@\{(\d+)\} (.*)$", re.MULTILINE)
_RAW_CHANGE = re.compile(r":\d+ \d+ (\w+) (\w+) \w+")


def restore_files(ctx: JobContext, job: jobs.RestoreFiles) -> results.RestoredFiles:
    """Restore files atomically. In a folder, files that cannot be restored are skipped and reported."""
    with open_versions(ctx, job, job.path) as opened:
        is_listing = not (job.path or job.at or job.source or job.version or job.to or job.folder)
        source = opened.open_other(job.source)
        target = opened if is_listing else _choose_target(opened, job)
        path = (opened if Path(job.path or "").is_absolute() else source).locate(job.path or "/", historic=True)
        to = _locate_destination(target, job.to) if job.to else path
        editing.check_expected(target, to, job.expected_version)
        dry_run = job.dry_run or is_listing
        is_undo = not (is_listing or job.version or job.at or source.is_removed) and source is target
        lost = _find_losses(source, path) if is_undo else LostWork({}, {}, [])
        if is_undo:
            wanted = _choose_undo(source, path, job, lost.versions)
        else:
            wanted = {} if is_listing else _choose_versions(source, target, path, job)
        wanted = {rebase_path(name, path, to): version for name, version in sorted(wanted.items())}
        current = {} if job.folder else target.select(to)
        errors: dict[str, NotFound | TooLarge | Conflict] = {}
        writes = editing.collect_writes(_plan_writes(source, wanted, current, errors))
        writes = writes if job.folder else _skip_blocked(target, writes, errors)
        if to in errors and not dry_run:
            raise errors[to]
        folder = _check_folder(ctx, job.folder) if job.folder else None
        if folder and not dry_run:
            write_new_folder(opened.workspace, folder, writes)
        elif writes and not dry_run:
            editing.apply_writes(target, job, writes, "restore")
        skipped = {name: error.message for name, error in errors.items()}
        for name, version in lost.edited_since.items():
            if name != path:
                skipped[name] = f"{name} has new edits; the work that it lost is version {version.version}"
        notes, is_doubtful = _describe_gap(source, job, wanted) if is_undo or is_listing or job.at else ([], False)
        if lost.earlier:
            notes.append(f"Lost earlier, and not restored: {name_some(lost.earlier)}. Restore again to get them.")
        listed = jobs.ShowFileHistory(limit=LISTED_VERSIONS_MAX)
        return results.RestoredFiles(
            tree=target.info,
            files=[
                results.RestoredFile(
                    file.path, file.content is None, wanted[file.path].version, file.expected_version or None
                )
                for file in writes
            ],
            skipped=skipped,
            ok=dry_run or not (skipped or is_doubtful or (is_undo and not writes)),
            notes=notes,
            dry_run=dry_run,
            folder=str(folder) if folder else None,
            history=reading.collect_history(source, path, listed) if dry_run or not wanted else None,
        )


def _describe_gap(
    source: VersionedTree, job: jobs.RestoreFiles, wanted: dict[str, FileVersion]
) -> tuple[list[str], bool]:
    """Return a note if newer work may have gone unrecorded, and whether that makes the result doubtful."""
    if source.tree.root is None:
        return [], False
    since, until, hook_at, missed_at = coverage.read_gap(source.workspace.folder)
    seen_at = max((version.at for version in wanted.values()), default="")
    moment = parse_moment(job.at) if job.at else seen_at
    # File times are coarser than the clock that dates versions.
    is_missed = missed_at is not None and times.add_seconds(missed_at, seconds=_FILE_TIME_SLACK_SECONDS) >= seen_at
    if is_missed and not job.at and (until is None or (missed_at or "") < until):
        note = f"A hook did not finish before a shell command at {missed_at}, and nothing else was watching."
        return [f"{note} Files that this command destroyed may be missing or outdated."], True
    if until and moment and (since is None or moment >= until):
        return [], False
    if job.at and moment <= (since or ""):
        return [], False
    began = since or (source.row.created_at if source.row and not until else None)
    period = f"since {began}" + (f", until {until}" if until else "") if began else f"before {until}"
    note = f"No watcher was running {period}. Edits made and lost in that time were saved only if a hook or"
    note += " a Cortex command saw them." + (f" A hook last saved the files at {hook_at}." if hook_at else "")
    return [note], bool(since and not hook_at and seen_at <= since)


def _choose_target(opened: VersionedTree, job: jobs.RestoreFiles) -> VersionedTree:
    """Choose the tree to write to. Never use a removed worktree, or overwrite files in an unrequested tree."""
    if not opened.is_removed or job.folder or job.dry_run:
        return opened
    if job.to or job.source:
        with open_versions(opened.ctx, jobs.RestoreFiles(workspace=opened.workspace.record.id)) as own:
            return own
    raise Invalid(
        f"the worktree {opened.tree.name} was removed",
        "pass it as `source` to restore into your tree, or pass `to` for a new path there",
    )


def _locate_destination(target: VersionedTree, to: str) -> str:
    """Locate `to` in the tree. Refuse a path such as `/tmp/rescued`, which probably means a folder outside it."""
    destination = Path(to)
    root = target.tree.root
    if root and destination.is_absolute() and not destination.is_relative_to(root) and len(destination.parts) > 1:
        top = destination.parts[1]
        if os.path.lexists(destination.anchor + top) and not os.path.lexists(root / top):
            raise Invalid(f"{to} is outside the tree", "use a path inside the tree, or `cortex vfs restore --folder`")
    return target.locate(to)


def _choose_versions(
    source: VersionedTree, target: VersionedTree, path: str, job: jobs.RestoreFiles
) -> dict[str, FileVersion]:
    """Choose the version to restore for each path. A version without a blob deletes the file."""
    if job.version:
        return source.require(path, job.version)
    files = source.select(path, at=job.at)
    if source.is_removed and job.at is None:
        files |= _select_taken_by_removal(source, path) | _select_wiped(source, path)
    if not files and path:
        if job.at:
            return source.require(path, at=job.at)
        return _choose_undo(source, path, job, _select_last_losses(source, path))
    if job.to or job.folder or path in files:
        return files
    if source is not target and source.row and source.row.kind == "disk":
        return _select_own_work(source, target, files)
    added = set() if job.keep_new else target.select(path).keys() - files.keys()
    if source is not target:  # an ignored file written through Cortex has versions, but is not in any snapshot
        added &= target.tree.files.keys()
    return files | {name: FileVersion(name, 0) for name in added}


def _choose_undo(
    source: VersionedTree, path: str, job: jobs.RestoreFiles, lost: dict[str, FileVersion]
) -> dict[str, FileVersion]:
    """Choose the versions from before a file's last change, or before a folder's last losses."""
    present = source.select(path)
    if path in present:
        previous = lost.get(path) or _find_previous(source.list_history(path))
        return {path: previous} if previous else {}
    chosen = lost if lost or present else _select_last_deletions(source, path)
    if path and not (chosen or present or job.dry_run):
        elsewhere = reading.collect_history(source, path, jobs.ShowFileHistory(limit=1)).versions
        hint = f"pass {elsewhere[0].tree} as `source`" if elsewhere else "ignored files are left out"
        notes, _ = _describe_gap(source, job, {})
        raise NotFound(f"no version of {path} was recorded in {source.tree.name}", ". ".join([hint, *notes]))
    return chosen


def _plan_writes(
    source: VersionedTree,
    wanted: dict[str, FileVersion],
    current: dict[str, FileVersion],
    errors: dict[str, NotFound | TooLarge | Conflict],
) -> Iterator[FileWrite]:
    for path, version in wanted.items():
        source.ctx.check_cancelled()
        latest = current.get(path, FileVersion(path, 0))
        if latest.entry == version.entry:
            continue
        if latest.omitted in {"secret", "too_large"} or (
            latest.omitted == "budget" and not source.store.budget.megabytes
        ):
            reason = OMISSION_TEXTS[latest.omitted]
            errors[path] = Conflict(
                f"the current content of {path} cannot be saved: {reason}", "pass another path as `to`"
            )
            continue
        try:
            loaded, content = source.load(version) if version.blob else (version, None)
        except (NotFound, TooLarge) as error:
            errors[path] = error
        else:
            yield FileWrite(path, content, loaded.mode, latest.version, loaded.permissions)


def _skip_blocked(
    target: VersionedTree, writes: list[FileWrite], errors: dict[str, NotFound | TooLarge | Conflict]
) -> list[FileWrite]:
    """Skip the files that would overwrite another spelling of their name, or an ignored file's unsaved content."""
    tree = target.tree
    deleted = {file.path for file in writes if file.content is None}
    for path in (file.path for file in writes if file.content is not None and file.path not in tree.files):
        if (twin := tree.respell(path)) in tree.files and twin not in deleted:
            errors[path] = Conflict(f"{path} and {twin} would be one file on this disk", "pass another path as `to`")
        elif target.is_outdated(target.find_latest(path)):
            errors[path] = Conflict(f"{path} is ignored, so its content is not saved", "pass another path as `to`")
    return [file for file in writes if file.path not in errors]


def _check_folder(ctx: JobContext, name: str) -> Path:
    if not (ctx.caller.may_register and ctx.caller.folder):
        raise Forbidden("only a caller on this machine may write outside a tree", "pass `to` instead")
    folder = access.expand_folder(name, Path(ctx.caller.folder))
    if ".git" in folder.parts:
        raise Invalid(f"{folder} belongs to git", "Cortex never writes into .git")
    if os.path.lexists(folder) and next(os.walk(folder), None) != (str(folder), [], []):
        raise Conflict(f"{folder} is not an empty folder", "specify a new folder")
    return folder


class LostWork(NamedTuple):
    """The versions to restore, the lost versions whose file has new edits, and the paths that were lost earlier."""

    versions: dict[str, FileVersion]
    edited_since: dict[str, FileVersion]
    earlier: list[str]


class _Loss(NamedTuple):
    at: str
    version: FileVersion
    is_edited_since: bool


def _find_previous(history: list[FileVersion]) -> FileVersion | None:
    """Return the latest different content. Prefer a non-empty one, since rewriting a file truncates it first."""
    others = [each for each in history if each.blob and each.entry != history[0].entry]
    return min(others, key=lambda each: each.size == 0 and each.cause == "seen", default=None)


def _select_last_losses(source: VersionedTree, path: str) -> dict[str, FileVersion]:
    """Return the versions at or below a path from before they were last deleted or replaced by committed content."""
    return _find_losses(source, path).versions


def _find_losses(source: VersionedTree, path: str) -> LostWork:
    """Find the losses at or below a path since the last recorded work there, even if several commands caused them."""
    committed = _list_committed(source)
    checkouts = CheckoutHistory(source, committed, _list_base(source) if source.tree.head.commit else {})
    losses = []
    worked_at = []
    for latest in _list_latest(source, path):
        source.ctx.check_cancelled()
        history = source.list_history(latest.path)
        if loss := _find_loss(source, checkouts, history, committed):
            losses.append(loss)
            worked_at += [loss.version.at] if not checkouts.is_committed(loss.version) else []
    if not losses:
        return LostWork({}, {}, [])
    last = max(losses, key=lambda loss: (not loss.is_edited_since, loss.at)).at
    since = min(times.add_seconds(last, seconds=-SAME_ACT_SECONDS), max(worked_at, default=last))
    recent = [loss for loss in losses if loss.at >= since]
    return LostWork(
        {loss.version.path: loss.version for loss in recent if not loss.is_edited_since},
        {loss.version.path: loss.version for loss in recent if loss.is_edited_since},
        sorted(loss.version.path for loss in losses if loss.at < since and not loss.is_edited_since),
    )


def _find_loss(
    source: VersionedTree, checkouts: CheckoutHistory, history: list[FileVersion], committed: Mapping[str, FileEntry]
) -> _Loss | None:
    """Find the newest uncommitted version of a file that was followed by a deletion or by content from git."""
    latest = history[0]

    def is_work(version: FileVersion) -> bool:
        # A program that rewrites a file empties it first.
        is_transient = version.size == 0 and version.cause == "seen" and version.version > 1
        is_uncommitted = bool(version.blob) and not checkouts.is_committed(version)
        return is_uncommitted and not is_transient and not _has_conflict(source, version)

    for place, (after, version) in enumerate(pairwise(history), 1):
        if not is_work(after) and (not after.blob or after.size or checkouts.is_committed(after)) and is_work(version):
            later = history[:place]
            if any(each.entry == version.entry or checkouts.was_committed_after(each, version.at) for each in later):
                break
            if not any(map(is_work, later)):
                return _Loss(after.at, version, is_edited_since=False)
            if latest.blob and is_work(latest):
                return _Loss(after.at, version, is_edited_since=True)
    previous = None if latest.blob else _find_previous(history)
    if previous and (latest.path in committed or not checkouts.is_committed(previous)):
        is_intended = checkouts.was_committed_after(latest, previous.at)
        return (
            None if is_intended and latest.path not in committed else _Loss(latest.at, previous, is_edited_since=False)
        )
    return None


def _has_conflict(source: VersionedTree, version: FileVersion) -> bool:
    """Check whether git wrote conflict markers into a version, as `stash pop` and `checkout --merge` do."""
    content = None if version.omitted else source.tree.read_blob(version.blob or "")
    return bool(content and _CONFLICT_START.search(content))


def _select_last_deletions(source: VersionedTree, path: str) -> dict[str, FileVersion]:
    """Return the last versions of a deleted file or folder, even if the deletion was committed."""
    deleted = _list_latest(source, path)
    since = times.add_seconds(max(each.at for each in deleted), seconds=-SAME_ACT_SECONDS) if deleted else ""
    previous = (_find_previous(source.list_history(each.path)) for each in deleted if each.at >= since)
    return {each.path: each for each in previous if each}


def _select_wiped(source: VersionedTree, path: str) -> dict[str, FileVersion]:
    """Return the work that a removed worktree lost in its final cleanup. Clients clean one before removing it."""
    latest = _list_latest(source, "")
    committed = _list_committed(source)
    base = _list_base(source)
    if not latest or any(each.entry not in {None, committed.get(each.path)} for each in latest):
        return {}
    if max(latest, key=lambda each: each.at).path not in (lost := _select_last_losses(source, "")):
        return {}
    names = lost.keys() & {each.path for each in _list_latest(source, path)}
    return {name: lost[name] for name in names if lost[name].entry != base.get(name)}


def _select_taken_by_removal(source: VersionedTree, path: str) -> dict[str, FileVersion]:
    """Return the files at or below a path that were deleted as part of removing the worktree."""
    taken = source.store.select_taken_by_removal(source.row) if source.row else {}
    return {name: version for name, version in taken.items() if is_at_or_below(name, path)}


def _select_own_work(
    source: VersionedTree, target: VersionedTree, files: dict[str, FileVersion]
) -> dict[str, FileVersion]:
    """Drop the files that a worktree began with or received in a merge or rebase. The target may have newer ones."""
    trees = source.workspace.trees
    ours = source.tree.head.commit
    theirs = target.tree.head.commit
    base = shared = _list_base(source)
    if trees.git and ours and theirs:
        with suppress(Unavailable):  # git has garbage-collected the worktree's commits
            shared = trees.open_commit(trees.git.find_merge_base(ours, theirs)).files
    return {name: each for name, each in files.items() if each.entry not in {base.get(name), shared.get(name)}}


def _list_latest(source: VersionedTree, path: str) -> list[FileVersion]:
    return rows.list_latest(source.store.db, source.row.id, path) if source.row else []


def _list_base(source: VersionedTree) -> Mapping[str, FileEntry]:
    return source.store.read_listing(source.row.base) if source.row else {}


def _list_committed(source: VersionedTree) -> Mapping[str, FileEntry]:
    try:
        return source.workspace.trees.open_commit(source.tree.head.commit).files
    except Unavailable:  # git has garbage-collected the commit
        return _list_base(source)


class _HeadMove(NamedTuple):
    commit: str
    seconds: int
    is_own: bool


class CheckoutHistory:
    """The committed contents of a tree's paths. A stash does not count as a commit, since it can be dropped."""

    def __init__(self, source: VersionedTree, *listings: Mapping[str, FileEntry]) -> None:
        self._source = source
        self._listings = listings
        self._blobs: dict[str, set[str]] = defaultdict(set)
        self._committed_at: dict[tuple[str, str | None], str] = {}
        tree = source.tree
        git = tree.git if isinstance(tree, DiskTree) else source.workspace.trees.git
        if git and tree.head.commit:
            with suppress(Unavailable):  # git has garbage-collected the commits of a removed worktree
                self._read_commits(git, tree.head.commit, has_reflog=isinstance(tree, DiskTree))

    def is_committed(self, version: FileVersion) -> bool:
        """Check whether a commit has this content at this path, allowing for line-ending conversion and LFS."""
        known = self._blobs[version.path] | {each[version.path].blob for each in self._listings if version.path in each}
        return version.blob in known or bool(known and known & self._list_conversions(version))

    def was_committed_after(self, version: FileVersion, at: str) -> bool:
        """Check whether this version, which may be a deletion, was committed from this folder after the time `at`."""
        blobs = [version.blob, *self._list_conversions(version)]
        return any(self._committed_at.get((version.path, blob), "") > at for blob in blobs)

    def _list_conversions(self, version: FileVersion) -> set[str]:
        content = self._source.tree.read_blob(version.blob) if version.blob and not version.omitted else None
        if content is None:
            return set()
        pointer = LFS_HEADER + f"oid sha256:{hashlib.sha256(content).hexdigest()}\nsize {len(content)}\n".encode()
        algorithm = self._source.workspace.trees.algorithm
        return {hash_blob(form, algorithm) for form in (content.replace(b"\r\n", b"\n"), pointer)}

    def _read_commits(self, git: Git, head: str, *, has_reflog: bool) -> None:
        stamped = (line.split() for line in git.run("rev-list", "--timestamp", f"-{COMMITS_MAX}", head).splitlines())
        ancestors = [_HeadMove(commit, int(seconds), is_own=True) for seconds, commit in stamped]
        moves = (_read_reflog(git) if has_reflog else []) or ancestors
        newest = ("--sort=-committerdate", f"--count={BRANCHES_MAX}", "--format=%(objectname)")
        tips = git.run("for-each-ref", *newest, "refs/heads", "refs/remotes").split()
        commits = dict.fromkeys([head, *(move.commit for move in (*ancestors, *moves)), *tips])
        for _, path, old, new in _list_changes(git, [f"{one} {other}" for one, other in pairwise(commits)]):
            self._blobs[path] |= {old, new}
        made_at = {move.commit: _date_commit(git, move) for move in moves if move.is_own}
        for commit, path, _, new in _list_changes(git, list(made_at)):
            key = path, new if new.strip("0") else None
            self._committed_at[key] = max(made_at[commit], self._committed_at.get(key, ""))


def _read_reflog(git: Git) -> list[_HeadMove]:
    options = ("--no-show-signature", f"-{COMMITS_MAX}", "--date=unix", "--format=%H %gd %gs")
    lines = _REFLOG_LINE.findall(git.run("log", "--walk-reflogs", *options, "HEAD", "--"))
    return [_HeadMove(commit, int(seconds), bool(_OWN_COMMIT.match(message))) for commit, seconds, message in lines]


def _date_commit(git: Git, move: _HeadMove) -> str:
    """Return a commit's time. Prefer the time of its object file, since git records only whole seconds."""
    seconds: float = move.seconds
    with suppress(OSError):  # the object has been packed
        seconds = (git.folders.common / "objects" / move.commit[:2] / move.commit[2:]).stat().st_mtime
    return times.to_stored(datetime.fromtimestamp(seconds, UTC))


def _list_changes(git: Git, lines: list[str]) -> list[tuple[str, str, str, str]]:
    """Return (commit, path, old blob, new blob) tuples. Each input line names a commit, or two to compare."""
    stdin = "".join(f"{line}\n" for line in lines).encode()
    fields = iter(git.run("diff-tree", "--stdin", "-r", "-m", "-z", "--root", "--no-renames", stdin=stdin).split("\0"))
    changes = []
    commit = ""
    for field in fields:
        if change := _RAW_CHANGE.fullmatch(field):
            changes.append((commit, next(fields), change[1], change[2]))
        else:
            commit = field
    return changes
