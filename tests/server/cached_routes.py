"""Build the REST routes once for all servers of this process. They are immutable, and take 50 ms to build."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from functools import cache
from unittest import mock

from cortex.ops.operation import Operation
from cortex.server.rest import app
from cortex.server.rest.routes import HttpRoute, build_routes

_MEMORY_OPERATIONS = app.MEMORY_OPERATIONS


@cache
def _build_memory_routes() -> tuple[HttpRoute, ...]:
    return build_routes(_MEMORY_OPERATIONS)


def _find_routes(operations: Iterable[Operation]) -> tuple[HttpRoute, ...]:
    return _build_memory_routes() if operations is _MEMORY_OPERATIONS else build_routes(operations)


@contextmanager
def reuse_routes() -> Iterator[None]:
    with mock.patch.object(app, "build_routes", _find_routes):
        yield
