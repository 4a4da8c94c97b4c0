"""The index is shared by worktrees, and survives crashes, damage and files that break the parser."""

import json
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import apsw
import pytest
from msgspec.structs import replace
from tests.code.trees.observer import Observer, define
from tests.repositories import Repository

from cortex.code.index import blob_rows, indexer
from cortex.code.index.parsers import LARGE_FILE_BYTES, MEDIUM_FILE_BYTES, ParserPool
from cortex.code.resolve.edges import CodeEdge
from cortex.code.storage import hold_lock
from cortex.code.trees import open_trees
from cortex.code.units import UnitId
from cortex.code.workspaces.jobs import IndexCode, ShowIndexStatus, VerifyWorkspace
from cortex.code.workspaces.workspace import collect_garbage

MODULES = {f"m{number}.py": define(f"f{number}") for number in range(30)}
DENSE_SOURCE = "f(a, [b, c])\n" * 75_000
KILLED_AFTER_TEN_FILES = """
import os, sys
from pathlib import Path
from cortex.code.index import indexer
from tests.code.trees.observer import Observer
indexer._COMMIT_SECONDS = -1
workspace = Observer(Path(sys.argv[1]), Path(sys.argv[2])).workspace
workspace.view(workspace.tree(), lambda done, total, label: done == 10 and os.kill(os.getpid(), 9))
"""


def find_index(repository: Repository) -> Path:
    return next(repository.home.settings.code_folder.glob("*/index.db"))


def test_a_second_worktree_parses_only_what_differs(repository: Repository) -> None:
    first = repository.write(MODULES).commit().ask(IndexCode())

    second = repository.add_worktree("fix").write({"m1.py": define("edited")}).ask(IndexCode())

    assert first.parsed == 30
    assert second.parsed == 1
    assert second.units == 30
    assert second.lines == 60
    assert second.languages == {"python": 30}
    assert second.tree.branch == "fix"


def test_indexing_resumes_after_a_kill(repository: Repository) -> None:
    arguments = [repository.write(MODULES).root, repository.home.settings.code_folder]
    subprocess.run(
        [sys.executable, "-c", KILLED_AFTER_TEN_FILES, *arguments], cwd=Path(__file__).parents[3], check=False
    )

    status = repository.ask(IndexCode())

    assert status.parsed == 20
    assert status.units == 30


def test_files_of_all_sizes_are_parsed_in_one_run(repository: Repository) -> None:
    sizes = {"large": LARGE_FILE_BYTES, "medium": MEDIUM_FILE_BYTES}
    repository.write(MODULES | {f"{name}.py": define(name) + "#" * size for name, size in sizes.items()})

    status = repository.ask(IndexCode())

    assert status.parsed == 32
    assert status.units == 32


def test_two_processes_parse_each_file_once(repository: Repository) -> None:
    repository.write(MODULES | {"msgspec.py": "raise SystemExit('code of the repository was run')"})

    with ThreadPoolExecutor() as threads:
        runs = list(threads.map(lambda _: repository.run_cli("code", "index", "--json"), range(2)))

    statuses = [json.loads(run.stdout) for run in runs]
    assert [status["units"] for status in statuses] == [30, 30]
    assert sum(status["parsed"] for status in statuses) == 31


def test_past_its_deadline_a_view_is_partial_and_finished_later(repository: Repository, observer: Observer) -> None:
    repository.write({"a.py": define("one")})
    workspace = observer.workspace
    with hold_lock(workspace.folder / "parse.lock"):
        view = workspace.view(workspace.tree(), deadline=0)
    assert "partial: 1 file not indexed yet" in view.info.describe()

    while workspace.work():
        pass

    assert view.info.pending == 0
    assert list(view.list_unit_names()) == ["one"]


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux enforces both limits")
@pytest.mark.parametrize("limit", [{"seconds_max": 0.2}, {"bytes_max": 64 << 20}], ids=["time", "memory"])
def test_a_file_that_breaks_the_parser_is_quarantined_once(
    repository: Repository, monkeypatch: pytest.MonkeyPatch, limit: dict[str, int]
) -> None:
    repository.write({"a.py": define("one")}).ask(IndexCode())
    with closing(ParserPool(**limit)) as limited, monkeypatch.context() as patch:
        patch.setattr(indexer, "PARSERS", limited)
        repository.write({"dense.py": DENSE_SOURCE}).ask(IndexCode())
    repository.home.close()

    status = repository.ask(ShowIndexStatus())

    assert status.tree.quarantined == ["dense.py"]
    assert status.tree.pending == 0
    assert status.units == 1
    assert "quarantined: dense.py" in status.tree.describe()


def test_quarantined_files_are_parsed_again_on_request(repository: Repository, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(ParserPool, "derive", lambda *_: indexer.skip_blob("python", 1, "quarantined"))
        repository.write({"a.py": define("one")}).ask(IndexCode())

    assert [repository.ask(IndexCode(retry=retry)).units for retry in (False, True)] == [0, 1]


@pytest.mark.parametrize("damage", ["junk", "truncated", "overwritten"])
def test_a_damaged_index_file_is_rebuilt(repository: Repository, damage: str) -> None:
    repository.write({"a.py": define("one")}).ask(IndexCode())
    repository.home.close()
    data = find_index(repository).read_bytes()
    damaged = {"junk": b"junk" * 999, "truncated": data[:9000], "overwritten": data[:12288].ljust(len(data), b"\7")}
    find_index(repository).write_bytes(damaged[damage])

    status = repository.ask(IndexCode())

    assert status.parsed == 1
    assert status.units == 1


@pytest.mark.parametrize(
    "sql", ["UPDATE state SET version = 'old'", "UPDATE parsed SET units = x'00'", "DROP TABLE name"]
)
def test_index_corrupted_while_open_is_rebuilt(repository: Repository, observer: Observer, sql: str) -> None:
    repository.write({"a.py": define("one")})
    observer.files()

    with closing(apsw.Connection(str(observer.workspace.index.path))) as db:
        db.execute(sql)
        assert len(observer.ask(lambda view: view.find_units_by_name("one"))) == 1


def test_an_index_that_is_deleted_while_open_is_rebuilt(repository: Repository) -> None:
    repository.write({"a.py": define("one")}).ask(IndexCode())

    find_index(repository).unlink()

    assert [repository.ask(IndexCode(rebuild=rebuild)).parsed for rebuild in (False, False, True)] == [1, 0, 1]


def test_verify_finds_damage_that_queries_have_not_hit(repository: Repository) -> None:
    repository.write({"a.py": define("one")}).ask(IndexCode())
    repository.home.close()
    with closing(apsw.Connection(str(find_index(repository)))) as db:
        db.execute("UPDATE parsed SET form = x'00'")

    assert [len(repository.ask(VerifyWorkspace()).repairs) for _ in range(2)] == [1, 0]


def test_the_size_cap_of_each_question_counts(repository: Repository, observer: Observer) -> None:
    repository.write({"at.py": define("at").ljust(1024, "#"), "over.py": define("over").ljust(1025, "#")})

    for file_kb, expected in [(1, ["at"]), (2, ["at", "over"]), (1, ["at"])]:
        observer.settings = replace(observer.settings, file_kb=file_kb)
        assert observer.names() == expected


def test_only_blobs_that_no_tree_uses_are_collected(repository: Repository, observer: Observer) -> None:
    repository.write({"a.py": define("committed")}).commit()
    for name in ("stays", "goes"):
        repository.add_worktree(name).write({"b.py": define(name)})
        observer.files(name)
    repository.git("worktree", "remove", "--force", "goes")
    observer.restart()
    workspace = observer.workspace
    counts = []

    for later in (0, blob_rows.UNUSED_SECONDS_MAX + 1):
        list(collect_garbage(workspace.index, workspace.trees, int(time.time()) + later))
        counts.append(workspace.index.db.execute("SELECT count(*) FROM parsed").get)

    assert counts == [3, 2]
    assert observer.names("stays") == ["committed", "stays"]
    assert workspace.indexer.parsed_count == 0


def test_only_a_few_trees_stay_open(
    repository: Repository, observer: Observer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(open_trees, "OPEN_TREES_MAX", 2)
    repository.commit()
    for name in "abc":
        repository.add_worktree(name).write({"a.py": define(name)})

    assert [[name] for name in "abca"] == [observer.names(name) for name in "abca"]
    workspace = observer.workspace
    siblings = observer.ask(lambda view: {tree.name for tree in workspace.siblings(view.tree)})
    assert siblings == {"a", "b", "c"}
    assert len(workspace.trees.by_key) == 2
    assert repository.root in workspace.trees.by_key


def test_recent_callers_are_recomputed_in_the_background_after_an_edit(
    repository: Repository, observer: Observer
) -> None:
    one = UnitId("a.py", 1)
    repository.write({"a.py": define("one"), "gone.py": define("gone")})
    observer.ask(lambda view: [view.resolver.callers(unit) for unit in (one, UnitId("gone.py", 1))])
    repository.write({"b.py": "import a\na.one()", "gone.py": None})
    assert observer.ask(lambda view: view.resolver.callers(one, deadline=0)).partial

    while observer.workspace.work():
        pass

    ready = observer.ask(lambda view: view.resolver.callers(one, deadline=0))
    assert ready.partial is False
    assert [edge.source.path for edge in ready.edges] == ["b.py"]


def test_a_new_view_takes_nothing_outdated_from_its_sibling(repository: Repository, observer: Observer) -> None:
    files = {"a.py": define("old"), "b.py": define("same"), "broken.py": "x(\n", "tool": "#!/bin/sh\n"}
    second = repository.write(files | {"gone.py": define("gone")}).commit().add_worktree("fix")
    observer.names()
    for worktree in (repository, second):
        worktree.write({"a.py": define("new")})
        (worktree.root / "gone.py").unlink()
    observer.workspace.refresh(observer.workspace.tree())

    found = observer.ask(
        lambda view: (list(view.list_unit_names()), list(view.syntax_errors), view.language("tool")), "fix"
    )

    assert found == (["new", "same"], ["broken.py"], "shell")


def test_the_tree_in_use_keeps_its_answers_when_memory_is_short(repository: Repository, observer: Observer) -> None:
    def find_callers(deadline: float | None = None) -> tuple[CodeEdge, ...]:
        return observer.ask(lambda view: view.resolver.callers(UnitId("a.py", 1), deadline=deadline).edges)

    repository.write({"a.py": define("one") + "one()\n" * 1_000})
    first = find_callers()

    observer.workspace.trim_in_use()

    assert first == find_callers(deadline=0)  # only a cached result needs no time
    repository.write({"a.py": define("one") + "one()\n"})
    assert len(first) == 1_000
    assert len(find_callers()) == 1


def test_constructor_references_include_possible_super_calls(repository: Repository, observer: Observer) -> None:
    body = "    def __init__(self):\n        super().__init__()\n"
    repository.write(
        {
            "base.py": "class Base:\n    def __init__(self): pass\nclass Other:\n    def __init__(self): pass\n",
            "child.py": f"from base import Base\nclass Child(Base):\n{body}",
            "unrelated.py": f"from base import Other\nclass Unrelated(Other):\n{body}",
            "mixin.py": f"from base import Base\nclass Mixin:\n{body}class Both(Mixin, Base): pass\n",
        }
    )

    edges = observer.ask(lambda view: view.resolver.references(UnitId("base.py", 2)).edges)

    assert {edge.source.path: edge.certainty for edge in edges} == {"child.py": "certain", "mixin.py": "possible"}
