"""A caller's project comes from the settings, else its roots, its environment or the working directory."""

import asyncio
import sys
from pathlib import Path
from typing import Any

import pytest

from client import START, connect_client, session
from cortex.mcp.project import parse_folder_uri
from mcp import types


def repository(folder: Path, name: str) -> Path:
    """A folder with a git remote `acme/<name>`."""
    (folder / name / ".git").mkdir(parents=True)
    (folder / name / ".git" / "HEAD").write_text("ref: refs/heads/main\n")
    url = f"https://example.org/acme/{name}.git"
    (folder / name / ".git" / "config").write_text(f'[remote "origin"]\n\turl = {url}\n')
    return folder / name


def roots_of(*folders: Path) -> Any:
    async def answer(_context: object) -> types.ListRootsResult:
        return types.ListRootsResult(roots=[types.Root(uri=folder.as_uri()) for folder in folders])

    return answer


async def stored_in(opened: Any) -> str:
    result = await opened.call_tool("cortex_store", {"content": "One fact"})
    return str(result.structured_content["project"])


def test_the_first_root_names_the_project(tmp_path: Path) -> None:
    first = repository(tmp_path, "with space")
    second = repository(tmp_path, "other")

    async def run() -> str:
        async with session(tmp_path, options={"list_roots_callback": roots_of(first, second)}) as opened:
            return await stored_in(opened)

    assert asyncio.run(run()) == "acme/with space"


def test_changed_roots_switch_the_project(tmp_path: Path) -> None:
    folders = [repository(tmp_path, "before")]

    async def answer(context: object) -> types.ListRootsResult:
        return await roots_of(*folders)(context)

    async def run() -> list[str]:
        async with session(tmp_path, options={"list_roots_callback": answer}) as opened:
            found = [await stored_in(opened)]
            folders[:] = [repository(tmp_path, "after")]
            found.append(await stored_in(opened))
            await opened.send_notification(types.RootsListChangedNotification())
            await opened.send_ping()
            return [*found, await stored_in(opened)]

    assert asyncio.run(run()) == ["acme/before", "acme/before", "acme/after"]


def test_the_list_of_tools_does_not_ask_for_roots(tmp_path: Path) -> None:
    asked = []

    async def answer(context: object) -> types.ListRootsResult:
        asked.append(context)
        return types.ListRootsResult(roots=[])

    async def run() -> int:
        async with session(tmp_path, options={"list_roots_callback": answer}) as opened:
            return len((await opened.list_tools()).tools)

    assert asyncio.run(run()) > 0
    assert asked == []


def test_call_proceeds_if_the_roots_request_times_out(tmp_path: Path) -> None:
    here = repository(tmp_path, "here")

    async def wait_forever(_context: object) -> types.ListRootsResult:
        return await asyncio.Event().wait()  # type: ignore[return-value]

    async def run() -> list[str]:
        options = {"list_roots_callback": wait_forever}
        async with session(tmp_path, options=options, CLAUDE_PROJECT_DIR=str(here)) as opened:
            return list(await asyncio.gather(stored_in(opened), stored_in(opened)))

    assert asyncio.run(run()) == ["acme/here"] * 2


def test_client_variable_overrides_the_working_directory(tmp_path: Path) -> None:
    named = repository(tmp_path, "named")

    with connect_client(tmp_path, CLAUDE_PROJECT_DIR=str(named)) as client:
        by_variable = client.call("cortex_store", {"content": "One"})
    with connect_client(tmp_path, WORKSPACE_FOLDER_PATHS=f"{named}:/elsewhere") as client:
        by_list = client.call("cortex_store", {"content": "Two"})

    assert by_variable["project"] == "acme/named"
    assert by_list["project"] == "acme/named"


def test_working_directory_is_the_fallback(tmp_path: Path) -> None:
    here = repository(tmp_path, "here")

    with connect_client(
        tmp_path, CLAUDE_PROJECT_DIR="not/absolute", code=f"import os; os.chdir({str(here)!r}); {START}"
    ) as client:
        found = client.call("cortex_store", {"content": "One"})

    assert found["project"] == "acme/here"


def test_setting_overrides_everything_else(tmp_path: Path) -> None:
    async def run() -> str:
        options = {"list_roots_callback": roots_of(repository(tmp_path, "root"))}
        async with session(tmp_path, options=options, CORTEX_PROJECT="acme/set") as opened:
            return await stored_in(opened)

    assert asyncio.run(run()) == "acme/set"


@pytest.mark.skipif(sys.platform == "win32", reason="paths of Unix")
@pytest.mark.parametrize(
    ("uri", "folder"),
    [
        ("file:///work/a%20b", Path("/work/a b")),
        ("file://localhost/work", Path("/work")),
        ("file://other.host/work", None),
        ("https://example.org/work", None),
        ("file:relative", None),
        ("file:///a%00b", None),
        ("file://[", None),
        ("", None),
    ],
)
def test_file_uri_maps_to_a_local_folder(uri: str, folder: Path | None) -> None:
    assert folder == parse_folder_uri(uri)


def test_a_drive_in_place_of_the_host_is_part_of_the_path() -> None:
    folder = parse_folder_uri("file://C:/Users/ana/shop")

    assert folder is not None
    assert folder == parse_folder_uri("file:///C:/Users/ana/shop")
