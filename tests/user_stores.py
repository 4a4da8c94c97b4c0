"""PostgreSQL for the contract suite: the tests of users' views that run on every store.

`pytest -k on_postgres` runs its PostgreSQL half. TEST_POSTGRES_URL names a scratch database to use for that.
"""

import os
import uuid

import pytest

import cortex
from postgres_servers import SIGNING_KEY, make_server, needs_postgres
from suites import needs

_URL = os.environ.get("TEST_POSTGRES_URL")

needs_contract_database = needs("PostgreSQL", _URL, "make postgres") if _URL else needs_postgres
ON_POSTGRES = pytest.param("on_postgres", marks=needs_contract_database)


def has_projects(memory):
    return memory._lifetime.postgres is None


def list_stored(memory, user):
    """List a user's texts, including the records that their view hides."""
    if has_projects(memory):
        return [fact.content for fact in memory.list_facts(project=user.project, every=True)]
    query = "SELECT content FROM cortex.revision WHERE project = %s"
    return [content for (content,) in memory._lifetime.postgres.connections.fetch(query, (user.project,))]


@pytest.fixture(scope="session")
def postgres():
    with make_server() as server:
        server.initialize()
        server.start()
        yield server


@pytest.fixture(scope="session")
def contract_url(request):
    return _URL or request.getfixturevalue("postgres").create_database()


@pytest.fixture
def on_postgres(contract_url, tmp_path):
    """A memory whose users differ from those of other tests, even with the default prefix."""
    own_prefix = f"app{uuid.uuid4().hex[:8]}"
    with cortex.open(contract_url, signing_key=SIGNING_KEY, home=tmp_path, embedder_kind="none") as memory:
        for_user = memory.for_user
        memory.for_user = lambda id="", prefix=own_prefix, **named: for_user(id, prefix, **named)  # noqa: A006
        yield memory
