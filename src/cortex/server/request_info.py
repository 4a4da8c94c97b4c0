"""Per-request details that handlers record for the log, metrics and traces.

Any component may set the matched route (as a template, never the actual path), the ID of the API key, and the kind of
error returned.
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

# The conventional, non-standard status for a client that disconnected before the response. It is not a server error.
CLIENT_LEFT = 499

# A per-process prefix and a counter make IDs unique without a system call per request.
_process = os.urandom(6).hex()
_numbers = itertools.count(1)


class RequestInfo:
    """The details of one request."""

    __slots__ = ("bytes", "error", "id", "is_refused", "key", "method", "route", "seconds", "status", "trace")

    def __init__(self, request_id: str, method: str) -> None:
        self.id = request_id
        self.method = method if method in _METHODS else "other"
        self.route = "none"
        self.key: str | None = None
        self.error: str | None = None
        self.trace: str | None = None
        # True if the server was too busy to run the request.
        self.is_refused = False
        # A request that ends without a response counts as failed.
        self.status = 500
        self.bytes = 0
        self.seconds = 0.0


# The request that the current task is handling. Its ID is added to every log record.
CURRENT: ContextVar[RequestInfo | None] = ContextVar("cortex_request", default=None)


def request_info(scope: MutableMapping[str, Any]) -> RequestInfo:
    info: RequestInfo | None = scope.get("cortex")
    if info is None:
        info = scope["cortex"] = RequestInfo(_choose_request_id(scope), scope.get("method", "GET"))
    return info


def _choose_request_id(scope: MutableMapping[str, Any]) -> str:
    """Return the client's X-Request-Id if it is safe to log, and otherwise a new ID."""
    for name, value in scope["headers"]:
        if name == b"x-request-id" and _SANE_ID.fullmatch(value):
            return str(value, "ascii")
    return f"{_process}-{next(_numbers):x}"
