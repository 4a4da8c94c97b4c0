"""The Python API: opening, closing, arguments and errors."""

import asyncio
import inspect
import os
import threading
from pathlib import Path
from typing import Any

import apsw
import pytest

import cortex


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A home and a working directory that nothing else uses."""
    for name in [*os.environ]:
        if name.startswith("CORTEX_") and name != "CORTEX_RESIDENT":
            monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("USERPROFILE", str(tmp_path))
    monkeypatch.setenv("CORTEX_PROJECT", "here")
    monkeypatch.chdir(tmp_path)
    return tmp_path


def test_open_has_the_same_parameters_as_cortex() -> None:
    parameters = list(inspect.signature(cortex.Cortex).parameters.values())

    assert parameters == list(inspect.signature(cortex.open).parameters.values())


def test_sync_and_async_apis_accept_progress_agent_and_settings(folder: Path) -> None:
    told: list[str] = []
    (folder / "notes.md").write_text("# Billing\n\nInvoices leave on the 3rd.\n", encoding="utf-8")

    async def use() -> str:
        options: dict[str, Any] = {"agent": "ana", "progress": lambda *report: told.append(report[2]), "readers": 1}
        async with cortex.Cortex(folder / "a.db", **options) as memory:
            await memory.import_files(["notes.md"])
            return (await memory.list_facts())[0].actor

    first = asyncio.run(use())
    seen = len(told)
    with cortex.open("b.db", agent="ana", progress=lambda *report: told.append(report[2]), readers=1) as memory:
        memory.import_files(["notes.md"])
        second = memory.list_facts()[0].actor

    assert first == "ana"
    assert second == "ana"
    assert 0 < seen < len(told)


def test_invalid_setting_is_reported_as_an_argument() -> None:
    for wrong in ({"batch_size": 0}, {"path": ""}):
        with pytest.raises(cortex.Invalid, match=f"^argument {next(iter(wrong))}: "), cortex.open(**wrong):
            pass


def test_database_cannot_be_specified_twice() -> None:
    with pytest.raises(cortex.Invalid, match="both path and db were passed"):
        cortex.open("a.db", db="b.db")


@pytest.mark.parametrize("place", ["file:///x.db", Path("http://node/x")])
def test_url_as_path_is_refused(place: Any, folder: Path) -> None:
    with pytest.raises(cortex.Invalid, match="expected a path, but got a URL") as caught, cortex.open(place):
        pass

    assert caught.value.hint == "to use a server, set --url or CORTEX_URL"
    assert list(folder.iterdir()) == []


def test_use_after_close_raises() -> None:
    with cortex.open("a.db") as blocking:
        blocking.store("x")

    async def use() -> cortex.Cortex:
        async with cortex.Cortex("a.db") as memory:
            return memory

    waiting = asyncio.run(use())

    for call in (lambda: blocking.store("y"), lambda: asyncio.run(waiting.store("y"))):
        with pytest.raises(cortex.Invalid, match="the memory is closed; open it again"):
            call()


def test_a_memory_can_be_opened_again() -> None:
    async def use() -> int:
        memory = cortex.Cortex("a.db")
        for _ in range(2):
            async with memory:
                await memory.store("x")
        async with memory:
            return len(await memory.list_facts())

    assert asyncio.run(use()) == 1


def lock_database(path: Path) -> apsw.Connection:
    """A connection that lets no other one at the file until it is closed."""
    connection = apsw.Connection(str(path))
    connection.execute("BEGIN EXCLUSIVE")
    return connection


def test_opening_a_locked_database_does_not_block_the_event_loop(folder: Path) -> None:
    holder = lock_database(folder / "a.db")

    async def use() -> int:
        memory = cortex.Cortex(folder / "a.db", busy_timeout_ms=10_000)
        opening = asyncio.ensure_future(memory.__aenter__())
        await asyncio.sleep(0)
        holder.close()
        await opening
        try:
            return len(await memory.list_facts())
        finally:
            await memory.__aexit__(None, None, None)

    assert asyncio.run(use()) == 0


def test_closing_with_a_pending_write_does_not_block_the_event_loop(folder: Path) -> None:
    async def use() -> str:
        async with cortex.Cortex(folder / "a.db", busy_timeout_ms=10_000) as memory:
            holder = apsw.Connection(str(folder / "a.db"))
            holder.execute("BEGIN IMMEDIATE")
            asyncio.get_running_loop().call_later(0.01, holder.close)
            storing = asyncio.ensure_future(memory.store("Invoices leave on the 3rd"))
            await asyncio.sleep(0)
        return (await storing).content

    assert asyncio.run(use()) == "Invoices leave on the 3rd"


def test_cancelled_open_leaks_no_threads(folder: Path) -> None:
    holder = lock_database(folder / "a.db")
    before = {*threading.enumerate()}

    async def use() -> None:
        opening = asyncio.ensure_future(cortex.Cortex(folder / "a.db", busy_timeout_ms=10_000).__aenter__())
        await asyncio.sleep(0)
        opening.cancel()
        with pytest.raises(asyncio.CancelledError):
            await opening
        holder.close()

    asyncio.run(use())

    assert [thread.name for thread in {*threading.enumerate()} - before if thread.name.startswith("cortex")] == []


@pytest.mark.parametrize(
    ("wrong", "right"),
    [("agent_add", "add_agent"), ("list_agent", "list_agents"), ("vote_verify", "verify_votes"), ("serch", "search")],
)
def test_unknown_method_suggests_the_closest(wrong: str, right: str) -> None:
    with cortex.open("a.db") as memory, pytest.raises(AttributeError) as blocking:
        getattr(memory, wrong)
    with pytest.raises(AttributeError) as awaited:
        getattr(cortex.Cortex("a.db"), wrong)

    assert f"unknown method {wrong!r}; did you mean {right}?" == str(blocking.value) == str(awaited.value)


def test_unrelated_or_private_attribute_gets_no_suggestion() -> None:
    for name, hint in (("xyzzy", "; docs/reference/python-methods.md lists the methods"), ("_app_of", "")):
        with pytest.raises(AttributeError) as caught:
            getattr(cortex.Cortex("a.db"), name)

        assert str(caught.value) == f"unknown method {name!r}{hint}"
        assert not hasattr(cortex.Cortex("a.db"), name)


def test_manual_resolution_accepts_a_boolean() -> None:
    with cortex.open("a.db", embedder_kind="none") as memory:
        fact = memory.store("Invoices leave on the 3rd")

        found = [memory.resolve(fact.id, truth) for truth in (True, False, "true", "false", "open")]

    assert [each.truth for each in found] == ["true", "false", "true", "false", "open"]
    assert [each.consensus_score for each in found] == [2.0, 0.0, 2.0, 0.0, 1.0]


@pytest.mark.parametrize("kind", [cortex.Cortex, cortex.SyncCortex, cortex.UserMemory, cortex.SyncUserMemory])
def test_public_signatures_can_be_inspected(kind: type) -> None:
    methods = [method for name, method in inspect.getmembers(kind, inspect.isfunction) if not name.startswith("_")]

    signatures = [inspect.signature(method) for method in [kind, *methods]]

    assert len(signatures) > 5
