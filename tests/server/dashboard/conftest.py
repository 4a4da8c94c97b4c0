"""A fixture for a client that is signed in to the dashboard."""

import pytest
from visiting import Visitor

from opened import Memory


@pytest.fixture
def visitor(memory: Memory) -> Visitor:
    return Visitor(memory).enter()
