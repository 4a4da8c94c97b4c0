"""Real clients and a real browser sign in to `cortex serve` through npm's `oidc-provider`."""

import asyncio
import html
import os
import re
import subprocess
from contextlib import ExitStack, closing
from dataclasses import dataclass

import apsw
import httpx2
import pytest
from mcp.client.oauth import AuthorizationFailedError, BrowserAuth
from mcp.client.streamable_http import streamable_http_client
from tests.identity_providers import ACCOUNTS, RealProvider, needs_real_provider, run_real_provider
from tests.integrations.model_apis import serve_model
from tests.integrations.test_real_clients import PATH, ask, home, needs_client, start_claude
from tests.server.dashboard.test_dashboard_browser import BROWSER_MARKS, CHROMIUM, playwright
from tests.sign_in.oauth_flows import RULES

from cortex.bench.cluster.local_node import reserve_port
from mcp import Client
from nodes import Node, run_server
from suites import needs_package

__all__ = ["home"]

pytestmark = [needs_package("playwright"), needs_real_provider]


@dataclass
class Company:
    node: Node
    provider: RealProvider

    def sign_in(self, url: str, account: str) -> None:
        """Fill in the consent page and the provider's page, and follow the redirects back to the client."""
        with httpx2.Client(follow_redirects=True, trust_env=False, timeout=60) as browser:
            [sealed] = re.findall(r'name="request" value="([^"]+)"', browser.get(url).raise_for_status().text)
            form = {"request": html.unescape(sealed), "decision": "allow", "project": "acme/shop"}
            page = browser.post(f"{self.node.url}/oauth/consent", data=form, headers={"origin": self.node.url})
            page = browser.post(page.raise_for_status().url, data={"login": account})
            if link := re.search(r'href="([^"]+)">return to', page.text):
                browser.get(html.unescape(link[1]))

    def expire_tokens(self) -> None:
        """Expire all access tokens now. With a short lifetime instead, they could expire before their first use."""
        with closing(apsw.Connection(str(self.node.db))) as database:
            database.set_busy_timeout(60_000)
            database.execute("UPDATE access_token SET expires_at = '2000' || substr(expires_at, 5)")

    def find_fact(self, content: str) -> dict:
        headers = {"authorization": f"Bearer {self.node.key}"}
        listing = httpx2.get(f"{self.node.url}/v1/facts?project=acme/shop", headers=headers, timeout=60).json()
        [fact] = [fact for fact in listing["facts"] if fact["content"] == content]
        return fact


@pytest.fixture(scope="module")
def company(tmp_path_factory):
    with ExitStack() as stack:
        port = str(reserve_port(stack))
        url = f"http://127.0.0.1:{port}"
        provider = stack.enter_context(run_real_provider(url))
        variables = provider.variables | {"CORTEX_SERVE_PUBLIC_URL": url, "CORTEX_OIDC_RULES": RULES}
        with run_server(tmp_path_factory.mktemp("company"), "--port", port, **variables) as node:
            yield Company(node, provider)


@pytest.mark.parametrize(("mode", "path"), [("auto", "/mcp"), ("legacy", "")])
def test_official_client_works_until_account_is_disabled(company, mode, path):
    account = f"user-{mode}"
    company.provider.set_account(account, {"groups": ["dev"]})
    content = f"The {mode} kiln is fired on Monday"
    refreshes = company.provider.refreshes
    sign_ins = []

    async def open_url(url):
        sign_ins.append(asyncio.create_task(asyncio.to_thread(company.sign_in, url, account)))

    async def use_server():
        async with (
            httpx2.AsyncClient(auth=BrowserAuth("Official", open_url=open_url), timeout=60) as http,
            Client(streamable_http_client(company.node.url + path, http_client=http), mode=mode) as client,
        ):
            await client.call_tool("cortex_store", {"content": content})
            # The second refresh needs the rotated tokens of both the server and the provider.
            for _ in range(2):
                company.expire_tokens()
                result = await client.call_tool("cortex_search", {"query": f"{mode} kiln"})
                assert content in result.content[0].text
            assert len(sign_ins) == 1
            assert company.provider.refreshes == refreshes + 2

            company.provider.disable(account)
            company.expire_tokens()
            with pytest.raises(AuthorizationFailedError, match="access_denied"):
                await client.call_tool("cortex_search", {"query": "kiln"})
        await asyncio.gather(*sign_ins)

    asyncio.run(use_server())

    assert f"@{account}@" in company.find_fact(content)["actor"]


def sign_in_claude(company, home, proxy):
    """Run `claude mcp login`, which needs a terminal, and open the link that it prints."""
    environ = {"PATH": PATH, "HOME": str(home), "TERM": "dumb", "CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC": "1"}
    command = ["claude", "mcp", "login", "cortex", "--no-browser"]
    ours, theirs = os.openpty()
    with (
        os.fdopen(ours) as terminal,
        subprocess.Popen(command, env=environ | proxy, stdin=theirs, stdout=theirs) as process,
    ):
        os.close(theirs)
        try:
            links = (re.search(r"http://[\d.:]+/oauth/authorize[!-~]+", line) for line in terminal)
            company.sign_in(next(filter(None, links))[0], "ana")
            assert process.wait(120) == 0
        finally:
            process.kill()


@needs_client("claude")
def test_claude_code_signs_in_stores_refreshes_and_searches(company, home):
    content = "Clay arrives on Tuesday"
    refreshes = company.provider.refreshes
    with serve_model([("cortex_store", {"content": content})]) as model:
        proxy = {"HTTPS_PROXY": model.url, "NO_PROXY": "127.0.0.1,localhost"}
        ask(home, "claude", "mcp", "add", "--transport", "http", "cortex", company.node.url, **proxy)
        sign_in_claude(company, home, proxy)
        start_claude(home, model.url, "--allowedTools", "mcp__cortex", **proxy)
        assert re.match(r"(?i)claude-code.*@ana@", company.find_fact(content)["actor"])
        assert company.provider.refreshes == refreshes

        company.expire_tokens()
        model.calls = [("cortex_search", {"query": "clay"})]
        model.tools = []
        model.results = []
        start_claude(home, model.url, "--allowedTools", "mcp__cortex", **proxy)

    assert content in model.results[0]
    assert company.provider.refreshes > refreshes


@BROWSER_MARKS[0]
def test_dashboard_works_until_account_is_disabled(company):
    company.provider.set_account("cy", ACCOUNTS["ana"] | {"email": "cy@acme.example"})
    facts_url = f"{company.node.url}/facts"
    refreshes = company.provider.refreshes
    hosts = set()
    with playwright.sync_playwright() as started:
        page = started.chromium.launch(executable_path=CHROMIUM).new_page()
        page.on("request", lambda request: hosts.add(httpx2.URL(request.url).host))
        page.goto(facts_url)
        page.get_by_role("link", name="Sign in with your company account").click()
        page.locator("input[name=login]").fill("cy")
        page.get_by_role("button", name="Sign in").click()
        page.wait_for_url(facts_url)
        assert "cy@acme.example" in page.content()

        company.expire_tokens()
        page.reload()
        assert "cy@acme.example" in page.content()
        assert company.provider.refreshes == refreshes + 1

        company.provider.disable("cy")
        company.expire_tokens()
        page.reload()
        assert page.url.startswith(f"{company.node.url}/login")

    assert hosts == {"127.0.0.1", "localhost"}
