"""Sign-in for `cortex ui`. A single-use link starts the only session, which has the rights of the database's owner."""

import asyncio
import secrets
import time
from collections import OrderedDict
from collections.abc import Callable
from typing import Literal

from starlette.requests import Request as HttpRequest
from starlette.responses import RedirectResponse, Response

from cortex.app import App
from cortex.base.system import socket_owner
from cortex.errors import Forbidden
from cortex.server.dashboard import rendering
from cortex.server.dashboard.login import SignedIn, is_user_initiated
from cortex.server.dashboard.request import read_form, read_theme
from cortex.server.problems import HttpError

LINK_MINUTES = 5
IDLE_MINUTES = 60
CONNECTIONS_REMEMBERED_MAX = 64

Ending = Literal["unused", "idle", "signed out"]


class LinkLogin:
    """The sign-in link, session and request checks of one `cortex ui` process.

    Browsers send a cookie to every port of a host, so another user's server on 127.0.0.1 could receive this one. With
    `checks_user`, a stolen cookie is useless because other users' connections are refused. Without it, the host is a
    secret random name under `localhost`.
    """

    def __init__(
        self,
        app: App,
        port: int,
        *,
        checks_user: bool,
        project: str | None = None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._app = app
        self._checks_user = checks_user
        self._clock = clock
        self._start = rendering.build_link(project=project)
        self._hostname = "127.0.0.1" if checks_user else f"cortex-{secrets.token_hex(16)}.localhost"
        # The name includes the port, so that two dashboards do not overwrite each other's cookie.
        self._cookie_name = f"cortex-ui-{port}"
        self._token = secrets.token_urlsafe(32)
        self._cookie: str | None = None
        self._deadline = clock() + 60 * LINK_MINUTES
        self._is_signed_out = False
        self._own_clients: OrderedDict[int, object] = OrderedDict()
        self.link = f"http://{self._hostname}:{port}/login?token={self._token}"

    @property
    def ending(self) -> Ending | None:
        """The reason why the dashboard has ended, or None while the link or the session is valid."""
        if self._is_signed_out:
            return "signed out"
        if self._clock() < self._deadline:
            return None
        return "unused" if self._cookie is None else "idle"

    async def check(self, request: HttpRequest) -> None:
        """Refuse other host names, other users, and requests triggered by other web pages."""
        # Accept any port, since a tunnel may use a different one. The error must not reveal the random name.
        if not _matches(request.headers.get("host", "").partition(":")[0], self._hostname):
            raise HttpError("unknown Host", "open the link exactly as `cortex ui` printed it", status=421)
        if self._checks_user and not await self._is_own_user(request):
            raise Forbidden(
                "this dashboard belongs to another user", "run `cortex ui` as the user who runs the browser"
            )
        # SameSite treats the other ports of this host as the same site.
        if _is_from_other_page(request) and request.scope["path"] != "/login":
            raise Forbidden("the request comes from another web page", "use the dashboard's own links")

    def admit(self, request: HttpRequest) -> SignedIn | None:
        if not self._has_session(request):
            return None
        if is_user_initiated(request):
            self._deadline = self._clock() + 60 * IDLE_MINUTES
        context = self._app.current_context()
        return SignedIn(context.caller.actor, context)

    async def show(self, request: HttpRequest) -> Response:
        """Start the session if the request has the link's token. Otherwise say how to get a new link."""
        if self._has_session(request):
            return _go_to_overview(request, self._start)
        token = request.query_params.get("token")
        if token is None:
            return _render(request, "no session", 401)
        if self._cookie is not None or self.ending is not None or not _matches(token, self._token):
            return _render(request, "invalid link", 401)
        if request.method != "GET" or _is_prefetch(request):
            # browsers discard a failed prefetch and request the link again when it is opened
            return Response(status_code=503)
        self._cookie = secrets.token_urlsafe(32)
        self._deadline = self._clock() + 60 * IDLE_MINUTES
        answer = _go_to_overview(request, self._start)
        answer.set_cookie(self._cookie_name, self._cookie, httponly=True, samesite="strict")
        return answer

    async def enter(self, request: HttpRequest) -> Response:
        raise Forbidden("this dashboard does not accept API keys", "run `cortex ui` for a new link")

    async def leave(self, request: HttpRequest) -> Response:
        await read_form(request)
        if not self._has_session(request):
            return _render(request, "no session", 401)
        self._is_signed_out = True
        answer = _render(request, "signed out", 200)
        answer.delete_cookie(self._cookie_name, httponly=True, samesite="strict")
        return answer

    def _has_session(self, request: HttpRequest) -> bool:
        cookie = request.cookies.get(self._cookie_name, "")
        return self._cookie is not None and self.ending is None and _matches(cookie, self._cookie)

    async def _is_own_user(self, request: HttpRequest) -> bool:
        """Check whether the connection comes from this OS user. Cached per connection, since lsof is slow."""
        # The cache is keyed by the identity of the address object, which the server creates once per connection. An
        # equal address could belong to a later connection from another user.
        client = request.scope["client"]
        if id(client) in self._own_clients:
            return True
        if client is None or not await asyncio.to_thread(
            socket_owner.is_own_connection, client, request.scope["server"]
        ):
            return False
        self._own_clients[id(client)] = client
        while len(self._own_clients) > CONNECTIONS_REMEMBERED_MAX:
            self._own_clients.popitem(last=False)
        return True


def _matches(text: str, secret: str) -> bool:
    return secrets.compare_digest(text.encode("utf-8", "surrogatepass"), secret.encode())


def _is_from_other_page(request: HttpRequest) -> bool:
    return request.headers.get("sec-fetch-site", "none") not in {"none", "same-origin"}


def _is_prefetch(request: HttpRequest) -> bool:
    is_announced = any(name in request.headers for name in ("sec-purpose", "purpose", "x-purpose", "x-moz"))
    return is_announced or request.headers.get("sec-fetch-dest", "document") != "document"


def _go_to_overview(request: HttpRequest, start: str) -> Response:
    # If the link was clicked on another page, such as a web terminal, a redirect would count as cross-site and omit the
    # SameSite cookie. Navigating from our own intermediate page avoids that.
    answer = _render(request, "entering", 200, start) if _is_from_other_page(request) else RedirectResponse(start, 303)
    answer.headers["referrer-policy"] = "no-referrer"
    return answer


def _render(request: HttpRequest, state: str, status: int, start: str = "/") -> Response:
    answer = rendering.render_page(
        "link.html", status, state=state, start=start, link_minutes=LINK_MINUTES, theme=read_theme(request)
    )
    answer.headers["referrer-policy"] = "no-referrer"  # the URL may contain the token
    return answer
