"""One request of somebody who is signed in: what a page is made from."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import TypeVar
from urllib.parse import parse_qsl

from msgspec import Struct
from starlette.requests import Request as HttpRequest

from cortex.app import App
from cortex.base import limits
from cortex.errors import Forbidden, Invalid, TooLarge
from cortex.ops.context import Context
from cortex.ops.invoke import permit, permitted
from cortex.ops.operation import Operation, Request
from cortex.server.dashboard.notices import NoticeStore
from cortex.server.dashboard.slow_query_cache import SlowQueryCache

FORM_BYTES_MAX = 64 << 10
# Room for the longest fact. A browser sends a newline as six bytes: %0D%0A.
FACT_FORM_BYTES_MAX = 6 * limits.CONTENT_BYTES_MAX + FORM_BYTES_MAX

R = TypeVar("R", bound=Struct)


@dataclass(frozen=True)
class PageRequest:
    """Whose request it is, and what came with it. Fields that came twice count as they came last."""

    app: App
    context: Context
    key_name: str
    theme: str
    path: Mapping[str, str]
    query: Mapping[str, str]
    form: Mapping[str, str]
    kept: SlowQueryCache
    # The path and the name of each entry.
    menu: Sequence[tuple[str, str]] = ()
    notices: NoticeStore = field(default_factory=NoticeStore)

    async def call(self, request: Request[R]) -> R:
        """What an operation answers to this caller."""
        return await self.app.call(request, context=self.context)

    async def lately(self, request: Request[R]) -> R:
        """Call an operation through the cache for slow counts. Never use it for texts: `forget` does not clear it."""
        return await self.kept.answer(self.context.caller, request, self.call)

    def permit(self, operation: Operation) -> None:
        """Raise Forbidden unless the key allows an operation."""
        permit(self.context.caller.grant, operation)

    def may(self, operation: Operation) -> bool:
        """Whether the key allows an operation."""
        return permitted(self.context.caller.grant, operation)

    @property
    def is_local(self) -> bool:
        """Whether this is the file's owner in `cortex ui`, and not an API key on a node."""
        return self.context.caller.grant.key is None

    def asked(self, name: str) -> str | None:
        """A field of the query with something in it."""
        return self.query.get(name, "").strip() or None

    def chosen(self, name: str, *known: str) -> str:
        """A field of the query that is one of a few words; the first of them unless it is."""
        given = self.query.get(name)
        return given if given in known else known[0]


async def form_of(request: HttpRequest, bytes_max: int = FORM_BYTES_MAX) -> dict[str, str]:
    """The fields of a form that was posted from our own pages. Raises Forbidden for those of others."""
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
        raise Invalid(f"the form cannot be read ({error})", "send it from its page") from None


def check_origin(request: HttpRequest) -> None:
    """Raise Forbidden unless a browser says that the request comes from a page of this very node.

    The cookie's SameSite=Strict keeps other sites out already, but not other ports and names of the same one.
    """
    origin, site = request.headers.get("origin", ""), request.headers.get("sec-fetch-site", "same-origin")
    if site != "same-origin" or origin.partition("://")[2] != request.headers.get("host", "-"):
        raise Forbidden("the request does not come from a page of this node", "use the buttons of its pages")


def theme_of(request: HttpRequest) -> str:
    """Light or dark where the reader chose one; else their system decides."""
    chosen = request.cookies.get("theme", "")
    return chosen if chosen in {"light", "dark"} else ""
