"""Score code search on finding the files of later commits by their subjects, against BM25 over whole files.

Check out an earlier commit in each clone first, so that the search sees neither the later code nor its history.
"""

import argparse
import math
import re
import statistics
import subprocess
from collections import Counter, defaultdict
from collections.abc import Iterable
from pathlib import Path

import cortex

TASKS_PER_CLONE = 100
TASK_FILES_MAX = 10
FILE_BYTES_MAX = 1_000_000
RANKS = 5
SOURCE = re.compile(r"\.(py|go|tsx?|m?js|svelte|vue|html|s?css|sql|java|e?rb|rs)$")
NOT_PRODUCTION = re.compile(r"(^|/)(tests?|spec|testdata|generated|docs)/|[._]test\.|\.min\.")


def run_git(clone: str, *arguments: str) -> str:
    return subprocess.check_output(["git", "-C", clone, *arguments], text=True, errors="replace")


def is_production(path: str) -> bool:
    return SOURCE.search(path) is not None and NOT_PRODUCTION.search(path) is None


def count_words(text: str) -> Counter[str]:
    return Counter(word.lower() for word in re.findall(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])", text) if len(word) > 1)


def read_files(clone: str) -> dict[str, Counter[str]]:
    """Return the words in the path and content of each text file."""
    files = {}
    for path in run_git(clone, "ls-files", "-z").split("\0"):
        file = Path(clone, path)
        if file.is_file() and file.stat().st_size < FILE_BYTES_MAX and b"\0" not in (content := file.read_bytes()):
            files[path] = count_words(f"{path} {content.decode(errors='replace')}")
    return files


def list_tasks(clone: str, tip: str, existing: Iterable[str]) -> dict[str, set[str]]:
    """Return the subjects of the next commits, each with the production files that it modified."""
    production = set(filter(is_production, existing))
    options = ("--reverse", "--no-merges", "--no-renames", "--diff-filter=M", "--name-only", "--format=%x00%s")
    tasks: dict[str, set[str]] = {}
    for commit in run_git(clone, "log", *options, f"HEAD..{tip}").split("\0")[1:]:
        subject, *paths = commit.split("\n")
        changed = production.intersection(paths)
        if 0 < len(changed) <= TASK_FILES_MAX and len(tasks) < TASKS_PER_CLONE:
            tasks.setdefault(subject, changed)
    return tasks


def rank_by_bm25(files: dict[str, Counter[str]], query: str) -> list[str]:
    lengths = {path: words.total() for path, words in files.items()}
    mean_length = statistics.mean(lengths.values())
    scores: dict[str, float] = defaultdict(float)
    for word in count_words(query):
        counts = {path: words[word] for path, words in files.items() if word in words}
        rarity = math.log(1 + (len(files) - len(counts) + 0.5) / (len(counts) + 0.5))
        for path, count in counts.items():
            scores[path] += rarity * count / (count + 1.2 * (0.25 + 0.75 * lengths[path] / mean_length))
    return sorted(scores, key=lambda path: (-scores[path], path))


def measure_recall(ranking: Iterable[str], changed: set[str]) -> float:
    return len(changed.intersection(list(ranking)[:RANKS])) / len(changed)


def main() -> None:
    """Print the pooled recall among the first five files, with and without first dropping all but production files."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("clones", nargs="+", metavar="CLONE:TIP")
    recalls = defaultdict(list)
    with cortex.open() as memory:
        for argument in parser.parse_args().clones:
            clone, _, tip = argument.rpartition(":")
            tree = str(Path(clone).resolve())
            files = read_files(clone)
            memory.code_embed(tree=tree)
            for subject, changed in list_tasks(clone, tip, files).items():
                rankings = {"BM25": rank_by_bm25(files, subject)}
                for mode in ("words", "fused"):
                    hits = memory.code_search(subject, tree=tree, mode=mode, limit=100)
                    rankings[mode] = [file.path for file in hits.files]
                for name, ranking in rankings.items():
                    recalls[f"{name}, any file"].append(measure_recall(ranking, changed))
                    recalls[f"{name}, production"].append(measure_recall(filter(is_production, ranking), changed))
    for name, values in recalls.items():
        print(f"{name}: recall@{RANKS} {statistics.mean(values):.3f} over {len(values)} commits")


if __name__ == "__main__":
    main()
