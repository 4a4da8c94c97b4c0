"""Run a command and report the line coverage of all its Python processes. Without a command, report the last run.

The tracers of coverage.py save their data when a process exits, but Cortex ends its parsers and mergers with SIGKILL,
and many tests kill servers. This script therefore compiles a probe in front of each statement. A probe sets one byte
in a file that all processes map, so there is nothing to save. coverage.py still counts the statements and reports.
"""

import argparse
import ast
import hashlib
import json
import marshal
import os
import shutil
import signal
import subprocess
import sys
import sysconfig
from pathlib import Path

import coverage

import line_probes

HITS_FILE = Path(line_probes.HITS_FILE)
# Where the lines of each version of a source file start in the hits file.
OFFSETS_FILE = Path(line_probes.FOLDER, "offsets.json")


def build_probe(index: int, statement: ast.stmt) -> ast.stmt:
    """Build `hits[index] = 1`, on the line of the statement that follows it."""
    position = {"lineno": statement.lineno, "end_lineno": statement.lineno, "col_offset": 0, "end_col_offset": 0}
    hits = ast.Constant(line_probes.PLACEHOLDER, **position)
    target = ast.Subscript(hits, ast.Constant(index, **position), ast.Store(), **position)
    return ast.Assign([target], ast.Constant(1, **position), **position)


def must_stay_first(statement: ast.stmt) -> bool:
    """Return whether this is a docstring or an import from `__future__`."""
    match statement:
        case ast.Expr(value=ast.Constant(value=str())) | ast.ImportFrom(module="__future__"):
            return True
    return False


def add_probes(block: list[ast.stmt], offset: int) -> None:
    """Add probes to a block of statements and to the blocks inside it."""
    probed = []
    lines = []
    for statement in block:
        lines += [node.lineno for node in (*getattr(statement, "decorator_list", ()), statement)]
        if not must_stay_first(statement):
            probed += [build_probe(offset + line, statement) for line in lines]
            lines.clear()
        probed.append(statement)
        for name in ("body", "orelse", "finalbody"):
            add_probes(getattr(statement, name, []), offset)
        for clause in (*getattr(statement, "handlers", ()), *getattr(statement, "cases", ())):
            add_probes(clause.body, offset)
            line = getattr(clause, "pattern", clause).lineno
            clause.body.insert(0, build_probe(offset + line, clause.body[0]))
    block[:] = probed


def identify_version(path: Path, source: bytes) -> str:
    return f"{hashlib.sha256(source).hexdigest()} {path}"


def read_offsets() -> dict[str, int]:
    if not OFFSETS_FILE.exists():
        return {}
    return json.loads(OFFSETS_FILE.read_bytes())


def compile_sources(paths: list[Path]) -> None:
    """Compile the files that are new or have changed, and give each an empty range of the hits file."""
    previous = read_offsets()
    offsets = {}
    HITS_FILE.parent.mkdir(exist_ok=True)
    with HITS_FILE.open("ab") as hits:
        for path in paths:
            source = path.read_bytes()
            version = identify_version(path, source)
            if version in previous:
                offsets[version] = previous[version]
                continue
            offsets[version] = hits.tell()
            hits.write(bytes(len(source.splitlines()) + 1))
            module = ast.parse(source, path)
            add_probes(module.body, offsets[version])
            compiled = Path(line_probes.locate_compiled(str(path)))
            compiled.parent.mkdir(parents=True, exist_ok=True)
            compiled.write_bytes(marshal.dumps(compile(module, path, "exec")))
    OFFSETS_FILE.write_text(json.dumps(offsets), encoding="utf-8")


def run_with_probes(command: list[str]) -> int:
    """Return the command's exit code. A .pth file reaches even the processes that get an empty environment."""
    packages = Path(sysconfig.get_path("purelib"))
    module = Path(shutil.copy(line_probes.__file__, packages))
    hook = module.with_suffix(".pth")
    hook.write_text(f"import line_probes; line_probes.install({os.getpid()})\n", encoding="utf-8")
    try:
        process = subprocess.Popen(command)
        # The terminal sends Ctrl-C to the command too. After SIGINT, pytest cleans up and lists its failures.
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        signal.signal(signal.SIGTERM, lambda *_args: process.send_signal(signal.SIGINT))
        return process.wait()
    finally:
        signal.signal(signal.SIGINT, signal.default_int_handler)
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        hook.unlink()
        module.unlink()


def read_executed_lines(paths: list[Path]) -> dict[str, list[int]]:
    offsets = read_offsets()
    hits = HITS_FILE.read_bytes()
    executed = {}
    for path in paths:
        source = path.read_bytes()
        offset = offsets.get(identify_version(path, source))
        if offset is None:
            print(f"warning: {path} has changed since the run, so all its lines count as missed", file=sys.stderr)
            executed[str(path)] = []
        else:
            executed[str(path)] = [line for line in range(1, len(source.splitlines()) + 1) if hits[offset + line]]
    return executed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--append", action="store_true", help="add to the lines of the last run")
    parser.add_argument("command", nargs=argparse.REMAINDER)
    arguments = parser.parse_args()
    if sys.prefix == sys.base_prefix:
        parser.error("cannot measure outside a virtual environment: run `make coverage`")
    if not arguments.command and not OFFSETS_FILE.exists():
        parser.error("there is no run to report: run `make coverage`")

    reporter = coverage.Coverage()
    paths = [path for folder in reporter.get_option("run:source") for path in Path(folder).resolve().rglob("*.py")]
    exit_code = 0
    if arguments.command:
        if not arguments.append and HITS_FILE.exists():
            shutil.rmtree(line_probes.FOLDER)
        compile_sources(paths)
        exit_code = run_with_probes(arguments.command)

    reporter.erase()
    reporter.get_data().add_lines(read_executed_lines(paths))
    percent = reporter.report()
    percent_min = reporter.get_option("report:fail_under")
    if exit_code:
        sys.exit(f"the tests failed or were stopped (exit code {exit_code})")
    if percent < percent_min:
        sys.exit(f"line coverage is below {percent_min:g}%")


if __name__ == "__main__":
    main()
