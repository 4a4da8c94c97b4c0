"""The interface for signing in, and signing in to a node with an API key."""

from typing import NamedTuple, Protocol

from starlette.requests import Request as HttpRequest
from starlette.responses import RedirectResponse, Response

from cortex.base import limits
from cortex.errors import RateLimited, Unauthenticated
from cortex.ops.context import Context
from cortex.ops.node import api_keys
from cortex.server.authentication import Authenticator
from cortex.server.dashboard import rendering
from cortex.server.dashboard.request import form_of, theme_of
from cortex.server.dashboard.sessions import LoginAttempts, Sessions


class SignedIn(NamedTuple):
    """The name shown in the menu, and the context in which the pages call operations."""

    name: str
    context: Context


class Login(Protocol):
    """A way to sign in: with an API key on a node, or by the link of `cortex ui`."""

    async def check(self, request: HttpRequest) -> None:
        """Raise a CortexError for a request that must not reach any path."""

    def admit(self, request: HttpRequest) -> SignedIn | None:
        """The request's session; None if it has none."""

    async def show(self, request: HttpRequest) -> Response:
        """Answer `GET /login`."""

    async def enter(self, request: HttpRequest) -> Response:
        """Answer `POST /login`."""

    async def leave(self, request: HttpRequest) -> Response:
        """Answer `POST /logout`."""


def is_present(request: HttpRequest) -> bool:
    """Whether a person caused the request. Pages that refresh themselves say so in a header."""
    return "cortex-refresh" not in request.headers


class KeyLogin:
    """Sessions that start with an API key. The key is checked at each request, so a session ends with it."""

    def __init__(self, authenticator: Authenticator, sessions: Sessions) -> None:
        self._authenticator = authenticator
        self._sessions = sessions
        self._attempts = LoginAttempts()

    async def check(self, request: HttpRequest) -> None:
        """Refuse nothing: the node has checked the host and the origin."""

    def admit(self, request: HttpRequest) -> SignedIn | None:
        """The request's session; None if it has none, or its API key is no longer valid. Raises RateLimited."""
        cookie = request.cookies.get(_name(request), "")
        key = self._sessions.key(cookie, present=is_present(request))
        if key is None:
            return None
        try:
            admitted = self._authenticator.readmit(key)
        except Unauthenticated:
            self._sessions.end(cookie)
            return None
        return SignedIn(admitted.name, self._authenticator.context(admitted, {}, "dashboard"))

    async def show(self, request: HttpRequest) -> Response:
        """The page that asks for a key."""
        return self._page(request, request.query_params.get("next", ""))

    async def enter(self, request: HttpRequest) -> Response:
        """Begin a session where the key is valid, and go where the reader wanted to."""
        form = await form_of(request)
        secret, wanted = form.get("key", "").strip(), form.get("next", "")
        address = request.client.host if request.client else ""
        try:
            self._attempts.check(address)
            self._authenticator.admit({"authorization": f"Bearer {secret}"})
        except Unauthenticated:
            self._attempts.failed(address)
            return self._page(request, wanted, "This key is not valid. It may have been revoked or have expired.", 401)
        except RateLimited as error:
            return self._page(request, wanted, str(error), 429)
        self._sessions.end(request.cookies.get(_name(request), ""))
        answer = RedirectResponse(_local(wanted), 303)
        answer.set_cookie(
            _name(request),
            self._sessions.begin(api_keys.digest(secret)),
            max_age=limits.SESSION_SECONDS,
            secure=_safe(request),
            httponly=True,
            samesite="strict",
        )
        return answer

    async def leave(self, request: HttpRequest) -> Response:
        """End the session."""
        await form_of(request)
        self._sessions.end(request.cookies.get(_name(request), ""))
        answer = RedirectResponse("/login", 303)
        answer.delete_cookie(_name(request), secure=_safe(request), httponly=True, samesite="strict")
        return answer

    def _page(self, request: HttpRequest, wanted: str, fault: str = "", status: int = 200) -> Response:
        return rendering.page("login.html", status, fault=fault, next=_local(wanted), theme=theme_of(request))


def _safe(request: HttpRequest) -> bool:
    return request.url.scheme == "https"


def _name(request: HttpRequest) -> str:
    """Over TLS browsers hold a cookie of this name to this very host."""
    return "__Host-cortex" if _safe(request) else "cortex"


def _local(wanted: str) -> str:
    """A path of this node, whatever was given."""
    if not wanted.startswith("/") or wanted[1:2] in {"/", "\\"} or not wanted.isprintable() or not wanted.isascii():
        return "/"
    return wanted
