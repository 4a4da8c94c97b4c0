"""Anchor facts in a Python repository, follow them through later commits, and compare with an independent oracle.

The oracle uses Python's `ast` and git's rename detection to follow each symbol from one commit to the next. Cortex sees
only the cited version, the current tree and git's history.
"""

import argparse
import ast
import difflib
import os
import random
import re
import statistics
import subprocess
import tempfile
import time
import warnings
from collections import Counter
from collections.abc import Iterator
from contextlib import chdir
from functools import cache
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

import cortex
from cortex.base.anchors import Anchor

RENAME_SIMILARITY_MIN = 0.6
# Short methods of unrelated classes look alike, so a rename into another file needs a higher similarity.
DISTANT_SIMILARITY_MIN = 0.8
COMMON_WORDS = {"def", "class", "self", "return"}


class Place(NamedTuple):
    path: str
    name: str


class Version(NamedTuple):
    place: Place
    body: tuple[str, ...]


def run_git(*words: str) -> str:
    return subprocess.check_output(["git", *words], text=True, errors="replace")


def walk_units(node: ast.AST, lines: list[str], prefix: str = "") -> Iterator[tuple[str, tuple[str, ...]]]:
    """Yield each function, class and method with its lines, stripped of its name, indentation and blank lines."""
    for child in ast.iter_child_nodes(node):
        if isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            first = min(part.lineno for part in (child, *child.decorator_list))
            own = [line.removeprefix(" " * child.col_offset).rstrip() for line in lines[first - 1 : child.end_lineno]]
            own[child.lineno - first] = re.sub(rf"\b{child.name}\b", "", own[child.lineno - first], count=1)
            yield prefix + child.name, tuple(filter(None, own))
            if isinstance(child, ast.ClassDef):
                yield from walk_units(child, lines, f"{prefix}{child.name}.")
        elif isinstance(child, ast.stmt | ast.ExceptHandler):
            yield from walk_units(child, lines, prefix)


def read_units(paths: list[str]) -> dict[Place, list[tuple[str, ...]]]:
    units: dict[Place, list[tuple[str, ...]]] = {}
    for path in filter(os.path.isfile, paths):
        text = Path(path).read_text(encoding="utf-8", errors="replace")
        for name, body in walk_units(ast.parse(text), text.split("\n")):
            units.setdefault(Place(path, name), []).append(body)
    return units


@cache
def list_words(body: tuple[str, ...]) -> list[str]:
    return [word for word in re.findall(r"\w+", " ".join(body)) if word not in COMMON_WORDS]


def find_successor(old: Version, added: list[Version], renamed: dict[str, str]) -> Place | None:
    """Find the old symbol among those that a commit added: by name, or else by the similarity of their words."""

    def compare(new: Version) -> float:
        is_near = new.place.path == renamed.get(old.place.path)
        threshold = 0 if same_name else RENAME_SIMILARITY_MIN if is_near else DISTANT_SIMILARITY_MIN
        matcher.set_seq1(list_words(new.body))
        return ratio if matcher.quick_ratio() >= threshold and (ratio := matcher.ratio()) >= threshold else 0

    matcher = difflib.SequenceMatcher(None, [], list_words(old.body))
    same_name = [new for new in added if new.place.name == old.place.name]
    in_renamed_file = [new for new in same_name if new.place.path == renamed.get(old.place.path)]
    best = max(in_renamed_file or same_name or added, key=compare, default=None)
    return best.place if best and (same_name or compare(best)) else None


def trace_units(commits: list[str]) -> list[dict[Place, Version]]:
    """For each commit, map the symbols of the first commit to their current versions."""
    run_git("checkout", "-qf", commits[0])
    units = read_units(run_git("ls-files", "*.py").splitlines())
    states = [{place: Version(place, bodies[0]) for place, bodies in units.items() if len(bodies) == 1}]
    for before, after in pairwise(commits):
        run_git("checkout", "-qf", after)
        rows = [
            row.split("\t")[1:] for row in run_git("diff", "-M", "--name-status", before, after, "*.py").splitlines()
        ]
        paths = {path for row in rows for path in row}
        renamed = {row[0]: row[-1] for row in rows}
        changed = read_units(sorted(paths))
        added = [Version(place, bodies[0]) for place, bodies in changed.items() if place not in units]
        units = {place: bodies for place, bodies in units.items() if place.path not in paths} | changed
        state = {}
        for origin, first in states[0].items():
            old = states[-1].get(origin)
            place = origin if origin in units else old and old.place
            if old and place not in units:
                place = find_successor(old, added, renamed)
            if place:
                state[origin] = Version(place, first.body if first.body in units[place] else units[place][-1])
        states.append(state)
    return states


def classify(origin: Place, now: Version | None) -> str:
    if now is None:
        return "deleted"
    return "in place" if now.place == origin else "moved" if now.place.name == origin.name else "renamed"


def choose_units(states: list[dict[Place, Version]], count: int, seed: int) -> list[Place]:
    """Sample symbols: up to a quarter each that will be renamed, moved or deleted, and the rest at random."""
    places = random.Random(seed).sample(sorted(states[0]), len(states[0]))
    chosen = []
    for fate in ("renamed", "moved", "deleted"):
        chosen += [place for place in places if classify(place, states[-1].get(place)) == fate][: count // 4]
    return list(dict.fromkeys([*chosen, *places]))[:count]


def judge_anchor(first: Version, now: Version | None, anchor: Anchor) -> dict[str, bool]:
    is_located = anchor.state != "unchecked" and (now and now.place) == (
        None if anchor.state == "gone" else (anchor.path, anchor.name)
    )
    verdicts = {f"located, {classify(first.place, now)}": is_located}
    if now and is_located:
        is_changed = now.body != first.body
        verdicts["stale if changed" if is_changed else "not stale if unchanged"] = bool(anchor.diff) == is_changed
    return verdicts


def follow_anchors(database: Path, commits: list[str], options: argparse.Namespace) -> None:
    states = trace_units(commits)
    run_git("checkout", "-qf", commits[0])
    checks: Counter[tuple[str, bool]] = Counter()
    facts: dict[str, dict[Place, bool]] = {}
    seconds = []
    with cortex.open(database, project="anchors", embedder_kind="none", code_worker="off") as memory:
        places = choose_units(states, options.facts, options.seed)
        origins = {memory.store(f"Note {n}", at=[":".join(place)]).id: place for n, place in enumerate(places)}
        for commit, state in list(zip(commits, states, strict=True))[options.every :: options.every]:
            run_git("checkout", "-qf", commit)
            start = time.process_time()
            result = memory.code_facts(limit=options.facts)
            seconds.append(time.process_time() - start)
            for fact in result.facts:
                origin = origins[fact.id]
                # An anchor also cites a variable of the same name. The definition is the longer of the two.
                anchor = max(fact.anchors, key=lambda one: (one.end_line or 0) - (one.line or 0))
                for claim, holds in judge_anchor(states[0][origin], now := state.get(origin), anchor).items():
                    checks[claim, holds] += 1
                    if facts.setdefault(claim, {}).setdefault(origin, True) and not holds:
                        facts[claim][origin] = False
                        print(f"{commit[:8]} {claim}: {anchor.describe()}; oracle: {now and ':'.join(now.place)}")
    for claim, results in sorted(facts.items()):
        total = checks[claim, True] + checks[claim, False]
        print(
            f"{claim}: {sum(results.values())} of {len(results)} facts always, {checks[claim, True]} of {total} checks"
        )
    print(f"{len(seconds)} rounds; CPU seconds: median {statistics.median(seconds):.2f}, max {max(seconds):.2f}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("repository", help="the repository to clone; it is not changed")
    parser.add_argument("start", help="the commit at which the facts are stored")
    for name, default in (("commits", 200), ("facts", 100), ("every", 1), ("seed", 0)):
        parser.add_argument(f"--{name}", type=int, default=default)
    options = parser.parse_args()
    warnings.simplefilter("ignore")  # old source code triggers warnings about invalid escapes
    with tempfile.TemporaryDirectory() as folder:
        os.environ["CORTEX_HOME"] = folder
        run_git("clone", "-q", "--shared", "--no-checkout", options.repository, f"{folder}/repository")
        with chdir(f"{folder}/repository"):
            start = run_git("rev-parse", options.start).strip()
            later = run_git("rev-list", "--first-parent", "--reverse", f"{start}..HEAD").split()
            follow_anchors(Path(folder, "memory.db"), [start, *later[: options.commits]], options)


if __name__ == "__main__":
    main()
