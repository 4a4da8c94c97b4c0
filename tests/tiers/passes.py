"""Which inputs each group has already passed with, according to this user's earlier runs and to git."""

import hashlib
import json
import os
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path

from tests.tiers.durations import write_json
from tests.tiers.groups import Groups

# A commit at which every group had passed. A new clone of the main branch has nothing else to compare with.
PASSED_COMMIT = "tests/tiers/passed-commit"
DIGESTS_PER_GROUP_MAX = 50

# Maps each file of a checkout to the id of its content.
Snapshot = dict[str, str]


@dataclass
class History:
    """The results of this user's runs. Digests identify inputs by their content, so all clones share one history."""

    passed: dict[str, list[str]] = field(default_factory=dict)
    failed: list[str] = field(default_factory=list)
    # The rotation's next turn.
    turn: int | None = None

    def add_result(self, group: str, digest: str, *, has_passed: bool) -> None:
        digests = [earlier for earlier in self.passed.get(group, []) if earlier != digest]
        self.failed = [name for name in self.failed if name != group]
        if has_passed:
            digests.append(digest)
        else:
            self.failed.append(group)
        self.passed[group] = digests[-DIGESTS_PER_GROUP_MAX:]


def locate_history() -> Path:
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "cortex-tests", "history.json")


def read_history() -> History:
    path = locate_history()
    try:
        return History(**json.loads(path.read_bytes()))
    except FileNotFoundError:
        return History()
    except (OSError, ValueError, TypeError) as error:
        print(f"warning: cannot read {path}, so earlier runs are ignored: {error}", file=sys.stderr)
        return History()


def save_history(history: History) -> None:
    path = locate_history()
    try:
        write_json(path, history)
    except OSError as error:
        print(f"warning: cannot write {path}, so this run is not remembered: {error}", file=sys.stderr)


def run_git(root: Path, *words: str, stdin: str = "") -> str | None:
    """Return git's output, or None if it fails, as it does outside a repository and for a missing commit."""
    done = subprocess.run(["git", *words], cwd=root, input=stdin, capture_output=True, encoding="utf-8", check=False)
    return done.stdout.strip("\n\0") if done.returncode == 0 else None


def snapshot_worktree(root: Path) -> Snapshot | None:
    """Identify the files as they are now, including uncommitted changes. Return None outside a repository."""
    listed = run_git(root, "ls-files", "-z", "--cached", "--others", "--exclude-standard")
    if not listed:
        return None
    paths = [path for path in listed.split("\0") if (root / path).is_file()]
    ids = run_git(root, "hash-object", "--stdin-paths", stdin="\n".join(paths))
    return None if ids is None else dict(zip(paths, ids.split(), strict=True))


def snapshot_commit(root: Path, commit: str) -> Snapshot | None:
    listed = run_git(root, "ls-tree", "-r", "-z", commit)
    if not listed:
        return None
    entries = (entry.split("\t", 1) for entry in listed.split("\0"))
    return {path: fields.split()[2] for fields, path in entries}


def list_passed_commits(root: Path) -> list[str]:
    """List earlier commits that have passed, the newest first. CI has passed whatever is on the main branch."""
    candidates = [os.environ.get("CI_BASE_COMMIT"), run_git(root, "merge-base", "HEAD", "origin/main")]
    if (root / PASSED_COMMIT).exists():
        candidates.append((root / PASSED_COMMIT).read_text(encoding="utf-8").strip())
    # CI also runs on the main branch itself, whose newest commit is the one to be tested.
    untested = run_git(root, "rev-parse", "HEAD") if os.environ.get("CI") else None
    commits = [run_git(root, "rev-parse", "--verify", f"{name}^{{commit}}") for name in candidates if name]
    return [commit for commit in dict.fromkeys(commits) if commit and commit != untested]


class Inputs:
    """Divides snapshots among the groups. A path that no group claims is an input of all."""

    def __init__(self, groups: Groups) -> None:
        self._groups = groups
        self._dependents: dict[str, set[str]] = {}

    def is_claimed(self, path: str) -> bool:
        return bool(self._find_dependents(path))

    def select(self, group: str, snapshot: Snapshot) -> Snapshot:
        return {path: blob for path, blob in snapshot.items() if self._is_input(group, path)}

    def digest(self, group: str, snapshot: Snapshot) -> str:
        return hashlib.sha256(json.dumps(self.select(group, snapshot), sort_keys=True).encode()).hexdigest()

    def list_changes(self, group: str, before: Snapshot, after: Snapshot) -> list[str]:
        different = self.select(group, before).items() ^ self.select(group, after).items()
        return sorted({path for path, _blob in different})

    def _is_input(self, group: str, path: str) -> bool:
        return group in self._find_dependents(path) or not self.is_claimed(path)

    def _find_dependents(self, path: str) -> set[str]:
        if path not in self._dependents:
            self._dependents[path] = self._groups.find_dependents(path)
        return self._dependents[path]
