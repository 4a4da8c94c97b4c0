"""A fixture for an in-process REST client."""

import pytest

from memory_harness import Memory
from web import Web


@pytest.fixture
def web(memory: Memory) -> Web:
    return Web(memory)
