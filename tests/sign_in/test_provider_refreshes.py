"""Refreshes at providers that differ in their use of scopes, and the warnings and the metric for the operator."""

import msgspec
import pytest
from tests.identity_providers import ACCOUNTS

from cortex.admin.doctor import Diagnose
from cortex.base import metrics
from cortex.server.oauth import provider as provider_module

OFFLINE_SCOPES = "email profile offline_access"
WARNING = "has not confirmed offline access"


def find_warning(flow):
    return next((check for check in flow.memory.call(Diagnose()).checks if check.name == "sign-in"), None)


def test_refresh_repeats_the_scopes_to_get_an_id_token(flow, provider):
    provider.refresh_scope = "needed"
    provider.userinfo_claims = {"groups": None}
    tokens = flow.sign_in()

    for _ in range(2):
        tokens = flow.refresh(tokens).raise_for_status().json()

    assert provider.refresh_scopes == [provider.authorizations[0]["scope"]] * 2


@pytest.mark.parametrize(
    ("metadata", "granted", "repeated"),
    [
        ({}, "openid email", "openid email"),
        ({}, "email groups", "openid email groups"),
        ({}, ["openid", "email"], "openid email profile offline_access groups"),
        ({"cloud_instance_name": "microsoftonline.com"}, "email openid", "openid email offline_access"),
    ],
)
def test_refresh_asks_only_for_granted_scopes(flow, provider, metadata, granted, repeated):
    provider.metadata = metadata
    provider.token_fields = {"scope": granted}

    flow.refresh(flow.sign_in()).raise_for_status()

    assert provider.refresh_scopes == [repeated]


def test_refresh_omits_the_scopes_if_the_provider_rejects_them(flow, provider):
    provider.refresh_scope = "rejected"

    assert flow.refresh(flow.sign_in()).status_code == 200
    assert provider.refresh_scopes[-1] is None


@pytest.mark.parametrize("granted", ["openid groups", "openid groups offline_access"])
def test_grant_saved_without_scopes_refreshes(flow, provider, granted):
    provider.token_fields = {"scope": granted}
    provider.refresh_scope = "needed"
    provider.userinfo_claims = {"groups": None}
    client = provider_module.IdentityProvider(flow.memory.app.context.settings, f"{flow.url}/oauth/callback")
    url = flow.memory.run(client.build_sign_in_url("state", "nonce", flow.verifier))
    query = flow.http.get(url).next_request.url.params
    state = msgspec.json.decode(flow.memory.run(client.complete_sign_in(query, "nonce", flow.verifier)).state)
    del state["scopes"]
    rotated = []

    async def save_state(state):
        rotated.append(state)

    person = flow.memory.run(client.recheck(msgspec.json.encode(state), save_state))

    assert person.groups == ("dev",)
    assert person.has_offline_access == ("offline_access" in granted)
    assert rotated == [person.state]


@pytest.mark.parametrize("rules", ["group:dev write acme/*", "group:dev write acme/*, domain:acme.example read hr"])
def test_missing_evidence_is_not_blamed_on_the_rules(flow_factory, provider, rules):
    flow = flow_factory(oidc_rules=rules)
    provider.userinfo_claims = {"groups": None}
    tokens = flow.sign_in(project="acme/shop")
    provider.token_fields = {"id_token": None}

    fault = flow.refresh(tokens).json()["error_description"]

    assert fault.endswith("the provider sent no new ID token, and its userinfo has no groups")
    assert flow.read_access(tokens).status_code == 401


def test_access_that_shrinks_for_lack_of_evidence_is_logged(flow_factory, provider, caplog):
    flow = flow_factory(oidc_rules="group:dev write acme/*, domain:acme.example read hr")
    provider.userinfo_claims = {"groups": None}
    tokens = flow.sign_in()
    provider.token_fields = {"id_token": None}

    assert flow.refresh(tokens).json()["scope"] == "read"
    assert "some rules cannot be checked" in caplog.text


@pytest.mark.parametrize(
    ("status", "error", "description", "ending"),
    [
        (400, "invalid_grant", "AADSTS50057: The account is disabled.", "invalid_grant (AADSTS50057)"),
        (401, "invalid_client", "AADSTS7000222: The secret has expired.", "invalid_client (AADSTS7000222)"),
        (400, "invalid_grant", "MSIS9615: The token has expired.", "invalid_grant (MSIS9615)"),
        (400, "invalid_grant", "Token ABC12345 has expired", "invalid_grant"),
        (400, "invalid_grant", {"text": "expired"}, "invalid_grant"),
    ],
)
def test_only_the_code_of_a_providers_description_is_kept(flow, provider, status, error, description, ending):
    tokens = flow.sign_in()
    provider.replies["/token"] = status, {"error": error, "error_description": description}

    assert flow.refresh(tokens).json()["error_description"].endswith(ending)


def test_a_refused_sign_in_keeps_the_providers_code(flow, provider):
    provider.callback_query = {"error": "access_denied", "error_description": "AADSTS50105: Not assigned."}
    assert "access_denied (AADSTS50105)" in flow.approve()["error_description"]


@pytest.mark.parametrize(
    ("scopes", "allows_offline", "status", "hint"),
    [
        (None, True, 200, "add offline_access to oidc.scopes"),
        (OFFLINE_SCOPES, False, 200, "check that the provider allows"),
        (OFFLINE_SCOPES, True, 400, "check that the provider allows"),
    ],
)
def test_lemonldap_gets_a_warning(flow_factory, provider, clock, caplog, scopes, allows_offline, status, hint):
    provider.act_as_lemonldap(allows_offline=allows_offline)
    flow = flow_factory(oidc_scopes=scopes)
    tokens = flow.sign_in()

    assert WARNING in caplog.text
    check = find_warning(flow)
    assert check.warning
    assert hint in check.hint

    provider.disable("ana")
    clock.advance(hours=1)
    assert flow.read_access(tokens).status_code == 401
    assert flow.refresh(tokens).status_code == status


def test_an_unlisted_scope_is_never_requested(flow, provider):
    provider.metadata = {"scopes_supported": ["openid", "email", "profile"]}

    flow.sign_in()

    assert provider.authorizations[0]["scope"] == "openid email profile"
    assert WARNING in find_warning(flow).found


def test_access_without_a_refresh_token_ends_in_time_and_gets_a_warning(flow, provider, clock):
    provider.refresh_tokens = "omit"
    tokens = flow.sign_in()
    flow.sign_in_to_dashboard()

    clock.advance(hours=1)

    assert flow.read_access(tokens).status_code == 401
    assert flow.http.get("/facts").status_code == 303
    assert WARNING in find_warning(flow).found


@pytest.mark.parametrize("kind", ["standard", "google", "entra"])
def test_offline_access_gets_no_warning(flow, provider, caplog, monkeypatch, kind):
    if kind != "standard":
        provider.token_fields = {"scope": "openid email profile"}
    if kind == "google":
        monkeypatch.setattr(provider_module, "GOOGLE_ISSUER", provider.issuer)
    if kind == "entra":
        provider.metadata = {"cloud_instance_name": "microsoftonline.com"}

    flow.refresh(flow.sign_in()).raise_for_status()

    assert WARNING not in caplog.text
    assert find_warning(flow) is None


def test_the_warning_ends_with_a_good_sign_in_and_returns_with_an_old_grant(flow, provider):
    provider.token_fields = {"scope": "openid groups"}
    old = flow.sign_in()
    provider.reset()

    flow.sign_in()
    assert find_warning(flow) is None

    flow.refresh(old).raise_for_status()
    assert find_warning(flow) is not None


def test_without_the_provider_settings_doctor_warns_while_grants_are_open(flow, flow_factory, provider, clock):
    provider.refresh_tokens = "omit"
    flow.sign_in()
    without_provider = flow_factory(oidc_issuer=None, oidc_client_id=None, oidc_rules=None)

    assert find_warning(without_provider) is not None
    clock.advance(hours=1)
    assert find_warning(without_provider) is None


def test_failed_sign_ins_are_counted(flow, provider, clock):
    metrics.SIGN_IN_FAILURES.clear()
    tokens = flow.refresh(flow.sign_in()).json()
    flow.sign_in_to_dashboard()
    assert metrics.SIGN_IN_FAILURES.read_series() == {}

    flow.register(redirect_uris=["file:///callback"])
    flow.authorize(client_id="unknown")
    provider.account = "eve"
    flow.approve()
    clock.advance(hours=1)
    provider.is_down = True
    flow.refresh(tokens)
    flow.http.get("/facts")
    provider.is_down = False
    provider.accounts["ana"] = ACCOUNTS["eve"]
    flow.refresh(tokens)
    flow.http.get("/facts")

    assert metrics.SIGN_IN_FAILURES.read_series() == {
        ("register", "refused"): [1],
        ("authorize", "refused"): [1],
        ("callback", "refused"): [1],
        ("token", "unavailable"): [1],
        ("token", "refused"): [1],
        ("dashboard", "unavailable"): [1],
        ("dashboard", "refused"): [1],
    }
    assert (
        'cortex_sign_in_failures_total{result="refused",step="token"} 1.0'
        in flow.http.get("/metrics", headers=flow.node.key(name="monitor")).text
    )
