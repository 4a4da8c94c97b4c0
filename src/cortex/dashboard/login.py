"""Signing in with an API key, and out."""

from starlette.requests import Request as HttpRequest
from starlette.responses import RedirectResponse, Response

from cortex import limits
from cortex.dashboard import rendering
from cortex.dashboard.request import form_of, theme_of
from cortex.dashboard.sessions import LoginAttempts, Sessions
from cortex.errors import RateLimited, Unauthenticated
from cortex.ops.node import api_keys
from cortex.ops.node.api_key_cache import ApiKeyAccess
from cortex.serving.authentication import Authenticator


class Login:
    """Keeps who is signed in. A session holds no more than its key allows at each request, and ends with the key."""

    def __init__(self, authenticator: Authenticator, sessions: Sessions) -> None:
        self._authenticator = authenticator
        self._sessions = sessions
        self._attempts = LoginAttempts()

    def admit(self, request: HttpRequest) -> ApiKeyAccess | None:
        """Whom a request comes from; None where nobody is signed in, or the key has ended. Raises RateLimited."""
        cookie = request.cookies.get(_name(request), "")
        # Pages that refresh themselves say so.
        key = self._sessions.key(cookie, present="cortex-refresh" not in request.headers)
        if key is None:
            return None
        try:
            return self._authenticator.readmit(key)
        except Unauthenticated:
            self._sessions.end(cookie)
            return None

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
