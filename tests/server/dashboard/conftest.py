"""Somebody who is signed in to the dashboard of an open memory."""

import pytest
from visiting import Visitor

from opened import Memory


@pytest.fixture
def visitor(memory: Memory) -> Visitor:
    return Visitor(memory).enter()
