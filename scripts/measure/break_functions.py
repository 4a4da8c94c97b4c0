"""Break tested functions of a project one at a time, and run the command that `cortex code tests` prints.

    python scripts/measure/break_functions.py CLONE --suite "python -m pytest" --trace FILE [--count 40] [--seed 1]

Use a throwaway clone whose suite passes, with its environment first on PATH. The script edits the clone's files and
runs its code. One run of the suite records which tests execute each function, and is cached in FILE. Each drawn
function then raises an exception on entry. It counts as caught if the command reaches the exception and fails.
With --predict, nothing is broken: a function counts as caught if the command selects a test that executed it.

For Go, pass --language go --suite "go test ./...". For TypeScript, pass --language ts and a command that runs Vitest.
Cortex selects Vitest's tests by file, so each test file counts as one test.
"""

import argparse
import ast
import json
import os
import random
import re
import shlex
import statistics
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

import tree_sitter
import tree_sitter_go
import tree_sitter_typescript

from cortex.base import token_count
from cortex.code.testing import is_test_code

COMMAND_SECONDS_MAX = 1_800
# Loaded into the project's interpreter, both as `sitecustomize` and as a pytest plugin.
PROBE = '''
"""PYTEST_DONT_REWRITE"""
import builtins, os, unittest
seen, test, start_test = set(), "", unittest.TestResult.startTest
log = os.open(os.path.join(os.path.dirname(__file__), "log"), os.O_WRONLY | os.O_APPEND | os.O_CREAT)
def record(function):
    if test and (test, function) not in seen:
        seen.add((test, function))
        os.write(log, f"{test}\\t{function}\\n".encode())
def pytest_runtest_logstart(nodeid):
    global test
    test = nodeid
    record("")
def start(result, case):
    pytest_runtest_logstart(case.id())
    start_test(result, case)
unittest.TestResult.startTest = start
builtins.record_call = record
'''
NODE_PROBE = r"""
const seen = new Set()
globalThis.recordCall = (address) => {
  const file = globalThis.__vitest_worker__?.filepath?.slice(process.env.CLONE.length + 1)
  const lines = `${file}\t\n${file}\t${address}\n`
  if (file && !seen.has(lines)) require('fs').appendFileSync(`${__dirname}/log`, lines)
  seen.add(lines)
}
"""
# Runs each test of a Go package in its own process, because parallel tests would mix their output.
GO_PROBE = r"""#!/bin/sh
folder=$(dirname "$0")
for name in $("$1" -test.list '^(Test|Example)' 2>/dev/null); do
  "$1" -test.run "^$name\$" 2>"$folder/calls" || exit 1
  { echo @@; grep -aoE '@@[^@:]+:[0-9]+' "$folder/calls"; } | sort -u |
    sed "s|@@|.${PWD#"$CLONE"}::$name\t|" >>"$folder/log"
done
"""
RECORD = {"py": "record_call(ADDRESS)", "go": 'println("@@" + ADDRESS);', "ts": "globalThis.recordCall?.(ADDRESS);"}
BREAK = {
    "py": "__import__('pathlib').Path(MARKER).touch(); raise RuntimeError('broken on purpose')",
    "go": 'if true { println(MARKER); panic("broken on purpose") };',
    "ts": "process.getBuiltinModule('fs').writeFileSync(MARKER, ''); throw new Error('broken on purpose');",
}
GRAMMARS = {".go": tree_sitter_go.language, ".ts": tree_sitter_typescript.language_typescript}
WARNING = re.compile(r"may be missing|Other tests may|not followed|Found no test|whole suite|Partial result")

Function = ast.FunctionDef | ast.AsyncFunctionDef


class BreakOutcome(NamedTuple):
    """How good one answer was. It `is_complete` if its command runs every test that executes the function."""

    is_caught: bool
    is_narrow: bool
    is_complete: bool
    warns: bool
    recommends_suite: bool
    starts_well: bool
    tokens: int


def list_functions(node: ast.AST, prefix: str) -> Iterator[tuple[str, Function]]:
    for child in ast.iter_child_nodes(node):
        if isinstance(child, Function):
            yield prefix + child.name, child
        is_scope = isinstance(child, Function | ast.ClassDef)
        yield from list_functions(child, f"{prefix}{getattr(child, 'name', '')}." if is_scope else prefix)


def list_bodies(node: tree_sitter.Node) -> Iterator[tuple[int, int]]:
    """Yield the line of each named Go or TypeScript function, and the offset after its opening brace."""
    for child in node.named_children:
        is_assigned = child.type == "arrow_function" and node.type == "variable_declarator"
        if is_assigned or child.type in ("function_declaration", "method_declaration", "method_definition"):
            body = child.child_by_field_name("body")
            if body and body.type.endswith("block"):
                yield child.start_point[0] + 1, body.start_byte + 1
        yield from list_bodies(child)


def edit_functions(source: bytes, path: str, code: str, only: str) -> bytes:
    if grammar := GRAMMARS.get(Path(path).suffix):
        tree = tree_sitter.Parser(tree_sitter.Language(grammar())).parse(source)
        for line, offset in sorted(list_bodies(tree.root_node), key=lambda body: -body[1]):
            if only in ("", f"{path}:{line}"):
                source = source[:offset] + code.replace("ADDRESS", f'"{path}:{line}"').encode() + source[offset:]
        return source
    module = ast.parse(source)
    for address, function in list(list_functions(module, f"{path}:")):
        if only in ("", address):
            start = int(ast.get_docstring(function) is not None)
            function.body[start:start] = ast.parse(code.replace("ADDRESS", repr(address))).body
    return ast.unparse(module).encode()


@contextmanager
def insert_code(clone: Path, path: str, code: str, only: str = "") -> Iterator[None]:
    """Put code at the start of one or all functions of a file, until the block ends. `ADDRESS` names the function."""
    original = (clone / path).read_bytes()
    try:
        (clone / path).write_bytes(edit_functions(original, path, code, only))
        yield
    finally:
        (clone / path).write_bytes(original)


def run_shell(clone: Path, command: str, **variables: str) -> subprocess.CompletedProcess[bytes]:
    environment = os.environ | variables
    words = ["sh", "-c", command]
    return subprocess.run(
        words, cwd=clone, env=environment, capture_output=True, check=False, timeout=COMMAND_SECONDS_MAX
    )


def install_probe(folder: Path, language: str) -> dict[str, str]:
    """Write the probe into a folder, and return the environment variables that load it."""
    if language == "go":
        (folder / "probe").write_text(GO_PROBE, encoding="utf-8")
        (folder / "probe").chmod(0o700)
        return {"GOFLAGS": f"-exec={folder}/probe -p=1"}
    if language == "ts":
        (folder / "probe.cjs").write_text(NODE_PROBE, encoding="utf-8")
        return {"NODE_OPTIONS": f"--require={folder}/probe.cjs"}
    (folder / "sitecustomize.py").write_text(PROBE, encoding="utf-8")
    return {"PYTHONPATH": str(folder), "PYTEST_PLUGINS": "sitecustomize"}


def trace_suite(clone: Path, suite: str, language: str) -> dict[str, list[str]]:
    """Map each function to the tests that execute it. The key "" has all tests."""
    tests = defaultdict(list)
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        for path in run_shell(clone, f"git ls-files '*.{language}'").stdout.decode().splitlines():
            if not is_test_code(path) and "migrations/" not in path:
                stack.enter_context(insert_code(clone, path, RECORD[language]))
        run = run_shell(clone, suite, CLONE=str(clone.resolve()), **install_probe(folder, language))
        if run.returncode:
            sys.exit(f"the suite fails before anything is broken:\n{(run.stdout + run.stderr).decode()[-4_000:]}")
        for line in dict.fromkeys((folder / "log").read_text(encoding="utf-8").splitlines()):
            test, _, function = line.rpartition("\t")
            tests[function].append(test)
    return tests


def make_label(selector: str) -> str:
    """Spell a pytest id, a path or a unittest label as dotted names that end in a dot."""
    return re.sub(r"\.py(::|$)|::|[/\[]", ".", selector).rstrip(".") + "."


def select_tests(commands: list[str], tests: list[str]) -> set[str]:
    selected: set[str] = set()
    for command in commands:
        if command.startswith("go test"):
            words = shlex.split(command)
            pattern = words[words.index("-run") + 1] if "-run" in words else ""
            in_packages = (test for test in tests if "./..." in words or test.partition("::")[0] in words)
            selected.update(test for test in in_packages if re.search(pattern, test.partition("::")[2]))
            continue
        arguments = re.split(r"vitest run|-m pytest|-m unittest|manage\.py test", command.rstrip(")"))[-1]
        labels = tuple(make_label(word) for word in shlex.split(arguments) if not word.startswith("-"))
        selected.update(test for test in tests if make_label(test).startswith(labels or ""))
    return selected


def is_break_caught(clone: Path, address: str, commands: list[str]) -> bool:
    with tempfile.TemporaryDirectory() as folder:
        marker = Path(folder, "reached")
        path = address.partition(":")[0]
        code = BREAK[path.rpartition(".")[2]].replace("MARKER", json.dumps(str(marker)))
        with insert_code(clone, path, code, only=address):
            for command in commands:
                fail_fast = re.sub(r"manage\.py test|-m unittest", r"\g<0> --failfast", command)
                fail_fast = fail_fast.replace("-m pytest", "-m pytest -x").replace("vitest run", "vitest run --bail=1")
                run = run_shell(clone, fail_fast)
                if run.returncode and (marker.exists() or bytes(marker) in run.stdout):
                    return True
    return False


def is_among(test: dict[str, str], tests: list[str]) -> bool:
    """Check whether a test that Cortex lists is one of the traced tests, or contains one."""
    path = test["path"]
    if path.endswith(".go"):
        return f"./{Path(path).parent}::{test['name']}".replace("./.::", ".::") in tests
    label = make_label(f"{path}::{test['qualified_name']}" if path.endswith(".py") else path)
    return any(make_label(traced).startswith(label) for traced in tests)


def judge_answer(options: argparse.Namespace, address: str, executing: list[str], suite: list[str]) -> BreakOutcome:
    query = shlex.join([options.cortex, "code", "tests", address])
    report = json.loads(run_shell(options.clone, f"{query} --json").stdout)
    text = run_shell(options.clone, query).stdout.decode()
    commands = [line.partition(": ")[2] for line in text.splitlines() if line.startswith("Run from the root: ")]
    selected = select_tests(commands, suite)
    hits = selected.intersection(executing)
    is_caught = bool(hits) if options.predict else is_break_caught(options.clone, address, commands)
    counts = f"runs {len(selected)} tests, with {len(hits)} of the {len(executing)} that execute it"
    print(f"{'caught' if is_caught else 'MISSED'} {address}: {counts}", flush=True)
    return BreakOutcome(
        is_caught=is_caught,
        is_narrow=0 < len(selected) < len(suite) / 3,
        is_complete=hits == set(executing),
        warns=WARNING.search(text) is not None,
        recommends_suite="whole suite" in text,
        starts_well=any(is_among(test, executing) for test in report["tests"][:1]),
        tokens=token_count.count(text),
    )


def print_summary(outcomes: list[BreakOutcome]) -> None:
    ideal = [outcome for outcome in outcomes if outcome.is_complete and outcome.is_narrow]
    shares = {
        "Caught": [outcome.is_caught for outcome in outcomes],
        "Narrow (under a third of the suite)": [outcome.is_narrow for outcome in outcomes],
        "The first test executes the function": [outcome.starts_well for outcome in outcomes],
        "Incomplete answers that warn": [outcome.warns for outcome in outcomes if not outcome.is_complete],
        "Complete, narrow answers that warn": [outcome.warns for outcome in ideal],
        "Complete, narrow answers that recommend the whole suite": [outcome.recommends_suite for outcome in ideal],
    }
    for title, values in shares.items():
        print(f"{title}: {sum(values)} of {len(values)}")
    print(f"Median tokens: {statistics.median(outcome.tokens for outcome in outcomes):.0f}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("clone", type=Path)
    parser.add_argument("--suite", required=True, help="the command that runs all tests")
    parser.add_argument("--trace", type=Path, required=True)
    parser.add_argument("--language", choices=list(RECORD), default="py")
    parser.add_argument("--count", type=int, default=40)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--function", action="append", help="break this PATH:NAME instead of drawing functions")
    parser.add_argument("--predict", action="store_true")
    parser.add_argument("--cortex", default=str(Path(sys.executable).with_name("cortex")))
    options = parser.parse_args()
    if not options.trace.exists():
        traced = trace_suite(options.clone, options.suite, options.language)
        options.trace.write_text(json.dumps(traced), encoding="utf-8")
    trace = json.loads(options.trace.read_text(encoding="utf-8"))
    suite = trace.pop("")
    drawn = options.function or random.Random(options.seed).sample(sorted(trace), min(options.count, len(trace)))
    print(f"{len(suite)} tests execute {len(trace)} functions.")
    print_summary([judge_answer(options, address, trace[address], suite) for address in drawn])


if __name__ == "__main__":
    main()
