"""Commands for `go test`."""

import posixpath
import re
from collections.abc import Iterator, Sequence
from itertools import combinations

from cortex.code.answers.runners.project import (
    NAMED_TESTS_MAX,
    NoCommand,
    Plan,
    ProjectFiles,
    RunnerCommand,
    SelectedTest,
    group_tests,
    limit_names,
    make_relative,
)
from cortex.git import paths

# Every combination of a constraint's tags is tried, so their number is limited.
_TAGS_MAX = 8
_CONSTRAINT = re.compile(r"^//go:build[ \t]+(.*)", re.MULTILINE)
_PLATFORM_NAMES = (
    "aix|android|darwin|dragonfly|freebsd|illumos|ios|js|linux|netbsd|openbsd|plan9|solaris|wasip1|windows|zos|"
    "386|amd64|arm|arm64|loong64|mips|mips64|mips64le|mipsle|ppc64|ppc64le|riscv64|s390x|wasm"
)
_PLATFORM_TAG = re.compile(f"{_PLATFORM_NAMES}|unix")
_PLATFORM_FILE = re.compile(rf"_({_PLATFORM_NAMES})_test\.go$")
_TOOLCHAIN_TAG = re.compile(r"go1\.\d+|goexperiment\.\w+|gc|gccgo|cgo")
_PLATFORM_NOTE = "Some of these Go tests are built only on certain platforms, and `go test` skips them on others."


def plan_commands(files: ProjectFiles, tests: Sequence[SelectedTest]) -> Iterator[Plan]:
    groups = group_tests(tests, lambda path: (files.find_folder(path, "go.mod"), _choose_tags(files, path)))
    for (module, tags), members in groups.items():
        if module is None:
            yield NoCommand(members, "found no go.mod")
            continue
        folders = (make_relative(paths.parent(test.path), module) for test in members)
        packages = limit_names(folder if folder == "." else f"./{folder}" for folder in folders) or ["./..."]
        options = [*(["-tags", ",".join(tags)] if tags else []), *_select_tests(files, members)]
        environment = ["GOWORK=off"] if _is_outside_workspace(files, module) else []
        is_limited = any(_needs_platform(files, path) for path in {test.path for test in members})
        yield RunnerCommand(module, ["go", "test", *packages, *options], environment, _PLATFORM_NOTE * is_limited)


def _select_tests(files: ProjectFiles, tests: Sequence[SelectedTest]) -> list[str]:
    benchmarks = {test.unit.name for test in tests if test.unit.name.startswith("Benchmark")}
    entries = [_list_entry_points(files, test) for test in tests if test.unit.name not in benchmarks]
    names = limit_names((name for entry in entries for name in entry), NAMED_TESTS_MAX) if all(entries) else []
    options = ["-run", _match_any(names)] if names else [] if entries else ["-run", "^$"]
    if benchmarks:
        options += ["-bench", _match_any(limit_names(benchmarks, NAMED_TESTS_MAX) or [".*"]), "-benchtime", "1x"]
    return options


def _match_any(names: Sequence[str]) -> str:
    return f"^({'|'.join(names)})$"


def _list_entry_points(files: ProjectFiles, test: SelectedTest) -> list[str]:
    """List the functions that `-run` must select for a test. None means that the whole package must run."""
    suite, _, name = test.unit.qualified_name.rpartition(".")
    if not suite:
        return [name] if name not in ("", "TestMain") else []
    # A method of a testify suite is run by the test functions that create the suite.
    creation = re.compile(rf"new\({re.escape(suite)}\)|\b{re.escape(suite)}\{{")
    return [
        unit.name
        for path in files.view.files_in(paths.parent(test.path))
        if path.endswith("_test.go") and creation.search(files.read_text(path))
        for unit in files.view.units(path)
        if unit.kind == "function"
        and unit.name.startswith("Test")
        and creation.search("\n".join(files.read_text(path).split("\n")[unit.line - 1 : unit.end_line]))
    ]


def _is_outside_workspace(files: ProjectFiles, module: str) -> bool:
    """Check whether a `go.work` above a module omits it. Go then refuses to build the module."""
    workspace = files.find_folder(paths.join(module, "go.mod"), "go.work")
    if workspace is None:
        return False
    uses = re.findall(r"^\s*use\s*(\([^)]*|.*)", files.read_code(paths.join(workspace, "go.work")), re.MULTILINE)
    used = (word.strip('"') for use in uses for word in re.findall(r'"[^"]*"|[^\s(]+', use))
    return make_relative(module, workspace) not in map(posixpath.normpath, used)


def _read_constraint(files: ProjectFiles, path: str) -> list[str]:
    constraint = _CONSTRAINT.search(files.read_text(path).partition("\npackage ")[0])
    return re.findall(r"[\w.]+|&&|\|\||[!()]", constraint[1]) if constraint else []


def _needs_platform(files: ProjectFiles, path: str) -> bool:
    return bool(_PLATFORM_FILE.search(path)) or any(map(_PLATFORM_TAG.fullmatch, _read_constraint(files, path)))


def _choose_tags(files: ProjectFiles, path: str) -> tuple[str, ...]:
    """Choose the fewest tags of the project's own that satisfy a file's build constraint on some platform."""
    terms = _read_constraint(files, path)
    tags = list(dict.fromkeys(term for term in terms if term[0].isalnum() or term[0] == "_"))[:_TAGS_MAX]
    subsets = (subset for size in range(len(tags) + 1) for subset in combinations(tags, size))
    choices = (
        tuple(tag for tag in subset if not _PLATFORM_TAG.fullmatch(tag) and not _TOOLCHAIN_TAG.fullmatch(tag))
        for subset in subsets
        if _evaluate_constraint(terms, subset)
    )
    return min(choices, key=len, default=())


def _evaluate_constraint(terms: Sequence[str], tags: Sequence[str]) -> bool:
    # For each open parenthesis: whether an earlier alternative holds, whether the current one does, and a pending `!`.
    outer: list[tuple[bool, bool, bool]] = []
    earlier = False
    current = True
    is_negated = False
    for term in terms:
        if term == "!":
            is_negated = not is_negated
        elif term == "||":
            earlier = earlier or current
            current = True
        elif term == "(":
            outer.append((earlier, current, is_negated))
            earlier = False
            current = True
            is_negated = False
        elif term != "&&":
            value = term in tags
            if term == ")" and outer:
                value = earlier or current
                earlier, current, is_negated = outer.pop()
            current = current and value != is_negated
            is_negated = False
    return earlier or current
