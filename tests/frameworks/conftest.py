"""Open memories for the tests of the framework adapters."""

import os
import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest

import cortex
from cortex.client.api import SyncCortex
from nodes import Node


@pytest.fixture(autouse=True)
def _no_tracing(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.startswith(("LANGSMITH_", "LANGCHAIN_", "OPENAI_", "ANTHROPIC_"))]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("OPENAI_AGENTS_DISABLE_TRACING", "1")


@pytest.fixture
def local(tmp_path: Path) -> Iterator[SyncCortex]:
    with cortex.open(tmp_path / "memory.db", project="here", embedder_kind="none") as memory:
        yield memory


@pytest.fixture
def prefix() -> str:
    """A project prefix that no other test uses on the shared server."""
    return f"app{uuid.uuid4().hex[:8]}"


@pytest.fixture(params=["local", "server"])
def any_memory(
    request: pytest.FixtureRequest, prefix: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[SyncCortex]:
    """A local database, or a server with an API key that may only write below `prefix`."""
    if request.param == "local":
        yield request.getfixturevalue("local")
        return
    node: Node = request.getfixturevalue("shared_node")
    # A server's client also shows the private facts of its home, which other tests may have stored.
    monkeypatch.setenv("CORTEX_HOME", str(tmp_path / "data"))
    with cortex.open(node.url, key=node.key) as admin:
        key = admin.create_key(name=prefix, scopes=["write"], projects=[f"{prefix}/*"]).secret
    with cortex.open(node.url, key=key) as memory:
        yield memory
