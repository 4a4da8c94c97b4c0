import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from tests.sync.hub.sites import Site, Sites
from tests.sync.subscriptions.publishers import MockPublisher

collect_ignore_glob = ["test_*.py"] if sys.platform == "win32" else []  # they use signals


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def sites(tmp_path: Path, stack: ExitStack) -> Sites:
    """A function that opens a database in this process, by name."""
    return lambda name, **options: stack.enter_context(closing(Site(tmp_path / name, **options)))


@pytest.fixture
def mock(stack: ExitStack) -> MockPublisher:
    return stack.enter_context(closing(MockPublisher()))
