"""Clients whose id is the URL of a metadata document."""

import pytest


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
        (
            {
                "token_endpoint_auth_method": "private_key_jwt",
                "token_endpoint_auth_methods_supported": ["private_key_jwt"],
            },
            "unsupported token_endpoint_auth_method",
        ),
        ({"client_name": "x" * 20_000}, "has more than"),
        ({"path": "/moved"}, "cannot fetch"),
        ({"path": "/a/../client.json"}, "not a valid metadata URL"),
    ],
)
def test_an_unusable_document_is_refused(flow_factory, publish, fields, fault):
    assert fault in flow_factory(serve_client_hosts="localhost").authorize(client_id=publish(**fields)).text
