"""The routes of a view, and the test code that requests them."""

import re
from collections.abc import Iterator, Sequence
from functools import cached_property

from cortex.code.answers.inquiry import Inquiry, is_anonymous
from cortex.code.answers.web.patterns import PARAMETER, UrlFit, convert_regex
from cortex.code.answers.web.routes import HTTP_METHODS, WebRoute, read_methods, read_routes
from cortex.code.answers.web.sources import HOLE, PythonSources
from cortex.code.answers.web.urls import UrlTable, UrlUse
from cortex.code.testing import is_test_code
from cortex.code.units import MODULE_UNIT, Unit, UnitId

_REDIRECTS_MAX = 2
_FOLLOWS_REDIRECTS = re.compile(r"follow(_redirects)?\W+(?!False)\w|assertRedirects")
# The methods of class-based views that serve only some requests: the route's role and the HTTP methods.
_HANDLERS = {
    **{method: ("", method) for method in HTTP_METHODS},
    "list": ("list", "get"),
    "create": ("list", "post"),
    "retrieve": ("detail", "get"),
    "update": ("detail", "put patch"),
    "partial_update": ("detail", "patch"),
    "destroy": ("detail", "delete"),
}


class ViewFinder:
    """Connects views to routes and routes to tests, for one query."""

    def __init__(self, inquiry: Inquiry, *, follows_redirects: bool) -> None:
        self._inquiry = inquiry
        self._sources = PythonSources(inquiry)
        self._follows_redirects = follows_redirects

    @cached_property
    def _table(self) -> UrlTable:
        table: UrlTable = self._inquiry.view.memo.get(UrlTable) or UrlTable(read_routes(self._sources))
        if not self._inquiry.partial:
            self._inquiry.view.memo[UrlTable] = table
        return table

    def list_registrations(self, path: str, line: int) -> list[WebRoute]:
        """List the routes that the call around a line registers."""
        routes = self._table.routes_by_file.get(path, ())
        return [route for route in routes if line in route.lines and not route.is_decorator]

    def list_computed_requests(self, routes: Sequence[WebRoute]) -> list[UrlUse]:
        """List the requests that may reach a route, because their whole URL is known only at run time."""
        return sorted({use for route in routes for use in self._table.find_computed_uses(self._sources, route)})

    def list_routes(self, view: UnitId) -> list[WebRoute]:
        inquiry = self._inquiry
        unit = inquiry.get_unit(view)
        in_file = self._table.routes_by_file.get(view.path, ())
        routes = [route for route in in_file if route.is_decorator and unit.line <= route.lines[0] < unit.name_line]
        for edge in inquiry.ask(inquiry.resolver.references, view):
            if edge.certainty != "possible" or unit.kind != "method":
                routes += self.list_registrations(edge.source.path, edge.line)
        if unit.kind == "method" and (unit.name in _HANDLERS or _find_action(unit)):
            owners = [UnitId(view.path, unit.parent or MODULE_UNIT)]
            for owner in owners:  # the list grows by the subclasses
                owners += sorted({edge.source for edge in inquiry.ask(inquiry.resolver.subclasses, owner)} - {*owners})
                routes += filter(None, (_narrow_route(route, unit) for route in self.list_routes(owner)))
        return routes

    def find_requests(self, routes: Sequence[WebRoute]) -> Iterator[tuple[UrlUse, UrlFit]]:
        """Yield the places in test code that request a route, directly or by following redirects."""
        seen = set(routes)
        for redirects in range(_REDIRECTS_MAX + 1):
            redirecting: list[WebRoute] = []
            for route in routes:
                for use, fit in self._table.find_uses(self._sources, route):
                    if not is_test_code(use.path):
                        if fit == UrlFit.GOOD and "get" in (route.methods or HTTP_METHODS):
                            redirecting += self._list_routes_around(use)
                    elif not redirects:
                        yield use, fit
                    elif self._may_follow_redirect(use):
                        yield use, UrlFit.WEAK
            routes = [route for route in dict.fromkeys(redirecting) if route not in seen]
            seen.update(routes)

    def _list_routes_around(self, use: UrlUse) -> list[WebRoute]:
        view = find_unit_at(self._inquiry, use.path, use.line)
        while view.ordinal != MODULE_UNIT:
            if routes := self.list_routes(view):
                return routes
            view = UnitId(view.path, self._inquiry.get_unit(view).parent or MODULE_UNIT)
        return []

    def _may_follow_redirect(self, use: UrlUse) -> bool:
        code = read_code(self._inquiry, find_unit_at(self._inquiry, use.path, use.line))
        return self._follows_redirects or _FOLLOWS_REDIRECTS.search(code) is not None


def find_unit_at(inquiry: Inquiry, path: str, line: int) -> UnitId:
    """Find the innermost named symbol around a line. Decorators and default values belong to their function."""
    units = inquiry.list_units(path)
    inner = MODULE_UNIT
    for ordinal, unit in enumerate(units):
        if unit.line <= line <= unit.end_line and unit.parent == inner and not is_anonymous(unit):
            inner = ordinal
    return UnitId(path, inner)


def read_code(inquiry: Inquiry, unit_id: UnitId) -> str:
    unit = inquiry.get_unit(unit_id)
    return "\n".join(inquiry.read_lines(unit_id.path)[unit.line - 1 : unit.end_line])


def _find_action(method: Unit) -> str:
    return next((decorator for decorator in method.decorators if re.match(r"(\w+\.)*action\(.*detail", decorator)), "")


def _narrow_route(route: WebRoute, method: Unit) -> WebRoute | None:
    """Narrow the route of a class to the requests that one of its methods serves."""
    action = _find_action(method)
    if not action:
        role, methods = _HANDLERS[method.name]
        return route._replace(methods=read_methods(methods)) if not role or route.role in ("", role) else None
    if route.role != "action":
        return None if route.role else route
    options = dict(re.findall(r"""(url_path|url_name) ?= ?r?["']([^"']*)""", action))
    detail = PARAMETER if re.search(r"detail ?= ?True", action) else ""
    pattern = f"{route.pattern.removesuffix(HOLE)}{detail}/{convert_regex(options.get('url_path', method.name))}"
    name = route.name.removesuffix(HOLE) + options.get("url_name", method.name.replace("_", "-"))
    return route._replace(pattern=pattern, name=name)
