"""Locks, commands and flushes over the network and through MCP."""

from pathlib import Path

import pytest
from tests.mcp.client import connect_client

import cortex
from cortex.errors import LockConflict
from nodes import run_server


def test_a_remote_agent_locks_edits_and_flushes(tmp_path: Path) -> None:
    root = tmp_path / "shop"
    with run_server(tmp_path, CORTEX_CODE_WORKER="off") as node, cortex.open(node.url, key=node.key) as admin:
        admin.workspace_create("shop", str(root))
        admin.command_set("test", "grep new a.txt", allow_remote=True)
        with cortex.open(node.url, key=admin.create_key(name="ada", scopes=["write"]).secret) as agent:
            agent.workspace_fork("draft")
            tokens = [agent.lock_take("a.txt").token]
            agent.vfs_create_file("a.txt", "new", tree="draft", lock_tokens=tokens)
            with pytest.raises(LockConflict):
                admin.flush_run("draft")
            assert agent.flush_preview("draft", lock_tokens=tokens).ok
            report = agent.flush_run("draft", checks=["test"], lock_tokens=tokens)

        assert (root / "a.txt").read_text() == "new"
        assert admin.command_results().runs == report.checks


def test_a_model_resolves_a_conflict_and_flushes(tmp_path: Path) -> None:
    (root := tmp_path / "shop").mkdir()
    variables = {"CLAUDE_PROJECT_DIR": str(root), "CORTEX_CODE_WORKER": "off", "CORTEX_MCP_TOOLS": "all"}
    with connect_client(tmp_path, **variables) as client:
        client.text("cortex_workspace_fork", {"name": "draft"})
        client.text("cortex_vfs_create_file", {"path": "a.txt", "content": "new", "tree": "draft"})
        (root / "a.txt").write_text("other")

        assert "token" in client.text("cortex_lock_take", {"target": "a.txt", "tree": "draft"})
        assert "conflict" in client.text("cortex_flush_preview", {"tree": "draft"})
        client.text("cortex_flush_resolve", {"tree": "draft", "use": "tree"})
        client.text("cortex_flush_run", {"tree": "draft"})

    assert (root / "a.txt").read_text() == "new"


def test_a_model_learns_which_lines_cortex_merged(tmp_path: Path) -> None:
    (root := tmp_path / "shop").mkdir()
    variables = {"CLAUDE_PROJECT_DIR": str(root), "CORTEX_CODE_WORKER": "off", "CORTEX_MCP_TOOLS": "all"}
    with connect_client(tmp_path, **variables) as client:
        client.text("cortex_workspace_fork", {"name": "draft"})
        client.text("cortex_vfs_create_file", {"path": "a.py", "content": "import os\nimport re\n", "tree": "draft"})
        (root / "a.py").write_text("import os\nimport sys\n")

        text = client.text("cortex_flush_resolve", {"tree": "draft"})
        client.text("cortex_flush_run", {"tree": "draft"})

    assert "a.py:2-3: Cortex resolved a conflict that git could not; no check has run" in text
    assert (root / "a.py").read_text() == "import os\nimport re\nimport sys\n"
