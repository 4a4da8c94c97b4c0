"""The sign-in interface, and its implementation with API keys."""

from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple, Protocol

from starlette.requests import Request as HttpRequest
from starlette.responses import RedirectResponse, Response

from cortex.base import limits
from cortex.errors import RateLimited, Unauthenticated
from cortex.ops.context import Context
from cortex.server.authentication import Authenticator
from cortex.server.dashboard import rendering
from cortex.server.dashboard.request import read_form, read_theme
from cortex.server.dashboard.sessions import LoginAttempts, Sessions, SessionStore
from cortex.trust.ops.people import api_keys
from cortex.trust.ops.people.api_key_cache import ApiKeyAccess


class SignedIn(NamedTuple):
    """The name shown in the menu, and the context in which the pages call operations."""

    name: str
    context: Context


class LoginPages(Protocol):
    """The requests that start and end a session."""

    async def check(self, request: HttpRequest) -> None:
        """Raise a CortexError if the request must be rejected regardless of its path."""

    async def show(self, request: HttpRequest) -> Response:
        """Handle `GET /login`."""

    async def enter(self, request: HttpRequest) -> Response:
        """Handle `POST /login`."""

    async def leave(self, request: HttpRequest) -> Response:
        """Handle `POST /logout`."""


class Login(LoginPages, Protocol):
    """A sign-in method: an API key for `cortex serve`, or the link for `cortex ui`."""

    def admit(self, request: HttpRequest) -> SignedIn | None:
        """Return the request's session, or None if it has none."""


def is_user_initiated(request: HttpRequest) -> bool:
    """Check whether a person triggered the request. Automatic page refreshes set a header."""
    return "cortex-refresh" not in request.headers


class KeyForm(ABC):
    """The form that exchanges an API key for a session."""

    def __init__(self, sessions: SessionStore, provider_url: str | None = None) -> None:
        self._provider_url = provider_url
        self._sessions = sessions
        self._attempts = LoginAttempts()

    async def check(self, request: HttpRequest) -> None:  # noqa: B027
        """Accept every request, since the server has already checked the host and origin."""

    async def show(self, request: HttpRequest) -> Response:
        return self._render_login(request, request.query_params.get("next", ""))

    async def enter(self, request: HttpRequest) -> Response:
        """Start a session if the API key is valid, and redirect to the page that was originally requested."""
        form = await read_form(request)
        secret = form.get("key", "").strip()
        wanted = form.get("next", "")
        try:
            await self._check_secret(request, secret)
        except Unauthenticated:
            return self._render_login(
                request, wanted, "This key is not valid. It may have been revoked or have expired.", 401
            )
        except RateLimited as error:
            return self._render_login(request, wanted, str(error), 429)
        self._sessions.end(read_cookie(request))
        answer = RedirectResponse(sanitize_redirect(wanted), 303)
        answer.set_cookie(
            _get_cookie_name(request),
            self._sessions.begin(api_keys.hash_secret(secret)),
            max_age=limits.SESSION_SECONDS,
            secure=_is_https(request),
            httponly=True,
            samesite="strict",
        )
        return answer

    async def leave(self, request: HttpRequest) -> Response:
        await read_form(request)
        self._sessions.end(read_cookie(request))
        answer = RedirectResponse("/login", 303)
        answer.delete_cookie(_get_cookie_name(request), secure=_is_https(request), httponly=True, samesite="strict")
        return answer

    @abstractmethod
    async def _check_secret(self, request: HttpRequest, secret: str) -> None:
        """Raise Unauthenticated or RateLimited unless an API key may sign in."""

    @contextmanager
    def _count_attempt(self, request: HttpRequest) -> Iterator[None]:
        address = request.client.host if request.client else ""
        self._attempts.check(address)
        try:
            yield
        except Unauthenticated:
            self._attempts.record_failure(address)
            raise

    def _render_login(self, request: HttpRequest, wanted: str, fault: str = "", status: int = 200) -> Response:
        return rendering.render_page(
            "login.html",
            status,
            fault=fault,
            provider_url=self._provider_url,
            next=sanitize_redirect(wanted),
            theme=read_theme(request),
        )


class KeyLogin(KeyForm):
    """Sign-in with an API key. The key is checked on every request, so revoking it ends the session."""

    def __init__(self, authenticator: Authenticator, sessions: Sessions, provider_url: str | None = None) -> None:
        super().__init__(sessions, provider_url)
        self._authenticator = authenticator

    def admit(self, request: HttpRequest) -> SignedIn | None:
        """Return the request's session, or None if it has none or its API key is invalid. Raises RateLimited."""
        cookie = read_cookie(request)
        key = self._sessions.get_key_digest(cookie, present=is_user_initiated(request))
        if key is None:
            return None
        try:
            admitted = self._authenticator.readmit(key)
        except Unauthenticated:
            self._sessions.end(cookie)
            return None
        return SignedIn(admitted.name, self._authenticator.build_context(admitted, {}, "dashboard"))

    def check_key(self, request: HttpRequest, secret: str) -> ApiKeyAccess:
        """Check an API key that was typed into a form. Raises Unauthenticated or RateLimited."""
        with self._count_attempt(request):
            return self._authenticator.admit({"authorization": f"Bearer {secret}"})

    async def _check_secret(self, request: HttpRequest, secret: str) -> None:
        self.check_key(request, secret)


def read_cookie(request: HttpRequest) -> str:
    return request.cookies.get(_get_cookie_name(request), "")


def _is_https(request: HttpRequest) -> bool:
    return request.url.scheme == "https"


def _get_cookie_name(request: HttpRequest) -> str:
    """Return the cookie name. Over TLS, the `__Host-` prefix makes browsers bind the cookie to this exact host."""
    return "__Host-cortex" if _is_https(request) else "cortex"


def sanitize_redirect(wanted: str) -> str:
    if not wanted.startswith("/") or wanted[1:2] in {"/", "\\"} or not wanted.isprintable() or not wanted.isascii():
        return "/"
    return wanted
