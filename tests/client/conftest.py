"""Open memories for the tests of users' views."""

import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest

import cortex
from cortex.client.api import SyncCortex
from user_stores import ON_POSTGRES


@pytest.fixture
def local(tmp_path: Path) -> Iterator[SyncCortex]:
    with cortex.open(tmp_path / "memory.db", home=tmp_path, project="here", embedder_kind="none") as memory:
        yield memory


@pytest.fixture(params=["local", ON_POSTGRES])
def either_store(request: pytest.FixtureRequest) -> SyncCortex:
    return request.getfixturevalue(request.param)


@pytest.fixture
def prefix() -> str:
    """A prefix of users' projects that no other test uses on the shared server."""
    return f"app{uuid.uuid4().hex[:8]}"


@pytest.fixture(params=["local", "server", ON_POSTGRES])
def any_memory(request: pytest.FixtureRequest, prefix: str, tmp_path: Path) -> Iterator[SyncCortex]:
    """A local database, PostgreSQL, or a server with an API key that may only write below `prefix`."""
    if request.param != "server":
        yield request.getfixturevalue(request.param)
        return
    node = request.getfixturevalue("shared_node")
    with cortex.open(node.url, key=node.key, home=tmp_path) as admin:
        key = admin.create_key(name=prefix, scopes=["write"], projects=[f"{prefix}/*"]).secret
    with cortex.open(node.url, key=key, home=tmp_path) as memory:
        yield memory
