"""Routes that a call registers, as in `app.get("/users/:id", show)` or `path("users/", views.users)`."""

import re

from cortex.code.merge.tree.entries.expressions import ParsedCall, read_string
from cortex.code.merge.tree.entries.model import ListEntry, UrlPattern

_METHOD = re.compile(r"(?i)(?:map|add_?)?(get|post|put|patch|delete|head|options)")
_ANY_METHOD = re.compile(
    r"(?i)all|any|match|route|path|handle(func)?|add_(api_)?route|add_url_rule|websocket(route)?|ws"
)
# These calls own every path below their own.
_PREFIX = re.compile(r"(?i)use|mount|nest|(map)?group|prefix|namespace|scope|(api)?resources?|static")
_SUBROUTER = re.compile(r"include\(|func\(\w+ \w+\.Router\)|routes=")
_LATER_METHODS = re.compile(r"(?i)(?:\"|Method)(get|post|put|patch|delete|head|options)\b")
_PATTERN = re.compile(r"re_path|url")
_CLIENT = re.compile(r"(?i)client|axios|requests?$|session|agent|\bcy$|\$http|fetch|cache|store|map$|redis|^os\b")
_DATA = re.compile(r"""(?i)[{\["'\d]|\w*(data|payload|body|params|json|headers|timeout)\b""")
_OPTION = r"""(?:\b(?:{})\s*(?:[=:(]|=>)\s*)(?:["']([^"']*)["']|:(\w+))"""
_ROUTE_NAME = re.compile(_OPTION.format("name|as|WithName|basename|endpoint"))
_PREFIX_OPTION = re.compile(_OPTION.format("(?:url_)?prefix"))
# A later call of the chain that adds middleware or another route.
_LATER_REGISTRATION = re.compile(r"""\.\s*(?:(?i:use|layer)\(|\w+\(\s*["'`]/)""")
# Routes are plain function calls in these languages.
_BARE_CALL_LANGUAGES = frozenset({"ruby", "kotlin", "python", "java"})


def read_route(call: ParsedCall, language: str) -> ListEntry | None:
    if language == "ruby" and call.arguments:  # `get "/a" => "pages#a"`
        call = call._replace(arguments=[*call.arguments[0].split(" => "), *call.arguments[1:]])
    written = read_string(call.arguments[0]) if call.arguments else None
    if written is None or _CLIENT.search(call.receiver) or _is_model_scope(call):
        return None
    if call.rest.startswith(".") and _LATER_REGISTRATION.search(call.rest):
        return None
    method, _, path = written.rpartition(" ")
    if (
        not path.startswith(("/", "*"))
        and call.receiver != "Route"
        and (call.receiver or language not in _BARE_CALL_LANGUAGES)
    ):
        return None
    verb = _METHOD.fullmatch(call.name)
    has_handler = bool(call.rest) or (len(call.arguments) > 1 and not _is_data(call))
    if _PATTERN.fullmatch(call.name) and has_handler:
        routes = list_prefix_routes(re.split(r"[^\w/-]", path.lstrip("^"))[0].rpartition("/")[0])
    elif _has_nested_routes(call):
        routes = list_prefix_routes(path)
    elif has_handler and (verb or _ANY_METHOD.fullmatch(call.name)):
        methods = [
            verb[1] if verb else method,
            *_LATER_METHODS.findall(call.rest if call.rest.startswith(".Methods") else ""),
        ]
        routes = (UrlPattern(path, frozenset(each.upper().replace("HEAD", "GET") for each in methods if each)),)
    else:
        return None
    is_inline = "\n" not in call.arguments[-1] + call.rest and "{" not in call.arguments[-1]
    names = _ROUTE_NAME.findall(" ".join([*call.arguments[1:], call.rest])) if is_inline else []
    claims = frozenset(f"route named {string or symbol}" for string, symbol in names)
    return ListEntry(
        f"route {call.receiver} {call.name} {written} {sorted(routes[0].methods)}",
        claims,
        routes=routes,
        receiver=call.receiver,
    )


def read_prefix_option(call: ParsedCall) -> tuple[UrlPattern, ...]:
    """Return the routes of a call such as `app.include_router(users, prefix="/users")`."""
    prefix = _PREFIX_OPTION.search(" ".join(call.arguments))
    return list_prefix_routes(prefix[1] or "") if prefix else ()


def list_prefix_routes(path: str) -> tuple[UrlPattern, ...]:
    return UrlPattern(path), UrlPattern(path.rstrip("/") + "/*")


def _is_model_scope(call: ParsedCall) -> bool:
    """Check whether a Rails `scope` names a query. One that groups routes has a block instead of a lambda."""
    return call.name == "scope" and call.arguments[-1].startswith(("->", "lambda", "proc"))


def _has_nested_routes(call: ParsedCall) -> bool:
    has_block = call.name.lower() == "route" and call.rest.startswith(("{", "do"))
    return has_block or bool(_PREFIX.fullmatch(call.name) or _SUBROUTER.match(call.arguments[-1]))


def _is_data(call: ParsedCall) -> bool:
    """Check whether the call sends a request. Its last argument is then data instead of a handler."""
    return call.receiver not in {"", "Route"} and bool(_DATA.match(call.arguments[-1]))
