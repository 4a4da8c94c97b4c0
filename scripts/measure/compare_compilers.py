"""Compare `cortex code callers` with a compiler, for random functions of a Go, TypeScript or Java clone.

    python scripts/measure/compare_compilers.py CLONE go|typescript|java [--functions 300] [--seed 1] [--verbose]

Go needs `go`. TypeScript needs `node`, and TypeScript 5 in the clone's node_modules or in NODE_PATH. Java needs a JDK,
and reads the project's libraries from CLASSPATH. The clone is only read, and Cortex uses a temporary home folder.

Recall counts the lines on which the compiler finds a call of a sampled function. A sure caller is certain or through
an argument. Precision counts the lines that Cortex lists. A line is right if the compiler finds a use of the function
there, or of a method that the function overrides or implements. A line on which the compiler cannot resolve the
name counts as wrong, and the output says how many those are. Install the project's dependencies to have fewer.
"""

import argparse
import random
import re
import subprocess
import sys
import tempfile
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

import cortex
from cortex.code.answers.questions import ITEMS_MAX
from cortex.code.answers.results import CallReport

LISTERS = Path(__file__).resolve().with_name("compilers")
# For each language: the files to compile, and the program that lists their functions and uses.
LANGUAGES = {
    "go": (("*.go",), ("go", "run", LISTERS / "list_calls.go")),
    "typescript": (("*.ts", "*.tsx", "*.mts", "*.cts"), ("node", LISTERS / "list_calls.js")),
    "java": (("*.java",), ("java", LISTERS / "ListCalls.java")),
}
# Functions in these files are not sampled, but their calls count.
SECONDARY_FILE = re.compile(r"(^|/)(tests?|__tests__|bench\w*|examples?)/|_test\.go$|\.(test|spec|d)\.")
DEADLINE_MS = 600_000

Line = tuple[str, int]


class Function(NamedTuple):
    path: str
    line: int
    name: str
    id: str


class Use(NamedTuple):
    """A use of a function. `lines` run from the start of the call to the function's name."""

    is_call: bool
    lines: tuple[Line, ...]


@dataclass
class Compiled:
    """A compiler's results for a clone. `bases` maps a method to those that it overrides or implements."""

    files: set[str] = field(default_factory=set)
    unresolved: set[tuple[Line, str]] = field(default_factory=set)
    functions: list[Function] = field(default_factory=list)
    bases: defaultdict[str, set[str]] = field(default_factory=lambda: defaultdict(set))
    uses: defaultdict[str, set[Use]] = field(default_factory=lambda: defaultdict(set))


def run_compiler(clone: Path, language: str) -> str:
    """Pass the clone's files to the language's lister, and return its records."""
    patterns, command = LANGUAGES[language]
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", *patterns]
    names = subprocess.run(listing, cwd=clone, stdout=subprocess.PIPE, check=True).stdout
    paths = [path for path in names.decode().split("\0") if path and path.isprintable()]
    # `go run` would read the go.mod of the current folder.
    listed = subprocess.run(
        [*command, clone], input="\n".join(paths).encode(), stdout=subprocess.PIPE, cwd=LISTERS, check=True
    )
    return listed.stdout.decode()


def parse_records(records: str) -> Compiled:
    """Parse a lister's output, which has one record of tab-separated fields per line."""
    compiled = Compiled()
    for record in records.splitlines():
        match record.split("\t"):
            case ["file", path]:
                compiled.files.add(path)
            case ["function", function_id, path, line, name]:
                compiled.functions.append(Function(path, int(line), name, function_id))
            case ["unresolved", path, line, name]:
                compiled.unresolved.add(((path, int(line)), name))
            case ["base", function_id, base_id]:
                compiled.bases[function_id].add(base_id)
            case ["call" | "value" as kind, function_id, path, first_line, name_line]:
                lines = tuple((path, line) for line in range(int(first_line), int(name_line) + 1))
                compiled.uses[function_id].add(Use(kind == "call", lines))
            case _:
                raise ValueError(f"invalid record: {record!r}")
    return compiled


def judge_report(compiled: Compiled, function: Function, report: CallReport) -> list[tuple[str, Line]]:
    """Return a verdict for each call that the compiler finds and each line that Cortex lists."""
    listed: dict[Line, str] = {}
    if any(unit.name.lstrip("#") == function.name.lstrip("#") for unit in report.units):
        for caller in reversed(report.callers or ()):  # the most certain item of a line comes last
            listed |= {(caller.path, line): caller.certainty for line in caller.at_lines}
    found: dict[Line, set[str]] = defaultdict(set)
    for use in compiled.uses[function.id]:
        if use.is_call:
            found[use.lines[-1]] |= {listed[line] for line in use.lines if line in listed}
    verdicts = [
        ("found as sure" if kinds - {"possible"} else "found as possible" if kinds else "missed", line)
        for line, kinds in found.items()
    ]
    uses = (use for target in (function.id, *compiled.bases[function.id]) for use in compiled.uses[target])
    used = {line for use in uses for line in use.lines}
    for line, certainty in listed.items():
        if line[0] in compiled.files:
            verdict = (
                "right" if line in used else "unresolved" if (line, function.name) in compiled.unresolved else "wrong"
            )
            verdicts.append((f"{verdict} {certainty}", line))
    return verdicts


def count_verdicts(clone: Path, compiled: Compiled, sample: list[Function], *, verbose: bool) -> Counter[str]:
    counts: Counter[str] = Counter()
    with tempfile.TemporaryDirectory() as scratch, cortex.open(Path(scratch, "cortex.db")) as memory:
        try:
            for function in sample:
                name = f"{function.path}:{function.line}"
                report = memory.code_callers(name, tree=str(clone), limit=ITEMS_MAX, deadline_ms=DEADLINE_MS)
                counts["partial"] += report.partial
                for verdict, (path, line) in sorted(judge_report(compiled, function, report)):
                    counts[verdict] += 1
                    if verbose and not verdict.startswith(("right", "found as sure")):
                        print(f"{verdict}: {function.name} ({name}) at {path}:{line}")
        finally:
            memory.code_stop()
    return counts


def format_scores(counts: Counter[str]) -> list[str]:
    def format_share(part: int, total: int) -> str:
        return f"{part / total:.3f} ({part:,} of {total:,})" if total else "none to judge"

    sure = counts["found as sure"]
    possible = counts["found as possible"]
    calls = sure + possible + counts["missed"]
    lines = [f"Recall, sure: {format_share(sure, calls)}", f"Recall, any: {format_share(sure + possible, calls)}"]
    for certainty in ("certain", "argument", "possible"):
        right, wrong, unresolved = (counts[f"{verdict} {certainty}"] for verdict in ("right", "wrong", "unresolved"))
        remark = f"; {format_share(right, right + wrong)} where the compiler resolves the name" if unresolved else ""
        lines.append(f"Precision, {certainty}: {format_share(right, right + wrong + unresolved)}{remark}")
    return lines


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("clone", type=Path, help="the root of a git clone")
    parser.add_argument("language", choices=LANGUAGES)
    parser.add_argument("--functions", type=int, default=300, help="the number of functions to sample")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--verbose", action="store_true", help="print each line that is missed, unsure or wrong")
    options = parser.parse_args()
    clone = options.clone.resolve()
    try:
        compiled = parse_records(run_compiler(clone, options.language))
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"cannot list the calls in {clone}: {error}")
    functions = sorted({function for function in compiled.functions if not SECONDARY_FILE.search(function.path)})
    if not functions:
        sys.exit(f"the compiler found no {options.language} functions outside tests in {clone}")
    sample = random.Random(options.seed).sample(functions, min(options.functions, len(functions)))
    counts = count_verdicts(clone, compiled, sample, verbose=options.verbose)
    print(f"{clone.name}: {len(sample):,} of {len(functions):,} functions, {len(compiled.files):,} files")
    print(*format_scores(counts), sep="\n")
    if counts["partial"]:
        sys.exit(f"{counts['partial']} queries timed out, so the scores are too low")


if __name__ == "__main__":
    main()
