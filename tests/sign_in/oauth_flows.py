"""An OAuth client and its person's browser, for a server in this process or in another."""

import base64
import hashlib
import html
import re
import secrets
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import httpx2
from tests.identity_providers import Provider
from tests.server.in_process_node import InProcessNode

from cortex.bench.cluster.local_node import reserve_port
from memory_harness import Memory
from nodes import Node, run_server

PUBLIC_URL = "https://cortex.example"
REDIRECT_URI = "https://client.example/callback"
RULES = "group:dev write acme/*, group:admins admin *"


class OAuthFlow:
    """The steps of a sign-in. Keyword arguments replace parameters. Each request uses a new connection."""

    def __init__(self, url: str, transport: httpx2.BaseTransport | None = None) -> None:
        self.url = url
        self.http = httpx2.Client(
            base_url=url,
            mounts={url: transport} if transport else None,
            headers={"connection": "close"},
            verify=False,  # no request uses TLS, and loading certificates is slow
            trust_env=False,
            timeout=60,
        )
        self.verifier = secrets.token_urlsafe(32)
        self.client_id = self.register().json()["client_id"]

    def register(self, **fields: Any) -> httpx2.Response:
        usual = {"client_name": "Test Client", "redirect_uris": [REDIRECT_URI], "token_endpoint_auth_method": "none"}
        return self.http.post("/oauth/register", json=usual | fields)

    def authorize(self, **fields: str) -> httpx2.Response:
        """Return the consent page, or the refusal."""
        challenge = base64.urlsafe_b64encode(hashlib.sha256(self.verifier.encode()).digest()).decode().rstrip("=")
        usual = {
            "client_id": self.client_id,
            "redirect_uri": REDIRECT_URI,
            "response_type": "code",
            "code_challenge": challenge,
            "code_challenge_method": "S256",
            "state": "the client's state",
            "resource": f"{self.url}/mcp",
        }
        response = self.http.get("/oauth/authorize", params=usual | fields)
        location = response.headers.get("location", "")
        return self.http.get(location) if location.startswith(self.url) else response

    def consent(self, page: httpx2.Response, headers: dict[str, str] | None = None, **fields: str) -> httpx2.Response:
        [sealed] = re.findall(r'name="request" value="([^"]+)"', page.text)
        form = {"request": html.unescape(sealed), "decision": "allow"} | fields
        return self.http.post("/oauth/consent", data=form, headers={"origin": self.url} if headers is None else headers)

    def visit_provider(self, redirect: httpx2.Response) -> httpx2.URL:
        """Follow a redirect to the mock provider, and return the callback URL that it sends the browser to."""
        return httpx2.URL(self.http.get(redirect.headers["location"]).headers["location"])

    def approve(self, scope: str = "read write", **fields: str) -> dict[str, str]:
        """Run the browser's steps, and return the query that the client receives. `fields` fill the consent form."""
        response = self.consent(self.authorize(scope=scope), **fields)
        if not response.headers["location"].startswith(REDIRECT_URI):
            response = self.http.get(self.visit_provider(response))
        # A refusal is a page with a link to the client.
        url = response.headers.get("location") or html.unescape(re.findall(r'<a href="([^"]+)"', response.text)[0])
        return dict(httpx2.URL(url).params)

    def redeem(self, code: str, **fields: str) -> httpx2.Response:
        usual = {"code": code, "code_verifier": self.verifier, "redirect_uri": REDIRECT_URI}
        return self._request_tokens("authorization_code", usual | fields)

    def refresh(self, tokens: dict[str, Any], **fields: str) -> httpx2.Response:
        return self._request_tokens("refresh_token", {"refresh_token": tokens["refresh_token"]} | fields)

    def sign_in(self, **fields: str) -> dict[str, Any]:
        return self.redeem(self.approve(**fields)["code"]).raise_for_status().json()

    def sign_in_to_dashboard(self, path: str = "/") -> httpx2.Response:
        return self.http.get(self.visit_provider(self.http.get("/oauth/login", params={"next": path})))

    def read_access(self, tokens: dict[str, Any]) -> httpx2.Response:
        return self.http.get("/v1/key", headers=bearer(tokens))

    def _request_tokens(self, grant_type: str, fields: dict[str, str]) -> httpx2.Response:
        usual = {"grant_type": grant_type, "client_id": self.client_id, "resource": f"{self.url}/mcp"}
        return self.http.post("/oauth/token", data=usual | fields)


def bearer(tokens: dict[str, Any]) -> dict[str, str]:
    return {"authorization": f"Bearer {tokens['access_token']}"}


class InProcessFlow(OAuthFlow):
    """A flow against a memory's server in this process. `memory.clock` decides when tokens expire."""

    def __init__(self, memory: Memory) -> None:
        self.memory = memory
        self.node = InProcessNode(memory)
        super().__init__(str(memory.app.context.settings.serve_public_url), httpx2.MockTransport(self._send))

    def _send(self, request: httpx2.Request) -> httpx2.Response:
        response = self.node.ask(request.method, str(request.url), headers=request.headers, content=request.content)
        return httpx2.Response(response.status_code, headers=response.headers, content=response.content)


@contextmanager
def run_oauth_server(folder: Path, provider: Provider, *options: str, **variables: str) -> Iterator[Node]:
    """Run `cortex serve` with sign-in through `provider`."""
    with ExitStack() as stack:
        port = reserve_port(stack)
        usual = {"CORTEX_SERVE_PUBLIC_URL": f"http://127.0.0.1:{port}", "CORTEX_OIDC_RULES": RULES}
        variables = provider.variables | usual | variables
        yield stack.enter_context(run_server(folder, "--port", str(port), *options, **variables))
