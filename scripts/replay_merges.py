"""Replay the merge commits of git clones and compare Cortex with git and with what was committed.

    python scripts/replay_merges.py CLONE... [--commits 60] [--output FOLDER]

Takes the newest merge commits of each clone in which both parents changed a file of a known language. With --output,
each result that needs reading is written there with its inputs. The clones are only read.
"""

import argparse
import statistics
import subprocess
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
from cortex.code.syntax.detection import detect_language


class Case(NamedTuple):
    commit: str
    path: str
    base: bytes
    ours: bytes
    theirs: bytes
    committed: bytes


def run_git(clone: Path, *words: str) -> bytes:
    """Return git's output. It is empty for a file that the merge deleted, and for parents without a common base."""
    return subprocess.run(["git", "-C", clone, *words], capture_output=True, check=False).stdout


def list_modified(clone: Path, old: str, new: str) -> set[str]:
    names = run_git(clone, "diff-tree", "-r", "-z", "--name-only", "--diff-filter=M", old, new)
    return {name for name in names.decode(errors="surrogateescape").split("\0") if detect_language(name)}


def read_merges(clone: Path) -> Iterator[list[Case]]:
    """For each two-parent merge with a single base, yield the files that the parents changed differently."""
    for line in run_git(clone, "rev-list", "--merges", "--max-parents=2", "--parents", "HEAD").decode().splitlines():
        commit, ours, theirs = line.split()
        bases = run_git(clone, "merge-base", "--all", ours, theirs).decode().split()
        if len(bases) != 1 or bases[0] in {ours, theirs}:
            continue
        revisions = (bases[0], ours, theirs, commit)
        cases = [
            Case(commit, path, *(run_git(clone, "cat-file", "blob", f"{revision}:{path}") for revision in revisions))
            for path in sorted(list_modified(clone, bases[0], ours) & list_modified(clone, bases[0], theirs))
        ]
        if cases := [case for case in cases if len({case.base, case.ours, case.theirs}) == 3]:
            yield cases


def write_case(case: Case, folder: Path) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    for name in ("base", "ours", "theirs", "committed"):
        (folder / name).write_bytes(getattr(case, name))


def merge_with_git(case: Case) -> bytes | None:
    with tempfile.TemporaryDirectory() as folder:
        write_case(case, Path(folder))
        command = ["git", "merge-file", "-p", "ours", "base", "theirs"]
        done = subprocess.run(command, cwd=folder, capture_output=True, check=False)
    return None if done.returncode else done.stdout


def name_outcome(case: Case, content: bytes | None) -> str:
    by_git = merge_with_git(case)
    if content is None:
        outcome = "conflict"
    elif content == case.committed:
        outcome = "as-committed"
    else:
        outcome = "as-git" if content == by_git else "differs"
    return f"git-{'conflict' if by_git is None else 'clean'}/{outcome}"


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
            if output and not outcome.endswith("as-committed"):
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
    total, seconds = Counter[str](), list[float]()
    for clone in arguments.clones:
        counts = replay_clone(clone.resolve(), arguments.commits, arguments.output, seconds)
        print(clone, run_git(clone, "rev-parse", "--short", "HEAD").decode().strip(), dict(sorted(counts.items())))
        total += counts
    print("all", dict(sorted(total.items())))
    if seconds:
        print(f"CPU time per file: median {statistics.median(seconds):.3f} s, longest {max(seconds):.3f} s")


if __name__ == "__main__":
    main()
