"""Tools in a real process: every listed tool is callable, and its result matches its schema."""

import asyncio
import json
from pathlib import Path
from typing import Any

import jsonschema
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from mcp.shared.exceptions import MCPError

from client import ToolError, connect_client, session, spawn_server
from cortex.base import limits
from cortex.dispatch.catalog import OPERATIONS
from cortex.mcp import tools as mcp_tools
from sampling import examples

MEMORY = ["cortex_recall", "cortex_search", "cortex_store", "cortex_revise", "cortex_show", "cortex_retract"]
# What these tools need beside their required fields.
NEEDED_ARGUMENTS = {
    "cortex_revise": {"content": "Invoices are sent on the 4th"},
    "cortex_code_callers": {"name": "x"},
    "cortex_code_impact": {"name": "x"},
    "cortex_code_tests": {"name": "x"},
    "cortex_flush_preview": {"tree": "work"},
    "cortex_flush_resolve": {"tree": "work"},
    "cortex_flush_run": {"tree": "work"},
    "cortex_lock_release": {"all": True},
    "cortex_review_propose": {"items": ["new-0123456789ab-012345"]},
    "cortex_session": {"action": "list"},
    "cortex_session_merge": {"keep_open": True},
    "cortex_session_status": {"session": "work"},
    "cortex_session_update": {"session": "work"},
    "cortex_vfs_forget": {"containing": "Another fact"},
}
# The test has no conflict to resolve, and no worker that could watch.
REFUSALS = {"cortex_flush_resolve": "not_found:", "cortex_vfs_watch": "unavailable:"}


def list_tools(client: Any) -> dict[str, Any]:
    return {tool["name"]: tool for tool in client.ask("tools/list")["result"]["tools"]}


def sample(schema: dict[str, Any], fact: dict[str, Any]) -> tuple[dict[str, Any], bool]:
    """Arguments for a tool's required fields, and whether all of them are known to name something."""
    known = {
        "id": fact["id"],
        "fact": fact["id"],
        "content": "Another fact",
        "query": "invoices",
        "facts": [{"content": "One"}, {"content": "Two"}],
        "old": fact["project"],
        "new": "renamed/project",
    }
    blank = {"string": "x", "integer": 1, "number": 1, "boolean": True, "array": [], "object": {}}
    kinds = {name: schema["properties"][name]["type"] for name in schema["required"]}
    any_value = {name: schema["properties"][name].get("enum", [blank[kind]])[0] for name, kind in kinds.items()}
    return {name: known.get(name, value) for name, value in any_value.items()}, kinds.keys() <= known.keys()


def test_every_listed_tool_is_callable_and_matches_its_schema(tmp_path: Path) -> None:
    with connect_client(
        tmp_path, CORTEX_MCP_TOOLS="all", CORTEX_PROJECT="acme/billing", CORTEX_CODE_WORKER="off"
    ) as client:
        client.call("cortex_workspace_create", {"name": "shop", "root_path": str(tmp_path / "shop")})
        client.call("cortex_vfs_create_file", {"path": "a.py", "content": "def x(): pass\n"})
        client.call("cortex_session_start", {"name": "work", "virtual": True})
        tools = list_tools(client)
        last = ["cortex_retract", "cortex_forget"]
        for name in sorted(tools, key=lambda name: (name in last, name)):
            fact = client.call("cortex_store", {"content": f"Invoices for {name}", "meta": {"a": None}, "key": name})
            arguments, sensible = sample(tools[name]["inputSchema"], fact)
            arguments |= NEEDED_ARGUMENTS.get(name, {})
            jsonschema.Draft202012Validator(tools[name]["inputSchema"]).validate(arguments)

            result = client.result(name, arguments)

            if name in REFUSALS:
                assert result["content"][0]["text"].startswith(REFUSALS[name])
            else:
                assert not (sensible and result["isError"]), result
            if not result["isError"]:
                jsonschema.Draft202012Validator(tools[name]["outputSchema"]).validate(result["structuredContent"])
            assert result["content"][0]["text"]


@pytest.mark.parametrize("presets", ["memory", "trust", "all"])
def test_a_preset_has_its_tools_and_those_of_the_smaller_ones(tmp_path: Path, presets: str) -> None:
    reach = ("memory", "trust", "code", "all").index(presets)
    expected = {
        operation.tool_name
        for operation in OPERATIONS
        if operation.mcp and ("memory", "trust", "code", "all").index(operation.mcp.preset) <= reach
    }

    with connect_client(tmp_path, CORTEX_MCP_TOOLS=presets) as client:
        found = list_tools(client)

    assert set(found) == expected
    assert set(MEMORY) <= set(found)


def test_secret_error_does_not_tell_a_model_how_to_override_it(tmp_path: Path) -> None:
    with connect_client(tmp_path) as client:
        refused = client.call("cortex_store", {"content": "the password of staging is hunter2"})
        insisting = client.call("cortex_store", {"content": "the password is hunter2", "allow_secret": True})

    assert [ToolError("sensitive"), ToolError("invalid")] == [refused, insisting]
    assert "password at character 28" in refused.text
    assert "say where it is stored" in refused.text
    assert "allow" not in refused.text
    assert "hunter2" not in refused.text


def test_a_model_does_not_join_projects(tmp_path: Path) -> None:
    with connect_client(tmp_path, CORTEX_MCP_TOOLS="all") as client:
        for project in ("old", "new"):
            client.call("cortex_store", {"content": "one", "project": project})
        refused = client.call("cortex_rename_project", {"old": "old", "new": "new"})
        insisting = client.call("cortex_rename_project", {"old": "old", "new": "new", "join": True})

    assert [ToolError("conflict"), ToolError("invalid")] == [refused, insisting]
    assert refused.text.endswith("choose another name")


def test_invalid_arguments_are_reported_with_a_hint(tmp_path: Path) -> None:
    with connect_client(tmp_path, CORTEX_MCP_TOOLS="all") as client:
        wide = client.call("cortex_search", {"query": "x", "top_k": "500"})
        batch = client.call("cortex_store_batch", {"facts": [{"content": "a"}, {"contnt": "b"}]})

    assert wide.text == "invalid: top_k cannot be '500' — use at most 200"
    assert batch.text == "invalid: facts[1] has no field 'contnt' — did you mean content?"


def test_no_tool_can_accept_a_changed_ledger(tmp_path: Path) -> None:
    with connect_client(tmp_path, CORTEX_MCP_TOOLS="all") as client:
        tools = list_tools(client)

    assert "accept" not in tools["cortex_verify"]["inputSchema"]["properties"]
    assert "cortex_accept_ledger" not in tools


def test_tools_are_described_within_the_limits_and_with_their_effects(tmp_path: Path) -> None:
    by_name = {operation.tool_name: operation for operation in OPERATIONS}

    with connect_client(tmp_path, CORTEX_MCP_TOOLS="all") as client:
        tools = list_tools(client)

    for name, tool in tools.items():
        operation = by_name[name]
        hints = tool["annotations"]
        assert 0 < len(tool["description"]) <= mcp_tools.MCP_TEXT_CHARS_MAX
        assert len(f"cortex{name}") <= mcp_tools.MCP_NAME_CHARS_MAX
        assert tool["title"]
        assert (operation.effect == "read") is hints["readOnlyHint"]
        assert operation.destructive is hints["destructiveHint"]
        assert hints["openWorldHint"] is False
    assert tools["cortex_store"]["annotations"]["idempotentHint"] is True


def test_dotted_names_are_listed_when_set_and_either_form_is_called(tmp_path: Path) -> None:
    with connect_client(tmp_path, CORTEX_MCP_TOOL_NAMES="dotted") as client:
        names = set(list_tools(client))
        dotted = client.call("cortex.store", {"content": "One fact"})
        plain = client.call("cortex_store", {"content": "One fact"})

    assert "cortex.store" in names
    assert not any("_" in name.partition(".")[0] for name in names)
    assert dotted["id"] == plain["id"]


def test_errors_are_results_that_begin_with_their_kind(tmp_path: Path) -> None:
    with connect_client(tmp_path) as client:
        empty = client.call("cortex_store", {"content": " "})
        missing = client.call("cortex_show", {"id": "ffffffff"})
        large = client.call("cortex_store", {"content": "x" * (limits.CONTENT_BYTES_MAX + 1)})
        misspelt = client.call("cortex_search", {"querry": "x"})
        result = client.result("cortex_show", {"id": "ffffffff"})

    assert ToolError("invalid") == empty
    assert ToolError("not_found") == missing
    assert ToolError("too_large") == large
    assert ToolError("invalid") == misspelt
    assert "did you mean query?" in misspelt.text
    assert " — " in misspelt.text
    assert "structuredContent" not in result


def test_a_stale_revision_is_a_conflict(tmp_path: Path) -> None:
    with connect_client(tmp_path) as client:
        fact = client.call("cortex_store", {"content": "Invoices are sent on the 3rd"})
        client.call("cortex_revise", {"id": fact["id"], "content": "On the 4th"})

        found = client.call("cortex_revise", {"id": fact["id"], "content": "On the 5th", "if_revision": 1})

    assert ToolError("revision_conflict") == found


def test_an_unknown_tool_is_a_protocol_error_and_so_is_one_outside_the_preset(tmp_path: Path) -> None:
    with connect_client(tmp_path) as client:
        unknown = client.ask("tools/call", {"name": "cortex_fly", "arguments": {}})
        outside = client.ask("tools/call", {"name": "cortex_forget", "arguments": {"id": "x"}})

    assert unknown["error"]["code"] == -32602
    assert outside["error"]["code"] == -32602


def test_numbers_and_booleans_may_come_as_text(tmp_path: Path) -> None:
    with connect_client(tmp_path) as client:
        client.call("cortex_store", {"content": "Invoices are sent on the 3rd"})

        found = client.call("cortex_search", {"query": "invoices", "top_k": "1", "explain": "true"})

    assert len(found["hits"]) == 1
    assert found["hits"][0]["explain"]


def test_only_irreversible_operations_require_the_full_id(tmp_path: Path) -> None:
    with connect_client(tmp_path, CORTEX_MCP_TOOLS="all") as client:
        fact = client.call("cortex_store", {"content": "Invoices are sent on the 3rd"})
        short = fact["id"][-8:]
        retracted = client.call("cortex_retract", {"id": short})
        refused = client.call("cortex_forget", {"id": short})
        forgotten = client.call("cortex_forget", {"id": fact["id"]})

    assert fact["id"] == retracted["id"]
    assert ToolError("invalid") == refused
    assert fact["id"] == forgotten["id"]


def test_changes_are_written_under_the_clients_name_or_the_configured_one(tmp_path: Path) -> None:
    with connect_client(tmp_path) as client:
        by_client = client.call("cortex_store", {"content": "One"})
    with connect_client(tmp_path, CORTEX_AGENT="auditor") as client:
        by_agent = client.call("cortex_store", {"content": "Two"})

    assert by_client["actor"] == "line-client"
    assert by_agent["actor"] == "auditor"


def test_broken_database_fails_calls_but_not_the_tool_list(tmp_path: Path) -> None:
    (tmp_path / "memory.db").write_bytes(b"this is no database " * 500)

    with connect_client(tmp_path) as client:
        tools = list_tools(client)
        first = client.call("cortex_recall")
        second = client.call("cortex_store", {"content": "One"})

    assert set(MEMORY) <= set(tools)
    assert isinstance(first, ToolError)
    assert first.kind in {"invalid", "corrupt"}
    assert first == second


def test_repaired_database_is_opened_by_the_next_call(tmp_path: Path) -> None:
    (tmp_path / "memory.db").write_bytes(b"this is no database " * 500)

    with connect_client(tmp_path) as client:
        before = client.call("cortex_store", {"content": "One"})
        (tmp_path / "memory.db").unlink()
        after = client.call("cortex_store", {"content": "One"})

    assert isinstance(before, ToolError)
    assert after["content"] == "One"


def test_sdk_client_validates_many_concurrent_results(tmp_path: Path) -> None:
    async def run() -> list[Any]:
        async with session(tmp_path) as opened:
            await opened.list_tools()
            await asyncio.gather(*(opened.call_tool("cortex_store", {"content": f"Fact {n}"}) for n in range(40)))
            return await asyncio.gather(*(opened.call_tool("cortex_search", {"query": f"fact {n}"}) for n in range(40)))

    found = asyncio.run(run())

    assert [f"Fact {n}" for n in range(40)] == [
        result.structured_content["hits"][0]["fact"]["content"] for result in found
    ]


def test_a_client_of_the_stateless_protocol_is_served_too(tmp_path: Path) -> None:
    meta = {
        "io.modelcontextprotocol/protocolVersion": "2026-07-28",
        "io.modelcontextprotocol/clientInfo": {"name": "modern", "version": "1"},
        "io.modelcontextprotocol/clientCapabilities": {},
    }

    with spawn_server(tmp_path) as client:
        discovered = client.ask("server/discover", {"_meta": meta})
        tools = client.ask("tools/list", {"_meta": meta})
        stored = client.ask("tools/call", {"name": "cortex_store", "arguments": {"content": "One"}, "_meta": meta})

    assert discovered["result"]["supportedVersions"] == ["2026-07-28"]
    assert set(MEMORY) <= {tool["name"] for tool in tools["result"]["tools"]}
    assert stored["result"]["structuredContent"]["actor"] == "modern"


junk = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text(max_size=20),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=5), inner, max_size=3),
    max_leaves=5,
)
fields = st.sampled_from(
    ["content", "query", "id", "project", "tags", "max_tokens", "top_k", "meta", "as_of", "key", "zz"]
)


def test_junk_arguments_are_answered_and_never_end_the_server(tmp_path: Path) -> None:
    with connect_client(tmp_path, CORTEX_MCP_TOOLS="all") as client:
        tools = list_tools(client)

        @settings(max_examples=examples(40, 300), database=None)
        @given(name=st.sampled_from(sorted(tools)), arguments=st.dictionaries(fields, junk, max_size=4))
        def attack(name: str, arguments: dict[str, Any]) -> None:
            result = client.result(name, json.loads(json.dumps(arguments)))
            if result["isError"]:
                assert result["content"][0]["text"].partition(":")[0] in {
                    "invalid",
                    "not_found",
                    "too_large",
                    "conflict",
                }
            else:
                jsonschema.Draft202012Validator(tools[name]["outputSchema"]).validate(result["structuredContent"])

        attack()

        assert "id" in client.call("cortex_store", {"content": "still here"})


def test_sdk_client_gets_an_error_for_an_unknown_tool(tmp_path: Path) -> None:
    async def run() -> None:
        async with session(tmp_path, fresh=True) as opened:
            await opened.call_tool("cortex_fly", {})

    with pytest.raises((MCPError, ExceptionGroup)):
        asyncio.run(run())
