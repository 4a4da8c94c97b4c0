"""Every interface returns the same result for a code query."""

import json
from pathlib import Path

import httpx2
import msgspec
import pytest
from tests.mcp.client import connect_client

import cortex
from cortex.cli.main import main
from cortex.code.answers.text import format_answer
from nodes import run_server
from repositories import Repository

INLINE = {"CORTEX_CODE_WORKER": "off", "CORTEX_CODE_DEADLINE_MS": "120000"}
FILES = {
    "billing.py": "import cart\ndef charge(): print()\nclass Bill: pass\nclass Reminder(Bill): pass",
    "cart.py": "from billing import charge\ndef checkout(): charge()",
    "test_cart.py": "import cart\ndef test_checkout(): cart.checkout()",
}
QUESTIONS = {
    **{command: {"name": "charge"} for command in ("show", "callers", "callees", "references", "impact", "tests")},
    **{command: {"path": "billing.py"} for command in ("map", "dependencies", "cycles", "unused")},
    "outline": {"name": "billing.py"},
    "hierarchy": {"name": "Bill"},
    "paths": {"source": "test_checkout", "target": "charge"},
}


def test_python_rest_mcp_and_commands_agree(
    repository: Repository, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    root = str(repository.write(FILES).commit().root)
    monkeypatch.chdir(root)
    for name, value in (repository.home.environ | INLINE).items():
        monkeypatch.setenv(name, value)

    with (
        run_server(tmp_path, **INLINE) as node,
        cortex.open(node.url, key=node.key) as memory,
        httpx2.Client(headers={"authorization": f"Bearer {node.key}"}, trust_env=False, timeout=120) as http,
        connect_client(tmp_path / "home", CLAUDE_PROJECT_DIR=root, CORTEX_MCP_TOOLS="all", **INLINE) as client,
    ):
        memory.workspace_create("shop", root)
        for command, arguments in QUESTIONS.items():
            answer = getattr(memory, f"code_{command}")(**arguments, workspace="shop")
            by_rest = http.get(f"{node.url}/v1/code/{command}", params=arguments | {"workspace": "shop"}).json()

            assert main(["code", command, *arguments.values(), "--json"]) == 0
            assert msgspec.to_builtins(answer) == by_rest == json.loads(capsys.readouterr().out)
            assert "\n".join(format_answer(answer)) in client.text(f"cortex_code_{command}", arguments)

        repository.git("switch", "-qc", "feature")
        repository.write({"billing.py": FILES["billing.py"].replace("print()", "pass")}).commit()
        for arguments in ({}, {"since": "HEAD~1"}):
            answer = memory.code_tests(since=arguments.get("since"), workspace="shop")
            by_rest = http.get(f"{node.url}/v1/code/tests", params=arguments | {"workspace": "shop"}).json()

            assert answer.commands == ["python -m pytest test_cart.py::test_checkout"]
            assert main(["code", "tests", *(f"--since={since}" for since in arguments.values()), "--json"]) == 0
            assert msgspec.to_builtins(answer) == by_rest == json.loads(capsys.readouterr().out)
            assert "\n".join(format_answer(answer)) in client.text("cortex_code_callers", arguments | {"mode": "tests"})
