"""The routes of a tree, with the prefixes of the URL configurations, blueprints and routers that include them."""

import re
from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from tree_sitter import Node

from cortex.code.answers.text_search import find_files
from cortex.code.answers.web.patterns import PARAMETER, convert_regex, convert_rule
from cortex.code.answers.web.sources import (
    HOLE,
    ModuleMember,
    PythonSource,
    PythonSources,
    SourceCall,
    find_ancestor,
    list_ancestors,
    list_children,
    list_lines,
)
from cortex.code.testing import is_test_file

HTTP_METHODS = frozenset({"get", "post", "put", "patch", "delete", "head", "options"})

_DECORATORS = HTTP_METHODS | {"route", "api_route", "websocket", "websocket_route"}
_ENTRIES = frozenset({"path", "re_path", "url", "Route", "WebSocketRoute", "Mount"})
_ADDERS = frozenset({"add_url_rule", "add_api_route", "add_route", "add_api_websocket_route", "add_websocket_route"})
# For each call that mounts a router, the positions of the router and of the prefix among its arguments.
_MOUNTERS = {
    "register_blueprint": (0, None),
    "include_router": (0, None),
    "add_namespace": (0, 1),
    "mount": (1, 0),
    "add_router": (1, 0),
}
_APPLICATIONS = ("Flask", "FastAPI", "Starlette", "Quart")
_ROUTERS = (*_APPLICATIONS, "Blueprint", "Router", "Api", "Namespace")
_WORDS = (*_ADDERS, *_MOUNTERS, *_ROUTERS, "add_resource", "urlpatterns", "re_path", "get_urls")
_HAS_ROUTES = re.compile(
    rf"@[\w.]+\.(?:{'|'.join(_DECORATORS)})\(|(?:{'|'.join(_WORDS)})\(|urlpatterns|router\.register|\spath\("
)
_PREFIXES_MAX = 32
_MOUNT_DEPTH_MAX = 12


class WebRoute(NamedTuple):
    """A route. `lines` of the file `path` have the call or decorator that registers it. No `methods` means all."""

    path: str
    lines: range
    pattern: str
    name: str
    methods: frozenset[str] = frozenset()
    namespaces: frozenset[str] = frozenset()
    is_decorator: bool = False
    # For a view set of Django REST framework: "list", "detail", or "action" for all of its extra actions.
    role: str = ""


class _Mount(NamedTuple):
    parent: ModuleMember
    prefix: str = ""
    namespace: str = ""
    # In Flask, the prefix of a registration replaces the blueprint's own.
    replaces_prefix: bool = False


def read_routes(sources: PythonSources) -> list[WebRoute]:
    inquiry = sources.inquiry
    reader = _RouteReader(sources)
    for path in inquiry.iterate_until_deadline(sorted(find_files(inquiry, [*_WORDS, *_DECORATORS, "urls"]))):
        if path.endswith(".py") and not is_test_file(path) and _HAS_ROUTES.search(inquiry.read_text(path)):
            reader.read_file(sources.parse(path))
    return list(dict.fromkeys(reader.list_routes()))


class _RouteReader:
    """Collects routes by router. A router is a variable that holds an application, a blueprint or a list of routes."""

    def __init__(self, sources: PythonSources) -> None:
        self._sources = sources
        self._routes: list[tuple[ModuleMember, WebRoute]] = []
        self._mounts: dict[ModuleMember, list[_Mount]] = defaultdict(list)
        self._own_prefixes: dict[ModuleMember, str] = {}
        self._namespaces: dict[ModuleMember, str] = {}
        self._roots: set[ModuleMember] = set()
        self._prefixes: dict[ModuleMember, list[tuple[str, frozenset[str]]]] = {}

    def read_file(self, source: PythonSource) -> None:
        patterns = ModuleMember(source.path, "urlpatterns")
        self._roots.add(patterns)
        for value in source.bindings.get("app_name", ()):
            self._namespaces[patterns] = self._read_string(source, value)
        for value in source.bindings.get("urlpatterns", ()):
            self._mount_all(source, value, _Mount(patterns))
        for call in map(source.read_call, source.list_nodes("call")):
            if call.node.parent and call.node.parent.type == "decorator":
                self._read_decorator(source, call)
            elif call.name in _ENTRIES:
                self._read_entry(source, call)
            elif call.name in _ADDERS or call.name == "add_resource":
                self._read_adder(source, call)
            elif call.name in _MOUNTERS:
                self._read_mount(source, call)
            elif call.name == "register":
                self._read_view_set(source, call)
            elif call.name.endswith(_ROUTERS):
                self._read_router(source, call)

    def list_routes(self) -> Iterator[WebRoute]:
        for router, route in self._routes:
            for prefix, namespaces in self._list_prefixes(router):
                yield route._replace(pattern=f"{prefix}/{route.pattern}", namespaces=namespaces - {""})

    def _list_prefixes(self, router: ModuleMember, depth: int = 0) -> list[tuple[str, frozenset[str]]]:
        if router in self._prefixes:
            return self._prefixes[router]
        own = self._own_prefixes.get(router, "")
        namespaces = frozenset({self._namespaces.get(router, "")})
        mounts = [mount for mount in self._mounts[router] if mount.parent != router and depth < _MOUNT_DEPTH_MAX]
        self._prefixes[router] = [(own if router in self._roots else f"{HOLE}/{own}", namespaces)]
        prefixes = [
            (f"{outer}/{mount.prefix}/{'' if mount.replaces_prefix else own}", names | namespaces | {mount.namespace})
            for mount in mounts
            for outer, names in self._list_prefixes(mount.parent, depth + 1)
        ] or self._prefixes[router]
        # `urlpatterns = [path("shop/", include(urlpatterns))]` may depend on a setting, so both forms count.
        wrappers = [
            mount.prefix for mount in self._mounts[router] if mount.parent == router and mount.prefix.strip(HOLE)
        ]
        prefixes += [(f"{outer}/{wrapper}", names) for outer, names in prefixes for wrapper in wrappers]
        self._prefixes[router] = prefixes if len(prefixes) <= _PREFIXES_MAX else [(HOLE, frozenset())]
        return self._prefixes[router]

    def _read_string(self, source: PythonSource, node: Node | None) -> str:
        if node is None or node.type == "none":
            return ""
        values = self._sources.evaluate(source, node)
        return values[0] if len(values) == 1 else HOLE

    def _add_route(self, source: PythonSource, call: SourceCall, route: WebRoute) -> None:
        self._routes.append((self._sources.resolve(source.path, call.receiver), route))

    def _read_decorator(self, source: PythonSource, call: SourceCall) -> None:
        decorated = find_ancestor(call.node, "decorated_definition")
        if call.name not in _DECORATORS or not call.receiver or call.receiver.endswith("mock") or decorated is None:
            return
        rule = convert_rule(self._read_string(source, call.get_argument(0, "rule", "path")))
        name = self._read_string(source, call.get_argument(None, "endpoint", "name", "url_name"))
        definition = decorated.named_children[-1]
        methods = HTTP_METHODS & {call.name} or read_methods(source.spell(call.keywords.get("methods")))
        if call.name == "route" and "methods" not in call.keywords and definition.type == "function_definition":
            methods = frozenset({"get"})
        name = name or source.spell_field(definition, "name")
        route = WebRoute(source.path, list_lines(call.node), rule, name, methods, is_decorator=True)
        self._add_route(source, call, route)

    def _read_adder(self, source: PythonSource, call: SourceCall) -> None:
        if call.name == "add_resource":
            view = call.get_argument(0)
            rules = call.positional[1:]
        else:
            view = (
                call.get_argument(2, "view_func") if call.name == "add_url_rule" else call.get_argument(1, "endpoint")
            )
            rules = list(filter(None, [call.get_argument(0, "rule", "path")]))
        if view is None:
            return
        endpoint = call.get_argument(1 if call.name == "add_url_rule" else None, "name", "endpoint")
        # The last word of `views.cart` and of `CartView.as_view("cart")` is the default name.
        default = "".join(re.findall(r"\w+", source.spell(view).partition(",")[0])[-1:])
        name = self._read_string(source, endpoint).strip(HOLE) or default
        methods = read_methods(source.spell(call.keywords.get("methods")))
        for rule in rules:
            pattern = convert_rule(self._read_string(source, rule))
            self._add_route(source, call, WebRoute(source.path, list_lines(call.node), pattern, name, methods))

    def _read_entry(self, source: PythonSource, call: SourceCall) -> None:
        """Read an item of a list of routes, such as `path("cart/", views.cart, name="cart")`."""
        view = call.get_argument(1, "view", "endpoint", "routes", "app")
        if view is None:
            return
        rule = self._read_string(source, call.get_argument(0, "route", "regex", "path"))
        is_regex = call.name in ("re_path", "url")
        pattern = convert_regex(rule) if is_regex else convert_rule(rule)
        router = _find_list(source, call.node)
        inner = source.read_call(view)
        if inner.name == "include" or call.name == "Mount" or source.spell(view).endswith(".urls"):
            namespace = self._read_string(source, inner.get_argument(1, "namespace"))
            mount = _Mount(router, pattern, namespace)
            self._mounts[ModuleMember(source.path, str(call.node.start_byte))].append(mount)
            self._mount_all(source, inner.get_argument(0) or view, mount)
            return
        if is_regex and not rule.endswith(("$", r"\Z")):
            pattern += HOLE
        name = self._read_string(source, call.get_argument(3, "name"))
        self._routes.append((router, WebRoute(source.path, list_lines(call.node), pattern, name)))

    def _mount_all(self, source: PythonSource, value: Node, mount: _Mount) -> None:
        """Mount the modules, routers and lists that an expression names."""
        pending = [value]
        while pending:
            node = pending.pop()
            if node.type == "string":
                if module := self._sources.rules.find_module(source.path, self._read_string(source, node)):
                    self._mounts[ModuleMember(module, "urlpatterns")].append(mount)
            elif node.type in ("identifier", "attribute"):
                member = self._sources.resolve(source.path, source.spell(node).removesuffix(".urls"))
                self._mounts[ModuleMember(member.path, member.name or "urlpatterns")].append(mount)
            elif node.type != "call":
                pending += list_children(node)

    def _read_mount(self, source: PythonSource, call: SourceCall) -> None:
        router_position, prefix_position = _MOUNTERS[call.name]
        router = source.spell(call.get_argument(router_position, "router", "blueprint", "app"))
        prefix = call.get_argument(prefix_position, "prefix", "url_prefix", "path")
        mount = _Mount(
            self._sources.resolve(source.path, call.receiver),
            convert_rule(self._read_string(source, prefix)),
            self._read_string(source, call.keywords.get("name")),
            replaces_prefix=prefix is not None and call.name in ("register_blueprint", "add_namespace"),
        )
        self._mounts[self._sources.resolve(source.path, router)].append(mount)

    def _read_router(self, source: PythonSource, call: SourceCall) -> None:
        router = _find_list(source, call.node)
        first = call.get_argument(0, "name", "app")
        prefix = convert_rule(self._read_string(source, call.get_argument(None, "prefix", "url_prefix", "path")))
        if call.name.endswith(_APPLICATIONS):
            self._roots.add(router)
        elif call.name.endswith("Blueprint"):
            self._namespaces[router] = self._read_string(source, first)
        elif call.name.endswith("Namespace"):
            prefix = prefix or self._read_string(source, first)
        elif call.name.startswith("Nested"):
            prefix = HOLE
        elif call.name.endswith("Api") and first:
            self._mounts[router].append(_Mount(self._sources.resolve(source.path, source.spell(first))))
        # Two functions of a file may use the same variable for different routers.
        self._own_prefixes[router] = prefix if self._own_prefixes.get(router, prefix) == prefix else HOLE

    def _read_view_set(self, source: PythonSource, call: SourceCall) -> None:
        view = call.get_argument(1, "viewset")
        prefix = self._read_string(source, call.get_argument(0, "prefix"))
        router = self._sources.resolve(source.path, call.receiver)
        if view is None or not ("router" in call.receiver.lower() or router in self._own_prefixes):
            return
        name = self._read_string(source, call.get_argument(2, "basename", "base_name"))
        name = name or self._find_model_name(self._sources.resolve(source.path, source.spell(view)))
        for role, suffix in (("list", ""), ("detail", f"/{PARAMETER}"), ("action", f"/{HOLE}")):
            route_name = f"{name}-{HOLE if role == 'action' else role}"
            route = WebRoute(source.path, list_lines(call.node), convert_regex(prefix) + suffix, route_name, role=role)
            self._routes.append((router, route))

    def _find_model_name(self, view: ModuleMember) -> str:
        """Find the model of a view set's `queryset`, after which its routes are named by default."""
        source = self._sources.parse(view.path)
        for value in source.bindings.get("self.queryset", ()):
            owner = find_ancestor(value, "class_definition")
            model = re.search(r"\b[A-Z]\w*", source.spell(value))
            if model and owner and source.spell_field(owner, "name") == view.name:
                return model[0].lower()
        return HOLE


def read_methods(code: str) -> frozenset[str]:
    return HTTP_METHODS.intersection(re.findall(r"\w+", code.lower()))


def _find_list(source: PythonSource, node: Node) -> ModuleMember:
    """Find the variable that receives an expression. A list inside an entry is named after the entry's offset."""
    for outer in list_ancestors(node):
        if outer.type in ("assignment", "augmented_assignment"):
            return ModuleMember(source.path, source.spell_field(outer, "left"))
        receiver, _, name = source.spell_field(outer, "function").rpartition(".")
        if name in _ENTRIES:
            return ModuleMember(source.path, str(outer.start_byte))
        if name in ("append", "extend", "insert"):
            return ModuleMember(source.path, receiver)
        if name == "i18n_patterns":  # the prefix is a language code
            break
    return ModuleMember(source.path, HOLE)
