"""Run tests outside this checkout. Inside it, Cortex runs git for the project, and a review reads the whole history."""

from collections.abc import Iterator
from contextlib import chdir
from pathlib import Path

import pytest


@pytest.fixture(scope="session")
def empty_folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("empty")


@pytest.fixture(autouse=True)
def leave_checkout(empty_folder: Path) -> Iterator[None]:
    with chdir(empty_folder):
        yield
