"""Fixtures of the benchmarks' tests."""

from collections.abc import Iterator

import pytest
from probe_workers import fork_workers


@pytest.fixture(scope="module")
def forked_workers() -> Iterator[None]:
    with fork_workers():
        yield
