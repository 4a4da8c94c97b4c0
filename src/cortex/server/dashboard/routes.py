"""The dashboard's routes, and the request that each page receives."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial

from starlette.requests import Request as HttpRequest
from starlette.responses import RedirectResponse, Response
from starlette.routing import Route

from cortex.app import App
from cortex.base.system import server_state
from cortex.dispatch.catalog import load_operations
from cortex.errors import Invalid, TooLarge
from cortex.parts import PartSlot
from cortex.server.dashboard import (
    activity_page,
    agent_pages,
    fact_list_page,
    fact_page,
    graph_page,
    ledger_page,
    menu,
    overview_page,
    people_page,
    rendering,
    review_page,
    search_page,
    server_page,
    user_page,
)
from cortex.server.dashboard.load_samples import LoadSampler
from cortex.server.dashboard.login import Login
from cortex.server.dashboard.notices import NoticeStore
from cortex.server.dashboard.request import (
    FACT_FORM_BYTES_MAX,
    FORM_BYTES_MAX,
    PageRequest,
    SlowQueryCache,
    TeamSharer,
    check_origin,
    read_form,
    read_theme,
    separate_app_users,
)
from cortex.server.dashboard.site import Site
from cortex.server.request_info import request_info

PageHandler = Callable[[PageRequest], Awaitable[Response]]
CODE_PAGES = PartSlot[Callable[[str, PageRequest], Awaitable[Response]]]("pages")

_TAKES_FACT_TEXT = (fact_list_page.act, fact_page.act, review_page.act)


class DashboardRoutes(Site):
    """The pages as an ASGI application."""

    def __init__(self, app: App, login: Login, load: LoadSampler, share_with_team: TeamSharer | None = None) -> None:
        self._share_with_team = share_with_team
        self._app = app
        self._slow_queries = SlowQueryCache()
        self._changes = server_state.current.open_table("changes", int)
        self._forms_seen = 0
        self._notices = NoticeStore()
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
            ("GET", "/facts/{id}/proof.json", ledger_page.download_proof),
            ("GET", "/votes/{id}/proof.json", ledger_page.download_vote_proof),
            ("GET", "/activity", activity_page.show_all),
            ("GET", "/activity/{id}", activity_page.show),
            ("GET", "/agents", agent_pages.show_all),
            ("GET", "/agents/{name}", agent_pages.show),
            ("GET", "/ledger", ledger.show),
            ("GET", "/ledger/votes", ledger_page.show_votes),
            ("GET", "/ledger/checkpoints", ledger_page.show_checkpoints),
            ("GET", "/ledger/trust.txt", ledger_page.download_trust),
            ("GET", "/ledger/verify.py", ledger_page.download_verifier),
            ("POST", "/ledger/verify", ledger.verify),
            ("GET", "/graph", graph_page.show),
            ("GET", "/code", partial(_serve_code_page, "GET")),
            ("GET", "/code/{workspace}", partial(_serve_code_page, "GET")),
            ("GET", "/code/{workspace}/{page}", partial(_serve_code_page, "GET")),
            ("POST", "/code/{workspace}/{page}", partial(_serve_code_page, "POST")),
            ("GET", "/cluster", server_page.show_cluster),
            ("GET", "/conflicts", server_page.show_conflicts),
            ("POST", "/conflicts", server_page.settle_conflict),
            ("GET", "/keys", people_page.show_keys),
            ("POST", "/keys", people_page.create),
            ("POST", "/keys/revoke", people_page.revoke),
            ("GET", "/users", user_page.show),
            ("POST", "/users", user_page.act),
            ("GET", "/people", people_page.show),
            ("POST", "/people/remove", people_page.remove),
            ("POST", "/people/allow", people_page.allow),
            ("POST", "/people/end-grant", people_page.end_grant),
        )
        super().__init__(
            login, [Route(path, self._require_sign_in(page), methods=[method]) for method, path, page in shown]
        )
        self._admit = login.admit

    def _require_sign_in(self, page: PageHandler) -> Callable[[HttpRequest], Awaitable[Response]]:
        """Wrap a page so that callers without a session are sent to the login page and then back."""

        async def answer(request: HttpRequest) -> Response:
            if request.method == "POST":
                check_origin(request)
            admitted = self._admit(request)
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
            page_request = await separate_app_users(menu.follow_connections(page_request))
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
