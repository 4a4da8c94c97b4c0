"""Which operation a method and a path lead to."""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from urllib.parse import unquote

from cortex.errors import Invalid
from cortex.ops import file_fields
from cortex.ops.operation import Operation
from cortex.server.rest.request_decoder import Reader, make_reader
from cortex.server.rest.responses import ResponseHeaders, response_headers

# Methods whose requests have no body.
BY_QUERY = frozenset({"GET", "DELETE"})

_FIELD = re.compile(r"\{([a-z_]+)\}")


@dataclass(frozen=True)
class HttpRoute:
    """One route of an operation. `fields` are those that stand in the path."""

    method: str
    path: str
    operation: Operation
    read: Reader
    form: ResponseHeaders
    # Whether it may be made a condition that a fact is at some revision.
    conditional: bool
    # Whether files travel with its requests or answers.
    carries: bool

    @property
    def timed(self) -> bool:
        """Whether the deadline of the node holds. Files take as long as the line of their client does."""
        return not self.carries and not self.operation.slow

    @property
    def fields(self) -> tuple[str, ...]:
        return tuple(_FIELD.findall(self.path))


def declared_routes(operations: Iterable[Operation]) -> tuple[HttpRoute, ...]:
    """Every route there is."""
    operations = tuple(operations)
    below = dict(filter(None, (_below(line.split(" ")[1]) for each in operations for line in each.http)))
    return tuple(_declared(each, line, below) for each in operations for line in each.http)


def _declared(operation: Operation, line: str, below: dict[str, str]) -> HttpRoute:
    method, path = line.split(" ")
    return HttpRoute(
        method=method,
        path=path,
        operation=operation,
        read=make_reader(operation, by_query=method in BY_QUERY),
        form=response_headers(operation, (path, below[path]) if method == "POST" and path in below else None),
        conditional="if_revision" in operation.request.__struct_fields__,
        carries=any(field.use != "private" for field in file_fields.file_fields(operation.request)),
    )


def _below(path: str) -> tuple[str, str] | None:
    """The path of a collection, and the field that names a member of it below; None for other paths."""
    parent, _, last = path.rpartition("/")
    field = _FIELD.fullmatch(last)
    return (parent, field[1]) if field else None


class RouteTable:
    """Finds routes: whole paths at once, those with fields by their pattern."""

    def __init__(self, routes: Iterable[HttpRoute]) -> None:
        self._whole: dict[str, dict[str, HttpRoute]] = {}
        self._patterns: list[tuple[re.Pattern[str], dict[str, HttpRoute]]] = []
        patterned: dict[str, dict[str, HttpRoute]] = {}
        for route in routes:
            place = (patterned if route.fields else self._whole).setdefault(route.path, {})
            assert route.method not in place, f"{route.method} {route.path} is declared twice"
            place[route.method] = route
        for path, methods in patterned.items():
            pattern = "".join(
                f"(?P<{part}>[^/]+)" if number % 2 else re.escape(part)
                for number, part in enumerate(_FIELD.split(path))
            )
            self._patterns.append((re.compile(pattern), methods))

    def find(self, path: str, raw_path: bytes) -> tuple[dict[str, HttpRoute], dict[str, str]]:
        """The routes of a path by method, and the fields that it gives; none where nothing is there.

        A slash within a field is percent-encoded, so patterns are compared with the path as it came. Raises Invalid for
        a field that is no text.
        """
        if (methods := self._whole.get(path)) is not None:
            return methods, {}
        came = raw_path.decode("latin-1")
        for pattern, methods in self._patterns:
            if found := pattern.fullmatch(came):
                return methods, {name: _text(value) for name, value in found.groupdict().items()}
        return {}, {}


def _text(segment: str) -> str:
    try:
        return unquote(segment, errors="strict")
    except UnicodeDecodeError:
        raise Invalid("the path is not percent-encoded UTF-8", "encode what is not ASCII as UTF-8") from None
