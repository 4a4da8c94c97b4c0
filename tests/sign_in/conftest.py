"""Fixtures for sign-in: a mock identity provider, servers in this process that use it, and clients' documents."""

import ssl
from contextlib import ExitStack

import pytest
from tests.identity_providers import CLIENT_ID, CLIENT_SECRET, run_mock_provider
from tests.sign_in.oauth_flows import PUBLIC_URL, REDIRECT_URI, RULES, InProcessFlow
from tests.system.test_system_node import make_certificate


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


@pytest.fixture
def publish(tmp_path, monkeypatch):
    """A function that serves a client's document over HTTPS, and returns its URL."""
    certificate, key = make_certificate(tmp_path / "tls")
    monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    with run_mock_provider(tls) as site:

        def serve(path="/client.json", **fields):
            url = site.issuer.replace("127.0.0.1", "localhost") + path
            document = {"client_id": url, "client_name": "Published", "redirect_uris": [REDIRECT_URI]}
            site.replies = {"/client.json": (200, document | fields), "/moved": (302, "/client.json")}
            return url

        yield serve
