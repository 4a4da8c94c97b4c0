"""The routes under `/oauth` and `/.well-known`, and the challenge that leads clients to them."""

from collections.abc import Awaitable, Callable
from functools import partial
from urllib.parse import parse_qsl, urlsplit

import msgspec
from mcp.server.auth.handlers.authorize import AuthorizationHandler
from mcp.server.auth.handlers.register import RegistrationHandler
from mcp.server.auth.handlers.revoke import RevocationHandler
from mcp.server.auth.handlers.token import TokenHandler
from mcp.server.auth.middleware.client_auth import ClientAuthenticator
from mcp.server.auth.provider import construct_redirect_uri
from mcp.server.auth.settings import ClientRegistrationOptions
from starlette.datastructures import MutableHeaders, QueryParams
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
from cortex.server.dashboard import rendering
from cortex.server.dashboard.request import FORM_BYTES_MAX, read_theme
from cortex.server.oauth.authorization import RESOURCE_PATHS, AuthorizationServer, is_own_resource, to_description
from cortex.server.oauth.clients import ClientDirectory
from cortex.server.oauth.dashboard_login import PersonLogin
from cortex.server.oauth.granting import Grantor
from cortex.server.oauth.pages import SignInPages, log_refusal
from cortex.server.problems import get_http_status
from cortex.server.request_info import CLIENT_LEFT

Handler = Callable[[Request], Awaitable[Response]]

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
        self._client_hosts = app.context.settings.serve_client_hosts
        self._server = AuthorizationServer(grantor, ClientDirectory(grantor.sealer, self._client_hosts))
        self.login = PersonLogin(authenticator, grantor)
        pages = SignInPages(grantor, self.login)
        clients = ClientAuthenticator(self._server)
        registration = RegistrationHandler(self._server, ClientRegistrationOptions(enabled=True))
        self.router = Router(
            [
                Route("/.well-known/oauth-authorization-server", self._describe_server),
                *(Route(_RESOURCE_METADATA + path, partial(self._describe_resource, path)) for path in RESOURCE_PATHS),
                _route_endpoint("/oauth/register", registration.handle),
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
        _refuse_repeats(request.query_params)
        if await self._server.get_client(request.query_params.get("client_id", "")) is None:
            raise Invalid("the client is not registered", "remove this server from your application, and add it again")
        response = await AuthorizationHandler(self._server).handle(request)
        location = response.headers.get("location")
        if location is None:
            raise Invalid(_read_fault(response), "the application sent an invalid request")
        if location.startswith("/"):
            return RedirectResponse(self._url + location, 302)
        # Anyone can register a redirect URI, so following it unasked would make this server an open redirector.
        result = dict(parse_qsl(urlsplit(location).query))
        fault = Invalid(f"{result['error']}: {result['error_description']}", "the application sent an invalid request")
        return _render_refusal(request, fault, construct_redirect_uri(location, iss=self._url))

    async def _check_form(self, handle: Handler, request: Request) -> Response:
        """Make the checks that the SDK's handlers leave out."""
        if request.headers.get("content-type", "").partition(";")[0].strip().lower() != _FORM:
            raise Invalid(f"the request's Content-Type is not {_FORM}")
        form = QueryParams(await request.body())
        _refuse_repeats(form)
        if form.get("resource") and not is_own_resource(self._url, form["resource"]):
            return _build_error("invalid_target", f"the resource is not {self._url}/mcp", 400)
        return await handle(request)


def _refuse_repeats(parameters: QueryParams) -> None:
    if len(set(parameters.multi_items())) != len(parameters):
        raise Invalid("a parameter has two values")


def _route_endpoint(path: str, handle: Handler) -> Route:
    """Route an endpoint that clients call, with a limit on its body and with OAuth's error format."""

    async def serve(request: Request) -> Response:
        try:
            body = await read_body(request.stream(), FORM_BYTES_MAX, "the request")
            receive = replay_first({"type": "http.request", "body": body}, request.receive)
            response = await handle(Request(request.scope, receive))
        except ClientDisconnect:
            return Response(status_code=CLIENT_LEFT)
        except CortexError as error:
            is_temporary = get_http_status(error) >= 500
            kind, status = ("temporarily_unavailable", 503) if is_temporary else ("invalid_request", 400)
            response = _build_error(kind, error.message, status)
        if response.status_code >= 400:
            log_refusal(request, _read_fault(response))
        response.headers.update(_HEADERS)
        return response

    return Route(path, serve, methods=["POST"])


def _build_error(kind: str, description: str, status: int) -> Response:
    return JSONResponse({"error": kind, "error_description": to_description(description)}, status)


def _read_fault(response: Response) -> str:
    return str(msgspec.json.decode(response.body)["error_description"])


def _route_page(method: str, path: str, handle: Handler) -> Route:
    async def serve(request: Request) -> Response:
        try:
            response = await handle(request)
        except CortexError as error:
            response = _render_refusal(request, error)
        response.headers.update(_HEADERS)
        return response

    return Route(path, serve, methods=[method])


def _render_refusal(request: Request, error: CortexError, client_url: str | None = None) -> Response:
    log_refusal(request, error.message)
    return rendering.render_page(
        "sign_in_refused.html",
        get_http_status(error),
        error=error,
        client_url=client_url,
        host=urlsplit(client_url or "").hostname,
        theme=read_theme(request),
    )
