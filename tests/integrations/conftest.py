"""Fixtures for the tests of AI client integrations."""

from pathlib import Path

import pytest
from homes import Home


@pytest.fixture
def home(tmp_path: Path) -> Home:
    """A temporary home folder."""
    return Home(tmp_path)
