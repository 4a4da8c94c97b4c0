"""Reads from git when each file, folder and script of a branch existed."""

import os
import posixpath
import re
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from fnmatch import fnmatchcase
from functools import cached_property
from pathlib import Path

import msgspec
from msgspec import Struct

from cortex.documents.stored.team import TEAM_FOLDER
from cortex.errors import TimedOut, TooLarge
from cortex.git.git_layout import is_partial_clone
from cortex.git.program import Git
from cortex.trust.repository import branch
from cortex.trust.repository.mentions import name_script
from cortex.trust.repository.removals import ANY_EXTENSION, NEVER, Lifetime, NameHistory

# The table keeps this many removed names. If there are more, the deepest paths are left out.
REMOVED_MAX = 20_000
_BATCH_COMMITS = 200
_MODULE_EXTENSIONS = (".js", ".jsx", ".ts", ".tsx", ".vue", ".svelte")

_KINDS = {"package.json": "npm", "makefile": "make", "gnumakefile": "make", "justfile": "just", ".justfile": "just"}
_INCLUDED_KINDS = {".mk": "make", ".make": "make", ".just": "just"}
_MAKE_RULE = re.compile(r"(?m)^(?!\t)([^\n:=#]++):(?!:{0,2}=)")
_MAKE_VARIABLE = re.compile(r"(?m)^(\w++) *[:?+]*=(.*)")
_MAKE_REFERENCE = re.compile(r"\$[({](\w+)[)}]")
_JUST_RECIPE = re.compile(r"(?m)^(?:alias +([\w-]+) *:=|mod\?? +([\w-]+)|@?([\w-]++)[^\n:]*+:(?!=))")


class CommitChanges(Struct, array_like=True):
    """The files and scripts that a commit added and removed."""

    added: set[str] = set()
    removed: set[str] = set()


class HistoryReader:
    """Reads one repository. `changes` caches the commits that were read, by `"COMMIT PARENT"`."""

    def __init__(self, git: Git, changes: dict[str, CommitChanges], deadline: float = NEVER) -> None:
        self.git = git
        self.changes = changes
        # By commit id, when the commits of the last `list_names` reached this clone.
        self.arrivals: dict[str, float] = {}
        self._deadline = deadline
        self._scripts: dict[tuple[str, str], set[str]] = {}

    def list_names(self, tips: list[str], refs: list[str]) -> list[NameHistory]:
        """Return the removed names, and the existing ones that end like them. Raises TimedOut at the deadline."""
        commits = branch.add_earlier_tips(self.git, refs, branch.list_commits(self.git, tips[0]))
        unpushed = branch.list_commits(self.git, tips[1], f"^{tips[0]}") if len(tips) > 1 else []
        commits += unpushed
        changes = self._read_changes(commits)
        if not any(change.removed for change in changes):
            return []
        tree = self._list_tree(tips[0])
        present = set(tree).union(*(self._list_scripts(path, blob) for path, blob in tree.items()))
        for change in changes[len(changes) - len(unpushed) :]:
            present -= change.removed
            present |= change.added
        arrivals = branch.list_arrivals(self.git, refs, commits)
        self.arrivals = {commit.id: arrival for commit, arrival in zip(commits, arrivals, strict=True)}
        lifetimes = _compute_lifetimes(zip(commits, arrivals, changes, strict=True))
        for name in present:
            _keep_alive(lifetimes[name])
        folders = _add_folders(lifetimes)
        gone = {name for name, periods in lifetimes.items() if periods[-1][1] != NEVER}
        rules = tree | self._list_tree(tips[1]) if unpushed else tree
        for name in _select_covered(gone, present) | self._select_ignored(gone, folders, rules):
            _keep_alive(lifetimes[name])
        _add_modules(lifetimes)
        return _select_listed(lifetimes)

    def check_deadline(self) -> None:
        if time.monotonic() > self._deadline:
            raise TimedOut("its history is still being read")

    def _read_changes(self, commits: list[branch.Commit]) -> list[CommitChanges]:
        pairs = [f"{commit.id} {commit.parent}" for commit in commits]
        missing = [pair for pair in pairs if pair not in self.changes and not pair.endswith(" ")]
        for start in range(0, len(missing), _BATCH_COMMITS):
            self.check_deadline()
            batch = missing[start : start + _BATCH_COMMITS]
            self.changes.update(zip(batch, self._compare_commits(batch), strict=True))
        for pair in self.changes.keys() - set(pairs):
            del self.changes[pair]
        return [self.changes.get(pair) or CommitChanges() for pair in pairs]

    def _compare_commits(self, pairs: list[str]) -> list[CommitChanges]:
        options = ("--stdin", "--always", "-r", "-z", "--raw", "--no-renames", "--no-abbrev")
        output = self.git.run("diff-tree", *options, stdin="".join(f"{pair}\n" for pair in pairs).encode())
        fields = iter(output.split("\0")[:-1])
        changes: list[CommitChanges] = []
        for field in fields:
            if not field.startswith(":"):
                changes.append(CommitChanges())
            elif _is_listed(path := next(fields)):
                old, new = (
                    {path, *self._list_scripts(path, blob)} if blob.strip("0") else set() for blob in field.split()[2:4]
                )
                changes[-1].added |= new - old
                changes[-1].removed |= old - new
        return changes

    def _list_tree(self, commit: str) -> dict[str, str]:
        """Map a commit's files, links and submodules to their object ids."""
        rows = (line.partition("\t") for line in self.git.run("ls-tree", "-r", "-z", commit).split("\0")[:-1])
        return {path: details.split()[2] for details, _, path in rows if _is_listed(path)}

    def _list_scripts(self, path: str, blob: str) -> set[str]:
        if _find_kind(path) is None:
            return set()
        if (path, blob) not in self._scripts:
            self._scripts[path, blob] = list_scripts(path, self.read_blob(blob))
        return self._scripts[path, blob]

    def read_blob(self, blob: str) -> bytes | None:
        """Return None for a blob that is too large, or that a partial clone has not downloaded."""
        if self._downloaded is None or blob in self._downloaded:
            with suppress(TooLarge):
                return self.git.read_blob(blob)
        return None

    @cached_property
    def _downloaded(self) -> set[str] | None:
        """The objects of a partial clone. Asking for any other would end git's process each time."""
        if not is_partial_clone(self.git.folders.common):
            return None
        return set(
            self.git.run("cat-file", "--batch-all-objects", "--unordered", "--batch-check=%(objectname)").split()
        )

    def _select_ignored(self, names: set[str], folders: set[str], tree: Mapping[str, str]) -> set[str]:
        """Return the paths that the branch ignores. They are generated or local now, and probably still exist.

        The rules are copied to an empty folder, so that the result does not depend on what is checked out.
        """
        paths = "".join(f"./{name}{'/' * (name in folders)}\0" for name in names if ":" not in name)
        if not paths:
            return set()
        with tempfile.TemporaryDirectory(prefix="cortex-ignored-") as scratch:
            for path, blob in tree.items():
                if path.rpartition("/")[2] == ".gitignore":
                    with suppress(OSError):  # this file system may not allow the name
                        Path(scratch, path).parent.mkdir(parents=True, exist_ok=True)
                        Path(scratch, path).write_bytes(self.read_blob(blob) or b"")
            place = ("-C", scratch, f"--git-dir={self.git.folders.common}", "--work-tree=.")
            output = self.git.run(*place, "check-ignore", "--no-index", "--stdin", "-z", stdin=os.fsencode(paths))
        return names & {path.removeprefix("./").rstrip("/") for path in output.split("\0")}


def _is_listed(path: str) -> bool:
    """Leave out unusual paths, and team files, whose names repeat text that may have been forgotten."""
    is_plain = path.isprintable() and ":" not in path and "\\" not in path and {"", ".."}.isdisjoint(path.split("/"))
    return is_plain and f"{TEAM_FOLDER}/" not in path


def _compute_lifetimes(steps: Iterable[tuple[branch.Commit, float, CommitChanges]]) -> dict[str, list[Lifetime]]:
    """Replay the changes. A name that is older than the examined history begins at time 0."""
    lifetimes: dict[str, list[Lifetime]] = defaultdict(lambda: [(0, NEVER)])
    for commit, arrival, change in steps:
        for name in change.removed - change.added:
            start, end = lifetimes[name][-1]
            lifetimes[name][-1] = start, min(end, arrival)
        for name in change.added - change.removed:
            periods = lifetimes.setdefault(name, [])
            if not periods or periods[-1][1] != NEVER:
                periods.append((commit.time, NEVER))
    return lifetimes


def _keep_alive(periods: list[Lifetime]) -> None:
    periods[-1] = periods[-1][0], NEVER


def _add_folders(lifetimes: dict[str, list[Lifetime]]) -> set[str]:
    """Add each folder, which exists from its first file to its last. Return the folders."""
    folders: dict[str, Lifetime] = {}
    for name, periods in lifetimes.items():
        if ":" in name:
            continue
        for folder in _list_parents(name):
            start, end = folders.get(folder) or lifetimes.get(folder, periods)[-1]
            folders[folder] = min(start, periods[0][0]), max(end, periods[-1][1])
    lifetimes.update((folder, [period]) for folder, period in folders.items())
    return set(folders)


def _add_modules(lifetimes: dict[str, list[Lifetime]]) -> None:
    for name in [name for name in lifetimes if name.endswith(_MODULE_EXTENSIONS)]:
        periods = lifetimes.setdefault(name.rpartition(".")[0] + ANY_EXTENSION, [])
        periods += lifetimes[name]
        periods.sort(key=lambda period: period[1])


def _select_listed(lifetimes: dict[str, list[Lifetime]]) -> list[NameHistory]:
    def cut_ending(name: str) -> str:
        return name.rpartition("/")[2].removesuffix(ANY_EXTENSION)

    gone = {name for name, periods in lifetimes.items() if periods[-1][1] != NEVER}
    listed = set(sorted(gone, key=lambda name: (name.count("/"), name))[:REMOVED_MAX])
    endings = set(map(cut_ending, listed))
    listed.update(name for name in lifetimes.keys() - gone if cut_ending(name) in endings)
    return [NameHistory(name, lifetimes[name]) for name in sorted(listed)]


def _list_parents(name: str) -> Iterator[str]:
    while name := name.rpartition("/")[0]:
        yield name


def _select_covered(names: set[str], present: set[str]) -> set[str]:
    """Return the names that may live on behind a link, in a submodule or through a pattern rule."""
    patterns = [name.replace("%", "*") for name in present if "%" in name.partition(":")[2]]
    covered = {name for name in names if not present.isdisjoint(_list_parents(name))}
    return covered | {name for name in names if ":" in name and any(fnmatchcase(name, one) for one in patterns)}


# The scripts that a Makefile, a justfile or a package.json defines. The files are parsed, never run.


def _find_kind(path: str) -> str | None:
    """Return the kind of scripts that a file defines, or None."""
    name = path.rpartition("/")[2].lower()
    if name.startswith("makefile."):
        return "make"
    return _KINDS.get(name) or _INCLUDED_KINDS.get(name[name.rfind(".") :])


def list_scripts(path: str, content: bytes | None) -> set[str]:
    """Return a file's scripts as paths. In a name, `%` matches any text, so an unreadable file may define anything."""
    kind = _find_kind(path) or ""
    text = (content or b"").decode("utf-8-sig", "replace").replace("\r\n", "\n")
    if content is None:
        names = ["%"]
    elif kind == "npm":
        names = _list_package_scripts(text)
    elif kind == "make":
        names = _list_targets(text)
    else:
        names = ["".join(groups) for groups in _JUST_RECIPE.findall(text)]
    folder, file = posixpath.split(path)
    if posixpath.splitext(file)[1] in _INCLUDED_KINDS:
        folder = ""
    return {posixpath.join(folder, name_script(kind, name)) for name in names if name.isprintable()}


def _list_package_scripts(text: str) -> list[str]:
    try:
        package = msgspec.json.decode(text, type=dict)
    except msgspec.DecodeError, RecursionError:
        return ["%"]
    scripts = package.get("scripts")
    return list(scripts) if isinstance(scripts, dict) else []


def _list_targets(text: str) -> list[str]:
    text = text.replace("\\\n", " ")
    variables = dict(_MAKE_VARIABLE.findall(text))
    targets: list[str] = []
    for word in {word for rule in _MAKE_RULE.findall(text) for word in rule.split()}:
        reference = _MAKE_REFERENCE.fullmatch(word)
        targets += variables.get(reference[1], "").split() if reference else [word]
    # A rule for `%` alone usually swallows extra arguments.
    return [target for target in targets if target != "%" and not target.startswith(".")]
