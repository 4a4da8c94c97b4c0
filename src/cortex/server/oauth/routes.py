"""The routes under `/oauth` and `/.well-known`, and the challenge that leads clients to them."""

from collections.abc import Awaitable, Callable
from functools import partial
from urllib.parse import parse_qsl, urlencode, urlsplit

import msgspec
from mcp.server.auth.handlers.authorize import AuthorizationHandler
from mcp.server.auth.handlers.register import RegistrationHandler
from mcp.server.auth.handlers.revoke import RevocationHandler
from mcp.server.auth.handlers.token import TokenHandler
from mcp.server.auth.settings import ClientRegistrationOptions
from starlette.datastructures import MutableHeaders
from starlette.requests import ClientDisconnect, Request
from starlette.responses import JSONResponse, RedirectResponse, Response
from starlette.routing import Route, Router
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from cortex.app import App
from cortex.base.system.http_client import read_body
from cortex.errors import CortexError, Invalid
from cortex.ops.permissions import SCOPES
from cortex.server.authentication import Authenticator
from cortex.server.body_budget import replay_first
from cortex.server.dashboard.request import FORM_BYTES_MAX
from cortex.server.oauth.authorization import (
    RESOURCE_PATHS,
    AuthorizationServer,
    IssuedCode,
    SecretAuthenticator,
    is_own_resource,
    to_description,
)
from cortex.server.oauth.clients import ClientDirectory, is_normalized
from cortex.server.oauth.granting import Grantor
from cortex.server.oauth.pages import PersonLogin, SignInPages, append_query, record_refusal, render_refusal
from cortex.server.problems import get_http_status
from cortex.server.request_info import CLIENT_LEFT

Handler = Callable[[Request], Awaitable[Response]]

PARAMETERS_MAX = 100

_RESOURCE_METADATA = "/.well-known/oauth-protected-resource"
_FORM = "application/x-www-form-urlencoded"
_AUTH_METHODS = ("client_secret_post", "client_secret_basic", "none")

# Unlike the dashboard's pages, these have no form-action, which would block the redirect after consent, and no opener
# policy, which would cut a hosted client off from its pop-up.
_HEADERS = {
    "content-security-policy": "default-src 'none'; style-src 'self'; img-src 'self'; script-src 'self';"
    " base-uri 'none'; frame-ancestors 'none'",
    "x-frame-options": "DENY",
    "x-content-type-options": "nosniff",
    "referrer-policy": "same-origin",
    "cache-control": "no-store",
}


class OAuthSite:
    """The authorization server. `router` serves its routes, and `login` is the dashboard's sign-in method."""

    def __init__(self, app: App, authenticator: Authenticator) -> None:
        grantor = Grantor(app.context)
        self._url = grantor.url
        self._sealer = grantor.sealer
        self._client_hosts = app.context.settings.serve_client_hosts
        directory = ClientDirectory(grantor.sealer, self._client_hosts)
        self._server = AuthorizationServer(grantor, directory)
        self.login = PersonLogin(authenticator, grantor)
        pages = SignInPages(grantor, self.login, app.context.settings.oidc_scopes)
        clients = SecretAuthenticator(self._server, directory)
        self.router = Router(
            [
                Route("/.well-known/oauth-authorization-server", self._describe_server),
                *(Route(_RESOURCE_METADATA + path, partial(self._describe_resource, path)) for path in RESOURCE_PATHS),
                _route_endpoint("/oauth/register", partial(_register, grantor, directory)),
                _route_endpoint("/oauth/token", partial(self._check_form, TokenHandler(self._server, clients).handle)),
                _route_endpoint(
                    "/oauth/revoke", partial(self._check_form, RevocationHandler(self._server, clients).handle)
                ),
                _route_page("GET", "/oauth/authorize", self._authorize),
                _route_page("GET", "/oauth/consent", pages.show_consent),
                _route_page("POST", "/oauth/consent", pages.decide_consent),
                _route_page("GET", "/oauth/login", pages.start_dashboard_sign_in),
                _route_page("GET", "/oauth/callback", pages.finish_sign_in),
            ],
            redirect_slashes=False,
        )

    def add_challenge(self, site: ASGIApp) -> ASGIApp:
        """Wrap a site so that each bearer challenge names the resource's metadata."""

        async def serve(scope: Scope, receive: Receive, send: Send) -> None:
            async def send_with_challenge(message: Message) -> None:
                if message.get("status") == 401:
                    headers = MutableHeaders(scope=message)
                    if headers.get("www-authenticate", "").startswith("Bearer"):
                        headers["www-authenticate"] = self._build_challenge(scope)
                await send(message)

            await site(scope, receive, send_with_challenge)

        return serve

    def _build_challenge(self, scope: Scope) -> str:
        path = scope["path"].rstrip("/")
        metadata_url = self._url + _RESOURCE_METADATA + (path if path in RESOURCE_PATHS else "")
        error = 'error="invalid_token", ' if b"authorization" in dict(scope["headers"]) else ""
        return f'Bearer realm="cortex", {error}resource_metadata="{metadata_url}", scope="read write"'

    async def _describe_server(self, request: Request) -> Response:
        metadata = {
            "issuer": self._url,
            "authorization_endpoint": f"{self._url}/oauth/authorize",
            "token_endpoint": f"{self._url}/oauth/token",
            "registration_endpoint": f"{self._url}/oauth/register",
            "revocation_endpoint": f"{self._url}/oauth/revoke",
            "scopes_supported": SCOPES[:2],  # some clients request all that are listed
            "response_types_supported": ["code"],
            "response_modes_supported": ["query"],
            "grant_types_supported": ["authorization_code", "refresh_token"],
            "code_challenge_methods_supported": ["S256"],
            "token_endpoint_auth_methods_supported": _AUTH_METHODS,
            "revocation_endpoint_auth_methods_supported": _AUTH_METHODS,
            "authorization_response_iss_parameter_supported": True,
            "client_id_metadata_document_supported": bool(self._client_hosts),
        }
        return JSONResponse(metadata)

    async def _describe_resource(self, path: str, request: Request) -> Response:
        metadata = {
            "resource": self._url + path,
            "resource_name": "Cortex",
            "authorization_servers": [self._url],
            "scopes_supported": SCOPES[:2],
            "bearer_methods_supported": ["header"],
        }
        return JSONResponse(metadata)

    async def _authorize(self, request: Request) -> Response:
        # RFC 7636 makes `plain` the default method, which is refused. The SDK would assume S256.
        query = {"code_challenge_method": "plain"} | _read_parameters(request.scope["query_string"])
        if await self._server.get_client(query.get("client_id", "")) is None:
            raise Invalid("the client is not registered", "remove this server from your application, and add it again")
        if "redirect_uri" in query and not is_normalized(query["redirect_uri"]):
            raise Invalid("redirect_uri is not spelled as in the client's registration")
        cleaned = Request({**request.scope, "method": "GET", "query_string": urlencode(query).encode()})
        response = await AuthorizationHandler(self._server).handle(cleaned)
        location = response.headers.get("location")
        if location is None:
            raise Invalid(_read_fault(response), "the application sent an invalid request")
        if location.startswith("/"):
            return RedirectResponse(self._url + location, 302)
        # Anyone can register a redirect URI, so following it unasked would make this server an open redirector.
        result = dict(parse_qsl(urlsplit(location).query))
        fault = Invalid(f"{result['error']}: {result['error_description']}", "the application sent an invalid request")
        return render_refusal(request, fault, append_query(location, iss=self._url))

    async def _check_form(self, handle: Handler, request: Request) -> Response:
        """Make the checks that the SDK's handlers leave out, and drop the harmless values that they would refuse."""
        if request.headers.get("content-type", "").partition(";")[0].strip().lower() != _FORM:
            raise Invalid(f"the request's Content-Type is not {_FORM}")
        form = _read_parameters(await request.body())
        if not is_own_resource(self._url, form.get("resource", self._url)):
            return _build_error("invalid_target", f"the resource is not {self._url}/mcp", 400)
        form.pop("token_type_hint", None)
        form["scope"] = " ".join(scope for scope in form.get("scope", "").split() if scope in SCOPES)
        if code := self._sealer.unseal(form.get("code", ""), IssuedCode):
            form.setdefault("redirect_uri", code.request.redirect_uri)  # optional since OAuth 2.1
        return await handle(_replace_body(request, urlencode(form).encode()))


async def _register(grantor: Grantor, directory: ClientDirectory, request: Request) -> Response:
    try:
        metadata = msgspec.json.decode(await request.body(), type=dict)
    except msgspec.DecodeError, ValueError, RecursionError:
        metadata = {}  # the SDK reports the fault
    server = AuthorizationServer(grantor, directory, names_method=bool(metadata.get("token_endpoint_auth_method")))
    return await RegistrationHandler(server, ClientRegistrationOptions(enabled=True)).handle(request)


def _read_parameters(encoded: bytes) -> dict[str, str]:
    """Decode a query or form. As RFC 6749 requires, an empty parameter counts as omitted and none has two values."""
    try:
        pairs = parse_qsl(encoded.decode(), max_num_fields=PARAMETERS_MAX)
    except ValueError:
        raise Invalid(f"the request is not UTF-8, or has more than {PARAMETERS_MAX} parameters") from None
    parameters: dict[str, str] = {}
    for name, value in pairs:
        if parameters.setdefault(name, value) != value:
            raise Invalid(f"the parameter {name[:30]!r} has two values")
    return parameters


def _replace_body(request: Request, body: bytes) -> Request:
    return Request(request.scope, replay_first({"type": "http.request", "body": body}, request.receive))


def _route_endpoint(path: str, handle: Handler) -> Route:
    """Route an endpoint that clients call, with a limit on its body and with OAuth's error format."""

    async def serve(request: Request) -> Response:
        try:
            body = await read_body(request.stream(), FORM_BYTES_MAX, "the request")
            response = await handle(_replace_body(request, body))
        except ClientDisconnect:
            return Response(status_code=CLIENT_LEFT)
        except CortexError as error:
            is_temporary = get_http_status(error) >= 500
            kind, status = ("temporarily_unavailable", 503) if is_temporary else ("invalid_request", 400)
            response = _build_error(kind, error.message, status)
        if response.status_code >= 400:
            record_refusal(request, _read_fault(response), response.status_code)
            response = _standardize_error(response)
        response.headers.update(_HEADERS)
        return response

    return Route(path, serve, methods=["POST"])


def _build_error(kind: str, description: str, status: int) -> Response:
    return JSONResponse({"error": kind, "error_description": to_description(description)}, status)


def _standardize_error(response: Response) -> Response:
    """Correct the SDK's errors, which may have forbidden characters, or the wrong code for an unknown client."""
    kind = "invalid_client" if response.status_code == 401 else msgspec.json.decode(response.body)["error"]
    corrected = _build_error(kind, _read_fault(response), response.status_code)
    if challenge := response.headers.get("www-authenticate"):
        corrected.headers["www-authenticate"] = challenge
    return corrected


def _read_fault(response: Response) -> str:
    return str(msgspec.json.decode(response.body)["error_description"])


def _route_page(method: str, path: str, handle: Handler) -> Route:
    async def serve(request: Request) -> Response:
        try:
            response = await handle(request)
        except CortexError as error:
            response = render_refusal(request, error)
        response.headers.update(_HEADERS)
        return response

    return Route(path, serve, methods=[method])
