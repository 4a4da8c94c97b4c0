"""Files over MCP with the earlier design's names, in pipes, and in Python."""

import re
import subprocess
import sys

import pytest
from tests.mcp.client import connected

import cortex


@pytest.mark.parametrize("separator", [".", "_"])
def test_the_earlier_workflow_runs_over_mcp_with_the_default_tools(tmp_path, separator):
    source = "/// Add two numbers.\npub fn add(a: i32, b: i32) -> i32 { a + b }\n"
    calls = {
        "cortex.workspace.create": {
            "name": "new",
            "root_path": str(tmp_path / "not/yet"),
            "workspace_type": "rust_cargo",
        },
        "cortex.vfs.create_file": {"path": "/src/lib.rs", "content": source},
        "cortex.code.list_units": {"path": "/src/lib.rs"},
        "cortex.search.semantic": {"query": "add numbers", "limit": 5},
    }

    (tmp_path / "home").mkdir()
    with connected(tmp_path / "home", CORTEX_CODE_WORKER="off") as client:
        *_, units, found = (client.text(name.replace(".", separator), given) for name, given in calls.items())

    assert ("add" in units, "src/lib.rs" in found) == (True, True)
    assert source == (tmp_path / "not/yet/src/lib.rs").read_text()


def test_a_model_finds_and_restores_a_file_and_reads_it_in_parts(repository, tmp_path):
    text = "".join(f"línea {number}\n" for number in range(9_000))
    variables = {"CLAUDE_PROJECT_DIR": str(repository.root), "CORTEX_MCP_TOOLS": "all", "CORTEX_CODE_WORKER": "off"}
    repository.write({"notes.txt": text})

    with connected(tmp_path / "home", **variables) as client:
        listed = client.text("cortex_vfs_restore", {})
        repository.git("clean", "-fq")
        client.text("cortex_vfs_restore", {"path": str(repository.root / "notes.txt")})
        head, _, part = client.text("cortex_vfs_read", {"path": "notes.txt"}).partition("\n")

    assert "notes.txt  v1" in listed
    assert text.encode() == (repository.root / "notes.txt").read_bytes()
    assert text.encode()[: int(re.search(r"offset (\d+)", head)[1])] == part.encode()


def test_pipes_carry_exact_bytes(repository):
    content, command = b"\xff\0\t \r\n", [sys.executable, "-P", "-m", "cortex", "vfs"]
    place = {"cwd": repository.root, "env": repository.home.environ}

    subprocess.check_output([*command, "write", "a", "-"], input=content, **place)

    assert content == subprocess.check_output([*command, "read", "a"], **place)


def test_python_writes_and_restores(repository, tmp_path, monkeypatch):
    monkeypatch.chdir(repository.write({"a": "first"}).root)

    with cortex.open(tmp_path / "memory.db", code_worker="off", embedder_kind="none") as memory:
        memory.vfs_write("a", "second", expected_version=1)
        memory.vfs_restore("a")

        assert "first" == memory.vfs_read("a").content
