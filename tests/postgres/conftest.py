"""A new PostgreSQL database for each test, and memories on it."""

from contextlib import ExitStack

import pytest

import cortex
from cortex.memory.embed.stub import WordEmbedder
from postgres_servers import SIGNING_KEY


@pytest.fixture
def database_url(postgres):
    return postgres.create_database()


@pytest.fixture
def open_host(database_url, tmp_path):
    """A function that opens the test's database as another host would."""
    with ExitStack() as hosts:

        def open_memory(url=database_url, **options):
            defaults = {"signing_key": SIGNING_KEY, "embedder": WordEmbedder(), "home": tmp_path / "host"}
            return hosts.enter_context(cortex.open(url, **defaults | options))

        yield open_memory
