"""The tree and tools that each interface uses, and lazy import of code memory."""

import json
import subprocess
import sys
from pathlib import Path

import httpx2
import msgspec
import pytest
from tests.mcp.client import INITIALIZE, connect_client, spawn_server

import cortex
from cortex.base.project_patterns import MixedAccess
from cortex.code.jobs import WorkspaceJob
from cortex.code.worker import launch
from cortex.dispatch.catalog import BY_NAME, OPERATIONS
from cortex.mcp import initialize, tools
from cortex.memory.gate.project_access import ProjectAccess
from cortex.ops.permissions import Permissions
from cortex.requests import CreateWorkspace, ListWorkspaces
from nodes import run_server
from repositories import CodeHome, Repository

INLINE = {"CORTEX_CODE_WORKER": "off"}

USE_THE_MEMORY = """
import sys, cortex
from cortex.cli.main import main
assert main(["store", "Orders ship on Friday"]) == main(["search", "orders"]) == 0
assert not {"cortex.dispatch.memory_operations", "cortex.documents.formats"} & set(sys.modules)
import cortex.requests, cortex.cli.node, cortex.mcp.transports.stdio_local, cortex.hooks.command
from cortex.mcp.tools import ToolCatalog
from cortex.ops.permissions import EVERYTHING
with cortex.open() as memory:
    memory.search("orders")
assert ToolCatalog().offer(cortex.settings.load(flags={"mcp_tools": "trust"}), EVERYTHING).listed
print([name for name in sys.modules if name.startswith(("cortex.code", "cortex.bench", "tree_sitter"))])
"""


def test_the_memory_imports_nothing_of_code_memory(repository: Repository) -> None:
    environ = repository.home.environ | {"CORTEX_EMBEDDER_KIND": "none"}

    printed = subprocess.check_output(
        [sys.executable, "-c", USE_THE_MEMORY], cwd=repository.root, env=environ, text=True
    )

    assert printed.splitlines()[-1] == "[]"
    assert not repository.home.settings.code_folder.exists()


def test_a_command_needs_no_init_and_leaves_a_worker_until_it_is_stopped(tmp_path: Path) -> None:
    with CodeHome(tmp_path / "home", code_worker="on") as home:
        repository = Repository(tmp_path / "shop", home).write({"a.py": "def f(): pass"}).commit()

        indexed = repository.run_cli("code", "index")
        stopped = repository.run_cli("code", "stop", "--json")

        assert indexed.returncode == 0
        assert len(json.loads(stopped.stdout)["pids"]) == 1
        assert not home.settings.db.exists()


def test_jobs_run_in_the_calling_process_where_no_worker_starts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(launch, "COMMAND", (sys.executable, "-c", "raise PermissionError"))

    with CodeHome(tmp_path, code_worker="on") as home:
        assert home.ask(ListWorkspaces()).workspaces == []


def test_code_memory_can_be_turned_off(tmp_path: Path) -> None:
    with CodeHome(tmp_path, code_enabled="off") as home, pytest.raises(cortex.Unavailable, match="turned off"):
        home.ask(ListWorkspaces())


def test_python_follows_the_working_directory(
    repository: Repository, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    other = repository.commit().add_worktree("task")

    with cortex.open(tmp_path / "memory.db", code_worker="off", embedder_kind="none") as memory:
        for folder in (repository.root, other.root):
            monkeypatch.chdir(folder)
            assert str(folder) == memory.code_status().tree.root


def test_mcp_client_queries_its_current_folder(repository: Repository, tmp_path: Path) -> None:
    repository.write({"a.py": "def first(): pass"}).commit()
    other = repository.add_worktree("task").write({"a.py": "def second(): pass"})
    variables = {
        "CLAUDE_PROJECT_DIR": str(repository.root),
        "CORTEX_PROJECT": "named",
        "CORTEX_MCP_TOOLS": "memory,code",
    }

    with spawn_server(tmp_path / "home", **INLINE, **variables) as client:
        instructions = client.initialize()["result"]["instructions"]
        listed = {tool["name"] for tool in client.ask("tools/list")["result"]["tools"]}
        here = client.text("cortex_code_show", {"path": "a.py"})
        there = client.text("cortex_code_show", {"path": "a.py", "tree": str(other.root)})

    assert instructions[: tools.MCP_TEXT_CHARS_MAX] == f"{initialize.INSTRUCTIONS}\n{initialize.CODE_INSTRUCTIONS}"
    assert listed & {"cortex_store", "cortex_code_callers", "cortex_votes"} == {"cortex_store", "cortex_code_callers"}
    assert "first" in here
    assert "second" in there


def test_tools_default_to_a_new_workspace(repository: Repository, tmp_path: Path) -> None:
    root = tmp_path / "new"
    variables = {"CLAUDE_PROJECT_DIR": str(repository.root), "CORTEX_MCP_TOOLS": "all", **INLINE}

    with connect_client(tmp_path / "home", **variables) as client:
        client.call("cortex.workspace.create", {"name": "new", "root_path": str(root), "workspace_type": "python"})
        Repository(root, repository.home, git=False).write({"a.py": "def fresh(): pass"})
        units = client.text("cortex.code.list_units", {"path": "/a.py"})

    assert "fresh" in units


def call_over_http(url: str, key: str, tool: str, **arguments: str) -> str:
    headers = {"authorization": f"Bearer {key}", "accept": "application/json, text/event-stream"}
    with httpx2.Client(headers=headers, params={"tools": "all"}, trust_env=False, timeout=120) as http:
        hello = http.post(f"{url}/mcp", json={"jsonrpc": "2.0", "id": 1, "method": "initialize", "params": INITIALIZE})
        assert json.dumps(initialize.CODE_INSTRUCTIONS)[1:] in hello.text
        call = {"jsonrpc": "2.0", "id": 2, "method": "tools/call", "params": {"name": tool, "arguments": arguments}}
        return http.post(f"{url}/mcp", json=call, headers={"mcp-session-id": hello.headers["mcp-session-id"]}).text


def test_a_key_reaches_only_registered_workspaces_of_its_projects(repository: Repository, tmp_path: Path) -> None:
    root = str(repository.write({"a.py": "def charge(): pass"}).root)

    with run_server(tmp_path, **INLINE) as node, cortex.open(node.url, key=node.key, project="shop") as admin:
        reader, stranger = (
            admin.create_key(name=name, scopes=["read"], projects=[name]).secret for name in ("shop", "other")
        )
        unregistered = call_over_http(node.url, reader, "cortex.code.list_units", path="a.py", tree=root)
        refused = call_over_http(node.url, reader, "cortex.workspace.create", name="shop", root_path=root)
        admin.workspace_create("shop", root)
        seen, hidden = (
            call_over_http(node.url, key, "cortex.code.list_units", path="a.py") for key in (reader, stranger)
        )

    assert "not_found" in unregistered
    assert "Unknown tool" in refused
    assert "charge" in seen
    assert "not_found" in hidden


def test_workspace_of_a_read_only_project_refuses_every_change(repository: Repository) -> None:
    repository.write({"a.py": "def charge(): pass"}).ask(CreateWorkspace(name="shop"))
    reader = Permissions("admin", ProjectAccess(("*",)), key="k", mixed=MixedAccess(("other",), ("*",)))
    writer = Permissions("admin", ProjectAccess(("*",)), key="k", mixed=MixedAccess(("*",), ("other",)))
    jobs = [each.request for each in OPERATIONS if issubclass(each.request, WorkspaceJob) and each.effect == "write"]

    def ask(job: type[WorkspaceJob[msgspec.Struct]], grant: Permissions) -> object:
        required = {field.name: "charge" for field in msgspec.structs.fields(job) if field.required}
        return repository.ask(job(**required | {"workspace": "shop"}), folder=None, grant=grant)

    refusals = []
    for job in jobs:
        with pytest.raises(cortex.CortexError) as refused:  # some jobs fail earlier, on their arguments
            ask(job, reader)
        refusals.append(str(refused.value))

    assert sum("is read-only for you" in text for text in refusals) >= 15
    assert ask(BY_NAME["code.status"].request, reader)
    assert ask(BY_NAME["vfs.snapshot"].request, writer)


def test_workspace_is_invisible_to_a_key_for_other_projects(
    repository: Repository,
) -> None:
    stranger = Permissions("admin", ProjectAccess(("other",)), key="k")
    jobs = [each.request for each in OPERATIONS if issubclass(each.request, WorkspaceJob)]

    def refusal(job: type[WorkspaceJob[msgspec.Struct]]) -> str:
        required = {field.name: "charge" for field in msgspec.structs.fields(job) if field.required}
        with pytest.raises(cortex.CortexError) as refused:
            repository.ask(job(**required | {"workspace": "shop"}), folder=None, grant=stranger, project="other")
        return str(refused.value)

    before = list(map(refusal, jobs))
    repository.write({"a.py": "def charge(): pass"}).ask(CreateWorkspace(name="shop"))

    assert list(map(refusal, jobs)) == before
    assert sum("there is no workspace" in text for text in before) >= 15
    assert repository.ask(ListWorkspaces(), folder=None, grant=stranger).workspaces == []
