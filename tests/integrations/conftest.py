"""Fixtures for the tests of AI client integrations."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from homes import Home
from teams import Team


@pytest.fixture
def home(tmp_path: Path) -> Home:
    """A temporary home folder."""
    return Home(tmp_path)


@pytest.fixture
def team(tmp_path: Path) -> Iterator[Team]:
    with closing(Team(tmp_path / "server")) as server:
        yield server
