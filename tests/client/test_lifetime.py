"""A memory in a long-lived program: threads, event loops, forks, exit, and ":memory:"."""

import asyncio
import gc
import inspect
import json
import os
import subprocess
import sys
import tempfile
import threading
import typing
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgspec
import pytest

import cortex
from cortex.dispatch.catalog import OPERATIONS
from local_model import MODELS, needs_model
from nodes import Node
from sampling import mark_cases

needs_fork = pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork and POSIX signals")
# The programs, and the least number of writes that each one acknowledges.
WRITERS = {"fork_while_busy": 60, "outlive_parent": 30, "fork_from_event_loop": 30, "never_close": 20}


@pytest.fixture(autouse=True)
def _own_folders(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("HOME", "USERPROFILE", "TMPDIR"):
        monkeypatch.setenv(name, str(tmp_path))
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    monkeypatch.chdir(tmp_path)


@pytest.fixture(params=["local", "server"])
def path(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    if request.param == "local":
        return "a.db"
    node = request.getfixturevalue("shared_node")
    monkeypatch.setenv("CORTEX_KEY", node.key)
    return str(node.url)


def run_program(name: str, path: str) -> list[str]:
    """Return the lines that a program and its children printed, once all have ended."""
    program = Path(__file__).with_name("lifetime_programs.py")
    command = [sys.executable, "-W", "ignore::DeprecationWarning", str(program), name, path]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0
    assert done.stderr == ""
    return done.stdout.splitlines()


def test_open_works_without_with(path: str) -> None:
    memory = cortex.open(path, project="lifetime")
    assert memory.store("a red boat").content == "a red boat"

    memory.close()
    memory.close()

    with pytest.raises(cortex.Invalid, match="the memory is closed"):
        memory.for_user("ana").search("boat")


def test_async_memory_opens_on_first_use_and_serves_several_loops(path: str) -> None:
    memory = cortex.Cortex(path, project="lifetime")

    stored = asyncio.run(memory.store("a blue boat"))
    shown = asyncio.run(memory.show(stored.id))
    asyncio.run(memory.close())
    asyncio.run(memory.close())

    assert shown.content == "a blue boat"


def test_sync_calls_work_inside_an_event_loop(path: str) -> None:
    async def run_cell() -> str:
        with cortex.open(path, project="lifetime") as memory:
            return memory.show(memory.store("a green boat").id).content

    assert asyncio.run(run_cell()) == "a green boat"


def test_threads_see_their_own_writes(path: str) -> None:
    def chat(name: str) -> list[int]:
        user = memory.for_user(name, prefix="threads")
        counts = []
        for number in range(4):
            user.add(f"boat {number}")
            counts.append(len(user.search("boat")))
        return counts

    with cortex.open(path, readers=2) as memory, ThreadPoolExecutor(20) as pool:
        assert list(pool.map(chat, map(str, range(20)))) == [[1, 2, 3, 4]] * 20


FIRST_USE = """
import sys, types, msgspec
from concurrent.futures import ThreadPoolExecutor
from cortex.dispatch.invoke import decode
from cortex.ops.operation import Request
sys.setswitchinterval(1e-6)
# Many nested types make the first use slow.
fields = [(f"f{n}", msgspec.defstruct("Part", [("x", "int")]), None) for n in range(1000)]
request = msgspec.defstruct("Wide", [*fields, ("last", int, 0)], bases=(Request,))
with ThreadPoolExecutor(8) as pool:
    list(pool.map(decode, [types.SimpleNamespace(request=request)] * 8, [{"last": 1}] * 8))
"""


def test_threads_can_be_first_to_use_a_request_at_once() -> None:
    assert subprocess.call([sys.executable, "-c", FIRST_USE]) == 0


FIRST_RESPONSE = """
import sys, threading
from concurrent.futures import ThreadPoolExecutor
import cortex
from cortex.client.client import Client
barrier = threading.Barrier(4, timeout=120)
wait = Client._wait_for_response
async def wait_for_all(*arguments):
    response = await wait(*arguments)
    barrier.wait()
    return response
Client._wait_for_response = wait_for_all
sys.setswitchinterval(1e-6)
def use(name):
    with cortex.open(sys.argv[1], key=sys.argv[2]) as memory:
        user = memory.for_user(name, sys.argv[3])
        (fact,) = user.add("tea").facts
        user.search("tea"), user.recall("tea"), user.list_facts(), user.show(fact.id), user.history(fact.id)
with ThreadPoolExecutor(4) as pool:
    list(pool.map(use, "abcd"))
"""


def test_threads_can_be_first_to_decode_a_response_at_once(shared_node: Node, prefix: str) -> None:
    assert subprocess.call([sys.executable, "-c", FIRST_RESPONSE, shared_node.url, shared_node.key, prefix]) == 0


def test_sync_reads_need_no_other_thread() -> None:
    with cortex.open("a.db") as memory:
        before = set(threading.enumerate())
        memory.list_facts()

        assert set(threading.enumerate()) <= before


def test_unreferenced_memory_is_closed() -> None:
    before = set(threading.enumerate())
    user = cortex.open("a.db").for_user("ana")
    gc.collect()
    user.store("The view keeps its memory open")
    (writer,) = (thread for thread in set(threading.enumerate()) - before if thread.name == "cortex-writer")

    del user
    gc.collect()
    writer.join(60)

    assert not writer.is_alive()


@needs_fork
@pytest.mark.parametrize(
    ("path", "program", "writes_min"),
    mark_cases(
        [(path, *program) for path in ("local", "server") for program in WRITERS.items()],
        lambda path, program, _: path == "local" or program in ("fork_from_event_loop", "never_close"),
    ),
    indirect=["path"],
)
def test_no_acknowledged_write_is_lost(program: str, writes_min: int, path: str) -> None:
    acknowledged = set(run_program(program, path))

    with cortex.open(path) as memory:
        assert len(acknowledged) >= writes_min
        assert acknowledged <= {fact.id for fact in memory.for_user("ana").export()}
        assert memory.verify().ok


@needs_fork
@needs_model
def test_children_embed_while_and_after_the_parent_loads_the_model(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "local")
    monkeypatch.setenv("CORTEX_EMBEDDER_FOLDER", str(MODELS))

    assert run_program("embed_in_children", "a.db") == []


@needs_fork
def test_children_share_a_temporary_memory_until_the_parent_exits(tmp_path: Path) -> None:
    run_program("read_after_child", ":memory:")

    assert list(tmp_path.iterdir()) == []


@needs_fork
def test_child_refuses_a_database_with_an_inherited_transaction() -> None:
    (message,) = run_program("fork_in_transaction", "a.db")

    assert "forked during a transaction" in message


@needs_fork
def test_ctrl_c_stops_a_call_and_leaves_the_memory_usable() -> None:
    assert run_program("interrupt", "a.db") == ["usable"] * 4


@needs_fork
def test_exit_waits_for_a_running_model() -> None:
    assert "finished" in run_program("exit_while_embedding", "a.db")


def test_temporary_memories_are_separate_and_leave_nothing(tmp_path: Path) -> None:
    with cortex.open(":memory:") as first, cortex.open(":memory:") as second:
        first.store("a red boat")
        first.store("a private boat", private=True)

        assert len(first.search("boat")) == 2
        assert second.search("boat") == []
        assert first.verify().ok

    assert list(tmp_path.iterdir()) == []


def test_temporary_memory_ignores_the_users_memory_and_server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with cortex.open(project="default") as own:
        own.store("a private boat", private=True)
    (tmp_path / ".cortex" / "config.toml").write_text("not valid")
    monkeypatch.setenv("CORTEX_URL", "not valid")

    with cortex.open(":memory:") as memory:
        assert memory.search("boat") == []


def test_failed_temporary_open_leaves_nothing(tmp_path: Path) -> None:
    with pytest.raises(cortex.Invalid, match="argument readers"):
        cortex.open(":memory:", readers=0)

    assert list(tmp_path.iterdir()) == []


def test_results_convert_to_independent_json_data(path: str) -> None:
    with cortex.open(path, project="dictionaries") as memory:
        stored = memory.store("a red boat", meta={"sizes": [1]}, valid_from="2020-01-01")
        memory.search("boat")[0].to_dict()["fact"]["meta"]["sizes"].append(2)
        results = [memory.search("boat")[0], stored, memory.recall(), memory.status(), memory.add("hello")]

    plain = json.loads(json.dumps([result.to_dict() for result in results]))

    assert plain[0]["fact"]["meta"] == {"sizes": [1]}
    assert stored.valid_from == plain[1]["valid_from"]


def test_every_result_class_has_to_dict() -> None:
    pending = [operation.response for operation in OPERATIONS]
    classes = set()
    while pending:
        hint = pending.pop()
        pending += typing.get_args(hint)
        if isinstance(hint, type) and issubclass(hint, msgspec.Struct) and hint not in classes:
            classes.add(hint)
            pending += typing.get_type_hints(hint).values()

    assert [kind for kind in classes if not hasattr(kind, "to_dict")] == [], "derive them from `Result`"


def test_sync_methods_have_the_parameters_of_the_async_ones() -> None:
    def list_parameters(kind: type) -> dict[str, object]:
        names = (name for name in dir(kind) if not name.startswith("_"))
        return {name: list(map(str, inspect.signature(getattr(kind, name)).parameters.values())) for name in names}

    assert list_parameters(cortex.Cortex) == list_parameters(cortex.SyncCortex)
