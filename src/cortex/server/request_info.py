"""What is known of a request, written down by whoever answers it, for the log, the metrics and the traces.

Each part of a node may add to `noted(scope)`: the route it matched (as a template, never the path), the key that the
request was admitted by, and the kind of the error that was answered.
"""

import itertools
import os
import re
from collections.abc import MutableMapping
from contextvars import ContextVar
from typing import Any

REQUEST_ID_CHARS_MAX = 128

_SANE_ID = re.compile(rb"[A-Za-z0-9._:/+=@-]{1,%d}" % REQUEST_ID_CHARS_MAX)
_METHODS = {"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"}

# What servers write where a client went away before its answer: no status of HTTP, and no fault of the node.
CLIENT_LEFT = 499

# Ids are unique without asking the system for random bytes each time.
_process = os.urandom(6).hex()
_numbers = itertools.count(1)


class RequestInfo:
    """What is known of one request."""

    __slots__ = ("bytes", "error", "id", "key", "method", "route", "seconds", "status", "trace")

    def __init__(self, request_id: str, method: str) -> None:
        self.id = request_id
        self.method = method if method in _METHODS else "other"
        self.route = "none"
        self.key: str | None = None
        self.error: str | None = None
        self.trace: str | None = None
        # A request that ends without an answer failed.
        self.status = 500
        self.bytes = 0
        self.seconds = 0.0


# The request that this task answers; what it logs bears the id.
CURRENT: ContextVar[RequestInfo | None] = ContextVar("cortex_request", default=None)


def request_info(scope: MutableMapping[str, Any]) -> RequestInfo:
    """What is known of the request of `scope`, to be added to."""
    found = scope.get("cortex")
    if found is None:
        found = scope["cortex"] = RequestInfo(_id_of(scope), scope.get("method", "GET"))
    assert isinstance(found, RequestInfo), "nobody else writes there"
    return found


def _id_of(scope: MutableMapping[str, Any]) -> str:
    """The id that the client gave, where it is one that can stand in a log; else a new one."""
    for name, value in scope["headers"]:
        if name == b"x-request-id" and _SANE_ID.fullmatch(value):
            return str(value, "ascii")
    return f"{_process}-{next(_numbers):x}"
