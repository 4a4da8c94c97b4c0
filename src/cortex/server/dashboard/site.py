"""The parts that every dashboard has: response headers, error pages, assets, the theme and the sign-in routes."""

import logging
from collections.abc import Sequence
from typing import Any

from starlette.datastructures import MutableHeaders
from starlette.exceptions import HTTPException
from starlette.requests import Request as HttpRequest
from starlette.responses import RedirectResponse, Response
from starlette.routing import Route, Router
from starlette.types import Message, Receive, Scope, Send

from cortex.errors import CortexError, Internal, NotFound
from cortex.server.dashboard import rendering
from cortex.server.dashboard.login import LoginPages
from cortex.server.dashboard.request import read_form, read_theme
from cortex.server.problems import get_http_status
from cortex.server.request_info import request_info

logger = logging.getLogger("cortex.dashboard.site_map")

_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self';"
    " base-uri 'none'; frame-ancestors 'none'"
)
_HEADERS = {
    "content-security-policy": _POLICY,
    "x-content-type-options": "nosniff",
    "x-frame-options": "DENY",
    # With a stricter policy, browsers would not send the origin of our own forms.
    "referrer-policy": "same-origin",
    "cross-origin-opener-policy": "same-origin",
    "cross-origin-resource-policy": "same-origin",
}

ASSETS = (
    "actions.css",
    "actions.js",
    "dashboard.css",
    "dashboard.js",
    "graph.js",
    "mark.svg",
    "pages.css",
    "review.js",
)


class Site:
    """An ASGI application. Each of the `pages` must check the caller's session itself."""

    def __init__(self, login: LoginPages, pages: Sequence[Route]) -> None:
        self._login = login
        self._router = Router(
            [
                Route("/assets/{name}", _serve_asset),
                Route("/login", self._login.show, methods=["GET"]),
                Route("/login", self._login.enter, methods=["POST"]),
                Route("/logout", self._login.leave, methods=["POST"]),
                Route("/theme", _set_theme, methods=["POST"]),
                *pages,
            ],
            default=_raise_not_found,
            redirect_slashes=False,
        )

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                headers = MutableHeaders(scope=message)
                for name, value in _HEADERS.items():
                    headers.setdefault(name, value)
                headers.setdefault("cache-control", "no-store")
            await send(message)

        request_info(scope).route = "dashboard"
        try:
            await self._login.check(HttpRequest(scope))
            await self._router(scope, receive, send_with_headers)
        except HTTPException as error:
            fault = CortexError(error.detail, "use the dashboard's links and buttons")
            await _render_error(scope, fault, error.status_code)(scope, receive, send_with_headers)
        except CortexError as error:
            await _render_error(scope, error, get_http_status(error))(scope, receive, send_with_headers)
        except Exception:  # log any page error and show a generic error page
            logger.exception("a page failed")
            fault = Internal("this page failed to load", "the server's log has the details")
            await _render_error(scope, fault, 500)(scope, receive, send_with_headers)


async def _serve_asset(request: HttpRequest) -> Response:
    name = request.path_params["name"]
    if name not in ASSETS:
        raise NotFound("file not found", "")
    kind = rendering.KINDS[name[name.rindex(".") :]]
    # A versioned URL changes with the file's content, so it can be cached indefinitely.
    lasting = {"cache-control": "public, max-age=31536000, immutable"} if request.query_params.get("v") else {}
    return Response(rendering.read_asset(name), media_type=kind, headers=lasting)


async def _set_theme(request: HttpRequest) -> Response:
    chosen = (await read_form(request)).get("theme")
    back = request.headers.get("referer", "")
    where = back.partition("://")[2].partition("/")
    answer = RedirectResponse(f"/{where[2].lstrip('/')}" if where[0] == request.headers.get("host") else "/", 303)
    answer.set_cookie(
        "theme", chosen if chosen in {"light", "dark"} else "", max_age=31_536_000, httponly=True, samesite="strict"
    )
    return answer


async def _raise_not_found(scope: Scope, receive: Receive, send: Send) -> None:
    raise NotFound("page not found", "go back to the overview")


def _render_error(scope: Scope, error: CortexError, status: int) -> Response:
    request_info(scope).error = error.kind
    page_request: Any = scope.get("state", {}).get("page_request")
    return rendering.render_page(
        "error.html", status, error=error, request=page_request, theme=read_theme(HttpRequest(scope))
    )
