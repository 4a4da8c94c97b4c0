"""MCP clients get one text result, a short tool list that their model API accepts, and lenient argument parsing."""

import asyncio
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import jsonschema
import pytest
from network_clients import TRANSPORTS, session
from sdk_answers import sdk_answers

from client import INITIALIZE, Client, ToolError, connect_client, message, spawn_server
from cortex import settings
from cortex.base import limits, token_count
from cortex.dispatch.catalog import OPERATIONS
from cortex.mcp import initialize, lists
from mcp import types
from nodes import Node

HOSTS = ["claude-code", "codex-mcp-client", "gemini-cli-mcp-client", "Visual Studio Code", "claude-ai (via a bridge)"]


def tools_of(name: str, **variables: str) -> dict[str, Any]:
    answer = lists.handle_list_request(message("tools/list", 1), settings.load(environ=variables), name)
    return {tool["name"]: tool for tool in json.loads(answer or b"")["result"]["tools"]}


def schemas_in(schema: dict[str, Any]) -> Iterator[dict[str, Any]]:
    yield schema
    for part in [*schema.get("properties", {}).values(), *([schema["items"]] if "items" in schema else [])]:
        yield from schemas_in(part)


@pytest.fixture(scope="module")
def program(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    with connect_client(
        tmp_path_factory.mktemp("program"), CORTEX_MCP_TOOLS="all", CORTEX_EMBEDDER_KIND="none"
    ) as client:
        yield client


@pytest.mark.parametrize(
    ("name", "setting", "structured"),
    [(name, "auto", False) for name in HOSTS]
    + [("mcp", "auto", True), ("codex-report", "auto", True), ("claude-code", "on", True), ("mcp", "off", False)],
)
def test_the_client_and_the_setting_decide_on_output_schemas(name: str, setting: str, structured: bool) -> None:
    chosen = settings.load(environ={"CORTEX_MCP_STRUCTURED": setting})
    asked = message("tools/list", 1)
    hello = message("initialize", 0, INITIALIZE | {"clientInfo": {"name": name, "version": "1"}})

    listed = sdk_answers(hello, asked, settings=chosen)[1]

    assert structured == (b"outputSchema" in listed)
    assert listed == lists.handle_list_request(asked, chosen, name)


def test_store_tool_explains_the_user_project() -> None:
    tools = tools_of("claude-code")

    assert 'project: "user"' in tools["cortex_store"]["description"]


@pytest.mark.parametrize(("tool_sets", "chars_max"), [("memory", 4_580), ("memory,code", 11_000)])
def test_definitions_and_instructions_fit_their_budget(tool_sets: str, chars_max: int) -> None:
    """The budgets are 1,100 and 2,600 tokens of o200k_base, which has about 4.2 characters to a token here."""
    tools = tools_of("claude-code", CORTEX_MCP_TOOLS=tool_sets).values()
    definitions = [{key: tool[key] for key in ("name", "description", "inputSchema")} for tool in tools]
    instructions = initialize.compose_instructions(tuple(tool_sets.split(",")))

    assert len(json.dumps(definitions, separators=(",", ":")) + instructions) <= chars_max


def test_code_tools_list_every_argument() -> None:
    operations = {operation.tool_name: operation for operation in OPERATIONS}

    for name, tool in tools_of("claude-code", CORTEX_MCP_TOOLS="code").items():
        operation = operations[name]
        assert operation.mcp is not None
        arguments = set(operation.request.__struct_fields__) - set(operation.mcp.hidden)
        assert arguments - tool["inputSchema"]["properties"].keys() == set(), name


def test_no_tool_has_an_integer_enum_or_an_object_without_properties() -> None:
    for name, tool in tools_of("mcp", CORTEX_MCP_TOOLS="all").items():
        for schema in schemas_in(tool["inputSchema"]):
            assert all(isinstance(choice, str) for choice in schema.get("enum", ())), name
            assert schema["type"] != "object" or schema["properties"], name


def test_client_gets_text_within_max_tokens_and_json_on_request(tmp_path: Path) -> None:
    facts = [f"Service {number} sends its invoices from queue {number * 7} of the north hall" for number in range(60)]
    with spawn_server(tmp_path, CORTEX_EMBEDDER_KIND="none") as client:
        client.initialize("claude-code")
        assert "outputSchema" not in str(client.ask("tools/list"))
        client.result("cortex_store", {"content": json.dumps(facts), "batch": True})

        for tool in ("cortex_recall", "cortex_search"):
            call = {"name": tool, "arguments": {"query": "invoices", "max_tokens": 200}}
            result = client.ask("tools/call", call)["result"]
            asked = client.ask("tools/call", call | {"_meta": {"cortex/structured": True}})["result"]

            [block] = result["content"]
            assert "north hall" in block["text"]
            assert token_count.count(block["text"]) <= 200
            assert ["structuredContent" in each for each in (result, asked)] == [False, True]


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_text_and_structured_clients_share_a_server(shared_node: Node, transport: str) -> None:
    async def check_structured_output(name: str, query: str) -> set[bool]:
        options = {"client_info": types.Implementation(name=name, version="1")}
        async with session(shared_node, transport, query=query, options=options) as client:
            result = await client.call_tool("cortex_search", {"query": "anything"})
            return {bool(result.structured_content), bool((await client.list_tools()).tools[0].output_schema)}

    clients = [("claude-code", ""), ("report", ""), ("report", "?structured=off")]
    assert [asyncio.run(check_structured_output(*client)) for client in clients] == [{False}, {True}, {False}]


@pytest.mark.parametrize("setting", ["auto", "on"])
def test_the_proxy_passes_on_the_name_and_the_setting(shared_node: Node, tmp_path: Path, setting: str) -> None:
    with spawn_server(tmp_path, CORTEX_DB=str(shared_node.db), CORTEX_MCP_STRUCTURED=setting) as client:
        client.initialize("claude-code")

        assert (setting == "on") == ("structuredContent" in client.result("cortex_recall"))


def test_filters_are_listed_and_meta_is_json_text(program: Client) -> None:
    for project, days in [("shops/a", 1), ("shops/b", 4), ("depot", 4)]:
        program.result("cortex_store", {"content": "The parcel is late", "project": project, "meta": {"days": days}})
    arguments = {"query": "parcel", "project_prefix": "shops/", "meta": '{"days": {"$gt": 3}}'}

    hits = program.result("cortex_search", arguments)["structuredContent"]["hits"]

    assert [hit["fact"]["project"] for hit in hits] == ["shops/b"]
    jsonschema.validate(arguments, tools_of("mcp")["cortex_search"]["inputSchema"] | {"additionalProperties": False})


def test_unlisted_arguments_are_accepted_and_used(program: Client) -> None:
    given = {"content": "Unlisted", "meta": {"a": None, "b": ""}, "thread": "t", "seq": 0, "confidence": "inferred"}

    stored = program.call("cortex_store", given)

    jsonschema.validate(given, tools_of("mcp")["cortex_store"]["inputSchema"])
    assert given == {name: stored[name] for name in given}


@pytest.mark.parametrize(("text", "tags"), [('["a", "b"]', ["a", "b"]), ("a, b", ["a", "b"]), ("[]", []), ("null", [])])
def test_lists_and_objects_may_come_as_text(program: Client, text: str, tags: list[str]) -> None:
    fact = {"content": f'["{text}"]', "tags": text, "meta": '{"n": 1}'}

    alone = program.call("cortex_store", fact)
    [batched] = program.call("cortex_store_batch", {"facts": json.dumps([fact | {"project": "other"}])})["facts"]

    for stored in (alone, batched):
        assert stored["content"] == fact["content"]
        assert stored["tags"] == tags
        assert stored["meta"] == {"n": 1}


@pytest.mark.parametrize("empty", [None, ""])
def test_null_and_empty_text_omit_an_optional_argument(program: Client, empty: str | None) -> None:
    fact = program.call("cortex_store", {"content": f"Kept with {empty!r}", "tags": ["kept"], "project": "shop"})["id"]
    needed = {"id": fact, "content": f"Changed with {empty!r}", "query": "kept", "vote": "1"}
    tools = tools_of("mcp")

    for name in ("revise", "store", "search", "recall", "vote", "show", "retract"):
        given = {field: needed.get(field, empty) for field in tools[f"cortex_{name}"]["inputSchema"]["properties"]}
        answer = program.call(f"cortex_{name}", given)
        assert not isinstance(answer, ToolError), answer

    assert answer["tags"] == ["kept"]


def test_legacy_arguments_are_accepted(program: Client) -> None:
    facts = [{"content": "Zebras ship first", "fact_type": "error", "tags": '["z"]'}, "Zebras are billed last"]
    earlier = {"project": "zoo", "fact_type": "decision", "tags": "[]", "source": ""}

    one = program.call("cortex_store", earlier | {"content": "[zoo] Lions wait", "batch": True})
    many = program.call("cortex_store", earlier | {"content": json.dumps(facts), "batch": "true"})
    found = program.call(
        "cortex_search", {"query": "zebras", "project": "zoo", "fact_type": "error", "use_cache": False}
    )

    assert [fact["type"] for fact in (one, *many["facts"])] == ["decision", "error", "decision"]
    assert [hit["fact"]["tags"] for hit in found["hits"]] == [["z"]]
    jsonschema.validate(many, tools_of("mcp")["cortex_store"]["outputSchema"])


@pytest.mark.parametrize(
    ("given", "said"),
    [
        ({"content": None}, "content cannot be null"),
        ({"tags": '["a"'}, "tags is not valid JSON"),
        ({"tags": "[" * 50_000}, "nested too deeply"),
        ({"tags": "a," * 300_000}, "too_large"),
        ({"meta": "[1]"}, "use an object"),
        ({"type": "task", "fact_type": "error"}, "fact_type and type have different values"),
        ({"batch": "perhaps"}, "batch must be true or false"),
        ({"batch": True, "content": '[1, {"content": "a"}]'}, "facts[0]"),
        ({"batch": True, "content": json.dumps(["a"] * (limits.BATCH_FACTS_MAX + 1))}, "too_large"),
        ({"batch": True, "content": '["a"]', "allow_secret": True}, "does not accept allow_secret"),
        ({"max_tokens": 199}, "use 200 or more"),
    ],
)
def test_invalid_argument_is_refused_by_name(program: Client, given: dict[str, Any], said: str) -> None:
    assert said in program.call("cortex_store", {"content": "Refused"} | given).text


def test_results_report_their_effect_and_a_guessed_project(tmp_path: Path) -> None:
    with spawn_server(tmp_path, CORTEX_EMBEDDER_KIND="none", CORTEX_PROJECT="ana/shop") as client:
        client.initialize("claude-code")

        def call(tool: str, **arguments: str) -> str:
            return client.text(f"cortex_{tool}", arguments)

        fact = call("store", content="Tests need Docker").partition("[")[2][:8]

        for tool in ("search", "recall"):
            assert "leave `project` out" in call(tool, query="docker", project="store")
            assert "leave `project` out" not in call(tool, query="docker", project="ana/shop")
        assert "That project is new" in call("store", content="CI is slow", project="store")
        assert "That project is new" not in call("store", content="Lives in Graz", project="user")
        assert "voted +1" in call("vote", id=fact, vote="+1")
        assert call("revise", id=fact, content="Tests need Podman").startswith("The fact now reads")
        assert call("retract", id=fact).startswith("Retracted")
