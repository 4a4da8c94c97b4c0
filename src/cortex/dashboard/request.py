"""One request of somebody who is signed in: what a page is made from."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TypeVar
from urllib.parse import parse_qsl

from msgspec import Struct
from starlette.requests import Request as HttpRequest

from cortex.app import App
from cortex.dashboard.slow_query_cache import SlowQueryCache
from cortex.errors import Forbidden, Invalid, TooLarge
from cortex.ops.agents import agents
from cortex.ops.cluster import conflicts, status
from cortex.ops.context import Context
from cortex.ops.facts import graph, read
from cortex.ops.invoke import permit, permitted
from cortex.ops.ledger import ledger
from cortex.ops.node import api_keys
from cortex.ops.operation import Operation, Request
from cortex.ops.search import search

FORM_BYTES_MAX = 64 << 10

R = TypeVar("R", bound=Struct)

# The pages of the menu, each with an operation that it is made from.
_MENU = (
    ("/", "Overview", read.list_facts),
    ("/search", "Search", search.find),
    ("/graph", "Graph", graph.show),
    # Its own operations need the same permission, and naming one would import code memory.
    ("/code", "Code", read.list_facts),
    ("/agents", "Agents", agents.list_agents),
    ("/ledger", "Ledger", ledger.verify),
    ("/cluster", "Cluster", status.show_status),
    ("/conflicts", "Conflicts", conflicts.list_conflicts),
    ("/keys", "Keys", api_keys.list_keys),
)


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

    async def call(self, request: Request[R]) -> R:
        """What an operation answers to this caller."""
        return await self.app.call(request, context=self.context)

    async def lately(self, request: Request[R]) -> R:
        """The same for figures that take long to count: it may be a little old."""
        return await self.kept.answer(self.context.caller, request, self.call)

    def permit(self, operation: Operation) -> None:
        """Raise Forbidden unless the key allows an operation."""
        permit(self.context.caller.grant, operation)

    def may(self, operation: Operation) -> bool:
        """Whether the key allows an operation."""
        return permitted(self.context.caller.grant, operation)

    @property
    def menu(self) -> list[tuple[str, str]]:
        """The pages that the key lets see something, with their names."""
        hidden = "/code" if self.context.settings.code_enabled == "off" else None
        return [(path, name) for path, name, operation in _MENU if self.may(operation) and path != hidden]

    def asked(self, name: str) -> str | None:
        """A field of the query with something in it."""
        return self.query.get(name, "").strip() or None

    def chosen(self, name: str, *known: str) -> str:
        """A field of the query that is one of a few words; the first of them unless it is."""
        given = self.query.get(name)
        return given if given in known else known[0]


async def form_of(request: HttpRequest) -> dict[str, str]:
    """The fields of a form that was posted from our own pages. Raises Forbidden for those of others."""
    check_origin(request)
    parts, size = [], 0
    async for part in request.stream():
        parts.append(part)
        size += len(part)
        if size > FORM_BYTES_MAX:
            raise TooLarge(f"the form has more than {FORM_BYTES_MAX} bytes", "shorten it")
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
