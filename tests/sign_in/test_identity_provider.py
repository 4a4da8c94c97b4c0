"""The server's checks of an identity provider's responses, against a mock that misbehaves."""

import logging
import socket
import ssl
import time

import pytest
from tests.client.test_remote_client import _certificate
from tests.identity_providers import CLIENT_ID, DISCOVERY_PATH, run_mock_provider

from cortex.server.oauth import provider as provider_module

DOMAIN_RULE = "domain:acme.example write *"


@pytest.fixture(autouse=True)
def _check_log_for_secrets(provider, caplog):
    caplog.set_level(logging.DEBUG, "cortex")
    yield
    log = str([vars(record) for record in caplog.get_records("call")])
    assert [secret for secret in provider.secrets if secret in log] == []


def check_refusal(flow, fault, error="access_denied"):
    result = flow.approve()
    assert "code" not in result
    assert result["error"] == error
    assert fault in result["error_description"]


def check_unavailable(flow, fault):
    """Check that a sign-in stops before the browser is sent to the provider."""
    response = flow.http.get("/oauth/login")
    assert response.status_code == 503
    assert fault in response.text


@pytest.mark.parametrize(
    ("claims", "fault"),
    [
        ({"iss": "https://other.example"}, "invalid_claim iss"),
        ({"aud": "other"}, "invalid_claim aud"),
        ({"aud": [CLIENT_ID, "other"], "azp": "other"}, "invalid_claim azp"),
        ({"aud": [CLIENT_ID, "other"]}, "missing_claim azp"),
        ({"nonce": "other"}, "invalid_claim nonce"),
        ({"nonce": None}, "missing_claim nonce"),
        ({"exp": int(time.time()) - 120}, "expired_token"),
        ({"exp": None}, "missing_claim exp"),
        ({"sub": ""}, "invalid_claim sub"),
        ({"at_hash": "other"}, "invalid_claim at_hash"),
    ],
)
def test_id_token_with_wrong_claim_is_refused(flow, provider, claims, fault):
    provider.id_token_claims = claims
    check_refusal(flow, fault)


@pytest.mark.parametrize(
    ("signature", "fault"),
    [("none", "unsupported_algorithm"), ("hmac", "unsupported_algorithm"), ("wrong_key", "bad_signature")],
)
def test_id_token_without_valid_signature_is_refused(flow, provider, signature, fault):
    provider.signature = signature
    check_refusal(flow, fault)


def test_malformed_id_token_is_refused(flow, provider):
    for token in ("text", "a.b.c", "W10.W10.W10", "WyJhbGciXQ.e30.e30", "é.é.é"):
        provider.token_fields = {"id_token": token}
        check_refusal(flow, "ID token is invalid")


def test_faulty_callback_is_refused(flow, provider):
    for query, fault in (
        ({"iss": "https://other.example"}, "wrong or missing issuer"),
        ({"iss": None}, "wrong or missing issuer"),
        ({"code": None}, "no code"),
        ({"code": "other"}, "invalid_grant"),
        ({"error": "access_denied"}, "refused the sign-in"),
    ):
        provider.callback_query = query
        check_refusal(flow, fault)


def test_misconfigured_client_gets_a_hint(flow, provider):
    provider.token_fields = {"id_token": None}
    check_refusal(flow, "no ID token", "temporarily_unavailable")
    provider.client_secret = "other"
    check_refusal(flow, "oidc.client_secret", "temporarily_unavailable")
    provider.callback_query = {"error": "invalid_scope"}
    check_refusal(flow, "oidc.scopes", "temporarily_unavailable")


def test_faulty_discovery_stops_sign_in_until_it_is_fixed(flow, provider):
    for metadata, fault in (
        ({"issuer": f"{provider.issuer}/"}, "oidc.issuer must match"),
        ({"jwks_uri": None}, "invalid body"),
        ({"token_endpoint": "/token"}, "token_endpoint is not an HTTPS URL"),
        ({"jwks_uri": "https://["}, "jwks_uri is not an HTTPS URL"),
    ):
        provider.metadata = metadata
        check_unavailable(flow, fault)
    provider.replies[DISCOVERY_PATH] = 302, f"{provider.issuer}/jwks"
    check_unavailable(flow, "HTTP 302")

    provider.reset()

    assert "code" in flow.approve()


def test_silent_provider_times_out(flow_factory, monkeypatch):
    monkeypatch.setattr(provider_module, "PROVIDER_SECONDS", 0.05)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        flow = flow_factory(oidc_issuer=f"http://127.0.0.1:{listener.getsockname()[1]}")
        check_unavailable(flow, "did not respond")


def test_https_provider_needs_trusted_ca_and_https_endpoints(flow_factory, provider, tmp_path, monkeypatch):
    certificate, key = _certificate(tmp_path)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    with run_mock_provider(tls) as private:
        check_unavailable(flow_factory(oidc_issuer=private.issuer), "CERTIFICATE_VERIFY_FAILED")

        monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
        flow = flow_factory(oidc_issuer=private.issuer)
        private.metadata = {"token_endpoint": f"{provider.issuer}/token"}
        check_unavailable(flow, "token_endpoint is not an HTTPS URL")

        private.reset()
        assert "code" in flow.approve()


@pytest.mark.parametrize(
    "behaviour",
    [
        {"id_token_claims": {"groups": None, "email": None, "email_verified": None}},
        {"metadata": {"userinfo_endpoint": None}},
        {"userinfo_claims": {"groups": "dev"}},
        {"refresh_tokens": "keep"},
        {"metadata": {"token_endpoint_auth_methods_supported": ["client_secret_post"]}},
        {"client_secret": None},
        {"metadata": {"authorization_response_iss_parameter_supported": None}, "callback_query": {"iss": None}},
    ],
    ids=["userinfo only", "no userinfo", "one group", "no rotation", "posted secret", "no secret", "no RFC 9207"],
)
def test_provider_variants_sign_in_and_refresh(flow_factory, provider, behaviour):
    vars(provider).update(behaviour)
    flow = flow_factory(oidc_client_secret=provider.client_secret)

    tokens = flow.sign_in()
    for _ in range(2):
        provider.rotate_key()
        tokens = flow.refresh(tokens).raise_for_status().json()

    assert flow.read_access(tokens).json()["person"] == "ana@acme.example"
    assert provider.refreshes == 2


def test_grant_survives_provider_faults(flow, provider):
    tokens = flow.sign_in()

    # The faults after the token request come when the provider has already rotated its refresh token.
    for path, status, body in (
        ("/token", 401, {"error": "access_denied"}),
        ("/token", 400, {"error": "invalid_client"}),
        ("/token", 400, {"error": provider.secrets[-1]}),
        ("/token", 429, {"error": "too_many_requests"}),
        ("/token", 403, b"<h1>Blocked</h1>"),
        ("/token", 400, {"error": "invalid_request"}),
        ("/token", 200, {}),
        ("/token", 200, {"access_token": "other", "token_type": "DPoP"}),
        ("/jwks", 200, {"keys": []}),
        ("/jwks", 200, {"keys": [1]}),
        ("/jwks", 500, b""),
        ("/userinfo", 200, []),
        ("/userinfo", 200, {"sub": "ana", "name": "a" * provider_module.RESPONSE_BYTES_MAX}),
    ):
        provider.replies = {path: (status, body)}
        assert flow.refresh(tokens).status_code == 503, (path, status)
    for behaviour in (
        {"signature": "wrong_key"},
        {"signature": "none"},
        {"id_token_claims": {"exp": int(time.time()) - 3_600}},
        {"id_token_claims": {"iat": int(time.time()) + 3_600}},
    ):
        provider.reset()
        vars(provider).update(behaviour)
        assert flow.refresh(tokens).status_code == 503, behaviour
    provider.reset()

    assert flow.refresh(tokens).status_code == 200


@pytest.mark.parametrize(
    ("behaviour", "fault"),
    [
        ({"disabled": {"ana"}}, "invalid_grant"),
        ({"replies": {"/token": (400, {"error": "interaction_required"})}}, "interaction_required"),
        ({"replies": {"/userinfo": (401, b"")}}, "invalid_token"),
        ({"id_token_claims": {"sub": "bo"}, "userinfo_claims": {"sub": "bo"}}, "invalid_claim sub"),
        ({"userinfo_claims": {"sub": "bo"}}, "different subject"),
        ({"userinfo_claims": {"groups": []}}, "no access rule"),
        ({"token_fields": {"id_token": None}, "userinfo_claims": {"groups": None}}, "no new ID token"),
    ],
)
def test_refused_refresh_ends_the_grant(flow, provider, behaviour, fault):
    tokens = flow.sign_in()
    vars(provider).update(behaviour)

    assert fault in flow.refresh(tokens).json()["error_description"]
    assert flow.read_access(tokens).status_code == 401


@pytest.mark.parametrize(("metadata", "status"), [({}, 200), ({"userinfo_endpoint": None}, 400)])
def test_refresh_without_id_token_needs_userinfo(flow, provider, metadata, status):
    provider.metadata = metadata
    tokens = flow.sign_in()
    provider.token_fields = {"id_token": None}

    assert flow.refresh(tokens).status_code == status


def test_name_is_verified_email_or_username_or_subject(flow, provider):
    for claims, name in (
        ({"email": "Ana@Acme.Example", "email_verified": "true"}, "ana@acme.example"),
        ({"email": "ana@acme.example", "email_verified": "false"}, "ana"),
        ({"email": "\N{KELVIN SIGN}im@acme.example", "email_verified": True}, "ana"),
        ({"email": "ana@acme.example", "preferred_username": " Ana\x1b\n B"}, "Ana B"),
        ({"preferred_username": "a" * 200}, "a" * 100),
    ):
        provider.accounts["ana"] = {"groups": ["dev"], **claims}
        assert flow.read_access(flow.sign_in()).json()["person"] == name


def test_verification_does_not_carry_over_to_another_address(flow_factory, provider):
    provider.account = "eve"
    provider.userinfo_claims = {"email": "eve@acme.example", "email_verified": None}
    check_refusal(flow_factory(oidc_rules=DOMAIN_RULE), "eve@other.example matches no access rule")


def test_scopes_and_groups_claim_are_configurable(flow_factory, provider):
    flow = flow_factory(oidc_scopes="email roles", oidc_groups_claim="roles")
    check_refusal(flow, "no groups")

    provider.accounts["ana"]["roles"] = ["dev"]

    assert "code" in flow.approve()
    assert provider.authorizations[0]["scope"] == "openid email roles"


def test_google_needs_offline_access_type_and_hosted_domain(flow_factory, provider, monkeypatch):
    monkeypatch.setattr(provider_module, "GOOGLE_ISSUER", provider.issuer)
    provider.metadata = {"scopes_supported": ["openid", "email", "profile"]}
    flow = flow_factory(oidc_rules=f"{DOMAIN_RULE}, email:bo@gmail.com read *")
    check_refusal(flow, "no verified email")

    provider.accounts["ana"]["hd"] = "acme.example"
    assert "code" in flow.approve()

    provider.account = "bo"
    provider.accounts["bo"]["email"] = "bo@gmail.com"
    assert "code" in flow.approve()

    expected = {"scope": "openid email profile", "access_type": "offline", "prompt": "consent"}
    assert provider.authorizations[0].items() >= expected.items()


def test_entra_logs_group_overage_and_needs_verified_domain(flow_factory, provider, caplog):
    provider.metadata = {"cloud_instance_name": "microsoftonline.com"}
    provider.accounts["ana"] = {"email": "ana@acme.example"}
    provider.id_token_claims = {"_claim_names": {"groups": "src1"}}
    flow = flow_factory(oidc_rules=f"{DOMAIN_RULE}, group:dev write *")
    check_refusal(flow, "no groups and no verified email")

    provider.id_token_claims["xms_edov"] = True

    assert "code" in flow.approve()
    assert "too many groups" in caplog.text
    assert "prompt" not in provider.authorizations[0]
