"""The authenticated request that page handlers receive."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import TypeVar
from urllib.parse import parse_qsl

from msgspec import Struct
from starlette.requests import Request as HttpRequest

from cortex.app import App
from cortex.base import limits
from cortex.dispatch.invoke import is_permitted, permit
from cortex.errors import Forbidden, Invalid, TooLarge
from cortex.ops.context import Context
from cortex.ops.operation import Operation, Request
from cortex.server.dashboard.notices import NoticeStore
from cortex.server.dashboard.slow_query_cache import SlowQueryCache

FORM_BYTES_MAX = 64 << 10
# Room for the longest fact. A browser sends a newline as six bytes: %0D%0A.
FACT_FORM_BYTES_MAX = 6 * limits.CONTENT_BYTES_MAX + FORM_BYTES_MAX

R = TypeVar("R", bound=Struct)


@dataclass(frozen=True)
class PageRequest:
    """A signed-in caller's request. If a field is repeated, the last value wins."""

    app: App
    context: Context
    key_name: str
    theme: str
    path: Mapping[str, str]
    query: Mapping[str, str]
    form: Mapping[str, str]
    kept: SlowQueryCache
    # The path and name of each menu entry.
    menu: Sequence[tuple[str, str]] = ()
    notices: NoticeStore = field(default_factory=NoticeStore)

    async def call(self, request: Request[R]) -> R:
        return await self.app.call(request, context=self.context)

    async def call_cached(self, request: Request[R]) -> R:
        """Call an operation through the slow query cache. Never use this for fact texts: `forget` does not clear it."""
        return await self.kept.answer(self.context.caller, request, self.call)

    def permit(self, operation: Operation) -> None:
        permit(self.context.caller.grant, operation)

    def may(self, operation: Operation) -> bool:
        return is_permitted(self.context.caller.grant, operation)

    @property
    def is_local(self) -> bool:
        """Whether the caller is the database's owner in `cortex ui`, rather than an API key."""
        return self.context.caller.grant.key is None

    def get_query_value(self, name: str) -> str | None:
        return self.query.get(name, "").strip() or None

    def get_choice(self, name: str, *known: str) -> str:
        value = self.query.get(name)
        return value if value in known else known[0]


async def read_form(request: HttpRequest, bytes_max: int = FORM_BYTES_MAX) -> dict[str, str]:
    """Read a posted form. Raises Forbidden if it does not come from the dashboard's own pages."""
    check_origin(request)
    parts, size = [], 0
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
    origin, site = request.headers.get("origin", ""), request.headers.get("sec-fetch-site", "same-origin")
    if site != "same-origin" or origin.partition("://")[2] != request.headers.get("host", "-"):
        raise Forbidden(
            "the request does not come from this server's dashboard", "use the buttons on the dashboard's pages"
        )


def read_theme(request: HttpRequest) -> str:
    """Return the chosen theme, "light" or "dark", or "" to follow the system setting."""
    chosen = request.cookies.get("theme", "")
    return chosen if chosen in {"light", "dark"} else ""
