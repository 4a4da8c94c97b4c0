"""The commit that gave each team file its text, found with `git log`.

The search goes by text, so that renaming a file or changing its properties leaves its date and author as they are.
"""

import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cache, partial

from msgspec import structs

from cortex.documents import git_origins
from cortex.documents.stored.team import TEAM_FOLDER
from cortex.documents.team import clone, files
from cortex.documents.team.files import TeamFile
from cortex.documents.team.model import TEAM_RENAMES_MAX, TextOrigin
from cortex.errors import CortexError, Unavailable
from cortex.git.program import Git

# Texts that are older than this many changes of the team files have an unknown author.
TEAM_COMMITS_MAX = 20_000

_MICROS = 1_000_000
_OPTIONS = ("--raw", "--no-abbrev", "--no-color", "-z", "--encoding=UTF-8", f"--max-count={TEAM_COMMITS_MAX}")
# With `-c`, a merge lists only the files that differ from all its parents, such as resolved conflicts.
_CHANGE_OPTIONS = ("--topo-order", "--root", "-c", "--no-renames", "--format=%H %at %ct %aN")
_RENAME_OPTIONS = ("--no-merges", "--find-renames", "--diff-filter=R", "--format=%H")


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
