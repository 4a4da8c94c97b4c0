"""Cortex's side of the MCP SDK's authorization server. The SDK parses requests, and checks redirects and PKCE."""

import base64
import re
import time
from urllib.parse import parse_qsl, unquote, urlsplit

from mcp.server.auth.middleware.client_auth import AuthenticationError, ClientAuthenticator
from mcp.server.auth.provider import (
    AccessToken,
    AuthorizationCode,
    AuthorizationParams,
    AuthorizeError,
    OAuthAuthorizationServerProvider,
    RefreshToken,
    TokenError,
)
from mcp.shared.auth import OAuthClientInformationFull, OAuthToken
from msgspec import Struct
from pydantic import AnyUrl
from starlette.requests import Request

from cortex.errors import Forbidden
from cortex.server.oauth.clients import ClientDirectory
from cortex.server.oauth.granting import Consent, Grantor, choose_scope, list_included_scopes

# The time for consenting and signing in at the provider.
SIGN_IN_SECONDS = 900
# A request must fit in a cookie.
SEALED_REQUEST_CHARS_MAX = 3_000

# The server is one resource, which clients name by the URL that they connect to.
RESOURCE_PATHS = ("", "/mcp", "/sse")


class ClientRequest(Struct, frozen=True, array_like=True, tag=1):
    """A valid authorization request. The browser carries it, sealed, so any worker can continue it."""

    consent: Consent
    redirect_uri: str
    code_challenge: str
    state: str | None
    expires_at: float


class IssuedCode(Struct, frozen=True, array_like=True):
    """The content of an authorization code. Its grant records whether it was used."""

    grant_id: str
    request: ClientRequest


class GrantCode(AuthorizationCode):
    """An authorization code with its grant."""

    grant_id: str


class GrantRefreshToken(RefreshToken):
    """A refresh token with its grant."""

    grant_id: str


def is_own_resource(public_url: str, resource: str) -> bool:
    try:
        normalized = str(AnyUrl(resource))
    except ValueError:
        return False
    address = normalized.partition("?")[0].removesuffix("/")
    return "#" not in normalized and any(address == public_url + path for path in RESOURCE_PATHS)


class AuthorizationServer(OAuthAuthorizationServerProvider[GrantCode, GrantRefreshToken, AccessToken]):
    """The methods that the SDK's handlers call.

    `names_method` says whether a registration names its authentication method. The SDK hides that with a default.
    """

    def __init__(self, grantor: Grantor, clients: ClientDirectory, *, names_method: bool = True) -> None:
        self._grantor = grantor
        self._clients = clients
        self._names_method = names_method

    async def get_client(self, client_id: str) -> OAuthClientInformationFull | None:
        return await self._clients.find(client_id)

    async def register_client(self, client_info: OAuthClientInformationFull) -> None:
        self._clients.register(client_info, names_method=self._names_method)

    async def authorize(self, client: OAuthClientInformationFull, params: AuthorizationParams) -> str:
        if params.resource and not is_own_resource(self._grantor.url, params.resource):
            raise AuthorizeError("invalid_target", f"the resource is not {self._grantor.url}/mcp")
        if not re.fullmatch(r"[A-Za-z0-9_-]{43}", params.code_challenge):
            raise AuthorizeError("invalid_request", "code_challenge is not an S256 challenge")
        project = dict(parse_qsl(urlsplit(params.resource or "").query)).get("project")
        request = ClientRequest(
            Consent(client.client_id, str(client.client_name), choose_scope(params.scopes or ()), project),
            str(params.redirect_uri),
            params.code_challenge,
            params.state,
            time.time() + SIGN_IN_SECONDS,
        )
        sealed = self._grantor.sealer.seal(request)
        if len(sealed) > SEALED_REQUEST_CHARS_MAX:
            raise AuthorizeError("invalid_request", "state or redirect_uri is too long")
        return f"/oauth/consent?request={sealed}"

    async def load_authorization_code(
        self, client: OAuthClientInformationFull, authorization_code: str
    ) -> GrantCode | None:
        code = self._grantor.sealer.unseal(authorization_code, IssuedCode)
        if code is None or code.request.consent.client != client.client_id:
            return None
        return GrantCode(
            grant_id=code.grant_id,
            code=authorization_code,
            scopes=list_included_scopes(code.request.consent.scope),
            expires_at=code.request.expires_at,
            client_id=client.client_id,
            code_challenge=code.request.code_challenge,
            redirect_uri=AnyUrl(code.request.redirect_uri),
            redirect_uri_provided_explicitly=True,
        )

    async def exchange_authorization_code(
        self, client: OAuthClientInformationFull, authorization_code: GrantCode
    ) -> OAuthToken:
        try:
            return await self._grantor.redeem(authorization_code.grant_id)
        except Forbidden as error:
            raise TokenError("invalid_grant", to_description(error.message)) from None

    async def load_refresh_token(
        self, client: OAuthClientInformationFull, refresh_token: str
    ) -> GrantRefreshToken | None:
        grant = await self._grantor.find("family", refresh_token)
        if grant is None or grant.client != client.client_id:
            return None
        scopes = list_included_scopes(grant.scope_limit)
        return GrantRefreshToken(grant_id=grant.id, token=refresh_token, client_id=client.client_id, scopes=scopes)

    async def exchange_refresh_token(
        self, client: OAuthClientInformationFull, refresh_token: GrantRefreshToken, scopes: list[str]
    ) -> OAuthToken:
        try:
            return await self._grantor.refresh(refresh_token.grant_id, refresh_token.token, choose_scope(scopes))
        except Forbidden as error:
            raise TokenError("invalid_grant", to_description(error.message)) from None

    async def load_access_token(self, token: str) -> AccessToken | None:
        """Find an access token in order to revoke it. `Authenticator` checks the tokens of requests."""
        grant = await self._grantor.find("token", token)
        return None if grant is None else AccessToken(token=token, client_id=grant.client, scopes=[])

    async def revoke_token(self, token: AccessToken | GrantRefreshToken) -> None:
        grant = await self._grantor.find("token" if isinstance(token, AccessToken) else "family", token.token)
        if grant is not None:
            await self._grantor.end(grant.id, "its client signed out")


class SecretAuthenticator(ClientAuthenticator):
    """Accepts a client's secret in the form or in the Basic header. Clients do not always use the registered place."""

    def __init__(self, server: AuthorizationServer, clients: ClientDirectory) -> None:
        super().__init__(server)
        self._clients = clients

    async def authenticate_request(self, request: Request) -> OAuthClientInformationFull:
        form = await request.form()
        header_id, header_secret = _read_basic_credentials(request.headers.get("authorization", ""))
        client = await self._clients.find(str(form.get("client_id", header_id)))
        if client is None:
            raise AuthenticationError("the client_id is missing or not registered")
        secrets = [str(form.get("client_secret", ""))]
        if header_id == client.client_id:
            secrets.append(header_secret)
        if not client.accepts_secrets([secret for secret in secrets if secret]):
            raise AuthenticationError("the client's secret is missing or wrong")
        return client


def _read_basic_credentials(header: str) -> tuple[str, str]:
    """Return the id and the secret (RFC 6749, 2.3.1), or empty strings if the header has none."""
    scheme, _, encoded = header.partition(" ")
    if scheme.lower() != "basic":
        return "", ""
    try:
        client_id, secret = base64.b64decode(encoded).decode().split(":", 1)
    except ValueError:
        return "", ""
    return unquote(client_id), unquote(secret)


def to_description(message: str) -> str:
    """Replace the characters that OAuth forbids in `error_description`."""
    return re.sub(r'[^ -~]|["\\]', "?", message)[:500]
