"""`cortex connect` signs in through Chromium at a real identity provider."""

import subprocess
from contextlib import ExitStack

import pytest
from connecting_people import Workstation
from tests.identity_providers import needs_real_provider, run_real_provider
from tests.sign_in.oauth_flows import RULES

from browsers import BROWSER_MARKS, CHROMIUM
from cortex.bench.cluster.local_node import reserve_port
from nodes import run_server
from suites import needs_package

playwright = pytest.importorskip("playwright.sync_api")

pytestmark = [needs_package("playwright"), *BROWSER_MARKS]


def sign_in_with_chromium(link: str) -> None:
    with playwright.sync_playwright() as started:
        # Containers have no user namespaces, without which the sandbox does not start.
        page = started.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"]).new_page()
        page.goto(link)
        page.get_by_role("button", name="Allow").click()
        page.fill("input[name=login]", "ana")
        page.get_by_role("button", name="Sign in").click()
        page.get_by_text("You can close this page").wait_for()


@needs_real_provider
def test_connect_signs_in_stores_and_refreshes(tmp_path, monkeypatch):
    with ExitStack() as stack:
        port = reserve_port(stack)
        url = f"http://127.0.0.1:{port}"
        provider = stack.enter_context(run_real_provider(url))
        variables = provider.variables | {"CORTEX_SERVE_PUBLIC_URL": url, "CORTEX_OIDC_RULES": RULES}
        node = stack.enter_context(run_server(tmp_path, "--port", str(port), **variables))
        ana = Workstation(tmp_path, node, monkeypatch)
        monkeypatch.setenv("BROWSER", "echo")  # hands the link to this test
        with ana.start("connect", url, "--sign-in", "--yes", stderr=subprocess.PIPE) as command:
            sign_in_with_chromium(command.stdout.readline().strip())
            assert "signed in as ana@acme.example" in command.stderr.read()
            assert command.wait(60) == 0
        ana.run("store", "Invoices are sent on the 3rd")

        ana.expire_tokens()
        assert "Invoices" in ana.read_briefing()
        assert provider.refreshes == 1

        provider.disable("ana")
        ana.expire_tokens()
        assert "has ended" in ana.run("search", "invoices", exit_code=1)
