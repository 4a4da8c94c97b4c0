"""The dashboard's routes, sign-in checks and common response headers."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any

from starlette.datastructures import MutableHeaders
from starlette.exceptions import HTTPException
from starlette.requests import Request as HttpRequest
from starlette.responses import RedirectResponse, Response
from starlette.routing import Route, Router
from starlette.types import Message, Receive, Scope, Send

from cortex.app import App
from cortex.base.system import server_state
from cortex.dispatch.catalog import load_operations
from cortex.errors import CortexError, Internal, Invalid, NotFound, TooLarge
from cortex.parts import PartSlot
from cortex.server.dashboard import (
    activity_page,
    agent_pages,
    cluster_pages,
    connected,
    fact_list_page,
    fact_page,
    graph_page,
    key_page,
    ledger_page,
    menu,
    overview_page,
    people_page,
    rendering,
    review_page,
    search_page,
    server_page,
)
from cortex.server.dashboard.load_samples import LoadSampler
from cortex.server.dashboard.login import Login
from cortex.server.dashboard.notices import NoticeStore
from cortex.server.dashboard.request import (
    FACT_FORM_BYTES_MAX,
    FORM_BYTES_MAX,
    PageRequest,
    TeamSharer,
    check_origin,
    read_form,
    read_theme,
)
from cortex.server.dashboard.slow_query_cache import SlowQueryCache
from cortex.server.problems import get_http_status
from cortex.server.request_info import request_info

logger = logging.getLogger("cortex.dashboard.site_map")

PageHandler = Callable[[PageRequest], Awaitable[Response]]
CODE_PAGES = PartSlot[Callable[[str, PageRequest], Awaitable[Response]]]("pages")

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

_TAKES_FACT_TEXT = (fact_list_page.act, fact_page.act, review_page.act)

ASSETS = ("actions.css", "actions.js", "dashboard.css", "dashboard.js", "graph.js", "mark.svg", "review.js")


class DashboardRoutes:
    """The pages as an ASGI application."""

    def __init__(self, app: App, login: Login, load: LoadSampler, share_with_team: TeamSharer | None = None) -> None:
        self._share_with_team = share_with_team
        self._app = app
        self._slow_queries = SlowQueryCache()
        self._changes = server_state.current.open_table("changes", int)
        self._forms_seen = 0
        self._notices = NoticeStore()
        self._login = login
        ledger = ledger_page.LedgerPage()
        shown: tuple[tuple[str, str, PageHandler], ...] = (
            ("GET", "/", overview_page.show),
            ("GET", "/server", partial(server_page.show, load)),
            ("GET", "/search", search_page.show),
            ("GET", "/review", review_page.show),
            ("POST", "/review", review_page.act),
            ("GET", "/facts", fact_list_page.show),
            ("GET", "/facts.{format}", fact_list_page.download),
            ("POST", "/facts", fact_list_page.act),
            ("GET", "/facts/{id}", fact_page.show),
            ("POST", "/facts/{id}", fact_page.act),
            ("GET", "/facts/{id}/proof.json", fact_page.download_proof),
            ("GET", "/votes/{id}/proof.json", fact_page.download_vote_proof),
            ("GET", "/activity", activity_page.show_all),
            ("GET", "/activity/{id}", activity_page.show),
            ("GET", "/agents", agent_pages.show_all),
            ("GET", "/agents/{name}", agent_pages.show),
            ("GET", "/ledger", ledger.show),
            ("POST", "/ledger/verify", ledger.verify),
            ("GET", "/graph", graph_page.show),
            ("GET", "/code", partial(_serve_code_page, "GET")),
            ("GET", "/code/{workspace}", partial(_serve_code_page, "GET")),
            ("GET", "/code/{workspace}/{page}", partial(_serve_code_page, "GET")),
            ("POST", "/code/{workspace}/{page}", partial(_serve_code_page, "POST")),
            ("GET", "/cluster", cluster_pages.show_cluster),
            ("GET", "/conflicts", cluster_pages.show_conflicts),
            ("POST", "/conflicts", cluster_pages.settle_conflict),
            ("GET", "/keys", key_page.show),
            ("POST", "/keys", key_page.create),
            ("POST", "/keys/revoke", key_page.revoke),
            ("GET", "/people", people_page.show),
            ("POST", "/people/remove", people_page.remove),
            ("POST", "/people/allow", people_page.allow),
            ("POST", "/people/end-grant", people_page.end_grant),
        )
        self._router = Router(
            [
                Route("/assets/{name}", _serve_asset),
                Route("/login", self._login.show, methods=["GET"]),
                Route("/login", self._login.enter, methods=["POST"]),
                Route("/logout", self._login.leave, methods=["POST"]),
                Route("/theme", _set_theme, methods=["POST"]),
                *(Route(path, self._require_sign_in(page), methods=[method]) for method, path, page in shown),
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

    def _require_sign_in(self, page: PageHandler) -> Callable[[HttpRequest], Awaitable[Response]]:
        """Wrap a page so that callers without a session are sent to the login page and then back."""

        async def answer(request: HttpRequest) -> Response:
            if request.method == "POST":
                check_origin(request)
            admitted = self._login.admit(request)
            if admitted is None:
                return await _ask_to_sign_in(request, takes_text=page in _TAKES_FACT_TEXT)
            request_info(request.scope).key = admitted.context.caller.grant.key
            bytes_max = FACT_FORM_BYTES_MAX if page in _TAKES_FACT_TEXT else FORM_BYTES_MAX
            form = await read_form(request, bytes_max) if request.method == "POST" else {}
            page_request = PageRequest(
                app=self._app,
                context=admitted.context,
                key_name=admitted.name,
                theme=read_theme(request),
                path=request.path_params,
                query=request.query_params,
                form=form,
                kept=self._get_slow_queries(),
                notices=self._notices,
                share_with_team=self._share_with_team,
            )
            page_request = connected.follow_connections(page_request)
            page_request = replace(page_request, menu=await menu.build_menu(page_request, request.url.path))
            request.state.page_request = page_request
            answer = await page(page_request)
            if request.method == "POST":
                with self._changes.edit() as changes:
                    changes["forms"] = changes.get("forms", 0) + 1
            return answer

        return answer

    def _get_slow_queries(self) -> SlowQueryCache:
        """Start a new cache if any worker has handled a form, because the next page must show the change."""
        with self._changes.edit() as changes:
            forms = changes.get("forms", 0)
        if forms != self._forms_seen:
            self._forms_seen = forms
            self._slow_queries = SlowQueryCache()
        return self._slow_queries


async def _ask_to_sign_in(request: HttpRequest, *, takes_text: bool) -> Response:
    """Redirect to the login page. If the form contained typed text, show that text instead so it is not lost."""
    here = request.url.path + (f"?{request.url.query}" if request.url.query else "")
    form: dict[str, str] = {}
    if takes_text:
        with suppress(TooLarge, Invalid):  # uses the smaller size limit, as the caller is unauthenticated
            form = await read_form(request)
    if (form.get("content") or form.get("reason")) and form.get("reply") != "json":
        return rendering.render_page("session_ended.html", 401, form=form, next=here, theme=read_theme(request))
    return RedirectResponse(rendering.build_link("login", next=here if request.method == "GET" else ""), 303)


async def _serve_code_page(method: str, request: PageRequest) -> Response:
    await asyncio.to_thread(load_operations)  # does most of the importing, off the event loop
    return await CODE_PAGES.require("show this page")(method, request)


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
