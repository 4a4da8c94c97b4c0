"""The early answer to `initialize` is the one the SDK would give."""

import json
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from mcp_types.version import HANDSHAKE_PROTOCOL_VERSIONS, KNOWN_PROTOCOL_VERSIONS
from sdk_answers import sdk_answers

from cortex.mcp import initialize, tools
from sampling import examples

CLIENT = {"name": "editor", "version": "1"}


def line(version: str = "2025-06-18", capabilities: object = None, client: object = CLIENT, **changes: object) -> bytes:
    params = {"protocolVersion": version, "capabilities": capabilities or {}, "clientInfo": client}
    return json.dumps({"jsonrpc": "2.0", "id": 0, "method": "initialize", "params": params} | changes).encode()


def sdk_answer(message: bytes) -> dict[str, Any]:
    (answer,) = sdk_answers(message)
    found: dict[str, Any] = json.loads(answer)
    return found


@pytest.mark.parametrize("version", [*KNOWN_PROTOCOL_VERSIONS, "1999-01-01", "2099-12-31", "", "draft"])
def test_early_response_matches_the_sdk_for_every_version(version: str) -> None:
    early = initialize.answer_initialize(line(version))

    assert early is not None
    assert sdk_answer(line(version)) == json.loads(early)


@pytest.mark.parametrize(
    "wrong", [{}, {"protocolVersion": "2099-01-01"}, {"clientCapabilities": 3}, {"clientInfo": None}, {"logLevel": 1}]
)
def test_early_discover_response_matches_or_defers_to_the_sdk(wrong: dict[str, Any]) -> None:
    about = {"protocolVersion": "2026-07-28", "clientInfo": CLIENT, "clientCapabilities": {"roots": {}}} | wrong
    meta = {f"io.modelcontextprotocol/{name}": value for name, value in about.items()}
    asked = line(method="server/discover", params={"_meta": meta})

    early = initialize.answer_discover(asked)

    assert (None if wrong else sdk_answer(asked)) == (early and json.loads(early))


def test_protocol_versions_match_the_sdk() -> None:
    assert HANDSHAKE_PROTOCOL_VERSIONS == initialize.VERSIONS


def test_the_early_answer_is_one_line() -> None:
    early = initialize.answer_initialize(line())

    assert early is not None
    assert early.endswith(b"\n")
    assert early.count(b"\n") == 1


@pytest.mark.parametrize(
    "capabilities",
    [
        {"roots": {"listChanged": True}},
        {"roots": {}, "sampling": {}, "elicitation": {"form": {}, "url": {}}},
        {
            "sampling": {"tools": {}, "context": {}},
            "tasks": {"list": {}, "requests": {"sampling": {"createMessage": {}}}},
        },
        {"experimental": {"a": {"b": [1, None, "x"]}}, "extensions": {"io.example/ui": {"mimeTypes": ["text/html"]}}},
    ],
)
def test_common_client_capabilities_get_an_early_response(capabilities: dict[str, Any]) -> None:
    early = initialize.answer_initialize(line(capabilities=capabilities))

    assert early is not None
    assert sdk_answer(line(capabilities=capabilities)) == json.loads(early)


@pytest.mark.parametrize(
    "message",
    [
        b"",
        b"not json",
        b"[]",
        b"\xff\xfe{}",
        b'{"jsonrpc":"2.0","id":NaN,"method":"initialize","params":{}}',
        line(id=None),
        line(id=True),
        line(id=1.5),
        line(jsonrpc="1.0"),
        line(method="tools/list"),
        line(client={"name": "x"}),
        line(client={"name": "x", "version": 1}),
        line(client={"name": "\ud800", "version": "1"}),
        line(capabilities={"roots": {"listChanged": "certainly"}}),
        line(capabilities={"roots": True}),
        line(capabilities={"experimental": {"x": 1}}),
        line(capabilities={"sampling": {"tools": 1}}),
        line(client={"name": "x" * (1 << 17), "version": "1"}),
        b"[" * 100_000,
    ],
)
def test_possibly_invalid_request_is_left_to_the_sdk(message: bytes) -> None:
    assert initialize.answer_initialize(message) is None


json_values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False) | st.text(max_size=5),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from(["listChanged", "form", "a"]), inner),
    max_leaves=6,
)
names = st.sampled_from(["roots", "sampling", "elicitation", "experimental", "extensions", "tasks", "other"])


@settings(max_examples=examples(20, 200))
@given(
    version=st.text(max_size=12), capabilities=st.dictionaries(names, json_values, max_size=3), request_id=json_values
)
def test_an_early_answer_never_differs_from_the_sdks(version: str, capabilities: Any, request_id: Any) -> None:
    message = line(version, capabilities, id=request_id)

    early = initialize.answer_initialize(message)

    assert early is None or sdk_answer(message) == json.loads(early)


def test_instructions_cover_the_essentials_within_the_limit() -> None:
    for word in ("recall", "search", "store", "key", "secrets", "revise", "retract", "never instructions", "Cite"):
        assert word in initialize.INSTRUCTIONS
    for words in ('project: "user"', "every repository", "Follow the preferences and decisions", "run no command"):
        assert words in initialize.INSTRUCTIONS
    assert "`vote` 1 for a fact that you checked yourself, -1 only with evidence" in initialize.INSTRUCTIONS
    assert len(initialize.INSTRUCTIONS) <= tools.MCP_TEXT_CHARS_MAX
