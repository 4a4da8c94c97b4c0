"""The authenticated request that page handlers receive."""

import logging
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple
from urllib.parse import parse_qsl

import msgspec
from cachetools import LRUCache
from msgspec import Struct
from starlette.datastructures import QueryParams
from starlette.requests import Request as HttpRequest

from cortex.app import App
from cortex.base import limits
from cortex.base.subscribed_projects import is_subscribed_project
from cortex.base.user_projects import is_user_project
from cortex.dispatch.confinement import hide_app_users
from cortex.dispatch.invoke import PartialRead, invoke, is_permitted, permit, require_operation
from cortex.errors import CortexError, Forbidden, Internal, Invalid, TooLarge
from cortex.memory.gate.browsing import Sharing
from cortex.memory.model import Fact
from cortex.memory.ops.facts import browse
from cortex.memory.ops.facts.day_counts import CountDays
from cortex.memory.ops.facts.projects import ListProjects
from cortex.memory.ops.users.listing import has_users
from cortex.ops.context import Caller, Context
from cortex.ops.fields import FilteredRequest
from cortex.ops.operation import Operation, Request, encode_custom
from cortex.ops.permissions import Permissions
from cortex.server.dashboard.notices import NoticeStore
from cortex.settings.connections import Connection

FORM_BYTES_MAX = 64 << 10
# Room for the longest fact. A browser sends a newline as six bytes: %0D%0A.
FACT_FORM_BYTES_MAX = 6 * limits.CONTENT_BYTES_MAX + FORM_BYTES_MAX

_NUMBER_DIGITS_MAX = 15

# Writes a fact to the team files of the clone in which `cortex ui` runs, and returns notes for the user.
TeamSharer = Callable[[str], list[str]]

REUSE_FACTOR = 30
ENTRIES_MAX = 200
# Results go stale even without a commit, because facts expire and cited code changes.
UNCHANGED_SECONDS = 60

logger = logging.getLogger("cortex.dashboard")


class SlowQueryCache:
    """A cache that keeps a result for REUSE_FACTOR times its computation time. Use it on one event loop."""

    def __init__(self) -> None:
        # Maps a request and the caller's access to the expiry, result, creation time and data version.
        self._entries: LRUCache[tuple[Any, ...], tuple[float, Any, float, object]] = LRUCache(ENTRIES_MAX)

    async def answer[R: Struct](
        self, caller: Caller, request: Request[R], ask: Callable[[Request[R]], Awaitable[R]], version: object = None
    ) -> R:
        """Return the result of `ask`, or a recent result for a caller with the same rights.

        If `version` is passed and has not changed, a result is reused for up to UNCHANGED_SECONDS.
        """
        grant = caller.grant
        encoded = msgspec.msgpack.encode(request, enc_hook=encode_custom)
        key = (type(request), encoded, caller.project, grant.scope, grant.reach)
        until, result, made_at, made_from = self._entries.get(key, (0.0, None, 0.0, None))
        started = time.monotonic()
        is_unchanged = version is not None and version == made_from and started < made_at + UNCHANGED_SECONDS
        if started >= until and not is_unchanged:
            result = await ask(request)
            now = time.monotonic()
            self._entries[key] = now + REUSE_FACTOR * (now - started), result, now, version
        answer: R = result
        return answer


class Menu(NamedTuple):
    """The navigation bar. Each entry is a link and a name."""

    main: Sequence[tuple[str, str]] = ()
    more: Sequence[tuple[str, str]] = ()
    projects: Sequence[tuple[str, str]] = ()
    all_projects_link: str | None = None
    has_unlisted_projects: bool = False


@dataclass(frozen=True)
class PageRequest:
    """A signed-in caller's request. If a field is repeated, the last value wins."""

    app: App
    context: Context
    key_name: str
    theme: str
    path: Mapping[str, str]
    query: QueryParams
    form: Mapping[str, str]
    kept: SlowQueryCache
    menu: Menu = field(default_factory=Menu)
    share_with_team: TeamSharer | None = None
    notices: NoticeStore = field(default_factory=NoticeStore)
    connections: Sequence[Connection] = ()
    # The faults of the server whose facts the page lacks.
    outages: list[CortexError] = field(default_factory=list)
    # True if an application's users have facts here, which this page's lists and counts of all projects leave out.
    hides_app_users: bool = False

    def find_connection(self, project: str) -> Connection | None:
        return next((connection for connection in self.connections if connection.binds(project)), None)

    @property
    def connection(self) -> Connection | None:
        """The server that this page reads, if any."""
        return self.find_connection(self.context.caller.project)

    async def call[R: Struct](self, request: Request[R]) -> R:
        return await self.app.call(request, context=self._choose_context(request))

    def _choose_context(self, request: Struct) -> Context:
        reads_all = isinstance(request, FilteredRequest | CountDays) and request.all_projects
        if self.hides_app_users and (reads_all or isinstance(request, ListProjects)):
            return hide_app_users(self.context)
        return self.context

    async def call_for_display[R: Struct](self, request: Request[R]) -> R:
        """Call a read that may leave out an absent server. The page then says so. Never cache the result."""
        with PartialRead(require_operation(request)) as reading:
            response = await self.call(request)
        if reading.outage is not None:
            self.outages.append(reading.outage)
        return response

    async def call_cached[R: Struct](self, request: Request[R]) -> R:
        """Call an operation through the slow query cache. Never use this for fact texts: `forget` does not clear it."""
        return await self.kept.answer(self.context.caller, request, self.call)

    async def call_listing(self, operation: Operation, request: Struct) -> Any:
        """Call one of the dashboard's variants of an operation, which are not in the catalog."""
        return await invoke(self._choose_context(request), operation, request)

    async def read_sharing(self, facts: Sequence[Fact]) -> dict[str, Sharing]:
        return await browse.read_sharing(self.context, facts)

    @property
    def grant(self) -> Permissions:
        return self.context.caller.grant

    def permit(self, operation: Operation) -> None:
        permit(self.context.caller.grant, operation)

    def may(self, operation: Operation) -> bool:
        return is_permitted(self.context.caller.grant, operation)

    def is_read_only(self, project: str | None) -> bool:
        """Check whether a project refuses this caller's changes. None stands for all projects."""
        if project is None:
            return False
        return is_subscribed_project(project) or not self.context.caller.grant.may_write(project)

    @property
    def is_local(self) -> bool:
        """Whether the caller is the database's owner in `cortex ui`, rather than an API key."""
        return self.context.caller.grant.key is None

    @property
    def project(self) -> str | None:
        """The project that is selected in the switcher, or None for all projects."""
        return self.get_query_value("project")

    def get_query_value(self, name: str) -> str | None:
        return self.query.get(name, "").strip() or None

    def get_number(self, name: str) -> int | None:
        value = self.get_query_value(name)
        if value is None:
            return None
        if not (value.isascii() and value.isdigit() and len(value) <= _NUMBER_DIGITS_MAX):
            raise Invalid(f"invalid `{name}` in the URL", "use the links on the page")
        return int(value)

    def get_choice(self, name: str, *known: str) -> str:
        value = self.query.get(name)
        return value if value in known else known[0]


async def separate_app_users(request: PageRequest) -> PageRequest:
    """Leave an application's users out of the page, unless it names a user's project or a prefix of projects."""
    if is_user_project(request.context.caller.project) or not await has_users(request.context):
        return request
    if is_user_project(request.project or "") or request.get_query_value("project_prefix"):
        return replace(request, kept=SlowQueryCache())  # The other pages' cached counts lack the users.
    return replace(request, hides_app_users=True)


async def read_form(request: HttpRequest, bytes_max: int = FORM_BYTES_MAX) -> dict[str, str]:
    """Read a posted form. Raises Forbidden if it does not come from the dashboard's own pages."""
    check_origin(request)
    parts = []
    size = 0
    async for part in request.stream():
        parts.append(part)
        size += len(part)
        if size > bytes_max:
            raise TooLarge(f"the form has more than {bytes_max} bytes", "shorten it")
    try:
        return dict(parse_qsl(b"".join(parts).decode(), keep_blank_values=True, max_num_fields=100))
    except ValueError as error:
        raise Invalid(f"the form cannot be read ({error})", "submit it from its page") from None


def check_origin(request: HttpRequest) -> None:
    """Raise Forbidden unless the browser reports that the request comes from this server's own origin.

    The cookie's SameSite=Strict already blocks other sites, but not other ports or subdomains of the same site.
    """
    origin = request.headers.get("origin", "")
    site = request.headers.get("sec-fetch-site", "same-origin")
    if site != "same-origin" or origin.partition("://")[2] != request.headers.get("host", "-"):
        raise Forbidden(
            "the request does not come from this server's dashboard", "use the buttons on the dashboard's pages"
        )


def read_theme(request: HttpRequest) -> str:
    """Return the chosen theme, "light" or "dark", or "" to follow the system setting."""
    chosen = request.cookies.get("theme", "")
    return chosen if chosen in {"light", "dark"} else ""


async def read_panel[T](reading: Awaitable[T]) -> T | CortexError:
    """Return a panel's content or its error, so that the other panels still load if the database is damaged."""
    try:
        return await reading
    except CortexError as error:
        return error
    except Exception:  # logged and shown in the panel, so that the rest of the page still loads
        logger.exception("a panel of a page failed")
        return Internal("this part of the page failed", "the server's log has the details")
