"""Imports at command start-up. The tests forbid slow modules, and `make compare` counts the rest."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

import cortex
from cortex.__main__ import LONG_RUNNING, SINGLE_THREADED, is_any_command
from cortex.cli.command_tree import _COMMAND_CLASSES, list_command_specs
from cortex.cli.main import main
from cortex.dispatch.catalog import OPERATIONS, load_module_operations
from cortex.memory.ops.export import download
from cortex.memory.ops.facts import browse, graph
from cortex.memory.review import waiting
from cortex.sessions.ops.activity import usage
from cortex.trust.ops.ledger import browse as ledger_browse
from repositories import CodeHome, Repository

ROOT = Path(__file__).parents[2]
HELP_LINES = [[], ["--help"], ["-h"], ["help"]]
# What `import cortex` loads.
PACKAGE_MODULES = {"cortex", "cortex.base"}

# Each of these brings many others with it, and no everyday command needs it.
SLOW_MODULES = {
    "cortex.cli.output.report_renderers",
    "cortex.documents.formats",
    "cortex.memory.graph.extract",
    "cortex.code.ops.operations",
    "cortex.memory.ops.erasure",
    "cortex.dispatch.memory_operations",
    "cortex.trust.ops.verification.schedule",
    "cortex.trust.ops.votes.ballots",
    "http.client",
    "numpy",
    "tomlrt",
    "wcwidth",
}

RUN_AND_LIST_MODULES = """
import sys
before = set(sys.modules)
from cortex.__main__ import main
code = main()
print("imported:", *sorted(set(sys.modules) - before), file=sys.stderr)
sys.exit(code)
"""


def run_command(*arguments: str, cwd: Path | None = None, **environ: str) -> tuple[str, set[str]]:
    """Run a command in a new process. Returns its output and the modules that it imported."""
    command = [sys.executable, "-c", RUN_AND_LIST_MODULES, *arguments]
    done = subprocess.run(command, capture_output=True, text=True, check=True, cwd=cwd, env=os.environ | environ)
    return done.stdout, set(done.stderr.rpartition("imported:")[2].split())


@pytest.mark.parametrize("has_private_file", [False, True])
@pytest.mark.parametrize("line", ["list", "store Friday", "search orders --mode text", "recall", "status"])
def test_an_everyday_command_imports_only_its_part(line: str, has_private_file: bool) -> None:
    assert main(["store", "Orders ship on Monday"]) == 0
    assert not has_private_file or main(["store", "--private", "The door code is in the drawer"]) == 0

    _, imported = run_command(*line.split())

    assert set() == imported & SLOW_MODULES


def test_cutting_and_wrapping_ascii_does_not_import_wcwidth() -> None:
    program = (
        "import sys; from cortex.cli import terminal\n"
        "terminal.cut([('one ↵ two…', False)], 5); terminal.wrap('one ↵ two…', 5)\n"
        "assert 'wcwidth' not in sys.modules"
    )

    subprocess.run([sys.executable, "-c", program], check=True)


def test_a_code_command_imports_only_its_part(tmp_path: Path) -> None:
    with CodeHome(tmp_path / "home", code_worker="on") as home:
        shop = Repository(tmp_path / "shop", home).write({"a.py": "def pay(): pass\ndef run(): pay()"}).commit()

        printed, imported = run_command("code", "callers", "pay", cwd=shop.root, **home.environ)

    assert "run" in printed
    assert set() == imported & {*SLOW_MODULES, "cortex.code.syntax", "cortex.memory.ops.facts.write"}


def test_embedding_does_not_import_masked_arrays() -> None:
    program = (
        "import sys, numpy; before = 'numpy.ma' in sys.modules\n"
        "from cortex.memory.embed import embedder, stub; embedder.embed_texts(stub.WordEmbedder(), ['orders'])\n"
        "assert before == ('numpy.ma' in sys.modules)"
    )

    subprocess.run([sys.executable, "-c", program], check=True)


def test_status_counts_the_review_queue_once(monkeypatch: pytest.MonkeyPatch) -> None:
    assert 0 == main(["store", "Orders ship on Monday"]) == main(["store", "--private", "The code is in the drawer"])
    files_counted: list[int] = []
    monkeypatch.setattr(
        waiting, "count_cases", lambda sources, *_, **__: files_counted.append(len(sources)) or waiting.CaseCounts(0, 0)
    )

    assert main(["status"]) == 0
    assert files_counted == [2]


def test_the_command_table_and_the_help_are_current() -> None:
    subprocess.run([sys.executable, ROOT / "scripts" / "generate" / "generate_commands.py", "--check"], check=True)


def test_modules_hold_only_operations_of_the_catalog() -> None:
    packages = tuple(
        f"cortex.{name}." for name in ("admin", "code.ops", "documents", "memory", "sessions", "sync", "trust")
    )
    modules = [name for name in sys.modules if name.startswith(packages)]
    # The dashboard's listings are copies of an operation, with its permissions, that no other interface offers.
    listings = (
        browse.browse_facts,
        download.download_facts,
        ledger_browse.list_changes,
        ledger_browse.list_scored_votes,
        ledger_browse.list_vote_entries,
        graph.read_mentions,
        browse.count_changes,
        browse.count_projects,
        browse.find_use_extremes,
        usage.read_fact_sessions,
        usage.read_sessions,
        usage.read_use,
    )

    found = {id(each) for name in modules for each in load_module_operations(name)}

    assert {id(each) for each in (*OPERATIONS, *listings)} == found


def test_response_format_does_not_depend_on_the_loaded_operation() -> None:
    outputs = {operation.response: operation.output for operation in OPERATIONS}

    assert [operation.name for operation in OPERATIONS if operation.output != outputs[operation.response]] == []


@pytest.mark.parametrize("arguments", HELP_LINES)
@pytest.mark.parametrize("columns", ["", "wide", "0", "60", "79", "80", "200"])
def test_precomputed_help_matches_click(
    arguments: list[str], columns: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("COLUMNS", columns)
    monkeypatch.setattr(sys, "__stdout__", None)  # as in a pipe, also under `pytest -s`

    printed, imported = run_command(*arguments)

    assert main(arguments) == 0
    assert capsys.readouterr().out == printed
    expected = {*PACKAGE_MODULES, "cortex.__main__", "cortex.base.module_path", "gc", "io"}
    assert columns in {"60", "79"} or imported <= expected


@pytest.mark.skipif(os.name == "nt", reason="needs a pseudo-terminal")
def test_the_help_fits_a_narrow_terminal() -> None:
    import termios

    screen, terminal = os.openpty()
    termios.tcsetwinsize(terminal, (24, 60))
    environ = {name: value for name, value in os.environ.items() if name != "COLUMNS"}
    with subprocess.Popen([sys.executable, "-m", "cortex"], stdout=terminal, env=environ), open(screen, "rb") as shown:  # noqa: PTH123
        widths = [len(line.rstrip()) for line in iter(shown.readline, b"Options:\r\n")]
    os.close(terminal)

    assert 50 < max(widths) <= 60


def test_completion_does_not_print_the_help() -> None:
    printed, imported = run_command(_CORTEX_COMPLETE="bash_complete", COMP_WORDS="cortex reca", COMP_CWORD="1")

    assert printed == "plain,recall\n"
    assert "cortex.dispatch.memory_operations" not in imported


def test_importing_the_package_imports_nothing_else() -> None:
    program = "import sys; before = set(sys.modules); import cortex; print(*set(sys.modules) - before)"

    assert set(subprocess.check_output([sys.executable, "-c", program], text=True).split()) == PACKAGE_MODULES


def test_public_names_load_on_first_use() -> None:
    program = "import cortex; assert cortex.errors.Locked; from cortex import *; print(Invalid, Cortex, __version__)"

    printed = subprocess.check_output([sys.executable, "-c", program], text=True)

    assert f"{cortex.Invalid} {cortex.Cortex} {cortex.__version__}\n" == printed
    assert set(cortex.__all__) <= set(dir(cortex))
    assert not hasattr(cortex, "missing")


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("serve --port 1", True),
        ("--db list --json mcp start", True),
        ("vfs --project=x watch", True),
        ("mirror status", False),
        ("search serve", False),
        ("--project review list", False),
    ],
)
def test_long_running_commands_are_recognized(line: str, expected: bool) -> None:
    assert is_any_command(line.split(), LONG_RUNNING) == expected


def test_every_command_with_settings_of_its_own_exists() -> None:
    assert {*LONG_RUNNING, *SINGLE_THREADED, *_COMMAND_CLASSES} <= {
        " ".join(line.words) for line in list_command_specs()
    }
