"""Break tested functions of a Python project one at a time, and run the command that `cortex code tests` prints.

    python scripts/measure/break_functions.py CLONE --suite "python -m pytest" --trace FILE [--count 40] [--seed 1]

Use a throwaway clone whose suite passes, with its environment first on PATH. The script edits the clone's files and
runs its code. One run of the suite records which tests execute each function, and is cached in FILE. Each drawn
function then raises an exception on entry. It counts as caught if the command reaches the exception and fails.
With --predict, nothing is broken: a function counts as caught if the command selects a test that executed it.
"""

import argparse
import ast
import json
import os
import random
import re
import shlex
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from cortex.code.answers.testing import is_test_code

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

Function = ast.FunctionDef | ast.AsyncFunctionDef


def list_functions(node: ast.AST, prefix: str) -> Iterator[tuple[str, Function]]:
    for child in ast.iter_child_nodes(node):
        if isinstance(child, Function):
            yield prefix + child.name, child
        is_scope = isinstance(child, Function | ast.ClassDef)
        yield from list_functions(child, f"{prefix}{getattr(child, 'name', '')}." if is_scope else prefix)


@contextmanager
def insert_code(clone: Path, path: str, code: str, only: str = "") -> Iterator[None]:
    """Put code at the start of one or all functions of a file, until the block ends. `ADDRESS` names the function."""
    original = (clone / path).read_bytes()
    module = ast.parse(original)
    for address, function in list(list_functions(module, f"{path}:")):
        if only in ("", address):
            start = int(ast.get_docstring(function) is not None)
            function.body[start:start] = ast.parse(code.replace("ADDRESS", repr(address))).body
    try:
        (clone / path).write_text(ast.unparse(module), encoding="utf-8")
        yield
    finally:
        (clone / path).write_bytes(original)


def run_shell(clone: Path, command: str, **variables: str) -> subprocess.CompletedProcess[bytes]:
    environment = os.environ | variables
    words = ["sh", "-c", command]
    return subprocess.run(
        words, cwd=clone, env=environment, capture_output=True, check=False, timeout=COMMAND_SECONDS_MAX
    )


def trace_suite(clone: Path, suite: str) -> dict[str, list[str]]:
    """Map each function to the tests that execute it. The key "" has all tests."""
    tests = defaultdict(list)
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (folder / "sitecustomize.py").write_text(PROBE, encoding="utf-8")
        for path in run_shell(clone, "git ls-files '*.py'").stdout.decode().splitlines():
            if not is_test_code(path) and "migrations/" not in path:
                stack.enter_context(insert_code(clone, path, "record_call(ADDRESS)"))
        run = run_shell(clone, suite, PYTHONPATH=str(folder), PYTEST_PLUGINS="sitecustomize")
        if run.returncode:
            sys.exit(f"the suite fails before anything is broken:\n{(run.stdout + run.stderr).decode()[-4_000:]}")
        for line in (folder / "log").read_text(encoding="utf-8").splitlines():
            test, _, function = line.rpartition("\t")
            tests[function].append(test)
    return tests


def make_label(selector: str) -> str:
    """Spell a pytest id, a path or a unittest label as dotted names that end in a dot."""
    return re.sub(r"\.py(::|$)|::|[/\[]", ".", selector).rstrip(".") + "."


def select_tests(commands: list[str], tests: list[str]) -> set[str]:
    selected: set[str] = set()
    for command in commands:
        arguments = re.split(r"-m pytest|-m unittest|manage\.py test", command.rstrip(")"))[-1]
        labels = tuple(make_label(word) for word in shlex.split(arguments) if not word.startswith("-"))
        selected.update(test for test in tests if make_label(test).startswith(labels or ""))
    return selected


def is_break_caught(clone: Path, address: str, commands: list[str]) -> bool:
    with tempfile.TemporaryDirectory() as folder:
        marker = Path(folder, "reached")
        code = f"__import__('pathlib').Path({str(marker)!r}).touch(); raise RuntimeError('broken on purpose')"
        with insert_code(clone, address.partition(":")[0], code, only=address):
            for command in commands:
                fail_fast = re.sub(r"manage\.py test|-m unittest", r"\g<0> --failfast", command)
                if run_shell(clone, fail_fast.replace("-m pytest", "-m pytest -x")).returncode and marker.exists():
                    return True
    return False


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("clone", type=Path)
    parser.add_argument("--suite", required=True, help="the command that runs all tests")
    parser.add_argument("--trace", type=Path, required=True)
    parser.add_argument("--count", type=int, default=40)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--function", action="append", help="break this PATH:NAME instead of drawing functions")
    parser.add_argument("--predict", action="store_true")
    parser.add_argument("--cortex", default=str(Path(sys.executable).with_name("cortex")))
    options = parser.parse_args()
    if not options.trace.exists():
        options.trace.write_text(json.dumps(trace_suite(options.clone, options.suite)), encoding="utf-8")
    trace = json.loads(options.trace.read_text(encoding="utf-8"))
    suite = trace.pop("")
    drawn = options.function or random.Random(options.seed).sample(sorted(trace), min(options.count, len(trace)))
    caught = narrow = 0
    for address in drawn:
        answer = run_shell(options.clone, shlex.join([options.cortex, "code", "tests", address, "--json"]))
        commands = json.loads(answer.stdout)["commands"]
        selected = select_tests(commands, suite)
        executing = selected.intersection(trace[address])
        is_caught = bool(executing) if options.predict else is_break_caught(options.clone, address, commands)
        caught += is_caught
        narrow += 0 < len(selected) < len(suite) / 3
        counts = f"runs {len(selected)} tests, with {len(executing)} of the {len(trace[address])} that execute it"
        print(f"{'caught' if is_caught else 'MISSED'} {address}: {counts}", flush=True)
    print(f"{len(suite)} tests execute {len(trace)} functions.")
    print(f"Caught {caught} of {len(drawn)}. {narrow} commands run under a third of the suite.")


if __name__ == "__main__":
    main()
