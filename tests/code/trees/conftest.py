"""Workspaces that are opened directly, with and without the change feed."""

from collections.abc import Iterator

import pytest
from tests.code.trees.observer import Observer
from tests.repositories import Repository


@pytest.fixture(params=["watched", "scanned"])
def observer(request: pytest.FixtureRequest, repository: Repository) -> Iterator[Observer]:
    with Observer(repository.root, repository.root.parent / "code", watch=request.param == "watched") as instance:
        yield instance
