"""Two OpenID Connect providers on loopback: a mock that can misbehave, and npm's real `oidc-provider`."""

import base64
import copy
import hashlib
import json
import secrets
import shutil
import ssl
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Literal
from urllib.parse import parse_qsl, unquote, urlencode

import httpx2
from joserfc import jwt
from joserfc.jwk import ECKey, OctKey
from tests.suites import needs

CLIENT_ID = "cortex"
CLIENT_SECRET = "client-secret-for-tests-only+0123456789"
DISCOVERY_PATH = "/.well-known/openid-configuration"
# The claims of each account, by subject.
ACCOUNTS: dict[str, dict[str, Any]] = {
    "ana": {"email": "ana@acme.example", "email_verified": True, "groups": ["dev"]},
    "bo": {"email": "bo@acme.example", "email_verified": True, "groups": ["dev"]},
    "root": {"email": "root@acme.example", "email_verified": True, "groups": ["admins"]},
    "eve": {"email": "eve@other.example", "email_verified": True, "groups": []},
}
PACKAGES = Path(__file__).parents[1] / ".venv" / "oidc"
NODE = shutil.which("node")
needs_real_provider = needs("oidc-provider", NODE and (PACKAGES / "ready").exists(), "make oidc-provider")

# A status and a body, which is JSON unless it is bytes. For a redirect, the second item is the location.
Reply = tuple[int, Any]


@dataclass
class Provider:
    issuer: str

    @property
    def variables(self) -> dict[str, str]:
        """The server's settings for this provider, except the rules and the public URL."""
        return {
            "CORTEX_OIDC_ISSUER": self.issuer,
            "CORTEX_OIDC_CLIENT_ID": CLIENT_ID,
            "CORTEX_OIDC_CLIENT_SECRET": CLIENT_SECRET,
        }


class MockProvider(Provider):
    """Signs in `account` without a page. Tests change the attributes that `reset` lists."""

    def __init__(self, issuer: str) -> None:
        super().__init__(issuer)
        self.secrets = [CLIENT_SECRET]  # and every code and token that was issued
        self._codes: dict[str, dict[str, str]] = {}
        self._access_tokens: dict[str, str] = {}
        self._refresh_tokens: dict[str, str] = {}
        self._session_tokens: set[str] = set()  # the tokens that work without their account
        self.rotate_key()
        self.reset()

    def reset(self) -> None:
        """Restore the default behaviour. Tokens stay valid."""
        self.accounts = copy.deepcopy(ACCOUNTS)
        self.account = "ana"
        self.disabled: set[str] = set()
        self.is_down = False
        self.client_secret: str | None = CLIENT_SECRET
        self.refresh_tokens: Literal["rotate", "keep", "omit"] = "rotate"
        # `scope` in a refresh. Some providers send no ID token without it, and Salesforce rejects it.
        self.refresh_scope: Literal["ignored", "needed", "rejected"] = "ignored"
        self._is_lemonldap = False
        self._allows_offline = True
        self.signature: Literal["valid", "none", "wrong_key", "hmac"] = "valid"
        # Overrides of single fields. None removes a field.
        self.id_token_claims: dict[str, Any] = {}
        self.userinfo_claims: dict[str, Any] = {}
        self.metadata: dict[str, Any] = {}
        self.callback_query: dict[str, Any] = {}
        self.token_fields: dict[str, Any] = {}
        self.replies: dict[str, Reply] = {}  # fixed replies, by path
        self.authorizations: list[dict[str, str]] = []  # the queries of /authorize
        self.refreshes = 0  # the successful ones
        self.refresh_scopes: list[str | None] = []  # of all refreshes

    def act_as_lemonldap(self, *, allows_offline: bool) -> None:
        """Behave like LemonLDAP::NG 2.16 with refresh tokens turned on.

        It neither lists `offline_access` nor names it among the granted scopes. Unless that scope is requested and
        allowed, tokens belong to the browser's session, which outlasts the account.
        """
        self._is_lemonldap = True
        self._allows_offline = allows_offline
        self.refresh_tokens = "keep"
        self.metadata = {"scopes_supported": ["openid", "profile", "email", "address", "phone"]}

    def disable(self, account: str) -> None:
        self.disabled.add(account)

    def rotate_key(self) -> None:
        self._key = ECKey.generate_key("P-256", auto_kid=True)

    def respond(self, path: str, fields: dict[str, str], credentials: str) -> Reply:
        if self.is_down:
            return 503, b"down"
        if path in self.replies:
            return self.replies[path]
        routes = {
            DISCOVERY_PATH: lambda: (200, self._describe()),
            "/jwks": lambda: (200, {"keys": [self._key.as_dict(private=False)]}),
            "/authorize": lambda: self._authorize(fields),
            "/token": lambda: self._exchange(fields, credentials),
            "/userinfo": lambda: self._read_userinfo(credentials),
        }
        return routes[path]() if path in routes else (404, b"")

    def _describe(self) -> dict[str, Any]:
        metadata = {
            "issuer": self.issuer,
            "authorization_endpoint": f"{self.issuer}/authorize",
            "token_endpoint": f"{self.issuer}/token",
            "userinfo_endpoint": f"{self.issuer}/userinfo",
            "jwks_uri": f"{self.issuer}/jwks",
            "scopes_supported": ["openid", "email", "profile", "groups", "offline_access"],
            "token_endpoint_auth_methods_supported": ["client_secret_basic"],
            "id_token_signing_alg_values_supported": ["ES256", "HS256", "none"],
            "authorization_response_iss_parameter_supported": True,
        }
        return _override(metadata, self.metadata)

    def _issue(self, table: dict[str, Any], value: object) -> str:
        secret = secrets.token_urlsafe()
        self.secrets.append(secret)
        table[secret] = value
        return secret

    def _authorize(self, query: dict[str, str]) -> Reply:
        self.authorizations.append(query)
        result = {"state": query["state"], "iss": self.issuer}
        if self.account in self.disabled:
            result["error"] = "access_denied"
        else:
            result["code"] = self._issue(self._codes, {**query, "sub": self.account})
        return 302, f"{query['redirect_uri']}?{urlencode(_override(result, self.callback_query))}"

    def _is_client(self, form: dict[str, str], credentials: str) -> bool:
        expected = [CLIENT_ID, self.client_secret]
        if self.client_secret and "client_secret_basic" in self._describe()["token_endpoint_auth_methods_supported"]:
            return [unquote(part) for part in base64.b64decode(credentials).split(b":")] == expected
        return [form.get("client_id"), form.get("client_secret")] == expected

    def _exchange(self, form: dict[str, str], credentials: str) -> Reply:
        if not self._is_client(form, credentials):
            return 401, {"error": "invalid_client"}
        if form["grant_type"] == "refresh_token":
            return self._refresh(form["refresh_token"], form.get("scope"))
        request = self._codes.pop(form["code"], None)
        challenge = _encode(hashlib.sha256(form["code_verifier"].encode()).digest())
        if not request or request["code_challenge"] != challenge or request["redirect_uri"] != form["redirect_uri"]:
            return 400, {"error": "invalid_grant", "error_description": f"invalid code {form['code']}"}
        tokens = self._issue_tokens(request["sub"], request["nonce"], has_refresh_token=self.refresh_tokens != "omit")
        if self._is_lemonldap:
            scopes = request["scope"].split()
            if "offline_access" in scopes:
                tokens["scope"] = " ".join(scope for scope in scopes if scope != "offline_access")
            if "offline_access" not in scopes or not self._allows_offline:
                self._session_tokens.update([tokens["access_token"], tokens["refresh_token"]])
        return 200, tokens

    def _is_revoked(self, token: str, subject: str) -> bool:
        return subject in self.disabled and token not in self._session_tokens

    def _refresh(self, token: str, scope: str | None) -> Reply:
        self.refresh_scopes.append(scope)
        if scope and self.refresh_scope == "rejected":
            return 400, {"error": "invalid_request", "error_description": "scope parameter not supported"}
        subject = self._refresh_tokens.get(token)
        if subject is None or self._is_revoked(token, subject):
            return 400, {"error": "invalid_grant", "error_description": f"invalid token {token}"}
        if self.refresh_tokens == "rotate":
            del self._refresh_tokens[token]
        self.refreshes += 1
        tokens = self._issue_tokens(subject, None, has_refresh_token=self.refresh_tokens == "rotate")
        if token in self._session_tokens:
            self._session_tokens.add(tokens["access_token"])
        if self.refresh_scope == "needed" and "openid" not in (scope or "").split():
            del tokens["id_token"]
        return 200, tokens

    def _issue_tokens(self, subject: str, nonce: str | None, *, has_refresh_token: bool) -> dict[str, Any]:
        now = int(time.time())
        claims = {"iss": self.issuer, "sub": subject, "aud": CLIENT_ID, "iat": now, "exp": now + 600, "nonce": nonce}
        id_token = self._sign(_override(claims | self.accounts[subject], self.id_token_claims))
        self.secrets.append(id_token)
        tokens = {"token_type": "Bearer", "id_token": id_token}
        tokens["access_token"] = self._issue(self._access_tokens, subject)
        if has_refresh_token:
            tokens["refresh_token"] = self._issue(self._refresh_tokens, subject)
        return _override(tokens, self.token_fields)

    def _sign(self, claims: dict[str, Any]) -> str:
        header = {"alg": "ES256", "kid": self._key.kid}
        if self.signature == "none":
            return "".join(_encode(json.dumps(part).encode()) + "." for part in (header | {"alg": "none"}, claims))
        if self.signature == "hmac":
            return jwt.encode(header | {"alg": "HS256"}, claims, OctKey.import_key(CLIENT_SECRET))
        return jwt.encode(header, claims, self._key if self.signature == "valid" else ECKey.generate_key("P-256"))

    def _read_userinfo(self, token: str) -> Reply:
        subject = self._access_tokens.get(token)
        if subject is None or self._is_revoked(token, subject):
            return 401, {"error": "invalid_token"}
        return 200, _override({"sub": subject, **self.accounts[subject]}, self.userinfo_claims)


def _override(fields: dict[str, Any], changes: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in (fields | changes).items() if value is not None}


def _encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


@contextmanager
def run_mock_provider(tls: ssl.SSLContext | None = None) -> Iterator[MockProvider]:
    """Run the mock in a thread. It accepts any redirect URI."""
    lock = threading.Lock()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            path, _, query = self.path.partition("?")
            form = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
            credentials = self.headers.get("Authorization", "").partition(" ")[2]
            with lock:
                status, content = provider.respond(path, dict(parse_qsl(form or query)), credentials)
            body = content if isinstance(content, bytes) else json.dumps(content).encode()
            self.send_response_only(status)
            if status == 302:
                self.send_header("Location", content)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            with suppress(OSError):  # the client may have stopped reading
                self.end_headers()
                self.wfile.write(body)

        def do_POST(self) -> None:
            self.do_GET()

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        provider = MockProvider(f"{'https' if tls else 'http'}://127.0.0.1:{server.server_port}")
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield provider
        finally:
            server.shutdown()
            thread.join()


class RealProvider(Provider):
    """Its sign-in page has the field `login` and the button "Sign in", and posts to its own URL."""

    def set_account(self, account: str, claims: dict[str, Any] | None) -> None:
        url = f"{self.issuer}/test/accounts"
        httpx2.post(url, json={account: claims}, trust_env=False, timeout=60).raise_for_status()

    def disable(self, account: str) -> None:
        self.set_account(account, None)

    @property
    def refreshes(self) -> int:
        return int(httpx2.get(f"{self.issuer}/test/refreshes", trust_env=False, timeout=60).text)


@contextmanager
def run_real_provider(public_url: str) -> Iterator[RealProvider]:
    """Run `oidc-provider` for the server at `public_url`. Mark the test with `needs_real_provider`."""
    client = {"client_id": CLIENT_ID, "client_secret": CLIENT_SECRET, "redirect_uris": [f"{public_url}/oauth/callback"]}
    options = json.dumps({"packages": str(PACKAGES), "client": client, "accounts": ACCOUNTS})
    command = [str(NODE), str(Path(__file__).with_name("identity_provider.mjs")), options]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            issuer = process.stdout.readline().strip()
            assert issuer.startswith("http://localhost:")
            yield RealProvider(issuer)
        finally:
            process.kill()
