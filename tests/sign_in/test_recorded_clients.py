"""Replays of real clients' registrations, and the ways in which clients send their secrets."""

import tomllib
from pathlib import Path

import httpx2
import pytest
from tests.sign_in.oauth_flows import REDIRECT_URI

CLIENTS = tomllib.loads(Path(__file__).with_name("recorded_clients.toml").read_text())
CURSOR_URI = "cursor://anysphere.cursor-mcp/oauth/callback"


@pytest.mark.parametrize("name", CLIENTS)
def test_recorded_client_signs_in_and_refreshes(flow_factory, publish, name):
    client = CLIENTS[name]
    flow = flow_factory(serve_client_hosts="localhost")
    credentials = {}
    if "document" in client:
        flow.client_id = publish(**client["metadata"])
    else:
        registered = flow.http.post("/oauth/register", json=client["metadata"]).raise_for_status().json()
        flow.client_id = registered["client_id"]
        credentials["client_secret"] = registered.get("client_secret", "")

    assert f"<strong>{client['destination']}</strong>" in flow.authorize(redirect_uri=client["redirects"][0]).text
    for uri in client["redirects"]:
        callback = flow.visit_provider(flow.consent(flow.authorize(redirect_uri=uri)))
        address, _, query = flow.http.get(callback).headers["location"].partition("?")
        assert address.removesuffix("/") == uri.removesuffix("/")
        code = httpx2.QueryParams(query)["code"]
        tokens = flow.redeem(code, redirect_uri=uri, **credentials).raise_for_status().json()
        tokens = flow.refresh(tokens, **credentials).raise_for_status().json()
        assert flow.read_access(tokens).json()["person"] == "ana@acme.example"


def test_an_editors_redirect_needs_pkce_and_an_exact_match(flow):
    flow.client_id = flow.register(redirect_uris=[CURSOR_URI]).json()["client_id"]

    assert "any program on your computer" in flow.authorize(redirect_uri=CURSOR_URI).text
    assert "not registered" in flow.authorize(redirect_uri="cursor://other.extension/oauth/callback").text
    refusal = flow.authorize(redirect_uri=CURSOR_URI, code_challenge="")
    assert refusal.status_code == 400
    assert "return to Cursor" in refusal.text


def test_an_unknown_scheme_is_refused_with_the_known_ones(flow):
    assert "cursor, " in flow.register(redirect_uris=["other://an.app/callback"]).json()["error_description"]


def register(flow, method):
    """Register a client with this method, or with none at all, and return its secret."""
    metadata = {"redirect_uris": [REDIRECT_URI]}
    if method:
        metadata["token_endpoint_auth_method"] = method
    client = flow.http.post("/oauth/register", json=metadata).json()
    flow.client_id = client["client_id"]
    return client["client_secret"]


def post_with_secret(flow, path, form, place, secret):
    if place == "header":
        return flow.http.post(path, data=form, auth=(flow.client_id, secret))
    return flow.http.post(path, data=form | {"client_id": flow.client_id, "client_secret": secret})


# Codex has sent the header when it was registered for the form: https://github.com/openai/codex/issues/40928
@pytest.mark.parametrize("place", ["header", "form"])
@pytest.mark.parametrize("method", ["client_secret_basic", "client_secret_post", None])
def test_the_right_secret_is_accepted_in_either_place(flow, method, place):
    secret = register(flow, method)
    form = {"grant_type": "authorization_code", "code": flow.approve()["code"], "code_verifier": flow.verifier}

    assert post_with_secret(flow, "/oauth/token", form, place, "wröng").status_code == 401
    tokens = post_with_secret(flow, "/oauth/token", form, place, secret).raise_for_status().json()

    post_with_secret(flow, "/oauth/revoke", {"token": tokens["access_token"]}, place, secret).raise_for_status()
    assert flow.read_access(tokens).status_code == 401


@pytest.mark.parametrize(("method", "status"), [("client_secret_basic", 401), ("client_secret_post", 401), (None, 200)])
def test_a_secret_is_required_if_the_client_asked_for_one(flow, method, status):
    register(flow, method)
    assert flow.redeem(flow.approve()["code"]).status_code == status


def test_the_header_of_another_client_proves_nothing(flow):
    other_secret = register(flow, "client_secret_basic")
    other_id = flow.client_id
    register(flow, "client_secret_basic")
    code = flow.approve()["code"]

    flow.http.auth = (other_id, other_secret)

    assert flow.redeem(code).status_code == 401


@pytest.mark.parametrize("header", ["Basic !", "Basic /w==", "Basic YQ==", "Bearer a"])
def test_a_malformed_header_names_no_client(flow, header):
    response = flow.http.post("/oauth/token", data={"grant_type": "refresh_token"}, headers={"authorization": header})
    assert response.json()["error"] == "invalid_client"


@pytest.mark.parametrize("body", [b"[]", b"{", b"\xff", b"[" * 5_000], ids=len)
def test_a_malformed_registration_is_refused(flow, body):
    assert flow.http.post("/oauth/register", content=body).json()["error"] == "invalid_client_metadata"
