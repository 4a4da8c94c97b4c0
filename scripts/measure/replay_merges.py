"""Replay the merge commits of git clones and compare Cortex with git and with what was committed.

    python scripts/measure/replay_merges.py CLONE... [--commits 60] [--output FOLDER]

Takes the newest merge commits of each clone, and every text file that both parents changed differently. The reference
is git's merge of the two commits (`git merge-tree`, which needs git 2.38). Exits with 1 if Cortex gives other bytes for
a file that git merges cleanly. With --output, each result that needs reading is written there with its inputs. The
clones are only read.
"""

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from cortex.code.merge.file import merge_file
from cortex.code.merge.resolution import MarkerStyle, render_markers
from cortex.code.merge.tokens import count_tokens

_EXPECTED_OUTCOMES = {"git-clean/as-git", "git-conflict/as-committed"}


class Case(NamedTuple):
    """One file of a merge commit. `by_git` has conflict markers unless `is_clean`."""

    commit: str
    path: str
    is_clean: bool
    base: bytes
    ours: bytes
    theirs: bytes
    committed: bytes
    by_git: bytes


def run_git(clone: Path, *words: str) -> bytes:
    """Return git's output. It is empty for a file that the merge deleted, and for parents without a common base."""
    environment = os.environ | {"GIT_CONFIG_GLOBAL": os.devnull}  # Cortex may be the user's merge driver.
    return subprocess.run(["git", "-C", clone, *words], capture_output=True, check=False, env=environment).stdout


def list_modified(clone: Path, old: str, new: str) -> set[str]:
    names = run_git(clone, "diff-tree", "-r", "-z", "--name-only", "--diff-filter=M", old, new)
    return set(os.fsdecode(names).split("\0")) - {""}


def read_merges(clone: Path) -> Iterator[list[Case]]:
    """Yield the cases of each two-parent merge. Git merges in a temporary clone, because it writes objects."""
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run(["git", "clone", "--quiet", "--bare", "--shared", clone, folder], check=True)
        for line in run_git(clone, "rev-list", "--merges", "--max-parents=2", "--parents", "HEAD").splitlines():
            if cases := list(read_cases(Path(folder), *line.decode().split())):
                yield cases


def read_cases(clone: Path, commit: str, ours: str, theirs: str) -> Iterator[Case]:
    """Yield the text files that the parents changed differently, if the parents have a single base."""
    bases = run_git(clone, "merge-base", "--all", ours, theirs).decode().split()
    if len(bases) != 1 or bases[0] in {ours, theirs}:
        return
    paths = list_modified(clone, bases[0], ours) & list_modified(clone, bases[0], theirs)
    if not paths:
        return
    output = run_git(clone, "merge-tree", "--write-tree", "--name-only", "--no-messages", "-z", ours, theirs)
    tree, *conflicted = os.fsdecode(output).split("\0")
    if not tree:
        print(f"skipped {commit}: git cannot merge its parents", file=sys.stderr)
        return
    revisions = (bases[0], ours, theirs, commit, tree)
    for path in sorted(paths & list_modified(clone, ours, theirs)):
        contents = [run_git(clone, "cat-file", "blob", f"{revision}:{path}") for revision in revisions]
        if len(set(contents[:3])) == 3 and not any(b"\0" in content for content in contents):
            yield Case(commit, path, path not in conflicted, *contents)


def write_case(case: Case, folder: Path) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    for name in ("base", "ours", "theirs", "committed", "by_git"):
        (folder / name).write_bytes(getattr(case, name))


def name_outcome(case: Case, content: bytes | None) -> str:
    if content is None:
        return "git-clean/refused" if case.is_clean else "git-conflict/conflict"
    if case.is_clean:
        return "git-clean/as-git" if content == case.by_git else "git-clean/differs"
    return "git-conflict/as-committed" if content == case.committed else "git-conflict/differs"


def check_properties(case: Case, content: bytes) -> Iterator[str]:
    """Check that swapping the sides changes only order and layout, and that merging a side again changes nothing."""
    swapped = merge_file(case.base, case.theirs, case.ours, case.path).content or b""
    yield "swapped/same" if count_tokens(swapped) == count_tokens(content) else "swapped/differs"
    for side in (case.ours, case.theirs):
        again = merge_file(case.base, content, side, case.path).content
        yield "again/same" if again == content else "again/differs"


def replay_clone(clone: Path, commits: int, output: Path | None, seconds: list[float]) -> Counter[str]:
    counts = Counter[str]()
    for cases in islice(read_merges(clone), commits):
        counts["commits"] += 1
        for case in cases:
            started = time.process_time()
            merge = merge_file(case.base, case.ours, case.theirs, case.path)
            seconds.append(time.process_time() - started)
            outcome = name_outcome(case, merge.content)
            counts.update({outcome: 1, "files": 1, "warned": int(bool(merge.warnings))})
            if merge.content is not None and outcome.startswith("git-conflict"):
                counts.update(check_properties(case, merge.content))
            if output and outcome not in _EXPECTED_OUTCOMES:
                folder = output / outcome / f"{clone.name}-{case.commit[:8]}-{case.path.replace('/', '_')}"
                write_case(case, folder)
                (folder / "merged").write_bytes(render_markers(merge, MarkerStyle(shows_base=True)))
    return counts


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("clones", nargs="+", type=Path)
    parser.add_argument("--commits", type=int, default=60, help="the number of merge commits to replay per clone")
    parser.add_argument("--output", type=Path)
    arguments = parser.parse_args()
    total = Counter[str]()
    seconds = list[float]()
    for clone in arguments.clones:
        counts = replay_clone(clone.resolve(), arguments.commits, arguments.output, seconds)
        print(clone, run_git(clone, "rev-parse", "--short", "HEAD").decode().strip(), dict(sorted(counts.items())))
        total += counts
    print("all", dict(sorted(total.items())))
    if seconds:
        print(f"CPU time per file: median {statistics.median(seconds):.3f} s, longest {max(seconds):.3f} s")
    sys.exit(int(total["git-clean/differs"] > 0))


if __name__ == "__main__":
    main()
