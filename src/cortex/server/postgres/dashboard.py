"""The dashboard on PostgreSQL, whose only page looks up a user."""

import hmac
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any, ClassVar

from starlette.requests import Request as HttpRequest
from starlette.responses import RedirectResponse, Response
from starlette.routing import Route

from cortex.errors import Unauthenticated, Unavailable
from cortex.memory.ops.users.requests import UserRequest
from cortex.ops.context import Caller
from cortex.ops.permissions import Permissions
from cortex.postgres.store import PostgresStore
from cortex.server.authentication import create_caller
from cortex.server.dashboard import user_page
from cortex.server.dashboard.login import KeyForm, read_cookie
from cortex.server.dashboard.request import Menu, check_origin, read_form, read_theme
from cortex.server.dashboard.site import Site
from cortex.server.postgres.admission import Lookups, OverloadError, RequestQueue
from cortex.server.request_info import request_info
from cortex.trust.ops.people.api_key_cache import ApiKeyAccess
from cortex.trust.ops.people.api_keys import hash_secret

SIGNED_SESSION_SECONDS = 3_600


class SignedSessions:
    """Sessions that are only a signed cookie, because a load balancer may send each request to another server."""

    def __init__(self, seed: bytes, clock: Callable[[], float] = time.time) -> None:
        self._secret = hmac.digest(seed, b"cortex-dashboard-session/v1", "sha256")
        self._clock = clock

    def begin(self, key: bytes) -> str:
        return self._sign(f"{int(self._clock()) + SIGNED_SESSION_SECONDS}.{key.hex()}")

    def get_key_digest(self, cookie: str, *, present: bool) -> bytes | None:
        claim = cookie.rpartition(".")[0]
        if not (cookie.isascii() and hmac.compare_digest(cookie, self._sign(claim))):
            return None
        expiry, key = claim.split(".")
        return bytes.fromhex(key) if self._clock() < int(expiry) else None

    def end(self, cookie: str) -> None:
        """Do nothing. Signing out deletes the browser's cookie, and no server has a record of it."""

    def _sign(self, claim: str) -> str:
        return f"{claim}.{hmac.digest(self._secret, claim.encode(), 'sha256').hex()}"


class PostgresLogin(KeyForm):
    """Sign-in with an API key. The key is looked up on every request, so revoking it ends the session."""

    def __init__(self, lookups: Lookups, sessions: SignedSessions) -> None:
        super().__init__(sessions)
        self._lookups = lookups

    async def admit(self, request: HttpRequest) -> ApiKeyAccess | None:
        key = self._sessions.get_key_digest(read_cookie(request), present=True)
        try:
            with _report_overload():
                return None if key is None else await self._lookups.readmit(key)
        except Unauthenticated:
            return None

    async def _check_secret(self, request: HttpRequest, secret: str) -> None:
        with self._count_attempt(request), _report_overload():
            await self._lookups.readmit(hash_secret(secret))


@dataclass(frozen=True)
class PostgresPageRequest:
    """The parts of a `PageRequest` that the user's page and the templates' frame read."""

    menu: ClassVar[Menu] = Menu(main=[("/users", "App users")])
    project: ClassVar[None] = None
    is_local: ClassVar[bool] = False
    connections: ClassVar[tuple[()]] = ()
    outages: ClassVar[tuple[()]] = ()

    grant: Permissions
    key_name: str
    theme: str
    form: Mapping[str, str]
    call: Callable[[Any], Awaitable[Any]]


class PostgresDashboard(Site):
    """The ASGI application."""

    def __init__(self, store: PostgresStore, lookups: Lookups, queue: RequestQueue) -> None:
        self._store = store
        self._queue = queue
        self._key_login = PostgresLogin(lookups, SignedSessions(store.transactions.seed))
        pages = [
            Route("/", lambda _request: RedirectResponse("/users", 303)),
            Route("/users", self._serve_page, methods=["GET", "POST"]),
        ]
        super().__init__(self._key_login, pages)

    async def _serve_page(self, request: HttpRequest) -> Response:
        is_post = request.method == "POST"
        if is_post:
            check_origin(request)
        admitted = await self._key_login.admit(request)
        if admitted is None:
            return RedirectResponse("/login", 303)
        request_info(request.scope).key = admitted.grant.key
        caller = create_caller(self._store.caller, admitted, "", "", "dashboard")
        page_request = PostgresPageRequest(
            grant=admitted.grant,
            key_name=admitted.name,
            theme=read_theme(request),
            form=await read_form(request) if is_post else {},
            call=partial(self._call_store, caller),
        )
        request.state.page_request = page_request
        return await (user_page.act if is_post else user_page.show)(page_request)

    async def _call_store(self, caller: Caller, request: UserRequest[Any]) -> Any:
        with _report_overload():
            project = request.choose_default_project(caller.project)
            return await self._queue.run_in_turn(project, partial(self._store.call, request, caller))


@contextmanager
def _report_overload() -> Iterator[None]:
    try:
        yield
    except OverloadError:
        raise Unavailable("the server is overloaded", "try again in a moment", 1_000) from None
