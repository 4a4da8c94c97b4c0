"""A tree is embedded in the background even if another one is being embedded first."""

import threading
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

from tests.mcp.client import connect_client

from cortex.code.worker.embedding import EMBEDDING_TREES_MAX, URGENT_TEXTS
from embedding_server import Server, vectors
from repositories import CodeHome, Repository

FUNCTIONS = URGENT_TEXTS + 20


def wait_until(is_done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 60
    while not is_done():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def write_repository(folder: Path, home: CodeHome) -> Repository:
    code = "".join(f"def {folder.name}_{number}(): pass\n" for number in range(FUNCTIONS))
    return Repository(folder, home).write({"many.py": code})


def test_waiting_trees_are_embedded_in_turn(tmp_path: Path) -> None:
    is_blocked = threading.Event()

    def count_embedded(word: str) -> int:
        return len({text for body in list(server.asked) for text in body["input"] if text.startswith(word)})

    def block_first_tree(body: dict[str, Any]) -> bytes:
        if count_embedded("apple") > URGENT_TEXTS and not is_blocked.is_set():
            is_blocked.set()
            server.released.wait()
        return vectors(body)

    with closing(Server()) as server:
        server.reply = block_first_tree
        options = {"embedder_kind": "http", "embedder_url": server.url, "embedder_model": "m", "mcp_tools": "code"}
        with CodeHome(
            tmp_path / "home", db=tmp_path / "home/memory.db", code_worker="on", embedder_timeout_ms=120_000, **options
        ) as home:
            apple, berry, cherry = (write_repository(tmp_path / name, home) for name in ("apple", "berry", "cherry"))
            assert "are being embedded" in apple.run_cli("code", "search", "money").stdout
            assert is_blocked.wait(60)
            with connect_client(berry.root, **home.environ) as agent:
                answers = [
                    agent.text("cortex_code_search", {"query": "money"}),
                    cherry.run_cli("code", "search", "money").stdout,
                ]
                assert count_embedded("berry") < FUNCTIONS
                for number in range(3, EMBEDDING_TREES_MAX + 1):
                    last = write_repository(tmp_path / f"plum{'s' * number}", home)
                    answers.append(agent.text("cortex_code_search", {"query": "money", "tree": str(last.root)}))
                assert "need `cortex code embed`" in answers.pop()  # the queue is full
                last.run_cli("code", "embed").check_returncode()
                assert count_embedded(last.root.name) >= FUNCTIONS

                server.released.set()

                wait_until(lambda: min(map(count_embedded, ("apple", "berry", "cherry"))) >= FUNCTIONS)
    for answer in answers:
        assert "after another tree" in answer
