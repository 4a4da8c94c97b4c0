"""The OAuth authorization code flow of `cortex connect`, with a redirect to a loopback port (RFC 8252)."""

import secrets
from contextlib import suppress
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from urllib.parse import parse_qsl, urlencode

import httpx2
import msgspec
from msgspec import Struct, structs

from cortex.base.system.http_client import open_client, read_body
from cortex.base.system.http_post import TEXT
from cortex.base.urls import is_loopback_url
from cortex.client.certificates import load_ssl_context
from cortex.client.connecting.checks import open_sign_in
from cortex.client.sign_in import CLIENT_ID, OAUTH_REQUEST_SECONDS, OAUTH_RESPONSE_BYTES_MAX
from cortex.errors import TooLarge, Unauthenticated, Unavailable
from cortex.ops.client import responses
from cortex.settings import Settings
from cortex.settings.connections import Connection, apply_connection
from cortex.settings.value_types import is_secure_url


class _Metadata(Struct, frozen=True):
    issuer: str


async def find_public_url(settings: Settings, connection: Connection) -> str | None:
    """Return the URL at which a server offers sign-in, or None if it does not. Raises Unavailable."""
    url = connection.url
    tls = load_ssl_context(apply_connection(settings, connection).url_ca) if url.startswith("https:") else None
    try:
        async with (
            open_client(tls, use_proxy=not is_loopback_url(url), timeout=OAUTH_REQUEST_SECONDS) as client,
            client.stream("GET", f"{url}/.well-known/oauth-authorization-server") as response,
        ):
            if response.is_server_error:
                raise Unavailable(f"{url} or its proxy responded with status {response.status_code}", "try again later")
            body = await read_body(response.aiter_bytes(), OAUTH_RESPONSE_BYTES_MAX, "the metadata")
        issuer = msgspec.json.decode(body, type=_Metadata).issuer
        return issuer if is_secure_url(issuer) else None
    except (TooLarge, ValueError, *responses.JSON_ERRORS):
        return None
    except httpx2.HTTPError as error:
        hint = "check that the server is running and that the URL is correct"
        if tls is not None and connection.ca is None:
            hint += "; if it has a private CA, pass --ca FILE"
        raise Unavailable(f"cannot connect to {url} ({str(error) or 'no answer'})", hint) from None


class Authorization(ThreadingTCPServer):
    """One attempt to sign in. Open `link` in a browser, and call `handle_request` until there is a `response`."""

    daemon_threads = True  # browsers open spare connections, and leave them idle
    timeout = 0.05

    def __init__(self, wanted: Connection) -> None:
        # Authlib is slow to import, and an API key does not need it.
        from authlib.oauth2.rfc7636 import create_s256_code_challenge

        try:
            super().__init__(("127.0.0.1", 0), _CallbackHandler)
        except OSError as error:
            raise Unavailable(f"cannot listen for the browser ({error.strerror})", "pass --key instead") from None
        self.response: dict[str, str] | None = None
        self._wanted = wanted
        self._state = secrets.token_urlsafe(16)
        self._verifier = secrets.token_urlsafe(48)
        self._redirect_uri = f"http://127.0.0.1:{self.server_address[1]}/callback"
        # The project selects the scope, if the person has different ones in different projects.
        self._resource = f"{wanted.url}?{urlencode({'project': wanted.projects[0]})}"
        query = {
            "response_type": "code",
            "client_id": CLIENT_ID,
            "redirect_uri": self._redirect_uri,
            "scope": wanted.scope,  # the server lowers it to the person's own
            "state": self._state,
            "code_challenge": create_s256_code_challenge(self._verifier),
            "code_challenge_method": "S256",
            "resource": self._resource,
        }
        self.link = f"{wanted.url}/oauth/authorize?{urlencode(query)}"

    def parse_response(self, address: str) -> dict[str, str] | None:
        """Return the parameters of a redirect, or None if it does not belong to this attempt."""
        path, _, query = address.strip().partition("#")[0].partition("?")
        if not path.endswith("/callback"):
            return None
        fields = dict(parse_qsl(query))
        return fields if secrets.compare_digest(fields.get("state", "").encode(), self._state.encode()) else None

    def finish(self, settings: Settings, response: dict[str, str]) -> Connection:
        """Save the tokens, and return the connection that uses them. Raises Unauthenticated for a refusal."""
        url = self._wanted.url
        if response.get("iss") != url:  # RFC 9207, which also applies to errors
            raise Unauthenticated(f"cannot sign in: the browser's response is not from {url}", "check the URL")
        if "code" not in response:
            reason = response.get("error_description") or response.get("error", "it gave no reason")
            raise Unauthenticated(f"{url} refused the sign-in: {reason}")
        connection = structs.replace(self._wanted, key=secrets.token_hex(8), is_sign_in=True)
        open_sign_in(settings, connection).redeem_code(
            code=response["code"],
            code_verifier=self._verifier,
            redirect_uri=self._redirect_uri,
            resource=self._resource,
        )
        return connection


class _CallbackHandler(BaseHTTPRequestHandler):
    server: Authorization
    timeout = OAUTH_REQUEST_SECONDS

    def handle(self) -> None:
        with suppress(OSError):  # the browser has closed the connection
            super().handle()

    def do_GET(self) -> None:
        response = self.server.parse_response(self.path)
        if response is None:
            self.send_error(400, "This address does not belong to the current sign-in")
            return
        page = b"You can close this page. Your terminal shows the result of the sign-in."
        try:
            self.send_response(200)
            self.send_header("Content-Type", TEXT)
            self.send_header("Content-Length", str(len(page)))
            self.end_headers()
            self.wfile.write(page)
        finally:
            self.server.response = response  # set last, because the command may exit at once

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002 - the name in the base class
        """Log nothing, because the address contains the authorization code."""
