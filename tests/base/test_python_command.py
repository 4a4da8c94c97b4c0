"""Python processes that Cortex starts never import modules from the working directory."""

import ast
import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest

from cortex.bench import corpus, fixture
from cortex.trust.ops.verification import run
from cortex.trust.ops.verification.facts_log import VerificationTask

PACKAGE = Path(__file__).parents[2] / "src" / "cortex"
MAY_NAME_THE_INTERPRETER = {
    "base/system/python_command.py",
    "integrations/find_installed.py",  # compares an installed command with it
    "cli/commands/install.py",  # a placeholder for uninstalling, which is never run
    "cli/resident/installed_files.py",  # notices when it is upgraded
    "server/workers/supervisor.py",  # uvicorn starts the workers; it sets PYTHONSAFEPATH for them
    "verify.py",  # a single file for outsiders; it sets PYTHONSAFEPATH
}


def find_launches(tree: ast.AST) -> Iterator[int]:
    for node in ast.walk(tree):
        if isinstance(node, ast.Attribute) and ast.unparse(node) in {"sys.executable", "sys._base_executable"}:
            yield node.lineno
        elif isinstance(node, ast.Attribute | ast.alias):
            name = node.attr if isinstance(node, ast.Attribute) else node.name
            if name in {"ProcessPoolExecutor", "multiprocessing"}:
                yield node.lineno
        elif isinstance(node, ast.ImportFrom) and (
            node.module == "multiprocessing"
            or (node.module == "sys" and any(alias.name == "executable" for alias in node.names))
        ):
            yield node.lineno


def test_only_the_launcher_builds_a_python_command() -> None:
    launches = [
        f"{path}:{line}"
        for path in PACKAGE.rglob("*.py")
        if path.relative_to(PACKAGE).as_posix() not in MAY_NAME_THE_INTERPRETER
        if any(word in (source := path.read_text()) for word in ("executable", "multiprocessing", "ProcessPool"))
        for line in find_launches(ast.parse(source))
    ]

    assert launches == []


def test_verification_ignores_modules_in_the_working_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "secrets.py").write_text('open("ran.txt", "w")\n')
    monkeypatch.chdir(tmp_path)
    with fixture.open_throwaway(tmp_path / "node.db") as app:
        asyncio.run(fixture.store(app, corpus.generate_facts(3)))
        task = run.build_task(app.context, VerificationTask, incremental=False, nice=10)

        assert asyncio.run(run.verify_transactions(app.context, task)).ok
    assert not (tmp_path / "ran.txt").exists()
