"""Recognition of commits that were squashed or rebased onto another branch, by their content."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import NamedTuple

from cortex.code.merge.versions import Three
from cortex.code.sessions.line_merges import includes_lines
from cortex.errors import TooLarge
from cortex.git.model import EXECUTABLE, REGULAR, FileEntry, PathChange
from cortex.git.program import Git

# Beyond these limits a commit is not recognised, so it still counts as the session's work.
OWN_COMMITS_MAX = 200
LANDED_COMMITS_MAX = 1_000
_LINE_MERGES_MAX = 500
_DIFF = ("diff-tree", "-r", "-z", "--raw", "--no-renames", "--no-abbrev", "--ignore-submodules=none")

type _Files = Mapping[str, FileEntry | None]
type _Changes = list[PathChange]
# The latest change to each path, as of one commit.
type _State = Mapping[str, PathChange]


class _Commit(NamedTuple):
    id: str
    second: int
    parents: list[str]


def find_landed_commit(git: Git, start: str, commit: str, tip: str, *, since: str | None = None) -> str | None:
    """Return the newest commit in `start..commit` whose changes since `start` all arrived in the history of `tip`.

    One commit of `tip` must contain all those changes. What later commits did to the lines does not matter. A commit
    that undoes an earlier one has not arrived while `tip` has that earlier one. The search skips the history
    of `since`.
    """
    if start in {tip, commit}:
        return None
    own = _list_commits(git, "%at", ["--ancestry-path", f"--max-count={OWN_COMMITS_MAX}", commit, f"^{start}"])
    changes = read_commit_changes(git, [(one.id, start) for one in own])
    original = {change.path: change.old for each in changes.values() for change in each}
    search = _LandingSearch(git, [tip, f"^{commit}", f"^{since or commit}"], original)
    landed = None
    before = original
    # Parts of a branch can land separately. Each round compares with the part that was found last.
    while own:
        for place, one in enumerate(own):
            after = original | {change.path: change.new for change in changes.get(one.id, ())}
            if after == before:  # a merge that changes nothing joins a branch with its own squashed copy
                has_landed = len(one.parents) > 1
            else:
                earlier = [changes.get(other.id, []) for other in own[place + 1 :]]
                has_landed = search.has_landed(before, after, one.second, earlier)
            if has_landed:
                own = own[:place]
                landed = one.id
                before = after
                break
        else:
            break
    return landed


def read_commit_changes(git: Git, pairs: Iterable[tuple[str, str | None]]) -> dict[str, list[PathChange]]:
    """Compare each commit with an older one. Unlike a tree, the changes include submodules and any file name."""
    request = "".join(f"{commit} {older}\n" if older else f"{commit}\n" for commit, older in pairs).encode()
    return _parse_changes(git.run(*_DIFF, "--root", "--stdin", stdin=request)) if request else {}


def read_tree_changes(git: Git, old: str, new: str) -> list[PathChange]:
    """Compare two git trees or commits, like `read_commit_changes`."""
    if old == new:
        return []
    return _parse_changes(f"{new}\0" + git.run(*_DIFF, old, new, "--"))[new]


def _parse_changes(listing: str) -> dict[str, list[PathChange]]:
    fields = iter(listing.split("\0")[:-1])
    changes: dict[str, list[PathChange]] = {}
    current: list[PathChange] = []
    for field in fields:
        if field.startswith(":"):
            old_mode, new_mode, old, new, _ = field[1:].split()
            current.append(PathChange(next(fields), _make_entry(old, old_mode), _make_entry(new, new_mode)))
        else:
            current = changes.setdefault(field, [])
    return changes


class _LandingSearch:
    """The versions that some paths had in a range of commits."""

    def __init__(self, git: Git, revisions: list[str], paths: _Files) -> None:
        self._git = git
        self._original = paths
        self._merges_left = _LINE_MERGES_MAX
        self._contains = lru_cache(None)(self._check_containment)
        # Git reads one path from each line, and stops at the first empty one.
        names = [path for path in paths if "\n" not in path and "\r" not in path]
        options = ["--first-parent", "--full-history", f"--max-count={LANDED_COMMITS_MAX}", *revisions]
        commits = [one for one in _list_commits(git, "%ct", options, names) if one.parents] if names else []
        changes = read_commit_changes(git, [(one.id, one.parents[0]) for one in commits])
        self._states: list[tuple[int, _State]] = []
        files: _State = {}
        for one in reversed(commits):
            files = {**files, **{each.path: each for each in changes.get(one.id, ()) if each.path in paths}}
            self._states.append((one.second, files))

    def has_landed(self, before: _Files, after: _Files, written_second: int, earlier: Sequence[_Changes]) -> bool:
        """Check whether a commit has all the changes. One that is older than they are counts only if it is the last.

        `earlier` has the changes since the start for each commit between `before` and `after`.
        """
        changes = _list_changes(before, after)
        for place, (second, files) in enumerate(self._states, 1):
            if second < written_second and place < len(self._states):
                continue
            if self._has_all(files, changes) and not self._keeps_undone(files, before, after, earlier):
                # The undone commit may have been picked after this one.
                _, last = self._states[-1]
                return not (self._keeps_undone(last, before, after, earlier) and self._has_all(last, changes))
        return False

    def _has_all(self, files: _State, changes: _Changes) -> bool:
        if not all(change.path in files for change in changes):
            return False
        return all(self._contains(change, files[change.path]) for change in changes)

    def _keeps_undone(self, files: _State, before: _Files, after: _Files, earlier: Sequence[_Changes]) -> bool:
        """Check whether the files contain an earlier commit, including an edit that `after` has undone."""
        differing = [path for path, latest in files.items() if latest.new != after[path]]
        for changes in earlier:
            version = {**self._original, **{change.path: change.new for change in changes}}
            edited = (path for path in differing if version[path] not in {before[path], after[path]})
            is_kept = any(self._contains(PathChange(path, after[path], version[path]), files[path]) for path in edited)
            if is_kept and self._has_all(files, _list_changes(before, version)):
                return True
        return False

    def _check_containment(self, change: PathChange, latest: PathChange) -> bool:
        """Check whether the version of a file that `latest` produced has a change."""
        entry = latest.new
        if entry == change.new:
            return True
        if not (entry and change.old and change.new and entry != change.old and self._merges_left):
            return False
        entries = Three(change.old, entry, change.new)
        modes = entries.map(lambda one: one.mode)
        if not set(modes) <= {REGULAR, EXECUTABLE} or modes.merge_trivially() != entry.mode:
            return False
        self._merges_left -= 1
        with suppress(TooLarge):
            texts = entries.map(lambda one: self._git.read_blob(one.blob))
            base, ours, theirs = texts
            if base is None or ours is None or theirs is None:
                return False
            earlier = self._git.read_blob(latest.old.blob) if latest.old else None
            is_same = earlier is not None and _compare_lines(earlier, ours) == _compare_lines(base, theirs)
            # Lines that border on other changes may be part of those, unless a commit changed exactly these lines.
            return includes_lines(Three(base, ours, theirs), may_border=is_same)
        return False


def _list_changes(before: _Files, after: _Files) -> _Changes:
    return [PathChange(path, before[path], entry) for path, entry in after.items() if entry != before[path]]


def _compare_lines(old: bytes, new: bytes) -> tuple[Counter[bytes], Counter[bytes]]:
    before = Counter(old.splitlines())
    after = Counter(new.splitlines())
    return before - after, after - before


def _list_commits(git: Git, time_field: str, options: list[str], paths: Iterable[str] = ()) -> list[_Commit]:
    """List commits, newest first. With `paths`, list only those that changed one of them."""
    names = "".join(f"{path}\n" for path in paths)
    command = ("--literal-pathspecs", "rev-list", "--topo-order", f"--format=%H {time_field} %P", *options, "--stdin")
    listing = git.run(*command, stdin=f"--\n{names}".encode(errors="surrogateescape") if names else b"")
    rows = (line.split() for line in listing.splitlines() if not line.startswith("commit "))
    return [_Commit(commit, int(second), parents) for commit, second, *parents in rows]


def _make_entry(blob: str, mode: str) -> FileEntry | None:
    return FileEntry(blob, int(mode, 8)) if int(mode, 8) else None
