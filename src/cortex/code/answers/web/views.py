"""The routes of a view, and the test code that requests them."""

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase
from functools import cached_property
from typing import NamedTuple

from tree_sitter import Node

from cortex.code.answers.inquiry import Inquiry, is_anonymous
from cortex.code.answers.text_search import find_files
from cortex.code.answers.web.patterns import PARAMETER, UrlFit, convert_regex, extract_path, make_url, match_url
from cortex.code.answers.web.routes import HTTP_METHODS, WebRoute, read_methods, read_routes
from cortex.code.answers.web.sources import (
    HOLE,
    REVERSED,
    PythonSource,
    PythonSources,
    find_ancestor,
    find_whole_string,
    list_lines,
)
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

# With more files than this, only those that share a word with the route are read.
_READ_FILES_MAX = 200
_REDIRECT_WORDS = ("redirect", "success_url", "get_success_url")
_REDIRECT = re.compile(r"(?i)redirect|success_url")
_MAY_HAVE_URLS = re.compile(r"""(?i)client|reverse|url|["']/""")
_COMPUTED_NAME = re.compile(r"""(?:reverse|url_for|url_path_for)\(\s*[\w.\[\]]+\s*[,)]""")
_NAME_TAKER = re.compile(r"(?i)url|reverse|redirect|view|route|page")
_NAME_SEPARATOR = re.compile(r"[:.]")
# The arguments of these calls are compared or matched, but not requested.
_COMPARISON = re.compile(r"assert(Not)?(Equal|In|Contains|InHTML|TemplateUsed|Regex)|(starts|ends)with|r?split|r?strip")
# These receivers declare the responses of other servers.
_HTTP_MOCK = re.compile(r"(self\.)?(respx\w*|responses|httpretty|(requests|httpx)_mock\w*)\.")
_CLIENT = re.compile(r"(?i)(client\w*(\(\))?|app|browser|^self|\ba?c)$")
_UNKNOWN_URL = re.compile(rf"{HOLE}+([?&].*)?")
_COLLECTIONS = ("list", "tuple", "dictionary")
_LINK_WORDS = ("location", "outbox")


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


class UrlUse(NamedTuple):
    """A place that has a URL. `method` is empty if it is not known."""

    path: str
    line: int
    method: str


class UrlTable:
    """The routes of a tree, and the URLs in the files that have been read so far. It lasts until the tree changes."""

    def __init__(self, routes: list[WebRoute]) -> None:
        self.routes_by_file: dict[str, list[WebRoute]] = defaultdict(list)
        for route in routes:
            self.routes_by_file[route.path].append(route)
        self._routes = routes
        self._names = {_NAME_SEPARATOR.split(route.name)[-1].lower() for route in routes} - {""}
        self._namespaces = {name for route in routes for name in route.namespaces}
        self._files: set[str] | None = None
        self._read_files: set[str] = set()
        self._uses_by_name: dict[str, list[UrlUse]] = defaultdict(list)
        self._uses_by_path: dict[str, list[UrlUse]] = defaultdict(list)
        self._computed_uses: list[UrlUse] = []
        self._best_fits: dict[tuple[str, str], tuple[UrlFit, int]] = {}
        self._uses: dict[WebRoute, list[tuple[UrlUse, UrlFit]]] = {}

    def find_uses(self, sources: PythonSources, route: WebRoute) -> list[tuple[UrlUse, UrlFit]]:
        if route in self._uses:
            return self._uses[route]
        self._read_new_files(sources, self._list_files(sources, route))
        uses = [(use, fit) for use, fit in self._match_uses(sources, route) if _allows(route, use.method)]
        if not sources.inquiry.partial:
            self._uses[route] = uses
        return uses

    def find_computed_uses(self, sources: PythonSources, route: WebRoute) -> list[UrlUse]:
        paths = self._list_files(sources, route)
        self._read_new_files(sources, paths)
        return [use for use in self._computed_uses if use.path in paths and _allows(route, use.method)]

    def _read_new_files(self, sources: PythonSources, paths: set[str]) -> None:
        for path in sources.inquiry.iterate_until_deadline(sorted(paths - self._read_files)):
            if not is_test_code(path):
                self._read_file(sources, sources.parse(path))
            elif _MAY_HAVE_URLS.search(sources.inquiry.read_text(path)):
                source = sources.parse(path)
                self._read_file(sources, source)
                self._computed_uses += _find_computed_requests(sources, source)
            self._read_files.add(path)

    def _list_files(self, sources: PythonSources, route: WebRoute) -> set[str]:
        inquiry = sources.inquiry
        if self._files is None:
            paths = {*filter(is_test_code, inquiry.view.sources), *find_files(inquiry, _REDIRECT_WORDS)}
            self._files = {path for path in paths if path.endswith(".py")}
        words = re.findall(r"[a-zA-Z]\w+", route.pattern)[-1:]
        if len(self._files) <= _READ_FILES_MAX or not words:
            return self._files
        return self._files & find_files(inquiry, [*words, *re.findall(r"\w+", route.name)[:1], *_LINK_WORDS])

    def _match_uses(self, sources: PythonSources, route: WebRoute) -> Iterator[tuple[UrlUse, UrlFit]]:
        for name, uses in self._uses_by_name.items():
            if fit := self._match_name(name, route):
                yield from ((use, fit) for use in uses)
        for path, uses in sources.inquiry.iterate_until_deadline(self._uses_by_path.items()):
            # A helper or the client may add a prefix to a path that no route has.
            for candidate in (path, HOLE + path):
                fit, shared = match_url(candidate, route.pattern)
                if not fit or (candidate.startswith(HOLE) and not shared):
                    continue
                if candidate == path or self._find_best_fit(path, "") < (UrlFit.GOOD, 1):
                    best = (use for use in uses if (fit, shared) >= self._find_best_fit(candidate, use.method))
                    yield from ((use, fit) for use in best)
                break

    def _find_best_fit(self, path: str, method: str) -> tuple[UrlFit, int]:
        """Score the route that a path most likely means. `/users/me` does not reach `/users/<name>` if both exist."""
        if (path, method) not in self._best_fits:
            patterns = {route.pattern for route in self._routes if _allows(route, method) and route.role != "action"}
            scores = (match_url(path, pattern) for pattern in patterns)
            self._best_fits[path, method] = max(scores, default=(UrlFit.NONE, 0))
        return self._best_fits[path, method]

    def _match_name(self, text: str, route: WebRoute) -> UrlFit:
        namespace, _, name = text.rpartition(":")
        if "." not in route.name and not namespace:
            namespace, _, name = text.rpartition(".")
        if HOLE in name:
            fit = UrlFit.WEAK if fnmatchcase(route.name, name.replace(HOLE, "*")) else UrlFit.NONE
        elif HOLE in route.name and fnmatchcase(name, route.name.replace(HOLE, "*")):
            fit = UrlFit.WEAK if route.name.startswith(HOLE) else UrlFit.GOOD
        else:
            fit = UrlFit.GOOD if name and name.lower() == route.name.lower() else UrlFit.NONE
        if fit and route.namespaces and HOLE not in route.namespaces:
            is_foreign = _NAME_SEPARATOR.split(namespace)[-1] in self._namespaces - route.namespaces
            return UrlFit.NONE if is_foreign else fit
        return fit

    def _read_file(self, sources: PythonSources, source: PythonSource) -> None:
        computes_names = _COMPUTED_NAME.search(sources.inquiry.read_text(source.path)) is not None
        has_client = "client" in sources.inquiry.read_text(source.path).lower()
        for node in self._list_strings(source):
            callee, is_first = _find_callee(source, node)
            verb = callee.rpartition(".")[2]
            if _COMPARISON.fullmatch(verb) or (node.parent and node.parent.type == "comparison_operator"):
                continue
            if _HTTP_MOCK.match(callee):
                continue
            use = UrlUse(source.path, list_lines(node)[0], verb if is_first and verb in HTTP_METHODS else "")
            takes_name = computes_names or (is_first and (_NAME_TAKER.search(verb) or callee == f"self.{use.method}"))
            for text in sources.evaluate(source, node):
                if text.count(REVERSED) == 2:
                    self._add_reversed(text, use)
                elif path := extract_path(text):
                    # Most strings with a host or without a leading slash are data.
                    has_base = has_client and text.startswith(HOLE) and find_ancestor(node, "dictionary") is None
                    if use.method or has_base or text.startswith(("/", "http://test", "http://localhost")):
                        self._uses_by_path[path].append(use)
                elif takes_name or re.search(r"\w[:.-]\w", text):
                    self._add_name(text, use)

    def _list_strings(self, source: PythonSource) -> Iterator[Node]:
        """Yield the string expressions that may be URLs or names of routes. Outside tests, only redirects count."""
        seen = set()
        for literal in source.list_nodes("string"):
            text = source.spell(literal).strip("\"'")
            if not re.search(r"[/:{%-]", text) and _NAME_SEPARATOR.split(text)[-1].lower() not in self._names:
                continue
            node = find_whole_string(source, literal)
            if node.id not in seen and (is_test_code(source.path) or _is_redirect(source, node)):
                seen.add(node.id)
                yield node

    def _add_name(self, name: str, use: UrlUse) -> None:
        if re.fullmatch(rf"[\w:. {HOLE}-]+", name) and re.search(r"\w", name):
            self._uses_by_name[name].append(use)

    def _add_reversed(self, text: str, use: UrlUse) -> None:
        _, name, rest = text.split(REVERSED)
        suffix = re.split(r"[?#]", rest)[0]
        if not suffix.strip(HOLE):
            self._add_name(name, use)
        if suffix:
            for route in self._routes:
                if route.role != "action" and self._match_name(name, route) == UrlFit.GOOD:
                    self._uses_by_path[f"{make_url(route.pattern)}/{suffix}"].append(use)


def _allows(route: WebRoute, method: str) -> bool:
    return not route.methods or method in ("", *route.methods) or (method == "head" and "get" in route.methods)


def _find_computed_requests(sources: PythonSources, source: PythonSource) -> Iterator[UrlUse]:
    """Yield the requests whose URL comes from a response, an email or another object."""
    for node in source.list_nodes("call"):
        receiver, _, verb = source.spell_field(node, "function").rpartition(".")
        if verb not in HTTP_METHODS or not _CLIENT.search(receiver):
            continue
        url = source.read_call(node).get_argument(0, "url", "path")
        if url is None:
            continue
        values = [url]
        if re.fullmatch(r"(self\.)?\w+", source.spell(url)):
            # A parameter or an inherited attribute has no value here. Its URLs are found where they are written.
            values = source.list_bound_values(url)
        texts = (text for value in values if value.type not in _COLLECTIONS for text in sources.evaluate(source, value))
        if any(_UNKNOWN_URL.fullmatch(text) for text in texts):
            yield UrlUse(source.path, list_lines(node)[0], verb)


def _find_callee(source: PythonSource, node: Node) -> tuple[str, bool]:
    """Return the function to which an expression is passed, and whether it is the first argument."""
    call = find_ancestor(node, "call", "block", "dictionary")
    if call is None or call.type != "call":
        return "", False
    return source.spell_field(call, "function"), source.read_call(call).get_argument(0, "url", "path") == node


def _is_redirect(source: PythonSource, node: Node) -> bool:
    scope = find_ancestor(node, "function_definition") or find_ancestor(node, "assignment")
    return find_ancestor(node, "decorator") is None and _REDIRECT.search(source.spell(scope)) is not None
