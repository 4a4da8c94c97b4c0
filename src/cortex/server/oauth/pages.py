"""The steps of a sign-in that happen in the browser: consent, and the trip to the identity provider and back."""

import secrets
import time
from typing import Literal
from urllib.parse import urlencode

from msgspec import Struct, structs
from starlette.requests import Request
from starlette.responses import RedirectResponse, Response

from cortex.base import limits, metrics
from cortex.errors import CortexError, Forbidden, Invalid, NotFound, Unauthenticated, Unavailable
from cortex.ops.permissions import Scope
from cortex.server.authentication import Authenticator
from cortex.server.dashboard import rendering
from cortex.server.dashboard.login import KeyLogin, SignedIn, sanitize_redirect
from cortex.server.dashboard.request import read_form, read_theme
from cortex.server.dashboard.sessions import Sessions
from cortex.server.oauth.authorization import SIGN_IN_SECONDS, ClientRequest, IssuedCode, to_description
from cortex.server.oauth.clients import COMMAND_LINE_ID, is_local_redirect, name_destination
from cortex.server.oauth.granting import CODE_SECONDS, Grantor, ProjectRefused, choose_scope
from cortex.server.oauth.provider import Identity, IdentityProvider
from cortex.server.problems import get_http_status
from cortex.settings.project_detection import USER, check_name
from cortex.trust.access.grants import OAuthGrant, logger
from cortex.trust.ops.people.api_keys import hash_secret

NEXT_PATH_CHARS_MAX = 2_000

_START_AGAIN = "start the sign-in again from your application"

_PUBLIC_PATHS = ("/login", "/logout", "/assets/", "/theme")


class DashboardRequest(Struct, frozen=True, array_like=True, tag=2):
    """A sign-in to the dashboard, and the page to show afterwards."""

    path: str
    scope: Scope


class PendingSignIn(Struct, frozen=True, array_like=True):
    """A sign-in at the provider, sealed in a cookie. A client's request has had consent."""

    target: ClientRequest | DashboardRequest
    state: str
    nonce: str
    verifier: str
    expires_at: float


def record_refusal(request: Request, reason: str, status: int, client_name: str | None = None) -> None:
    """Log and count a failed request. `status` is the HTTP status of its error."""
    step = request.scope["path"].removeprefix("/oauth/")
    metrics.SIGN_IN_FAILURES.labels(step, "unavailable" if status >= 500 else "refused").inc()
    address = request.client.host if request.client else None
    logger.warning("sign-in refused", extra={"reason": reason[:500], "client": client_name, "address": address})


def render_refusal(request: Request, error: CortexError, client_url: str | None = None) -> Response:
    record_refusal(request, error.message, get_http_status(error))
    return rendering.render_page(
        "sign_in_refused.html",
        get_http_status(error),
        error=error,
        client_url=client_url,
        destination=name_destination(client_url or ""),
        theme=read_theme(request),
    )


def append_query(url: str, **parameters: str) -> str:
    """Add parameters to a URL. The SDK's function would drop the empty ones that it already has."""
    return f"{url}{'&' if '?' in url else '?'}{urlencode(parameters)}"


class SignInPages:
    """The handlers of `/oauth/consent`, `/oauth/login` and `/oauth/callback`."""

    def __init__(self, grantor: Grantor, login: PersonLogin, provider_scopes: str | None) -> None:
        self._provider_scopes = provider_scopes
        self._grantor = grantor
        self._login = login
        # The provider is another site, so a strict cookie would not come back.
        self._pending = HostCookie(grantor.url, "cortex-sign-in", SIGN_IN_SECONDS, "lax")

    async def show_consent(self, request: Request) -> Response:
        return self._render_consent(request, self._unseal_request(request.query_params.get("request", "")))

    async def decide_consent(self, request: Request) -> Response:
        """Handle the consent form. It precedes the provider, which would sign a person in to any client unasked."""
        form = await read_form(request)
        asked = self._unseal_request(form.get("request", ""))
        if form.get("decision") != "allow":
            return self._refuse_client(request, asked, Forbidden("the person denied access"))
        try:
            project = form.get("project", asked.consent.project or "").strip()
            if project.lower() == USER:
                raise Invalid("this server does not hold your personal `user` memory", "enter a shared project")
            consent = structs.replace(asked.consent, project=check_name(project) if project else None)
            asked = structs.replace(asked, consent=consent)
            if self._grantor.provider is not None:
                return await self._send_to_provider(asked)
            key = self._login.check_key(request, form.get("key", "").strip()).grant
            if key.key is None or key.sign_in is not None:
                raise Forbidden("this is not an API key", "enter a key from `cortex key create`")
            return self._send_code(asked, await self._grantor.grant_to_key(key, consent))
        except CortexError as error:
            return self._render_consent(request, asked, error)

    async def start_dashboard_sign_in(self, request: Request) -> Response:
        path = sanitize_redirect(request.query_params.get("next", ""))
        scope = choose_scope([request.query_params.get("scope", "admin")])
        return await self._send_to_provider(DashboardRequest(path if len(path) <= NEXT_PATH_CHARS_MAX else "/", scope))

    async def finish_sign_in(self, request: Request) -> Response:
        pending = self._grantor.sealer.unseal(self._pending.read(request), PendingSignIn)
        if pending is None or pending.expires_at < time.time():
            raise Invalid("the sign-in has expired, or began in another browser", _START_AGAIN)
        if not secrets.compare_digest(pending.state.encode(), request.query_params.get("state", "").encode()):
            raise Invalid("the state does not match this browser's latest sign-in", _START_AGAIN)
        target = pending.target
        try:
            person = await self._get_provider().complete_sign_in(request.query_params, pending.nonce, pending.verifier)
            if isinstance(target, DashboardRequest):
                response = await self._login.enter_as_person(person, target.path, target.scope)
            else:
                response = self._send_code(target, await self._grantor.grant_to_person(person, target.consent))
        except CortexError as error:
            response = self._explain_refusal(request, target, error)
        self._pending.delete(response)
        return response

    def _get_provider(self) -> IdentityProvider:
        if self._grantor.provider is None:
            raise NotFound("this server has no identity provider", "sign in with an API key")
        return self._grantor.provider

    def _unseal_request(self, sealed: str) -> ClientRequest:
        asked = self._grantor.sealer.unseal(sealed, ClientRequest)
        if asked is None or asked.expires_at < time.time():
            raise Invalid("the sign-in has expired", _START_AGAIN)
        return asked

    async def _send_to_provider(self, target: ClientRequest | DashboardRequest) -> Response:
        state, nonce, verifier = (secrets.token_urlsafe(32) for _ in range(3))
        response = RedirectResponse(await self._get_provider().build_sign_in_url(state, nonce, verifier), 303)
        pending = PendingSignIn(target, state, nonce, verifier, time.time() + SIGN_IN_SECONDS)
        self._pending.write(response, self._grantor.sealer.seal(pending))
        return response

    def _send_code(self, asked: ClientRequest, grant: OAuthGrant) -> Response:
        code = IssuedCode(grant.id, structs.replace(asked, state=None, expires_at=time.time() + CODE_SECONDS))
        return RedirectResponse(self._build_return_url(asked, code=self._grantor.sealer.seal(code)), 303)

    def _explain_refusal(
        self, request: Request, target: ClientRequest | DashboardRequest, error: CortexError
    ) -> Response:
        """Show the reason on a page, because most clients hide it. Cortex's own command prints it."""
        if isinstance(target, DashboardRequest):
            return render_refusal(request, error)
        if target.consent.client == COMMAND_LINE_ID:
            return self._refuse_client(request, target, error)
        if isinstance(error, ProjectRefused):
            return self._render_consent(request, target, error)
        return render_refusal(request, error, self._build_error_url(target, error))

    def _refuse_client(self, request: Request, asked: ClientRequest, error: CortexError) -> Response:
        record_refusal(request, error.message, get_http_status(error), asked.consent.client_name)
        return RedirectResponse(self._build_error_url(asked, error), 303)

    def _build_error_url(self, asked: ClientRequest, error: CortexError) -> str:
        kind = "temporarily_unavailable" if isinstance(error, Unavailable) else "access_denied"
        return self._build_return_url(asked, error=kind, error_description=to_description(str(error)))

    def _build_return_url(self, asked: ClientRequest, **result: str) -> str:
        if asked.state is not None:
            result["state"] = asked.state
        return append_query(asked.redirect_uri, **result, iss=self._grantor.url)

    def _render_consent(self, request: Request, asked: ClientRequest, fault: CortexError | None = None) -> Response:
        if fault is not None:
            record_refusal(request, fault.message, get_http_status(fault), asked.consent.client_name)
        return rendering.render_page(
            "consent.html",
            200 if fault is None else get_http_status(fault),
            consent=asked.consent,
            sealed=self._grantor.sealer.seal(asked),
            destination=name_destination(asked.redirect_uri),
            redirect_uri=asked.redirect_uri,
            provider_scopes=self._provider_scopes,
            is_local=is_local_redirect(asked.redirect_uri),
            asks_for_project=asked.consent.client != COMMAND_LINE_ID,
            asks_for_key=self._grantor.provider is None,
            fault=fault,
            theme=read_theme(request),
        )


# Sign-in to the dashboard through the identity provider. The cookie holds the access token of a grant.


class HostCookie:
    """A cookie that scripts cannot read. Under HTTPS, its prefix keeps other subdomains from setting it."""

    def __init__(self, public_url: str, name: str, seconds: int, same_site: Literal["lax", "strict"]) -> None:
        self._is_secure = public_url.startswith("https:")
        self._name = f"__Host-{name}" if self._is_secure else name
        self._seconds = seconds
        self._same_site = same_site

    def read(self, request: Request) -> str:
        return request.cookies.get(self._name, "")

    def write(self, response: Response, value: str) -> None:
        response.set_cookie(
            self._name, value, self._seconds, secure=self._is_secure, httponly=True, samesite=self._same_site
        )

    def delete(self, response: Response) -> None:
        response.delete_cookie(self._name, secure=self._is_secure, httponly=True, samesite=self._same_site)


class PersonLogin(KeyLogin):
    """Sign-in through the provider or with an API key. A browser has one of the two at a time."""

    def __init__(self, authenticator: Authenticator, grantor: Grantor) -> None:
        super().__init__(authenticator, Sessions(), f"{grantor.url}/oauth/login" if grantor.provider else None)
        self._grantor = grantor
        self._cookie = HostCookie(grantor.url, "cortex-person", limits.SESSION_SECONDS, "strict")

    async def check(self, request: Request) -> None:
        """Extend an expired session if the provider confirms the person. Raises Unavailable if it is down."""
        token = self._cookie.read(request).strip()
        if not token or request.url.path.startswith(_PUBLIC_PATHS):
            return
        if self._authenticator.recheck({"authorization": f"Bearer {token}"}) is None:
            try:
                await self._grantor.extend_session(token)
            except Forbidden:  # `admit` then finds no session
                metrics.SIGN_IN_FAILURES.labels("dashboard", "refused").inc()
            except Unavailable:
                metrics.SIGN_IN_FAILURES.labels("dashboard", "unavailable").inc()
                raise

    def admit(self, request: Request) -> SignedIn | None:
        token = self._cookie.read(request)
        if not token:
            return super().admit(request)
        try:
            admitted = self._authenticator.readmit(hash_secret(token))
        except Unauthenticated:
            return None
        return SignedIn(admitted.name, self._authenticator.build_context(admitted, {}, "dashboard"))

    async def enter_as_person(self, person: Identity, path: str, scope: Scope) -> Response:
        # A redirect would continue the provider's navigation, for which the browser withholds a strict cookie.
        response = rendering.render_page("signed_in.html", next=path, theme="")
        self._cookie.write(response, await self._grantor.start_session(person, scope))
        return response

    async def enter(self, request: Request) -> Response:
        return await self._sign_out_person(request, await super().enter(request))

    async def leave(self, request: Request) -> Response:
        return await self._sign_out_person(request, await super().leave(request))

    async def _sign_out_person(self, request: Request, response: Response) -> Response:
        if grant := await self._grantor.find("token", self._cookie.read(request)):
            await self._grantor.end(grant.id, "the person signed out")
        self._cookie.delete(response)
        return response
