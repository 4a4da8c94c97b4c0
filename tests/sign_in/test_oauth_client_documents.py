"""Clients whose id is the URL of a metadata document."""

import ssl

import pytest
from tests.identity_providers import run_mock_provider
from tests.sign_in.oauth_flows import REDIRECT_URI
from tests.system.test_system_node import make_certificate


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


def test_a_client_from_a_listed_host_signs_in(flow_factory, publish):
    flow = flow_factory(serve_client_hosts="localhost")
    flow.client_id = publish()
    assert "Published" in flow.authorize().text
    assert flow.refresh(flow.sign_in()).status_code == 200


def test_other_hosts_are_refused(flow, publish):
    assert "serve.client_hosts" in flow.authorize(client_id=publish()).text


@pytest.mark.parametrize(
    ("fields", "fault"),
    [
        ({"client_id": "https://other.example/client.json"}, "names another client_id"),
        ({"redirect_uris": ["https://other.example/callback"]}, "not registered for client"),
        ({"redirect_uris": None}, "document is invalid"),
        ({"token_endpoint_auth_method": "client_secret_post"}, "unsupported token_endpoint_auth_method"),
        ({"client_name": "x" * 20_000}, "has more than"),
        ({"path": "/moved"}, "cannot fetch"),
        ({"path": "/a/../client.json"}, "not a valid metadata URL"),
    ],
)
def test_an_unusable_document_is_refused(flow_factory, publish, fields, fault):
    assert fault in flow_factory(serve_client_hosts="localhost").authorize(client_id=publish(**fields)).text
