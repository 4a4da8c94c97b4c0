"""OAuth clients: Cortex's own command line, clients that register, and clients that publish a metadata document."""

import asyncio
import hmac
import ssl
import time
from urllib.parse import urlsplit

import httpx2
import msgspec
from mcp.server.auth.provider import RegistrationError
from mcp.shared.auth import OAuthClientInformationFull
from msgspec import Struct
from pydantic import AnyUrl

from cortex.base.system.http_client import open_client, read_body
from cortex.base.system.server_state import trim_oldest
from cortex.base.urls import is_loopback_url
from cortex.errors import Forbidden, Invalid, Unavailable
from cortex.server.oauth.sealing import Sealer
from cortex.settings.value_types import LOOPBACK_HOSTS, is_secure_url

CLIENT_NAME_CHARS_MAX = 80
CLIENT_ID_CHARS_MAX = 1_000
DOCUMENT_BYTES_MAX = 16 << 10
DOCUMENT_TIMEOUT_SECONDS = 5
DOCUMENT_CACHE_SECONDS = 300
DOCUMENTS_MAX = 100

COMMAND_LINE_ID = "cortex-cli"

# The editors whose own schemes may receive a code (RFC 8252, 7.1). Any other scheme could start any program.
EDITOR_SCHEMES = {
    "antigravity": "Antigravity",
    "code-oss": "Code - OSS",
    "cursor": "Cursor",
    "kiro": "Kiro",
    "positron": "Positron",
    "vscode": "Visual Studio Code",
    "vscode-insiders": "Visual Studio Code Insiders",
    "vscodium": "VSCodium",
    "windsurf": "Windsurf",
}

# The method of a client that registered without one. It gets a secret, which it need not send.
_UNSPECIFIED = "unspecified"


class Registration(Struct, frozen=True, array_like=True):
    """A client's details. Sealed, they are its id, so registrations take no storage and outlast a restore."""

    name: str
    redirect_uris: list[str]
    auth_method: str = "none"


class _MetadataDocument(Struct):
    client_id: str
    client_name: str
    redirect_uris: list[str]
    token_endpoint_auth_method: str = "none"  # noqa: S105 (not a password)
    token_endpoint_auth_methods_supported: list[str] | None = None


_COMMAND_LINE = Registration("Cortex CLI", ["http://127.0.0.1/callback"])


class OAuthClient(OAuthClientInformationFull):
    """A client as the SDK's handlers need it."""

    def accepts_secrets(self, secrets: list[str]) -> bool:
        """Check the secrets that a request has in its form and in its header. One correct secret is enough."""
        if self.client_secret is None:
            return True
        if not secrets:
            return self.token_endpoint_auth_method == _UNSPECIFIED
        return any(hmac.compare_digest(secret.encode(), self.client_secret.encode()) for secret in secrets)

    def validate_scope(self, requested_scope: str | None) -> list[str] | None:
        """Accept any scopes. Unknown ones are ignored, and the token response lists those that were granted."""
        return (requested_scope or "").split()

    def validate_redirect_uri(self, redirect_uri: AnyUrl | None) -> AnyUrl:
        """Require an exact match, except for a loopback port, which varies between sign-ins (RFC 8252, 7.3)."""
        is_loopback = redirect_uri is not None and urlsplit(str(redirect_uri)).hostname in LOOPBACK_HOSTS
        if redirect_uri and is_loopback and _strip_port(redirect_uri) in map(_strip_port, self.redirect_uris or ()):
            return redirect_uri
        return super().validate_redirect_uri(redirect_uri)


def _strip_port(uri: AnyUrl) -> tuple[str | None, ...]:
    return uri.scheme, uri.username, uri.password, uri.host, uri.path, uri.query, uri.fragment


class ClientDirectory:
    """Finds and registers clients. Metadata documents are fetched only from `hosts`."""

    def __init__(self, sealer: Sealer, hosts: tuple[str, ...]) -> None:
        self._sealer = sealer
        self._hosts = hosts
        self._documents: dict[str, tuple[float, Registration]] = {}

    async def find(self, client_id: str) -> OAuthClient | None:
        """Return a client, or None if it is unknown. Raises CortexError if its metadata document is unusable."""
        registration: Registration | None
        if client_id == COMMAND_LINE_ID:
            registration = _COMMAND_LINE
        elif client_id.startswith("https://"):
            registration = await self._load_document(client_id)
        else:
            registration = self._sealer.unseal(client_id, Registration)
        if registration is None:
            return None
        return OAuthClient(
            client_id=client_id,
            client_secret=self._derive_secret(client_id, registration),
            client_name=registration.name,
            redirect_uris=[AnyUrl(uri) for uri in registration.redirect_uris],
            token_endpoint_auth_method=registration.auth_method,
        )

    def register(self, client: OAuthClientInformationFull, *, names_method: bool) -> None:
        """Replace the id, the secret and unacceptable values in `client`, which the SDK then sends as its response."""
        client.redirect_uris = [uri for uri in client.redirect_uris or () if _is_safe_redirect(str(uri))]
        if not client.redirect_uris:
            raise RegistrationError(
                "invalid_redirect_uri",
                "a redirect URI must have no user or fragment, and must use HTTPS or loopback, or name an editor's"
                f" extension under one of the schemes {', '.join(EDITOR_SCHEMES)}",
            )
        registration = Registration(
            _clean_name(client.client_name or ""),
            [str(uri) for uri in client.redirect_uris],
            str(client.token_endpoint_auth_method) if names_method else _UNSPECIFIED,
        )
        client.grant_types = ["authorization_code", "refresh_token"]
        client.client_id = self._sealer.seal(registration)
        if len(client.client_id) > CLIENT_ID_CHARS_MAX:
            raise RegistrationError("invalid_redirect_uri", "the redirect URIs are too many or too long")
        client.client_secret = self._derive_secret(client.client_id, registration)

    def _derive_secret(self, client_id: str, registration: Registration) -> str | None:
        return None if registration.auth_method == "none" else self._sealer.derive_secret("client", client_id)

    async def _load_document(self, url: str) -> Registration:
        expires_at, registration = self._documents.get(url, (0.0, None))
        if registration is None or expires_at < time.monotonic():
            self._check_document_url(url)
            registration = _parse_document(url, await _fetch_document(url))
            self._documents[url] = time.monotonic() + DOCUMENT_CACHE_SECONDS, registration
            trim_oldest(self._documents, DOCUMENTS_MAX)
        return registration

    def _check_document_url(self, url: str) -> None:
        # A normalized URL has no dot segments, and every parser finds the same host in it.
        if not _is_safe_redirect(url) or not is_normalized(url) or urlsplit(url).path in {"", "/"}:
            raise Invalid("the client's id is not a valid metadata URL")
        if (host := urlsplit(url).hostname) not in self._hosts:
            raise Forbidden(f"clients from {host} are not allowed", "an admin can add it to serve.client_hosts")


async def _fetch_document(url: str) -> bytes:
    tls = await asyncio.to_thread(ssl.create_default_context)
    try:
        async with (
            asyncio.timeout(DOCUMENT_TIMEOUT_SECONDS),
            open_client(tls, use_proxy=not is_loopback_url(url), headers={"accept-encoding": "identity"}) as http,
            http.stream("GET", url) as response,
        ):
            response.raise_for_status()  # also for a redirect, which could lead to any host
            return await read_body(response.aiter_raw(), DOCUMENT_BYTES_MAX, "the client's metadata document")
    except (httpx2.HTTPError, TimeoutError) as error:
        raise Unavailable(f"cannot fetch the client's metadata ({type(error).__name__})", "try again") from None


def _parse_document(url: str, body: bytes) -> Registration:
    try:
        document = msgspec.json.decode(body, type=_MetadataDocument)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise Invalid(f"the client's metadata document is invalid: {error}") from None
    if document.client_id != url:
        raise Invalid("the client's metadata document names another client_id")
    # The single method is only a preference if the client lists others, as ChatGPT does.
    if "none" not in {document.token_endpoint_auth_method, *(document.token_endpoint_auth_methods_supported or ())}:
        raise Invalid("the client's metadata document asks for an unsupported token_endpoint_auth_method")
    return Registration(_clean_name(document.client_name), list(filter(_is_safe_redirect, document.redirect_uris)))


def is_normalized(url: str) -> bool:
    """Check that parsing does not change a URL, so that comparing it parsed is the same as comparing it as text."""
    try:
        return str(AnyUrl(url)) in {url, f"{url}/"}
    except ValueError:
        return False


def _is_safe_redirect(text: str) -> bool:
    try:
        uri = AnyUrl(text)
        # An extension's id is `publisher.name`. Other hosts, such as `file`, are commands of the editor itself.
        is_extension = uri.scheme in EDITOR_SCHEMES and "." in (uri.host or "")
        return (is_extension or is_secure_url(str(uri))) and uri.fragment is None and not (uri.username or uri.password)
    except ValueError:
        return False


def name_destination(redirect_uri: str) -> str:
    """Return the host that a redirect leads to, or the editor and its extension."""
    parts = urlsplit(redirect_uri)
    if editor := EDITOR_SCHEMES.get(parts.scheme):
        return f"{editor} ({parts.hostname})"
    return parts.hostname or ""


def is_local_redirect(redirect_uri: str) -> bool:
    parts = urlsplit(redirect_uri)
    return parts.scheme in EDITOR_SCHEMES or parts.hostname in LOOPBACK_HOSTS


def _clean_name(name: str) -> str:
    return "".join(filter(str.isprintable, name)).strip()[:CLIENT_NAME_CHARS_MAX] or "Unnamed client"
