"""Discovery, registration, consent and the access rules."""

import time

import httpx2
import pytest
from tests.server.in_process_node import InProcessNode
from tests.sign_in.oauth_flows import PUBLIC_URL, REDIRECT_URI, bearer

from cortex.errors import Invalid
from cortex.requests import ListPeople
from cortex.server.oauth.requirements import check_sign_in_settings


def test_oauth_is_off_without_a_public_url(memory):
    node = InProcessNode(memory)
    assert node.get("/.well-known/oauth-authorization-server").status_code == 404
    assert node.get("/oauth/authorize").status_code == 404
    assert node.get("/v1/key").headers["www-authenticate"] == 'Bearer realm="cortex"'


def test_a_challenge_leads_to_both_metadata_documents(flow):
    challenge = flow.http.post("/mcp", json={}).headers["www-authenticate"]
    resource = flow.http.get(challenge.split('resource_metadata="')[1].partition('"')[0]).json()
    assert resource["resource"] == f"{PUBLIC_URL}/mcp"
    assert resource["authorization_servers"] == [PUBLIC_URL]
    server = flow.http.get("/.well-known/oauth-authorization-server").json()
    assert server["issuer"] == PUBLIC_URL
    assert server["code_challenge_methods_supported"] == ["S256"]


@pytest.mark.parametrize("url", ["http://cortex.example", "https://cortex.example/memory", "cortex.example"])
def test_public_url_must_be_a_secure_origin(memory_factory, url):
    with pytest.raises(Invalid, match="https:// URL without a path"):
        memory_factory(serve_public_url=url)


def test_public_url_is_normalized(flow_factory):
    assert flow_factory(serve_public_url="HTTPS://Cortex.Example:443/").url == PUBLIC_URL


@pytest.mark.parametrize(
    "rule",
    [
        "dev write *",
        "group:dev write",
        "group:dev owner *",
        "domain:*.example read *",
        "group:dev read a,b",
        "group:dev write acme/* group:admins admin hr",
        "group:dev write acme/* read *",
    ],
)
def test_a_malformed_rule_is_refused(memory_factory, rule):
    with pytest.raises(Invalid, match="the rule"):
        memory_factory(oidc_rules=rule)


def test_incomplete_provider_settings_are_refused(memory_factory):
    settings = memory_factory(oidc_issuer="https://id.example", oidc_client_id="cortex").app.context.settings
    with pytest.raises(Invalid, match=r"needs serve\.public_url and oidc\.rules"):
        check_sign_in_settings(settings)


def test_the_client_gets_its_state_and_the_issuer(flow):
    query = flow.approve()
    assert query["state"] == "the client's state"
    assert query["iss"] == PUBLIC_URL


@pytest.mark.parametrize(
    "uri",
    [
        "http://client.example/cb",
        "javascript:alert(1)",
        "https://client.example/#x",
        "https://a@client.example/",
        "javascript://an.app/%0Aalert(1)",
        "data:text/html,a",
        "file://an.app/callback",
        "other://an.app/callback",
        "vscode://file/home/ana/notes",
        "vscode:callback",
        "vscode://an.app/callback#x",
        "cursor://a@an.app/callback",
    ],
)
def test_an_unsafe_redirect_cannot_be_registered(flow, uri):
    assert flow.register(redirect_uris=[uri]).json()["error"] == "invalid_redirect_uri"
    assert flow.register(redirect_uris=[uri, REDIRECT_URI]).json()["redirect_uris"] == [REDIRECT_URI]


def test_registrations_are_limited_in_size_and_store_nothing(flow):
    version = flow.memory.app.context.database.version()
    assert flow.register().status_code == 201
    assert flow.register(redirect_uris=[REDIRECT_URI + "x" * 2_000]).status_code == 400
    assert flow.register(client_name="x" * 100_000).status_code == 400
    assert flow.memory.app.context.database.version() == version


@pytest.mark.parametrize(
    ("fields", "fault"),
    [
        ({"redirect_uri": f"{REDIRECT_URI}/more"}, "not registered for client"),
        ({"redirect_uri": "https://client.example:8443/callback"}, "not registered for client"),
        ({"redirect_uri": "https://client.example/x/../callback"}, "not spelled"),
        ({"code_challenge_method": ""}, "code_challenge_method"),
        ({"client_id": "unknown"}, "the client is not registered"),
        ({"resource": "https://other.example/mcp"}, "invalid_target"),
        ({"resource": f"{PUBLIC_URL}.other.example/mcp"}, "invalid_target"),
        ({"code_challenge": ""}, "code_challenge"),
        ({"code_challenge_method": "plain"}, "code_challenge_method"),
        ({"response_type": "token"}, "unsupported_response_type"),
        ({"state": "x" * 4_000}, "too long"),
        ({"state": ["a", "b"]}, "two values"),
    ],
)
def test_an_invalid_request_is_refused_without_a_redirect(flow, fields, fault):
    response = flow.authorize(**fields)
    assert response.status_code == 400
    assert fault in response.text


def test_only_the_port_of_a_loopback_redirect_may_vary(flow):
    assert flow.authorize(client_id="cortex-cli", redirect_uri="http://127.0.0.1:4711/callback").status_code == 200
    assert flow.authorize(client_id="cortex-cli", redirect_uri="http://127.0.0.1:4711/other").status_code == 400


def test_a_clients_name_stays_text(flow):
    flow.client_id = flow.register(client_name="<script>alert(1)</script>\u202e").json()["client_id"]
    page = flow.authorize()
    assert "<bdi>&lt;script&gt;alert(1)&lt;/script&gt;</bdi>" in page.text
    assert "<strong>client.example</strong>" in page.text
    assert "frame-ancestors 'none'" in page.headers["content-security-policy"]


@pytest.mark.parametrize("origin", ["https://other.example", "https://app.example", "null", None])
def test_consent_from_another_site_is_refused(flow_factory, origin):
    flow = flow_factory(serve_origins="https://app.example")
    assert flow.consent(flow.authorize(), {"origin": origin} if origin else {}).status_code == 403


def test_denied_consent_never_reaches_the_provider(flow, provider):
    assert flow.approve(decision="deny")["error"] == "access_denied"
    assert provider.authorizations == []


def test_an_old_consent_page_is_refused(flow, monkeypatch):
    page = flow.authorize()
    later = time.time() + 1_000
    monkeypatch.setattr(time, "time", lambda: later)
    assert "has expired" in flow.consent(page).text


def test_a_wrong_state_is_refused(flow):
    callback = flow.visit_provider(flow.consent(flow.authorize()))
    assert flow.http.get(callback.copy_set_param("state", "wröng")).status_code == 400
    assert "code" in httpx2.URL(flow.http.get(callback).headers["location"]).params
    assert flow.http.get(callback).status_code == 400


def test_only_the_browser_that_consented_can_finish(flow):
    callback = flow.visit_provider(flow.consent(flow.authorize()))
    flow.http.cookies.clear()
    assert "another browser" in flow.http.get(callback).text


def test_a_person_without_a_rule_is_refused(flow, provider):
    provider.account = "eve"
    assert "eve@other.example matches no access rule" in flow.approve()["error_description"]
    assert flow.sign_in_to_dashboard().status_code == 403


@pytest.mark.parametrize("rule", ["domain:ACME.example read *", "email:Ana@acme.example read *"])
def test_email_rules_need_the_exact_verified_address(flow_factory, provider, rule):
    flow = flow_factory(oidc_rules=rule)
    assert flow.sign_in()["scope"] == "read"
    provider.accounts["ana"]["email_verified"] = False
    assert "no verified email address" in flow.approve()["error_description"]
    for email in ("ana@notacme.example", "ana@sub.acme.example"):
        provider.accounts["ana"] |= {"email": email, "email_verified": True}
        assert flow.approve()["error"] == "access_denied"


def test_a_group_name_may_have_spaces_and_commas(flow_factory, provider):
    provider.accounts["ana"]["groups"] = ["CN=Web Team,OU=ACME\\Staff"]
    flow = flow_factory(oidc_rules='group:"CN=Web Team,OU=ACME\\Staff" write web docs, group:x read *')
    assert flow.read_access(flow.sign_in()).json()["projects"] == ["docs", "web"]


@pytest.mark.parametrize(
    ("fields", "access"),
    [
        ({}, ("write", ["acme/*"])),
        ({"scope": "admin openid"}, ("write", ["acme/*"])),
        ({"scope": "read"}, ("read", ["acme/*", "hr"])),
        ({"project": "hr"}, ("read", ["acme/*", "hr"])),
    ],
)
def test_rules_never_widen_each_other(flow_factory, fields, access):
    flow = flow_factory(oidc_rules="group:dev write acme/*, domain:acme.example read hr")
    granted = flow.read_access(flow.sign_in(**fields)).json()
    assert (granted["scope"], granted["projects"]) == access


def store_in(flow, tokens, project):
    return flow.http.post("/v1/facts", json={"content": "Be kind", "project": project}, headers=bearer(tokens))


def test_weaker_rules_add_read_only_projects(flow_factory):
    flow = flow_factory(oidc_rules="group:dev write acme/*, domain:acme.example read hr acme/wiki */handbook")
    tokens = flow.sign_in()

    assert flow.read_access(tokens).json()["read_projects"] == ["*/handbook", "hr"]
    assert flow.http.get("/v1/facts?project=hr", headers=bearer(tokens)).status_code == 200
    for project in ("hr", "bank/handbook"):
        assert "read-only for this sign-in" in store_in(flow, tokens, project).text
    for project in ("acme/wiki", "acme/handbook"):
        assert store_in(flow, tokens, project).is_success


def test_refresh_applies_changed_groups_to_read_only_projects(flow_factory, provider):
    flow = flow_factory(oidc_rules="group:dev write acme/*, group:staff read hr, group:people write hr")
    tokens = flow.sign_in()

    for groups, read_projects, can_write in [
        (["staff"], ["hr"], False),
        (["staff", "people"], [], True),
        ([], [], False),
    ]:
        provider.accounts["ana"]["groups"] = ["dev", *groups]
        tokens = flow.refresh(tokens).json()

        assert flow.read_access(tokens).json()["read_projects"] == read_projects
        assert store_in(flow, tokens, "hr").is_success == can_write


def test_a_client_gets_admin_only_if_it_asks(flow, provider):
    provider.account = "root"
    assert flow.sign_in(scope="")["scope"] == "read write"
    assert flow.sign_in(scope="admin")["scope"] == "read write admin"


def test_the_project_chosen_at_consent_is_the_default(flow):
    tokens = flow.sign_in(project="acme/shop")
    flow.http.post("/v1/facts", json={"content": "Clay arrives on Tuesday"}, headers=bearer(tokens)).raise_for_status()
    assert "Clay" in flow.http.get("/v1/facts?project=acme/shop", headers=bearer(tokens)).text


def test_a_mistyped_project_can_be_corrected(flow):
    page = flow.http.get(flow.visit_provider(flow.consent(flow.authorize(), project="shop")))
    assert "choose from acme/*" in page.text
    assert "code=" in flow.http.get(flow.visit_provider(flow.consent(page, project="acme/shop"))).headers["location"]


def test_user_cannot_be_the_default_project(flow):
    assert "enter a shared project" in flow.consent(flow.authorize(), project="User").text


def test_a_redirects_own_query_is_kept(flow):
    uri = f"{REDIRECT_URI}?a=&b=1"
    flow.client_id = flow.register(redirect_uris=[uri]).json()["client_id"]
    assert flow.consent(flow.authorize(redirect_uri=uri), decision="deny").headers["location"].startswith(f"{uri}&")


def test_a_user_name_cannot_pass_for_a_colleagues_address(flow, provider):
    provider.accounts["ana"] = {"preferred_username": "bo@acme.example", "groups": ["dev"]}
    assert flow.read_access(flow.sign_in()).json()["person"].startswith("bo@acme.example-")
    provider.account = "bo"
    assert flow.read_access(flow.sign_in()).json()["person"] == "bo@acme.example"


def test_the_dashboard_offers_a_lower_scope_to_change_more_projects(flow_factory):
    flow = flow_factory(oidc_rules="group:dev write *, group:dev admin sandbox")
    flow.memory.store("Clay arrives on Tuesday")
    flow.sign_in_to_dashboard()
    assert "Clay" in flow.http.get("/facts").text
    [grant] = flow.memory.call(ListPeople()).people[0].grants
    assert (grant.scope, grant.projects, grant.read_projects) == ("admin", ["sandbox"], ["*"])
    flow.http.get(flow.visit_provider(flow.http.get("/oauth/login?scope=write")))
    grants = flow.memory.call(ListPeople()).people[0].grants
    assert ("write", None) in [(each.scope, each.projects) for each in grants]
