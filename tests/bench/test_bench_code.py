"""The suite `code`: its generated project, and quick runs that give every published figure."""

import re
import sys
from pathlib import Path

import pytest

from cortex.bench import suites
from cortex.bench.code import answers, fixture
from cortex.bench.code.accuracy import build_tree
from cortex.bench.code.project import generate_project
from cortex.bench.figures import Benchmark, Task
from cortex.bench.steps import Options
from cortex.code.resolve.resolver import Resolver
from cortex.errors import Invalid
from repositories import Repository

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "benchmark-results.md"

on_linux = pytest.mark.skipif(sys.platform != "linux", reason="memory is read from /proc")


def run_quickly(**options: object) -> set[str]:
    result = suites.run(Options(suite="code", quick=True, **options))
    assert isinstance(result, Benchmark)
    assert [(figure.name, figure.note) for figure in result.figures if figure.value is None] == []
    return {figure.name for figure in result.figures}


def list_published_rows() -> list[str]:
    table = PAGE.read_text().partition("| **code** |")[2].partition("\n\n")[0]
    return re.findall(r"^\| ([^*].*?) \|", table, re.MULTILINE)


def test_generated_project_is_deterministic_and_valid() -> None:
    files = dict(generate_project(60))

    tree = build_tree({path: text.encode() for path, text in files.items()})

    assert list(generate_project(70))[:60] == list(files.items())
    assert [path for path in files if tree.parsed[path].error_lines] == []
    resolver = Resolver(tree)
    imported = {edge.target.path for path in files for edge in resolver.imports(path).edges if edge.target}
    assert {Path(path).suffix for path in imported} == {".py", ".ts"}


def test_answers_are_measured_through_a_worker(tmp_path: Path) -> None:
    measured = []
    for size in (6, 8):
        task = Task(probe="code answers", folder=str(tmp_path), quick=True, size=size)
        fixture.prepare(task)
        measured += answers.probe(task)

    figures = {figure.name: figure for figure in [*measured, *answers.compare_sizes(task)]}

    assert 4 == figures["6 files, callers, warm: p50"].samples == figures["6 files, edit to answer: p50"].samples
    assert {"6 files, second worktree: first answer", "6 files, second worktree: git status"} <= figures.keys()
    assert figures["8 against 6 files, callers, warm: p50"].samples == 3
    assert figures["8 files, worker restarts"].value == 0
    peak = figures["8 files, worker's peak memory: after searches"]
    assert peak.target.value == 110
    assert (sys.platform == "linux") == bool(peak.value)


@on_linux
@pytest.mark.soak
def test_repository_is_measured_on_a_clone_and_left_unchanged(repository: Repository) -> None:
    repository.write({"pay.py": "def charge():\n    return 1\n", "tax.go": "package tax\n\nfunc Add() {}\n"}).commit()
    before = {path: path.read_bytes() for path in repository.root.rglob("*") if path.is_file()}

    names = run_quickly(repository=str(repository.root))

    rows = {row.replace("1,500 files", repository.root.name) for row in list_published_rows() if row[:5] == "1,500"}
    assert rows
    assert set() == rows - names
    assert {path: path.read_bytes() for path in repository.root.rglob("*") if path.is_file()} == before


@on_linux
@pytest.mark.soak
def test_three_generated_sizes_give_every_published_row() -> None:
    names = run_quickly(files=(6, 60, 90))

    rows = {row.replace("65,000", "90").replace("15,000", "60").replace("1,500", "6") for row in list_published_rows()}
    assert rows - names == set()


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (Options(suite="code", repository="no such folder"), "not a git repository"),
        (Options(suite="code", repository=".", files=(10,)), "both --files and --repository"),
        (Options(suite="code", files=(0,)), "invalid --files: 0"),
        (Options(suite="memory", files=(10,)), "does not accept --files"),
    ],
)
def test_invalid_options_are_refused(options: Options, message: str) -> None:
    with pytest.raises(Invalid, match=message):
        suites.run(options)
