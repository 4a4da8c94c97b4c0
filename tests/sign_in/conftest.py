"""Fixtures for sign-in: a mock identity provider, and servers in this process that use it."""

from contextlib import ExitStack

import pytest
from tests.identity_providers import CLIENT_ID, CLIENT_SECRET, run_mock_provider
from tests.sign_in.oauth_flows import PUBLIC_URL, RULES, InProcessFlow


@pytest.fixture
def provider():
    with run_mock_provider() as mock:
        yield mock


@pytest.fixture
def flow_factory(memory_factory, provider):
    """A function that starts a server on the test's database. Its arguments replace settings."""
    usual = {
        "serve_public_url": PUBLIC_URL,
        "oidc_issuer": provider.issuer,
        "oidc_client_id": CLIENT_ID,
        "oidc_client_secret": CLIENT_SECRET,
        "oidc_rules": RULES,
    }
    with ExitStack() as stack:

        def start(**settings):
            flow = InProcessFlow(memory_factory(**usual | settings))
            stack.callback(flow.http.close)
            stack.callback(lambda: flow.memory.run(flow.node.mcp.close()))
            return flow

        yield start


@pytest.fixture
def flow(flow_factory):
    return flow_factory()
