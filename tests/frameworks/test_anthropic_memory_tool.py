"""Anthropic's memory tool: its six commands, and the real tool runner."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import anthropic
import pytest
from anthropic.lib.tools import ToolError
from fake_models import list_tool_results, script_anthropic, serve_responses
from framework_samples import RANDOM_ID, SECRET, USERS, is_on_disk, list_exported

import cortex
from cortex.client.api import SyncCortex
from cortex.integrations.anthropic import AsyncCortexMemoryTool, CortexMemoryTool
from suites import needs_package

pytestmark = needs_package("anthropic")

A = "/memories/a.md"
B = "/memories/trips/Rome.md"
LISTING = "Here're the files and directories up to 2 levels deep in /memories, excluding hidden items and node_modules:"
MISSING = "Error: The path /memories/none does not exist"

# Each command with its result. `!` marks an error.
SCRIPT: list[tuple[dict[str, Any], str]] = [
    ({"command": "view", "path": "/memories"}, f"{LISTING}\n0B\t/memories"),
    ({"command": "create", "path": A, "file_text": "tea\ntea\nsoup\n"}, f"File created successfully at: {A}"),
    ({"command": "create", "path": A, "file_text": "x"}, f"!Error: File {A} already exists"),
    ({"command": "create", "path": f"{A}/x", "file_text": ""}, f"!Error: The path {A} is a file, not a directory"),
    ({"command": "str_replace", "path": A, "old_str": "tea", "new_str": ""}, "!No replacement was performed. Multiple occurrences of old_str `tea` in lines: 1, 2. Please ensure it is unique"),
    ({"command": "str_replace", "path": A, "old_str": "x", "new_str": ""}, f"!No replacement was performed, old_str `x` did not appear verbatim in {A}."),
    ({"command": "str_replace", "path": A, "old_str": "a\nte"}, "The memory file has been edited.\n     1\ttea\n     2\tsoup"),
    ({"command": "insert", "path": A, "insert_line": 1, "insert_text": "pizza\n"}, f"The file {A} has been edited."),
    ({"command": "insert", "path": A, "insert_line": 4, "insert_text": "x"}, "!Error: Invalid `insert_line` parameter: 4. It should be within the range of lines of the file: [0, 3]"),
    ({"command": "rename", "old_path": A, "new_path": B}, f"Successfully renamed {A} to {B}"),
    ({"command": "view", "path": B, "view_range": [2, -1]}, f"Here's the content of {B} with line numbers:\n     2\tpizza\n     3\tsoup"),
    ({"command": "view", "path": B, "view_range": [3, 2]}, "!Error: Invalid `view_range` parameter: [3, 2]. It should be a first and a last line within the range of lines of the file: [1, 3]"),
    ({"command": "view", "path": A}, f"!The path {A} does not exist. Please provide a valid path."),
    ({"command": "create", "path": A, "file_text": ""}, f"File created successfully at: {A}"),
    ({"command": "rename", "old_path": A, "new_path": B}, f"!Error: The destination {B} already exists"),
    ({"command": "rename", "old_path": "/memories/trips", "new_path": "/memories/trips/x"}, "!Error: The directory /memories/trips cannot be moved into itself"),
    ({"command": "rename", "old_path": "/memories/trips", "new_path": "/memories/old/x"}, "Successfully renamed /memories/trips to /memories/old/x"),
    ({"command": "create", "path": "/memories/.x", "file_text": "x" * 1521}, "File created successfully at: /memories/.x"),
    ({"command": "view", "path": "/memories"}, f"{LISTING}\n1.5K\t/memories\n0B\t{A}\n15B\t/memories/old/\n15B\t/memories/old/x/"),
    ({"command": "insert", "path": "/memories/old", "insert_line": 0, "insert_text": "x"}, "!Error: The path /memories/old does not exist"),
    ({"command": "str_replace", "path": "/memories/none", "old_str": "x"}, f"!{MISSING}. Please provide a valid path."),
    ({"command": "rename", "old_path": "/memories/none", "new_path": B}, f"!{MISSING}"),
    ({"command": "delete", "path": "/memories/none"}, f"!{MISSING}"),
    ({"command": "delete", "path": "/memories/./"}, "!Error: The /memories directory itself cannot be deleted"),
    ({"command": "rename", "old_path": "/memories", "new_path": B}, "!Error: The /memories directory itself cannot be renamed"),
    ({"command": "create", "path": B}, "!Error: The parameter `file_text` must be a string"),
    ({"command": "delete", "path": "/memories/old/"}, "Successfully deleted /memories/old/"),
    ({"command": "view", "path": "/memories"}, f"{LISTING}\n1.5K\t/memories\n0B\t{A}"),
]  # fmt: skip
QUESTION: dict[str, Any] = {"model": "fake", "max_tokens": 9, "messages": [{"role": "user", "content": "Hi"}]}


def check_results(requests: list[dict[str, Any]]) -> None:
    results = [("!" if each.get("is_error") else "") + each["content"] for each in list_tool_results(requests)]

    assert requests[0]["tools"] == [{"type": "memory_20250818", "name": "memory"}]
    assert [result for _, result in SCRIPT] == results


def create(tool: CortexMemoryTool, path: str, text: str) -> Any:
    return tool.call({"command": "create", "path": path, "file_text": text})


def view(tool: CortexMemoryTool, path: str, **options: Any) -> list[str]:
    return [line.partition("\t")[2] or line for line in str(tool.call({"command": "view", "path": path, **options})).split("\n")[1:]]  # fmt: skip


def test_the_tool_runner_gets_the_documented_results(any_memory: SyncCortex, prefix: str) -> None:
    tool = CortexMemoryTool(any_memory, user="ana", prefix=prefix)
    with (
        serve_responses(script_anthropic("memory", [command for command, _ in SCRIPT])) as (url, requests),
        anthropic.Anthropic(base_url=url, api_key="none") as client,
    ):
        client.beta.messages.tool_runner(tools=[tool], **QUESTION).until_done()

    check_results(requests)


def test_the_async_tool_runner_gets_the_same_results(tmp_path: Path) -> None:
    async def run(url: str) -> None:
        async with (
            cortex.Cortex(tmp_path / "memory.db", embedder_kind="none") as memory,
            anthropic.AsyncAnthropic(base_url=url, api_key="none") as client,
        ):
            with pytest.raises(cortex.Invalid, match="synchronous call"):
                CortexMemoryTool(memory, user="ana")
            tool = AsyncCortexMemoryTool(memory, user="ana")
            await client.beta.messages.tool_runner(tools=[tool], **QUESTION).until_done()

    with serve_responses(script_anthropic("memory", [command for command, _ in SCRIPT])) as (url, requests):
        asyncio.run(run(url))

    check_results(requests)


def test_paths_are_confined(local: SyncCortex) -> None:
    tool = CortexMemoryTool(local, user="ana")
    create(tool, A, "tea")
    paths = [
        "",
        "/",
        "a.md",
        "/memoriesx/a",
        "/Memories/a",
        "/memories/../a",
        "/memories/..\\a",
        "/memories/%2e%2E%2fa",
    ]
    fields = {"file_text": "x", "old_str": "tea", "insert_line": 0, "insert_text": "x"}

    for path in [*paths, "/memories/a\nb", "/memories/\x00", "/memories/" + "a" * 2_000, None, 3]:
        commands = [{"command": name, "path": path, **fields} for name in ("view", "create", "str_replace", "insert", "delete")]  # fmt: skip
        commands += [{"command": "rename", "old_path": old, "new_path": new} for old, new in [(A, path), (path, B)]]
        for command in commands:
            with pytest.raises(ToolError, match=r"not allowed|invalid character|longer than|must be a string"):
                tool.call(command)

    assert [fact.content for fact in local.list_facts(all_projects=True)] == ["tea"]


def test_users_and_file_names_stay_apart(local: SyncCortex) -> None:
    tools = [CortexMemoryTool(local, user=user) for user in USERS]
    paths = [f"/memories/{name}.md" for name in USERS if name.isprintable() and "/" not in name]
    for number, tool in enumerate(tools):
        create(tool, A, f"pizza {number}")
    for path in paths:
        create(tools[1], path, "pizza")
    tools[0].clear_all_memory()

    assert view(tools[0], "/memories") == ["/memories"]
    assert sorted(["/memories", A, *paths]) == sorted(view(tools[1], "/memories"))
    assert [[f"pizza {number}"] for number in range(1, len(tools))] == [view(tool, A) for tool in tools[1:]]
    with pytest.raises(cortex.Invalid, match="invalid user"):
        CortexMemoryTool(local, user="")


def test_secrets_and_huge_files_are_refused(local: SyncCortex) -> None:
    tool = CortexMemoryTool(local, user="ana")
    create(tool, A, "tea")

    for text, message in [(SECRET, "contain a secret"), ("x " * 600_000, "too long")]:
        for command in ({"command": "create", "path": B}, {"command": "insert", "path": A, "insert_line": 0}):
            with pytest.raises(ToolError, match=message) as caught:
                tool.call(command | {"file_text": text, "insert_text": text})
            assert "allow_secret" not in str(caught.value)

    assert view(tool, "/memories") == ["/memories", A]
    assert view(tool, A) == ["tea"]
    create(CortexMemoryTool(local, user="ana", allow_secret=True), B, SECRET)
    assert view(tool, B) == [SECRET]


def test_blank_and_long_files_can_be_read(local: SyncCortex) -> None:
    tool = CortexMemoryTool(local, user="ana")
    create(tool, A, " \n\t\n")
    create(tool, B, "".join(f"line {number:04}\n" for number in range(2_000)))

    assert view(tool, A) == [" ", "\t"]
    assert view(tool, B)[-1] == "[Truncated. Use `view_range` to read lines 1601 to 2000.]"
    assert view(tool, B, view_range=[2_000, 9_000]) == ["line 1999"]
    tool.call({"command": "str_replace", "path": A, "old_str": " \n\t", "new_str": "(empty file)"})
    assert view(tool, A) == ["(empty file)"]


def test_concurrent_creates_and_edits_lose_nothing(local: SyncCortex) -> None:
    def write(number: int) -> bool:
        tool = CortexMemoryTool(local, user="ana")
        try:
            return bool(create(tool, A, f"title {number}"))
        except ToolError:
            return False

    def insert(number: int) -> None:
        CortexMemoryTool(local, user="ana").call({"command": "insert", "path": A, "insert_line": 1, "insert_text": str(number)})  # fmt: skip

    with ThreadPoolExecutor(4) as pool:
        winners = [number for number, has_won in enumerate(pool.map(write, range(4))) if has_won]
        list(pool.map(insert, range(20)))

    title, *lines = view(CortexMemoryTool(local, user="ana"), A)
    assert [f"title {number}" for number in winners] == [title]
    assert sorted(map(int, lines)) == list(range(20))


def test_erase_removes_earlier_versions_of_a_renamed_file(local: SyncCortex, tmp_path: Path) -> None:
    tool = CortexMemoryTool(local, user="ana", erase=True)
    create(tool, A, "quokka")
    tool.call({"command": "str_replace", "path": A, "old_str": "quokka", "new_str": "wombat"})
    tool.call({"command": "rename", "old_path": A, "new_path": B})
    assert [hit.fact.content for hit in local.search("rome", project="anthropic/ana")] == ["wombat"]

    tool.call({"command": "delete", "path": "/memories/trips"})

    assert [is_on_disk(tmp_path, word) for word in ("quokka", "wombat")] == [False, False]


def test_delete_erases_by_default(local: SyncCortex, tmp_path: Path) -> None:
    tool = CortexMemoryTool(local, user="ana")
    create(tool, A, "quokka")
    create(tool, B, "wombat")

    tool.call({"command": "delete", "path": A})

    assert list_exported(local, tmp_path) == ["wombat"]


def test_erasing_delete_covers_an_earlier_plain_delete(local: SyncCortex, tmp_path: Path) -> None:
    tool = CortexMemoryTool(local, user="ana", erase=False)
    create(tool, A, "quokka")
    tool.call({"command": "delete", "path": A})

    CortexMemoryTool(local, user="ana", erase=True).call({"command": "delete", "path": A})

    assert not is_on_disk(tmp_path, "quokka")


def test_a_random_id_is_not_a_secret(local: SyncCortex) -> None:
    tool = CortexMemoryTool(local, user=RANDOM_ID)

    tool.call({"command": "create", "path": "/memories/sheet", "file_text": f"The spreadsheet is {RANDOM_ID}"})

    assert RANDOM_ID in str(tool.call({"command": "view", "path": "/memories/sheet"}))
