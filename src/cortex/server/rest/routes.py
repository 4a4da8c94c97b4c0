"""The mapping from HTTP methods and paths to operations."""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from urllib.parse import unquote

from cortex.errors import Invalid
from cortex.ops import file_fields
from cortex.ops.operation import Operation
from cortex.server.rest.request_decoder import Reader, make_reader
from cortex.server.rest.responses import ResponseHeaders, plan_headers

# Methods whose requests have no body.
BY_QUERY = frozenset({"GET", "DELETE"})

_FIELD = re.compile(r"\{([a-z_]+)\}")


@dataclass(frozen=True)
class HttpRoute:
    """One route of an operation. `fields` are the placeholders in its path."""

    method: str
    path: str
    operation: Operation
    read: Reader
    form: ResponseHeaders
    # Whether the route supports If-Match on a fact's revision.
    conditional: bool
    # Whether the route uploads or downloads files.
    carries: bool

    @property
    def has_deadline(self) -> bool:
        """Whether the request deadline applies. File transfers are exempt, as they depend on the client's link."""
        return not self.carries and not self.operation.serving.slow

    @property
    def fields(self) -> tuple[str, ...]:
        return tuple(_FIELD.findall(self.path))


def build_routes(operations: Iterable[Operation]) -> tuple[HttpRoute, ...]:
    operations = tuple(operations)
    below = dict(
        filter(None, (_split_collection_path(line.split(" ")[1]) for each in operations for line in each.http))
    )
    return tuple(_build_route(each, line, below) for each in operations for line in each.http)


def _build_route(operation: Operation, line: str, below: dict[str, str]) -> HttpRoute:
    method, path = line.split(" ")
    return HttpRoute(
        method=method,
        path=path,
        operation=operation,
        read=make_reader(operation, by_query=method in BY_QUERY),
        form=plan_headers(operation, (path, below[path]) if method == "POST" and path in below else None),
        conditional="if_revision" in operation.request.__struct_fields__,
        carries=any(field.use != "private" for field in file_fields.file_fields(operation.request)),
    )


def _split_collection_path(path: str) -> tuple[str, str] | None:
    """Split a path that ends in a placeholder into the collection path and the field name. Otherwise return None."""
    parent, _, last = path.rpartition("/")
    field = _FIELD.fullmatch(last)
    return (parent, field[1]) if field else None


class RouteTable:
    """A route lookup: static paths by dictionary, and paths with fields by pattern."""

    def __init__(self, routes: Iterable[HttpRoute]) -> None:
        self._static: dict[str, dict[str, HttpRoute]] = {}
        self._patterns: list[tuple[re.Pattern[str], dict[str, HttpRoute]]] = []
        patterned: dict[str, dict[str, HttpRoute]] = {}
        for route in routes:
            place = (patterned if route.fields else self._static).setdefault(route.path, {})
            assert route.method not in place, f"{route.method} {route.path} is declared twice"
            place[route.method] = route
        for path, methods in patterned.items():
            pattern = "".join(
                f"(?P<{part}>[^/]+)" if number % 2 else re.escape(part)
                for number, part in enumerate(_FIELD.split(path))
            )
            self._patterns.append((re.compile(pattern), methods))

    def find(self, path: str, raw_path: bytes) -> tuple[dict[str, HttpRoute], dict[str, str]]:
        """Return a path's routes by method and its field values. Both are empty if nothing matches.

        Patterns match the raw path, because a slash inside a field is percent-encoded. Raises Invalid if a field is not
        UTF-8.
        """
        if (methods := self._static.get(path)) is not None:
            return methods, {}
        encoded_path = raw_path.decode("latin-1")
        for pattern, methods in self._patterns:
            if match := pattern.fullmatch(encoded_path):
                return methods, {name: _unquote_segment(value) for name, value in match.groupdict().items()}
        return {}, {}


def _unquote_segment(segment: str) -> str:
    try:
        return unquote(segment, errors="strict")
    except UnicodeDecodeError:
        raise Invalid("the path is not percent-encoded UTF-8", "percent-encode non-ASCII characters as UTF-8") from None
