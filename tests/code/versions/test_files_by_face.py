"""Files over MCP with the earlier design's names, in pipes, and in Python."""

import re
import sys
from functools import partial

import pytest
from tests.code.test_code_access_by_face import call_over_http
from tests.mcp.client import connect_client

import cortex
import forked
from cortex.code.vfs.jobs import CreateFile
from cortex.errors import Forbidden
from cortex.requests import CreateWorkspace
from nodes import run_server


@pytest.mark.parametrize("separator", [".", "_"])
def test_specified_workflow_runs_over_mcp(tmp_path, separator):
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
    with connect_client(tmp_path / "home", CORTEX_MCP_TOOLS="all", CORTEX_CODE_WORKER="off") as client:
        *_, units, found = (client.text(name.replace(".", separator), given) for name, given in calls.items())

    assert "add" in units
    assert "src/lib.rs" in found
    assert source == (tmp_path / "not/yet/src/lib.rs").read_text()


def test_a_model_finds_and_restores_a_file_and_reads_it_in_parts(repository, tmp_path):
    text = "".join(f"línea {number}\n" for number in range(9_000))
    variables = {"CLAUDE_PROJECT_DIR": str(repository.root), "CORTEX_MCP_TOOLS": "all", "CORTEX_CODE_WORKER": "off"}
    repository.write({"notes.txt": text})

    with connect_client(tmp_path / "home", **variables) as client:
        listed = client.text("cortex_vfs_restore", {})
        repository.git("clean", "-fq")
        client.text("cortex_vfs_restore", {"path": str(repository.root / "notes.txt")})
        head, _, part = client.text("cortex_vfs_read", {"path": "notes.txt"}).partition("\n")

    assert "notes.txt  v1" in listed
    assert text.encode() == (repository.root / "notes.txt").read_bytes()
    assert text.encode()[: int(re.search(r"offset (\d+)", head)[1])] == part.encode()


def test_pipes_carry_exact_bytes(repository):
    content = b"\xff\0\t \r\n"
    command = [sys.executable, "-P", "-m", "cortex", "vfs"]
    place = {"cwd": repository.root, "env": repository.home.environ}

    forked.check_output([*command, "write", "a", "-"], input=content, **place)

    assert content == forked.check_output([*command, "read", "a"], **place)


def test_python_writes_and_restores(repository, tmp_path, monkeypatch):
    monkeypatch.chdir(repository.write({"a": "first"}).root)

    with cortex.open(tmp_path / "memory.db", code_worker="off", embedder_kind="none") as memory:
        memory.vfs_write("a", "second", expected_version=1)
        memory.vfs_restore("a")

        assert memory.vfs_read("a").content == "first"


def test_key_cannot_read_secrets_and_project_deletion_notes_versions(repository, tmp_path):
    repository.write({"secrets.yaml": "token: hunter"}).commit()
    repository.write({"secrets.yaml": None, "credentials.json": '{"token": "hunter"}', "a": "plain"})

    with (
        run_server(tmp_path, CORTEX_CODE_WORKER="off") as node,
        cortex.open(node.url, key=node.key, project="shop") as admin,
    ):
        admin.workspace_create("store", str(repository.root))
        key = admin.create_key(name="agent", scopes=["write"]).secret
        with cortex.open(node.url, key=key, project="shop") as agent:
            for ask in (
                lambda: agent.vfs_read("credentials.json"),
                lambda: agent.vfs_read("secrets.yaml", tree="HEAD"),
                lambda: agent.vfs_copy("credentials.json", "copy"),
            ):
                with pytest.raises(Forbidden):
                    ask()
            assert agent.vfs_read("a").content == "plain"
            assert "hunter" not in repr(agent.vfs_diff())
        assert admin.code_index().units == 0
        assert "hunter" in admin.vfs_read("credentials.json").content
        admin.store("Prices are in cents")
        for yes in (False, True):
            assert "cortex workspace delete store --force" in admin.delete_project("shop", yes=yes).note


def test_tools_respect_key_scope_and_projects_after_a_rename(repository, tmp_path):
    outside = tmp_path / "outside"
    outside.mkdir()
    (repository.root / "link").symlink_to(outside)
    grants = [("read", "shop"), ("write", "shop"), ("admin", "store")]

    with (
        run_server(tmp_path, CORTEX_CODE_WORKER="off") as node,
        cortex.open(node.url, key=node.key, project="shop") as admin,
    ):
        admin.workspace_create("shop", str(repository.commit().root))
        keys = [admin.create_key(name=scope, scopes=[scope], projects=[project]).secret for scope, project in grants]
        reader, writer, other = (
            partial(call_over_http, node.url, key, "cortex.vfs.create_file", content="x") for key in keys
        )
        for key in keys:
            reply = call_over_http(node.url, key, "cortex.workspace.create", name="x", root_path=str(outside))
            assert ("forbidden" if key == keys[-1] else "Unknown tool") in reply
        assert "Unknown tool" in reader(path="no")
        assert "not_found" in other(path="no", workspace="shop")
        assert "not_found" in writer(path="no", tree=str(outside))
        assert "not_found" in writer(path="no", workspace=str(outside))
        for path in ("../outside/no", "link/no", ".git/hooks/no", "before"):
            writer(path=path)
        admin.store("Prices are in cents")
        admin.rename_project("shop", "store")
        assert "not_found" in writer(path="no")
        other(path="after")

    assert list(tmp_path.rglob("no")) == []
    assert repository.git("status", "--porcelain") == "?? after\n?? before"


def test_creating_a_file_does_not_reach_the_users_settings(repository, tmp_path, monkeypatch):
    home = tmp_path / "user"
    for name in ("HOME", "USERPROFILE"):
        monkeypatch.setenv(name, str(home))
    task = repository.commit().add_worktree("task", home / ".codex/worktrees/task")

    for name, root, path in (("home", home, ".zshenv"), ("ssh", home / ".ssh", "config")):
        repository.ask(CreateWorkspace(name=name, root_path=str(root)))
        with pytest.raises(Forbidden, match="hidden file in the home folder"):
            repository.ask(CreateFile(workspace=name, path=path, content="x"))

    task.ask(CreateFile(path=".gitignore", content="x"))
    assert (task.root / ".gitignore").read_text() == "x"
