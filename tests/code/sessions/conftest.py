"""The project that sessions are started in."""

import pytest
from tests.code.sessions.shop import FILES
from tests.repositories import Repository


@pytest.fixture
def shop(repository: Repository) -> Repository:
    return repository.write(FILES).commit()
