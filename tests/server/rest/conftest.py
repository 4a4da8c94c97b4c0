"""REST on an open memory."""

import pytest

from opened import Memory
from web import Web


@pytest.fixture
def web(memory: Memory) -> Web:
    return Web(memory)
