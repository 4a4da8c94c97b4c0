"""A fixture for a client that is signed in to the dashboard."""

import pytest
from dashboard_client import Visitor

from memory_harness import Memory


@pytest.fixture
def visitor(memory: Memory) -> Visitor:
    return Visitor(memory).enter()
