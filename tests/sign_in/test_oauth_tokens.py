"""Codes, access tokens and refresh tokens, from their issue to their end."""

import asyncio
from pathlib import Path

import pytest
from tests.sign_in.oauth_flows import PUBLIC_URL, bearer

from cortex.mcp.transports import authentication
from cortex.trust.access import grants
from cortex.trust.ops.people.api_keys import CreateKey, RevokeKey


@pytest.fixture
def key_flow(flow_factory):
    """A server without an identity provider."""
    return flow_factory(oidc_issuer=None, oidc_client_id=None, oidc_rules=None)


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"code_verifier": "x" * 43}, "invalid_grant"),
        ({"redirect_uri": "https://client.example/other"}, "invalid_request"),
        ({"resource": "https://other.example/mcp"}, "invalid_target"),
        ({"client_id": "cortex-cli"}, "invalid_grant"),
    ],
)
def test_a_code_needs_its_own_parameters(flow, fields, error):
    code = flow.approve()["code"]
    assert flow.redeem(code, **fields).json()["error"] == error
    assert flow.redeem(code).status_code == 200


def test_a_reused_code_ends_its_grant(flow):
    code = flow.approve()["code"]
    tokens = flow.redeem(code).json()
    assert flow.redeem(code).json()["error"] == "invalid_grant"
    assert flow.read_access(tokens).status_code == 401


def test_a_code_needs_no_redirect_uri(flow):
    assert flow.redeem(flow.approve()["code"], redirect_uri="").status_code == 200


@pytest.mark.parametrize(
    "body", [b"a=&" * 1_100, b"\xff", b"client_id=cortex-cli&grant_type=authorization_code"], ids=len
)
def test_a_malformed_token_request_gets_an_oauth_error(flow, body):
    response = flow.http.post(
        "/oauth/token", content=body, headers={"content-type": "application/x-www-form-urlencoded"}
    )
    assert response.json()["error"] == "invalid_request"
    assert response.json()["error_description"].isprintable()


def test_a_code_expires(flow, clock):
    code = flow.approve()["code"]
    clock.advance(minutes=5)
    assert flow.redeem(code).json()["error"] == "invalid_grant"


def test_a_confidential_client_needs_its_secret(flow):
    client = flow.register(token_endpoint_auth_method="client_secret_post").json()
    flow.client_id = client["client_id"]
    code = flow.approve()["code"]
    assert flow.redeem(code, client_secret="wrong").status_code == 401
    assert flow.redeem(code, client_secret=client["client_secret"]).status_code == 200


def test_an_expired_token_is_refreshed(flow, clock):
    tokens = flow.sign_in()
    assert tokens["expires_in"] == 3_600
    clock.advance(hours=1)
    assert 'error="invalid_token"' in flow.read_access(tokens).headers["www-authenticate"]
    renewed = flow.refresh(tokens).json()
    assert renewed["refresh_token"] != tokens["refresh_token"]
    assert flow.read_access(renewed).status_code == 200


def test_only_an_access_token_gives_access(flow, provider):
    tokens = flow.sign_in()
    for secret in (tokens["refresh_token"], *provider.secrets):
        assert flow.read_access({"access_token": secret}).status_code == 401
    assert flow.refresh({"refresh_token": tokens["access_token"]}).status_code == 400


def test_a_refresh_can_be_repeated_only_within_the_grace(flow, clock):
    tokens = flow.sign_in()
    renewed = flow.refresh(tokens).json()
    clock.advance(seconds=29)
    assert flow.refresh(tokens).json() == renewed | {"expires_in": 3_571}
    clock.advance(seconds=1)
    assert flow.refresh(tokens).json()["error"] == "invalid_grant"
    assert flow.read_access(renewed).status_code == 401
    assert flow.refresh(renewed).status_code == 400


def test_an_older_refresh_token_ends_the_grant(flow):
    first = flow.sign_in()
    third = flow.refresh(flow.refresh(first).json()).json()
    assert flow.refresh(first).status_code == 400
    assert flow.read_access(third).status_code == 401


def test_a_refresh_keeps_its_client_resource_and_scope(flow):
    tokens = flow.sign_in()
    assert flow.refresh(tokens, client_id="cortex-cli").json()["error"] == "invalid_grant"
    assert flow.refresh(tokens, resource="https://other.example").json()["error"] == "invalid_target"
    assert flow.refresh(tokens, scope="admin").json()["error"] == "invalid_scope"
    narrowed = flow.refresh(tokens, scope="read").json()
    assert flow.refresh(tokens, scope="openid write").json()["scope"] == "read write"
    assert flow.read_access(narrowed).json()["scope"] == "read"
    assert flow.refresh(narrowed).json()["scope"] == "read write"


def test_a_refresh_applies_the_current_groups(flow, provider):
    provider.account = "root"
    tokens = flow.sign_in(scope="admin")
    provider.accounts["root"]["groups"] = ["dev"]
    renewed = flow.refresh(tokens).json()
    assert flow.read_access(renewed).json()["projects"] == ["acme/*"]
    assert flow.read_access(tokens).json()["scope"] == "write"
    provider.accounts["root"]["groups"] = []
    assert flow.refresh(renewed).status_code == 400
    assert flow.read_access(renewed).status_code == 401


def test_a_disabled_person_loses_access_within_an_hour(flow, provider, clock):
    tokens = flow.sign_in()
    flow.sign_in_to_dashboard()
    provider.disable("ana")
    clock.advance(hours=1)
    assert flow.read_access(tokens).status_code == 401
    assert flow.refresh(tokens).json()["error"] == "invalid_grant"
    assert flow.http.get("/facts").status_code == 303


def test_tokens_and_keys_work_while_the_provider_is_down(flow, provider, clock):
    tokens = flow.sign_in()
    provider.is_down = True
    assert flow.refresh(tokens).status_code == 503
    assert flow.read_access(tokens).status_code == 200
    assert flow.http.get("/v1/key", headers=flow.node.key(name="ci")).status_code == 200
    clock.advance(hours=2)
    provider.is_down = False
    assert flow.refresh(tokens).status_code == 200


def test_no_refresh_token_is_issued_if_the_person_cannot_be_rechecked(flow, provider):
    provider.refresh_tokens = "omit"
    assert "refresh_token" not in flow.sign_in()


def test_an_unused_grant_lapses(flow, clock):
    tokens = flow.sign_in()
    clock.advance(days=30)
    assert flow.refresh(tokens).json()["error"] == "invalid_grant"


def test_a_person_has_a_limited_number_of_grants(flow, clock, monkeypatch):
    monkeypatch.setattr(grants, "GRANTS_PER_HOLDER_MAX", 2)
    issued = []
    for _ in range(3):
        clock.advance(seconds=1)
        issued.append(flow.sign_in())
    assert [flow.read_access(tokens).status_code for tokens in issued] == [401, 200, 200]


@pytest.mark.parametrize("kind", ["access_token", "refresh_token"])
def test_a_client_revokes_its_own_grant(flow, kind):
    tokens = flow.sign_in()
    flow.http.post("/oauth/revoke", data={"client_id": "cortex-cli", "token": tokens[kind]})
    assert flow.read_access(tokens).status_code == 200
    flow.http.post("/oauth/revoke", data={"client_id": flow.client_id, "token": tokens[kind]})
    assert flow.read_access(tokens).status_code == 401


def test_a_token_is_refused_under_another_public_url(flow, flow_factory):
    tokens = flow.sign_in()
    other = flow_factory(serve_public_url="https://staging.example")
    assert other.read_access(tokens).status_code == 401
    assert other.refresh(tokens, client_id=flow.client_id).status_code == 400


def test_clients_register_again_if_the_sign_in_key_is_lost(flow, flow_factory):
    tokens = flow.sign_in()
    Path(f"{flow.memory.path}.sign-in-key").unlink()
    restarted = flow_factory()
    assert restarted.refresh(tokens, client_id=flow.client_id).json()["error"] == "invalid_client"
    assert restarted.read_access(restarted.sign_in()).status_code == 200


def test_an_mcp_session_outlasts_its_first_token(flow, clock, monkeypatch):
    monkeypatch.setattr(authentication, "MCP_KEY_CHECK_SECONDS", 0)
    tokens = flow.refresh(flow.sign_in(project="acme/shop"), scope="read").json()
    hello = {"protocolVersion": "2025-11-25", "capabilities": {}, "clientInfo": {"name": "test", "version": "1"}}
    headers = {}

    def call(method, params):
        message = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}
        return flow.http.post("/mcp", json=message, headers=headers | bearer(tokens))

    headers["mcp-session-id"] = call("initialize", hello).headers["mcp-session-id"]
    clock.advance(hours=1)
    flow.memory.run(asyncio.sleep(0))
    assert call("ping", {}).status_code == 401
    tokens = flow.refresh(tokens).json()
    stored = call("tools/call", {"name": "cortex_store", "arguments": {"content": "Clay arrives on Tuesday"}})
    assert "acme/shop" in stored.text
    assert not stored.json()["result"].get("isError")
    tokens = flow.sign_in()
    assert call("ping", {}).status_code == 404


def test_a_dashboard_session_is_extended_for_twelve_hours(flow, provider, clock):
    assert 'url=/facts"' in flow.sign_in_to_dashboard("/facts").text
    clock.advance(hours=11, minutes=30)
    assert "ana@acme.example" in flow.http.get("/facts").text
    assert provider.refreshes == 1
    clock.advance(minutes=30)
    assert flow.http.get("/facts").status_code == 303


def test_dashboard_sign_in_stays_on_this_site(flow):
    assert 'url=/"' in flow.sign_in_to_dashboard("//other.example").text


def test_signing_out_ends_the_dashboards_grant(flow):
    flow.sign_in_to_dashboard()
    cookie = f"__Host-cortex-person={flow.http.cookies['__Host-cortex-person']}"
    assert flow.http.get("/facts", headers={"cookie": cookie}).status_code == 200
    flow.http.post("/logout", headers={"origin": PUBLIC_URL})
    assert flow.http.get("/facts", headers={"cookie": cookie}).status_code == 303


def test_a_key_opens_the_dashboard_while_the_provider_is_down(flow, provider, clock):
    flow.sign_in_to_dashboard()
    provider.is_down = True
    clock.advance(hours=1)
    assert flow.http.get("/facts").status_code == 503
    key = flow.memory.call(CreateKey(name="spare")).secret
    flow.http.post("/login", data={"key": key}, headers={"origin": PUBLIC_URL})
    assert flow.http.get("/facts").status_code == 200


def test_a_grant_is_no_wider_than_its_key_and_ends_with_it(key_flow):
    key = key_flow.memory.call(CreateKey(name="ana", projects=["acme/*"], agent="bot"))
    tokens = key_flow.refresh(key_flow.sign_in(key=key.secret)).json()
    access = key_flow.read_access(tokens).json()
    assert (access["scope"], access["projects"], access["agent"]) == ("read", ["acme/*"], "bot")
    key_flow.memory.call(RevokeKey(id=key.id))
    assert key_flow.read_access(tokens).status_code == 401
    assert key_flow.refresh(tokens).status_code == 400


def test_a_grant_shares_its_keys_rate_limit_and_expiry(key_flow, clock):
    key = key_flow.memory.call(CreateKey(name="ana", per_minute=1, expires="10m"))
    tokens = key_flow.sign_in(key=key.secret)
    assert key_flow.read_access(tokens).status_code == 429
    clock.advance(minutes=10)
    assert key_flow.read_access(tokens).status_code == 401
    assert key_flow.refresh(tokens).status_code == 400


def test_consent_accepts_only_an_api_key(key_flow):
    tokens = key_flow.sign_in(key=key_flow.memory.call(CreateKey(name="ana")).secret)
    secrets = ["wrong", tokens["access_token"], key_flow.node.authenticator.own_secret]
    statuses = [key_flow.consent(key_flow.authorize(), key=secret).status_code for secret in secrets]
    assert statuses == [401, 403, 403]
