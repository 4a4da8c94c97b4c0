"""A small project with a fork called `draft`."""

import pytest
from tests.code.flush.drafts import FILES
from tests.repositories import Repository

from cortex.requests import ForkTree


@pytest.fixture
def shop(repository: Repository) -> Repository:
    repository.write(FILES).commit().ask(ForkTree(name="draft"))
    return repository
